//! Tests that a rewritten batch is on a second node before it is sequenced, and that no copy stays longer than needed.

use crate::common::{BY_NETWORK, COMPACTED_AT_ONCE, SEALED, assert_lacks, forgets, holds};
use crate::receipt_archive::configure;
use std::time::Duration;
use waybill_sim::{Sim, scenario};

const NODES: [&str; 3] = ["acme", "acme-2", "acme-3"];
const REWRITTEN: &str = "waybill_cleaner_rewritten_batches_total";
const KEPT: &str = "waybill_connector_kept_payloads_total{store=\"outbox\"}";
const ORPHANS: &str = "waybill_connector_orphans_destroyed_total";
const SECRET: &str = "a-private-matter";
/// Longer than the pause between two searches for orphans.
const SEARCHED_WITHIN: Duration = Duration::from_secs(45);

#[test]
fn the_other_nodes_serve_a_batch_whose_node_is_lost_just_after_rewriting_it() {
    scenario(|sim| survives_the_loss_of_its_node(sim, &NODES, &[]));
}

#[test]
fn the_second_of_two_nodes_has_a_sealed_rewrite_and_its_key() {
    scenario(|sim| survives_the_loss_of_its_node(sim, &NODES[..2], &[SEALED]));
}

fn survives_the_loss_of_its_node(sim: &mut Sim, nodes: &[&'static str], settings: &[(&str, &str)]) {
    write_to_a_partners_topic(sim, nodes, settings);
    sim.send("acme", "people", "eve=erased bob=kept");
    sim.has_signed("acme", "people", 0, "received globex");
    sim.erase("acme", "people", 0);
    let rewriter = await_rewrite(sim, nodes);
    sim.lose_disk(rewriter);
    // The partner must not be the one that supplies it.
    sim.kill("globex");
    for name in nodes.iter().filter(|name| **name != rewriter) {
        sim.reads(name, "people", "1:bob=kept");
    }
}

#[test]
fn the_search_for_orphans_spares_the_copies_of_a_sequenced_rewrite() {
    scenario(|sim| {
        write_to_a_partners_topic(sim, &NODES, &[SEALED]);
        sim.send("acme", "people", "eve=erased bob=kept");
        sim.send("acme", "people", "ann=later");
        sim.erase("acme", "people", 0);
        sim.has_signed("acme", "people", 0, "destroyed acme");
        sim.sleep(SEARCHED_WITHIN);
        assert_eq!(NODES.map(|name| sim.metric(name, ORPHANS)), [0.0; 3]);
        sim.reads("acme-3", "people", "1:bob=kept 2:ann=later");
    });
}

#[test]
fn an_erasure_says_that_it_waits_for_a_majority_of_nodes_and_goes_on_with_it() {
    scenario(|sim| {
        write_to_a_partners_topic(sim, &NODES, &[]);
        sim.send("acme", "people", &format!("eve={SECRET} bob=kept"));
        sim.sleep(Duration::from_secs(2));
        NODES[1..].iter().for_each(|name| sim.stop(name));
        sim.erase("acme", "people", 0);
        sim.sleep(Duration::from_secs(300));
        sim.shows("acme", "/readyz", "waits for more of our nodes to be up");
        assert_eq!(sim.metric("acme", REWRITTEN), 0.0);

        sim.start(&["acme-2"]);
        sim.has_signed("globex", "people", 0, "destroyed globex");
        ["acme", "acme-2"].iter().for_each(|name| forgets(sim, name, SECRET));
    });
}

#[test]
fn one_of_two_nodes_rewrites_alone_while_the_other_is_down() {
    scenario(|sim| {
        write_to_a_partners_topic(sim, &NODES[..2], &[]);
        sim.send("acme", "people", &format!("eve={SECRET} bob=kept"));
        sim.sleep(Duration::from_secs(2));
        sim.stop("acme-2");
        sim.erase("acme", "people", 0);
        sim.has_signed("globex", "people", 0, "destroyed globex");

        sim.start(&["acme-2"]);
        sim.has_signed("acme", "people", 0, "destroyed acme");
        assert!(!sim.is_on_disk("acme-2", SECRET));
        sim.reads("acme-2", "people", "1:bob=kept");
    });
}

#[test]
fn all_nodes_destroy_a_rewrite_that_a_power_cut_has_kept_from_the_ledger() {
    scenario(|sim| {
        copy_an_unsequenced_rewrite(sim);
        NODES.iter().for_each(|name| sim.power_cut(name));
        sim.start(&sim.machines());
        NODES.iter().for_each(|name| sim.counts(name, ORPHANS));
        sim.reads("acme", "people", &format!("1:eve={SECRET} 2:bob=kept 3:tea=2"));
    });
}

#[test]
fn an_erasure_is_not_confirmed_while_a_lost_nodes_rewrite_has_the_record() {
    scenario(|sim| {
        let rewriter = copy_an_unsequenced_rewrite(sim);
        let number = sim.number(rewriter);
        sim.lose_disk(rewriter);
        sim.retire(rewriter);
        sim.start(&["globex"]);
        let others = Vec::from_iter(NODES.into_iter().filter(|name| *name != rewriter));
        sim.erase(others[0], "people", 1);
        let receipt = sim.has_signed(others[0], "people", 1, "destroyed globex");
        assert!(!receipt.contains("destroyed acme"), "{receipt}");

        sim.waybill(others[0], &format!("remove acme {number} --root acme.root"));
        sim.has_signed(others[0], "people", 1, "destroyed acme");
        for name in others {
            assert!(!sim.is_on_disk(name, SECRET), "{name} has the record");
            sim.reads(name, "people", "2:bob=kept 3:tea=2");
        }
    });
}

#[test]
fn an_unsequenced_rewrite_is_stored_once_and_goes_with_its_topic() {
    scenario(|sim| {
        let rewriter = copy_an_unsequenced_rewrite(sim);
        let kept = NODES.map(|name| sim.metric(name, KEPT));
        sim.sleep(Duration::from_secs(60));
        assert_eq!(NODES.map(|name| sim.metric(name, KEPT)), kept, "further attempts have stored further copies");

        sim.kill(rewriter);
        sim.start(&["globex"]);
        sim.delete_topic("globex", "people");
        sim.start(&[rewriter]);
        NODES.iter().for_each(|name| forgets(sim, name, SECRET));
    });
}

#[test]
fn a_late_copy_of_a_rewrite_does_not_outlast_the_erasure_of_its_record() {
    scenario(|sim| {
        write_to_a_partners_topic(sim, &NODES, &[]);
        sim.send("acme", "people", &format!("ann=first eve={SECRET} bob=kept"));
        sim.erase("acme", "people", 0);
        let rewriter = await_rewrite(sim, &NODES);
        sim.send("acme", "people", "tea=later");
        sim.has_signed("acme", "people", 0, "destroyed acme");

        // The next rewrite still has the secret, and the one after it does not.
        let late = NODES.into_iter().rfind(|name| *name != rewriter).expect("another node");
        sim.cut_link([rewriter, late]);
        sim.erase(rewriter, "people", 2);
        sim.eventually("a second rewrite", |sim| holds(sim.metric(rewriter, REWRITTEN) >= 2.0, "none"));
        sim.erase(rewriter, "people", 1);
        sim.sleep(Duration::from_secs(3));
        sim.heal();
        sim.has_signed("acme", "people", 1, "destroyed acme");
        assert!(!sim.is_on_disk(late, SECRET));
        sim.sleep(Duration::from_secs(15));
        assert!(!sim.is_on_disk(late, SECRET), "a copy has arrived after the confirmation");
    });
}

#[test]
fn a_reader_erases_a_record_that_the_log_start_has_passed_while_its_batch_stays() {
    scenario(|sim| {
        // The reader keeps a replaced batch for this archive, which is away, unless the batch has an erased record.
        configure(sim, "globex");
        sim.configure("globex", "receipt.archive.mount", "../globex.share");
        sim.two_companies();
        sim.share("acme", "people", &[], &["globex"]);
        sim.send("acme", "people", &format!("eve={SECRET} bob=kept"));
        sim.has_signed("acme", "people", 0, "received globex");
        sim.stop("globex");
        sim.erase("acme", "people", 0);
        sim.has_signed("acme", "people", 0, "destroyed acme");
        sim.delete_records("acme", "people", 1);
        sim.start(&["globex"]);
        forgets(sim, "globex", SECRET);
        sim.has_signed("acme", "people", 0, "destroyed globex");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_replaced_batch_that_a_node_gets_from_its_sibling_is_not_held_against_the_sender() {
    const COMPACTED: &str = "2:oats=kept 4:rye=kept 5:ale=last";
    scenario(|sim| {
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.core_of_four();
        // Only a replica follows the ledger during a revocation. The topic is created while globex has one node, so
        // that this node gets globex's replica.
        sim.share("acme", "prices", &[BY_NETWORK], &["globex"]);
        sim.grow_to_three("globex");
        for records in ["eve=erased tea=stale oats=kept", "tea rye=kept", "ale=last"] {
            sim.send("acme", "prices", records);
        }
        sim.erase("acme", "prices", 0);
        sim.has_signed("acme", "prices", 0, "destroyed globex");
        sim.sleep(Duration::from_secs(5));

        // A node without access drops a rewritten batch that has an erasure, and keeps the one with the tombstone.
        sim.stop("globex-2");
        sim.revoke("acme", "globex", "prices");
        sim.alter("acme", "prices", &COMPACTED_AT_ONCE).expect("new settings");
        sim.reads("acme", "prices", COMPACTED);
        sim.sleep(Duration::from_secs(15));
        assert!(sim.metric("globex", "waybill_connector_removed_payloads_total") >= 2.0, "it has the value");

        // After a start it copies that batch from the node that was down, since the sender does not serve it.
        ["acme", "notary", "observer"].into_iter().for_each(|other| sim.cut_link(["globex-2", other]));
        sim.stop("globex");
        sim.stop("globex-3");
        ["globex-2", "globex"].iter().for_each(|name| sim.spawn(name));
        sim.counts("globex", "waybill_connector_copied_payloads_total");
        sim.grant("acme", "globex", "prices");
        sim.sleep(SEARCHED_WITHIN);
        sim.heal();
        sim.start(&["globex-3"]);
        assert_lacks(&format!("{:?}", sim.alerts("globex")), &["bad-rewrite"]);
        sim.machines_of("globex").iter().for_each(|name| sim.reads(name, "acme.prices", COMPACTED));
    });
}

/// globex sequences `people` alone, so acme's nodes can fail, and can be kept from the ledger, without each other.
fn write_to_a_partners_topic(sim: &mut Sim, nodes: &[&'static str], settings: &[(&str, &str)]) {
    sim.configure("*", "log.cleaner.backoff.ms", "200");
    sim.core(&["acme", "globex"]);
    nodes[1..].iter().for_each(|name| sim.add_node(name));
    sim.share("globex", "people", settings, &["acme"]);
    sim.waybill("globex", "access grant acme people --write");
}

/// Returns the node that has rewritten a batch, before the others have had the time to pull it.
fn await_rewrite(sim: &mut Sim, nodes: &[&'static str]) -> &'static str {
    for _ in 0..500 {
        if let Some(rewriter) = nodes.iter().find(|name| sim.metric(name, REWRITTEN) > 0.0) {
            return rewriter;
        }
        sim.sleep(Duration::from_millis(20));
    }
    panic!("no node has rewritten the batch");
}

/// Stops globex before compaction removes offset 0, and waits until all nodes have the rewrite. Returns its node.
fn copy_an_unsequenced_rewrite(sim: &mut Sim) -> &'static str {
    let settings = [
        ("cleanup.policy", "compact"),
        ("min.compaction.lag.ms", "10000"),
        ("max.compaction.lag.ms", "10000"),
        ("file.delete.delay.ms", "0"),
    ];
    write_to_a_partners_topic(sim, &NODES, &settings);
    sim.send("acme", "people", &format!("tea=1 eve={SECRET} bob=kept"));
    sim.send("acme", "people", "tea=2");
    sim.has_signed("acme", "people", 3, "received globex");
    sim.sleep(Duration::from_secs(2));
    sim.stop("globex");
    for name in NODES {
        let kept = sim.metric(name, KEPT);
        sim.eventually("the rewrite is copied", |sim| holds(sim.metric(name, KEPT) > 2.0, kept));
    }
    sim.eventually("a node waits for its rewrite", |sim| {
        let waiting = NODES.into_iter().find(|name| sim.log(name).contains("a partition cannot be cleaned now"));
        waiting.ok_or("none does".into())
    })
}
