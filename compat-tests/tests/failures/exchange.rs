//! Runs an exchange that continues through any fault, and checks what must be true of it at the end.
//!
//! Acme's idempotent producer numbers its records, and a consumer group at globex reads them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, Producer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::Value;
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{self, Deliveries, Record, committed, create_topic, group_consumer};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::failures::load::StopOnDrop;

const GROUP: &str = "audit";
/// What is read of a partition between two commits of the group.
const COMMIT_EVERY: i64 = 500;
/// From one record to the next.
const INTERVAL: Duration = Duration::from_millis(1);
/// An exchange lasts until at least this many records are acknowledged.
const RECORDS_MIN: usize = 500;

/// What a client is told while brokers are away: it tries again.
const PASSING: [RDKafkaErrorCode; 4] = [
    RDKafkaErrorCode::AllBrokersDown,
    RDKafkaErrorCode::BrokerTransportFailure,
    RDKafkaErrorCode::OperationTimedOut,
    RDKafkaErrorCode::Resolve,
];

/// What happens to an exchange sees it as this.
pub struct Exchange {
    partitions: i32,
    producer: BaseProducer<Deliveries>,
    /// How many records the group has.
    read: AtomicUsize,
}

/// Runs an exchange over a new topic while something happens. In the end nothing that was acknowledged is lost, nothing
/// is there twice, every partition is in order, for the group as well, all ledgers tell the same, and their receipts
/// verify.
pub fn under_load(organisations: &Organisations, topic: &str, partitions: i32, happens: impl FnOnce(&Exchange)) {
    between(organisations, "acme", "globex", topic, partitions, happens);
}

/// The same from another organisation to another.
pub fn between(
    organisations: &Organisations,
    sender: &str,
    receiver: &str,
    topic: &str,
    partitions: i32,
    happens: impl FnOnce(&Exchange),
) {
    create_topic(&organisations.kafka(sender), topic, partitions, &[]).expect("a new topic");
    over(organisations, sender, receiver, topic, partitions, happens);
    assert!(outsiders(organisations, topic).is_empty(), "{topic} is for everybody");
}

/// The same over a topic that is there, and empty.
pub fn over(
    organisations: &Organisations,
    sender: &str,
    receiver: &str,
    topic: &str,
    partitions: i32,
    happens: impl FnOnce(&Exchange),
) {
    let sending = organisations.kafka(sender);
    let receiving = organisations.kafka(receiver);
    let producer = librdkafka::producer(&sending, &[("enable.idempotence", "true"), ("message.timeout.ms", "300000")]);
    let exchange = Exchange { partitions, producer, read: AtomicUsize::new(0) };
    let halted_before = halted(organisations);
    let mut group = Group::new(&receiving, topic);
    let stop = AtomicBool::new(false);
    let sent = thread::scope(|scope| {
        // A failed assertion must not leave the others running: they would hold the scope for ever.
        let stopping = StopOnDrop(&stop);
        let sending = scope.spawn(|| exchange.send_until(&stop, topic));
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                group.poll();
                exchange.read.store(group.count(), Ordering::Relaxed);
            }
        });
        happens(&exchange);
        eventually("enough records are acknowledged", LIMIT, || {
            (exchange.producer.context().acknowledged_count() >= RECORDS_MIN).then_some(())
        });
        drop(stopping);
        sending.join().expect("the sender")
    });
    println!("{topic}: {sent} records");
    exchange.producer.flush(LIMIT).expect("all records delivered");
    assert_eq!(
        (exchange.producer.context().failures(), exchange.producer.context().acknowledged_count()),
        (vec![], sent)
    );
    let ends = group.expect_all(sent, partitions);
    assert_eq!(group.consumer.client().fatal_error(), None, "clients get over everything");
    let expected: Vec<Option<i64>> = ends.iter().copied().map(Some).collect();
    group.commit(&ends);
    assert_eq!(committed(&receiving, GROUP, topic, partitions), expected, "an acknowledged commit is lost");
    expect_one_story(organisations, topic, sent);
    expect_receipts(organisations, sender, receiver, topic, &ends);
    let disputed = total(organisations, sender, "waybill_receipts_checked_total{result=\"false\"}");
    assert_eq!(disputed, 0.0, "an honest receiver was accused");
    assert!(
        halted(organisations) <= halted_before,
        "a replica has executed something else than the others, or forgotten"
    );
}

