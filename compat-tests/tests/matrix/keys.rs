//! Tests each client's producer when it has records with keys, and starts before the grant.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;

use serde_json::json;
use waybill_compat_tests::alerts;
use waybill_compat_tests::client::Client;
use waybill_compat_tests::librdkafka::{create_topic, read_all, text};
use waybill_compat_tests::records::{self, Record};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{self, set_write_acl};
use waybill_test_wire::requests::metadata_request;

use crate::matrix::shared::Partners;

const KEYS: usize = 20;
/// The clients that are shown the placeholder, and keep the partitions that they have chosen by it.
const MISLED: [&str; 3] = ["franz-go", "sarama", "kafka-go"];
/// KafkaJS is shown the placeholder too, but chooses again for each attempt. The gateway cannot see that.
const SUSPECTED: &str = "kafkajs";

/// The placeholder has one partition, and the topic has four.
pub fn keys_that_wait_for_a_grant_stay_in_their_partitions_or_raise_an_alert(client: &Client, partners: &Partners) {
    let acme = partners.kafka("acme");
    let globex = partners.kafka("globex");
    // On `waybill dev`, `default.readers` leaves out a name with this ending.
    let topic = format!("{}-keys-repartition", client.name);
    let name = format!("acme.{topic}");
    create_topic(acme, &topic, 4, &[]).expect("a new topic");
    // kafka-go writes only under a name that is listed, and the full name is listed only if the plain one is taken.
    create_topic(globex, &topic, 1, &[]).expect("a topic of its own");
    thread::scope(|scope| {
        scope.spawn(|| produce_by_key(client, globex, &name));
        let asking = metadata_request(&name).with_allow_auto_topic_creation(false);
        eventually("the producer has asked for the topic", LIMIT, || {
            (wire::ask(globex, 12, &asking).topics[0].error_code == 0).then_some(())
        });
        set_write_acl(acme, "Org:globex", &topic, true);
    });
    produce_by_key(client, globex, &name);

    let read = read_all(acme, &topic, &[0, 1, 2, 3], 2 * KEYS);
    assert_eq!(read.len(), 2 * KEYS);
    let mut partitions = BTreeMap::<_, BTreeSet<i32>>::new();
    for read in read {
        partitions.entry(read.record.key).or_default().insert(read.record.partition);
    }
    let split = partitions.values().filter(|partitions| partitions.len() > 1).count();
    let has_alert = || {
        let mut alerts = alerts::list(partners.http("globex")).into_iter();
        alerts.any(|alert| alert["kind"] == "keys-misplaced" && alert.to_string().contains(&name))
    };
    println!("{}: {split} of {KEYS} keys are in two partitions; alert: {}", client.name, has_alert());
    if MISLED.contains(&client.name) {
        eventually("the alert", LIMIT, || (split == 0 || has_alert()).then_some(()));
    } else {
        assert_eq!(split, 0, "keys in two partitions");
        assert!(client.name == SUSPECTED || !has_alert());
    }
}

fn produce_by_key(client: &Client, bootstrap: &str, topic: &str) {
    let files = tempfile::tempdir().expect("a temporary directory");
    let input = files.path().join("records");
    let record = |key| Record { partition: -1, key: Some(format!("item-{key}").into_bytes()), ..text("in stock") };
    records::write(&input, &Vec::from_iter((0..KEYS).map(record)));
    client.task(&json!({
        "do": "produce", "bootstrap": bootstrap, "topic": topic, "codec": "none",
        "idempotent": !client.cannot.idempotence, "records": input, "out": files.path().join("out"),
    }));
}
