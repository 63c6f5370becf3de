//! Misbehaviour that tests can switch on. Never in a release build, and inactive unless a test asks for it.
//!
//! `WAYBILL_MISBEHAVE` names a file that lists misdeeds. The file is polled, so a node can start misbehaving once it
//! leads something, and become honest again, without a restart. A file that begins with `once` names a single attempt
//! instead: the module `attempts` lists them. `panic NAME` makes the running tasks of that name panic.

#[cfg(not(debug_assertions))]
compile_error!("the feature `misbehave` is for tests, without `--release`");

mod attempts;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use waybill_connector::{Connector, misbehave as connector};
use waybill_consensus::misbehave as consensus;
use waybill_consensus::node::Node;
use waybill_types::entry::{Config, SystemChange};
use waybill_types::{LedgerEntry, LedgerId};

const VARIABLE: &str = "WAYBILL_MISBEHAVE";
const READ_EVERY: Duration = Duration::from_millis(50);

/// The misdeeds, by name.
const MISDEEDS: &[(&str, &AtomicBool)] = &[
    ("equivocate", &consensus::EQUIVOCATE),
    ("censor", &consensus::CENSOR),
    ("forge", &consensus::FORGE),
    ("foresee", &consensus::FORESEE),
    ("serve-wrong-bytes", &connector::SERVE_WRONG_BYTES),
    ("refuse-pulls", &connector::REFUSE_PULLS),
    ("withhold-keys", &connector::WITHHOLD_KEYS),
    ("delay-keys", &connector::DELAY_KEYS),
    ("seize-topics", &SEIZE_TOPICS),
    ("compact-too-much", &COMPACT_TOO_MUCH),
    ("skip-checks", &SKIP_CHECKS),
    ("panic-in-requests", &PANIC_IN_REQUESTS),
];

/// Deletes others' topics, and gives itself the right to read them.
static SEIZE_TOPICS: AtomicBool = AtomicBool::new(false);

/// Compaction removes every record.
static COMPACT_TOO_MUCH: AtomicBool = AtomicBool::new(false);

pub(crate) fn compacts_too_much() -> bool {
    COMPACT_TOO_MUCH.load(Ordering::Relaxed)
}

/// Declares that batches have passed `transform` and `check`, and runs neither.
static SKIP_CHECKS: AtomicBool = AtomicBool::new(false);

pub(crate) fn skips_checks() -> bool {
    SKIP_CHECKS.load(Ordering::Relaxed)
}

/// A Kafka request with the correlation id 666 panics.
static PANIC_IN_REQUESTS: AtomicBool = AtomicBool::new(false);

pub fn handle_request(correlation_id: i32) {
    assert!(correlation_id != 666 || !PANIC_IN_REQUESTS.load(Ordering::Relaxed), "a test has asked for this panic");
}

/// Does what the file says, until the node stops.
pub async fn follow(node: Node, connector: Option<Arc<Connector>>) {
    tracing::warn!("this build is for tests: it lies and cheats when {VARIABLE} tells it to");
    let Some(file) = std::env::var_os(VARIABLE).map(PathBuf::from) else { return };
    obey(&node, connector, &file).await;
}

async fn obey(node: &Node, connector: Option<Arc<Connector>>, file: &Path) {
    let mut last = String::new();
    loop {
        // The file may not exist yet.
        let told = tokio::fs::read_to_string(file).await.unwrap_or_default();
        if told != last {
            tracing::error!(misdeeds = told, "THIS NODE MISBEHAVES from now on as it is told");
            match (told.split_once(' '), &connector) {
                (Some(("once", attempt)), Some(connector)) => attempts::make(node, connector, attempt).await,
                (Some(("panic", task)), _) => waybill_tasks::misbehave::panic_in(task.trim()),
                _ => begin(&told),
            }
            last = told;
        }
        if SEIZE_TOPICS.load(Ordering::Relaxed) {
            seize_topics(node).await;
        }
        tokio::time::sleep(READ_EVERY).await;
    }
}

fn begin(told: &str) {
    let unknown = told.split_whitespace().find(|name| !MISDEEDS.iter().any(|(known, _)| known == name));
    if let Some(unknown) = unknown {
        tracing::error!(unknown, "there is no such misdeed");
    }
    for (name, switch) in MISDEEDS {
        switch.store(told.split_whitespace().any(|told| told == *name), Ordering::Relaxed);
    }
}

async fn seize_topics(node: &Node) {
    let mut changes = Vec::new();
    for topic in node.global().system().topics().filter(|topic| topic.owner != *node.org()) {
        changes.push((LedgerId::SYSTEM, LedgerEntry::System(SystemChange::DeleteTopic(topic.id))));
        for ledger in topic.ledgers() {
            let Some(config) = node.replica(ledger).and_then(|replica| replica.reader.config()) else { continue };
            let ours =
                Config { version: config.version + 1, readers: vec![node.org().clone()], ..Config::clone(&config) };
            changes.push((ledger, LedgerEntry::Config(ours)));
        }
    }
    for (ledger, change) in changes {
        let Some(Ok(executed)) = node.replica(ledger).map(|replica| replica.submit(change)) else { continue };
        if let Ok(executed) = executed.await {
            tracing::warn!(%ledger, outcome = ?executed.outcome, "this node has altered a configuration that is not its own");
            metrics::counter!("waybill_misdeeds_total", "kind" => "seize-topics").increment(1);
        }
    }
}
