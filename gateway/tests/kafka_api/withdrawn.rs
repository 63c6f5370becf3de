//! Tests what consumers get once a partner has deleted a topic or revoked its grant, and what the status then says.

use crate::groups::commit_request;
use crate::http::ask;
use crate::network::{globex, network};
use crate::permissions::remove;
use crate::requests::*;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DeleteTopicsRequest, MetadataRequest};
use waybill_test_wire::Client;

#[test]
fn a_partners_deleted_topic_is_empty_for_consumers_that_need_it_and_takes_no_writes() {
    for (topic, name) in [("gone-plain", "gone-plain"), ("gone-full", "acme.gone-full")] {
        let client = &mut Client::connect(globex());
        let mut owner = read_once(client, topic, name);
        delete(&mut owner, client, topic, name);

        let shown = client.ask(12, &metadata_request(name)).topics[0].clone();
        assert_eq!((shown.error_code, shown.partitions.len()), (0, 1));
        assert_eq!(fetch(client, name, 1), code::OFFSET_OUT_OF_RANGE);
        assert_eq!(listed(client, 7, &list_offsets_request(name, 0, -1)).offset, 0);
        assert_eq!(fetch(client, name, 0), 0);
        let by_id = with_topic_id(fetch_request(name, vec![fetch_partition(0, 0)]), shown.topic_id);
        assert_eq!(fetched(client, 13, &by_id).error_code, 0);

        assert_eq!(produce(client, name, batch(&["ours"])).error_code, code::UNKNOWN_TOPIC_OR_PARTITION);
        assert_eq!(create(client, creatable(name)).error_code, code::TOPIC_ALREADY_EXISTS);
        assert!(list(client).iter().all(|listed| listed != name));
        let java = &mut introduced(globex(), "apache-kafka-java");
        assert_eq!(java.ask(12, &metadata_request(name)).topics[0].error_code, code::UNKNOWN_TOPIC_OR_PARTITION);

        let sent = batch(&["again"]);
        append(&mut acme_with_topic(topic), topic, sent.clone());
        wait_until_known(client, name);
        eventually("the new topic is read", || records_from(client, name, 0) == at_offset(0, &sent));
    }
}

#[test]
fn a_partners_deleted_topic_holds_up_neither_javas_rebalance_nor_its_metadata() {
    let name = "gone-committed";
    let java = &mut introduced(globex(), "apache-kafka-java");
    let mut owner = read_once(java, name, name);
    let ids = [name, "acme.gone-committed"].map(|name| described(java, name).topic_id);
    delete(&mut owner, java, name, name);
    for id in ids {
        let mut by_id = commit_request(name, "", 1);
        by_id.topics[0].topic_id = id;
        assert_eq!(java.ask(10, &by_id).topics[0].partitions[0].error_code, 0);
        let asked = MetadataRequestTopic::default().with_name(None).with_topic_id(id);
        let shown = &java.ask(12, &MetadataRequest::default().with_topics(Some(vec![asked]))).topics[0];
        assert_eq!((shown.error_code, shown.name.is_some()), (code::UNKNOWN_TOPIC_ID, true), "Java throws on null");
    }
    let mut commit = |topic| java.ask(8, &commit_request(name, topic, 1)).topics[0].partitions[0].error_code;
    assert_eq!(commit(name), 0);
    assert_eq!(commit("gone-never"), code::UNKNOWN_TOPIC_OR_PARTITION);
}

#[test]
fn a_revoked_topic_keeps_its_error_and_the_status_names_the_consumer_until_it_goes_on() {
    let name = "gone-revoked";
    let connect = || Client::connect(globex()).with_client_id("gone-billing");
    let client = &mut connect();
    let mut owner = read_once(client, name, name);
    remove(&mut owner, "Org:globex", name);
    eventually("the revocation", || fetch(client, name, 0) == code::TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(client.ask(12, &metadata_request(name)).topics[0].error_code, code::TOPIC_AUTHORIZATION_FAILED);
    let is_named = || status().contains("acme no longer lets us read gone-revoked");
    assert!(is_named() && status().contains("'gone-billing' of User:ANONYMOUS"), "{}", status());

    fetch(client, "gone-another", 0);
    assert!(!is_named(), "the connection reads without the topic");
    fetch(client, name, 0);
    assert!(is_named());
    list(&mut connect());
    assert!(!is_named(), "the client has matched its pattern anew");
}

#[test]
fn the_status_names_a_deleted_topic_that_fails_a_request_for_several() {
    let name = "gone-among";
    let client = &mut Client::connect(globex()).with_client_id(name);
    let mut owner = read_once(client, name, name);
    delete(&mut owner, client, name, name);
    let is_named = || status().contains("acme has deleted gone-among");
    assert!(!is_named(), "a client that asks for it alone has nothing else to read");
    let both = [name, "gone-beside"].map(|name| metadata_request(name).topics.unwrap_or_default()).concat();
    client.ask(12, &MetadataRequest::default().with_topics(Some(both)).with_allow_auto_topic_creation(false));
    assert!(is_named());
    acme_with_topic(name);
    eventually("the topic is back", || !is_named());
}

/// Acme shares a topic, and the reader binds its name by reading it. Returns a connection to acme.
fn read_once(reader: &mut Client, topic: &str, name: &str) -> Client {
    let mut owner = acme_with_topic(topic);
    append(&mut owner, topic, batch(&["first"]));
    wait_until_known(reader, name);
    eventually("the name is bound", || {
        fetch(reader, name, 0);
        create(reader, creatable(name).with_num_partitions(0)).error_message.is_some_and(|it| it.contains("stands for"))
    });
    owner
}

fn delete(owner: &mut Client, reader: &mut Client, topic: &str, name: &str) {
    let request = DeleteTopicsRequest::default().with_timeout_ms(30_000).with_topic_names(vec![topic_name(topic)]);
    assert_eq!(owner.ask(5, &request).responses[0].error_code, 0);
    eventually("the deletion", || described(reader, name).error_code == code::UNKNOWN_TOPIC_OR_PARTITION);
}

fn fetch(client: &mut Client, name: &str, offset: i64) -> i16 {
    fetched(client, 12, &fetch_request(name, vec![fetch_partition(0, offset)])).error_code
}

fn status() -> String {
    ask(network().globex.http, "GET /v1/status", "").body
}

fn list(client: &mut Client) -> Vec<String> {
    let all = client.ask(12, &MetadataRequest::default().with_topics(None)).topics;
    all.into_iter().filter_map(|topic| Some(topic.name?.to_string())).collect()
}
