//! Tests the topic `__waybill_events`.
//!
//! These tests have a network of their own, because the other tests run without events.

use crate::permissions::{ALLOW, DENY, READ, add, creation};
use crate::requests::*;
use kafka_protocol::messages::{CreateAclsRequest, DeleteTopicsRequest};
use kafka_protocol::records::RecordBatchDecoder;
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;
use waybill_admin::telemetry;
use waybill_broker::topics::install::install;
use waybill_gateway::dev::{Dev, Options};
use waybill_test_wire::Client;

const EVENTS: &str = "__waybill_events";
/// Denies every record, and quotes its value.
const QUOTING: &str = r#"(module
  (import "waybill" "bytes" (func $read (param i32 i32 i32) (result i32)))
  (import "waybill" "deny" (func $deny (param i32 i32)))
  (memory (export "memory") 1)
  (func (export "HOOK") (call $deny (i32.const 0) (call $read (i32.const 7) (i32.const 0) (i32.const 64)))))"#;

#[test]
fn the_topic_of_events_can_only_be_read() {
    crate::network::keep_log();
    let dir = tempfile::tempdir().expect("a directory");
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let dev = runtime.block_on(Dev::start(Options::new(dir.path().into()), telemetry::metrics())).expect("a network");
    let [mut acme, mut globex] = [0, 1].map(|index| Client::connect(dev.endpoints().organisations[index].kafka));
    only_the_time_as_a_party_is_told_even_of_a_deleted_topic(&mut acme, &mut globex);
    it_is_read_like_any_topic(&mut acme);
    for hook in ["check", "transform"] {
        assert_eq!(create(&mut acme, creatable(hook)).error_code, 0);
        let module = wat::parse_str(QUOTING.replace("HOOK", hook)).expect("a module");
        let topics = &dev.brokers()[0].topics;
        let deadline = Instant::now() + Duration::from_secs(60);
        runtime.block_on(install(topics, hook.into(), module.into(), &[hook.into()], deadline)).expect("installed");
    }
    denials_are_folded_and_stay_with_the_sender(&mut acme, &mut globex);
    nobody_changes_or_shares_it(&mut acme);
    runtime.block_on(dev.shutdown());
}

fn only_the_time_as_a_party_is_told_even_of_a_deleted_topic(acme: &mut Client, globex: &mut Client) {
    // Once a partition has a new limit, it also has the rule that was made before.
    let change = |acme: &mut Client, permission, limit: usize| {
        add(acme, creation("Org:globex", "_private", READ, permission));
        set_config(acme, "_private", "max.message.bytes", &limit.to_string());
        let large = batch(&[&"x".repeat(limit - 500)]);
        eventually("the partition follows", || produce(acme, "_private", large.clone()).error_code == 0);
    };
    assert_eq!(
        create(acme, creatable("_private").with_configs(vec![config("max.message.bytes", "1000")])).error_code,
        0
    );
    append(acme, "_private", batch(&["before"]));
    change(acme, ALLOW, 2000);
    change(acme, DENY, 3000);
    assert_eq!(delete(acme, "_private"), 0);
    let sent = |client: &mut Client| -> Vec<Value> {
        let events = events(records_from(client, EVENTS, 0)).into_iter();
        events.filter(|event| event["type"] == "sent").map(|event| event["data"]["first_offset"].clone()).collect()
    };
    eventually("the owner is told of all", || sent(acme) == [0, 1, 2]);
    eventually("the former reader is told of one", || sent(globex) == [1]);
}

