//! Tests a first exchange: acme founds a network and invites globex, which has no address.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use waybill_compat_tests::companies::{Machine, words_after};
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{clock, command, turn};

#[test]
fn two_companies_get_from_nothing_to_a_receipt_and_each_mistake_is_named() {
    let _turn = turn::take();
    let mut acme = Machine::default();
    let mut globex = Machine::default();
    found(&mut acme);
    codes_that_do_not_count(&acme, &globex);

    let invited = acme.says("invite globex");
    let code = invited.lines().next().unwrap();
    let words = words_after(&invited, "the same words");
    assert!(acme.shows("globex: open until").contains(&words));
    failures_that_leave_the_code_good(&mut acme, &globex, code);
    // As a mail program may leave it.
    let mangled = format!("{} > {}.", code[..40].to_uppercase(), &code[40..]);
    let joined = globex.says(&format!("join {mangled} {}", globex.flags(false)));
    assert_eq!(words_after(&joined, "the same words"), words);
    assert!(joined.contains("globex is a member") && joined.contains("The root key is in node/root"), "{joined}");
    globex.start();

    acme.kill();
    let status = globex.shows("NOT CONNECTED");
    assert!(status.contains("acme  node 1"), "{status}");
    globex.shows("is closed");
    acme.start();
    let thief = Machine::default();
    thief.refuses(&format!("join {code} {}", thief.flags(false)), "this code was used at");
    assert!(!thief.path("node").exists());
    globex.refuses(&format!("join {code} {}", globex.flags(false)), "node has a node already");
    acme.refuses("invite globex", "globex is in the network already");
    acme.refuses("invite globex --withdraw", "globex has joined already");
    globex.refuses("invite initech", "ask an organisation of the core");

    exchange(&acme, &globex);
    globex.kill();
    acme.shows("member  away");
    let status = acme.status();
    assert!(status["ready"] == true && status["problems"].as_array().unwrap().is_empty(), "{status}");
}

fn found(acme: &mut Machine) {
    acme.refuses("status", "no running network found");
    acme.refuses("init acme --dir node", "--address");
    acme.refuses("init acme --dir node --address 0.0.0.0:9094", "others cannot dial that");
    acme.refuses(&format!("init Acme {}", acme.flags(true)), "Acme: ");
    let founded = acme.says(&format!("init acme {}", acme.flags(true)));
    assert!(founded.contains("The root key is in node/root") && founded.contains("To take it offline"), "{founded}");
    let config = fs::read_to_string(acme.path("node/node.toml")).unwrap();
    assert!(config.contains("\ndefault.ordering = \"auto\"\n") && config.contains("\nsuper.users = "), "{config}");
    assert_eq!(acme.run("config check node/node.toml").text(), "node 1 of acme in network acme\n");
    acme.refuses(&format!("init globex {}", acme.flags(true)), "node has a node already");
    acme.refuses("status", "node 1 of acme is not running");
    assert_eq!(acme.status()["running"], false);
    acme.start();
    acme.shows("to add a partner: waybill invite NAME");
}

fn codes_that_do_not_count(acme: &Machine, globex: &Machine) {
    let join = |code: &str| format!("join {code} {}", globex.flags(false));
    let soon = command::run(Command::new("date").args(["-u", "-d", "+20 seconds", "+%FT%TZ"]), b"", LIMIT).text();
    let expiring = acme.invite(&format!("initech --until {soon}"));
    let replaced = acme.invite("globex");
    let withdrawn = acme.invite("globex");
    globex.refuses(&join(&replaced), "acme has withdrawn this code, or replaced it");
    acme.says("invite globex --withdraw");
    globex.refuses(&join(&withdrawn), "acme has withdrawn this code");
    acme.refuses("invite globex --withdraw", "no open invitation for globex");
    globex.refuses(&join(&withdrawn[..60]), "incomplete or mistyped");
    globex.refuses(&join("acme"), "this is not an invitation");
    globex.refuses(&join(&acme.invite("hooli --core")), "others must reach this node: add --address");
    acme.refuses("invite globex --until 2200-01-01", "not within a week");
    acme.shows("initech: expired at");
    globex.refuses(&join(&expiring), "this code expired at");
    assert!(!globex.path("node").exists());
}

