//! Tests `waybill group` at an organisation that reads a partner's topic.

use std::time::Duration;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, GroupId, TopicName};
use rdkafka::consumer::Consumer;
use serde_json::{Value, json};
use waybill_compat_tests::librdkafka::{
    Record, commit, committed, create_topic, group_consumer, produce_together, read_in_group, text, texts,
};
use waybill_compat_tests::network::Data;
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire;

use super::{User, has_row};

/// As kafka-share-groups does. librdkafka's Rust client has no share consumer.
fn create_share_group(broker: &str, group: &'static str, topic: &'static str) {
    let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(1);
    let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(TopicName(topic.into()));
    let request = AlterShareGroupOffsetsRequest::default().with_group_id(GroupId(group.into()));
    wire::ask(broker, 0, &request.with_topics(vec![topic.with_partitions(vec![partition])]));
}

#[test]
fn a_group_shows_its_lag_and_is_reset_and_deleted_only_when_confirmed() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start();
    let owner = network.kafka("acme");
    let broker = network.kafka("globex");
    let globex = User::at(broker);
    create_topic(owner, "orders", 2, &[("retention.ms", "-1")]).expect("a new topic");
    let dated =
        (0..5).map(|number| Record { timestamp_ms: 1_700_000_000_000 + number * 60_000, ..text(&number.to_string()) });
    produce_together(owner, "orders", &[], &Vec::from_iter(dated));
    assert_eq!(globex.reads("orders --count 5"), "0 1 2 3 4");
    assert_eq!(globex.json("group list"), json!([]));
    globex.fails("group describe billing", "", "there is no group 'billing'");

    commit(broker, "billing", "orders", &[2, 0]);
    let described = globex.json("group describe billing");
    let first = json!({ "topic": "orders", "full_name": "acme.orders", "partition": 0, "committed_offset": 2, "end_offset": 5, "lag": 3, "members": [] });
    assert_eq!((&described["partitions"][0], &described["lag"]), (&first, &json!(3)));
    eventually("the list has the lag", LIMIT, || {
        has_row(&globex.says("group list"), "billing consumer Empty 0 3").then_some(())
    });

    let consumer = group_consumer(broker, "billing", "orders");
    let described = eventually("the consumer is a member", LIMIT, || {
        consumer.poll(Duration::from_millis(100));
        Some(globex.json("group describe billing")).filter(|it| it["members"][0]["assigned"]["orders"] == json!([0, 1]))
    });
    let member = described["members"][0]["member"].as_str().unwrap();
    assert!(has_row(&globex.says("group describe billing"), &format!("orders 0 2 5 3 {member}")));
    globex.fails("group reset billing --topic orders --to earliest", "", "stop the group's consumers, and repeat");
    globex.fails("group reset billing --topic orders --to earliest --yes", "", "the group has members");
    globex.fails("group delete billing --yes", "", "the group has members");
    consumer.unsubscribe();
    drop(consumer);
    eventually("the consumer has left", LIMIT, || {
        (globex.json("group describe billing")["state"] == "Empty").then_some(())
    });

    let offsets = || committed(broker, "billing", "orders", 2);
    let preview = globex.fails("group reset billing --all-topics --to latest", "", "nothing is changed yet");
    assert!(has_row(&preview, "orders 0 2 5 5"), "{preview}");
    let preview = globex.fails("group reset billing --all-topics --to 1 --json", "", "--yes");
    let preview: Value = serde_json::from_str(&preview).unwrap();
    assert_eq!((&preview["applied"], &preview["partitions"][0]["new_offset"]), (&json!(false), &json!(1)));
    globex.fails("group reset billing --topic orders --topic odrers --to 0 --yes", "", "there is no topic 'odrers'");
    globex.fails("group reset billing --topic orders --to yesterday", "", "is not earliest, latest, an offset");
    assert_eq!(offsets(), [Some(2), Some(0)]);
    for (to, offset) in [("latest", 5), ("earliest", 0), ("99", 5), ("1 --partition 0", 1), ("2023-11-14T22:16Z", 3)] {
        globex.says(&format!("group reset billing --topic acme.orders --yes --to {to}"));
        assert_eq!(offsets(), [Some(offset), Some(0)], "{to}");
    }
    assert_eq!(texts(&read_in_group(broker, "billing", "orders", 2, &[])), ["3", "4"]);

    create_share_group(broker, "workers", "orders");
    assert!(has_row(&globex.says("group describe workers"), "orders 0 1 5 4"));
    globex.says("group reset workers --all-topics --to 4 --yes");
    let described = globex.json("group describe workers");
    assert_eq!((&described["type"], &described["lag"]), (&json!("share"), &json!(1)));

    commit(broker, "\u{1b}[2J\u{9b}2J", "orders", &[0]);
    assert!(["group list", "group list --json"].iter().all(|words| !globex.says(words).contains(['\u{1b}', '\u{9b}'])));
    globex.fails("group delete billing", "", "This deletes the group billing and its offsets in");
    globex.on_terminal("group delete workers", "workers\n").expect_success("delete");
    globex.says("group delete billing --yes");
    assert_eq!(offsets(), [None, None]);
    assert_eq!(globex.json("group list").as_array().unwrap().len(), 1);
}
