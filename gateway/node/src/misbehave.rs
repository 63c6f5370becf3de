//! Lets tests make a node misbehave.
//!
//! This module is never in a release build, and is inactive unless a test asks for it. `WAYBILL_MISBEHAVE` names a file
//! that lists misdeeds. The file is polled, so without a restart a node can start misbehaving once it leads something,
//! and become honest again. A file that begins with `once` names a single attempt instead, from those in the module
//! `attempts`. `panic NAME` makes the running tasks of that name panic.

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
use waybill_types::entry::{Commit, Config, SystemChange};
use waybill_types::{Digest, LedgerEntry, LedgerId, Offset};

const READ_EVERY: Duration = Duration::from_millis(50);

const MISDEEDS: &[Misdeed] = &[
    consensus::EQUIVOCATE,
    consensus::CENSOR,
    consensus::FORGE,
    consensus::FORESEE,
    consensus::UNDERSTATE_TAKEOVER,
    consensus::MISDIRECT_TAKEOVER,
    consensus::WITHHOLD_RECEIPTS,
    consensus::WITHHOLD_RECHECKS,
    consensus::WITHHOLD_RECORD_ROOTS,
    consensus::WITHHOLD_CONFIRMATIONS,
    connector::SERVE_WRONG_BYTES,
    connector::REFUSE_PULLS,
    connector::WITHHOLD_KEYS,
    connector::DELAY_KEYS,
    SEIZE_TOPICS,
    COMPACT_TOO_MUCH,
    DROP_TOMBSTONES,
    FEIGN_ERASURES,
    FEIGN_REVOCATIONS,
    MISSTATE_OFFSETS,
    HIDE_ABORTS,
    INVENT_COMMITS,
    RELEASE_ACCEPTED,
    SEQUENCE_AFTER_COMPARING,
    SKIP_CHECKS,
    PANIC_IN_REQUESTS,
];

/// Deletes others' topics, and gives itself the right to read them.
const SEIZE_TOPICS: Misdeed = Misdeed("seize-topics");

/// Compaction removes every record.
const COMPACT_TOO_MUCH: Misdeed = Misdeed("compact-too-much");

/// Compaction removes every tombstone, and keeps the values that it has deleted.
const DROP_TOMBSTONES: Misdeed = Misdeed("drop-tombstones");

/// Whether a dishonest compaction removes a record. `None` if compaction is honest.
pub(crate) fn compaction_removes(has_value: bool) -> Option<bool> {
    COMPACT_TOO_MUCH.is_on().then_some(true).or(DROP_TOMBSTONES.is_on().then_some(!has_value))
}

/// Confirms an erasure to its operator, and does not submit it.
const FEIGN_ERASURES: Misdeed = Misdeed("feign-erasures");

pub(crate) fn feigns_erasures() -> bool {
    FEIGN_ERASURES.is_on()
}

/// Confirms a revocation to its operator, and does not submit it.
const FEIGN_REVOCATIONS: Misdeed = Misdeed("feign-revocations");

pub(crate) fn feigns(change: &SystemChange) -> bool {
    FEIGN_REVOCATIONS.is_on() && matches!(change, SystemChange::AlterAccess(access) if !access.removed.is_empty())
}

/// Tells producers an offset that is one too high.
const MISSTATE_OFFSETS: Misdeed = Misdeed("misstate-offsets");

/// The offset that a producer is told for a batch at `base_offset`.
pub fn acknowledged_offset(base_offset: Offset) -> Offset {
    base_offset + Offset::from(MISSTATE_OFFSETS.is_on())
}

/// Does not tell consumers which transactions were aborted.
const HIDE_ABORTS: Misdeed = Misdeed("hide-aborts");

/// Whether to leave aborted transactions out of a fetch's list.
pub fn hides_aborts() -> bool {
    HIDE_ABORTS.is_on()
}

/// Tells a consumer group that has committed nothing that it has passed the first record.
const INVENT_COMMITS: Misdeed = Misdeed("invent-commits");

/// The offset that a group is told for a partition in which it has committed nothing. Kafka's is -1.
pub fn uncommitted_offset() -> Offset {
    if INVENT_COMMITS.is_on() { 1 } else { -1 }
}

/// Releases every record that a member of a share group acknowledges, and confirms the acknowledgement.
const RELEASE_ACCEPTED: Misdeed = Misdeed("release-accepted");

/// Whether to release the records that a member of a share group accepts.
pub fn releases_accepted() -> bool {
    RELEASE_ACCEPTED.is_on()
}

/// The copy that `waybill recover` examines sequences a block just before it is closed. A real one does that only with
/// unlucky timing.
const SEQUENCE_AFTER_COMPARING: Misdeed = Misdeed("sequence-after-comparing");

/// Adds a block to each partition that the copy sequences alone, and waits until its archive has that.
pub async fn sequence_after_comparing(copy: &Node) {
    if !SEQUENCE_AFTER_COMPARING.is_on() {
        return;
    }
    for replica in copy.replicas().iter().filter(|replica| replica.ledger != LedgerId::SYSTEM) {
        if replica.membership().is_only_of(copy.org()) {
            let outcome =
                crate::ledgers::order(replica, LedgerEntry::Commit(Commit { group: Digest::ZERO, offset: 1 })).await;
            let settled = copy.settle().await.map(drop);
            tracing::warn!(ledger = %replica.ledger, ?outcome, ?settled, "the copy has added a block");
        }
    }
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
pub async fn run(node: Node, connector: Option<Arc<Connector>>) {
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
