//! This module decides when a partition moves to another gateway, and to which one.
//!
//! Three rules keep a partition from moving back and forth: the gain must be clear, the gain must be [`LASTING`], and
//! each move is followed by a *stay* during which the partition does not move. The stay doubles while moves keep
//! coming. Only an absent leader or an operator overrides it.

use super::Policy;
use super::baselines::{TwoChoices, round_robin};
use super::cost::Signals;
use std::collections::HashMap;
use waybill_consensus::load::{LASTING, is_clearly_worse};
use waybill_ledger::organisation::Assignment;
use waybill_types::{LedgerId, NodeId};

/// How long a reason other than load must have held before the partition moves.
const CONFIRM_MS: u64 = 1_000;
const STAY_MS_MIN: u64 = 5_000;
const STAY_MS_MAX: u64 = 300_000;
/// The stay after an operator's move.
const STAY_MS_BY_HAND: u64 = 60_000;
/// A partition returns to the gateway that it has just left only after this many stays.
const STAYS_BEFORE_RETURN: u64 = 6;
/// After this many stays without a move, the next stay has the minimum length again.
const STAYS_BEFORE_RESET: u64 = 20;

/// Why a partition moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub(super) enum Reason {
    /// The partition's leader no longer serves clients.
    Away,
    /// Another gateway is better.
    Load,
    /// The preferred gateway is as good again.
    Preferred,
    /// Another gateway has become the preferred one.
    Reassigned,
    /// An operator has asked for the preferred gateway.
    Elected,
}

/// One partition at one moment.
#[derive(Clone, Debug)]
pub(super) struct Situation {
    pub ledger: LedgerId,
    pub assignment: Assignment,
    /// The preferred gateway now, whether or not it is there.
    pub preferred: NodeId,
    /// The gateways that serve clients, in the order of preference.
    pub candidates: Vec<Candidate>,
    /// Whether clients have used it lately. Load does not move an idle partition.
    pub is_busy: bool,
}

/// A gateway that could lead the partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub node: NodeId,
    /// None until it has reported.
    pub signals: Option<Signals>,
    /// How many other busy partitions it leads.
    pub others_led: usize,
}

impl Candidate {
    fn cost_ms(&self) -> Option<f64> {
        self.signals.map(Signals::cost_ms)
    }
}

impl Situation {
    pub(super) fn candidate(&self, node: NodeId) -> Option<&Candidate> {
        self.candidates.iter().find(|candidate| candidate.node == node)
    }

    fn may_move_to(&self, node: NodeId, now_ms: u64) -> bool {
        let Assignment { former, since_ms, stay_ms, .. } = self.assignment;
        let stays = if former == Some(node) { STAYS_BEFORE_RETURN } else { 1 };
        now_ms.abs_diff(since_ms) >= stays * stay_ms
    }
}

/// Decides for all partitions of an organisation.
#[derive(Default)]
pub(super) struct Judge {
    policy: Policy,
    two_choices: TwoChoices,
    /// Since when each partition has had a reason to move.
    pending: HashMap<LedgerId, (Reason, u64)>,
}

impl Judge {
    pub(super) fn new(policy: Policy) -> Self {
        Judge { policy, ..Judge::default() }
    }

    /// A producer has seen this latency at a gateway.
    pub(super) fn observe(&mut self, node: NodeId, latency_ms: f64, now_ms: u64) {
        self.two_choices.observe(node, latency_ms, now_ms);
    }

    /// The partitions that have a reason to move, and so must be looked at again soon.
    pub(super) fn pending(&self) -> impl Iterator<Item = LedgerId> {
        self.pending.keys().copied()
    }

    pub(super) fn forget(&mut self, ledger: LedgerId) {
        self.pending.remove(&ledger);
    }

