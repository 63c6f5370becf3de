//! Tests damage to files that may hold the only copy of something.

use std::time::Duration;

use crate::common::{GAP, assert_has, assert_lacks, forgets, trade};
use waybill_sim::{Sim, scenario};

#[test]
fn a_flipped_bit_in_the_only_copy_of_a_ledger_is_repaired() {
    scenario(|sim| {
        with_blocks_only_in_the_archive(sim);
        sim.stop("globex");
        for choice in [1_001, 20_002, 300_003] {
            sim.flip_bit("acme", "data/archive/tables", choice);
            sim.start(&["acme"]);
            sim.sleep(Duration::from_secs(12));
            sim.reads("acme", "notes", "0:a=1");
            sim.stop("acme");
        }
        assert_eq!(sim.log("acme").matches("condition=Repaired").count(), 3);
        assert_lacks(&sim.log("acme"), &["the archive is rebuilt"]);
    });
}

#[test]
fn without_parity_the_other_ledgers_go_on_and_the_damaged_archive_is_kept() {
    scenario(|sim| {
        with_blocks_only_in_the_archive(sim);
        sim.delete("acme", "data/archive/parity");
        sim.corrupt("acme", "data/archive/tables", "orders");
        sim.spawn("acme");
        sim.logs("acme", "the damaged archive is kept");
        sim.alert("acme", "damaged-archive");
        sim.send("acme", "orders", "b=2");
        sim.reads("globex", "orders", &format!("0:a=first {}:b=2", GAP + 1));
        sim.reads("acme", "notes", "0:a=1");
    });
}

#[test]
fn lost_blocks_come_back_from_a_partner_and_from_the_backup() {
    scenario(|sim| {
        with_blocks_only_in_the_archive(sim);
        sim.delete("acme", "data/archive");
        sim.start(&["acme"]);
        sim.send("acme", "orders", "b=2");
        sim.reads("globex", "orders", &format!("0:a=first {}:b=2", GAP + 1));
        sim.shows(
            "acme",
            "/readyz",
            "lost blocks that no other node has supplied, and cannot be written (notes, partition 0)",
        );
        sim.refuses("acme", "backup acme.backup", "the backup keeps what it had");

        sim.stop("acme");
        assert_lacks(&sim.recover("acme", ""), &["successor"]);
        sim.send("acme", "notes", "b=2");
        sim.reads("acme", "notes", &format!("0:a=1 {}:b=2", GAP + 1));
    });
}

#[test]
fn a_damaged_header_or_payload_costs_one_batch_which_the_backup_has_and_stops_no_erasure() {
    scenario(|sim| {
        sim.found("acme");
        sim.create("acme", "notes", &[]);
        ["a=first-matter", "b=second-matter", "c=third-matter", "d=fourth-matter"]
            .iter()
            .for_each(|records| sim.send("acme", "notes", records));
        sim.back_up("acme");
        sim.stop("acme");
        ["first-matter", "second-matter"].iter().for_each(|text| sim.corrupt_header("acme", "data/outbox", text));
        sim.corrupt("acme", "data/outbox", "fourth-matter");
        sim.start(&["acme"]);
        sim.erase("acme", "notes", 1);
        sim.erase("acme", "notes", 2);
        ["second-matter", "third-matter"].iter().for_each(|text| forgets(sim, "acme", text));
        sim.shows("acme", "/readyz", "are lost");

        sim.stop("acme");
        assert_has(&sim.recover("acme", ""), &["2 batches that the backup has"]);
        sim.reads("acme", "notes", "0:a=first-matter 3:d=fourth-matter");
    });
}

#[test]
fn a_node_with_a_damaged_journal_gets_a_successor_that_keeps_what_is_still_good() {
    scenario(|sim| {
        sim.two_companies();
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=1");
        trade(sim, "acme", "globex", "orders");
        sim.send("acme", "notes", "b=2");
        sim.sleep(Duration::from_secs(3));
        sim.stop("acme");
        sim.corrupt("acme", "data/journal", "orders");
        sim.fails_to_start("acme", ".segment");
        sim.recover("acme", "");
        sim.reads("acme", "notes", "0:a=1 1:b=2");

        sim.back_up("acme");
        sim.send("acme", "notes", "c=3");
        sim.sleep(Duration::from_secs(3));
        sim.stop("acme");
        sim.delete("acme", "data/journal");
        sim.refuses("acme", "recover --yes --no-backup", "name a backup");
        sim.recover("acme", "");
        sim.reads("acme", "notes", &format!("0:a=1 1:b=2 {}:c=3", GAP + 2));
        sim.send("acme", "orders", "b=2");
        sim.reads("globex", "orders", &format!("0:a=first {}:b=2", 2 * GAP + 1));
    });
}

#[test]
fn a_successor_with_a_damaged_journal_does_not_go_back_to_the_backup_that_it_was_made_from() {
    scenario(|sim| {
        sim.found("acme");
        sim.back_up("acme");
        sim.restore("acme");
        assert_has(&sim.waybill("acme", "status"), &["is 0 minutes old"]);
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=1");
        sim.create("acme", "drafts", &[]);
        sim.send("acme", "notes", "b=2");
        sim.sleep(Duration::from_secs(3));
        sim.stop("acme");
        sim.corrupt("acme", "data/journal", "drafts");

        assert_has(&sim.recover("acme", ""), &["acme.backup"]);
        sim.reads("acme", "notes", "0:a=1 1:b=2");
    });
}

/// Leaves acme stopped. Like that of an old node, the journal of a restored one lacks the first blocks.
fn with_blocks_only_in_the_archive(sim: &mut Sim) {
    sim.two_companies();
    trade(sim, "acme", "globex", "orders");
    sim.create("acme", "notes", &[]);
    sim.send("acme", "notes", "a=1");
    sim.back_up("acme");
    sim.restore("acme");
    sim.back_up("acme");
    sim.stop("acme");
}
