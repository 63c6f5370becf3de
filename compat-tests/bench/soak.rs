//! This soak test writes many times 200 MB to a topic that keeps only that much, while consumers of both traders read
//! it and nodes are killed.
//!
//! It fails if a consumer misses a record or gets one twice, if the topic ends up with other records than it is to
//! keep, or if a node's directory grows beyond its bound.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::Message;
use rdkafka::producer::Producer;
use waybill_compat_tests::disk::used_bytes;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{Record, create_shared_topic, producer, read_all, reader, send};
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::records::Read;
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::load::incompressible;

const TOPIC: &str = "soak";
const VALUE_BYTES: usize = 10_000;
/// 200 MB.
const RECORDS_KEPT: usize = 20_000;
/// 25 MB a second.
const RECORD_EVERY: Duration = Duration::from_micros(400);
/// The producer waits for a consumer that is so many records behind, since the topic could remove them before they are
/// read.
const LAG_MAX: usize = RECORDS_KEPT / 4;
const KILLS: usize = 12;

/// `cleanup.policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    Delete,
    Compact,
}

impl Policy {
    /// The most that each of [`ORGANISATIONS`] may take on its disk.
    fn bounds_mb(self) -> [u64; 4] {
        match self {
            Policy::Delete => [800, 800, 200, 200],
            // Records keep arriving during the sender's pass and the receiver's check, and a kill makes either begin
            // again.
            Policy::Compact => [1600, 2400, 200, 200],
        }
    }
}

/// The result of a soak.
pub struct Soak {
    policy: Policy,
    seconds: u64,
    peaks_mb: [u64; 4],
}

/// Sends so many gigabytes.
pub fn run(policy: Policy, gigabytes: usize) -> Soak {
    let organisations = Organisations::new();
    for name in ORGANISATIONS {
        organisations.configure(
            name,
            "log.retention.check.interval.ms = 1000\nlog.cleaner.backoff.ms = 1000\nledger.retention = \"10s\"",
        );
    }
    let mut nodes = organisations.start();
    let traders = ["acme", "globex"].map(|name| organisations.kafka(name));
    let settings = match policy {
        Policy::Delete => [("retention.bytes", "200000000"), ("file.delete.delay.ms", "1000")],
        Policy::Compact => [("cleanup.policy", "compact"), ("segment.bytes", "60000000")],
    };
    create_shared_topic(&traders[0], TOPIC, 1, &settings);
    let count = gigabytes * 1_000_000_000 / VALUE_BYTES;
    let began = Instant::now();
    let read = [0, 0].map(AtomicUsize::new);
    let slowest = || read.iter().map(|read| read.load(Ordering::Relaxed)).min().unwrap_or(0);
    let mut peaks_mb = [0; 4];
    let mut kills = 0;
    thread::scope(|scope| {
        for (broker, read) in traders.iter().zip(&read) {
            scope.spawn(move || consume(broker, count, read));
        }
        let producing = scope.spawn(|| produce(&traders[0], count, slowest));
        while !producing.is_finished() {
            if kills < KILLS && slowest() > count * (kills + 1) / (KILLS + 1) {
                let name = ORGANISATIONS[kills % ORGANISATIONS.len()];
                take(&mut nodes, name).kill();
                nodes.push(organisations.spawn(name));
                kills += 1;
            }
            for (peak, name) in peaks_mb.iter_mut().zip(ORGANISATIONS) {
                *peak = (used_bytes(&organisations.data(name)) / 1_000_000).max(*peak);
            }
            thread::sleep(Duration::from_millis(200));
        }
    });
    let soak = Soak { policy, seconds: began.elapsed().as_secs(), peaks_mb };
    traders.iter().for_each(|broker| check_what_is_left(broker, policy, count));
    for name in ORGANISATIONS {
        let log = std::fs::read_to_string(organisations.log(name)).expect("a log");
        assert_eq!(log.lines().find(|line| line.contains(" ERROR ") && line.contains(" waybill")), None, "{name}");
    }
    assert!(peaks_mb.iter().zip(policy.bounds_mb()).all(|(peak, bound)| *peak <= bound), "{soak}");
    nodes.into_iter().for_each(Process::terminate);
    soak
}

/// Keys come in no order, so that a batch loses its records over many passes.
fn key_of(number: usize) -> Vec<u8> {
    let mixed = (number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    ((mixed >> 32) % RECORDS_KEPT as u64).to_string().into()
}

/// Each value begins with its number, which is its offset.
fn produce(broker: &str, count: usize, slowest: impl Fn() -> usize) {
    let producer = producer(broker, &[("enable.idempotence", "true"), ("linger.ms", "20")]);
    let mut value = incompressible(VALUE_BYTES);
    let mut due = Instant::now();
    for number in 0..count {
        if number > slowest() + LAG_MAX {
            eventually("the consumers go on", LIMIT, || (number <= slowest() + LAG_MAX).then_some(()));
            due = Instant::now();
        }
        due += RECORD_EVERY;
        thread::sleep(due.saturating_duration_since(Instant::now()));
        value[..size_of::<usize>()].copy_from_slice(&number.to_be_bytes());
        send(
            &producer,
            TOPIC,
            number,
            &Record { key: Some(key_of(number)), value: Some(value.clone()), ..Record::default() },
        );
        producer.poll(Duration::ZERO);
    }
    producer.flush(LIMIT).expect("all delivered");
    assert_eq!(producer.context().failures(), []);
}

fn consume(broker: &str, count: usize, read: &AtomicUsize) {
    let consumer = reader(broker, TOPIC, &[0]);
    for number in 0..count {
        let message = eventually("the next record", LIMIT, || consumer.poll(Duration::from_millis(100))?.ok());
        let is_next = message.payload().is_some_and(|value| value.starts_with(&number.to_be_bytes()));
        assert!(
            is_next && message.offset() == number as i64,
            "{broker}: offset {} instead of {number}",
            message.offset()
        );
        read.store(number + 1, Ordering::Relaxed);
    }
}

fn check_what_is_left(broker: &str, policy: Policy, count: usize) {
    let left = read_all(broker, TOPIC, &[0], 1);
    let numbers = left.iter().map(|read| read.offset as usize);
    let is_as_sent = |(read, number): (&Read, usize)| {
        read.record.key == Some(key_of(number))
            && read.record.value.as_ref().is_some_and(|value| value.starts_with(&number.to_be_bytes()))
    };
    assert!(left.iter().zip(numbers.clone()).all(is_as_sent), "{broker}: a record has changed");
    let last_of_keys = |numbers: Vec<usize>| -> BTreeMap<_, _> {
        numbers.into_iter().map(|number| (key_of(number), number)).collect()
    };
    // The limit counts the records' framing, too.
    let newest = RECORDS_KEPT * 99 / 100;
    let is_complete = match policy {
        Policy::Delete => numbers.rev().take(newest).eq((count - newest..count).rev()),
        Policy::Compact => last_of_keys(numbers.collect()) == last_of_keys((0..count).collect()),
    };
    assert!(is_complete, "{broker}: records are gone that had to stay");
}

impl fmt::Display for Soak {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {} s, {KILLS} kills", self.policy, self.seconds)?;
        let mut nodes = ORGANISATIONS.iter().zip(self.peaks_mb).zip(self.policy.bounds_mb());
        nodes.try_for_each(|((name, peak), bound)| write!(f, "\n  {name:<9} at most {peak:>5} MB on disk, of {bound}"))
    }
}
