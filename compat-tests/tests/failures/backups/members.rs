//! A founder and a member without an address, set up by `waybill init` and `waybill join`. First one loses its disk, then the other.

use std::fs;

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{create_topic, produce_texts, read_all, texts};
use waybill_compat_tests::turn;

#[test]
fn a_member_comes_back_and_then_finds_its_founders_successor() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    // This backup does not know globex, which nobody can call.
    acme.says("backup early");
    let mut globex = Machine::guest(&acme.invite("globex"), false);
    let share = |from: &Machine, to: &str, topic: &str| {
        create_topic(&from.kafka(), topic, 1, &[]).expect("a new topic");
        from.says(&format!("access grant {to} {topic}"));
        produce_texts(&from.kafka(), topic, &["first"]);
    };
    let reads = |at: &Machine, topic, expected: &[&str]| {
        assert_eq!(texts(&read_all(&at.kafka(), topic, &[0], expected.len())), expected, "{topic}");
    };
    share(&acme, "globex", "orders");
    share(&globex, "acme", "invoices");
    reads(&globex, "orders", &["first"]);
    reads(&acme, "invoices", &["first"]);
    globex.says("backup safe");

    assert!(!lose_and_restore(&mut globex, "safe").contains("founded anew"));
    produce_texts(&globex.kafka(), "invoices", &["second"]);
    reads(&acme, "invoices", &["first", "second"]);
    reads(&globex, "orders", &["first"]);

    let said = lose_and_restore(&mut acme, "early");
    assert!(
        said.contains("founded anew") && said.contains("orders, partition 0: 1 batch(es) are not in the backup"),
        "{said}"
    );
    produce_texts(&acme.kafka(), "orders", &["second"]);
    for machine in [&acme, &globex] {
        reads(machine, "orders", &["first", "second"]);
    }
    share(&globex, "acme", "returns");
    reads(&acme, "returns", &["first"]);
}

/// Returns what the restore has said.
fn lose_and_restore(machine: &mut Machine, backup: &str) -> String {
    machine.kill();
    fs::rename(machine.path("node/root"), machine.path("root")).expect("the root");
    fs::remove_dir_all(machine.path("node")).expect("the disk");
    let said = machine.says(&format!("restore {backup} --root root --dir node"));
    println!("{said}");
    machine.start();
    said
}
