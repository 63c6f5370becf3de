//! Tests SIGKILL in the middle of producing.
//!
//! After each restart, every acknowledged record must be there exactly once, and in order.

use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::message::Message;
use rdkafka::producer::Producer;
use rdkafka::{Offset, TopicPartitionList};
use waybill_compat_tests::librdkafka::{self, Record, group_consumer, produce, read_all, texts};
use waybill_compat_tests::network::Data;
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::failures::load::{
    PARTITIONS, StopOnDrop, acknowledges_more, assert_all_there, by_partition, numbered, send_until,
};

const KILLS: usize = 3;

#[test]
fn an_idempotent_producer_loses_and_repeats_nothing_over_three_kills() {
    let _turn = turn::take();
    let data = Data::new();
    let mut network = data.start();
    let acme = network.kafka("acme").to_owned();
    assert!(librdkafka::create_topic(&acme, "orders", 3, &[]).is_ok());
    let producer = librdkafka::producer(&acme, &[("enable.idempotence", "true"), ("message.timeout.ms", "300000")]);
    let stop = AtomicBool::new(false);
    let (sent, network) = thread::scope(|scope| {
        // A failed assertion below must not leave the sender running: it would hold the scope for ever.
        let stopping = StopOnDrop(&stop);
        let sending = scope.spawn(|| send_until(&stop, &producer, 0));
        for _ in 0..KILLS {
            acknowledges_more(&producer, 1_000, "before the next kill");
            network.kill();
            network = data.start();
            assert_eq!(network.kafka("acme"), acme, "the ports of a data directory stay the same");
        }
        acknowledges_more(&producer, 1_000, "after the last kill");
        drop(stopping);
        (sending.join().expect("the sender"), network)
    });
    producer.flush(LIMIT).expect("all records delivered");
    assert_eq!(producer.context().failures(), []);
    assert_eq!(producer.context().acknowledged_count(), sent);

    for organisation in ["acme", "globex"] {
        assert_all_there(network.kafka(organisation), sent, organisation);
    }
    // Fresh clients find everything as it was, and go on.
    produce(&acme, "orders", &[("enable.idempotence", "true")], &[numbered(sent)]);
    assert_eq!(read_all(network.kafka("globex"), "orders", &PARTITIONS, sent + 1).len(), sent + 1);
    network.terminate();
}

#[test]
fn what_was_acknowledged_to_a_client_that_died_too_is_there() {
    let data = Data::new();
    let network = data.start();
    assert!(librdkafka::create_topic(network.kafka("acme"), "orders", 3, &[]).is_ok());
    let settings = [("enable.idempotence", "true"), ("linger.ms", "0")];
    let producer = librdkafka::producer(network.kafka("acme"), &settings);
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let stopping = StopOnDrop(&stop);
        scope.spawn(|| send_until(&stop, &producer, 0));
        eventually("some acknowledged", LIMIT, || (producer.context().acknowledged_count() >= 500).then_some(()));
        network.kill();
        drop(stopping);
    });
    producer.poll(Duration::from_millis(100));
    let acknowledged = producer.context().acknowledged();
    // Not flushed: what is still in this client's queue dies with it.
    producer.purge(rdkafka::producer::PurgeConfig::default().queue().inflight());
    drop(producer);

    let network = data.start();
    let read = read_all(network.kafka("globex"), "orders", &PARTITIONS, acknowledged.len());
    for (partition, numbers) in by_partition(&read) {
        // Requests under way at the kill may have made it or not; none twice, none out of order, none missing between.
        let dense = (0..).filter(|number| numbered(*number).partition == partition).take(numbers.len());
        assert!(numbers.iter().copied().eq(dense), "a gap or a repeat in partition {partition}: {numbers:?}");
        let last = acknowledged.iter().rfind(|number| numbered(**number).partition == partition);
        assert!(numbers.last() >= last, "{last:?} was acknowledged, and {:?} is the last one there", numbers.last());
    }
    network.terminate();
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_group_reads_on_through_a_kill_and_nothing_committed_comes_again() {
    let _turn = turn::take();
    let data = Data::new();
    let mut network = data.start();
    let acme = network.kafka("acme").to_owned();
    let globex = network.kafka("globex").to_owned();
    assert!(librdkafka::create_topic(&acme, "orders", 1, &[]).is_ok());
    let record = |number: usize| Record { value: Some(number.to_string().into_bytes()), ..Record::default() };
    let consumer = group_consumer(&globex, "audit", "orders");
    let mut read = Vec::new();
    let mut committed_at_kill = 0;
    for round in 0..3 {
        let records: Vec<Record> = (round * 100..(round + 1) * 100).map(record).collect();
        produce(&acme, "orders", &[("enable.idempotence", "true")], &records);
        let wanted = (round + 1) * 100;
        // At least once: after a kill reading begins again at the last commit, never before it.
        eventually("the group reads everything", LIMIT, || {
            if let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) {
                let offset = usize::try_from(message.offset()).expect("an offset");
                assert!(
                    offset >= committed_at_kill,
                    "{offset} comes again, although {committed_at_kill} was committed"
                );
                read.push(offset);
                if offset % 10 == 9 && consumer.commit_message(&message, CommitMode::Sync).is_ok() {
                    committed_at_kill = offset + 1;
                }
            }
            (read.last() == Some(&(wanted - 1))).then_some(())
        });
        network.kill();
        network = data.start();
    }
    let mut distinct = read.clone();
    distinct.sort_unstable();
    distinct.dedup();
    assert!(distinct.iter().copied().eq(0..300), "not everything was read: {read:?}");
    let mut asked = TopicPartitionList::new();
    asked.add_partition("orders", 0);
    let committed = consumer.committed_offsets(asked, LIMIT).expect("committed offsets");
    let committed = committed.find_partition("orders", 0).map(|partition| partition.offset());
    assert_eq!(committed, Some(Offset::Offset(300)), "after the last kill as well");
    drop(consumer);
    network.terminate();
}

#[test]
fn a_network_killed_at_any_moment_of_its_start_starts_again() {
    let data = Data::new();
    // Keys, genesis and journals are being made in the first of these; later ones find what earlier ones left.
    for milliseconds in [20, 60, 120, 180, 250, 350, 500, 700] {
        data.start_and_kill_after(Duration::from_millis(milliseconds));
    }
    let network = data.start();
    assert!(librdkafka::create_topic(network.kafka("acme"), "orders", 3, &[]).is_ok());
    produce(network.kafka("acme"), "orders", &[], &[numbered(0)]);
    network.kill();
    for milliseconds in [60, 180, 350, 700] {
        data.start_and_kill_after(Duration::from_millis(milliseconds));
    }
    let network = data.start();
    produce(network.kafka("acme"), "orders", &[], &[numbered(1)]);
    let read = texts(&read_all(network.kafka("globex"), "orders", &PARTITIONS, 2));
    assert_eq!(read.len(), 2, "{read:?}");
    network.terminate();
}
