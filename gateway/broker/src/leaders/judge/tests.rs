//! These tests follow one partition at three gateways, in simulated time. Node 1 is the preferred gateway and has the
//! replica.

use super::*;
use waybill_types::TopicId;

const START_MS: u64 = 1_700_000_000_000;
const ROUND_MS: usize = 500;

/// Second, new leader and reason of each move. `change` gets the second and a situation with equal, quick nodes.
fn moves(policy: Policy, seconds: u64, mut change: impl FnMut(u64, &mut Situation)) -> Vec<(u64, u32, Reason)> {
    let mut judge = Judge::new(policy);
    let mut assignment = unassigned(NodeId(1));
    let mut moves = Vec::new();
    for elapsed_ms in (0..seconds * 1000).step_by(ROUND_MS) {
        let candidate = |id| Candidate {
            node: NodeId(id),
            signals: Some(Signals { processor_ms: 1.0, is_learner: id != 1, ..Signals::default() }),
            others_led: 0,
        };
        let ledger = LedgerId::new(TopicId([0; 16]), 1);
        let candidates = [1, 2, 3].map(candidate).into();
        let mut situation = Situation { ledger, assignment, preferred: NodeId(1), candidates, is_busy: true };
        change(elapsed_ms / 1000, &mut situation);
        let now_ms = START_MS + elapsed_ms;
        if let Some(leader) = situation.candidate(assignment.leader) {
            judge.observe(leader.node, leader.cost_ms().unwrap(), now_ms);
        }
        if let Some((node, reason)) = judge.decide(&situation, now_ms) {
            assignment = moved(assignment, node, situation.preferred, reason, now_ms);
            moves.push((elapsed_ms / 1000, node.0, reason));
        }
    }
    moves
}

fn signals(situation: &mut Situation, node: u32) -> &mut Signals {
    situation.candidates[node as usize - 1].signals.as_mut().unwrap()
}

#[test]
fn among_equal_nodes_nothing_moves_despite_noise_and_short_stalls() {
    let mut random = 7_u64;
    let noisy = |second: u64, situation: &mut Situation| {
        for node in 1..=3 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let processor_ms = if second % 60 / 14 == u64::from(node) { 500.0 } else { (random >> 61) as f64 };
            *signals(situation, node) = Signals { processor_ms, ..Signals::default() };
        }
    };
    assert_eq!(moves(Policy::Cost, 3600, noisy), []);
}

#[test]
fn each_signal_moves_a_busy_partition_away_and_it_returns_afterwards() {
    let quick = Signals::default();
    let faults = [
        Signals { processor_ms: 50.0, ..quick },
        Signals { disk_ms: 80.0, ..quick },
        Signals { to_primary_ms: 150.0, ..quick },
        Signals { to_replicas_ms: 150.0, ..quick },
        Signals { to_payload_ms: 300.0, ..quick },
    ];
    for fault in faults {
        let slow = |is_busy| {
            move |second, situation: &mut Situation| {
                situation.is_busy = is_busy;
                situation.candidates[1].others_led = 1;
                [2, 3].into_iter().for_each(|node| signals(situation, node).is_learner = false);
                if (10..40).contains(&second) {
                    *signals(situation, 1) = fault;
                }
            }
        };
        let expected = [(25, 3, Reason::Load), (56, 1, Reason::Preferred)];
        assert_eq!(moves(Policy::Cost, 600, slow(true)), expected, "{fault:?}");
        assert_eq!(moves(Policy::Cost, 600, slow(false)), [], "idle");
    }
}

#[test]
fn the_node_that_has_the_payload_keeps_a_partition_that_would_just_move() {
    let just_worse = |lacks_payload| {
        move |_, situation: &mut Situation| {
            signals(situation, 1).to_primary_ms = 105.0;
            [2, 3].into_iter().for_each(|node| signals(situation, node).lacks_payload = lacks_payload);
        }
    };
    assert_eq!(moves(Policy::Cost, 60, just_worse(false)), [(15, 2, Reason::Load)]);
    assert_eq!(moves(Policy::Cost, 60, just_worse(true)), []);
}

#[test]
fn a_partition_that_overloads_whoever_leads_it_moves_ever_more_rarely() {
    for policy in [Policy::Cost, Policy::TwoChoices] {
        let moves = moves(policy, 3600, |_, situation| {
            signals(situation, situation.assignment.leader.0).processor_ms = 200.0;
        });
        let gaps: Vec<u64> = moves.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
        assert!(gaps.len() > 6 && gaps[6..].iter().all(|gap| *gap >= 300), "{policy:?}: {gaps:?}");
    }
}

#[test]
fn a_leader_that_is_away_is_replaced_whatever_the_stay_and_not_by_a_slow_node() {
    let moves = moves(Policy::Cost, 10, |second, situation| {
        signals(situation, 2).processor_ms = 200.0;
        situation.candidates.retain(|candidate| candidate.node.0 != 1 && (candidate.node.0 != 3 || second < 2));
    });
    assert_eq!(moves, [(1, 3, Reason::Away), (3, 2, Reason::Away)]);
}

#[test]
fn a_reassignment_moves_the_leader_at_once_and_load_does_not_undo_it_for_a_minute() {
    let moves = moves(Policy::Cost, 100, |_, situation| {
        situation.preferred = NodeId(2);
        signals(situation, 2).processor_ms = 200.0;
    });
    assert_eq!(moves, [(0, 2, Reason::Reassigned), (75, 3, Reason::Load)]);
}

#[test]
fn round_robin_ignores_load() {
    let slow = |_, situation: &mut Situation| signals(situation, 2).processor_ms = 200.0;
    assert_eq!(moves(Policy::RoundRobin, 600, slow), [(1, 2, Reason::Load)]);
}
