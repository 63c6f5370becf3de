//! This module generates the load with librdkafka's producers and consumers, and records the times that they see.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, TryRecvError};
use std::sync::{Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::ClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;
use rdkafka::producer::{
    BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext, PurgeConfig, ThreadedProducer,
};
use waybill_compat_tests::librdkafka::{config, reader, reader_with};
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::report::{Rate, Window};
use crate::scenarios::Production;
use crate::timing::Timing;

/// A producer that ran further ahead of its consumer would only take the processors from it.
const LEAD_BYTES_MAX: u64 = 64 << 20;

/// How long each of some records took.
pub type Times = Vec<Duration>;

/// Where a load goes.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// `host:port`.
    pub broker: &'a str,
    /// The processes whose processor time is counted.
    pub pids: &'a [u32],
    /// A topic that exists.
    pub topic: &'a str,
    /// How many partitions it has.
    pub partitions: i32,
}

/// Counts acknowledged records, and keeps the first failure. A panic in a report would abort the process and leave the
/// brokers running, since a producer reports again while it is dropped.
#[derive(Default)]
struct Acknowledged {
    records: AtomicU64,
    failure: OnceLock<KafkaError>,
}

impl Acknowledged {
    /// Fails the measurement if a record has failed.
    fn count(&self) -> u64 {
        if let Some(error) = self.failure.get() {
            panic!("a record was not delivered: {error}");
        }
        self.records.load(Ordering::Relaxed)
    }
}

impl ClientContext for Acknowledged {}

impl ProducerContext for Acknowledged {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        match result {
            Ok(_) => _ = self.records.fetch_add(1, Ordering::Relaxed),
            Err((error, _)) => _ = self.failure.set(error.clone()),
        }
    }
}

/// Produces as fast as acknowledgements come, and counts those between the end of the warm-up and the end. The
/// partitions get a full batch each in turn, so that batches are as large with many as with one.
pub fn produce_bulk(target: Target, production: &Production, timing: Timing) -> Rate {
    produce_counting(target, production, timing, |acknowledged| acknowledged)
}

