//! Tests that readers can read sealed topics, and that no disk has their records in the clear.
//!
//! Every sealed value here contains `hush-hush`, so that disks can be searched for it. Acme has two nodes with a
//! connector each. Globex has a gateway and a separate connector.

use crate::common::{BY_NETWORK, COMPACTED_AT_ONCE, SEALED, SHORT_LIVED, assert_has, holds, refused};
use kafka_protocol::ResponseError::ResourceNotFound;
use std::fs;
use std::time::SystemTime;
use waybill_sim::{Sim, scenario};

const ACME: [&str; 2] = ["acme", "acme-2"];
const STORE: &str = "globex";
const GATEWAY: &str = "globex-2";
const ON_RECEIPT: (&str, &str) = ("waybill.sealing", "key-on-receipt");
/// What ListOffsets takes in place of a time, for the end of the log.
const LATEST: i64 = -1;
const ORDERS: &str = "0:a=open-before 1:b=hush-hush-1 2:c=hush-hush-2 3:d=open-after";

#[test]
fn receivers_read_without_the_sender_and_give_back_the_keys_that_it_has_lost() {
    sealed_scenario(|sim| {
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "a=open-before");
        for (setting, record) in
            [(SEALED, "b=hush-hush-1"), (ON_RECEIPT, "c=hush-hush-2"), (("waybill.sealing", "none"), "d=open-after")]
        {
            sim.alter("acme", "orders", &[setting]).expect("a change");
            ACME.iter().for_each(|name| sim.has_setting(name, "orders", setting));
            sim.send("acme", "orders", record);
        }
        ["acme", GATEWAY].iter().for_each(|name| sim.reads(name, "orders", ORDERS));
        (0..4).for_each(|offset| drop(sim.has_signed("acme", "orders", offset, "received globex")));
        assert!(sim.is_on_disk(STORE, "open-before") && sim.is_on_disk(STORE, "open-after"));
        ["acme", "acme-2", STORE].iter().for_each(|name| reaches(sim, name, "waybill_connector_kept_keys_total", 2.0));
        assert_no_disk_has_plaintext(sim);

        fs::rename("globex/keys/sealing.key", "globex/keys/sealing-1.key").expect("its secret");
        for name in ACME {
            sim.kill(name);
            ["data/outbox", "data/inbox", "data/data-keys"].iter().for_each(|store| sim.delete(name, store));
        }
        sim.kill_and_restart(&[GATEWAY, STORE]);
        sim.reads(GATEWAY, "orders", ORDERS);
        sim.start(&ACME);
        ACME.iter().for_each(|name| sim.reads(name, "orders", ORDERS));
        sim.eventually("acme has its keys again", |sim| {
            let restored = ACME.map(|name| sim.metric(name, "waybill_connector_restored_keys_total"));
            holds(restored.iter().sum::<f64>() >= 2.0, restored)
        });
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn transactions_searches_by_time_and_erasures_work_on_sealed_batches() {
    sealed_scenario(|sim| {
        sim.share(GATEWAY, "patients", &[ON_RECEIPT], &["acme"]);
        let producer = sim.producer(GATEWAY, None);
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("a time after 1970").as_millis() as i64;
        sim.send_with(producer, "patients", "p=hush-hush-1 p=hush-hush-2");
        let mut producer = sim.producer(GATEWAY, Some("ward"));
        for (record, commits) in [("t=hush-hush-aborted", false), ("t=hush-hush-committed", true)] {
            producer = sim.send_with(producer, "patients", record);
            producer = sim.end_transaction(producer, commits).expect("its end");
        }
        sim.reads("acme", "patients", "0:p=hush-hush-1 1:p=hush-hush-2 4:t=hush-hush-committed");
        // The first two records are a millisecond apart.
        let mut found = Vec::from_iter((now_ms..now_ms + 10).map(|time_ms| sim.offset_at("acme", "patients", time_ms)));
        found.dedup();
        assert_eq!(found, [Ok(0), Ok(1), Ok(2)]);

        sim.erase(GATEWAY, "patients", 0);
        for (organisation, gateway) in [("acme", "acme"), ("globex", GATEWAY)] {
            sim.has_signed("notary", "patients", 0, &format!("destroyed {organisation}"));
            sim.reads(gateway, "patients", "1:p=hush-hush-2 4:t=hush-hush-committed");
        }
        reaches(sim, STORE, "waybill_connector_removed_keys_total", 1.0);
    });
}

#[test]
fn compaction_and_retention_remove_the_keys_of_sealed_batches() {
    sealed_scenario(|sim| {
        for (topic, settings) in [("prices", &COMPACTED_AT_ONCE[..]), ("ticks", &SHORT_LIVED)] {
            sim.share("acme", topic, &[SEALED], &["globex"]);
            sim.alter("acme", topic, settings).expect("a change");
            sim.send("acme", topic, "tea=hush-hush-1 rye=hush-hush-2");
            sim.has_signed("acme", topic, 0, "received globex");
            sim.send("acme", topic, "tea=hush-hush-3");
        }
        ["acme", GATEWAY].iter().for_each(|name| sim.reads(name, "prices", "1:rye=hush-hush-2 2:tea=hush-hush-3"));
        reaches(sim, STORE, "waybill_connector_removed_keys_total", 2.0);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_lost_key_is_an_error_until_its_backup_is_restored() {
    sealed_scenario(|sim| {
        // Shared with nobody, so that only globex's connector has the key.
        sim.create(GATEWAY, "plans", &[ON_RECEIPT, BY_NETWORK]);
        sim.send(GATEWAY, "plans", "q=hush-hush-plan");
        fs::rename("globex/keys/sealing.key", "saved.key").expect("its secret");
        sim.kill_and_restart(&[STORE]);
        sim.grant(GATEWAY, "acme", "plans");
        let readers = [(GATEWAY, "plans"), ("acme", "globex.plans")];
        for (name, topic) in readers {
            sim.eventually("the consumer is told", |sim| {
                let read = sim.read(name, topic);
                // A fetch ends without records while the pull is under way.
                let is_waiting = read.as_deref() == Ok("") && sim.offset_at(name, topic, LATEST) == Ok(1);
                assert!(read.is_err() || is_waiting, "the topic must not look empty: {read:?}");
                holds(read == refused(ResourceNotFound), &read)
            });
        }
        let worker = sim.sharing_member(GATEWAY, "plans");
        sim.eventually("a share group's worker is told", |sim| {
            let acquired = sim.try_acquire(&worker, 1);
            holds(acquired == refused(ResourceNotFound), &acquired)
        });
        sim.counts(STORE, "waybill_connector_lost_keys_total");
        assert_has(&sim.log(STORE), &["KeyLost"]);

        fs::rename("saved.key", "globex/keys/sealing-1.key").expect("the backup");
        sim.renew_keys(STORE, "acme");
        sim.kill_and_restart(&[STORE]);
        readers.iter().for_each(|(name, topic)| sim.reads(name, topic, "0:q=hush-hush-plan"));
    });
}

/// Makes the network, and searches all disks after the story.
fn sealed_scenario(story: fn(&mut Sim)) {
    scenario(move |sim| {
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.configure("acme", "log.retention.check.interval.ms", "1000");
        sim.core_of_four();
        sim.add_node("acme-2");
        sim.separate_connector("globex");
        story(sim);
        assert_eq!(sim.metric(STORE, "waybill_cleaner_refused_batches_total"), 0.0);
        assert_no_disk_has_plaintext(sim);
    });
}

#[track_caller]
fn assert_no_disk_has_plaintext(sim: &Sim) {
    sim.machines().iter().for_each(|name| assert!(!sim.is_on_disk(name, "hush-hush"), "{name}"));
}

#[track_caller]
fn reaches(sim: &mut Sim, name: &str, metric: &str, least: f64) {
    sim.eventually(&format!("{metric} of {name} reaches {least}"), |sim| {
        let value = sim.metric(name, metric);
        holds(value >= least, value)
    });
}
