//! Tests that a real client's transactions stay atomic while its gateways are killed.
//!
//! All readers here use librdkafka's default, `read_committed`.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::BorrowedMessage;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};
use waybill_compat_tests::librdkafka::{Record, committed, config, create_topic, produce, read_all};
use waybill_compat_tests::organisations::{ACME_NODES, Organisations};
use waybill_compat_tests::transactions::retrying;
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::failures::load::{PARTITIONS, StopOnDrop, by_partition, numbered};

const ID: &str = "billing";

#[test]
#[ignore = "slow: kills gateways again and again"]
fn a_consume_transform_produce_loop_stays_exact_while_gateways_are_killed() {
    let _turn = turn::take();
    let organisations = Organisations::with_three_nodes_at_acme();
    let mut nodes = organisations.start();
    let acme = organisations.brokers("acme");
    create_topic(&acme, "numbers", 1, &[]).expect("a new topic");
    create_topic(&acme, "doubled", 3, &[]).expect("a new topic");
    // More than the loop gets through.
    let numbers: Vec<_> = (0..10_000).map(|number| Record { partition: 0, ..numbered(number) }).collect();
    produce(&acme, "numbers", &[("enable.idempotence", "true")], &numbers);

    let stop = AtomicBool::new(false);
    let commits = AtomicUsize::new(0);
    thread::scope(|scope| {
        let _stopping = StopOnDrop(&stop);
        let running = scope.spawn(|| double_until(&stop, &acme, &commits));
        let goes_on = |when: &str| {
            let goal = commits.load(Ordering::Relaxed) + 5;
            eventually(&format!("the loop commits {when}"), LIMIT, || {
                assert!(!running.is_finished(), "the loop has failed {when}");
                (commits.load(Ordering::Relaxed) >= goal).then_some(())
            });
        };
        goes_on("at first");
        for killed in ACME_NODES.chunks(1).chain([&ACME_NODES[..]]) {
            organisations.kill_and_restart(&mut nodes, killed);
            goes_on(&format!("after the kill of {killed:?}"));
        }
    });

    let count = commits.into_inner();
    assert_eq!(committed(&acme, ID, "numbers", 1), [i64::try_from(count).ok()]);
    let expected: Vec<_> = (0..count).map(|number| 2 * number).collect();
    for broker in [acme, organisations.kafka("globex")] {
        for (partition, read) in by_partition(&read_all(&broker, "doubled", &PARTITIONS, PARTITIONS.len() * count)) {
            assert_eq!(read, expected, "partition {partition} at {broker}");
        }
    }
}

/// Aborts every seventh transaction on purpose. After each abort a new consumer starts at the group's committed offset.
fn double_until(stop: &AtomicBool, brokers: &str, commits: &AtomicUsize) {
    let settings = [("transactional.id", ID), ("transaction.timeout.ms", "600000")];
    let producer: BaseProducer = config(brokers, &settings).create().expect("a producer");
    retrying(|limit| producer.init_transactions(limit)).expect("a producer id");
    let mut consumer = subscribe(brokers);
    let mut attempts = 0_usize;
    while !stop.load(Ordering::Relaxed) {
        let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) else { continue };
        attempts += 1;
        let sent = double(&producer, &consumer, &message);
        drop(message);
        if !attempts.is_multiple_of(7) {
            match sent.and_then(|()| retrying(|limit| producer.commit_transaction(limit))) {
                Ok(()) => {
                    commits.fetch_add(1, Ordering::Relaxed);
                    continue;
                }
                Err(KafkaError::Transaction(error)) if error.txn_requires_abort() => println!("aborting: {error}"),
                Err(error) => panic!("the loop cannot go on: {error}"),
            }
        }
        retrying(|limit| producer.abort_transaction(limit)).expect("an abort");
        drop(consumer);
        consumer = subscribe(brokers);
    }
}

fn subscribe(brokers: &str) -> BaseConsumer {
    let settings = [
        ("group.id", ID),
        ("auto.offset.reset", "earliest"),
        ("enable.auto.commit", "false"),
        // A kill can swallow a LeaveGroup. The next consumer then waits for so long.
        ("session.timeout.ms", "10000"),
    ];
    let consumer: BaseConsumer = config(brokers, &settings).create().expect("a consumer");
    consumer.subscribe(&["numbers"]).expect("a subscription");
    consumer
}

/// Begins a transaction with a record for every partition, and the offset behind the message.
fn double(producer: &BaseProducer, consumer: &BaseConsumer, message: &BorrowedMessage<'_>) -> KafkaResult<()> {
    let number: usize = String::from_utf8_lossy(message.payload().expect("a value")).parse().expect("a number");
    let doubled = (2 * number).to_string();
    producer.begin_transaction()?;
    for partition in PARTITIONS {
        let record = BaseRecord::<(), _>::to("doubled").partition(partition).payload(&doubled);
        producer.send(record).map_err(|(error, _)| error)?;
    }
    producer.flush(LIMIT)?;
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset("numbers", 0, Offset::Offset(message.offset() + 1))?;
    let group = consumer.group_metadata().expect("a member of a group");
    retrying(|limit| producer.send_offsets_to_transaction(&offsets, &group, limit))
}
