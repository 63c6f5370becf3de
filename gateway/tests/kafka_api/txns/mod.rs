//! Tests transactions over the wire, in both protocols (KIP-98, KIP-890).

mod producer;

pub use producer::{ABORT, COMMIT, Producer, init_request};

use crate::groups::Member;
use crate::idempotence::numbered;
use crate::network::{acme, globex};
use crate::permissions::{ALLOW, WRITE, add, creation, remove, user};
use crate::requests::*;
use bytes::Buf;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{FetchRequest, ListTransactionsRequest, OffsetFetchRequest};
use waybill_protocol::batch::{self, WholeRecords};
use waybill_test_wire::Client;

pub const READ_UNCOMMITTED: i8 = 0;

/// The offsets of the batches with records that one Fetch gives, and where its consumer goes on.
fn read(client: &mut Client, request: &FetchRequest) -> (Vec<i64>, i64) {
    let answer = fetched(client, 12, request);
    assert_eq!(answer.error_code, 0);
    let mut offsets = Vec::new();
    let mut next = request.topics[0].partitions[0].fetch_offset;
    let mut bytes = answer.records.unwrap_or_default();
    let mut listed = answer.aborted_transactions.unwrap_or_default();
    let mut aborting = Vec::new();
    for batch in batch::split(bytes.clone()) {
        let batch = batch.expect("a batch");
        batch.check_crc().expect("whole");
        let base_offset = bytes.split_to(batch.facts().size_bytes as usize).get_i64();
        let id = batch.header().producer_id;
        aborting.extend(listed.extract_if(.., |txn| txn.first_offset <= base_offset).map(|txn| txn.producer_id.0));
        if batch.facts().control {
            let is_abort = WholeRecords::of(&batch).expect("readable").flatten().all(|it| it.key() == Some(&[0; 4]));
            let is_listed = aborting.contains(&id) || request.isolation_level == READ_UNCOMMITTED;
            assert!(!is_abort || is_listed, "the abort marker at {base_offset} is not listed");
            aborting.retain(|other| !is_abort || *other != id);
        } else if !(batch.is_empty() || batch.facts().transactional && aborting.contains(&id)) {
            offsets.push(base_offset);
        }
        next = base_offset + i64::from(batch.facts().record_count);
    }
    (offsets, next)
}

fn from(name: &str, offset: i64, isolation: i8) -> FetchRequest {
    fetch_request(name, vec![fetch_partition(0, offset)]).with_isolation_level(isolation)
}

/// The offsets that a consumer gets on its way to `end`, where it has to stop.
pub fn consumed(client: &mut Client, name: &str, isolation: i8, end: i64) -> Vec<i64> {
    let mut offsets = Vec::new();
    let mut position = 0;
    eventually(&format!("offset {end} of {name}"), || {
        let (more, next) = read(client, &from(name, position, isolation));
        offsets.extend(more);
        position = next;
        position >= end
    });
    assert_eq!(position, end);
    offsets
}

/// The last stable offset and the high watermark.
pub fn ends(client: &mut Client, name: &str) -> [i64; 2] {
    [READ_COMMITTED, READ_UNCOMMITTED]
        .map(|level| listed(client, 8, &list_offsets_request(name, 0, -1).with_isolation_level(level)).offset)
}

/// The code and the offset of a group that is named like its topic.
pub fn position(client: &mut Client, name: &str, require_stable: bool) -> (i16, i64) {
    let wanted = OffsetFetchRequestTopic::default().with_name(topic_name(name)).with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default().with_group_id(group_id(name)).with_topics(Some(vec![wanted]));
    let found = &client.ask(7, &request.with_require_stable(require_stable)).topics[0].partitions[0];
    (found.error_code, found.committed_offset)
}

/// Each run has a topic of acme and a producer of the same name.
fn in_both_protocols(name: &str, story: impl Fn(&mut Client, &str, Producer)) {
    for protocol in [1, 2] {
        let name = format!("txns-{name}-{protocol}");
        println!("{name}");
        let mut client = acme_with_topic(&name);
        let producer = Producer::start(&mut client, &name, protocol);
        story(&mut client, &name, producer);
    }
}

/// A client of globex that has written offset 0.
fn writing_partner(owner: &mut Client, name: &str) -> Client {
    add(owner, creation("Org:globex", name, WRITE, ALLOW));
    let mut partner = Client::connect(globex());
    eventually("the partner may write", || produce(&mut partner, name, batch(&["first"])).error_code == 0);
    partner
}

