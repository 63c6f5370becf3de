//! Tests compaction, erasure and the cutting of ledgers while partners are offline or being killed.
//!
//! Acme's connector runs in its node's process, and globex has a separate connector.

use crate::common::{BY_NETWORK, COMPACTED_AT_ONCE, SHORT_LIVED, assert_has, assert_lacks};
use std::fs;
use waybill_sim::{Sim, scenario};

const STORE: &str = "globex";
const GATEWAY: &str = "globex-2";

#[test]
#[ignore = "slow: takes several processor seconds"]
fn compaction_goes_on_without_a_reader_which_still_learns_of_deleted_keys() {
    scenario(|sim| {
        make_network(sim);
        sim.share("acme", "prices", &COMPACTED_AT_ONCE, &["globex"]);
        sim.send("acme", "prices", "tea=1 rye=2 oil=3");
        sim.has_signed("acme", "prices", 0, "received globex");
        sim.kill(STORE);
        sim.send("acme", "prices", "tea=4 rye");
        sim.send("acme", "prices", "tea=5");
        sim.reads("acme", "prices", "2:oil=3 4:rye 5:tea=5");
        sim.kill_and_restart(&["acme"]);
        sim.start(&[STORE]);
        ["acme", GATEWAY].iter().for_each(|name| sim.reads(name, "prices", "2:oil=3 5:tea=5"));
        sim.has_signed("notary", "prices", 0, "rewritten acme");
        assert_eq!(sim.metric(STORE, "waybill_cleaner_refused_batches_total"), 0.0);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_sender_erases_a_single_record_while_its_connector_is_away() {
    scenario(|sim| {
        make_network(sim);
        sim.share(GATEWAY, "patients", &[BY_NETWORK], &["acme"]);
        sim.send(GATEWAY, "patients", "a=first b=a-private-matter c=third");
        sim.has_signed("acme", "patients", 1, "received acme");
        assert!(sim.is_on_disk("acme", "a-private-matter") && sim.is_on_disk(STORE, "a-private-matter"));
        sim.kill(STORE);
        assert_has(&sim.erase(GATEWAY, "patients", 1), &["offsets 1 to 1"]);
        sim.reads("acme", "patients", "0:a=first 2:c=third");
        let status = sim.waybill(GATEWAY, "payload erase --topic patients --status");
        assert_has(&status, &["acme has not reported", "globex has not reported"]);
        sim.start(&[STORE]);
        for (store, gateway) in [("acme", "acme"), (STORE, GATEWAY)] {
            assert_has(&sim.has_signed("notary", "patients", 1, &format!("destroyed {store}")), &["\nerased globex\n"]);
            assert!(!sim.is_on_disk(store, "a-private-matter"), "{store}");
            sim.reads(gateway, "patients", "0:a=first 2:c=third");
        }
        assert_lacks(&sim.has_signed("notary", "patients", 0, "rewritten globex"), &["\nerased ", "\ndestroyed "]);
    });
}

#[test]
fn a_receiver_keeps_what_a_sender_may_not_remove() {
    scenario(|sim| {
        sim.make_corruptible(&["acme"]);
        make_network(sim);
        sim.share("acme", "promises", &[], &["globex"]);
        sim.send("acme", "promises", "pay=100");
        sim.has_signed("acme", "promises", 0, "received globex");
        sim.misbehave("acme", "compact-too-much");
        sim.alter("acme", "promises", &COMPACTED_AT_ONCE).expect("new settings");
        sim.counts(STORE, "waybill_cleaner_refused_batches_total");
        assert_eq!(sim.alert(STORE, "bad-rewrite")["organisation"], "acme");
        sim.reads("acme", "promises", "");
        sim.reads(GATEWAY, "promises", "0:pay=100");
    });
}

#[test]
fn ledgers_are_cut_and_traders_keep_their_receipts() {
    scenario(|sim| {
        make_network(sim);
        sim.share("acme", "orders", &SHORT_LIVED, &["globex"]);
        sim.send("acme", "orders", "a=1");
        sim.has_signed("notary", "orders", 0, "received globex");
        sim.send("acme", "orders", "b=2");
        sim.machines().iter().for_each(|name| sim.counts(name, "waybill_ledger_cut_blocks_total"));
        sim.kill_and_restart(&[GATEWAY]);
        for trader in ["acme", GATEWAY] {
            fs::write("r.receipt", sim.has_signed(trader, "orders", 0, "received globex")).expect("a file of the run");
            sim.offline("receipt verify r.receipt --genesis genesis.json");
            sim.reads(trader, "orders", "1:b=2");
        }
        let (status, text) = sim.try_get("notary", "/v1/receipts/orders/0/0").expect("an answer");
        assert!(status == 410 && text.contains("ask a node of its sender"), "{status} {text}");
        assert_has(&sim.waybill("notary", "audit --topic orders"), &["the ledger is cut"]);
    });
}

/// Nothing on the ledger is left to clean then, but the erasure waits for the unfinished rewrite.
#[test]
fn an_erasure_is_confirmed_although_its_rewrite_fails_and_the_log_start_passes_its_batch() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "patients", &[], &["globex"]);
        sim.send("acme", "patients", "a=a-private-matter b=second");
        sim.has_signed("acme", "patients", 0, "received globex");
        sim.set_disk_full("acme", true);
        sim.erase("acme", "patients", 0);
        sim.logs("acme", "a partition cannot be cleaned now");
        sim.delete_records("acme", "patients", 2);
        sim.set_disk_full("acme", false);
        sim.has_signed("acme", "patients", 0, "destroyed acme");
        assert!(!sim.is_on_disk("acme", "a-private-matter"));
    });
}

fn make_network(sim: &mut Sim) {
    sim.configure("*", "log.cleaner.backoff.ms", "200");
    sim.configure("*", "ledger.retention", "0s");
    sim.configure("acme", "log.retention.check.interval.ms", "1000");
    sim.core_of_four();
    sim.separate_connector("globex");
}
