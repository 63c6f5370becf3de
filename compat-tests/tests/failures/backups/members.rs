//! A founder and a member without an address, set up by `waybill init` and `waybill join`. First one loses its disk, then the other.

use std::fs;

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{create_topic, produce_texts, read_all, texts};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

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

#[test]
fn a_successor_fetches_from_a_reader_that_was_revoked_after_the_backup() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let mut globex = Machine::guest(&acme.invite("globex"), false);
    globex.wait_for_first_flush();
    // globex crashes after the first revocation, and must recover that topic's blocks although it may no longer read it.
    let topics = ["before-restart", "after-restart"];
    topics.iter().for_each(|topic| acme.trade(("globex", &globex), topic));
    acme.says("backup safe");
    for topic in topics {
        produce_texts(&acme.kafka(), topic, &["second"]);
        assert_eq!(read_all(&globex.kafka(), topic, &[0], 2).len(), 2);
        let export = format!("receipt export --topic {topic} --partition 0 --offset 1 -o r.receipt");
        eventually("globex has countersigned the second record", LIMIT, || {
            let verified = acme.run(&export).status.success().then(|| acme.says("receipt verify r.receipt"))?;
            (verified.contains("received ") && verified.contains("Countersigned by globex")).then_some(())
        });
        acme.revoke(("globex", &globex), topic);
        if topic == topics[0] {
            globex.kill();
            globex.start();
        }
    }

    let said = lose_and_restore(&mut acme, "safe");
    assert!(!said.contains("NOT taken over") && !said.contains("LOST"), "{said}");
    for topic in topics {
        produce_texts(&acme.kafka(), topic, &["third"]);
        assert_eq!(texts(&read_all(&acme.kafka(), topic, &[0], 3)), ["one book", "second", "third"], "{topic}");
    }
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
