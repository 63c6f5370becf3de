//! Tests that a reader whose access has ended still fulfils its duties for the batches that it has received.

use crate::common::{GAP, assert_lacks, forgets, holds, trade, wait_for_first_flush};
use std::time::Duration;
use waybill_sim::scenario;

const TABLES: &str = "data/archive/tables";

#[test]
fn a_former_reader_carries_out_erasures_of_what_it_got_just_before_a_crash() {
    scenario(|sim| {
        sim.two_companies();
        wait_for_first_flush(sim, "globex");
        let flushed = sim.files("globex", TABLES);
        trade(sim, "acme", "globex", "orders");
        sim.send("acme", "orders", "b=top-secret");
        sim.reads("globex", "orders", "0:a=first 1:b=top-secret");
        sim.eventually("globex has a copy", |sim| holds(sim.is_on_disk("globex", "top-secret"), "it has none"));
        sim.revoke("acme", "globex", "orders");
        sim.kill("globex");
        assert_eq!(sim.files("globex", TABLES), flushed, "the crash has come after the next flush");
        sim.erase("acme", "orders", 1);
        sim.start(&["globex"]);
        forgets(sim, "globex", "top-secret");
    });
}

#[test]
fn a_successor_fetches_from_a_reader_that_was_revoked_after_the_backup() {
    scenario(|sim| {
        sim.two_companies();
        wait_for_first_flush(sim, "globex");
        let flushed = sim.files("globex", TABLES);
        let topics = ["before-restart", "after-restart"];
        topics.iter().for_each(|topic| trade(sim, "acme", "globex", topic));
        sim.back_up("acme");
        for topic in topics {
            sim.send("acme", topic, "b=second");
            sim.reads("globex", topic, "0:a=first 1:b=second");
            sim.receipt_says("acme", topic, 1, "received ");
            sim.receipt_says("acme", topic, 1, "Countersigned by globex");
            sim.revoke("acme", "globex", topic);
            if topic == "before-restart" {
                assert_eq!(sim.files("globex", TABLES), flushed, "the crash would come after the next flush");
                sim.kill_and_restart(&["globex"]);
            }
        }
        assert_lacks(&sim.restore("acme"), &["NOT taken over", "LOST"]);
        for topic in topics {
            sim.send("acme", topic, "c=third");
            sim.reads("acme", topic, &format!("0:a=first 1:b=second {}:c=third", GAP + 2));
        }
    });
}

#[test]
fn a_successor_fetches_from_a_former_reader_what_only_its_global_ledger_has() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "globex", "acme", "orders");
        sim.back_up("globex");
        sim.revoke("globex", "acme", "orders");
        sim.sleep(Duration::from_secs(5));
        sim.delete_records("globex", "orders", 1);
        // The owner shares its blocks with the core after at most 25 s.
        sim.sleep(Duration::from_secs(30));
        assert_lacks(&sim.restore("globex"), &["NOT taken over"]);
        sim.grant("globex", "acme", "orders");
        sim.send("globex", "orders", "b=second");
        sim.reads("acme", "globex.orders", &format!("{}:b=second", GAP + 1));
    });
}
