//! What users would pick instead: one Apache Kafka at acme, one at globex, and MirrorMaker 2 beside the latter, as its manual advises.
//!
//! MirrorMaker has its defaults, except that topics have one replica. Among them is a receive buffer of 64 KiB, which bounds what one
//! round trip brings.

use std::fs;
use std::time::Duration;

use tempfile::TempDir;
use waybill_compat_tests::harness::Running;
use waybill_compat_tests::internet;
use waybill_compat_tests::librdkafka::{Record, create_topic, produce, topics};
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::{RECORD_BYTES, fill_backlog};
use crate::against::java;
use crate::against::kafka;
use crate::load::{Target, Times, latency, one_by_one, read_for};
use crate::timing::Timing;

/// Two brokers, which are killed when it is dropped.
pub struct Mirror {
    acme: String,
    globex: String,
    _brokers: [(Running, TempDir); 2],
}

/// A running MirrorMaker, and the name of its copy.
struct Copying {
    topic: String,
    _process: (Running, TempDir),
}

impl Mirror {
    /// Starts the brokers.
    pub fn start() -> Self {
        let address = |name, port| format!("{}:{port}", internet::address(name));
        let [acme, globex] = ["acme", "globex"].map(|name| address(name, 9092));
        let mut brokers =
            ["acme", "globex"].map(|name| kafka::spawn(0, &address(name, 9092), &[address(name, 9093)], Some(name)));
        for (listener, (broker, _)) in [&acme, &globex].into_iter().zip(&mut brokers) {
            eventually("Kafka listens", LIMIT, || {
                broker.expect_running();
                std::net::TcpStream::connect(listener).ok()
            });
        }
        Mirror { acme, globex, _brokers: brokers }
    }

    /// The times of single records until globex's consumer has them.
    pub fn one_by_one(&self, timing: Timing) -> Vec<Times> {
        let target = self.topic("single");
        one_by_one(target, (&self.globex, &self.copy("single").topic), warmed_up(timing)).1
    }

    /// The same at a thousand records a second.
    pub fn stream(&self, timing: Timing) -> Times {
        let target = self.topic("stream");
        latency(target, (&self.globex, &self.copy("stream").topic), warmed_up(timing)).1
    }

    /// MB/s from the first record at globex's consumer to the last, or until the limit. MirrorMaker's start is not counted.
    pub fn backlog(&self, topic: &str, megabytes: usize, limit: Duration) -> f64 {
        self.topic(topic);
        let records = fill_backlog(&self.acme, topic, megabytes);
        let (read, took) = read_for(&self.globex, &self.copy(topic).topic, records, limit);
        (read * RECORD_BYTES) as f64 / 1e6 / took.as_secs_f64()
    }

    fn topic<'t>(&'t self, topic: &'t str) -> Target<'t> {
        create_topic(&self.acme, topic, 1, &[]).expect("a new topic");
        produce(&self.acme, topic, &[], &[Record::default()]);
        Target { broker: &self.acme, pids: &[], topic, partitions: 1 }
    }

    /// Starts a MirrorMaker for one topic. The source is named after the topic, so that no two share their state.
    fn copy(&self, topic: &str) -> Copying {
        let Mirror { acme, globex, .. } = self;
        let mut settings = format!(
            "clusters={topic},globex
{topic}.bootstrap.servers={acme}
globex.bootstrap.servers={globex}
{topic}->globex.enabled=true
topics={topic}
replication.factor=1
# These two only shorten the start.
emit.heartbeats.enabled=false
globex.plugin.discovery=service_load
"
        );
        for internal in ["checkpoints.topic", "heartbeats.topic", "offset-syncs.topic"] {
            settings += &format!("{internal}.replication.factor=1\n");
        }
        for storage in ["offset", "status", "config"] {
            settings += &format!("{storage}.storage.replication.factor=1\n");
        }
        let directory = TempDir::with_prefix("waybill-bench-mirror-").expect("a temporary directory");
        let file = directory.path().join("mm2.properties");
        fs::write(&file, settings).expect("a file of ours");
        let mut command = java::command_on(Some("globex"), &java::PERFORMANCE);
        // The heap of `connect-mirror-maker.sh`.
        command.args(["-Xms256M", "-Xmx2G", "org.apache.kafka.connect.mirror.MirrorMaker"]).arg(file);
        let (mut process, copy) = (java::spawn(&mut command), format!("{topic}.{topic}"));
        eventually("MirrorMaker creates its topic", 2 * LIMIT, || {
            process.expect_running();
            std::thread::sleep(Duration::from_millis(200));
            topics(globex).contains_key(&copy).then_some(())
        });
        Copying { topic: copy, _process: (process, directory) }
    }
}

/// Java compiles while it runs.
fn warmed_up(timing: Timing) -> Timing {
    Timing { warm_up: 3 * timing.warm_up, ..timing }
}
