//! The policies that the others are measured against.

use super::judge::{Candidate, Situation};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use waybill_types::NodeId;

/// The time constant with which a peak is forgotten.
const DECAY_MS: f64 = 10_000.0;

/// The partitions of a topic go to the gateways in turn.
pub(super) fn round_robin(situation: &Situation) -> Option<NodeId> {
    let mut nodes: Vec<NodeId> = situation.candidates.iter().map(|candidate| candidate.node).collect();
    nodes.sort_unstable();
    nodes.get(super::turn(situation.ledger).checked_rem(nodes.len())?).copied()
}

/// The better of two random gateways, with the load of `tower::load::PeakEwma`: latency times one more than the pending work, which here is
/// the busy partitions that a gateway leads. That type wraps a service and times its calls, so it cannot take latencies measured elsewhere.
#[derive(Default)]
pub(super) struct TwoChoices {
    /// Each gateway's estimate, and when it was made.
    peaks: BTreeMap<NodeId, (f64, u64)>,
    random: RandomState,
}

impl TwoChoices {
    /// A latency above the estimate replaces it. A lower one counts by the time since the last.
    pub(super) fn observe(&mut self, node: NodeId, latency_ms: f64, now_ms: u64) {
        self.peaks.insert(node, (self.estimate_ms(node, latency_ms, now_ms), now_ms));
    }

    /// None unless the better of the two has less load than the leader.
    pub(super) fn choose(&self, situation: &Situation, leader: &Candidate, now_ms: u64) -> Option<NodeId> {
        let candidates = &situation.candidates;
        let random = self.random.hash_one((situation.ledger, now_ms)) as usize;
        let first = random.checked_rem(candidates.len())?;
        let second = (first + 1 + (random / candidates.len()).checked_rem(candidates.len() - 1)?) % candidates.len();
        let load =
            |candidate: &Candidate| self.estimate_ms(candidate.node, 0.0, now_ms) * (candidate.others_led + 1) as f64;
        let first = &candidates[first];
        let second = &candidates[second];
        let better = if load(first) <= load(second) { first } else { second };
        (load(better) < load(leader)).then_some(better.node)
    }

    fn estimate_ms(&self, node: NodeId, latency_ms: f64, now_ms: u64) -> f64 {
        let Some(&(before_ms, at_ms)) = self.peaks.get(&node) else { return latency_ms };
        let kept = (-(now_ms.saturating_sub(at_ms) as f64) / DECAY_MS).exp();
        latency_ms.max(before_ms * kept + latency_ms * (1.0 - kept))
    }
}