#[test]
fn read_committed_leaves_out_what_is_aborted_and_stops_at_what_is_open_at_a_partner_too() {
    in_both_protocols("isolation", |client, name, mut producer| {
        for (offset, ending) in [(0, ABORT), (2, COMMIT)] {
            assert_eq!((producer.append(client, name), producer.end(client, ending)), (offset, 0));
        }
        assert_eq!((producer.append(client, name), append(client, name, batch(&["plain"]))), (4, 5));
        let mut partner = Client::connect(globex());
        wait_until_known(&mut partner, name);
        for client in [&mut *client, &mut partner] {
            eventually("all is there", || ends(client, name) == [4, 6]);
            assert_eq!(consumed(client, name, READ_COMMITTED, 4), [2]);
            assert_eq!(consumed(client, name, READ_UNCOMMITTED, 6), [0, 2, 4, 5]);
            let [committed, all] =
                [READ_COMMITTED, READ_UNCOMMITTED].map(|level| fetched(client, 12, &from(name, 0, level)));
            let aborted =
                committed.aborted_transactions.iter().flatten().map(|txn| (txn.producer_id, txn.first_offset));
            assert_eq!((aborted.collect::<Vec<_>>(), all.aborted_transactions), (vec![(producer.id, 0)], None));
            assert!(all.records.expect("batches").starts_with(&committed.records.expect("batches")), "the same bytes");
            let held = fetched(client, 12, &from(name, 5, READ_COMMITTED));
            assert_eq!((held.error_code, held.last_stable_offset, held.high_watermark), (0, 4, 6));
            assert!(held.records.unwrap_or_default().is_empty());
        }
        partner.send(12, &from(name, 4, READ_COMMITTED).with_max_wait_ms(120_000));
        assert_eq!(producer.end(client, COMMIT), 0);
        let (_, woken) = partner.receive::<FetchRequest>(12);
        assert_eq!(woken.responses[0].partitions[0].last_stable_offset, 7);
        assert_eq!(consumed(&mut partner, name, READ_COMMITTED, 7), [2, 4, 5]);
    });
}

#[test]
fn every_partition_gets_a_control_batch_as_kafka_writes_it() {
    in_both_protocols("markers", |client, name, mut producer| {
        let other = format!("{name}-other");
        assert_eq!(create(client, creatable(&other)).error_code, 0);
        for ending in [ABORT, COMMIT] {
            let sent = [name, other.as_str()].map(|name| (name, producer.append(client, name)));
            assert_eq!(producer.end(client, ending), 0);
            for (name, offset) in sent {
                let marker =
                    batch::split(records_from(client, name, offset + 1)).next().expect("one").expect("a batch");
                assert!(marker.facts().control && marker.facts().transactional);
                assert_eq!(marker.header().producer_id, producer.id.0);
                let record = WholeRecords::of(&marker).expect("readable").next().expect("one").expect("a record");
                assert_eq!(record.key(), Some(&[0, 0, 0, u8::from(ending)][..]));
            }
        }
    });
}

#[test]
fn a_consumer_gets_past_aborted_batches_whose_marker_is_not_stable_yet() {
    in_both_protocols("interleaved", |client, name, mut producer| {
        let mut other = Producer::start(client, &format!("{name}-other"), 2);
        assert_eq!((producer.append(client, name), other.append(client, name)), (0, 1));
        let by_time = list_offsets_request(name, 0, 0).with_isolation_level(READ_COMMITTED);
        assert_eq!(listed(client, 8, &by_time).offset, -1);
        assert_eq!((producer.end(client, ABORT), ends(client, name)), (0, [1, 3]));
        assert!(consumed(client, name, READ_COMMITTED, 1).is_empty());
    });
}

#[test]
fn a_batch_that_comes_after_the_end_opens_nothing() {
    in_both_protocols("late", |client, name, mut producer| {
        producer.append(client, name);
        let mut late = producer.clone();
        assert_eq!(producer.end(client, ABORT), 0);
        let refused = if late.epoch == producer.epoch { code::INVALID_TXN_STATE } else { code::INVALID_PRODUCER_EPOCH };
        assert_eq!((late.produce(client, name), ends(client, name)), (Err(refused), [2, 2]));
    });
}

#[test]
fn a_new_instance_aborts_what_the_old_one_left_open_and_fences_it() {
    in_both_protocols("fencing", |client, name, mut old| {
        old.append(client, name);
        let mut new = Producer::start(client, name, 2);
        assert!(new.id == old.id && new.epoch > old.epoch);
        assert_eq!(old.produce(client, name), Err(code::INVALID_PRODUCER_EPOCH));
        assert_eq!(old.end(client, COMMIT), code::PRODUCER_FENCED);
        assert_eq!((new.append(client, name), new.end(client, COMMIT)), (2, 0));
        assert_eq!(consumed(client, name, READ_COMMITTED, 4), [2]);
    });
}

#[test]
fn a_transaction_that_times_out_is_aborted_and_its_producer_can_go_on() {
    let name = "txns-timeout";
    let mut client = acme_with_topic(name);
    for (protocol, end) in [(1, 2), (2, 4)] {
        let mut slow =
            Producer::start_with(&mut client, &init_request(name).with_transaction_timeout_ms(3_000), protocol);
        slow.append(&mut client, name);
        slow.wait_until(&mut client, "CompleteAbort");
        assert!(consumed(&mut client, name, READ_COMMITTED, end).is_empty());
        assert_ne!(slow.end(&mut client, COMMIT), 0);
        let again = init_request(name).with_producer_id(slow.id).with_producer_epoch(slow.epoch);
        assert!(Producer::start_with(&mut client, &again, protocol).epoch > slow.epoch);
    }
}

