//! Tests `evidence.retention`, which removes an organisation's own evidence of deleted batches.
//!
//! `ledger.retention` alone keeps that evidence.

use crate::common::{COMPACTED_AT_ONCE, SHORT_LIVED, assert_has, assert_lacks, holds};
use std::time::Duration;
use waybill_sim::{Sim, scenario};

/// Twice the retention.
const LONG: Duration = Duration::from_secs(60);

#[test]
fn the_evidence_of_deleted_batches_goes_where_that_is_configured_and_the_rest_verifies() {
    scenario(|sim| {
        configure(sim, "acme");
        sim.two_companies();
        send_three(sim);
        sim.receipt_says("acme", "orders", 0, "by globex");
        forgets(sim, "acme", 1);
        sim.kill_and_restart(&["acme"]);
        forgets(sim, "acme", 0);
        sim.receipt_says("acme", "orders", 2, "by globex");
        sim.receipt_says("globex", "orders", 0, "by globex");
        let statement = sim.waybill("acme", "statement --partner globex --month 2027-01");
        assert_has(&statement, &["removed by evidence.retention: the batches before offset 2"]);

        sim.back_up("acme");
        sim.restore("acme");
        sim.reads("acme", "orders", "2:c=3");
        sim.receipt_says("acme", "orders", 2, "by globex");
    });
}

#[test]
fn a_batch_keeps_its_receipt_if_it_was_signed_for_together_with_removed_ones() {
    scenario(|sim| {
        configure(sim, "acme");
        sim.two_companies();
        sim.share("acme", "orders", &[("file.delete.delay.ms", "0")], &["globex"]);
        sim.stop("globex");
        ["a=1", "b=2", "c=3", "d=4"].iter().for_each(|records| sim.send("acme", "orders", records));
        sim.start(&["globex"]);
        sim.has_signed("acme", "orders", 3, "received globex");
        for kept in [2, 3] {
            sim.delete_records("acme", "orders", kept);
            forgets(sim, "acme", kept - 1);
            sim.receipt_says("acme", "orders", kept, "by globex");
            sim.has_signed("acme", "orders", kept, "received globex");
        }
    });
}

#[test]
fn an_erasure_leaves_no_byte_at_a_former_reader_that_has_removed_the_batchs_evidence() {
    scenario(|sim| {
        configure(sim, "globex");
        sim.two_companies();
        // A removal that comes before the global ledger has the deletion would overwrite the bytes by itself.
        sim.share("acme", "orders", &[("file.delete.delay.ms", "30000")], &["globex"]);
        ["a=a-private-matter", "b=2"].iter().for_each(|records| sim.send("acme", "orders", records));
        sim.has_signed("acme", "orders", 1, "received globex");
        sim.delete_records("acme", "orders", 1);
        forgets(sim, "globex", 0);
        sim.revoke("acme", "globex", "orders");
        sim.erase("acme", "orders", 0);
        sim.sleep(LONG);
        assert!(!sim.is_on_disk("globex", "a-private-matter"));
    });
}

#[test]
fn it_waits_for_the_receipt_archive() {
    scenario(|sim| {
        configure(sim, "globex");
        sim.configure("globex", "receipt.archive.path", "../globex.share/receipts");
        sim.configure("globex", "receipt.archive.interval.ms", "1000");
        sim.configure("globex", "receipt.archive.mount", "../globex.share");
        sim.two_companies();
        send_three(sim);
        sim.sleep(LONG);
        sim.receipt_says("globex", "orders", 0, "by globex");

        sim.configure("globex", "receipt.archive.mount", "");
        sim.kill_and_restart(&["globex"]);
        forgets(sim, "globex", 1);
        let mut files = sim.files("globex.share", "receipts");
        files.retain(|file| file.extension() == Some("receipt".as_ref()));
        let said = sim.offline(&format!("receipt verify {} --genesis genesis.json", files[0].display()));
        assert_has(&said, &["received ", "by globex"]);
        assert_lacks(&format!("{:?}", sim.alerts("globex")), &["receipt-archive-incomplete"]);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn each_of_three_nodes_forgets_and_a_new_one_still_joins() {
    scenario(|sim| {
        configure(sim, "acme");
        sim.core(&["acme", "globex"]);
        sim.grow_to_three("acme");
        send_three(sim);
        sim.machines_of("acme").iter().for_each(|name| forgets(sim, name, 1));
        sim.replace("acme-3");
        sim.reads("acme-3", "orders", "2:c=3");
        sim.receipt_says("acme-3", "orders", 2, "by globex");
    });
}

#[test]
fn the_evidence_of_a_compacted_topic_stays() {
    scenario(|sim| {
        configure(sim, "acme");
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.two_companies();
        sim.share("acme", "prices", &COMPACTED_AT_ONCE, &["globex"]);
        ["rye=1", "tea=1", "tea=2"].iter().for_each(|records| sim.send("acme", "prices", records));
        sim.reads("globex", "prices", "0:rye=1 2:tea=2");
        sim.sleep(LONG);
        sim.has_signed("acme", "prices", 0, "received globex");
    });
}

fn configure(sim: &mut Sim, organisation: &str) {
    sim.configure(organisation, "evidence.retention", "30s");
    sim.configure("acme", "log.retention.check.interval.ms", "1000");
}

/// Globex signs for each batch, and the topic keeps only the last.
fn send_three(sim: &mut Sim) {
    sim.share("acme", "orders", &SHORT_LIVED, &["globex"]);
    for (offset, records) in (0..).zip(["a=1", "b=2", "c=3"]) {
        sim.send("acme", "orders", records);
        sim.has_signed("acme", "orders", offset, "received globex");
    }
}

#[track_caller]
fn forgets(sim: &mut Sim, name: &str, offset: i64) {
    sim.eventually(&format!("{name} has no evidence of offset {offset}"), |sim| {
        let answer = sim.try_get(name, &format!("/v1/receipts/orders/0/{offset}"));
        holds(matches!(answer, Some((410, _))), answer)
    });
}
