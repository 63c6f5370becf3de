//! This module measures the turns of one system at one workload.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::admin::TopicResult;
use waybill_compat_tests::librdkafka::{Record, create_topics, delete_topics, produce};
use waybill_compat_tests::process::resident_bytes;
use waybill_compat_tests::wait::LIMIT;

use super::results::Figure;
use super::system::System;
use super::workloads::{DEEP_QUEUE, Work};
use super::{disk, java};
use crate::load::{Pace, Target, consume_repeatedly, fill, produce_and_read, produce_bulk, produce_paced};
use crate::report::{Rate, megabytes, percentile_ms, processor_time_of};
use crate::scenarios::Production;
use crate::timing::Timing;

/// The records of a backlog: a gigabyte, which is far more than a node keeps in its own memory.
const BACKLOG_RECORDS: usize = 1_000_000;
/// Both systems remove a deleted topic's files after about a second.
const REMOVED_AFTER: Duration = Duration::from_millis(1_200);

/// A turn. Whatever fails in it panics.
pub struct Turn<'a> {
    system: &'a dyn System,
    work: Work,
    timing: Timing,
    pids: Vec<u32>,
    topics: &'a mut Vec<String>,
}

impl<'a> Turn<'a> {
    /// A turn of a running system, with the topics that its turn before has left.
    pub fn new(system: &'a dyn System, work: Work, timing: Timing, topics: &'a mut Vec<String>) -> Self {
        Self { system, work, timing, pids: system.pids(), topics }
    }

    /// Does the work. There is no figure if it does not apply to this system.
    pub fn measure(&mut self) -> Vec<Figure> {
        let system = self.system;
        let timing = self.timing;
        match self.work {
            Work::Java => throughput(&java::producer_performance(self.topic(1), timing)),
            Work::Produce(production) => throughput(&produce_bulk(self.topic(1), production, timing)),
            Work::Exchange(production) => {
                let reader = system.partner().unwrap_or(system.sender());
                throughput(&produce_and_read(self.topic(1), reader, production, timing))
            }
            Work::Latency(per_second) => {
                let pace = Pace { per_second, unbatched: false };
                let (mut times, _) = produce_paced(self.topic(1), pace, timing, Instant::now());
                [("ms p50", 0.5), ("ms p99", 0.99)]
                    .map(|(unit, share)| Figure::cost(unit, percentile_ms(&mut times, share)))
                    .into()
            }
            Work::Consume(production) => self.consume(production),
            Work::Share(..) if !system.has_share_groups() => Vec::new(),
            Work::Share(production, count) => {
                self.fill_backlog(production);
                let broker = system.partner().unwrap_or(system.sender());
                let target = Target { broker, pids: &self.pids, topic: &self.topics[0], partitions: 1 };
                throughput(&java::share_consumers(target, BACKLOG_RECORDS, count, timing))
            }
            Work::Cpu(per_second) => {
                let pace = Pace { per_second, unbatched: true };
                let (_, rate) = produce_paced(self.topic(1), pace, timing, Instant::now());
                vec![Figure::cost("CPU ms/batch", rate.cpu_ms_per_record())]
            }
            Work::Disk(per_second) => {
                system.binary().map_or_else(Vec::new, |binary| disk::per_batch(binary, per_second, timing.length))
            }
            Work::Partitions(count) => {
                let before = system.view_changes();
                let mut figures = throughput(&produce_bulk(self.topic(count), Production::named(DEEP_QUEUE), timing));
                let resident = system.replica_pids().into_iter().map(resident_bytes).sum();
                figures.push(Figure::cost("MB resident", megabytes(resident)));
                let changes = system.view_changes().zip(before).map(|(after, before)| after - before);
                figures.extend(changes.map(|changes| Figure::detail("view changes", changes)));
                figures
            }
            Work::CreateTopics(count) => vec![Figure::cost("s", self.create(count, 1).as_secs_f64())],
            Work::Idle(thousands) => vec![self.idle(thousands)],
        }
    }

    /// Deletes the topics. A backlog stays until the last turn.
    pub fn end(self, is_last: bool) {
        if !self.topics.is_empty() && (is_last || !self.work.has_backlog()) {
            let topics: Vec<_> = self.topics.iter().map(String::as_str).collect();
            expect_all("DeleteTopics", &delete_topics(self.system.sender(), &topics));
            self.topics.clear();
            thread::sleep(REMOVED_AFTER);
        }
    }

    fn fill_backlog(&mut self, production: &Production) {
        if self.topics.is_empty() {
            let target = self.topic(1);
            let settings = production.settings();
            let settings: Vec<_> = settings.iter().map(|(key, value)| (*key, value.as_str())).collect();
            fill(target.broker, target.topic, BACKLOG_RECORDS, production.record_bytes, &settings);
            self.system.settle(LIMIT);
        }
    }

    fn consume(&mut self, production: &Production) -> Vec<Figure> {
        self.fill_backlog(production);
        let pids = &self.pids;
        let topic = &self.topics[0];
        let read = |broker| consume_repeatedly(Target { broker, pids, topic, partitions: 1 }, self.timing);
        let at_sender = read(self.system.sender());
        let mut figures = throughput(&at_sender);
        figures
            .insert(1, Figure::speed("MB/s at partner", self.system.partner().map_or(at_sender, read).mb_per_second()));
        figures
    }

    fn idle(&mut self, thousands: usize) -> Figure {
        // One request each: Kafka's controller refuses one that makes more than 10,000 records.
        for _ in 0..thousands {
            self.create(1, 1_000);
        }
        self.system.settle(LIMIT);
        thread::sleep(self.timing.warm_up);
        let before = processor_time_of(&self.pids);
        thread::sleep(self.timing.length);
        Figure::cost("CPU ms/s", (processor_time_of(&self.pids) - before).div_duration_f64(self.timing.length) * 1e3)
    }

    /// A new topic of which each partition has acknowledged a record, so that its replicas are known to run.
    fn topic(&mut self, partitions: i32) -> Target<'_> {
        self.create(1, partitions);
        let broker = self.system.sender();
        let topic = self.topics.last().expect("just created");
        let records: Vec<_> = (0..partitions).map(|partition| Record { partition, ..Record::default() }).collect();
        produce(broker, topic, &[], &records);
        Target { broker, pids: &self.pids, topic, partitions }
    }

    fn create(&mut self, count: usize, partitions: i32) -> Duration {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        // `default.readers` leaves out names that begin with an underscore.
        let prefix = if self.work.is_shared() { "shared" } else { "_private" };
        let first = self.topics.len();
        self.topics.extend((0..count).map(|_| format!("{prefix}-{}", NUMBER.fetch_add(1, Ordering::Relaxed))));
        let topics: Vec<_> = self.topics[first..].iter().map(String::as_str).collect();
        let (results, took) =
            create_topics(self.system.sender(), &topics, partitions, &[("file.delete.delay.ms", "0")]);
        expect_all("CreateTopics", &results);
        took
    }
}

fn throughput(rate: &Rate) -> Vec<Figure> {
    let [brokers, clients] = rate.cpu_seconds_per_gb();
    let speed = rate.mb_per_second();
    assert!(speed > 0.0, "no record has come through");
    vec![
        Figure::speed("MB/s", speed),
        Figure::detail("brokers' CPU s/GB", brokers),
        Figure::detail("clients' CPU s/GB", clients),
    ]
}

fn expect_all(request: &str, results: &[TopicResult]) {
    let errors: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    if let Some((_, code)) = errors.first() {
        panic!("{request} failed for {} of {} topics: {code}", errors.len(), results.len());
    }
}
