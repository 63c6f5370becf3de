//! Tests every version of the APIs that run transactions, and of those that describe them.

use super::Clients;
use crate::consumer_groups::{Consumer, join_topic};
use crate::requests::*;
use crate::txns::{ABORT, COMMIT, Producer, consumed, init_request, position};
use kafka_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, DescribeProducersRequest, ListTransactionsRequest, ProducerId, TransactionalId,
    WriteTxnMarkersRequest,
};
use waybill_test_wire::Client;

const UNKNOWN: &str = "table-unknown";

/// A fenced instance and the current one, with a topic of their name.
fn producers(client: &mut Client, name: &str) -> [Producer; 2] {
    assert!([0, code::TOPIC_ALREADY_EXISTS].contains(&create(client, creatable(name)).error_code));
    [(); 2].map(|()| Producer::start(client, name, 1))
}

/// Clients before KIP-588 do not know PRODUCER_FENCED.
fn fenced(version: i16, since: i16) -> i16 {
    if version < since { code::INVALID_PRODUCER_EPOCH } else { code::PRODUCER_FENCED }
}

pub(super) fn init_transactional(version: i16, client: &mut Client) {
    let request = init_request(&format!("table-init-{version}"));
    let id = client.ask(version, &request).producer_id;
    let again = client.ask(version, &request);
    assert_eq!((again.error_code, again.producer_id, again.producer_epoch), (0, id, 1));
    for timeout_ms in [0, 900_001] {
        let refused = client.ask(version, &request.clone().with_transaction_timeout_ms(timeout_ms));
        assert_eq!((refused.error_code, refused.producer_id.0), (code::INVALID_TRANSACTION_TIMEOUT, -1));
    }
    assert_eq!(client.ask(version, &init_request("")).error_code, code::INVALID_REQUEST);
    if version >= 3 {
        for (epoch, expected) in [(0, (fenced(version, 4), -1)), (1, (0, 2)), (1, (0, 2))] {
            let response = client.ask(version, &request.clone().with_producer_id(id).with_producer_epoch(epoch));
            assert_eq!((response.error_code, response.producer_epoch), expected);
        }
    }
}

pub(super) fn add_partitions_to_txn(version: i16, Clients { owner, .. }: &mut Clients) {
    let name = "table-txns";
    let [old, mut producer] = producers(owner, name);
    if version >= 4 {
        let topics = vec![AddPartitionsToTxnTopic::default().with_name(topic_name(name)).with_partitions(vec![0])];
        let txn = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(producer.name.clone())
            .with_producer_id(producer.id)
            .with_producer_epoch(producer.epoch)
            .with_topics(topics);
        let response = owner.ask(version, &AddPartitionsToTxnRequest::default().with_transactions(vec![txn]));
        assert_eq!(response.error_code, code::CLUSTER_AUTHORIZATION_FAILED, "only brokers send it");
        assert_eq!(producer.produce(owner, name), Err(code::INVALID_TXN_STATE));
        return;
    }
    assert_eq!(old.add_partitions(owner, version, &[name]), [fenced(version, 2)]);
    let none = [code::OPERATION_NOT_ATTEMPTED, code::UNKNOWN_TOPIC_OR_PARTITION];
    assert_eq!(producer.add_partitions(owner, version, &[name, UNKNOWN]), none);
    assert_eq!(producer.produce(owner, name), Err(code::INVALID_TXN_STATE));
    assert_eq!(producer.add_partitions(owner, version, &[name]), [0]);
    assert!(producer.produce(owner, name).is_ok());
}

pub(super) fn add_offsets_to_txn(version: i16, Clients { owner, reader, .. }: &mut Clients) {
    let [old, mut producer] = producers(owner, "table-txns");
    assert_eq!(old.add_offsets(owner, version, "g"), fenced(version, 2));
    assert_eq!(producer.add_offsets(reader, version, "g"), code::INVALID_PRODUCER_ID_MAPPING);
    assert_eq!((producer.add_offsets(owner, version, "g"), producer.end(owner, COMMIT)), (0, 0));
}

