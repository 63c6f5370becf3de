//! Tests through clients that each organisation has its own topic names.
//!
//! `access::names` tests the rules themselves.

use crate::network::{acme, globex};
use crate::requests::*;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{DeleteTopicsRequest, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest};
use waybill_test_wire::Client;

fn private(name: &str) -> kafka_protocol::messages::create_topics_request::CreatableTopic {
    creatable(name).with_configs(vec![config("cleanup.policy", "compact")])
}

fn delete(client: &mut Client, name: &str) -> i16 {
    let state = DeleteTopicState::default().with_name(Some(topic_name(name)));
    client.ask(6, &DeleteTopicsRequest::default().with_timeout_ms(30_000).with_topics(vec![state])).responses[0]
        .error_code
}

#[test]
fn two_organisations_have_private_topics_of_one_name() {
    let name = "names-private";
    let mut ours = Client::connect(acme());
    let mut theirs = Client::connect(globex());
    for client in [&mut ours, &mut theirs] {
        let created = create(client, private(name));
        assert_eq!(created.error_code, 0, "{:?}", created.error_message);
    }
    let one = batch(&["acme's"]);
    let other = batch(&["globex's"]);
    assert_eq!((append(&mut ours, name, one.clone()), append(&mut theirs, name, other.clone())), (0, 0));
    assert_eq!(records_from(&mut ours, name, 0), at_offset(0, &one));
    assert_eq!(records_from(&mut theirs, name, 0), at_offset(0, &other));
    assert_eq!(described(&mut theirs, &format!("acme.{name}")).error_code, code::UNKNOWN_TOPIC_OR_PARTITION);
}

#[test]
fn a_consumer_that_comes_first_reads_what_a_partner_sends_later() {
    let name = "names-early";
    let mut sender = Client::connect(acme());
    let mut reader = Client::connect(globex());
    let awaited = reader.ask(12, &metadata_request(name)).topics[0].clone();
    assert_eq!((awaited.error_code, awaited.partitions.len(), awaited.partitions[0].error_code), (0, 1, 0));
    assert_eq!(listed(&mut reader, 7, &list_offsets_request(name, 0, -1)).offset, 0);
    assert_eq!(records_from(&mut reader, name, 0).len(), 0);
    let past = fetched(&mut reader, 12, &fetch_request(name, vec![fetch_partition(0, 5)]));
    assert_eq!(past.error_code, code::OFFSET_OUT_OF_RANGE);
    let sent = batch(&["first"]);
    assert_eq!(create(&mut sender, creatable(name)).error_code, 0, "the name is the sender's to take");
    append(&mut sender, name, sent.clone());
    eventually("the consumer goes on from where it waits", || {
        let read = fetched(&mut reader, 12, &fetch_request(name, vec![fetch_partition(0, 0)]));
        read.records.unwrap_or_default() == at_offset(0, &sent)
    });
    // From now on the name means this topic, whatever another partner or the owner does.
    eventually("the name is bound", || {
        records_from(&mut reader, name, 0);
        create(&mut reader, creatable(name)).error_message.is_some_and(|reason| reason.contains("stands for topic"))
    });
    assert_eq!(delete(&mut reader, name), 0, "that takes the name from it");
    assert_eq!(create(&mut reader, creatable(name)).error_code, 0);
    assert_eq!(records_from(&mut reader, name, 0).len(), 0, "our own");
    assert_eq!(records_from(&mut reader, &format!("acme.{name}"), 0), at_offset(0, &sent));
}

#[test]
fn the_first_batch_makes_an_awaited_topic_ones_own_with_what_groups_have_committed() {
    let name = "names-awaited";
    let mut client = Client::connect(acme());
    let mut partner = Client::connect(globex());
    let awaited = client.ask(12, &metadata_request(name)).topics[0].clone();
    let position = OffsetCommitRequestPartition::default().with_committed_offset(0);
    let positions = OffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(vec![position]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(group_id(name))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![positions]);
    assert_eq!(client.ask(8, &commit).topics[0].partitions[0].error_code, 0);
    assert_eq!(described(&mut partner, name).error_code, code::UNKNOWN_TOPIC_OR_PARTITION, "nobody else knows of it");
    append(&mut client, name, batch(&["first"]));
    assert_eq!(described(&mut client, name).topic_id, awaited.topic_id);
    let fetch = OffsetFetchRequest::default().with_group_id(group_id(name)).with_topics(None);
    let stored = client.ask(7, &fetch).topics;
    assert_eq!((stored.len(), stored[0].name.as_str(), stored[0].partitions[0].committed_offset), (1, name, 0));
    assert_eq!(delete(&mut client, name), 0);
    assert_eq!(described(&mut client, name).error_code, code::UNKNOWN_TOPIC_OR_PARTITION, "it is awaited no more");
}

#[test]
fn lists_show_each_topic_once_and_an_answer_has_one_name_for_one_id() {
    let name = "names-listed";
    let mut owner = acme_with_topic(name);
    let mut reader = Client::connect(globex());
    wait_until_known(&mut reader, name);
    let full = format!("acme.{name}");
    let all = reader.ask(12, &MetadataRequest::default().with_topics(None)).topics;
    let mut names: Vec<_> = all.iter().filter_map(|topic| topic.name.as_ref().map(|name| name.to_string())).collect();
    assert!(names.contains(&name.to_string()) && !names.contains(&full));
    names.sort();
    names.dedup();
    assert_eq!(names.len(), all.len());
    let by_both = [described(&mut reader, name), described(&mut reader, &full)];
    assert!(by_both.iter().all(|topic| topic.error_code == 0));
    assert_ne!(by_both[0].topic_id, by_both[1].topic_id);
    assert_eq!(by_both[0].topic_id, described(&mut owner, name).topic_id);
}

#[test]
fn kafkas_internal_topics_cannot_be_created() {
    let refused = create(&mut Client::connect(acme()), creatable("__consumer_offsets"));
    assert_eq!(refused.error_code, code::INVALID_TOPIC);
    assert!(refused.error_message.is_some_and(|reason| reason.contains("waybill group")));
}

#[test]
fn a_topic_that_is_deleted_and_comes_back_is_never_a_partners() {
    let name = "names-reset";
    let mut theirs = acme_with_topic(name);
    append(&mut theirs, name, batch(&["acme's"]));
    let mut ours = Client::connect(globex());
    assert_eq!(create(&mut ours, creatable(name)).error_code, 0);
    assert_eq!(delete(&mut ours, name), 0);
    assert_eq!(described(&mut ours, name).error_code, code::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(ours.ask(12, &metadata_request(name)).topics[0].error_code, 0, "created by use, as in Kafka");
    assert_eq!(append(&mut ours, name, batch(&["first"])), 0);
    assert_eq!(described(&mut ours, &format!("acme.{name}")).error_code, 0);
}

#[test]
fn a_name_is_free_when_the_partners_topic_is_gone() {
    let name = "names-gone";
    let mut owner = acme_with_topic(name);
    append(&mut owner, name, batch(&["acme's"]));
    let mut reader = Client::connect(globex());
    wait_until_known(&mut reader, name);
    eventually("the first read", || !records_from(&mut reader, name, 0).is_empty());
    assert_eq!(delete(&mut owner, name), 0);
    eventually("the reader's gateway knows", || described(&mut reader, name).error_code != 0);
    assert_eq!(delete(&mut reader, name), 0, "though there is nothing, the name was taken");
    assert_eq!(create(&mut reader, creatable(name)).error_code, 0);
}
