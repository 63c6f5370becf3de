//! This module puts consumer groups' commits on the partitions' ledgers as evidence.
//!
//! Commits are batched. Only the newest offset of each group and partition is sent, once the partition's evidence is
//! due.
//!
//! The organisation's own ledger is the source of truth. If a coordinator stops before its commits are on the
//! partitions' ledgers, the next coordinator finds and submits them.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use ring::hmac;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use waybill_consensus::node::Node;
use waybill_consensus::replica::Deferral;
use waybill_node::coordination::CoordinatorState;
use waybill_node::names::events_topic;
use waybill_node::participation;
use waybill_storage::hint::Hint;
use waybill_tasks::{BoxFuture, Tasks, contain_now};
use waybill_types::entry::Commit;
use waybill_types::{Digest, LedgerEntry, LedgerId, Offset, TopicId};

/// How long commits collect before they are submitted.
const LINGER: Duration = Duration::from_millis(100);
/// The limit on pending pairs of group and partition. Commits beyond it are dropped, and found again after a restart.
const PENDING_MAX: usize = 1_000_000;

/// Gathers commits for the ledgers.
#[derive(Default)]
pub struct Commits {
    pending: Mutex<HashMap<(LedgerId, String), Offset>>,
    some: Notify,
}

impl Commits {
    /// Notes that a group has committed `offset`, so that the commit goes on the partition's ledger.
    pub fn passed(&self, group: &str, topic: TopicId, partition: u32, offset: Offset) {
        if topic == events_topic::ID {
            return;
        }
        let key = (LedgerId::new(topic, partition), group.to_string());
        let mut pending = self.pending.lock();
        if pending.len() < PENDING_MAX || pending.contains_key(&key) {
            pending.insert(key, offset);
            self.some.notify_one();
        } else {
            metrics::counter!("waybill_commits_dropped_total").increment(1);
        }
    }

    /// Submits collected commits until the node stops. Group names go on the ledgers as an HMAC under the
    /// organisation's secret, so that partners cannot read them. The secret must exist.
    pub async fn run(
        self: Arc<Self>,
        node: Node,
        mut coordinator_state: watch::Receiver<CoordinatorState>,
        stop: Tasks,
    ) {
        coordinator_state.mark_changed();
        let mut deferred = Deferred::default();
        loop {
            tokio::select! {
                () = self.some.notified() => {}
                Some((ledger, _kept)) = deferred.waits.next() => {
                    let offsets = deferred.offsets.remove(&ledger).unwrap_or_default();
                    offsets.into_iter().for_each(|(group, offset)| self.submit(&node, ledger, &group, offset));
                    continue;
                }
                Ok(()) = coordinator_state.changed() => {
                    if let CoordinatorState::Active(_) = *coordinator_state.borrow_and_update() {
                        // Contain any panic: the scan reads partners' ledgers, which must not be able to end the
                        // process.
                        let _ = contain_now("commits", || self.remember_unledgered(&node));
                    }
                }
                () = stop.stopping() => break,
            }
            tokio::select! {
                () = tokio::time::sleep(LINGER) => {}
                () = stop.stopping() => {}
            }
            let pending = std::mem::take(&mut *self.pending.lock());
            for ((ledger, group), offset) in pending {
                if !deferred.offer(&node, ledger, &group, offset) {
                    self.submit(&node, ledger, &group, offset);
                }
            }
        }
        let mut left = std::mem::take(&mut *self.pending.lock());
        for (ledger, offsets) in deferred.offsets {
            offsets.into_iter().for_each(|(group, offset)| _ = left.entry((ledger, group)).or_insert(offset));
        }
        left.into_iter().for_each(|((ledger, group), offset)| self.submit(&node, ledger, &group, offset));
    }

    fn submit(&self, node: &Node, ledger: LedgerId, group: &str, offset: Offset) {
        let Some(replica) = node.replica(ledger) else { return };
        let again = || {
            self.pending.lock().entry((ledger, group.to_owned())).or_insert(offset);
            self.some.notify_one();
        };
        // Another node already has the secret, and this one will shortly.
        let Some(secret) = node.organisation().secret() else { return again() };
        let commit = Commit { group: group_digest(&hmac::Key::new(hmac::HMAC_SHA256, &secret), group), offset };
        // The outcome is not awaited. The receipt will show it.
        if let Err(error) = replica.submit(LedgerEntry::Commit(commit)) {
            tracing::debug!(%ledger, %error, "a commit was not submitted; the next one will cover it");
            if participation::reads(node, &replica) {
                again();
            }
        }
    }

    /// Queues the commits that are on the organisation's ledger but not on their partition's. An earlier coordinator
    /// may have stopped between the two.
    fn remember_unledgered(&self, node: &Node) {
        let organisation = node.organisation();
        for group in organisation.groups() {
            for (topic, partition, committed) in organisation.committed_all(&group) {
                let Some(replica) = node.replica(LedgerId::new(topic, partition)) else { continue };
                let passed = committed.offset - 1;
                let committers = || replica.reader.commits(passed).or_log("a commit is submitted again");
                let ledgered = passed < 0 || committers().is_some_and(|orgs| orgs.contains_key(node.org()));
                if !ledgered {
                    self.passed(&group, topic, partition, committed.offset);
                }
            }
        }
    }
}

/// The commits that wait until their partitions' evidence is due.
#[derive(Default)]
struct Deferred {
    offsets: HashMap<LedgerId, BTreeMap<String, Offset>>,
    /// One future for each ledger in `offsets`, which resolves when that ledger's evidence is due.
    waits: FuturesUnordered<BoxFuture<'static, (LedgerId, Deferral)>>,
}

impl Deferred {
    /// Defers a commit if its partition allows that, and returns whether it did. A commit that moves a group backwards
    /// does not replace a higher offset that is already deferred.
    fn offer(&mut self, node: &Node, ledger: LedgerId, group: &str, offset: Offset) -> bool {
        let replica = node.replica(ledger).filter(|replica| offset <= replica.reader.log_end_offset());
        let Some(deferral) = replica.and_then(|it| it.upkeep.defer(offset.saturating_sub(1))) else { return false };
        let offsets = self.offsets.entry(ledger).or_insert_with(|| {
            self.waits.push(Box::pin(async move { (ledger, deferral.due().await) }));
            BTreeMap::new()
        });
        let kept = offsets.entry(group.to_owned()).or_insert(offset);
        *kept = offset.max(*kept);
        true
    }
}

/// The pseudonym for a group's name on ledgers.
fn group_digest(key: &hmac::Key, group: &str) -> Digest {
    let tag = hmac::sign(key, group.as_bytes());
    let mut bytes = [0; 32];
    bytes.copy_from_slice(tag.as_ref());
    Digest(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_offset_of_a_group_counts_and_names_do_not_show() {
        let commits = Commits::default();
        commits.passed("audit", TopicId([1; 16]), 0, 5);
        commits.passed("audit", TopicId([1; 16]), 0, 9);
        let pending = commits.pending.lock();
        assert_eq!(pending.values().copied().collect::<Vec<_>>(), [9]);
        let digest = |secret: &[u8]| group_digest(&hmac::Key::new(hmac::HMAC_SHA256, secret), "audit");
        assert_ne!(digest(b"secret"), digest(b"other"));
    }
}