/// How many replicas have stopped for good at the nodes that run.
fn halted(organisations: &Organisations) -> f64 {
    let at = |name| http::metric(&organisations.http(name), "waybill_replicas_halted_total");
    organisations.members().into_iter().filter_map(at).sum()
}

impl Exchange {
    /// Tells for how long at most a partition acknowledged nothing while this happened.
    pub fn during(&self, what: &str, happens: impl FnOnce()) {
        self.goes_on(&format!("before {what}"));
        self.producer.context().take_longest_gap();
        happens();
        self.goes_on(&format!("after {what}"));
        let gap = self.producer.context().take_longest_gap();
        println!("{what}: a partition acknowledged nothing for at most {} ms", gap.as_millis());
        assert!(gap < LIMIT, "{what}: {gap:?} without an acknowledgement");
    }

    /// Waits until every partition has acknowledged more.
    pub fn goes_on(&self, when: &str) {
        let before = self.producer.context().acknowledged_by_partition();
        eventually(&format!("every partition acknowledges more {when}"), LIMIT, || {
            let now = self.producer.context().acknowledged_by_partition();
            let more = |partition| now.get(&partition) >= Some(&(before.get(&partition).unwrap_or(&0) + 100));
            (0..self.partitions).all(more).then_some(())
        });
    }

    /// Waits until the group has read more. It reads in order: so what was held back has come.
    pub fn is_read(&self, when: &str) {
        let read = || self.read.load(Ordering::Relaxed);
        let before = read();
        eventually(&format!("the group reads on {when}"), LIMIT, || (read() > before + 100).then_some(()));
    }

    /// Sends numbers in turns over the partitions, and returns how many.
    fn send_until(&self, stop: &AtomicBool, topic: &str) -> usize {
        let started = Instant::now();
        for (number, partition) in (0..).zip((0..self.partitions).cycle()) {
            if stop.load(Ordering::Relaxed) {
                return number;
            }
            let record = Record { partition, value: Some(number.to_string().into_bytes()), ..Record::default() };
            librdkafka::send(&self.producer, topic, number, &record);
            let due = started + INTERVAL * u32::try_from(number).expect("a short test");
            // The client would wait for less than a millisecond without a pause.
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        unreachable!("numbers do not end")
    }
}

/// A consumer group's only member, and the numbers that it has read: by partition and offset.
struct Group {
    topic: String,
    consumer: BaseConsumer,
    read: BTreeMap<i32, BTreeMap<i64, usize>>,
    /// By partition, the last commit that was acknowledged.
    committed: BTreeMap<i32, i64>,
    /// What the client was told, but for what it gets over by itself.
    errors: Vec<RDKafkaErrorCode>,
}

impl Group {
    fn new(broker: &str, topic: &str) -> Self {
        let consumer = group_consumer(broker, GROUP, topic);
        Group {
            topic: topic.to_owned(),
            consumer,
            read: BTreeMap::new(),
            committed: BTreeMap::new(),
            errors: Vec::new(),
        }
    }

    fn poll(&mut self) {
        let message = match self.consumer.poll(Duration::from_millis(50)) {
            None => return,
            Some(Ok(message)) => message,
            Some(Err(error)) => {
                let code = error.rdkafka_error_code().unwrap_or(RDKafkaErrorCode::Unknown);
                if !PASSING.contains(&code) {
                    self.errors.push(code);
                }
                return;
            }
        };
        let partition = message.partition();
        let offset = message.offset();
        let committed = self.committed.get(&partition).copied();
        assert!(committed <= Some(offset), "{committed:?} was committed, and {offset} comes again");
        let text = message.payload().and_then(|value| std::str::from_utf8(value).ok()).unwrap_or_default();
        let number = text.parse().expect("a number");
        // What was not committed may come again, and then it is the same.
        let before = self.read.entry(partition).or_default().insert(offset, number);
        assert!(before.is_none_or(|before| before == number), "{before:?} has become {number}");
        // Synchronous, or the client might repeat one behind the final commit. One that fails is made good by the next.
        if (offset + 1) % COMMIT_EVERY == 0 && self.consumer.commit_message(&message, CommitMode::Sync).is_ok() {
            self.committed.insert(partition, offset + 1);
        }
    }

    fn count(&self) -> usize {
        self.read.values().map(BTreeMap::len).sum()
    }

