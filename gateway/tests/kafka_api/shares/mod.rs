//! Tests share groups (KIP-932) together with the other features that affect them.
//!
//! The simulator's `shares` tests failures, holds and takeovers.

mod worker;

pub use worker::*;

use crate::groups::{self, commit_request, committed_noted, forget_request};
use crate::http::ask;
use crate::network::{LOG, acme, globex, network};
use crate::permissions::{ALLOW, GROUP, READ, add, creation, remove, user};
use crate::requests::*;
use crate::topics::add_partitions;
use crate::txns::{ABORT, COMMIT, Producer};
use crate::{audit, consumer_groups};
use kafka_protocol::messages::{DeleteGroupsRequest, DescribeGroupsRequest, ListGroupsRequest, ShareFetchRequest};
use serde_json::json;
use waybill_protocol::batch::build::Builder;
use waybill_protocol::batch::read_for_receipt;
use waybill_test_wire::{Client, LONG_WAIT_MS};

#[test]
fn workers_at_a_partner_divide_one_partition_and_their_progress_is_evidence() {
    let name = "shares-divided";
    let mut owner = acme_with(creatable(name).with_configs(vec![config("waybill.sealing", "key-on-receipt")]));
    let sent = [batch(&["a", "b"]), batch(&["c", "d", "e"])];
    sent.iter().for_each(|batch| _ = append(&mut owner, name, batch.clone()));
    let [mut one, mut other] = ["one", "other"].map(|id| Worker::join(globex(), id, name));
    let first = one.fetch_whole(1);
    assert_eq!((acquired(&first), first.records), (vec![(0..=1, 1)], Some(at_offset(0, &sent[0]))));
    assert_eq!(other.fetch(1), [(2..=4, 1)]);
    assert_eq!(one.acknowledge(&[(2..=2, ACCEPT)]), code::INVALID_RECORD_STATE);
    assert_eq!(other.acknowledge(&[(2..=2, ACCEPT), (3..=3, RELEASE), (4..=4, REJECT)]), 0);
    assert_eq!(one.position(name), (0, 3));

    let request = one.fetch_request(500, &[(0..=1, ACCEPT)]);
    let again = one.ask(&request);
    assert_eq!((again.acknowledge_error_code, acquired(&again), one.position(name)), (0, vec![(3..=3, 2)], (3, 1)));
    let reader = || {
        let ledgers = &network().brokers[0].ledgers;
        ledgers
            .partition(ledgers.system().topic_named(name).expect("the topic"), 0)
            .expect("a replica")
            .replica
            .reader
            .clone()
    };
    let is_committed =
        |offset| reader().commits(offset).expect("readable").contains_key(&network().brokers[1].ledgers.org);
    eventually("the owner has the evidence", || is_committed(2));
    assert!(!is_committed(3));
    let page = || ask(network().globex.http, &format!("GET /ui/group?name={name}"), "").body;
    eventually("the page shows the group", || {
        ["Share group", "1 record<", "other"].iter().all(|it| page().contains(it))
    });
}

#[test]
fn a_waiting_fetch_gets_new_records_and_those_of_a_connection_that_ends() {
    let name = "shares-waiting";
    let mut owner = acme_with_topic(name);
    let [mut one, mut other] = ["one", "other"].map(|id| Worker::join(acme(), id, name));
    let receive =
        |worker: &mut Worker| acquired(&worker.client.receive::<ShareFetchRequest>(2).1.responses[0].partitions[0]);
    let request = one.fetch_request(500, &[]).with_max_wait_ms(LONG_WAIT_MS).with_min_bytes(150);
    one.client.send(2, &request);
    for value in ["small", &"large".repeat(30)] {
        append(&mut owner, name, batch(&[value]));
    }
    assert_eq!(receive(&mut one), [(0..=1, 1)]);
    let request = other.fetch_request(500, &[]).with_max_wait_ms(LONG_WAIT_MS);
    other.client.send(2, &request);
    drop(one);
    assert_eq!(receive(&mut other), [(0..=1, 2)]);
}

