//! Tests that stalled work is reported together with what it waits for, and that a mere absence is not reported.

use std::time::Duration;

use crate::common::{LAZY, assert_has, holds, is_healthy, trade};
use waybill_sim::scenario;

#[test]
fn a_consumer_behind_a_vanished_writers_batch_is_reported_until_the_writer_is_removed() {
    scenario(|sim| {
        sim.two_companies();
        sim.create("acme", "inbound", &[LAZY]);
        sim.waybill("acme", "access grant globex inbound --write");
        sim.send("globex", "inbound", "a=1");
        sim.kill("globex");
        sim.send("acme", "inbound", "b=2");
        let health = sim.eventually("the stall is reported", |sim| {
            assert!(!matches!(sim.try_fetch("acme", "inbound", 0), Ok(1..)));
            let health = sim.get("acme", "/readyz");
            holds(health.contains("work does not advance"), &health).map(|()| health)
        });
        assert_has(
            &health,
            &[
                "ok\n",
                "inbound, partition 0: consumers wait for the batch of globex at offset 0",
                "waybill remove globex",
            ],
        );
        sim.waybill("acme", "remove globex");
        sim.reads("acme", "inbound", "1:b=2");
        is_healthy(sim, "acme");
    });
}

#[test]
fn a_member_that_is_off_or_removed_leaves_no_alarm() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        trade(sim, "globex", "acme", "replies");
        sim.stop("globex");
        sim.send("acme", "orders", "b=2");
        sim.sleep(Duration::from_secs(60));
        is_healthy(sim, "acme");
        sim.waybill("acme", "remove globex");
        sim.sleep(Duration::from_secs(60));
        is_healthy(sim, "acme");
    });
}

#[test]
fn an_erasure_that_does_not_advance_is_reported() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "patients", &[], &["globex"]);
        sim.send("acme", "patients", "a=1 b=2");
        sim.has_signed("acme", "patients", 0, "received globex");
        sim.set_disk_full("acme", true);
        sim.erase("acme", "patients", 0);
        sim.shows("acme", "/readyz", "patients, partition 0: the erasure of offsets 0 to 0 waits for our store");
        sim.shows("globex", "/readyz", "waits for acme to serve the rewritten batch");
        sim.set_disk_full("acme", false);
        ["acme", "globex"].iter().for_each(|name| is_healthy(sim, name));
    });
}

#[test]
fn a_ledger_whose_orderer_answers_and_does_not_order_is_reported() {
    scenario(|sim| {
        sim.make_corruptible(&["globex"]);
        sim.two_companies();
        trade(sim, "globex", "acme", "orders");
        sim.misbehave("globex", "censor");
        sim.send("globex", "orders", "b=2");

        let health = sim.shows("acme", "/readyz", "work does not advance");
        assert_has(
            &health,
            &["ok\n", "orders, partition 0: it stands at block", "of globex to sequence an entry of ours"],
        );
        sim.misbehave("globex", "");
        sim.has_signed("globex", "orders", 1, "received acme");
        is_healthy(sim, "acme");
    });
}
