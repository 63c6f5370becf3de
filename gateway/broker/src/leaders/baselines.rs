//! This module has the simple policies against which benchmarks compare the cost policy.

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

/// Picks the better of two random gateways, measuring load as `tower::load::PeakEwma` does: the latency multiplied by
/// one more than the pending work. Here the pending work is the number of busy partitions that a gateway leads. Tower's
/// type is not used because it wraps a service and times its calls, so it cannot take latencies measured elsewhere.
#[derive(Default)]
pub(super) struct TwoChoices {
    /// Each gateway's estimate, and when it was made.
    peaks: BTreeMap<NodeId, (f64, u64)>,
    random: RandomState,
}

impl TwoChoices {
    /// Updates a gateway's estimate. A higher latency replaces the estimate, and a lower one is weighted by the time
    /// since the last observation.
    pub(super) fn observe(&mut self, node: NodeId, latency_ms: f64, now_ms: u64) {
        self.peaks.insert(node, (self.estimate_ms(node, latency_ms, now_ms), now_ms));
    }

    /// Returns the better of two random gateways, if it has less load than the leader.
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
