//! This module generates the load. Each organisation has a sender for each partition, and one consumer of the whole
//! topic.
//!
//! Senders keep their pace whether or not they are answered. One that waited would count a stall of any length as one
//! slow record, which a percentile can miss.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rdkafka::ClientContext;
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use waybill_compat_tests::librdkafka::{config, reader};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire;

use crate::load::incompressible;

pub const TOPIC: &str = "orders";
/// With six, each node has as many replicas.
pub const PARTITIONS: i32 = 6;
const RECORD_BYTES: usize = 4 << 10;

/// One record's time.
pub struct Sample {
    pub sent: Instant,
    pub took: Duration,
}

/// The running producers and consumers.
pub struct Clients {
    shared: Arc<Shared>,
    senders: Vec<JoinHandle<Vec<Sample>>>,
    readers: Vec<JoinHandle<Vec<Sample>>>,
}

struct Shared {
    clock: Instant,
    pause: Duration,
    stop: AtomicBool,
    /// How many records each consumer reads before it ends.
    total: AtomicUsize,
}

impl Clients {
    /// Starts the clients of both organisations, given their brokers.
    pub fn start(brokers: [String; 2], pause: Duration) -> Self {
        let stop = AtomicBool::new(false);
        let total = AtomicUsize::new(usize::MAX);
        let shared = Arc::new(Shared { clock: Instant::now(), pause, stop, total });
        let mut senders = Vec::new();
        let mut readers = Vec::new();
        for (organisation, brokers) in (0..).zip(brokers) {
            brokers.split(',').for_each(wait_until_writable);
            let settings = [("enable.idempotence", "true"), ("linger.ms", "0")];
            let producer: ThreadedProducer<Reports> =
                config(&brokers, &settings).create_with_context(Reports).expect("a producer's configuration");
            for partition in 0..PARTITIONS {
                let shared = shared.clone();
                let producer = producer.clone();
                senders.push(thread::spawn(move || shared.send(&producer, organisation, partition)));
            }
            let shared = shared.clone();
            readers.push(thread::spawn(move || shared.read(&brokers, organisation)));
        }
        Clients { shared, senders, readers }
    }

    /// Waits until all that was sent has been read. Returns the times until acknowledged, and until read by the other
    /// organisation.
    pub fn stop(self) -> (Vec<Sample>, Vec<Sample>) {
        let join = |threads: Vec<JoinHandle<Vec<Sample>>>| -> Vec<Sample> {
            threads.into_iter().flat_map(|thread| thread.join().expect("a client without errors")).collect()
        };
        self.shared.stop.store(true, Ordering::Relaxed);
        let produced = join(self.senders);
        self.shared.total.store(produced.len(), Ordering::Relaxed);
        (produced, join(self.readers))
    }
}

/// A broker that knows of the permission refuses an empty batch for another reason.
fn wait_until_writable(broker: &str) {
    const UNKNOWN_TOPIC: i16 = 3;
    const NOT_AUTHORISED: i16 = 29;
    eventually("the topic may be written to", LIMIT, || {
        (![UNKNOWN_TOPIC, NOT_AUTHORISED].contains(&wire::produce_batch(broker, TOPIC, 0, &[]).0)).then_some(())
    });
}

impl Shared {
    fn send(&self, producer: &ThreadedProducer<Reports>, organisation: u8, partition: i32) -> Vec<Sample> {
        let mut value = incompressible(RECORD_BYTES);
        let (report, reports) = mpsc::channel();
        // The senders start evenly spread over one pause.
        let place = (i32::from(organisation) * PARTITIONS + partition).unsigned_abs();
        thread::sleep(self.pause * place / (2 * PARTITIONS).unsigned_abs());
        while !self.stop.load(Ordering::Relaxed) {
            let sent = Instant::now();
            let key = [organisation];
            value[..8].copy_from_slice(&((sent - self.clock).as_nanos() as u64).to_le_bytes());
            let record = BaseRecord::with_opaque_to(TOPIC, Box::new((sent, report.clone())));
            let record = record.partition(partition).key(&key[..]).payload(&value[..]);
            producer.send(record).map_err(|(error, _)| error).expect("sent");
            thread::sleep(self.pause);
        }
        drop(report);
        producer.flush(LIMIT).expect("an answer to each record");
        reports.iter().map(|sample| sample.expect("acknowledged")).collect()
    }

    fn read(&self, brokers: &str, organisation: u8) -> Vec<Sample> {
        let consumer = reader(brokers, TOPIC, &Vec::from_iter(0..PARTITIONS));
        let mut samples = Vec::new();
        let mut next = [0; PARTITIONS as usize];
        let mut last = Instant::now();
        while (next.iter().sum::<i64>() as usize) < self.total.load(Ordering::Relaxed) {
            let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) else {
                assert!(last.elapsed() < LIMIT, "nothing comes after the offsets {next:?}");
                continue;
            };
            let expected = &mut next[message.partition() as usize];
            assert_eq!(message.offset(), *expected, "each record once");
            *expected += 1;
            last = Instant::now();
            if message.key() != Some(&[organisation]) {
                let time = message.payload().and_then(|value| value.first_chunk()).expect("a time in each record");
                let sent = self.clock + Duration::from_nanos(u64::from_le_bytes(*time));
                samples.push(Sample { sent, took: sent.elapsed() });
            }
        }
        samples
    }
}

/// Passes each record's time to its sender.
struct Reports;

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = Box<(Instant, mpsc::Sender<Result<Sample, KafkaError>>)>;

    fn delivery(&self, result: &DeliveryResult<'_>, opaque: Self::DeliveryOpaque) {
        let (sent, report) = *opaque;
        let sample = result.as_ref().map(|_| Sample { sent, took: sent.elapsed() });
        let _ = report.send(sample.map_err(|(error, _)| error.clone()));
    }
}
