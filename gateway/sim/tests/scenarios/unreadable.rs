//! Tests that an unreadable ledger reaches the user as an error, and never looks like an empty ledger.

use crate::common::{assert_has, assert_lacks};
use std::time::Duration;
use waybill_sim::{Sim, scenario};

/// The kinds of rows in the archive: a partition's batches, and the global ledger's deliveries.
const BATCHES: u8 = 0x03;
const DELIVERIES: u8 = 0x4a;

#[test]
fn a_partition_whose_batches_cannot_be_read_is_neither_empty_nor_silent() {
    scenario(|sim| {
        with_a_batch_in_the_archive(sim);
        sim.waybill("acme", "feed notes --every 1m");
        damage(sim, "acme", BATCHES);

        let feeds = sim.waybill("acme", "feed");
        assert_has(&feeds, &["the ledger cannot be read"]);
        assert_lacks(&feeds, &["none"]);
        assert_has(&sim.waybill("acme", "topic list"), &["UNREADABLE"]);
        sim.refuses("acme", "find notes --key a", "the ledger cannot be read");
        sim.sleep(Duration::from_secs(90));
        assert!(sim.alerts("acme").iter().all(|alert| alert["kind"] != "feed-silent"));
    });
}

#[test]
fn a_node_that_cannot_count_its_only_copies_does_not_leave() {
    scenario(|sim| {
        with_a_batch_in_the_archive(sim);
        sim.grow_to_three("acme");
        damage(sim, "acme", BATCHES);
        let number = sim.number("acme");
        sim.refuses("acme", &format!("remove acme {number} --root acme.root"), "cannot tell which batches");
    });
}

#[test]
fn nothing_says_that_nobody_has_signed_when_the_deliveries_cannot_be_read() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "scans", &[("waybill.content", "files")], &["globex"]);
        std::fs::write("scan", "content").expect("a file of the run");
        sim.waybill("acme", "file send scans scan --wait");
        damage(sim, "acme", DELIVERIES);
        for command in ["file ls scans", "audit --topic scans", "statement --partner globex --month 2027-01"] {
            let finished = sim.try_waybill("acme", command);
            assert!(!finished.is_success, "{command}: {finished:?}");
        }
    });
}

/// A node keeps its newest batches in the journal and in memory, but a restore writes all of them to the archive.
fn with_a_batch_in_the_archive(sim: &mut Sim) {
    sim.found("acme");
    sim.create("acme", "notes", &[]);
    sim.send("acme", "notes", "a=1");
    sim.back_up("acme");
    sim.restore("acme");
}

/// Damages the rows of all topics, and starts the node again.
fn damage(sim: &mut Sim, name: &'static str, kind: u8) {
    sim.sleep(Duration::from_secs(5));
    sim.stop(name);
    // The topic's id follows the kind.
    sim.damage_rows(name, kind, |key| !key[1..].starts_with(b"waybill-system"));
    sim.spawn(name);
    sim.shows(name, "/livez", "ok");
    sim.sleep(Duration::from_secs(5));
}
