//! One turn of one system at one workload.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::admin::TopicResult;
use waybill_compat_tests::librdkafka::{Record, create_topics, delete_topics, produce};
use waybill_compat_tests::process::resident_bytes;
use waybill_compat_tests::wait::LIMIT;

use super::results::Figure;
use super::system::System;
use super::workloads::{SMALL_BATCHES, Work, Workload};
use super::{disk, java};
use crate::load::{Pace, Target, Timing, consume, fill, produce_bulk, produce_paced};
use crate::report::{megabytes, percentile_ms, processor_time_of};
use crate::scenarios::Production;

/// A consumer reads so many records of 1 KiB for each second of a measurement.
const CONSUMED_PER_SECOND: f64 = 200_000.0;

/// A turn, and the topics that it has made. Whatever fails in it panics.
pub struct Turn<'a> {
    system: &'a dyn System,
    workload: &'a Workload,
    timing: Timing,
    pids: Vec<u32>,
    topics: Vec<String>,
}

impl<'a> Turn<'a> {
    /// A turn of a running system.
    pub fn new(system: &'a dyn System, workload: &'a Workload, timing: Timing) -> Self {
        Self { system, workload, timing, pids: system.pids(), topics: Vec::new() }
    }

    /// Does the work. There is no figure if it does not apply to this system.
    pub fn measure(&mut self) -> Vec<Figure> {
        let (system, timing) = (self.system, self.timing);
        match self.workload.work {
            Work::Java => vec![Figure::speed("MB/s", java::producer_performance(self.topic(1), timing))],
            Work::Produce(production) => vec![self.produce(production, 1)],
            Work::Latency(per_second) => {
                let pace = Pace { per_second, unbatched: false };
                let (mut times, _) = produce_paced(self.topic(1), pace, timing, Instant::now());
                [("ms p50", 0.5), ("ms p99", 0.99)]
                    .map(|(unit, share)| Figure::cost(unit, percentile_ms(&mut times, share)))
                    .into()
            }
            Work::Consume => self.consume(),
            Work::Cpu(per_second) => {
                let pace = Pace { per_second, unbatched: true };
                let (_, rate) = produce_paced(self.topic(1), pace, timing, Instant::now());
                vec![Figure::cost("CPU ms/batch", rate.cpu_ms_per_record())]
            }
            Work::Memory => {
                self.produce(Production::named(SMALL_BATCHES), 1);
                vec![Figure::cost("MB resident", megabytes(self.pids.iter().copied().map(resident_bytes).sum()))]
            }
            Work::Disk(per_second) => {
                system.binary().map_or_else(Vec::new, |binary| disk::per_batch(binary, per_second, timing.length))
            }
            Work::Partitions(count) => {
                let before = system.view_changes();
                let mut figures = vec![self.produce(Production::named(SMALL_BATCHES), count)];
                let changes = system.view_changes().zip(before).map(|(after, before)| after - before);
                figures.extend(changes.map(|changes| Figure::cost("view changes", changes)));
                figures
            }
            Work::CreateTopics(count) => vec![Figure::cost("s", self.create(count, 1).as_secs_f64())],
            Work::Idle(thousands) => vec![self.idle(thousands)],
        }
    }

    /// Ends the turn.
    pub fn delete_topics(self) {
        if !self.topics.is_empty() {
            let topics: Vec<_> = self.topics.iter().map(String::as_str).collect();
            expect_all("DeleteTopics", &delete_topics(self.system.sender(), &topics));
        }
    }

    fn produce(&mut self, production: &Production, partitions: i32) -> Figure {
        let timing = self.timing;
        Figure::speed("MB/s", produce_bulk(self.topic(partitions), production, timing).mb_per_second())
    }

    fn consume(&mut self) -> Vec<Figure> {
        let (system, records) = (self.system, (self.timing.length.as_secs_f64() * CONSUMED_PER_SECOND).ceil());
        let target = self.topic(1);
        fill(target.broker, target.topic, records as usize, 1_024, &[("batch.size", "1000000"), ("linger.ms", "50")]);
        system.settle(LIMIT);
        let places = [("MB/s at sender", system.sender()), ("MB/s at partner", system.partner())];
        places.map(|(unit, broker)| Figure::speed(unit, consume(Target { broker, ..target }).mb_per_second())).into()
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
        let (broker, topic) = (self.system.sender(), self.topics.last().expect("just created"));
        let records: Vec<_> = (0..partitions).map(|partition| Record { partition, ..Record::default() }).collect();
        produce(broker, topic, &[], &records);
        Target { broker, pids: &self.pids, topic, partitions }
    }

    fn create(&mut self, count: usize, partitions: i32) -> Duration {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        // `default.readers` leaves out names that begin with an underscore.
        let prefix = if self.workload.prefetched { "shared" } else { "_private" };
        let first = self.topics.len();
        self.topics.extend((0..count).map(|_| format!("{prefix}-{}", NUMBER.fetch_add(1, Ordering::Relaxed))));
        let topics: Vec<_> = self.topics[first..].iter().map(String::as_str).collect();
        let (results, took) =
            create_topics(self.system.sender(), &topics, partitions, &[("file.delete.delay.ms", "0")]);
        expect_all("CreateTopics", &results);
        took
    }
}

fn expect_all(request: &str, results: &[TopicResult]) {
    let errors: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    if let Some((_, code)) = errors.first() {
        panic!("{request} failed for {} of {} topics: {code}", errors.len(), results.len());
    }
}
