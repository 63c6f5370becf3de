//! Tests changes of the network that wait for an offline root, or for other organisations of the core.

use std::fs;

use waybill_compat_tests::browser::Browser;
use waybill_compat_tests::companies::{Machine, words_after};
use waybill_compat_tests::harness::BackgroundProcess;
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

/// A machine whose `waybill join` waits, and the words that it has printed for the approvers.
fn apply(code: &str, has_address: bool) -> (Machine, BackgroundProcess, String) {
    let machine = Machine::default();
    let joining = machine.spawn(&format!("join {code} {}", machine.flags(has_address)));
    let words = words_after(&joining.prints("waiting for the approval of"), "may ask you for them");
    (machine, joining, words)
}

fn take_root_offline(machine: &Machine) {
    fs::rename(machine.path("node/root"), machine.path("stick")).unwrap();
}

#[test]
fn a_core_of_two_approves_across_restarts_and_absences() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let mut globex = Machine::guest(&acme.invite("globex --core"), true);
    take_root_offline(&globex);

    // Three ask at once, while globex is off. Then acme restarts, and one of the three gives up waiting.
    globex.kill();
    let codes = ["initech", "hooli", "umbrella"].map(|name| acme.invite(name));
    let [(mut initech, interrupted, words), (_hooli, hooli_joins, _), (_umbrella, umbrella_joins, _)] =
        codes.each_ref().map(|code| apply(code, true));
    drop(interrupted);
    initech.refuses("status --dir node", "repeat that command");
    acme.refuses("invite initech", "has asked to join already");
    acme.kill();
    acme.launch();
    globex.start();
    acme.shows("Waiting for others");
    let status = globex.shows(&format!("to agree: waybill approve initech {words}"));
    assert!(status.contains(" --root DIR\n") && globex.says("invite stark").contains("approve --root DIR"), "{status}");
    assert!(status.contains("initech joins as a member") && status.contains("proposed by acme"), "{status}");

    globex.refuses("approve initech", "name its directory with --root");
    globex.refuses("approve initech apple apple --root stick", "the words differ, so nothing was signed");
    globex.refuses(&format!("approve initech --root {}", acme.path("node/root").display()), "has the root of acme");
    globex.refuses("approve notary --root stick", "no change of notary waits");
    assert!(globex.says(&format!("approve initech {words} --root stick")).contains("It is in force."));
    globex.shows("approve hooli");
    assert!(globex.says("approve hooli --root stick").contains("It is in force."));
    hooli_joins.ends(0, "hooli is a member");
    globex.shows("approve umbrella");
    assert!(globex.says("approve umbrella --decline").contains("It will not take effect."));
    umbrella_joins.ends(1, "globex declined");
    assert!(initech.says(&format!("join {} {}", codes[0], initech.flags(true))).contains("initech is a member"));
    initech.start();
    assert_eq!(
        initech.status()["links"].as_array().unwrap().len(),
        2,
        "a member is linked to the core, and not to hooli"
    );

    a_member_invites(&acme, &globex, &mut initech);
    roles_change_and_one_leaves(&acme, &globex, &initech);
}

/// The core decides, even while the member is off.
fn a_member_invites(acme: &Machine, globex: &Machine, initech: &mut Machine) {
    let (_wayne, withdrawn, _) = apply(&initech.invite("wayne"), false);
    acme.shows("approve wayne");
    assert!(initech.says("invite wayne --withdraw").contains("and so is its request to join"));
    withdrawn.ends(1, "initech has withdrawn this code");
    eventually("acme is no longer asked", LIMIT, || (!acme.says("status").contains("wayne")).then_some(()));

    let (mut stark, joining, _) = apply(&initech.invite("stark"), false);
    acme.shows("proposed by initech; waits for the approval of acme, globex");
    initech.kill();
    assert!(acme.says("approve stark").contains("It waits for the approval of globex"));
    globex.shows("waits for the approval of globex");
    assert!(globex.says("approve stark --root stick").contains("It is in force."));
    initech.start();
    joining.ends(0, "stark is a member");
    stark.start();
    stark.trade("initech", initech, "parts");
    stark.refuses("role stark voter", "has no address");
}

fn roles_change_and_one_leaves(acme: &Machine, globex: &Machine, initech: &Machine) {
    assert!(initech.says("role initech voter").contains("It is in force."));
    acme.shows("voter");
    assert!(acme.says("role initech core").contains("It waits for the approval of initech, and of globex"));
    initech.shows("initech becomes part of the core");
    initech.says("approve initech");
    globex.shows("waits for the approval of globex");
    assert!(globex.says("approve initech --root stick").contains("It is in force."));
    initech.shows("It is in the core");

    acme.refuses("remove notary", "there is no organisation notary");
    assert!(acme.says("remove hooli").contains("It waits for the approval of 1 of globex, initech"));
    initech.shows("hooli leaves the network");
    assert!(initech.says("approve hooli").contains("It is in force."));
    for machine in [acme, globex, initech] {
        let is_current = || machine.says("network show node/genesis.json").contains("changed 7 times").then_some(());
        eventually("its genesis file follows", LIMIT, is_current);
    }
}

#[test]
#[ignore = "needs Chromium"]
fn the_page_asks_for_an_approval() {
    let acme = Machine::founder("acme");
    take_root_offline(&acme);
    let invited = acme.says("invite globex");
    let browser = Browser::start();
    browser.open(&format!("http://{}/ui/network", acme.http()));
    browser.wait_for("open until");
    browser.wait_for(&words_after(&invited, "the same words"));

    browser.follow("Overview");
    let (_globex, joining, words) = apply(invited.lines().next().unwrap(), false);
    for text in ["Waiting for approval", "globex joins as a member", &format!("waybill approve globex {words}")] {
        browser.wait_for(text);
    }
    acme.says(&format!("approve globex {words} --root stick"));
    browser.wait_until_gone("Waiting for approval");
    joining.ends(0, "globex is a member");
    browser.follow("Network");
    browser.wait_for("used at");
    assert_eq!(browser.errors(), [""; 0]);
}