    /// Reads the rest, and returns where each partition ends.
    fn expect_all(&mut self, sent: usize, partitions: i32) -> Vec<i64> {
        let mut last = (Instant::now(), 0);
        loop {
            let count = self.count();
            if count >= sent {
                break;
            }
            if count > last.1 {
                last = (Instant::now(), count);
            }
            assert!(last.0.elapsed() < LIMIT, "the group has read {count} of {sent} records of {}", self.topic);
            self.poll();
        }
        for (partition, numbers) in &self.read {
            let expected = (0..sent).skip(usize::try_from(*partition).expect("small")).step_by(self.read.len());
            for ((&offset, &number), expected) in numbers.iter().zip(expected) {
                assert_eq!(number, expected, "{}-{partition} at offset {offset}", self.topic);
            }
        }
        assert_eq!(self.errors, [], "nothing that a default client does not get over");
        let ends = self.read.values().map(|numbers| numbers.last_key_value().map_or(0, |(offset, _)| offset + 1));
        let ends: Vec<i64> = ends.collect();
        let lengths: Vec<i64> = self.read.values().map(|numbers| i64::try_from(numbers.len()).expect("few")).collect();
        assert_eq!((ends.len(), &ends), (usize::try_from(partitions).expect("few"), &lengths), "offsets have no gaps");
        ends
    }

    /// Not the position: after a rebalance that is where the group has to read again.
    fn commit(&mut self, ends: &[i64]) {
        let mut list = TopicPartitionList::new();
        for (&partition, &end) in self.read.keys().zip(ends) {
            list.add_partition_offset(&self.topic, partition, Offset::Offset(end)).expect("an offset");
        }
        eventually("the group commits", LIMIT, || {
            // A member that is about to rebalance has to do that first.
            self.poll();
            self.consumer.commit(&list, CommitMode::Sync).ok()
        });
    }
}

/// Who is told nothing of a topic, because it is for its parties.
pub fn outsiders(organisations: &Organisations, topic: &str) -> Vec<&'static str> {
    let is_outside = |organisation: &&str| {
        let audit = ["audit", "--topic", topic, "--to", "0", "--node", &organisations.http(organisation)];
        organisations.try_waybill(&audit).stderr.contains("is for its parties")
    };
    organisations.members().into_iter().filter(is_outside).collect()
}

/// Each node that may tells the same of what was sent and who has got it, and it is everything.
fn expect_one_story(organisations: &Organisations, topic: &str, sent: usize) {
    let outsiders = outsiders(organisations, topic);
    let mut insiders = organisations.members();
    insiders.retain(|organisation| !outsiders.contains(organisation));
    eventually(&format!("all ledgers of {topic} are equal, and tell everything"), LIMIT, || {
        let story = |organisation: &&str| {
            let node = organisations.http(organisation);
            organisations.try_waybill(&["audit", "--topic", topic, "--json", "--node", &node]).text()
        };
        let stories: Vec<String> = insiders.iter().map(story).collect();
        let told: usize = stories[0].lines().map(records_in).sum();
        (told == sent && stories.iter().all(|story| *story == stories[0])).then_some(())
    });
}

/// How many records a line of an audit tells of.
fn records_in(line: &str) -> usize {
    let told: Value = serde_json::from_str(line).expect("a JSON document a line");
    let records = told["record_count"].as_u64().expect("a number");
    usize::try_from(records).expect("a small number")
}

/// What the last record of each partition proves verifies with the genesis alone.
fn expect_receipts(organisations: &Organisations, sender: &str, receiver: &str, topic: &str, ends: &[i64]) {
    let receiver = organisations.http(receiver);
    for (partition, end) in ends.iter().enumerate() {
        let partition = partition.to_string();
        let last = (end - 1).to_string();
        let export = ["receipt", "export", "--topic", topic, "--partition", &partition, "--offset", &last];
        organisations.waybill(&[&export[..], &["-o", "r.receipt", "--node", &receiver]].concat());
        let told = organisations.waybill(&["receipt", "verify", "r.receipt", "--genesis", "genesis.json"]).text();
        assert!(told.contains("in network trade") && told.contains(&format!("by {sender} (node ")), "{told}");
    }
}

/// The sum of an organisation's metrics whose names and labels begin so.
pub fn total(organisations: &Organisations, name: &str, begin: &str) -> f64 {
    // A node that has just been started does not answer yet.
    let (_, page) = http::get(&organisations.http(name), "/metrics").unwrap_or_default();
    let samples = page.lines().filter(|line| line.starts_with(begin));
    samples.map(|line| line.rsplit(' ').next().and_then(|number| number.parse::<f64>().ok()).expect("a number")).sum()
}