#[test]
fn a_group_begins_at_the_end_unless_it_was_there_before_the_topic() {
    let name = "shares-latest";
    let early_name = "shares-early";
    let mut owner = acme_with_topic(name);
    append(&mut owner, name, batch(&["before"]));
    let mut worker = Worker::join_with(Client::connect(acme()), name, "a", name);
    eventually("it has a position", || acquired(&worker.poll()).is_empty() && worker.position(name) == (1, 0));
    append(&mut owner, name, batch(&["after"]));
    assert_eq!(worker.fetch(500), [(1..=1, 1)]);

    let mut client = Client::connect(globex());
    assert_eq!(client.ask(12, &metadata_request(early_name)).topics[0].error_code, 0);
    let mut early = Worker::join_with(client, early_name, "a", early_name);
    assert_eq!((early.poll().error_code, early.position(early_name)), (0, (-1, -1)));
    append(&mut acme_with_topic(early_name), early_name, batch(&["first"]));
    assert_eq!(early.fetch(500), [(0..=0, 1)]);
}

#[test]
fn a_partition_that_a_partner_adds_is_read_from_its_start() {
    let name = "shares-added";
    let mut owner = acme_with_topic(name);
    let mut client = Client::connect(globex());
    wait_until_known(&mut client, name);
    append(&mut owner, name, batch(&["before"]));
    let has_records = |client: &mut Client, index| {
        fetched(client, 12, &fetch_request(name, vec![fetch_partition(index, 0)])).high_watermark > 0
    };
    eventually("the partner has the record", || has_records(&mut client, 0));
    let mut worker = Worker::join_with(client, name, "a", name);
    eventually("it has a position", || acquired(&worker.poll()).is_empty() && worker.position(name) == (1, 0));

    assert_eq!(add_partitions(&mut owner, vec![enlarged(name, 2)]), [0]);
    let request = produce_request(name, 1, batch(&["first"]));
    eventually("it is written", || owner.ask(9, &request).responses[0].partition_responses[0].error_code == 0);
    eventually("the partner has it", || has_records(&mut worker.client, 1));
    eventually("it is delivered", || {
        let mut request = worker.fetch_request(1, &[]);
        request.topics[0].partitions[0].partition_index = 1;
        acquired(&worker.ask(&request)) == [(0..=0, 1)]
    });
}

#[test]
fn both_isolation_levels_pass_over_markers() {
    let name = "shares-transactions";
    let owner = &mut acme_with_topic(name);
    let mut producer = Producer::start(owner, name, 2);
    for ending in [ABORT, COMMIT] {
        producer.append(owner, name);
        assert_eq!(producer.end(owner, ending), 0);
    }
    assert_eq!(producer.append(owner, name), 4);
    assert_eq!(Worker::join(acme(), "a", name).fetch(500), [(0..=0, 1), (2..=2, 1), (4..=4, 1)]);

    set_group_config(owner, "shares-committed", "share.auto.offset.reset", "earliest");
    set_group_config(owner, "shares-committed", "share.isolation.level", "read_committed");
    let mut worker = Worker::join_with(Client::connect(acme()), "shares-committed", "a", name);
    assert_eq!((worker.fetch(500), worker.acknowledge(&[(2..=2, ACCEPT)])), (vec![(2..=2, 1)], 0));
    assert_eq!((acquired(&worker.poll()), worker.position(name).0), (vec![], 4));
    assert_eq!(producer.end(owner, COMMIT), 0);
    assert_eq!((worker.fetch(500), worker.acknowledge(&[(4..=4, ACCEPT)])), (vec![(4..=4, 1)], 0));
    assert_eq!(worker.position(name), (6, 0));
}