    /// Where the partition is to move now, if at all.
    pub(super) fn decide(&mut self, situation: &Situation, now_ms: u64) -> Option<(NodeId, Reason)> {
        let before = self.pending.remove(&situation.ledger);
        let (node, reason) = self.wanted(situation, now_ms).filter(|(node, _)| *node != situation.assignment.leader)?;
        let since_ms = before.filter(|(before, _)| *before == reason).map_or(now_ms, |(_, since_ms)| since_ms);
        let confirm_ms = match reason {
            Reason::Reassigned => 0,
            Reason::Load if self.policy == Policy::Cost => LASTING.as_millis() as u64,
            _ => CONFIRM_MS,
        };
        if now_ms.saturating_sub(since_ms) >= confirm_ms {
            return Some((node, reason));
        }
        self.pending.insert(situation.ledger, (reason, since_ms));
        None
    }

    fn wanted(&self, situation: &Situation, now_ms: u64) -> Option<(NodeId, Reason)> {
        let Situation { assignment, preferred, candidates, .. } = situation;
        if *preferred != assignment.preferred && situation.candidate(*preferred).is_some() {
            return Some((*preferred, Reason::Reassigned));
        }
        let Some(leader) = situation.candidate(assignment.leader) else {
            // Favour the first candidate, because gateways already send clients there while the leader is away.
            let first = candidates.first()?;
            return Some((better_than(first, candidates.iter()).unwrap_or(first.node), Reason::Away));
        };
        let allowed = |node: &NodeId| situation.may_move_to(*node, now_ms);
        let for_load = match self.policy {
            Policy::Fixed => return None,
            Policy::RoundRobin => return round_robin(situation).filter(allowed).map(|node| (node, Reason::Load)),
            _ if !situation.is_busy => None,
            Policy::TwoChoices => {
                let chosen = self.two_choices.choose(situation, leader, now_ms);
                return chosen.filter(allowed).map(|node| (node, Reason::Load));
            }
            Policy::Cost => better_than(leader, candidates.iter().filter(|candidate| allowed(&candidate.node))),
        };
        let back = || {
            let preferred = situation.candidate(*preferred).filter(|preferred| allowed(&preferred.node))?;
            is_as_good(preferred.cost_ms()?, leader.cost_ms()?).then_some((preferred.node, Reason::Preferred))
        };
        for_load.map(|node| (node, Reason::Load)).or_else(back)
    }
}

/// Returns one of the cheapest gateways, if it is clearly better than `leader`. Among those that are about as cheap
/// as the cheapest, it picks the one that leads the fewest partitions.
fn better_than<'a>(leader: &Candidate, others: impl Iterator<Item = &'a Candidate>) -> Option<NodeId> {
    let leader_ms = leader.cost_ms()?;
    let costs = others.filter_map(|candidate| Some((candidate, candidate.cost_ms()?)));
    let better: Vec<_> = costs.filter(|(_, cost_ms)| is_clearly_worse(leader_ms, *cost_ms)).collect();
    let lowest_ms = better.iter().map(|(_, cost_ms)| *cost_ms).min_by(f64::total_cmp)?;
    let cheapest = better.into_iter().filter(|(_, cost_ms)| is_as_good(*cost_ms, lowest_ms));
    cheapest.min_by_key(|(candidate, _)| candidate.others_led).map(|(candidate, _)| candidate.node)
}

/// Whether a cost is about as low as another. The margin is narrower than that of [`is_clearly_worse`], and between the
/// two margins a partition stays where it is.
fn is_as_good(cost_ms: f64, other_ms: f64) -> bool {
    cost_ms <= 1.2 * other_ms + 10.0
}

/// Stands for the assignment of a partition that has none on the ledger.
pub(super) fn unassigned(preferred: NodeId) -> Assignment {
    Assignment { leader: preferred, former: None, preferred, since_ms: 0, stay_ms: 0, version: 0 }
}

/// The assignment after a move.
pub(super) fn moved(before: Assignment, leader: NodeId, preferred: NodeId, reason: Reason, now_ms: u64) -> Assignment {
    let stay_ms = match reason {
        Reason::Reassigned | Reason::Elected => STAY_MS_BY_HAND,
        _ if now_ms.abs_diff(before.since_ms) < STAYS_BEFORE_RESET * before.stay_ms => {
            (2 * before.stay_ms).min(STAY_MS_MAX)
        }
        _ => STAY_MS_MIN,
    };
    let former = Some(before.leader);
    Assignment { leader, former, preferred, since_ms: now_ms, stay_ms, version: before.version + 1 }
}

#[cfg(test)]
mod tests;
