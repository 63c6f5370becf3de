//! Tests evidence that is deferred under a steady flow, for up to 25 seconds.
//!
//! Any operation that needs the evidence earlier must get it, and no failure may lose it.

use crate::common::{BY_NETWORK, assert_has, holds};
use std::time::Duration;
use waybill_sim::{Sending, Sim, scenario};

const RECEIPT: &str = "/v1/receipts/orders/0/2";
const DELIVERED: [&str; 2] = ["\nretrieved ", "\nreceived globex\n"];
const FIND: &str = "find orders --key wanted";

#[test]
fn deferred_evidence_comes_by_itself_within_half_a_minute() {
    scenario(|sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        let before = evidence(sim);
        sim.sleep(Duration::from_secs(25));
        assert!(evidence(sim) >= before + 2.0);
    });
}

#[test]
fn the_senders_export_has_the_deferred_evidence_at_once() {
    exports_at_once("acme");
}

#[test]
fn the_readers_export_has_the_deferred_evidence_at_once() {
    exports_at_once("globex");
}

fn exports_at_once(name: &'static str) {
    scenario(move |sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        sim.waybill(name, "receipt export --topic orders --partition 0 --offset 2 -o r.receipt");
        let said = sim.offline("receipt verify r.receipt --genesis genesis.json");
        assert_has(&said, &["received ", "by globex", "countersigned"]);
    });
}

#[test]
fn a_statement_has_the_deferred_evidence() {
    scenario(|sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        let said = sim.waybill("acme", "statement --partner globex --month 2027-01");
        assert!(!said.contains("not signed for") && !said.contains("not countersigned"), "{said}");
    });
}

#[test]
fn a_revocation_leaves_the_reader_time_to_sign() {
    has_evidence_after(|sim| {
        sim.revoke("acme", "globex", "orders");
        sim.receipt_says("acme", "orders", 2, "Countersigned by globex");
    });
}

#[test]
fn an_audit_just_after_a_read_has_the_receipt() {
    scenario(|sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        for offset in 3..8 {
            sim.send("acme", "orders", "d=fourth");
            assert!(sim.try_fetch("globex", "orders", offset).is_ok_and(|bytes| bytes > 0));
            assert_has(
                &sim.waybill("globex", &format!("audit --topic orders --from {offset}")),
                &["received by globex"],
            );
            sim.sleep(Duration::from_millis(6_070));
        }
    });
}

#[test]
fn a_deletion_leaves_the_reader_time_to_sign() {
    scenario(|sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        sim.delete_topic("acme", "orders");
        let said = sim.waybill("acme", "statement --partner globex --month 2027-01");
        assert!(said.contains("acme.orders") && !said.contains("not signed for"), "{said}");
    });
}

#[test]
fn a_reader_signs_before_it_stops() {
    has_evidence_after(|sim| sim.stop("globex"));
}

#[test]
fn a_kill_at_both_ends_loses_no_deferred_evidence() {
    has_evidence_after(|sim| sim.kill_and_restart(&["acme", "globex"]));
}

#[test]
fn a_backup_has_the_deferred_evidence() {
    scenario(|sim| {
        sim.two_companies();
        let flows = defer_a_delivery(sim, &[]);
        sim.back_up("acme");
        flows.into_iter().for_each(|flow| flow.end(sim));
        sim.kill("globex");
        sim.lose_disk("acme");
        sim.try_restore("acme", "--without globex").result().expect("a restore");
        sim.spawn("acme");
        DELIVERED.iter().for_each(|line| _ = sim.shows("acme", RECEIPT, line));
    });
}

#[test]
fn an_absent_reader_does_not_hold_up_an_export() {
    scenario(|sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        sim.cut_off(&["globex"]);
        let began = sim.now();
        assert_has(&sim.get("acme", RECEIPT), &DELIVERED[..1]);
        assert!(sim.now() - began < Duration::from_secs(5));
        sim.heal();
        sim.has_signed("acme", "orders", 2, "received globex");
    });
}

#[test]
fn an_erasure_is_not_deferred() {
    scenario(|sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        sim.erase("acme", "orders", 2);
        sim.sleep(Duration::from_secs(10));
        assert!(!sim.is_on_disk("acme", "a-private-matter") && !sim.is_on_disk("globex", "a-private-matter"));
    });
}

