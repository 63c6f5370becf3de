//! Has [deferred](crate::replica::Upkeep) upkeep done at once, for whoever is about to read evidence or to end a party's access.
//!
//! A call lists ledgers. The answer has for each the height that includes the called node's evidence, if it had deferred any.

use super::replicas::Replicas;
use super::{Node, Services};
use crate::peers::{BoxFuture, Service};
use crate::replica::ReplicaHandle;
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use waybill_types::{Codec, Height, LedgerId, NodeId};

/// How long a called node waits for its evidence to be ordered.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);
const LEDGERS_PER_CALL_MAX: usize = 4096;
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// What a hurry waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// Our copy of the global ledger has this node's evidence.
    OwnEvidence,
    /// It has that of all nodes which respond.
    Evidence,
    /// It has a countersignature of that too, if the ledger gets any.
    Countersignature,
}

impl Node {
    /// Waits for the deferred upkeep of these ledgers, but not beyond the deadline: a partner may be slow, or lie. Ledgers without a
    /// recent batch cost nothing.
    pub fn hurry(&self, ledgers: Vec<LedgerId>, awaited: Awaited, deadline: Instant) -> BoxFuture<'_, ()> {
        let is_recent = |replica: &ReplicaHandle| {
            let progress = *replica.progress.borrow();
            replica.upkeep.is_recent() && progress.high_watermark > 0 && progress.takes_part() && !progress.halted
        };
        let replicas: Vec<_> = ledgers.into_iter().filter_map(|it| self.replica(it)).filter(is_recent).collect();
        let hurrying = async move {
            let own = join_all(replicas.iter().map(hurry));
            let others = if awaited == Awaited::OwnEvidence { &[] } else { &replicas[..] };
            let (own, mut heights) = tokio::join!(own, self.hurry_others(others));
            heights.extend(replicas.iter().zip(own).filter_map(|(replica, height)| Some((replica.ledger, height?))));
            // The highest for each ledger comes last.
            heights.sort_unstable();
            for (ledger, height) in BTreeMap::from_iter(heights) {
                while !self.has_done_upkeep(ledger, height, awaited) {
                    if awaited == Awaited::Countersignature {
                        self.0.oversight.hurry();
                    }
                    sleep(LOOK_EVERY).await;
                }
            }
        };
        Box::pin(async move { timeout_at(deadline, hurrying).await.unwrap_or(()) })
    }

    async fn hurry_others(&self, replicas: &[ReplicaHandle]) -> Vec<(LedgerId, Height)> {
        let mut asked: BTreeMap<NodeId, Vec<LedgerId>> = BTreeMap::new();
        for replica in replicas.iter().filter(|it| it.reader.rules().is_some_and(|rules| rules.defer_evidence())) {
            let keepers = replica.members.borrow().keepers();
            for node in keepers.into_iter().filter(|node| *node != self.id() && self.responds(*node)) {
                asked.entry(node).or_default().push(replica.ledger);
            }
        }
        let calls = asked.iter().flat_map(|(node, all)| all.chunks(LEDGERS_PER_CALL_MAX).map(|some| (*node, some)));
        let answers = calls.map(|(node, ledgers)| async move {
            let answer = self.call(node, Service::Hurry, ledgers.to_vec().to_bytes(), ANSWERED_WITHIN * 3 / 2).await;
            let heights = answer.ok().and_then(|answer| Vec::<Option<Height>>::from_bytes(&answer).ok());
            ledgers.iter().zip(heights.unwrap_or_default()).filter_map(|(ledger, height)| Some((*ledger, height?)))
        });
        join_all(answers).await.into_iter().flatten().collect()
    }

    fn has_done_upkeep(&self, ledger: LedgerId, height: Height, awaited: Awaited) -> bool {
        let global = self.global();
        let lacks_countersignature = || {
            self.0.oversight.expects_countersignature(ledger)
                && global.countersigned_within(ledger, height..=Height::MAX, 1).is_ok_and(|found| found.is_empty())
        };
        global.whole_height(ledger) >= height && !(awaited == Awaited::Countersignature && lacks_countersignature())
    }
}

/// Returns the height that includes our evidence, if any upkeep was deferred.
async fn hurry(replica: &ReplicaHandle) -> Option<Height> {
    let end = replica.reader.log_end_offset();
    if !replica.upkeep.hurry() {
        return None;
    }
    let _ = tokio::time::timeout(ANSWERED_WITHIN, replica.upkeep.await_evidence(end)).await;
    Some(replica.reader.executed_height())
}

/// A partner that keeps hurrying makes a ledger cost what it does without a steady flow, and no more.
pub(super) fn register(services: &Services, replicas: &Arc<Replicas>) {
    let replicas = replicas.clone();
    services.register(Service::Hurry, move |from, request| answer(replicas.clone(), from.node, request));
}

/// A ledger that the caller does not keep gets the same answer as an unknown one.
async fn answer(replicas: Arc<Replicas>, from: NodeId, request: Bytes) -> Option<Bytes> {
    let ledgers = Vec::<LedgerId>::from_bytes(&request).ok().filter(|all| all.len() <= LEDGERS_PER_CALL_MAX)?;
    let kept = ledgers.into_iter().map(|ledger| replicas.get(ledger).filter(|replica| replica.keeps_it(from)));
    Some(join_all(kept.map(|replica| async { hurry(&replica?).await })).await.to_bytes())
}
