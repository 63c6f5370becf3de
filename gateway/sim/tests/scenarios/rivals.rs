//! Tests two restores from separate copies of a backup and a root, of which the second knows nothing of the first.

use crate::common::printed_command;
use std::time::Duration;

use crate::common::{GAP, assert_has, assert_lacks, holds, is_healthy, kept_records};
use waybill_sim::{Joining, Sim, scenario};

/// The machine of the second successor, if the first still exists.
const SECOND: &str = "acme-second";
const COMMAND: &str = "waybill network choose NODE --yes";

/// Restores acme once. globex follows that successor, signs for its record, and has its signature on a topic of its
/// own. Leaves globex stopped, and copies of the backup and the root from before the restore.
fn follow_the_first(sim: &mut Sim, hides_members: bool, joining: Joining) {
    if hides_members {
        sim.found_hidden("acme")
    } else {
        sim.found("acme")
    }
    sim.join("globex", joining);
    for (owner, reader, topic) in [("acme", "globex", "orders"), ("globex", "acme", "replies")] {
        sim.share(owner, topic, &[], &[reader]);
        sim.send(owner, topic, "a=first");
        sim.reads(reader, &format!("{owner}.{topic}"), "0:a=first");
        sim.has_signed(owner, topic, 0, &format!("received {reader}"));
    }
    sim.back_up("acme");
    sim.copy("acme.backup", "old.backup");
    sim.copy("acme.root", "old.root");
    sim.restore("acme");
    sim.send("acme", "orders", "b=from-the-first");
    sim.has_signed("acme", "orders", GAP + 1, "received globex");
    sim.send("globex", "replies", "b=for-the-first");
    sim.has_signed("globex", "replies", 1, "received acme");
    sim.stop("globex");
}

fn restore_again(sim: &mut Sim, name: &str, options: &str) {
    sim.waybill(name, &format!("recover --yes --root old.root --backup old.backup {options}"));
    sim.start(&[name]);
    sim.waybill(name, "recover --yes");
    sim.send(name, "orders", "c=from-the-second");
}

/// The first successor is down during the second restore, which gets another address. Then all run.
fn restore_beside_the_first(sim: &mut Sim) {
    sim.stop("acme");
    sim.add_machine(SECOND);
    restore_again(sim, SECOND, &format!("--address {SECOND}:9094"));
    sim.start(&["acme"]);
    sim.spawn("globex");
}

#[track_caller]
fn are_told(sim: &mut Sim, machines: &[&str]) {
    for name in machines {
        sim.alert(name, "two-successors");
        assert_has(&sim.says(name, "recover", "acme has more than one successor"), &[COMMAND]);
    }
}

#[track_caller]
fn choose(sim: &mut Sim, name: &str) {
    let line = format!("network choose {} --root old.root", sim.number(name));
    let preview = sim.waybill(name, &line);
    assert_has(&preview, &["for good", "Nothing was changed"]);
    sim.refuses(name, &format!("{line} --yes --as-shown 0"), "nothing is changed");
    assert_has(&sim.waybill(name, &printed_command(&preview, name)), &["Done."]);
    assert_has(&sim.waybill(name, &format!("{line} --yes")), &["Nothing to choose"]);
}

/// globex keeps what it has signed for until its own `recover`. Then both trade in both directions.
#[track_caller]
fn crosses_over(sim: &mut Sim, second: &str) {
    sim.says("globex", "recover", "orders, partition 0: ");
    sim.sleep(Duration::from_secs(20));
    sim.has_signed("globex", "acme.orders", GAP + 1, "received globex");
    assert_eq!(kept_records(sim, "globex"), "");

    sim.eventually("globex follows", |sim| {
        sim.try_waybill("globex", "recover --yes").result()?;
        let readiness = sim.get("globex", "/readyz");
        holds(readiness.trim() == "ok", readiness)
    });
    assert_has(&kept_records(sim, "globex"), &["from-the-first"]);
    let mut files = sim.files("globex", "data/branches").into_iter();
    let receipt =
        files.find(|file| file.to_string_lossy().ends_with(&format!("-{}.receipt", GAP + 1))).expect("a receipt");
    sim.offline(&format!("receipt verify {} --genesis genesis.json", receipt.display()));

    sim.kill_and_restart(&["globex"]);
    sim.send(second, "orders", "d=4");
    sim.reads("globex", "acme.orders", &format!("0:a=first {}:c=from-the-second {}:d=4", GAP + 1, GAP + 2));
    sim.has_signed(second, "orders", GAP + 2, "received globex");
    // This ledger names the first successor's key.
    sim.send("globex", "replies", "c=3");
    sim.reads(second, "globex.replies", "0:a=first 1:b=for-the-first 2:c=3");
    sim.receipt_says(second, "globex.replies", 2, "by globex");
    for name in ["globex", second] {
        is_healthy(sim, name);
        assert_lacks(&format!("{:?}", sim.alerts(name)), &["forged", "\"fork\""]);
        sim.eventually("the alerts about the split are over", |sim| {
            let status = sim.waybill(name, "status");
            holds(!status.contains("two-successors") && !status.contains("replica-halted"), status)
        });
    }
}

