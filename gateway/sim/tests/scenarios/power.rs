//! Tests that acknowledged records and signed checkpoints survive power cuts.

use std::time::Duration;
use waybill_sim::scenario;

#[test]
fn what_four_nodes_have_acknowledged_survives_a_power_cut_of_all() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "a=first");
        sim.send("acme", "orders", "b=second");
        sim.machines().into_iter().for_each(|name| sim.power_cut(name));
        sim.start(&sim.machines());
        sim.reads("globex", "orders", "0:a=first 1:b=second");
        sim.has_signed("notary", "orders", 1, "received globex");
        sim.settle();
    });
}

/// Its reader has a certificate whose checkpoint the replica had not synced.
#[test]
fn a_lone_replica_signs_the_same_checkpoints_after_a_power_cut() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[], &["globex"]);
        let mut expected = Vec::new();
        for offset in 0..6 {
            sim.send("acme", "orders", "a=1");
            sim.sleep(Duration::from_millis(20 * offset));
            sim.power_cut("acme");
            sim.start(&["acme"]);
            expected.push(format!("{offset}:a=1"));
            sim.reads("globex", "orders", &expected.join(" "));
        }
        sim.settle();
    });
}