#[test]
fn erased_records_are_never_acquired_and_one_at_a_time_needs_no_fetch_for_each() {
    let name = "shares-erased";
    let mut owner = acme_with_topic(name);
    let records = (0..1000).fold(Builder::new(1), |builder, _| builder.record(1, None, Some(b"value")));
    append(&mut owner, name, records.build());
    append(&mut owner, name, batch(&["last"]));
    for (first, last) in [(1, 997), (999, 1000)] {
        let order = json!({"topic": name, "partition": 0, "first": first, "last": last, "reason": "asked for"});
        assert_eq!(ask(network().acme.http, "POST /v1/erasures", &order.to_string()).status, 200);
    }
    let mut worker = Worker::join(acme(), "a", name);
    for offset in [0, 998] {
        let request = worker.fetch_request(1, &[]).with_share_acquire_mode(1).with_max_wait_ms(LONG_WAIT_MS);
        assert_eq!(acquired(&worker.ask(&request)), [(offset..=offset, 1)]);
        assert_eq!(worker.acknowledge(&[(offset..=offset, ACCEPT)]), 0);
    }
    eventually("the last batch is passed", || {
        acquired(&worker.poll()).is_empty() && worker.position(name) == (1001, 0)
    });
}

#[test]
fn permissions_count_at_every_request_and_a_denial_is_no_delivery() {
    let name = "shares-permissions";
    let mut owner = acme_with_topic(name);
    ["a", "b"].iter().for_each(|value| _ = append(&mut owner, name, batch(&[value])));
    set_group_config(&mut owner, name, "share.auto.offset.reset", "earliest");
    let mut bob = Worker::join_with(user(1), name, "bob", name);
    assert_eq!(bob.fetch(1), [(0..=0, 1)]);
    assert!(!audit::lines(&json!({"request": "ShareFetch", "user": "User:bob"})).is_empty());

    add(&mut owner, creation("User:alice", name, READ, ALLOW));
    let denied = code::TOPIC_AUTHORIZATION_FAILED;
    assert_eq!([bob.poll().error_code, bob.acknowledge(&[(0..=0, ACCEPT)])], [denied; 2]);
    assert_eq!(bob.client.ask(1, &join_request(name, "bob", name)).error_code, denied);
    remove(&mut owner, "User:alice", name);
    assert_eq!(bob.fetch(1), [(1..=1, 1)]);

    add(&mut owner, creation("User:alice", name, READ, ALLOW).with_resource_type(GROUP));
    let request = bob.fetch_request(1, &[]);
    assert_eq!(bob.client.ask(2, &request).error_code, code::GROUP_AUTHORIZATION_FAILED);
}

#[test]
fn a_name_belongs_to_one_kind_of_group_until_that_is_deleted() {
    let name = "shares-kinds";
    let client = &mut acme_with_topic(name);
    append(client, name, batch(&["a"]));
    let mut worker = Worker::join(acme(), "a", name);
    worker.fetch(1);
    let refusals = [
        client.ask(9, &groups::join_request(name, 9)).error_code,
        client.ask(1, &consumer_groups::join_topic(name, "a", name)).error_code,
        client.ask(8, &commit_request(name, name, 1)).topics[0].partitions[0].error_code,
        client.ask(0, &forget_request(name, name)).error_code,
        client.ask(6, &DescribeGroupsRequest::default().with_groups(vec![group_id(name)])).groups[0].error_code,
    ];
    assert_eq!(refusals[0], code::INCONSISTENT_GROUP_PROTOCOL);
    assert_eq!((&refusals[1..], committed_noted(client, name)), (&[code::GROUP_ID_NOT_FOUND; 4][..], vec![]));
    let listed = client.ask(5, &ListGroupsRequest::default().with_types_filter(vec![text("Share")])).groups;
    let listed = listed.iter().find(|it| it.group_id == group_id(name)).expect("it is listed");
    assert_eq!([listed.protocol_type.as_str(), &listed.group_state], ["share", "Stable"]);

    let deletion = DeleteGroupsRequest::default().with_groups_names(vec![group_id(name)]);
    assert_eq!(client.ask(2, &deletion).results[0].error_code, code::NON_EMPTY_GROUP);
    worker.leave();
    assert_eq!(worker.acknowledge(&[(0..=0, ACCEPT)]), 0, "clients may acknowledge after they have left");
    assert_eq!((client.ask(2, &deletion).results[0].error_code, worker.position(name)), (0, (-1, -1)));
    assert_eq!(client.ask(8, &commit_request(name, name, 1)).topics[0].partitions[0].error_code, 0);
    assert_eq!(client.ask(1, &join_request(name, "a", name)).error_code, code::GROUP_ID_NOT_FOUND);
}

