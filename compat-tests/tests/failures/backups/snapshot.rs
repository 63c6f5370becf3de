//! Tests that `waybill recover` brings a founder back after its machine is reset to a snapshot.

use std::fs;

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{commit, committed, produce_texts, read_all, texts, topics};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{disk, http, operator};

use super::GAP;

fn take_snapshot(machine: &Machine) {
    machine.node().hang();
    disk::copy(&machine.path("node"), &machine.path("snapshot"));
    machine.node().wake();
}

fn reset_to_snapshot(machine: &mut Machine) {
    machine.terminate();
    fs::remove_dir_all(machine.path("node")).expect("its disk");
    fs::rename(machine.path("snapshot"), machine.path("node")).expect("a snapshot");
}

fn wait_for_receipt(machine: &Machine, topic: &str, offset: i64) {
    eventually("globex has signed for the record", LIMIT, || {
        let (_, receipt) = http::get(&machine.http(), &format!("/v1/receipts/{topic}/0/{offset}"))?;
        receipt.contains("\nreceived globex\n").then_some(())
    });
}

#[test]
fn a_node_that_was_reset_stops_and_is_recovered_with_its_revocations_and_erasures() {
    let mut acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), true);
    acme.trade("globex", &globex, "orders");
    acme.trade("globex", &globex, "prices");
    acme.says("backup backup");
    take_snapshot(&acme);

    produce_texts(&acme.kafka(), "orders", &["two pens"]);
    assert_eq!(read_all(&globex.kafka(), "orders", &[0], 2).len(), 2);
    wait_for_receipt(&acme, "orders", 1);
    commit(&globex.kafka(), "billing", "orders", &[2]);
    operator::erase(&acme.http(), "orders", 0, "0");
    acme.revoke("globex", &globex, "prices");
    produce_texts(&acme.kafka(), "notes", &["private"]);
    acme.says("backup backup");

    reset_to_snapshot(&mut acme);
    acme.spawn("node --config node/node.toml").ends(78, "waybill recover");
    let plan = acme.says("recover --dir node");
    assert!(plan.contains("was reset") && plan.contains("Nothing was changed"), "{plan}");
    acme.spawn("node --config node/node.toml").ends(78, "waybill recover");
    acme.says("recover --dir node --yes");
    acme.start();

    eventually("the group has no lag", LIMIT, || {
        committed(&globex.kafka(), "billing", "orders", 1)[0].filter(|offset| *offset > GAP)
    });
    produce_texts(&acme.kafka(), "orders", &["three maps"]);
    for machine in [&acme, &globex] {
        assert_eq!(texts(&read_all(&machine.kafka(), "orders", &[0], 2)), ["two pens", "three maps"]);
    }
    assert_eq!(texts(&read_all(&acme.kafka(), "notes", &[0], 1)), ["private"]);
    assert!(!topics(&globex.kafka()).contains_key("prices"));
    acme.says("backup backup");
    assert!(acme.says("recover").contains("Nothing is wrong"));
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_member_keeps_what_it_signed_for_until_it_follows_a_founder_that_was_restored_without_it() {
    let mut acme = Machine::founder("acme");
    let mut globex = Machine::guest(&acme.invite("globex"), true);
    acme.trade("globex", &globex, "orders");
    acme.says("backup backup");
    produce_texts(&acme.kafka(), "orders", &["two pens"]);
    assert_eq!(read_all(&globex.kafka(), "orders", &[0], 2).len(), 2);
    wait_for_receipt(&acme, "orders", 1);
    wait_for_receipt(&globex, "orders", 1);

    globex.terminate();
    acme.kill();
    fs::rename(acme.path("node/root"), acme.path("root")).expect("a root");
    fs::remove_dir_all(acme.path("node")).expect("its disk");
    acme.says("restore backup --root root --dir node --check");
    assert!(!acme.path("node").exists());
    acme.says("recover --backup backup --root root --dir node --gap 1000 --yes");
    acme.start();
    acme.says("recover --yes");
    produce_texts(&acme.kafka(), "orders", &["three maps"]);

    globex.start();
    globex.shows("with offsets 1 to 1");
    globex.says("recover --yes");
    wait_for_receipt(&acme, "orders", 1001);
    globex.wait_until_ready();
    assert_eq!(texts(&read_all(&globex.kafka(), "orders", &[0], 2)), ["one book", "three maps"]);
    assert!(!disk::found(&globex.path("node/data/branches"), &[b"two pens".to_vec()]).is_empty());
}
