//! This benchmark measures how long a node takes to start again, and how much memory it has then, by what it has kept.

use std::fmt;
use std::time::{Duration, Instant};

use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::process::resident_bytes;

use crate::load::fill;

/// Each start is repeated so often; the median counts.
const REPETITIONS: usize = 3;
/// A value in a large batch, and one that is a batch of its own.
const LARGE_VALUE_BYTES: usize = 10_000;
const SMALL_VALUE_BYTES: usize = 100;
const TOPIC: &str = "history";
/// How long a node rests before its memory is looked at.
const REST: Duration = Duration::from_secs(3);

/// What a node has kept when it starts.
#[derive(Clone, Copy, Debug)]
pub struct History {
    /// Gigabytes in batches of about 1 MB.
    pub gigabytes: usize,
    /// Batches of a single record.
    pub batches: usize,
}

impl History {
    /// `GIGABYTES:BATCHES,...`, each at least as much as the one before.
    pub fn parse_all(text: &str) -> Result<Vec<Self>, String> {
        let parse = |part: &str| {
            let (gigabytes, batches) = part.split_once(':')?;
            Some(History { gigabytes: gigabytes.parse().ok()?, batches: batches.parse().ok()? })
        };
        let histories: Option<Vec<_>> = text.split(',').map(parse).collect();
        let grow = |pair: &[History]| pair[0].gigabytes <= pair[1].gigabytes && pair[0].batches <= pair[1].batches;
        let histories = histories.filter(|histories| histories.windows(2).all(grow));
        histories.ok_or_else(|| "write gigabytes and small batches, growing, like 0:0,1:100000".into())
    }
}

/// A start, and what the node had kept.
pub struct Start {
    history: History,
    seconds: f64,
    resident_mb: f64,
}

/// All of them, as a table.
pub struct Starts(Vec<Start>);

/// Four organisations with a process each: the one whose producers send is started again.
pub fn measure(histories: &[History]) -> Starts {
    let organisations = Organisations::new();
    let mut nodes = organisations.start();
    let acme = organisations.kafka("acme");
    create_topic(&acme, TOPIC, 1, &[]).expect("a topic");
    let mut kept = History { gigabytes: 0, batches: 0 };
    let mut starts = Vec::new();
    for history in histories {
        let large = (history.gigabytes - kept.gigabytes) * 1_000_000_000 / LARGE_VALUE_BYTES;
        fill(&acme, TOPIC, large, LARGE_VALUE_BYTES, &[("batch.size", "1000000"), ("linger.ms", "50")]);
        let small = history.batches - kept.batches;
        fill(&acme, TOPIC, small, SMALL_VALUE_BYTES, &[("batch.num.messages", "1"), ("linger.ms", "0")]);
        kept = *history;
        let mut repeated: Vec<_> = (0..REPETITIONS).map(|_| start(&organisations, &mut nodes, kept)).collect();
        repeated.sort_by(|left, right| left.seconds.total_cmp(&right.seconds));
        let median = repeated.swap_remove(REPETITIONS / 2);
        eprintln!("{median}");
        starts.push(median);
    }
    nodes.into_iter().for_each(Process::terminate);
    Starts(starts)
}

fn start(organisations: &Organisations, nodes: &mut Vec<Process>, history: History) -> Start {
    take(nodes, "acme").terminate();
    let started = Instant::now();
    let node = organisations.spawn("acme");
    node.wait_until_ready();
    let seconds = started.elapsed().as_secs_f64();
    std::thread::sleep(REST);
    let resident_mb = resident_bytes(node.pid()) as f64 / 1e6;
    nodes.push(node);
    Start { history, seconds, resident_mb }
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Start { history: History { gigabytes, batches }, seconds, resident_mb } = self;
        write!(f, "{gigabytes:>6} {batches:>14} {seconds:>14.1} {resident_mb:>8.0}")
    }
}

impl fmt::Display for Starts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>6} {:>14} {:>14} {:>8}", "GB", "small batches", "seconds", "RSS MB")?;
        self.0.iter().try_for_each(|start| write!(f, "\n{start}"))
    }
}