fn it_is_read_like_any_topic(acme: &mut Client) {
    let known = described(acme, EVENTS);
    assert!(known.is_internal && known.partitions.len() == 1);
    let small = fetch_request(EVENTS, vec![fetch_partition(0, 1).with_partition_max_bytes(1)]);
    let found = events(fetched(acme, 16, &with_topic_id(small, known.topic_id)).records.expect("records"));
    assert!(matches!(&found[..], [one] if one["id"].as_str().is_some_and(|id| id.ends_with("_1"))), "{found:?}");
    for (timestamp, offset) in [(-2, 0), (1, 0), (i64::MAX, -1)] {
        assert_eq!(listed(acme, 7, &list_offsets_request(EVENTS, 0, timestamp)).offset, offset);
    }
    assert_eq!(fetch_code(acme, 0, 1000), code::OFFSET_OUT_OF_RANGE);
    assert_eq!(fetch_code(acme, 1, 0), code::UNKNOWN_TOPIC_OR_PARTITION);
}

fn denials_are_folded_and_stay_with_the_sender(acme: &mut Client, globex: &mut Client) {
    const FLOOD: u64 = 100;
    let told = |client: &mut Client, kind: &str, topic: &str| -> Vec<Value> {
        let events = events(records_from(client, EVENTS, 0)).into_iter().filter(|event| event["type"] == kind);
        events.map(|event| event["data"].clone()).filter(|data| data["topic"] == topic).collect()
    };
    let reasons = [("check", "record 0 of the batch: secret"), ("transform", "record 0 of the batch is denied")];
    for (hook, _) in (0..FLOOD).flat_map(|_| reasons) {
        eventually("the producer gets the reason", || {
            produce(acme, hook, batch(&["secret"])).error_message.is_some_and(|reason| reason.ends_with("secret"))
        });
    }
    for (hook, reason) in reasons {
        eventually("every denial is counted", || {
            told(acme, "denied", hook).iter().filter_map(|data| data["count"].as_u64()).sum::<u64>() == FLOOD
        });
        let denied = told(acme, "denied", hook);
        assert!(
            denied.len() < 20 && denied.iter().all(|it| it["reason"] == reason && it["hook"] == hook),
            "{denied:?}"
        );
    }
    assert_eq!(create(acme, creatable("later")).error_code, 0);
    append(acme, "later", batch(&["one"]));
    eventually("collection goes on", || told(acme, "sent", "later").len() + told(globex, "sent", "later").len() == 2);
    assert!(told(globex, "denied", "check").is_empty());
}

fn nobody_changes_or_shares_it(acme: &mut Client) {
    let refused = produce(acme, EVENTS, batch(&["forged"]));
    assert!(refused.error_message.is_some_and(|reason| reason.contains("can only be read")));
    let truncated = acme.ask(2, &delete_records_request(EVENTS, 0, 1)).topics[0].partitions[0].error_code;
    assert_eq!([refused.error_code, truncated, delete(acme, EVENTS)], [code::TOPIC_AUTHORIZATION_FAILED; 3]);
    assert_eq!(create(acme, creatable(EVENTS)).error_code, code::INVALID_TOPIC);
    let share = CreateAclsRequest::default().with_creations(vec![creation("Org:globex", EVENTS, READ, ALLOW)]);
    assert_eq!(acme.ask(3, &share).results[0].error_code, code::INVALID_REQUEST);
    add(acme, creation("User:alice", EVENTS, READ, ALLOW));
    assert_eq!(fetch_code(acme, 0, 0), code::TOPIC_AUTHORIZATION_FAILED);
}

fn delete(client: &mut Client, name: &str) -> i16 {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(name)]).with_timeout_ms(30_000);
    client.ask(5, &request).responses[0].error_code
}

fn fetch_code(client: &mut Client, partition: i32, offset: i64) -> i16 {
    fetched(client, 12, &fetch_request(EVENTS, vec![fetch_partition(partition, offset)])).error_code
}

fn events(mut batches: bytes::Bytes) -> Vec<Value> {
    let records =
        RecordBatchDecoder::decode_all(&mut batches).expect("batches").into_iter().flat_map(|set| set.records);
    records.map(|record| serde_json::from_slice(&record.value.expect("a value")).expect("JSON")).collect()
}
