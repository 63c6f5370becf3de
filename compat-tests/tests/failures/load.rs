//! Produces a load that can be verified afterwards.
//!
//! An idempotent producer sends numbered records to three partitions in turn.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rdkafka::producer::{BaseProducer, Producer};
use waybill_compat_tests::librdkafka::{self, Deliveries, Read, Record, read_all, texts};
use waybill_compat_tests::wait::{LIMIT, eventually};

pub const PARTITIONS: [i32; 3] = [0, 1, 2];

/// Record `number`, in its partition: the numbers go round.
pub fn numbered(number: usize) -> Record {
    let partition = PARTITIONS[number % PARTITIONS.len()];
    Record { partition, value: Some(number.to_string().into_bytes()), ..Record::default() }
}

/// The numbers in each partition, in the order of their offsets.
pub fn by_partition(read: &[Read]) -> BTreeMap<i32, Vec<usize>> {
    let mut numbers: BTreeMap<i32, Vec<usize>> = PARTITIONS.iter().map(|&partition| (partition, Vec::new())).collect();
    for (read, text) in read.iter().zip(texts(read)) {
        numbers.entry(read.record.partition).or_default().push(text.parse().expect("a number"));
    }
    numbers
}

/// Sends records from this number on until told to stop, and returns the next number.
pub fn send_until(stop: &AtomicBool, producer: &BaseProducer<Deliveries>, from: usize) -> usize {
    let mut number = from;
    while !stop.load(Ordering::Relaxed) {
        librdkafka::send(producer, "orders", number, &numbered(number));
        number += 1;
        // A pace at which requests are always under way, and the backlog of a restart stays small.
        thread::sleep(Duration::from_micros(500));
    }
    number
}

/// Waits until so many more records are acknowledged.
pub fn acknowledges_more(producer: &BaseProducer<Deliveries>, more: usize, when: &str) {
    let before = producer.context().acknowledged_count();
    eventually(&format!("{more} more acknowledged {when}"), LIMIT, || {
        (producer.context().acknowledged_count() >= before + more).then_some(())
    });
}

/// Everything that was sent is there once, in the order of each partition.
pub fn assert_all_there(broker: &str, sent: usize, organisation: &str) {
    let read = read_all(broker, "orders", &PARTITIONS, sent);
    for (partition, numbers) in by_partition(&read) {
        assert_same(&numbers, (0..sent).filter(|number| numbered(*number).partition == partition), organisation);
    }
}

/// Tells a sender to stop, whatever ends the test.
pub struct StopOnDrop<'flag>(pub &'flag AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn assert_same(read: &[usize], expected: impl Iterator<Item = usize>, organisation: &str) {
    let expected: Vec<usize> = expected.collect();
    let first_difference = read.iter().zip(&expected).position(|(read, expected)| read != expected);
    if let Some(at) = first_difference {
        let around = at.saturating_sub(3)..(at + 5).min(read.len());
        panic!("{organisation}: at offset {at} comes {:?}, expected {:?}", &read[around], expected[at]);
    }
    assert_eq!(read.len(), expected.len(), "{organisation}");
}
