//! Runs a round's workload: librdkafka producers, and operators who erase records and delete topics.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, RwLock, RwLockWriteGuard};
use std::thread::{Scope, sleep};
use std::time::{Duration, Instant};

use rdkafka::error::KafkaError;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::types::RDKafkaErrorCode;
use serde_json::json;
use waybill_checker::Random;
use waybill_checker::files::Folder;
use waybill_checker::groups::{Group, GroupType};
use waybill_checker::history::{Erasure, History, Log, Outcome, Write, marker};
use waybill_checker::lapses::{Cause, Lapse};
use waybill_checker::topics::{Deletion, GLOBEX, Topic, Writer};
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{self, Deliveries, create_topic, try_delete_records, try_delete_topics};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::transactions::retrying;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::set_read_acl;

use super::plan::Plan;
use super::workers::{self, Worker};
use super::{consumers, files};
use crate::failures::load::StopOnDrop;

const KEYS: usize = 12;
/// How long a writer waits for a record. Longer than any fault.
const PATIENCE: Duration = Duration::from_secs(150);
/// How long a sync may take on a busy machine. What a node had only begun to store is lost in a crash too.
const SYNC_MAX: Duration = Duration::from_secs(1);

pub struct Workload<'round> {
    plan: &'round Plan,
    organisations: &'round Organisations,
    /// In the order of the plan's topics.
    logs: Vec<Mutex<Log>>,
    folders: Vec<Mutex<Folder>>,
    lapses: Mutex<Vec<Lapse>>,
    /// For each site. A writer or a worker holds it while it has records under way.
    writing: [RwLock<()>; 2],
    faults: AtomicUsize,
    doomed: Mutex<Vec<&'static str>>,
    is_over: AtomicBool,
    /// Ends the groups, which read on during the verdict.
    is_judged: AtomicBool,
}

/// One topic's writer.
struct Sender<'a> {
    all: &'a Workload<'a>,
    topic: &'a Topic,
    log: &'a Mutex<Log>,
    random: Random,
}

pub fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().expect("no panic under this lock")
}

/// The clock of all rounds' histories.
pub fn now() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

impl<'round> Workload<'round> {
    /// Creates the topics, and lets the other site read them.
    pub fn prepare(plan: &'round Plan, organisations: &'round Organisations) -> Self {
        for topic in &plan.topics {
            let broker = organisations.kafka(plan.sites[topic.site].name);
            create_topic(&broker, topic.name, topic.partitions(), &topic.settings()).expect("a new topic");
            if !topic.is_private() {
                set_read_acl(&broker, &format!("Org:{}", plan.sites[1 - topic.site].name), topic.name, true);
            }
        }
        let folders = files::all(plan);
        for Folder { topic, owner, settings, .. } in &folders {
            create_topic(&organisations.kafka(owner), topic, 1, settings).expect("a new topic");
        }
        let log = |topic: &Topic| {
            let reader = (!topic.is_private()).then_some(plan.sites[1 - topic.site].name);
            let mut log = Log::new(topic.clone(), plan.sites[topic.site].name, reader);
            log.groups.extend((topic.name == workers::TOPIC).then(|| Group::new("globex", GroupType::Share)));
            log.groups
                .extend(consumers::TOPICS.contains(&topic.name).then(|| Group::new("globex", GroupType::Consumer)));
            Mutex::new(log)
        };
        let workload = Workload {
            plan,
            organisations,
            logs: plan.topics.iter().map(log).collect(),
            folders: folders.into_iter().map(Mutex::new).collect(),
            lapses: Mutex::default(),
            writing: Default::default(),
            faults: AtomicUsize::new(0),
            doomed: Mutex::default(),
            is_over: AtomicBool::new(false),
            is_judged: AtomicBool::new(false),
        };
        workload
            .senders()
            .filter(|sender| sender.topic.writer == Writer::Once)
            .for_each(|mut sender| sender.write(&sender.producer(&[]), 3));
        workload
    }

