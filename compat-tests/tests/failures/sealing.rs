//! Sealed topics work with unchanged clients, and no data directory has their records.
//!
//! acme has two nodes with a connector each. globex has a gateway, and a connector beside the storage.

use std::time::Duration;
use std::{fs, thread};

use rdkafka::consumer::Consumer;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};
use waybill_compat_tests::librdkafka::{
    self, COMPACTED_AT_ONCE, Record, alter_topic, create_topic, keyed, produce_together,
};
use waybill_compat_tests::organisations::{Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{operator, transactions, turn, wire};

use crate::failures::forgetting::Story;

const STORE: &str = "globex-store";
const ACME: [&str; 2] = ["acme", "acme-2"];
const NODES: [(&str, &str); 6] = [
    ("acme", "acme"),
    ("globex", "globex"),
    ("notary", "notary"),
    ("observer", "observer"),
    (STORE, "globex"),
    ("acme-2", "acme"),
];
const ON_PULL: (&str, &str) = ("waybill.sealing", "key-on-pull");
const ON_RECEIPT: (&str, &str) = ("waybill.sealing", "key-on-receipt");
/// Every sealed value in this story contains `hush-hush`.
const ORDERS: &str = "0:a=open-before 1:b=hush-hush-1 2:c=hush-hush-2 3:d=open-after";

#[test]
fn sealed_topics_are_read_by_their_readers_and_by_no_disk() {
    let _turn = turn::take();
    let organisations = Organisations::with_connectors(&NODES, &[STORE]);
    for (name, _) in NODES {
        organisations.configure(name, "log.cleaner.backoff.ms = 200");
    }
    for name in ACME {
        organisations.configure(name, "log.retention.check.interval.ms = 1000");
    }
    let mut story = Story { organisations: &organisations, nodes: organisations.start() };
    sealing_is_switched_on_and_off(&story);
    thread::scope(|scope| {
        scope.spawn(|| batches_are_compacted_and_deleted(&story));
        transactions_and_searches_by_time_work(&story);
        a_record_is_erased(&story);
    });
    // One each by compaction, retention and erasure.
    reaches(&story, STORE, "waybill_connector_removed_keys_total", 3.0);
    assert_eq!(story.metric(STORE, "waybill_cleaner_refused_batches_total"), 0.0);
    assert_no_disk_has_plaintext(&story);
    receivers_read_without_the_sender_and_give_back_what_it_has_lost(&mut story);
    a_lost_key_is_an_error_until_the_backup_is_restored(&mut story);
    assert_no_disk_has_plaintext(&story);
    story.nodes.into_iter().for_each(Process::terminate);
}

fn sealing_is_switched_on_and_off(story: &Story) {
    let acme = story.organisations.kafka("acme");
    create_topic(&acme, "orders", 1, &[]).expect("a new topic");
    story.send("acme", "orders", "a=open-before");
    for (setting, record) in
        [(ON_PULL, "b=hush-hush-1"), (ON_RECEIPT, "c=hush-hush-2"), (("waybill.sealing", "none"), "d=open-after")]
    {
        alter_topic(&acme, "orders", &[setting]);
        for node in ACME {
            eventually("both gateways know it", LIMIT, || {
                librdkafka::topic_setting(&story.organisations.kafka(node), "orders", setting.0)
                    .filter(|value| value == setting.1)
            });
        }
        story.send("acme", "orders", record);
    }
    for reader in ["acme", "globex"] {
        story.reads(reader, "orders", ORDERS);
    }
    (0..4).for_each(|offset| _ = story.receipt_says("acme", "orders", offset, "received globex"));
    assert!(story.is_on_disk(STORE, "open-before") && story.is_on_disk(STORE, "open-after"));
    for node in [ACME[0], ACME[1], STORE] {
        reaches(story, node, "waybill_connector_kept_keys_total", 2.0);
    }
}

fn transactions_and_searches_by_time_work(story: &Story) {
    let globex = story.organisations.kafka("globex");
    create_topic(&globex, "patients", 1, &[ON_RECEIPT]).expect("a new topic");
    let record = |timestamp_ms| Record { timestamp_ms, ..keyed("p", Some(&format!("hush-hush-{timestamp_ms}"))) };
    produce_together(&globex, "patients", &[("enable.idempotence", "true")], &[10, 20].map(record));
    let producer = transactions::producer(&globex, "ward");
    transactions::begin_with(&producer, &["patients"], "hush-hush-aborted");
    transactions::abort(&producer);
    transactions::begin_with(&producer, &["patients"], "hush-hush-committed");
    transactions::commit(&producer);
    story.reads("acme", "patients", "0:p=hush-hush-10 1:p=hush-hush-20 4:hush-hush-committed");

    let mut times = TopicPartitionList::new();
    times.add_partition_offset("patients", 0, Offset::Offset(15)).expect("a time");
    let consumer = librdkafka::reader(&story.organisations.kafka("acme"), "patients", &[]);
    let found =
        eventually("an offset", LIMIT, || consumer.offsets_for_times(times.clone(), Duration::from_secs(10)).ok());
    assert_eq!(found.elements()[0].offset(), Offset::Offset(1));
}

fn batches_are_compacted_and_deleted(story: &Story) {
    let acme = story.organisations.kafka("acme");
    let short_lived = [("retention.bytes", "1"), ("file.delete.delay.ms", "0")];
    for (topic, settings) in [("prices", &COMPACTED_AT_ONCE[..]), ("ticks", &short_lived)] {
        create_topic(&acme, topic, 1, &[ON_PULL]).expect("a new topic");
        alter_topic(&acme, topic, &[settings, &[ON_PULL]].concat());
        story.send("acme", topic, "tea=hush-hush-1 rye=hush-hush-2");
        story.receipt_says("acme", topic, 0, "received globex");
        story.send("acme", topic, "tea=hush-hush-3");
    }
    for org in ["acme", "globex"] {
        story.reads(org, "prices", "1:rye=hush-hush-2 2:tea=hush-hush-3");
    }
}

fn a_record_is_erased(story: &Story) {
    operator::erase(&story.organisations.http("globex"), "patients", 0, "0");
    for org in ["acme", "globex"] {
        story.receipt_says("notary", "patients", 0, &format!("destroyed {org}"));
        story.reads(org, "patients", "1:p=hush-hush-20 4:hush-hush-committed");
    }
}

fn receivers_read_without_the_sender_and_give_back_what_it_has_lost(story: &mut Story) {
    let organisations = story.organisations;
    // Shared with nobody, so that only globex's connector has the key.
    create_topic(&organisations.kafka("globex"), "_plans", 1, &[ON_RECEIPT]).expect("a new topic");
    story.send("globex", "_plans", "q=hush-hush-plan");
    let keys = organisations.path().join(STORE).join("keys");
    fs::rename(keys.join("sealing.key"), keys.join("sealing-1.key")).expect("its secret");
    for name in ACME {
        take(&mut story.nodes, name).kill();
        for store in ["outbox", "inbox", "data-keys"] {
            fs::remove_dir_all(organisations.data(name).join(store)).expect("a store");
        }
    }
    organisations.kill_and_restart(&mut story.nodes, &["globex", STORE]);
    story.reads("globex", "orders", ORDERS);

    story.nodes.extend(ACME.map(|name| organisations.spawn(name)));
    story.nodes.iter().for_each(Process::wait_until_open);
    story.reads("acme", "orders", ORDERS);
    // Only a batch's holder counts its key as restored, and its sibling may have served the consumer. The scrub would get there
    // too, but on a busy machine it rests for minutes.
    eventually("acme has its keys again", LIMIT, || {
        for (node, offset) in ACME.into_iter().flat_map(|node| [(node, 1), (node, 2)]) {
            _ = wire::fetch_batches(&organisations.kafka(node), "orders", 0, offset);
        }
        let restored = ACME.map(|node| story.metric(node, "waybill_connector_restored_keys_total"));
        (restored.iter().sum::<f64>() >= 2.0).then_some(())
    });
}

fn a_lost_key_is_an_error_until_the_backup_is_restored(story: &mut Story) {
    let organisations = story.organisations;
    let [via_acme, via_globex] = ["acme", "globex"].map(|name| organisations.http(name));
    let (secret, backup) =
        (organisations.path().join(STORE).join("keys/sealing-1.key"), organisations.path().join("backup"));
    fs::rename(&secret, &backup).expect("its earlier secret");
    organisations.kill_and_restart(&mut story.nodes, &[STORE]);
    for command in [
        &["access", "offer", "_plans", "--description", "plans", "--node", &via_globex][..],
        &["access", "ask", "globex._plans", "--purpose", "to plan", "--node", &via_acme],
        &["access", "approve", "acme", "_plans", "--node", &via_globex],
    ] {
        eventually("acme is admitted", LIMIT, || organisations.try_waybill(command).status.success().then_some(()));
    }
    let readers = [("globex", "_plans"), ("acme", "globex._plans")];
    for (reader, topic) in readers {
        eventually("the consumer is told", LIMIT, || {
            let read = librdkafka::try_read_all(&organisations.kafka(reader), topic, &[]);
            let error = read.expect_err("the topic must not look empty").rdkafka_error_code();
            error.filter(|error| *error == RDKafkaErrorCode::ResourceNotFound)
        });
    }
    reaches(story, STORE, "waybill_connector_lost_keys_total", 1.0);
    assert!(fs::read_to_string(organisations.log(STORE)).expect("a log").contains("KeyLost"));

    fs::rename(&backup, &secret).expect("the backup");
    organisations.renew_running(story.nodes.last().expect("the connector"));
    organisations.kill_and_restart(&mut story.nodes, &[STORE]);
    for (reader, topic) in readers {
        story.reads(reader, topic, "0:q=hush-hush-plan");
    }
}

fn assert_no_disk_has_plaintext(story: &Story) {
    for (node, _) in NODES {
        assert!(!story.is_on_disk(node, "hush-hush"), "{node}");
    }
}

fn reaches(story: &Story, node: &str, metric: &str, value: f64) {
    eventually(&format!("{metric} of {node} reaches {value}"), LIMIT, || {
        (story.metric(node, metric) >= value).then_some(())
    });
}
