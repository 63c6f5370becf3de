//! This module defines the workloads in which the systems are compared. Every producer asks for `acks=all`, and records
//! have 1 KiB unless a name says otherwise.

use super::setup::Setup;
use crate::options::Options;
use crate::scenarios::Production;

/// What is done in a turn.
#[derive(Clone, Copy)]
pub enum Work {
    /// Throughput of Kafka's ProducerPerformance.
    Java,
    /// Throughput of librdkafka to one partition.
    Produce(&'static Production),
    /// The same as far as a consumer has read it: at the partner, or at Kafka.
    Exchange(&'static Production),
    /// Time to the acknowledgement, at so many records a second.
    Latency(u32),
    /// Throughput of a consumer at the sender, and of one at the partner after its connector has pulled the topic.
    Consume(&'static Production),
    /// Throughput of so many of Java's share consumers on such a backlog: at the partner, or at Kafka.
    Share(&'static Production, usize),
    /// Throughput of a deep queue of 16 KiB batches to so many partitions. Also the view changes from the topic's
    /// creation on, and the replicas' resident memory, which includes what earlier workloads have left.
    Partitions(i32),
    /// Processor time of all brokers for a batch of one record, at so many a second. What they take when idle is
    /// included.
    Cpu(u32),
    /// Bytes on a witness's disk for a batch of one record, at so many a second: see [`super::disk`].
    Disk(u32),
    /// Time to the answer of one CreateTopics for so many topics.
    CreateTopics(usize),
    /// Processor time of all brokers with so many thousand partitions that have never had a record.
    Idle(usize),
}

impl Work {
    /// Whether the partner may read its topics. Its connector then pulls each batch, with or without a consumer.
    pub fn is_shared(self) -> bool {
        matches!(self, Work::Exchange(_)) || self.has_backlog()
    }

    /// Whether it reads one topic in all its turns.
    pub fn has_backlog(self) -> bool {
        matches!(self, Work::Consume(_) | Work::Share(..))
    }
}

/// A work with its name.
pub struct Workload {
    /// Its name in the results and for `--only`.
    pub name: &'static str,
    /// What is done.
    pub work: Work,
    /// Where it is measured.
    pub setups: Vec<Setup>,
}

/// The production with the batches of Java's default, and as many requests in flight as a broker takes.
pub const DEEP_QUEUE: &str = "produce-1KiB-16KiB";
const FIVE_REQUESTS: &str = "produce-1KiB-16KiB-five-requests";

/// Those that the options ask for. `--only` also reaches the workloads and setups that are left out by default.
pub fn chosen(options: &Options) -> Result<Vec<Workload>, String> {
    let mut workloads = all();
    let names: Vec<_> = workloads.iter().map(|workload| workload.name).collect();
    if let Some(word) = options.only.iter().find(|word| !names.iter().any(|name| name.contains(*word))) {
        return Err(format!("no workload has `{word}` in its name:\n  {}", names.join("\n  ")));
    }
    for Workload { name, work, setups } in &mut workloads {
        if !options.only.is_empty() {
            *setups = if matches!(work, Work::Disk(_)) { vec![Setup::Network] } else { Setup::ALL.into() };
        }
        setups.retain(|setup| options.wants(name) && (options.setups.is_empty() || options.setups.contains(setup)));
    }
    Ok(workloads)
}

/// What a JVM does before anything is measured. It takes many requests to make its code hot.
pub fn warm_up() -> Work {
    Work::Exchange(Production::named(FIVE_REQUESTS))
}

/// In the order of the results. Those that may leave a system larger or busier come last.
pub fn all() -> Vec<Workload> {
    let [five, deep, large, tiny, idempotent] =
        [FIVE_REQUESTS, DEEP_QUEUE, "produce-1KiB-1MB", "produce-100B-1MB", "produce-1KiB-1MB-idempotent"]
            .map(Production::named);
    let each = &Setup::ALL[..];
    let replicated = &Setup::ALL[1..];
    let network = &[Setup::Network][..];
    let table = [
        ("16KiB-five-requests", Work::Produce(five), each),
        ("java-defaults", Work::Java, each),
        ("latency-100/s", Work::Latency(100), each),
        ("latency-1000/s", Work::Latency(1_000), replicated),
        ("1MB-plain", Work::Produce(large), each),
        ("1MB-idempotent", Work::Produce(idempotent), each),
        ("1MB-100B-records", Work::Produce(tiny), network),
        ("1MB-read-plain", Work::Exchange(large), network),
        ("1MB-read-idempotent", Work::Exchange(idempotent), network),
        ("1MB-read-100B-records", Work::Exchange(tiny), network),
        ("16KiB-read-five-requests", Work::Exchange(five), each),
        ("backlog-1MB", Work::Consume(large), each),
        ("backlog-16KiB", Work::Consume(deep), each),
        ("16KiB-deep-queue", Work::Partitions(1), each),
        ("eight-workers", Work::Share(deep, 8), &[]),
        ("cpu-200/s", Work::Cpu(200), &[]),
        ("cpu-2000/s", Work::Cpu(2_000), &[]),
        ("disk-200/s", Work::Disk(200), &[]),
        ("disk-2000/s", Work::Disk(2_000), &[]),
        ("10-partitions", Work::Partitions(10), &[]),
        ("100-partitions", Work::Partitions(100), &[]),
        ("1000-partitions", Work::Partitions(1_000), each),
        ("create-400-topics", Work::CreateTopics(400), &[]),
        ("idle-10000", Work::Idle(10), &[]),
    ];
    table.map(|(name, work, setups)| Workload { name, work, setups: setups.into() }).into()
}
