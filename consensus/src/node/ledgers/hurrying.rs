//! Flushes [deferred](crate::replica::Upkeep) evidence, here and at other nodes, for the [barrier](super::barrier).
//!
//! A call lists ledgers. For each ledger on which the called node had outstanding evidence, the answer has the height
//! that includes this evidence, or [`UNSEQUENCED`] if it was not sequenced in time.

use super::replicas::Replicas;
use crate::node::{Node, Services};
use crate::replica::ReplicaHandle;
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use waybill_links::Service;
use waybill_types::{Codec, Height, LedgerId, NodeId, Rules};

/// How long a called node waits for its evidence to be sequenced.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);
/// The pause before a node is asked again. Without it, one that answers at once could keep us busy.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(100);
const LEDGERS_PER_CALL_MAX: usize = 4096;
/// The height with which an answer reports evidence that was not sequenced in time.
const UNSEQUENCED: Height = Height::MAX;

/// What has become of one node's evidence on one ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flushed {
    /// The node had no outstanding evidence.
    Nothing,
    /// The evidence is in the blocks up to this height.
    Through(Height),
    /// The evidence was not sequenced in time.
    Unsequenced,
    /// The node has not answered.
    Unknown,
}

/// Waits until the evidence that this node has deferred or submitted is sequenced, but not beyond the deadline.
pub(crate) async fn flush(replica: &ReplicaHandle, deadline: Instant) -> Flushed {
    let end = replica.reader.log_end_offset();
    // Hurry only recently active ledgers: hurrying wakes the replica's task, and a node can have thousands of idle
    // replicas.
    let had_deferred = replica.upkeep.is_recent() && replica.upkeep.hurry();
    if replica.upkeep.has_open_evidence(end) {
        if timeout_at(deadline, replica.upkeep.await_evidence(end)).await.is_err() {
            return Flushed::Unsequenced;
        }
    } else if !had_deferred {
        return Flushed::Nothing;
    }
    Flushed::Through(replica.reader.executed_height())
}

impl Node {
    /// Asks the other nodes that keep these ledgers, and that respond, to [`flush`] their evidence.
    pub(crate) async fn flush_others(
        &self,
        replicas: &[&ReplicaHandle],
        deadline: Instant,
    ) -> Vec<(NodeId, LedgerId, Flushed)> {
        let mut asked: BTreeMap<NodeId, Vec<LedgerId>> = BTreeMap::new();
        for replica in replicas.iter().filter(|replica| replica.reader.rules().is_some_and(Rules::defer_evidence)) {
            let keepers = replica.members.borrow().keepers();
            for node in keepers.into_iter().filter(|node| *node != self.id() && self.responds(*node)) {
                asked.entry(node).or_default().push(replica.ledger);
            }
        }
        let mut calls = Vec::new();
        for (node, ledgers) in &asked {
            calls.extend(ledgers.chunks(LEDGERS_PER_CALL_MAX).map(|ledgers| self.flush_at(*node, ledgers, deadline)));
        }
        join_all(calls).await.concat()
    }

    /// Asks one node to flush. It asks again about evidence that was not sequenced, until the deadline passes or too
    /// few of the ledger's replicas respond.
    async fn flush_at(
        &self,
        node: NodeId,
        ledgers: &[LedgerId],
        deadline: Instant,
    ) -> Vec<(NodeId, LedgerId, Flushed)> {
        let mut answers: BTreeMap<_, _> = ledgers.iter().map(|ledger| (*ledger, Flushed::Unknown)).collect();
        let asking = async {
            let mut open = ledgers.to_vec();
            while let Ok(answer) = self.call(node, Service::Hurry, open.to_bytes(), ANSWERED_WITHIN * 3 / 2).await
                && let Ok(heights) = Vec::<Option<Height>>::from_bytes(&answer)
            {
                answers.extend(open.iter().copied().zip(heights.into_iter().map(Flushed::from_answer)));
                open.retain(|ledger| {
                    answers[ledger] == Flushed::Unsequenced
                        && self.replica(*ledger).is_some_and(|replica| self.reaches_sequencers(&replica))
                });
                if open.is_empty() {
                    break;
                }
                sleep(ASK_AGAIN_AFTER).await;
            }
        };
        // At the deadline, the answers so far stand.
        let _ = timeout_at(deadline, asking).await;
        answers.into_iter().map(|(ledger, flushed)| (node, ledger, flushed)).collect()
    }

    /// Whether enough of a ledger's replicas respond for an entry to be sequenced. A learner submits through any one of
    /// them, and may have no link to the others.
    pub(crate) fn reaches_sequencers(&self, replica: &ReplicaHandle) -> bool {
        let membership = replica.membership();
        let needed = if replica.progress.borrow().member { membership.quorum() } else { 1 };
        membership.members.iter().filter(|member| self.responds(member.node)).count() >= needed
    }
}

impl Flushed {
    fn from_answer(height: Option<Height>) -> Self {
        match height {
            None => Flushed::Nothing,
            Some(UNSEQUENCED) => Flushed::Unsequenced,
            Some(height) => Flushed::Through(height),
        }
    }

    fn to_answer(self, replica: &ReplicaHandle) -> Option<Height> {
        let may_say_so = replica.reader.rules().is_some_and(Rules::report_unsequenced_evidence);
        match self {
            Flushed::Nothing | Flushed::Unknown => None,
            Flushed::Through(height) => Some(height),
            Flushed::Unsequenced if may_say_so => Some(UNSEQUENCED),
            Flushed::Unsequenced => Some(replica.reader.executed_height()),
        }
    }
}

/// Registers the service through which other nodes ask for a flush. A partner that keeps calling it only raises a
/// ledger's cost to what it would be without a steady flow of batches.
pub(crate) fn register(services: &Services, replicas: &Arc<Replicas>) {
    let replicas = replicas.clone();
    services.register(Service::Hurry, move |from, request| answer(replicas.clone(), from.node, request));
}

/// Answers a request to flush. A ledger that the caller does not keep gets the same answer as an unknown ledger.
async fn answer(replicas: Arc<Replicas>, from: NodeId, request: Bytes) -> Option<Bytes> {
    let ledgers = Vec::<LedgerId>::from_bytes(&request).ok().filter(|all| all.len() <= LEDGERS_PER_CALL_MAX)?;
    let deadline = Instant::now() + ANSWERED_WITHIN;
    let kept = ledgers.into_iter().map(|ledger| replicas.get(ledger).filter(|replica| replica.keeps_it(from)));
    let heights = kept.map(|replica| async move {
        let replica = replica?;
        // The caller may have seen a batch that is still on its way to us.
        replica.upkeep.hurry();
        flush(&replica, deadline).await.to_answer(&replica)
    });
    Some(join_all(heights).await.to_bytes())
}