pub(super) fn end_txn(version: i16, Clients { owner, .. }: &mut Clients) {
    let [old, mut producer] = producers(owner, "table-txns");
    assert_eq!(owner.ask(version, &producer.end_request(COMMIT)).error_code, code::INVALID_TXN_STATE);
    producer.append(owner, "table-txns");
    assert_eq!(owner.ask(version, &old.end_request(ABORT)).error_code, fenced(version, 2));
    let expected = if version < 5 { (0, -1, -1) } else { (0, producer.id.0, producer.epoch + 1) };
    for attempt in ["first", "repeated"] {
        let ended = owner.ask(version, &producer.end_request(COMMIT));
        assert_eq!((ended.error_code, ended.producer_id.0, ended.producer_epoch), expected, "{attempt}");
        producer.wait_until(owner, "CompleteCommit");
    }
}

pub(super) fn txn_offset_commit(version: i16, Clients { owner, .. }: &mut Clients) {
    let name = "table-txns";
    let offset = i64::from(version);
    let [old, mut producer] = producers(owner, name);
    if version < 5 {
        assert_eq!(producer.add_offsets(owner, 4, name), 0);
    }
    let since_6 = |code, before| if version >= 6 { code } else { before };
    let mut cases = vec![
        (producer.offset_request(name, name, offset), 0),
        (producer.offset_request(name, UNKNOWN, 77), since_6(code::UNKNOWN_TOPIC_ID, code::UNKNOWN_TOPIC_OR_PARTITION)),
        (old.offset_request(name, name, 77), code::INVALID_PRODUCER_EPOCH),
    ];
    let joined = format!("table-txn-member-{version}");
    let member = Consumer::join(owner, join_topic(&joined, "member", name));
    if version >= 3 {
        let of_member = |group: &str, id: &str| {
            producer.offset_request(group, name, 77).with_member_id(text(id)).with_generation_id_or_member_epoch(99)
        };
        cases.extend([
            (of_member(&joined, "member"), since_6(code::STALE_MEMBER_EPOCH, code::ILLEGAL_GENERATION)),
            (of_member(&joined, "nobody"), code::UNKNOWN_MEMBER_ID),
            (of_member("table-nobody", "member"), since_6(code::GROUP_ID_NOT_FOUND, code::UNKNOWN_MEMBER_ID)),
        ]);
    }
    for (mut request, expected) in cases {
        if version >= 6 {
            request.topics[0].topic_id = super::offsets::id_of(owner, &request.topics[0].name);
        }
        let answer = owner.ask(version, &request).topics.remove(0);
        assert_eq!((answer.topic_id, answer.partitions[0].error_code), (request.topics[0].topic_id, expected));
    }
    member.leave(owner);
    assert_eq!((producer.end(owner, COMMIT), position(owner, name, true)), (0, (0, offset)));
}

pub(super) fn write_txn_markers(version: i16, Clients { owner, reader, .. }: &mut Clients) {
    let name = &format!("table-markers-{version}");
    let [_, mut producer] = producers(owner, name);
    producer.append(owner, name);
    let abort = |client: &mut Client, name: &str| {
        let topics =
            vec![WritableTxnMarkerTopic::default().with_name(topic_name(name)).with_partition_indexes(vec![0])];
        let marker = WritableTxnMarker::default().with_producer_id(producer.id).with_producer_epoch(producer.epoch);
        let marker = marker.with_transaction_version(if version < 2 { 0 } else { 2 });
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker.with_topics(topics)]);
        client.ask(version, &request).markers[0].topics[0].partitions[0].error_code
    };
    wait_until_known(reader, name);
    assert_eq!(abort(reader, name), code::INVALID_TXN_STATE, "it is not the reader's");
    assert_eq!(abort(owner, name), code::INVALID_TXN_STATE, "its coordinator will end it");
    assert_eq!(abort(owner, UNKNOWN), code::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!((producer.end(owner, COMMIT), consumed(owner, name, READ_COMMITTED, 2)), (0, vec![0]));
}