    /// Starts the groups, which read until the result is dropped.
    pub fn start_groups<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) -> StopOnDrop<'scope> {
        let goes_on = || !self.is_judged.load(Ordering::Relaxed);
        for number in 0..2 {
            scope.spawn(move || {
                let mut worker = Worker::new(number, &self.brokers(GLOBEX), self.log(workers::TOPIC));
                while goes_on() {
                    // So a backup has every confirmed acknowledgement.
                    let _writing = self.writing[GLOBEX].read();
                    worker.step();
                }
            });
        }
        for topic in consumers::TOPICS {
            scope.spawn(move || consumers::consume(&self.brokers(GLOBEX), self.log(topic), goes_on));
        }
        StopOnDrop(&self.is_judged)
    }

    /// Starts the writers and the operators, which go on until the result is dropped.
    pub fn start<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) -> StopOnDrop<'scope> {
        for sender in self.senders() {
            scope.spawn(move || match sender.topic.writer {
                Writer::Steady | Writer::Trickle => sender.write_steadily(),
                Writer::Transactional => sender.write_transactions(),
                Writer::Newcomer => sender.write_during_faults(),
                Writer::Once => {}
            });
        }
        for (number, folder) in (1..).zip(&self.folders) {
            scope.spawn(move || self.keep_changing(folder, Random(self.plan.seed ^ number << 48)));
        }
        scope.spawn(|| self.keep_erasing());
        scope.spawn(|| self.delete_doomed());
        StopOnDrop(&self.is_over)
    }

    /// Says that a fault has just begun.
    pub fn on_fault(&self) {
        self.faults.fetch_add(1, Ordering::Relaxed);
    }

    /// Has one of a topic's records erased, and then the topic deleted, as soon as that is possible.
    pub fn doom(&self, topic: &'static str) {
        lock(&self.doomed).push(topic);
    }

    /// Waits until a site's writers and workers have nothing under way, and holds them up.
    pub fn pause_writers(&self, site: usize) -> RwLockWriteGuard<'_, ()> {
        self.writing[site].write().expect("no writer has panicked")
    }

    /// Notes an accident at a site that has lasted from `since` until now.
    pub fn note_lapse(&self, site: usize, cause: Cause, since: Duration) {
        let accident = since.saturating_sub(SYNC_MAX)..=now();
        let organisation = self.plan.sites[site].name;
        lock(&self.lapses).push(Lapse::new(organisation, cause, accident));
        self.logs.iter().for_each(|log| lock(log).note_lapse(organisation, cause));
    }

    /// The history of a topic of records.
    pub fn log(&self, name: &str) -> &Mutex<Log> {
        &self.logs[self.plan.topics.iter().position(|topic| topic.name == name).expect("a topic of the plan")]
    }

    /// All that has been done so far.
    pub fn history(&self) -> History {
        History {
            logs: self.logs.iter().map(|log| lock(log).clone()).collect(),
            folders: self.folders.iter().map(|folder| lock(folder).clone()).collect(),
            lapses: lock(&self.lapses).clone(),
            expected_alerts: Vec::new(),
        }
    }

    fn senders(&self) -> impl Iterator<Item = Sender<'_>> {
        let topics = (1..).zip(self.plan.topics.iter().zip(&self.logs));
        topics.map(|(number, (topic, log))| Sender {
            all: self,
            topic,
            log,
            random: Random(self.plan.seed ^ number << 32),
        })
    }

    fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    fn brokers(&self, site: usize) -> String {
        let brokers: Vec<_> = self.plan.sites[site].nodes.iter().map(|node| self.organisations.kafka(node)).collect();
        brokers.join(",")
    }

    fn keep_changing(&self, folder: &Mutex<Folder>, mut random: Random) {
        let owner = lock(folder).owner;
        let site = self.plan.sites.iter().position(|site| site.name == owner).expect("a site of the plan");
        let nodes = self.plan.sites[site].nodes;
        while self.goes_on() {
            let broker = self.organisations.kafka(nodes[random.below(nodes.len())]);
            let writing = self.writing[site].read().expect("no writer has panicked");
            files::change(folder, &mut random, &broker, self.organisations.path());
            drop(writing);
            sleep(random.millis(1_000, 5_000));
        }
    }

    fn keep_erasing(&self) {
        let mut random = Random(!self.plan.seed);
        while self.goes_on() {
            sleep(random.millis(300, 1_200));
            let at = random.below(self.logs.len());
            let topic = &self.plan.topics[at];
            // An order that only a lost node has is lost with it.
            let _writing = topic.is_ordered_by_owner.then(|| self.writing[topic.site].read());
            if topic.writer != Writer::Once {
                self.erase_one(&self.logs[at], &mut random);
            }
        }
    }

    /// Erases one of the newest records, through any of its owner's nodes. True if the order was taken.
    fn erase_one(&self, log: &Mutex<Log>, random: &mut Random) -> bool {
        let (node, number, order) = {
            let Log { topic, writes, .. } = &mut *lock(log);
            let is_open =
                |it: &Write| it.outcome == Outcome::Kept && !it.is_tombstone && it.erasure != Erasure::Ordered;
            let newest = writes.iter_mut().enumerate().rev().filter(|(_, it)| is_open(it) && it.offset.is_some());
            let Some((number, write)) = newest.take(1 + random.below(12)).last() else { return false };
            write.erasure = Erasure::Tried;
            let nodes = self.plan.sites[topic.site].nodes;
            let Write { partition, offset, .. } = write;
            let order = json!({"topic": topic.name, "partition": partition, "first": offset, "last": offset, "reason": "asked for"});
            (nodes[random.below(nodes.len())], number, order)
        };
        let answer = http::post(&self.organisations.http(node), "/v1/erasures", &order.to_string());
        let is_taken = answer.is_some_and(|(status, _)| status == 200);
        if is_taken {
            let (topic, offset) = {
                let log = &mut *lock(log);
                log.writes[number].erasure = Erasure::Ordered;
                (log.topic.clone(), log.writes[number].offset)
            };
            if let Some(offset) = offset.filter(|_| topic.deletion == Deletion::BehindErasures) {
                // The log start that consumers are told says whether it has worked.
                let _ = try_delete_records(&self.brokers(topic.site), topic.name, offset + 1, Duration::from_secs(3));
            }
        }
        is_taken
    }

    fn delete_doomed(&self) {
        let mut random = Random(self.plan.seed.rotate_left(17));
        while self.goes_on() || !lock(&self.doomed).is_empty() {
            let Some(name) = lock(&self.doomed).pop() else {
                sleep(Duration::from_millis(50));
                continue;
            };
            let at = self.plan.topics.iter().position(|topic| topic.name == name).expect("a topic of the plan");
            eventually("a record is erased", PATIENCE, || self.erase_one(&self.logs[at], &mut random).then_some(()));
            eventually("its topic is deleted", PATIENCE, || {
                match try_delete_topics(&self.brokers(self.plan.topics[at].site), &[name]).ok()?.remove(0) {
                    Ok(_) | Err((_, RDKafkaErrorCode::UnknownTopicOrPartition)) => Some(()),
                    Err(_) => None,
                }
            });
            lock(&self.logs[at]).is_deleted = true;
        }
    }
}