fn failures_that_leave_the_code_good(acme: &mut Machine, globex: &Machine, code: &str) {
    let join = format!("join {code} {}", globex.flags(false));
    acme.kill();
    globex.refuses(&join, "is closed");
    // Another network's node at the same address.
    let mut other = Machine::default();
    other.says(&format!("init acme {} --address {}", other.flags(false), acme.address()));
    other.start();
    globex.refuses(&join, "does not know this code");
    other.refuses(
        &format!("invite globex --dir {} --node {}", acme.path("node").display(), other.http()),
        "not the keys",
    );
    other.kill();
    acme.start();

    let clock = clock::WrongClock::ahead_by(-300, &globex.path("clock.so"));
    let late = command::run(globex.command(&join).envs(clock.environment()), b"", LIMIT);
    assert!(late.stderr.contains(" s behind the inviter's"), "{late:?}");
    // A firewall that does not forward the port, and one that forwards it to something else.
    let closed = Machine::default();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let forwarded = |address: String| format!("{join} --address {address} --listen {}", globex.address());
    globex.refuses(&forwarded(closed.address()), "the inviter cannot reach this node");
    let joining = globex.spawn(&forwarded(silent.local_addr().unwrap().to_string()));
    drop(silent.accept().unwrap());
    joining.ends(1, "something else answers at");
}

fn exchange(acme: &Machine, globex: &Machine) {
    acme.shows("member  connected");
    acme.trade("globex", globex, "orders");
    globex.trade("acme", acme, "invoices");
    // Acme's genesis file was written before globex had keys.
    for (machine, topic, sender) in [(globex, "orders", "acme"), (acme, "invoices", "globex")] {
        let verified = eventually("the receipt has the delivery", LIMIT, || {
            machine.says(&format!("receipt export --topic {topic} --partition 0 --offset 0 -o r.receipt"));
            Some(machine.says("receipt verify r.receipt")).filter(|verified| verified.contains("\nreceived "))
        });
        assert!(verified.contains(&format!("by {sender} (node ")), "{verified}");
    }
    assert!(acme.says("network show node/genesis.json").contains("changed once"));

    acme.says("access offer prices --description daily");
    eventually("globex asks", LIMIT, || {
        globex.run("access ask acme.prices --purpose study").status.success().then_some(())
    });
    globex.shows("our request for acme.prices waits for acme");
    acme.shows("to agree: waybill access approve globex prices");
    assert!(acme.revoke("globex", globex, "orders").contains("globex may no longer read acme.orders"));
}

#[test]
fn two_nodes_on_one_machine_are_told_apart() {
    let machine = Machine::default();
    let second = Machine::default();
    machine.says(&format!("init acme {}", machine.flags(true)));
    machine.says(&format!("init globex {}", second.flags(true).replace("--dir node", "--dir it's")));
    machine.refuses("status", "this machine has several nodes");
    machine.refuses("status --dir it's", r"waybill node --config 'it'\''s/node.toml'");
    machine.refuses("status --dir nowhere", "nowhere has no node.toml");
    fs::remove_dir_all(machine.path("node")).unwrap();
    machine.refuses("status", "node 1 of globex is not running");
}

/// This is a race between threads, which the simulator does not have.
#[test]
fn a_member_can_sign_on_each_new_topic_without_a_further_change() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), false);
    // With many ledgers, a new one starts while the node is still going through the others.
    create_topic(&acme.kafka(), "stock", 100, &[]).expect("a new topic");
    for number in 0..6 {
        acme.trade("globex", &globex, &format!("orders-{number}"));
    }
}