#[test]
fn offsets_are_unstable_until_the_end_and_count_only_after_a_commit() {
    in_both_protocols("offsets", |client, name, mut producer| {
        let mut member = Member::join(client, name);
        assert_eq!(member.sync(client, &[]).0, 0);
        for (offset, ending, before) in [(5, COMMIT, -1), (9, ABORT, 5)] {
            let request = producer.offset_request(name, name, offset).with_member_id(member.id.clone());
            for (generation, expected) in [(member.generation + 1, code::ILLEGAL_GENERATION), (member.generation, 0)] {
                assert_eq!(
                    producer.send_offset(client, &request.clone().with_generation_id_or_member_epoch(generation)),
                    expected
                );
            }
            assert_eq!(position(client, name, true), (code::UNSTABLE_OFFSET_COMMIT, -1));
            assert_eq!(position(client, name, false), (0, before));
            assert_eq!((producer.end(client, ending), position(client, name, true)), (0, (0, 5)));
        }
        assert_eq!(producer.send_offset(client, &producer.offset_request(name, name, 1)), 0, "as before KIP-447");
    });
}

#[test]
fn an_abort_does_not_take_another_organisations_batch_with_the_same_producer_id() {
    in_both_protocols("same-id", |client, name, mut producer| {
        let mut partner = writing_partner(client, name);
        assert_eq!(producer.append(client, name), 1);
        assert_eq!(append(&mut partner, name, numbered(producer.id.0, producer.epoch, 0, 1)), 2);
        assert_eq!(producer.end(client, ABORT), 0);
        assert_eq!(consumed(client, name, READ_COMMITTED, 4), [0, 2]);
    });
}

#[test]
fn a_partner_that_may_write_no_more_ends_its_transaction() {
    for (name, protocol, ending, expected) in
        [("txns-revoked-1", 1, ABORT, &[0][..]), ("txns-revoked-2", 2, COMMIT, &[0, 1])]
    {
        let mut owner = acme_with_topic(name);
        let mut partner = writing_partner(&mut owner, name);
        let mut producer = Producer::start(&mut partner, name, protocol);
        let unused = producer.clone();
        assert_eq!(producer.append(&mut partner, name), 1);
        remove(&mut owner, "Org:globex", name);
        // A repetition takes no offset while the right lasts.
        eventually("the right is gone", || {
            unused.clone().produce(&mut partner, name) == Err(code::TOPIC_AUTHORIZATION_FAILED)
        });
        assert_eq!(producer.end(&mut partner, ending), 0);
        assert_eq!(consumed(&mut owner, name, READ_COMMITTED, 3), expected);
    }
}

#[test]
fn a_transactional_id_is_its_users_alone() {
    const TRANSACTIONAL_ID: i8 = 5;
    in_both_protocols("acls", |operator, name, mut producer| {
        add(operator, creation("User:alice", name, WRITE, ALLOW).with_resource_type(TRANSACTIONAL_ID));
        let mut alice = user(0);
        let mut bob = user(1);
        producer.append(&mut alice, name);
        let codes = [
            bob.ask(5, &init_request(name)).error_code,
            producer.add_partitions(&mut bob, 3, &[name])[0],
            producer.add_offsets(&mut bob, 4, name),
            producer.produce(&mut bob, name).expect_err("refused"),
            bob.ask(5, &producer.offset_request(name, name, 1)).topics[0].partitions[0].error_code,
            producer.end(&mut bob, ABORT),
            producer.described(&mut bob).error_code,
        ];
        assert_eq!(codes, [code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED; 7]);
        let list = ListTransactionsRequest::default().with_producer_id_filters(vec![producer.id]);
        assert_eq!([&mut alice, &mut bob].map(|client| client.ask(0, &list).transaction_states.len()), [1, 0]);
        assert_eq!(producer.end(&mut alice, COMMIT), 0);
    });
}

#[test]
fn only_a_committed_record_makes_compaction_drop_an_earlier_one() {
    let name = "txns-compacted";
    let client = &mut Client::connect(acme());
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("min.compaction.lag.ms", "3600000"),
    ];
    let settings = settings.map(|(setting, value)| config(setting, value)).to_vec();
    assert_eq!(create(client, creatable(name).with_configs(settings)).error_code, 0);
    let mut producer = Producer::start(client, name, 2);
    for value in ["replaced", "current"] {
        append(client, name, batch(&[value]));
    }
    assert_eq!((producer.append(client, name), producer.end(client, ABORT), producer.append(client, name)), (2, 0, 4));
    // The pass that drops offset 0 has to have seen all of it.
    set_config(client, name, "min.compaction.lag.ms", "0");
    eventually("the current record is left", || consumed(client, name, READ_COMMITTED, 4) == [1]);
    assert_eq!(producer.end(client, COMMIT), 0);
    eventually("the committed record is left", || consumed(client, name, READ_COMMITTED, 6) == [4]);
}