fn first_is_gone(sim: &mut Sim, hides_members: bool) {
    follow_the_first(sim, hides_members, Joining::BehindFirewall);
    sim.lose_disk("acme");
    restore_again(sim, "acme", "");
    sim.spawn("globex");
    are_told(sim, &["acme", "globex"]);
    sim.kill("acme");
    assert_has(&sim.waybill("acme", "recover --root old.root"), &[COMMAND]);
    sim.start(&["acme"]);
    are_told(sim, &["acme"]);
    choose(sim, "acme");
    crosses_over(sim, "acme");
}

#[test]
fn the_root_chooses_the_second_successor_after_the_first_is_gone() {
    scenario(|sim| first_is_gone(sim, false));
}

#[test]
fn a_hidden_member_crosses_over_after_the_first_successor_is_gone() {
    scenario(|sim| first_is_gone(sim, true));
}

fn second_is_chosen_while_both_run(sim: &mut Sim, hides_members: bool) {
    follow_the_first(sim, hides_members, Joining::BehindFirewall);
    restore_beside_the_first(sim);
    are_told(sim, &["acme", SECOND, "globex"]);
    choose(sim, SECOND);
    sim.ends("acme", "was dismissed");
    crosses_over(sim, SECOND);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_running_first_successor_stops_and_its_member_finds_the_second_at_another_address() {
    scenario(|sim| second_is_chosen_while_both_run(sim, false));
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_running_first_successor_stops_and_its_hidden_member_finds_the_second() {
    scenario(|sim| second_is_chosen_while_both_run(sim, true));
}

fn first_is_chosen_while_both_run(sim: &mut Sim, hides_members: bool) {
    follow_the_first(sim, hides_members, Joining::AsMember);
    restore_beside_the_first(sim);
    are_told(sim, &["acme", SECOND, "globex"]);
    sim.send("acme", "orders", "c=3");
    sim.has_signed("acme", "orders", GAP + 2, "received globex");

    sim.refuses("acme", &format!("network choose {} --yes", sim.number(SECOND)), "runs this at that node");
    sim.refuses("acme", &format!("network choose {} --yes --root globex.root", sim.number("acme")), "root of globex");
    choose(sim, "acme");
    sim.ends(SECOND, "was dismissed");
    sim.retire(SECOND);
    sim.send("acme", "orders", "d=4");
    let all = format!("0:a=first {}:b=from-the-first {}:c=3 {}:d=4", GAP + 1, GAP + 2, GAP + 3);
    sim.reads("globex", "acme.orders", &all);
    ["acme", "globex"].iter().for_each(|name| is_healthy(sim, name));
    assert_eq!(kept_records(sim, "globex"), "");
    sim.stop("acme");
    assert_lacks(&sim.waybill("acme", "recover"), &[COMMAND]);
}

#[test]
fn the_member_stays_with_the_first_successor_and_choosing_that_stops_the_second() {
    scenario(|sim| first_is_chosen_while_both_run(sim, false));
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_hidden_member_stays_with_the_first_successor() {
    scenario(|sim| first_is_chosen_while_both_run(sim, true));
}

/// The third successor's change has the number that the first successor and its member expect next.
#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_further_restore_of_the_second_successor_is_no_choice() {
    scenario(|sim| {
        follow_the_first(sim, false, Joining::BehindFirewall);
        sim.lose_disk("acme");
        restore_again(sim, "acme", "");
        sim.stop("acme");
        sim.waybill("acme", "recover --yes --was-reset --no-backup --root old.root");
        sim.start(&["acme"]);
        let logged = sim.log("globex").len();
        sim.spawn("globex");
        are_told(sim, &["acme", "globex"]);
        sim.sleep(Duration::from_secs(20));
        assert_lacks(&sim.log("globex")[logged..], &["may connect", "a branch is kept"]);
        choose(sim, "acme");
        sim.says("globex", "recover", "orders, partition 0: ");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_member_crosses_over_from_a_successor_that_has_grown_to_three_nodes() {
    scenario(|sim| {
        follow_the_first(sim, false, Joining::BehindFirewall);
        sim.start(&["globex"]);
        sim.grow_to_three("acme");
        sim.wait_for_system_replicas("globex", 3);
        sim.stop_all();
        ["acme-2", "acme-3"].iter().for_each(|name| sim.retire(name));
        sim.lose_disk("acme");
        restore_again(sim, "acme", "");
        sim.spawn("globex");
        are_told(sim, &["acme", "globex"]);
        choose(sim, "acme");
        crosses_over(sim, "acme");
    });
}
