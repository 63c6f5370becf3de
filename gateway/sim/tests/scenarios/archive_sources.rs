//! Tests that a receipt archive gets delivered batches from whichever of the organisation's nodes has them.
//!
//! If the archive has to continue without a batch, it must say so.

use crate::common::{COMPACTED_AT_ONCE, assert_lacks, holds, trade};
use crate::owed_receipts::{AT_ONCE, PARTIES_ONLY, SETTLED, VALUE};
use crate::receipt_archive::{REMOVED, archives, configure};
use std::time::Duration;
use waybill_sim::{Joining, Sim, scenario};

/// How long an archive waits for a node.
const PATIENCE: Duration = Duration::from_secs(3600);

#[test]
fn a_members_archive_takes_what_its_other_nodes_got_of_a_topic_that_was_deleted_while_it_was_down() {
    scenario(|sim| {
        archive_at_a_members_third_node(sim);
        sim.send("acme", "orders", &format!("b={VALUE}"));
        sim.has_signed("globex", "acme.orders", 1, "received globex");
        delete_the_topic_before_the_archive_returns(sim);
        archives(sim, "globex-3", &[VALUE]);
        // The other nodes keep their copies until the archive has learned that they have no later blocks.
        sim.eventually("the payloads go", |sim| {
            holds(sim.metric("globex", REMOVED) + sim.metric("globex-2", REMOVED) > 0.0, "not yet")
        });
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_members_archive_continues_a_deleted_topic_from_the_cut_that_its_other_nodes_have_skipped_to() {
    // Even after a cut, a replica serves blocks from memory until they are enough to be flushed.
    const SKIPPED: i64 = 800;
    scenario(|sim| {
        sim.configure("acme", "ledger.retention", "0s");
        archive_at_a_members_third_node(sim);
        sim.stop("globex");
        sim.stop("globex-2");
        (0..SKIPPED).for_each(|_| sim.send("acme", "orders", "b=skipped"));
        sim.delete_records("acme", "orders", SKIPPED + 1);
        sim.sleep(SETTLED);
        sim.start(&["globex", "globex-2"]);
        sim.send("acme", "orders", &format!("d={VALUE}"));
        sim.has_signed("globex", "acme.orders", SKIPPED + 1, "received globex");
        delete_the_topic_before_the_archive_returns(sim);
        archives(sim, "globex-3", &[VALUE]);
        sim.logs("globex-3", "skipping blocks that another node has cut off");
    });
}

#[test]
fn an_archive_waits_for_a_node_that_is_up_and_refuses_to_serve_its_copy() {
    scenario(|sim| {
        configure(sim, "globex-3");
        sim.core(&["acme", "globex"]);
        sim.grow_to_three("globex");
        trade(sim, "acme", "globex", "orders");
        archives(sim, "globex-3", &["\"first\""]);
        // Every other node refuses the pulls of one whose clock is this far off.
        sim.stop("globex-3");
        sim.send("acme", "orders", "b=missed");
        sim.has_signed("globex", "orders", 1, "received globex");
        sim.set_clock("globex-3", 3_600_000);
        sim.spawn("globex-3");
        sim.sleep(SETTLED);
        sim.stop("globex-3");
        sim.set_clock("globex-3", 0);
        sim.spawn("globex-3");
        archives(sim, "globex-3", &["\"missed\""]);
        assert_lacks(&format!("{:?}", sim.alerts("globex")), &["receipt-archive-incomplete"]);
    });
}

#[test]
fn an_archive_that_was_away_takes_a_compacted_record_from_the_node_that_has_delivered_it() {
    scenario(|sim| {
        configure(sim, "globex-3");
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.core(&["acme", "globex"]);
        sim.grow_to_three("globex");
        sim.share("acme", "prices", &COMPACTED_AT_ONCE, &["globex"]);
        sim.send("acme", "prices", "oats=first");
        archives(sim, "globex-3", &["\"first\""]);
        sim.cut_off(&["globex-3"]);
        // By then no pull is open, whose answer would arrive after all.
        sim.sleep(SETTLED);
        sim.send("acme", "prices", "tea=superseded rye=untouched");
        sim.reads("globex", "prices", "0:oats=first 1:tea=superseded 2:rye=untouched");
        sim.send("acme", "prices", "tea=2");
        sim.reads("acme", "prices", "0:oats=first 2:rye=untouched 3:tea=2");
        // The returning node reaches the sender first, and gets the compacted batch.
        sim.heal();
        sim.cut_link(["globex-3", "globex"]);
        sim.cut_link(["globex-3", "globex-2"]);
        sim.eventually("globex-3 has the batch", |sim| holds(sim.is_on_disk("globex-3", "untouched"), "it has not"));
        assert!(!sim.is_on_disk("globex-3", "superseded"));
        sim.heal();
        archives(sim, "globex-3", &["\"superseded\"", "\"untouched\""]);
    });
}

#[test]
fn an_archive_takes_the_copy_that_consumers_get_if_its_node_also_has_a_rewrite() {
    scenario(|sim| {
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.make_corruptible(&["acme"]);
        sim.two_companies();
        sim.share("acme", "promises", &[], &["globex"]);
        sim.send("acme", "promises", &format!("pay={VALUE}"));
        sim.has_signed("acme", "promises", 0, "received globex");
        // globex keeps both forms of a batch whose rewrite it has refused.
        sim.misbehave("acme", "compact-too-much");
        sim.alter("acme", "promises", &COMPACTED_AT_ONCE).expect("new settings");
        sim.alert("globex", "bad-rewrite");
        configure(sim, "globex");
        sim.kill_and_restart(&["globex"]);
        archives(sim, "globex", &[VALUE]);
    });
}

#[test]
#[ignore = "slow: simulates an hour"]
fn an_archive_says_what_it_goes_on_without_when_a_node_stays_away() {
    scenario(|sim| {
        configure(sim, "globex-3");
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.core(&["acme", "globex"]);
        sim.grow_to_three("globex");
        sim.share("acme", "prices", &COMPACTED_AT_ONCE, &[]);
        sim.send("acme", "prices", "tea=superseded rye=untouched");
        sim.send("acme", "prices", "tea=2");
        sim.reads("acme", "prices", "1:rye=untouched 2:tea=2");
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "a=first");
        sim.share("acme", "scans", &[("waybill.pull", "lazy")], &["globex"]);
        sim.send("acme", "scans", "a=never-pulled");
        archives(sim, "globex-3", &["\"first\""]);

        sim.stop("globex-2");
        sim.grant("acme", "globex", "prices");
        sim.delete_topic("acme", "orders");
        sim.delete_records("acme", "scans", 1);
        sim.sleep(PATIENCE - SETTLED);
        assert_lacks(&sim.log("globex-3"), &["receipt-archive-incomplete"]);
        sim.sleep(6 * SETTLED);
        archives(sim, "globex-3", &["\"untouched\""]);
        assert_eq!(sim.alert("globex", "receipt-archive-incomplete")["count"], 3, "one for each topic");
    });
}

/// globex is a member with three nodes. The third has archived the first record of `orders`, and is down.
fn archive_at_a_members_third_node(sim: &mut Sim) {
    configure(sim, "globex-3");
    sim.found("acme");
    sim.join("globex", Joining::AsMember);
    sim.grow_to_three("globex");
    sim.share("acme", "orders", &[AT_ONCE, PARTIES_ONLY], &["globex"]);
    sim.send("acme", "orders", "a=first");
    archives(sim, "globex-3", &["\"first\""]);
    sim.kill("globex-3");
}

fn delete_the_topic_before_the_archive_returns(sim: &mut Sim) {
    sim.revoke("acme", "globex", "orders");
    sim.delete_topic("acme", "orders");
    sim.sleep(SETTLED);
    sim.start(&["globex-3"]);
}