pub(super) fn describe_producers(version: i16, Clients { owner, witness, .. }: &mut Clients) {
    let name = "table-producers";
    let [_, mut producer] = producers(owner, name);
    let asked = TopicRequest::default().with_name(topic_name(name)).with_partition_indexes(vec![0, 7]);
    let request = DescribeProducersRequest::default().with_topics(vec![asked]);
    let found = |client: &mut Client| {
        let partitions = client.ask(version, &request).topics.remove(0).partitions;
        assert_eq!(partitions[1].error_code, code::UNKNOWN_TOPIC_OR_PARTITION);
        let active = partitions[0].active_producers.iter();
        Vec::from_iter(
            active.map(|one| (one.producer_id, one.producer_epoch, one.last_sequence, one.current_txn_start_offset)),
        )
    };
    assert_eq!((producer.append(owner, name), producer.append(owner, name)), (0, 1));
    assert_eq!(found(owner), [(producer.id, 1, 1, 0)]);
    assert_eq!(producer.end(owner, COMMIT), 0);
    assert_eq!(found(owner), [(producer.id, 1, 1, -1)]);
    assert!(found(witness).is_empty());
}

pub(super) fn describe_transactions(version: i16, Clients { owner, .. }: &mut Clients) {
    assert_eq!(version, 0, "the one that `Producer::described` asks");
    let name = "table-txns";
    let [_, mut producer] = producers(owner, name);
    assert_eq!(producer.described(owner).transaction_state.as_str(), "Empty");
    producer.append(owner, name);
    let open = producer.described(owner);
    assert_eq!(
        (open.error_code, open.transaction_state.as_str(), open.transaction_timeout_ms),
        (0, "Ongoing", 600_000)
    );
    assert_eq!((open.producer_id, open.producer_epoch), (producer.id, producer.epoch));
    assert_eq!((open.topics[0].topic.as_str(), &open.topics[0].partitions[..]), (name, &[0][..]));
    assert!(open.transaction_start_time_ms > 0);
    producer.name = TransactionalId(text(UNKNOWN));
    assert_eq!(producer.described(owner).error_code, code::TRANSACTIONAL_ID_NOT_FOUND);
}

pub(super) fn list_transactions(version: i16, Clients { owner, .. }: &mut Clients) {
    let [_, mut producer] = producers(owner, "table-txns");
    producer.append(owner, "table-txns");
    let all = ListTransactionsRequest::default;
    let matching = |pattern| all().with_transactional_id_pattern(Some(text(pattern)));
    let table = [
        (0, all(), (0, true)),
        (0, all().with_state_filters(vec![text("Ongoing")]), (0, true)),
        (0, all().with_state_filters(vec![text("Empty")]), (0, false)),
        (0, all().with_producer_id_filters(vec![ProducerId(i64::MAX)]), (0, false)),
        (1, all().with_duration_filter(3_600_000), (0, false)),
        (2, matching("table-t.*"), (0, true)),
        (2, matching("table"), (0, false)),
        (2, matching("("), (code::INVALID_REGULAR_EXPRESSION, false)),
    ];
    for (_, request, expected) in table.into_iter().filter(|(since, ..)| version >= *since) {
        let response = owner.ask(version, &request);
        let is_listed = response.transaction_states.iter().any(|txn| txn.transactional_id == producer.name);
        assert_eq!((response.error_code, is_listed), expected, "{request:?}");
    }
    let unknown = owner.ask(version, &all().with_state_filters(vec![text("Asleep")]));
    assert_eq!((unknown.unknown_state_filters, unknown.transaction_states.len()), (vec![text("Asleep")], 0));
}
