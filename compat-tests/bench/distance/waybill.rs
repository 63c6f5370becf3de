//! This module runs four organisations on machines of their own, and the loads on acme's topics.

use std::time::{Duration, Instant};

use waybill_compat_tests::detour::Conditions;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::http::metric;
use waybill_compat_tests::internet::Internet;
use waybill_compat_tests::librdkafka::{Record, create_partitions_on, create_topic, produce, topics};
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::{RECORD_BYTES, fill_backlog};
use crate::against::java;
use crate::load::{Target, Times, latency, one_by_one, produce_bulk, read_for};
use crate::scenarios::Production;
use crate::timing::Timing;

/// Who sequences the topics.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Ordering {
    Owner,
    Network,
}

impl Ordering {
    /// The value of `waybill.ordering`.
    pub fn name(self) -> &'static str {
        match self {
            Ordering::Owner => "owner",
            Ordering::Network => "network",
        }
    }
}

/// A running network. Its nodes are killed when it is dropped.
pub struct Waybill<'a> {
    organisations: &'a Organisations,
    ordering: Ordering,
    nodes: Vec<Process>,
    acme: String,
    globex: String,
}

impl<'a> Waybill<'a> {
    /// Starts every node.
    pub fn start(organisations: &'a Organisations, ordering: Ordering) -> Self {
        let [acme, globex] = ["acme", "globex"].map(|name| organisations.kafka(name));
        Waybill { organisations, ordering, nodes: organisations.start(), acme, globex }
    }

    /// For each partition, the times of single records: until acknowledged, and until globex's consumer has them.
    pub fn one_by_one(&self, topic: &str, partitions: i32, timing: Timing) -> (Vec<Times>, Vec<Times>) {
        one_by_one(self.topic(topic, partitions), &self.globex, topic, timing)
    }

    /// The same times at a thousand records a second.
    pub fn stream(&self, timing: Timing) -> (Times, Times) {
        latency(self.topic("stream", 1), &self.globex, "stream", timing)
    }

    /// MB/s of Java's producer with its defaults.
    pub fn java(&self, topic: &str, partitions: i32, timing: Timing) -> f64 {
        java::producer_performance(self.topic(topic, partitions), timing).mb_per_second()
    }

    /// MB/s from the start of globex's process until its consumer has all that was sent while it was off.
    pub fn backlog(&mut self, megabytes: usize, internet: &Internet, conditions: Conditions) -> f64 {
        self.topic("backlog", 1);
        take(&mut self.nodes, "globex").terminate();
        internet.slow_down(Conditions::default());
        let records = fill_backlog(&self.acme, "backlog", megabytes);
        internet.slow_down(conditions);
        let started = Instant::now();
        let globex = self.organisations.spawn("globex");
        globex.wait_until_ready();
        self.nodes.push(globex);
        let (read, _) = read_for(&self.globex, "backlog", records, Duration::MAX);
        (read * RECORD_BYTES) as f64 / 1e6 / started.elapsed().as_secs_f64()
    }

    /// The view changes of all nodes while a producer sends as fast as it is answered, and its MB/s.
    pub fn view_changes(&self, topic: &str, partitions: i32, length: Duration) -> (f64, f64) {
        // The counter appears with the first view change.
        let of = |name| metric(&self.organisations.http(name), "waybill_pbft_view_changes_total").unwrap_or(0.0);
        let count = || ORGANISATIONS.into_iter().map(of).sum::<f64>();
        let before = count();
        let timing = Timing { warm_up: Duration::ZERO, length };
        // Retention keeps ten minutes of load from filling the disk.
        let target = self.topic_with(topic, partitions, &[("retention.bytes", "50000000")]);
        let rate = produce_bulk(target, Production::named("produce-1KiB-16KiB"), timing);
        (count() - before, rate.mb_per_second())
    }

    fn topic<'t>(&'t self, topic: &'t str, partitions: i32) -> Target<'t> {
        self.topic_with(topic, partitions, &[])
    }

    /// A new topic that globex sees, and of which each partition has acknowledged an empty record.
    fn topic_with<'t>(&'t self, topic: &'t str, partitions: i32, settings: &[(&str, &str)]) -> Target<'t> {
        let ordered = [settings, &[("waybill.ordering", self.ordering.name())]].concat();
        // Releases up to 0.2 do not know the setting. There an owner sequences what is assigned to its node alone.
        let created = create_topic(&self.acme, topic, partitions, &ordered).or_else(|_| match self.ordering {
            Ordering::Network => create_topic(&self.acme, topic, partitions, settings),
            Ordering::Owner => {
                let node = [self.organisations.number("acme") as i32];
                create_partitions_on(&self.acme, topic, &vec![&node[..]; partitions as usize], settings)
            }
        });
        created.expect("a new topic");
        let records: Vec<_> = (0..partitions).map(|partition| Record { partition, ..Record::default() }).collect();
        produce(&self.acme, topic, &[], &records);
        eventually("globex sees the topic", LIMIT, || topics(&self.globex).contains_key(topic).then_some(()));
        Target { broker: &self.acme, pids: &[], topic, partitions }
    }
}
