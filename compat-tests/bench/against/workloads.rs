//! What the systems are compared in. Every producer asks for `acks=all`.
//!
//! In `waybill dev` the partner may read a new topic, and then its connector pulls each batch at once, with or without a consumer.
//! Workloads named `-prefetched` have such topics; those of `-private` ones are shared with nobody. For Kafka both are the same.

use crate::options::Options;
use crate::scenarios::Production;

/// What is done in a turn.
#[derive(Clone, Copy)]
pub enum Work {
    /// Throughput of Kafka's ProducerPerformance.
    Java,
    /// Throughput of librdkafka to one partition.
    Produce(&'static Production),
    /// Time to the acknowledgement, at so many records a second.
    Latency(u32),
    /// Throughput of a consumer at the sender, and of one at the partner after its connector has pulled the topic.
    Consume,
    /// Processor time of all brokers for a batch of one record, at so many a second. What they take when idle is included.
    Cpu(u32),
    /// Resident memory of all brokers after small batches at full speed, and after the workloads before this one.
    Memory,
    /// Bytes on a witness's disk for a batch of one record, at so many a second: see [`super::disk`].
    Disk(u32),
    /// Throughput of 16 KiB batches to so many partitions, and the view changes from the topic's creation on.
    Partitions(i32),
    /// Time to the answer of one CreateTopics for so many topics.
    CreateTopics(usize),
    /// Processor time of all brokers with so many thousand partitions that have never had a record.
    Idle(usize),
}

/// A work with its name.
pub struct Workload {
    /// Its name in the results and for `--only`.
    pub name: String,
    /// What is done.
    pub work: Work,
    /// Whether the partner may read its topics.
    pub prefetched: bool,
}

/// The production with the batches of Java's default.
pub const SMALL_BATCHES: &str = "produce-1KiB-16KiB";
const LARGE_BATCHES: &str = "produce-1KiB-1MB";

/// The workloads of the short form.
const SHORT: [&str; 13] = [
    "java-defaults-private",
    "produce-1KiB-16KiB-private",
    "produce-1KiB-16KiB-prefetched",
    "produce-1KiB-1MB-private",
    "produce-100B-1MB-private",
    "produce-1KiB-1MB-idempotent-private",
    "latency-100/s-private",
    "latency-1000/s-private",
    "cpu-200/s-private",
    "cpu-2000/s-private",
    "consume-prefetched",
    "memory-prefetched",
    "disk-2000/s-prefetched",
];

/// Those that the options ask for.
pub fn chosen(options: &Options) -> Result<Vec<Workload>, String> {
    let is_short = options.short && options.only.is_empty();
    let is_wanted = |name: &str| if is_short { SHORT.contains(&name) } else { options.wants(name) };
    let mut workloads = all();
    let names: Vec<_> = workloads.iter().map(|workload| workload.name.as_str()).collect();
    if let Some(word) = options.only.iter().find(|word| !names.iter().any(|name| name.contains(*word))) {
        return Err(format!("no workload has `{word}` in its name:\n  {}", names.join("\n  ")));
    }
    workloads.retain(|workload| is_wanted(&workload.name));
    Ok(workloads)
}

/// What a JVM does before it is measured, with the seconds of the short form. Most are for many requests: calls make code hot.
pub fn warm_up() -> [(Workload, u64); 4] {
    let works = [
        (Work::Consume, 1),
        (produce("produce-1KiB-16KiB-idempotent"), 6),
        (produce(SMALL_BATCHES), 12),
        (Work::Latency(2_000), 6),
    ];
    works.map(|(work, seconds)| (private(work), seconds))
}

/// Those that may leave a system larger or busier come last.
fn all() -> Vec<Workload> {
    let mut both = vec![Work::Java];
    both.extend([SMALL_BATCHES, LARGE_BATCHES, "produce-100B-1MB", "produce-1KiB-1MB-idempotent"].map(produce));
    both.extend([Work::Latency(100), Work::Latency(1_000), Work::Cpu(200), Work::Cpu(2_000)]);
    let mut all: Vec<_> = both.into_iter().flat_map(either).collect();
    all.extend([Work::Consume, Work::Memory, Work::Disk(200), Work::Disk(2_000)].map(prefetched));
    all.extend([1, 10, 100, 1_000].map(Work::Partitions).into_iter().flat_map(either));
    all.extend([Work::CreateTopics(400), Work::Idle(10)].map(private));
    all
}

fn produce(name: &str) -> Work {
    Work::Produce(Production::named(name))
}

fn either(work: Work) -> [Workload; 2] {
    [private(work), prefetched(work)]
}

fn private(work: Work) -> Workload {
    Workload { name: format!("{}-private", name(work)), work, prefetched: false }
}

fn prefetched(work: Work) -> Workload {
    Workload { name: format!("{}-prefetched", name(work)), work, prefetched: true }
}

fn name(work: Work) -> String {
    match work {
        Work::Java => "java-defaults".into(),
        Work::Produce(production) => production.name.into(),
        Work::Latency(per_second) => format!("latency-{per_second}/s"),
        Work::Consume => "consume".into(),
        Work::Cpu(per_second) => format!("cpu-{per_second}/s"),
        Work::Memory => "memory".into(),
        Work::Disk(per_second) => format!("disk-{per_second}/s"),
        Work::Partitions(count) => format!("partitions-{count}"),
        Work::CreateTopics(count) => format!("create-topics-{count}"),
        Work::Idle(thousands) => format!("idle-{thousands}000"),
    }
}
