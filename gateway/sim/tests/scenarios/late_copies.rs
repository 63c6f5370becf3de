//! Tests copies that reach a node after their batch was dropped, rewritten or deleted.
//!
//! A batch is sequenced once two of three nodes have it, so the third node's copy can arrive that late.

use crate::common::{ACKS_ALL, COMPACTED_AT_ONCE, SEALED, SHORT_LIVED, forgets, holds};
use std::time::Duration;
use waybill_sim::{Batch, Sim, scenario};

/// Long enough for a node to act on the ledger, and shorter than the time for which a copy is tried.
const DELAY: Duration = Duration::from_secs(5);

/// No erasure can find an abandoned upload by its name.
#[test]
fn a_late_copy_of_an_abandoned_upload_is_destroyed() {
    scenario(|sim| {
        three_nodes_with_topic(sim, "scans", &[("waybill.content", "files")]);
        std::fs::write("scan", format!("hush-hush-content{}", " ".repeat(2 << 20))).expect("a file of the run");
        with_late_copies(sim, |sim| {
            let send = "file send scans scan --name hush-hush-name";
            sim.interrupt("acme", send, |sim| sim.is_on_disk("acme-2/data/outbox", "hush-hush-content"));
            sim.counts("acme", "waybill_files_dropped_total{reason=\"abandoned\"}");
        });
        sim.machines().iter().for_each(|name| forgets(sim, name, "hush-hush"));
    });
}

#[test]
fn a_late_copy_of_a_sealed_and_compacted_batch_is_removed() {
    scenario(|sim| the_first_batch_leaves_no_copy(sim, &[&COMPACTED_AT_ONCE[..], &[SEALED]].concat()));
}

#[test]
fn a_late_copy_of_an_expired_batch_is_removed() {
    scenario(|sim| the_first_batch_leaves_no_copy(sim, &SHORT_LIVED));
}

fn the_first_batch_leaves_no_copy(sim: &mut Sim, settings: &[(&str, &str)]) {
    let send =
        |sim: &mut Sim, record| sim.try_send("acme", Batch::parse("prices", record), ACKS_ALL).expect("two copies");
    three_nodes_with_topic(sim, "prices", settings);
    with_late_copies(sim, |sim| {
        assert_eq!([send(sim, "tea=1"), send(sim, "tea=2")], [0, 1]);
    });
    let removed = "waybill_connector_removed_payloads_total{store=\"outbox\"}";
    let before = sim.metric("acme-3", removed);
    sim.eventually("the copy is removed", |sim| holds(sim.metric("acme-3", removed) > before, before));
    sim.reads("acme-3", "prices", "1:tea=2");
}

/// acme-2 sequences the topic. Returns after the scrubs that follow a start: the next one is a day later.
fn three_nodes_with_topic(sim: &mut Sim, topic: &str, settings: &[(&str, &str)]) {
    sim.configure("*", "log.cleaner.backoff.ms", "200");
    sim.configure("*", "log.retention.check.interval.ms", "200");
    sim.found("acme");
    sim.grow_to_three("acme");
    sim.shows("acme-3", "/metrics", "waybill_connector_scrubs_total 2");
    sim.create_on("acme", topic, &[&["acme-2"]], settings).expect("a new topic");
    sim.sleep(DELAY);
}

/// Holds back what acme sends to acme-3 during `writing` and a little longer. Returns when a copy has arrived.
fn with_late_copies(sim: &mut Sim, writing: impl FnOnce(&mut Sim)) {
    let kept = "waybill_connector_kept_payloads_total{store=\"outbox\"}";
    sim.cut_link(["acme", "acme-3"]);
    writing(sim);
    sim.sleep(DELAY);
    let before = sim.metric("acme-3", kept);
    sim.heal();
    sim.eventually("a copy arrives", |sim| holds(sim.metric("acme-3", kept) > before, before));
}
