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

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_power_cut_while_a_payload_is_overwritten_neither_saves_it_nor_harms_its_neighbours() {
    const ROUNDS: i64 = 24;
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[], &["globex"]);
        // With this much beside it, a payload is overwritten where it is, and its segment stays.
        let neighbour = format!("a={}", "x".repeat(600_000));
        for round in 0..ROUNDS {
            let secret = format!("secret-{round}-of-many");
            [&neighbour, &format!("b={secret}"), &neighbour].iter().for_each(|it| sim.send("acme", "orders", it));
            sim.has_signed("acme", "orders", 3 * round + 2, "received globex");
            // Each round cuts the power one sync later. The nodes look for erasures within a second.
            sim.slow_down_disk("globex", Duration::from_millis(100));
            sim.erase("acme", "orders", 3 * round + 1);
            sim.sleep(Duration::from_millis(600 + 100 * round as u64));
            sim.power_cut("globex");
            sim.slow_down_disk("globex", Duration::ZERO);
            sim.start(&["globex"]);
            sim.eventually("the bytes are gone", |sim| match sim.is_on_disk("globex", &secret) {
                true => Err(secret.clone()),
                false => Ok(()),
            });
        }
        sim.kill("acme");
        let kept = (0..3 * ROUNDS).filter(|offset| offset % 3 != 1).map(|offset| format!("{offset}:{neighbour}"));
        sim.reads("globex", "orders", &Vec::from_iter(kept).join(" "));
    });
}
