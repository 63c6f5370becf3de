//! What consumer groups have passed goes on the partitions' ledgers, batched: only the newest offset of each group and
//! partition counts (the paper's steps 19 to 22).
//!
//! The organisation's own ledger has the truth; what a coordinator had not put on the partitions' ledgers when it stopped is
//! found again by the next one.

use crate::events;
use crate::groups::coordinator::CoordinatorState;
use crate::server::stopped;
use parking_lot::Mutex;
use ring::hmac;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use waybill_consensus::node::Node;
use waybill_types::transaction::Commit;
use waybill_types::{Digest, LedgerId, Offset, TopicId, Transaction};

/// Commits gather for so long.
const LINGER: Duration = Duration::from_millis(100);
/// Groups and partitions that wait to be ledgered; beyond it the oldest news is dropped, and found again at a restart.
const PENDING_MAX: usize = 1_000_000;

/// Gathers commits for the ledgers.
#[derive(Default)]
pub struct Commits {
    pending: Mutex<HashMap<(LedgerId, String), Offset>>,
    some: Notify,
}

impl Commits {
    /// A group has committed `offset`.
    pub fn passed(&self, group: &str, topic: TopicId, partition: u32, offset: Offset) {
        if topic == events::topic::ID {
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

    /// Puts what gathers on the ledgers until the node stops. Group names go there as HMAC under the organisation's secret
    /// (decision 15), which it must have.
    pub async fn drive(
        self: Arc<Self>,
        node: Node,
        mut coordinator_state: watch::Receiver<CoordinatorState>,
        mut stop: watch::Receiver<bool>,
    ) {
        coordinator_state.mark_changed();
        loop {
            tokio::select! {
                () = self.some.notified() => {}
                Ok(()) = coordinator_state.changed() => {
                    if let CoordinatorState::Active(_) = *coordinator_state.borrow_and_update() {
                        self.remember_unledgered(&node);
                    }
                }
                () = stopped(&mut stop) => break,
            }
            tokio::select! {
                () = tokio::time::sleep(LINGER) => {}
                () = stopped(&mut stop) => {}
            }
            self.submit(&node);
        }
        self.submit(&node);
    }

    fn submit(&self, node: &Node) {
        let Some(secret) = node.organisation().secret() else {
            // Another node has it already, and this one in a moment.
            return self.some.notify_one();
        };
        let key = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        let pending = std::mem::take(&mut *self.pending.lock());
        for ((ledger, group), offset) in pending {
            let Some(replica) = node.replica(ledger) else { continue };
            let commit = Commit { group: group_digest(&key, &group), offset };
            // Its outcome is nobody's to wait for: the receipt will show it.
            if let Err(error) = replica.submit(Transaction::Commit(commit)) {
                tracing::debug!(%ledger, %error, "a commit waits for the next one");
                self.passed(&group, ledger.topic, ledger.partition, offset);
            }
        }
    }

    /// A commit may have reached the organisation's ledger and not the partition's before its coordinator stopped.
    fn remember_unledgered(&self, node: &Node) {
        let organisation = node.organisation();
        for group in organisation.groups() {
            for (topic, partition, committed) in organisation.committed_all(&group) {
                let Some(replica) = node.replica(LedgerId::new(topic, partition)) else { continue };
                let passed = committed.offset - 1;
                let ledgered =
                    passed < 0 || replica.reader.commits(passed).is_ok_and(|orgs| orgs.contains_key(node.org()));
                if !ledgered {
                    self.passed(&group, topic, partition, committed.offset);
                }
            }
        }
    }
}

/// What stands for a group's name on ledgers.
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
