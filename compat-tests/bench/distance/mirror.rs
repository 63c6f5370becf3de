//! This module runs the loads on two Kafkas with a MirrorMaker that is tuned for the distance.

use std::time::Duration;

use waybill_compat_tests::librdkafka::{Record, create_topic, produce};

use super::{RECORD_BYTES, fill_backlog};
use crate::against::mirror_maker::{MirrorMaker, Site, TwoKafkas};
use crate::load::{Target, Times, latency, one_by_one, read_for};
use crate::timing::Timing;

/// Two brokers, which are killed when it is dropped.
pub struct Mirror(TwoKafkas);

impl Mirror {
    /// Starts the brokers.
    pub fn start() -> Self {
        Mirror(TwoKafkas::start(Site::Far))
    }

    /// The times of single records until globex's consumer has them.
    pub fn one_by_one(&self, timing: Timing) -> Vec<Times> {
        let target = self.topic("single");
        let (copy, _running) = self.copy("single");
        one_by_one(target, &self.0.globex, &copy, warmed_up(timing)).1
    }

    /// The same at a thousand records a second.
    pub fn stream(&self, timing: Timing) -> Times {
        let target = self.topic("stream");
        let (copy, _running) = self.copy("stream");
        latency(target, &self.0.globex, &copy, warmed_up(timing)).1
    }

    /// MB/s from the first record at globex's consumer to the last, or until the limit. MirrorMaker's start is not
    /// counted.
    pub fn backlog(&self, topic: &str, megabytes: usize, limit: Duration) -> f64 {
        self.topic(topic);
        let records = fill_backlog(&self.0.acme, topic, megabytes);
        let (copy, _running) = self.copy(topic);
        let (read, took) = read_for(&self.0.globex, &copy, records, limit);
        (read * RECORD_BYTES) as f64 / 1e6 / took.as_secs_f64()
    }

    fn topic<'t>(&'t self, topic: &'t str) -> Target<'t> {
        create_topic(&self.0.acme, topic, 1, &[]).expect("a new topic");
        produce(&self.0.acme, topic, &[], &[Record::default()]);
        Target { broker: &self.0.acme, pids: &[], topic, partitions: 1 }
    }

    /// Starts a MirrorMaker for one topic, and returns the name of its copy.
    fn copy(&self, topic: &str) -> (String, MirrorMaker) {
        (format!("{topic}.{topic}"), self.0.mirror(topic, &[topic]))
    }
}

/// Java compiles while it runs.
fn warmed_up(timing: Timing) -> Timing {
    Timing { warm_up: 3 * timing.warm_up, ..timing }
}