#[test]
fn a_batch_that_is_deleted_just_after_it_was_read_reaches_the_receipt_archive() {
    scenario(|sim| {
        sim.configure("globex", "receipt.archive.path", "../globex.share/receipts");
        sim.configure("globex", "receipt.archive.content", "true");
        sim.configure("globex", "receipt.archive.interval.ms", "2000");
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        for offset in 3..13 {
            sim.send("acme", "orders", "d=short-lived");
            assert!(sim.try_fetch("globex", "orders", offset).is_ok_and(|bytes| bytes > 0));
            sim.delete_records("acme", "orders", offset + 1);
            sim.sleep(Duration::from_millis(6_030));
        }
        let alerts = sim.alerts("globex");
        assert!(alerts.is_empty(), "{alerts:?}");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn any_of_three_nodes_exports_the_deferred_evidence() {
    scenario(|sim| {
        sim.core(&["acme", "globex"]);
        sim.grow_to_three("acme");
        let _flows = defer_a_delivery(sim, &[]);
        assert_has(&sim.get("acme-3", RECEIPT), &DELIVERED);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_witness_that_orders_the_topic_exports_the_deferred_evidence() {
    scenario(|sim| {
        sim.core_of_four();
        let _flows = defer_a_delivery(sim, &[BY_NETWORK]);
        assert_has(&sim.get("notary", RECEIPT), &DELIVERED);
    });
}

fn has_evidence_after(accident: fn(&mut Sim)) {
    scenario(move |sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        accident(sim);
        DELIVERED.iter().for_each(|line| _ = sim.shows("acme", RECEIPT, line));
    });
}

/// Has globex read offset 2 of `orders` just after that topic's evidence was due, while both organisations write to
/// other topics.
pub fn defer_a_delivery(sim: &mut Sim, settings: &[(&str, &str)]) -> [Sending; 2] {
    sim.share("acme", "orders", settings, &["globex"]);
    sim.send("acme", "orders", "a=first");
    sim.has_signed("acme", "orders", 0, "received globex");
    let flows = ["acme", "globex"].map(|name| {
        sim.create(name, "private", &[]);
        sim.keep_sending(name, "private", 0, Duration::from_millis(500))
    });
    sim.sleep(Duration::from_secs(10));

    let before = evidence(sim);
    sim.send("acme", "orders", "b=second");
    sim.eventually("the evidence is due", |sim| holds(evidence(sim) >= before + 2.0, "not yet"));
    let before = evidence(sim);
    sim.send("acme", "orders", "c=a-private-matter");
    sim.reads("globex", "orders", "0:a=first 1:b=second 2:c=a-private-matter");
    sim.sleep(Duration::from_millis(500));
    assert_eq!(evidence(sim), before, "the evidence is not deferred");
    flows
}

/// How many ledger entries all connectors have reported.
fn evidence(sim: &mut Sim) -> f64 {
    sim.machines().iter().map(|name| sim.metric(name, "waybill_connector_evidence_total")).sum()
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_readers_search_is_complete_while_blocks_keep_arriving() {
    scenario(|sim| {
        share_a_wanted_record(sim);
        sim.move_away("globex", Duration::from_millis(40));
        let _flow = sim.keep_sending("acme", "orders", 0, Duration::from_millis(70));
        for round in 0..60 {
            sim.sleep(Duration::from_millis(round));
            assert_has(&sim.waybill("globex", FIND), &["the-value"]);
        }
    });
}

/// The sequencer responds, so the reader waits for its receipts until the deadline. That is longer than a step of a
/// search.
#[test]
fn a_search_gets_on_while_deferred_evidence_cannot_be_ordered() {
    scenario(|sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        sim.slow_down_disk("acme", Duration::from_secs(120));
        let started = sim.now();
        assert_has(&sim.waybill("globex", "find orders --key c"), &["a-private-matter"]);
        let waited = sim.now() - started;
        assert!((Duration::from_secs(3)..Duration::from_secs(6)).contains(&waited), "{waited:?}");
        sim.kill("acme");
    });
}

fn share_a_wanted_record(sim: &mut Sim) {
    sim.two_companies();
    sim.share("acme", "orders", &[], &["globex"]);
    sim.send("acme", "orders", "wanted=the-value");
    sim.reads("globex", "orders", "0:wanted=the-value");
}