impl Sender<'_> {
    fn producer(&self, more: &[(&str, &str)]) -> BaseProducer<Deliveries> {
        let usual =
            [("enable.idempotence", "true"), ("log_level", "0"), ("topic.metadata.refresh.interval.ms", "3000")];
        librdkafka::producer(&self.all.brokers(self.topic.site), &[&usual, more].concat())
    }

    fn write_steadily(mut self) {
        let mut producer = self.producer(&[]);
        while self.all.goes_on() {
            self.write(&producer, 4);
            // Its records could still overtake those of the next one.
            if lock(self.log).is_stuck {
                return;
            }
            if producer.client().fatal_error().is_some() || self.random.below(8) == 0 {
                producer = self.producer(&[]);
            }
        }
    }

    fn write_during_faults(mut self) {
        while self.all.goes_on() && !lock(self.log).is_stuck {
            let producer = self.producer(&[]);
            let faults = self.all.faults.load(Ordering::Relaxed);
            // So that it connects, and gets its producer id.
            let _ = producer.client().fetch_metadata(Some(self.topic.name), Duration::from_secs(2));
            while self.all.goes_on() && self.all.faults.load(Ordering::Relaxed) == faults {
                producer.poll(Duration::from_millis(10));
            }
            self.write(&producer, 8);
        }
    }

    /// Sends this many batches without waiting for any, and then waits for all.
    fn write(&mut self, producer: &BaseProducer<Deliveries>, batches: usize) {
        let _writing = self.all.writing[self.topic.site].read();
        let numbers = self.send(producer, batches, false);
        let is_stuck = producer.flush(PATIENCE).is_err();
        lock(self.log).is_stuck |= is_stuck;
        self.note(producer, numbers, Outcome::Kept);
    }

    fn write_transactions(mut self) {
        while self.all.goes_on() {
            let _writing = self.all.writing[self.topic.site].read();
            let producer = self.producer(&[("transactional.id", "till"), ("transaction.timeout.ms", "300000")]);
            eventually("a transactional id", LIMIT, || retrying(|limit| producer.init_transactions(limit)).ok());
            for _ in 0..3 {
                if !self.all.goes_on() || !self.transact(&producer) {
                    break;
                }
            }
        }
        // Ends what an error may have left open.
        retrying(|limit| self.producer(&[("transactional.id", "till")]).init_transactions(limit))
            .expect("a producer id");
    }

    /// False if the producer cannot go on.
    fn transact(&mut self, producer: &BaseProducer<Deliveries>) -> bool {
        producer.begin_transaction().expect("no open transaction");
        let numbers = self.send(producer, 3, true);
        let commits = self.random.below(4) > 0;
        let _ = producer.flush(PATIENCE);
        let ended =
            retrying(
                |limit| if commits { producer.commit_transaction(limit) } else { producer.abort_transaction(limit) },
            );
        let outcome = match &ended {
            _ if !commits => Outcome::Aborted,
            Ok(()) => Outcome::Kept,
            Err(_) => Outcome::Unknown,
        };
        self.note(producer, numbers, outcome);
        ended.is_ok()
    }

    fn send(&mut self, producer: &BaseProducer<Deliveries>, batches: usize, is_transaction: bool) -> Range<usize> {
        let first = lock(self.log).writes.len();
        for batch in 0..batches as i32 {
            for _ in 0..1 + self.random.below(4) {
                let write = Write {
                    partition: batch % self.topic.partitions(),
                    key: format!("key {}", self.random.below(KEYS)),
                    is_tombstone: self.topic.is_compacted && self.random.below(3) == 0,
                    transaction: is_transaction.then_some(first),
                    outcome: Outcome::Unknown,
                    offset: None,
                    erasure: Erasure::None,
                };
                let writes = &mut lock(self.log).writes;
                let number = writes.len();
                let value = marker(self.topic.name, writes.len());
                let headers = OwnedHeaders::new().insert(Header { key: "number", value: Some(&number.to_string()) });
                let mut record =
                    BaseRecord::with_opaque_to(self.topic.name, number).partition(write.partition).headers(headers);
                record.key = Some(&write.key);
                record.payload = (!write.is_tombstone).then_some(&value);
                // A producer that has failed takes none. It stays without an acknowledgement.
                let _: Result<(), (KafkaError, _)> = producer.send(record);
                writes.push(write);
            }
            let until = Instant::now() + self.random.millis(150, 650);
            while let Some(left) = until.checked_duration_since(Instant::now()) {
                producer.poll(left.max(Duration::from_millis(5)));
            }
        }
        first..lock(self.log).writes.len()
    }

    /// `outcome` is that of the records that were acknowledged.
    fn note(&self, producer: &BaseProducer<Deliveries>, numbers: Range<usize>, outcome: Outcome) {
        let writes = &mut lock(self.log).writes;
        for number in numbers {
            let write = &mut writes[number];
            let offset = producer.context().offset(number);
            write.offset = offset.filter(|offset| *offset >= 0);
            write.outcome = if offset.is_some() || write.transaction.is_some() { outcome } else { Outcome::Unknown };
        }
    }
}