/// The same while a consumer at `broker` follows partition 0. Only what it has read counts, and the producer waits
/// when it is [`LEAD_BYTES_MAX`] ahead.
pub fn produce_and_read(target: Target, broker: &str, production: &Production, timing: Timing) -> Rate {
    let read = &AtomicU64::new(0);
    let (producing, ended) = mpsc::channel::<()>();
    let consumer = eager_reader(broker, target.topic);
    while next_record(&consumer, true).is_some() {}
    thread::scope(|scope| {
        scope.spawn(move || {
            while ended.try_recv() == Err(TryRecvError::Empty) {
                if let Some(Ok(_)) = consumer.poll(Duration::from_millis(100)) {
                    read.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        // Dropped also by a panic, which ends the consumer.
        let _producing = producing;
        produce_counting(target, production, timing, |_| read.load(Ordering::Relaxed))
    })
}

/// `done` is told how many records are acknowledged, and says how many count.
fn produce_counting(target: Target, production: &Production, timing: Timing, done: impl Fn(u64) -> u64) -> Rate {
    let mut config = config(target.broker, &[("message.timeout.ms", &LIMIT.as_millis().to_string())]);
    config.extend(production.settings().into_iter().map(|(key, value)| (key.to_owned(), value)));
    // Enough for every request in flight; more would only wait longer at the end.
    config.set("acks", "all").set("queue.buffering.max.messages", "100000").set("queue.buffering.max.kbytes", "65536");
    let producer: BaseProducer<Acknowledged> =
        config.create_with_context(Acknowledged::default()).expect("a producer's configuration");
    let values = values(production);
    let mut values = values.iter().cycle();
    let value_bytes = production.record_bytes as u64;
    let acknowledged = || producer.context().count();
    let mut partition = 0;
    let mut send_batch = || {
        if acknowledged().saturating_sub(done(acknowledged())) * value_bytes > LEAD_BYTES_MAX {
            return thread::sleep(Duration::from_millis(1));
        }
        values
            .by_ref()
            .take(production.records_per_batch())
            .for_each(|it| send(&producer, target.topic, partition, it));
        partition = (partition + 1) % target.partitions;
        producer.poll(Duration::ZERO);
    };
    // The warm-up begins when the client has its connection and its producer id.
    while acknowledged() == 0 {
        send_batch();
    }
    let mut send_for = |time| {
        let before = done(acknowledged());
        let started = Instant::now();
        let window = Window::open(target.pids);
        while started.elapsed() < time {
            send_batch();
        }
        take_reports(&producer);
        let records = done(acknowledged()) - before;
        window.close(records, records * value_bytes)
    };
    timing.warm_until_level(&mut send_for);
    let rate = send_for(timing.length);
    producer.purge(PurgeConfig::default().queue());
    producer.flush(LIMIT).expect("the rest delivered");
    rate
}

/// Returns the values that a producer sends in turn. For a codec they all differ within a batch, since equal ones would
/// shrink to nothing.
fn values(production: &Production) -> Vec<Vec<u8>> {
    const WORDS: [&str; 8] = ["order ", "item ", "bolts ", "price ", "quantity ", "delivery ", "customer ", "EUR "];
    if production.codec.is_none() {
        return vec![incompressible(production.record_bytes)];
    }
    let length = production.record_bytes * production.records_per_batch();
    let choices = incompressible(length);
    let words = choices.as_chunks().0.iter().map(|[word, number]| format!("{}{number} ", WORDS[usize::from(word % 8)]));
    let text = words.collect::<String>().into_bytes();
    text[..length].chunks(production.record_bytes).map(<[u8]>::to_vec).collect()
}

/// Produces so many records as fast as acknowledgements come, and waits until all are acknowledged.
pub fn fill(broker: &str, topic: &str, records: usize, value_bytes: usize, settings: &[(&str, &str)]) {
    let mut config = config(broker, settings);
    config.set("acks", "all").set("queue.buffering.max.messages", "20000").set("message.timeout.ms", "300000");
    let producer: BaseProducer<Acknowledged> =
        config.create_with_context(Acknowledged::default()).expect("a producer's configuration");
    let value = incompressible(value_bytes);
    for _ in 0..records {
        send(&producer, topic, 0, &value);
    }
    producer.flush(LIMIT * 4).expect("all delivered");
    assert_eq!(producer.context().count(), records as u64);
}

/// At most one report of a delivery comes by each poll, and more than one come in a millisecond.
const REPORTS_AT_ONCE: usize = 32;

fn take_reports(producer: &BaseProducer<Acknowledged>) {
    for _ in 0..REPORTS_AT_ONCE {
        let before = producer.context().count();
        producer.poll(Duration::ZERO);
        if producer.context().count() == before {
            return;
        }
    }
}

/// Waits for room in the client's queue.
fn send(producer: &BaseProducer<Acknowledged>, topic: &str, partition: i32, value: &[u8]) {
    loop {
        match producer.send(BaseRecord::<(), [u8]>::to(topic).partition(partition).payload(value)) {
            Ok(()) => return,
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {
                // The client would wait for so short a time without a pause, and take a processor from the network.
                thread::sleep(Duration::from_millis(1));
                take_reports(producer);
            }
            Err((error, _)) => panic!("{error}"),
        }
    }
}

/// Bytes that no codec and no file system makes smaller.
pub fn incompressible(length: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()[0]
    };
    std::iter::repeat_with(next).take(length).collect()
}

/// Reads a topic's partition 0 from its beginning to its end, timed from the first record to the last.
pub fn consume(Target { broker, pids, topic, .. }: Target) -> Rate {
    // Asked beforehand: a fetch that finds the end waits for more first.
    let asking: BaseConsumer = config(broker, &[]).create().expect("a consumer's configuration");
    let (_, end) = eventually("the end of the partition", LIMIT, || asking.fetch_watermarks(topic, 0, LIMIT).ok());
    let consumer = eager_reader(broker, topic);
    let mut records = 0;
    let mut bytes = 0;
    let mut window = None;
    let mut last = Instant::now();
    loop {
        match consumer.poll(Duration::from_millis(100)) {
            Some(Ok(message)) => {
                last = Instant::now();
                if window.is_none() {
                    window = Some(Window::open(pids));
                    continue;
                }
                records += 1;
                bytes += message.payload_len() as u64;
                if message.offset() + 1 >= end {
                    break;
                }
            }
            Some(Err(_)) | None => assert!(last.elapsed() < LIMIT, "{topic} does not go on at {broker}"),
        }
    }
    window.expect("the first record opened it").close(records, bytes)
}

/// The same with one new consumer after the other, until their times add up to the length.
pub fn consume_repeatedly(target: Target, timing: Timing) -> Rate {
    let read_for = |time: Duration| {
        let mut rate = consume(target);
        while rate.seconds() < time.as_secs_f64() {
            rate += consume(target);
        }
        rate
    };
    timing.warm_until_level(read_for);
    read_for(timing.length)
}

/// A consumer of partition 0, with the default size of a fetch. By default the client would stop fetching for a second
/// whenever its own queue is full.
pub fn eager_reader(broker: &str, topic: &str) -> BaseConsumer {
    reader_with(broker, topic, &[0], &[("fetch.queue.backoff.ms", "1"), ("fetch.message.max.bytes", "1048576")])
}

/// Remembers how long each acknowledgement took.
#[derive(Default)]
struct Timed {
    acknowledged: Acknowledged,
    took: Mutex<Vec<Duration>>,
}

impl ClientContext for Timed {}

impl ProducerContext for Timed {
    type DeliveryOpaque = Box<Instant>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<Instant>) {
        self.took.lock().expect("a lock").push(sent.elapsed());
        self.acknowledged.delivery(result, ());
    }
}

/// Records of 1 KiB at even intervals, whenever they are acknowledged.
#[derive(Clone, Copy)]
pub struct Pace {
    /// So many in a second.
    pub per_second: u32,
    /// Whether each is a batch of its own even when several wait in the client.
    pub unbatched: bool,
}

impl Pace {
    fn records_in(self, time: Duration) -> usize {
        (time.as_secs_f64() * f64::from(self.per_second)).ceil() as usize
    }
}

/// Produces at this pace: how long each acknowledgement took, and the cost of all. Each record carries its time by
/// `clock`.
pub fn produce_paced(target: Target, pace: Pace, timing: Timing, clock: Instant) -> (Vec<Duration>, Rate) {
    let mut config = config(target.broker, &[("linger.ms", "0"), ("acks", "all"), ("enable.idempotence", "false")]);
    if pace.unbatched {
        config.set("batch.num.messages", "1");
    }
    // The thread that sends must not be the one that waits for acknowledgements: its pace would follow them.
    let producer: ThreadedProducer<Timed> =
        config.create_with_context(Timed::default()).expect("a producer's configuration");
    let timed = producer.context();
    let mut value = incompressible(1_024);
    let mut send_for = |time| {
        let started = Instant::now();
        let records = pace.records_in(time);
        let all = timed.acknowledged.count() + records as u64;
        for number in 0..records {
            let due = Duration::from_secs(number as u64) / pace.per_second;
            thread::sleep(due.saturating_sub(started.elapsed()));
            value[..8].copy_from_slice(&(clock.elapsed().as_nanos() as u64).to_le_bytes());
            let record = BaseRecord::<(), [u8], _>::with_opaque_to(target.topic, Box::new(Instant::now()));
            producer.send(record.payload(&value)).map_err(|(error, _)| error).expect("sent");
        }
        eventually("all records are acknowledged", LIMIT, || (timed.acknowledged.count() == all).then_some(()));
        std::mem::take(&mut *timed.took.lock().expect("a lock"))
    };
    send_for(timing.warm_up);
    let window = Window::open(target.pids);
    let times = send_for(timing.length);
    let rate = window.close(times.len() as u64, (times.len() * value.len()) as u64);
    (times, rate)
}

/// Times of a thousand records a second: until acknowledged at `from`, and until read at a broker, which has them in
/// this topic.
pub fn latency(from: Target, to: &str, topic: &str, timing: Timing) -> (Times, Times) {
    let pace = Pace { per_second: 1_000, unbatched: false };
    let clock = Instant::now();
    let skipped = pace.records_in(timing.warm_up);
    let consumer = reader(to, topic, &[0]);
    // A reader that is not ready yet would add its start to the times.
    while next_record(&consumer, true).is_some() {}
    thread::scope(|scope| {
        let reading = scope.spawn(|| read_times(&consumer, &clock, skipped + pace.records_in(timing.length)));
        let (produced, _) = produce_paced(from, pace, timing, clock);
        (produced, reading.join().expect("the reader").split_off(skipped))
    })
}

/// The same times by partition, with one record under way at a time and a pause after each.
pub fn one_by_one(from: Target, to: &str, topic: &str, timing: Timing) -> (Vec<Times>, Vec<Times>) {
    const PAUSE: Duration = Duration::from_millis(50);
    let config = config(from.broker, &[("linger.ms", "0"), ("acks", "all"), ("socket.nagle.disable", "true")]);
    let producer: ThreadedProducer<Timed> =
        config.create_with_context(Timed::default()).expect("a producer's configuration");
    let partitions: Vec<_> = (0..from.partitions).collect();
    let value = incompressible(1_024);
    let consumer = reader_with(to, topic, &partitions, &[("fetch.wait.max.ms", "500")]);
    let send = |&partition: &i32| {
        let sent = Instant::now();
        let timed = producer.context();
        let record = BaseRecord::<(), [u8], _>::with_opaque_to(from.topic, Box::new(sent));
        producer.send(record.partition(partition).payload(&value)).map_err(|(error, _)| error).expect("sent");
        while next_record(&consumer, false) != Some(value.len()) {}
        let arrived = sent.elapsed();
        let acknowledged = eventually("an acknowledgement", LIMIT, || timed.took.lock().expect("a lock").pop());
        timed.acknowledged.count();
        thread::sleep(PAUSE);
        (acknowledged, arrived)
    };
    let send_for = |time| {
        let started = Instant::now();
        let mut times = vec![(Times::new(), Times::new()); partitions.len()];
        while times[0].0.is_empty() || started.elapsed() < time {
            times.iter_mut().zip(&partitions).for_each(|(times, partition)| times.extend([send(partition)]));
        }
        times
    };
    send_for(timing.warm_up);
    send_for(timing.length).into_iter().unzip()
}

/// Reads up to so many records that are not empty from partition 0, for at most `limit` after the first. Returns how
/// many came, and the time since the first.
pub fn read_for(broker: &str, topic: &str, records: usize, limit: Duration) -> (usize, Duration) {
    let consumer = eager_reader(broker, topic);
    let mut read = 0;
    let mut first = None::<Instant>;
    while read < records && first.is_none_or(|first| first.elapsed() < limit) {
        if next_record(&consumer, false) != Some(0) {
            first.get_or_insert_with(Instant::now);
            read += 1;
        }
    }
    (read, first.map_or(Duration::ZERO, |first| first.elapsed()))
}

/// The size of the next record. None if the partition ends first, and the caller `stops_at_end`.
fn next_record(consumer: &BaseConsumer, stops_at_end: bool) -> Option<usize> {
    let started = Instant::now();
    loop {
        match consumer.poll(Duration::from_millis(100)) {
            Some(Ok(message)) => return Some(message.payload_len()),
            Some(Err(KafkaError::PartitionEOF(_))) if stops_at_end => return None,
            other => assert!(started.elapsed() < LIMIT, "no record has come: {other:?}"),
        }
    }
}

/// How old each record is when it is read; each carries the time of its making.
fn read_times(consumer: &BaseConsumer, clock: &Instant, total: usize) -> Vec<Duration> {
    let mut times = Vec::with_capacity(total);
    let mut last = Instant::now();
    while times.len() < total {
        match consumer.poll(Duration::from_millis(100)) {
            Some(Ok(message)) if message.payload_len() > 0 => {
                let value = message.payload().and_then(|value| value.first_chunk()).expect("a time in each record");
                times.push(clock.elapsed().saturating_sub(Duration::from_nanos(u64::from_le_bytes(*value))));
                last = Instant::now();
            }
            _ => assert!(last.elapsed() < LIMIT, "{} of {total} records came", times.len()),
        }
    }
    times
}
