//! Enforces `retention.ms` and `retention.bytes` by sequencing a new log start on each partition's ledger.
//!
//! One of the owner's nodes normally submits the entry. If a deletion is an hour overdue, any other node may submit it.

use crate::policy::sparing::is_spared;
use crate::registry::decisions::knows_own_decisions;
use futures_util::stream::{self, StreamExt};
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior};
use waybill_consensus::node::{Node, Selection};
use waybill_consensus::replica::{ReplicaHandle, SubmitError};
use waybill_ledger::state_machine::Settings;
use waybill_protocol::error::{Failure, Refusal};
use waybill_tasks::blocking;
use waybill_types::entry::Advance;
use waybill_types::entry::ApplyRetention;
use waybill_types::{LedgerEntry, Offset, Outcome, Rejection, Rules};

/// Partitions truncated concurrently, so that an unresponsive cluster does not hold up the rest.
const AT_ONCE: usize = 256;
/// How long one deletion may take. The next check retries it.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Looks after all partitions of this node, until it stops.
pub async fn run(node: Node, check_every: Duration) {
    let mut checks = tokio::time::interval(check_every);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut with_records = Selection::new(&node, |_, replica| !replica.reader.is_empty());
    node.time().first_look().await;
    loop {
        checks.tick().await;
        let now_ms = node.time().removal_ms();
        let due_among = |replicas| {
            let node = node.clone();
            blocking(move || all_due(&node, replicas, now_ms, check_every))
        };
        let due = due_among(with_records.replicas()).await;
        if due.is_empty() || !knows_own_decisions(&node).await {
            continue;
        }
        // A newer policy may have arrived meanwhile.
        stream::iter(due_among(due.into_iter().map(|(replica, _)| replica).collect()).await)
            .for_each_concurrent(AT_ONCE, |(replica, log_start)| shorten(replica, log_start, now_ms))
            .await;
    }
}

/// Returns the partitions whose log start is due to move, each with its new log start. This blocks, since it reads the
/// ledgers' databases.
fn all_due(
    node: &Node,
    replicas: Vec<ReplicaHandle>,
    now_ms: u64,
    check_every: Duration,
) -> Vec<(ReplicaHandle, Offset)> {
    let due = |replica: ReplicaHandle| due(node, &replica, now_ms, check_every).map(|log_start| (replica, log_start));
    replicas.into_iter().filter_map(due).collect()
}

/// A partition's new log start, if retention moves it forward.
fn due(node: &Node, replica: &ReplicaHandle, now_ms: u64, check_every: Duration) -> Option<Offset> {
    let reader = &replica.reader;
    // Topics of files are skipped: files expire whole, and that needs their catalogue.
    let config = reader.config().filter(|config| !config.has_files)?;
    let system = node.global().system();
    let own_topic = system.topic(replica.ledger.topic).filter(|topic| topic.owner == *node.org());
    if own_topic.is_some_and(|topic| is_spared(&system, topic)) {
        return None;
    }
    if config.owner == *node.org() && node.looks_after(replica.ledger) {
        // The state machine's configuration lacks `retention.bytes` of a compacted topic.
        let retention = Settings::parse(&own_topic?.policy.settings).ok()?.retention?;
        let log_start = reader.log_start_by(retention, now_ms).inspect_err(|error| {
            tracing::error!(parent: &replica.span(), ledger = %replica.ledger, %error, "failed to find the batches that retention should delete");
        });
        return log_start.ok().filter(|log_start| *log_start > reader.log_start_offset());
    }
    // The other nodes wait in turn, so each finds work only if the ones before it did nothing.
    let me = node.id();
    let members = replica.membership();
    let turn = members.members.iter().position(|member| member.node == me)?;
    let waited_ms = check_every.as_millis() as u64 * turn as u64;
    reader.log_start_due(now_ms.saturating_sub(waited_ms))
}

async fn shorten(replica: ReplicaHandle, log_start: Offset, as_of_ms: u64) {
    match delete_before(&replica, log_start, Some(as_of_ms), Instant::now() + TIMEOUT).await {
        Ok(()) => {
            tracing::debug!(ledger = %replica.ledger, log_start, "retention advanced the partition's log start")
        }
        Err(error) => {
            tracing::debug!(ledger = %replica.ledger, log_start, ?error, "failed to advance the partition's log start")
        }
    }
}

/// Sequences the deletion of everything before `log_start`, and waits until our replica has executed it.
///
/// Retention passes `as_of_ms`, the time against which it has judged the batches' age.
pub async fn delete_before(
    replica: &ReplicaHandle,
    log_start: Offset,
    as_of_ms: Option<u64>,
    deadline: Instant,
) -> Result<(), Failure> {
    if !replica.reader.rules().is_some_and(Rules::logs_can_be_cut) {
        let reason = "some nodes of the partition run a release that cannot delete records";
        return Err(Failure::new(Refusal::UnsupportedVersion, reason));
    }
    let advance = match as_of_ms.filter(|_| replica.reader.rules().is_some_and(Rules::retention_is_checked)) {
        Some(as_of_ms) => LedgerEntry::ApplyRetention(ApplyRetention { log_start, as_of_ms }),
        None => LedgerEntry::Advance(Advance { log_start }),
    };
    let outcome = replica.order(advance, deadline).await.map_err(|error| {
        tracing::debug!(ledger = %replica.ledger, log_start, %error, "advancing the log start has no outcome");
        if error == SubmitError::TimedOut { Refusal::RequestTimedOut } else { Refusal::QuorumUnavailable }
    })?;
    match outcome {
        // Another node may already have moved the log start.
        Outcome::Recorded | Outcome::Rejected(Rejection::AlreadyRecorded) => Ok(()),
        Outcome::Rejected(Rejection::NotAuthorised) => Err(Refusal::TopicDenied.into()),
        Outcome::Rejected(Rejection::OffsetOutOfRange) => Err(Refusal::OffsetOutOfRange.into()),
        _ => Err(Refusal::Internal.into()),
    }
}