#[test]
fn dead_letters_wait_for_a_topic_that_takes_them_and_then_say_what_has_failed() {
    let name = "shares-failing";
    let letters = "_dlq.shares";
    append(&mut acme_with_topic(name), name, batch(&["rejected", "released", "accepted"]));
    let mut worker = Worker::join(globex(), "a", name);
    let client = &mut Client::connect(globex());
    assert_eq!(create(client, creatable(letters)).error_code, 0);
    for (setting, value) in [
        ("errors.deadletterqueue.topic.name", letters),
        ("errors.deadletterqueue.copy.record.enable", "true"),
        ("share.delivery.count.limit", "2"),
    ] {
        set_group_config(client, name, setting, value);
    }
    worker.fetch(500);
    assert_eq!(worker.acknowledge(&[(0..=0, REJECT), (1..=1, RELEASE), (2..=2, ACCEPT)]), 0);
    assert_eq!((worker.fetch(500), worker.acknowledge(&[(1..=1, RELEASE)])), (vec![(1..=1, 2)], 0));
    let reason = "must have errors.deadletterqueue.group.enable=true";
    let is_alert = |line: &str| line.contains("dead-letters-wait") && line.contains(reason);
    eventually("an alert says what to do", || std::fs::read_to_string(LOG).is_ok_and(|log| log.lines().any(is_alert)));
    assert_eq!((acquired(&worker.poll()), worker.position(name)), (vec![], (0, 2)));

    set_config(client, letters, "errors.deadletterqueue.group.enable", "true");
    eventually("the group is done", || worker.position(name) == (3, 0));
    let written = read_for_receipt(&records_from(client, letters, 0)).expect("one batch").into_iter().map(|record| {
        let parts = record.value.into_iter().chain(record.headers.into_iter().filter_map(|(_, value)| value));
        parts.map(|part| String::from_utf8_lossy(&part).into_owned()).collect::<Vec<_>>().join(" ")
    });
    let expected = [
        format!("rejected {name} 0 0 {name} 1 Offset rejected by client."),
        format!("released {name} 0 1 {name} 2 Offset delivery count exceeded the threshold."),
    ];
    assert_eq!(Vec::from_iter(written), expected);
}

#[test]
fn a_group_that_reads_its_dead_letters_writes_none_about_them() {
    let name = "shares-letters-read";
    let owner =
        &mut acme_with(creatable(name).with_configs(vec![config("errors.deadletterqueue.group.enable", "true")]));
    append(owner, name, batch(&["a"]));
    set_group_config(owner, name, "errors.deadletterqueue.topic.name", name);
    let mut worker = Worker::join(acme(), "a", name);
    assert_eq!((worker.fetch(1), worker.acknowledge(&[(0..=0, REJECT)])), (vec![(0..=0, 1)], 0));
    eventually("the group is done", || worker.position(name) == (1, 0));
}

#[test]
fn workers_divide_the_event_log() {
    let name = waybill_node::names::events_topic::NAME;
    append(&mut acme_with_topic("shares-events"), "shares-events", batch(&["a"]));
    set_group_config(&mut Client::connect(acme()), "shares-events", "share.auto.offset.reset", "earliest");
    let [one, other] = ["one", "other"].map(|id| {
        let mut worker = Worker::join_with(Client::connect(acme()), "shares-events", id, name);
        (worker.fetch(1), worker)
    });
    assert_eq!(*other.0[0].0.start(), one.0[0].0.end() + 1);
}
