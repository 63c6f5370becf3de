//! This module runs Apache Kafka for the comparison, with KRaft on loopback. Each broker is a controller too, and every
//! partition is on all brokers.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use tempfile::TempDir;
use waybill_compat_tests::client::JAVA_OPTIONS;
use waybill_compat_tests::command;
use waybill_compat_tests::harness::BackgroundProcess;
use waybill_compat_tests::librdkafka::config;
use waybill_compat_tests::organisations::free_port;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::java;
use super::system::System;

/// `KAFKA_HEAP_OPTS` of `kafka-server-start.sh`.
const HEAP: [&str; 2] = ["-Xmx1G", "-Xms1G"];
/// Any 16 bytes in Base64.
const CLUSTER_ID: &str = "d2F5YmlsbC1iZW5jaC0wMQ";

/// When a broker writes its log to the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Flush {
    /// Kafka's default: when the operating system does.
    Later,
    /// `flush.messages=1`: before it acknowledges, as Waybill does.
    EachBatch,
}

/// A cluster.
pub struct Kafka {
    size: usize,
    flush: Flush,
    bootstrap: String,
    /// Each is killed before its directory is removed.
    brokers: Vec<(BackgroundProcess, TempDir)>,
}

impl Kafka {
    /// One of so many brokers that is not started yet.
    pub fn new(size: usize, flush: Flush) -> Self {
        Self { size, flush, bootstrap: String::new(), brokers: Vec::new() }
    }
}

impl System for Kafka {
    fn name(&self) -> String {
        format!("kafka-{}{}", self.size, if self.flush == Flush::EachBatch { "-sync" } else { "" })
    }

    fn start(&mut self) {
        let free = |_| format!("127.0.0.1:{}", free_port());
        let addresses: Vec<_> = (0..2 * self.size).map(free).collect();
        let (listeners, controllers) = addresses.split_at(self.size);
        self.bootstrap = listeners.join(",");
        let settings = if self.flush == Flush::EachBatch { "log.flush.interval.messages=1" } else { "" };
        let spawn = |(id, listener): (usize, &String)| spawn(id, listener, controllers, None, settings);
        self.brokers = listeners.iter().enumerate().map(spawn).collect();
        for listener in listeners {
            let client: BaseConsumer = config(listener, &[]).create().expect("a consumer's configuration");
            eventually("Kafka's brokers know each other", LIMIT, || {
                self.brokers.iter_mut().for_each(|(broker, _)| broker.expect_running());
                client
                    .fetch_metadata(None, Duration::from_secs(1))
                    .ok()
                    .filter(|known| known.brokers().len() == self.size)
            });
        }
    }

    fn stop(&mut self) {
        self.brokers.clear();
    }

    fn pids(&self) -> Vec<u32> {
        self.brokers.iter().map(|(broker, _)| broker.pid()).collect()
    }

    fn sender(&self) -> &str {
        &self.bootstrap
    }

    fn compiles_while_running(&self) -> bool {
        true
    }
}

/// Starts one broker without any data, on an organisation's machine if one is named. `settings` are further lines of
/// its file.
pub fn spawn(
    id: usize,
    listener: &str,
    controllers: &[String],
    machine: Option<&str>,
    settings: &str,
) -> (BackgroundProcess, TempDir) {
    let directory = TempDir::with_prefix("waybill-bench-kafka-").expect("a temporary directory");
    let file = directory.path().join("server.properties");
    fs::write(&file, properties(id, listener, controllers, &directory.path().join("data")) + settings)
        .expect("a file of ours");
    let mut format = java::command(&JAVA_OPTIONS);
    format.args(["kafka.tools.StorageTool", "format", "--cluster-id", CLUSTER_ID, "--config"]).arg(&file);
    command::run(&mut format, b"", LIMIT).expect_success("formatting Kafka's storage");
    (java::spawn(java::command_on(machine, &java::PERFORMANCE).args(HEAP).arg("kafka.Kafka").arg(file)), directory)
}

fn properties(id: usize, listener: &str, controllers: &[String], data: &Path) -> String {
    let voters: Vec<_> = controllers.iter().enumerate().map(|(id, address)| format!("{id}@{address}")).collect();
    let voters = voters.join(",");
    let controller = &controllers[id];
    let data = data.display();
    let replicas = controllers.len();
    let in_sync = controllers.len().min(2);
    format!(
        "process.roles=broker,controller
node.id={id}
controller.quorum.voters={voters}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{listener},CONTROLLER://{controller}
log.dirs={data}
default.replication.factor={replicas}
min.insync.replicas={in_sync}
auto.create.topics.enable=false
offsets.topic.replication.factor={replicas}
# No group commits here, and idle partitions would only make the followers' fetches dearer.
offsets.topic.num.partitions=1
share.coordinator.state.topic.num.partitions=1
share.coordinator.state.topic.replication.factor={replicas}
share.coordinator.state.topic.min.isr={in_sync}
# Deleted topics go at once: the kernel would write them to the disk during another system's turn.
log.initial.task.delay.ms=1000
log.segment.delete.delay.ms=100
"
    )
}
