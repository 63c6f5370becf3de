//! Misbehaviour that tests can switch on. Never in a release build, and inactive unless a test asks for it.
//!
//! `WAYBILL_MISBEHAVE` names a file that lists misdeeds. The file is polled, so a node can start misbehaving once it
//! leads something, and become honest again, without a restart. A file that begins with `once` names a single attempt
//! instead: the module `attempts` lists them. `panic NAME` makes the running tasks of that name panic.

#[cfg(not(debug_assertions))]
compile_error!("the feature `misbehave` is for tests, without `--release`");

mod attempts;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use waybill_connector::{Connector, misbehave as connector};
use waybill_consensus::misbehave as consensus;
use waybill_consensus::node::Node;
use waybill_tasks::misbehave::{Misdeed, VARIABLE, instructions_file};
use waybill_types::entry::{Config, SystemChange};
use waybill_types::{LedgerEntry, LedgerId};

const READ_EVERY: Duration = Duration::from_millis(50);

const MISDEEDS: &[Misdeed] = &[
    consensus::EQUIVOCATE,
    consensus::CENSOR,
    consensus::FORGE,
    consensus::FORESEE,
    consensus::UNDERSTATE_TAKEOVER,
    consensus::MISDIRECT_TAKEOVER,
    connector::SERVE_WRONG_BYTES,
    connector::REFUSE_PULLS,
    connector::WITHHOLD_KEYS,
    connector::DELAY_KEYS,
    SEIZE_TOPICS,
    COMPACT_TOO_MUCH,
    SKIP_CHECKS,
    PANIC_IN_REQUESTS,
];

/// Deletes others' topics, and gives itself the right to read them.
const SEIZE_TOPICS: Misdeed = Misdeed("seize-topics");

/// Compaction removes every record.
const COMPACT_TOO_MUCH: Misdeed = Misdeed("compact-too-much");

pub(crate) fn compacts_too_much() -> bool {
    COMPACT_TOO_MUCH.is_on()
}

/// Declares that batches have passed `transform` and `check`, and runs neither.
const SKIP_CHECKS: Misdeed = Misdeed("skip-checks");

pub(crate) fn skips_checks() -> bool {
    SKIP_CHECKS.is_on()
}

/// A Kafka request with the correlation id 666 panics.
const PANIC_IN_REQUESTS: Misdeed = Misdeed("panic-in-requests");

pub fn handle_request(correlation_id: i32) {
    assert!(correlation_id != 666 || !PANIC_IN_REQUESTS.is_on(), "a test has asked for this panic");
}

/// Does what the file says, until the node stops.
pub async fn follow(node: Node, connector: Option<Arc<Connector>>) {
    tracing::warn!("this build is for tests: it lies and cheats when {VARIABLE} tells it to");
    let Some(file) = instructions_file() else { return };
    obey(&node, connector, &file).await;
}

async fn obey(node: &Node, connector: Option<Arc<Connector>>, file: &Path) {
    let mut last = String::new();
    loop {
        // The file may not exist yet.
        let told = std::fs::read_to_string(file).unwrap_or_default();
        if told != last {
            tracing::error!(misdeeds = told, "THIS NODE MISBEHAVES from now on as it is told");
            match (told.split_once(' '), &connector) {
                (Some(("once", attempt)), Some(connector)) => attempts::make(node, connector, attempt).await,
                (Some(("panic", task)), _) => waybill_tasks::misbehave::panic_in(task.trim()),
                _ => begin(&told),
            }
            last = told;
        }
        if SEIZE_TOPICS.is_on() {
            seize_topics(node).await;
        }
        tokio::time::sleep(READ_EVERY).await;
    }
}

fn begin(told: &str) {
    let unknown = told.split_whitespace().find(|name| !MISDEEDS.iter().any(|known| known.0 == *name));
    if let Some(unknown) = unknown {
        tracing::error!(unknown, "there is no such misdeed");
    }
    for misdeed in MISDEEDS {
        misdeed.switch(told.split_whitespace().any(|name| name == misdeed.0));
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
            SEIZE_TOPICS.count();
        }
    }
}
