//! Defines the membership changes that a group's log may contain, and chooses the next one.
//!
//! A group's members follow its *generations*: the successive sets of nodes that the system ledger defines. The leader
//! moves the group to the latest generation in steps. Each step is a log entry, and carries the number of the
//! generation that it targets:
//!
//! | step | voters | nodes that get the log |
//! |---|---|---|
//! | aim | unchanged | the voters, and the whole generation |
//! | begin | the old **and** the next voters, each set with its own majority | unchanged |
//! | end | the next voters | unchanged, so that removed nodes learn of their removal |
//! | let go | unchanged | the voters, and the whole generation |
//!
//! The next voters are the members that stay, plus the new nodes that have caught up. A new node that is down therefore
//! does not weaken the quorum. It is added later, by another begin and end.
//!
//! If a generation keeps no majority of the voters, the survivors may also continue in a single step: see
//! [`outliving`](super::outliving).
//!
//! The leader may belong to another organisation and may lie, so each member checks each step against the generations
//! that it knows itself. That is why steps carry the number: two generations can be the same set with others in
//! between, and the member may know more generations than the leader did.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::{ChangeMembers, MembershipState};
use tokio::sync::watch;

use super::types::{Generation, Membership};

pub(super) type Nodes = BTreeSet<u64>;

/// The generations that this member knows, the oldest first.
pub(super) type Generations = watch::Receiver<Arc<Vec<Nodes>>>;

/// The result of checking a membership that another member proposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Sound,
    /// It targets a generation that we do not know yet.
    Unheard,
    Wrong,
}

/// A group's initial membership.
pub(super) fn first_membership(voters: &Nodes) -> Membership {
    Membership::new(vec![voters.clone()], with_generation(voters.clone(), Generation(0)))
}

/// The generation that a membership targets.
pub(super) fn generation_of(membership: &Membership) -> Generation {
    membership.nodes().next().map(|(_, generation)| *generation).unwrap_or_default()
}

pub(super) fn nodes_of(membership: &Membership) -> Nodes {
    membership.nodes().map(|(id, _)| *id).collect()
}

/// Nodes in openraft's form, each tagged with the targeted generation.
pub(super) fn with_generation(nodes: Nodes, generation: Generation) -> BTreeMap<u64, Generation> {
    nodes.into_iter().map(|id| (id, generation)).collect()
}

/// The number of the last of the generations that are `known`.
pub(super) fn last_generation(known: &[Nodes]) -> Generation {
    Generation(u32::try_from(known.len().saturating_sub(1)).unwrap_or(u32::MAX))
}

/// The latest membership that no leader can roll back.
pub(super) fn settled_membership(state: &MembershipState<u64, Generation>) -> &Membership {
    // openraft treats no membership as committed while the log has only its first entry. That entry is the same
    // everywhere.
    let has_settled = state.committed().log_id().is_some();
    if has_settled { state.committed().membership() } else { state.effective().membership() }
}

/// Whether the group's membership equals the latest generation.
pub(super) fn has_arrived(known: &[Nodes], now: &Membership) -> bool {
    let Some(goal) = known.last() else { return true };
    let is_voters = matches!(&now.get_joint_config()[..], [voters] if voters == goal);
    is_voters && generation_of(now) == last_generation(known) && now.nodes().map(|(id, _)| id).eq(goal)
}

/// The nodes that must continue on their own, because the generation `goal` has dismissed so many voters that the rest
/// are no majority. If `goal` has dismissed all voters and is a single node, that node is the survivor: it can only
/// have this log from a backup.
pub(super) fn survivors(now: &Membership, goal: &Nodes) -> Option<Nodes> {
    let (staying, dismissed): (Nodes, Nodes) = now.voter_ids().partition(|voter| goal.contains(voter));
    let lacks_majority = |voters: &Nodes| 2 * voters.intersection(&staying).count() <= voters.len();
    match staying.len() {
        0 => (goal.len() == 1).then(|| goal.clone()),
        1 => (!dismissed.is_empty()).then_some(staying),
        _ => now.get_joint_config().iter().any(lacks_majority).then_some(staying),
    }
}

/// Whether `after` may directly follow `before` in a log, as one of the steps in the module's table.
pub(super) fn judge_step(known: &[Nodes], before: &Membership, after: &Membership) -> Verdict {
    let goes_on = generation_of(before) == generation_of(after);
    let goal = known.get(generation_of(after).0 as usize);
    let is_outlived = |is: &Nodes| goal.is_none_or(|goal| survivors(before, goal).as_ref() == Some(is));
    let is_step = match (&before.get_joint_config()[..], &after.get_joint_config()[..]) {
        (_, [is]) if is_outlived(is) => true,
        ([was], [is]) => was == is,
        ([was], [still, _next]) => was == still && goes_on,
        ([_was, next], [is]) => next == is && goes_on,
        _ => false,
    };
    if is_step { judge_leap(known, before, after) } else { Verdict::Wrong }
}

/// Whether `after` may follow `before` after some unknown steps, as when installing a snapshot.
///
/// A voter that is in every generation in between must still be a voter, and a node that is in none of them must not
/// appear at all. So lying about the steps can delay additions and removals, but cannot exclude anyone.
pub(super) fn judge_leap(known: &[Nodes], before: &Membership, after: &Membership) -> Verdict {
    let from = generation_of(before);
    let to = generation_of(after);
    if to < from {
        return Verdict::Wrong;
    }
    let Some(generations) = known.get(from.0 as usize..=to.0 as usize) else { return Verdict::Unheard };
    let configs = after.get_joint_config();
    let nodes = nodes_of(after);
    let stations = || before.get_joint_config().iter().chain(generations);
    let may_vote = |id: &u64| stations().any(|station| station.contains(id));
    let must_vote: Nodes = before.voter_ids().filter(|id| stations().all(|station| station.contains(id))).collect();
    let are_voters_sound = (1..=2).contains(&configs.len())
        && configs
            .iter()
            .all(|voters| !voters.is_empty() && must_vote.is_subset(voters) && voters.iter().all(may_vote));

    let before_nodes = nodes_of(before);
    let are_nodes_sound = generations.last().is_some_and(|goal| goal.is_subset(&nodes))
        && nodes.iter().all(|id| before_nodes.contains(id) || may_vote(id));
    if are_voters_sound && are_nodes_sound { Verdict::Sound } else { Verdict::Wrong }
}

/// What the leader knows about the other nodes when it chooses a step.
pub(super) struct FollowerStatus {
    /// The nodes that have the current membership and nearly all of the log.
    pub following: Nodes,
    /// The nodes that have the current membership.
    pub informed: Nodes,
    /// Whether the membership is so recent that slower nodes may still catch up.
    pub is_fresh: bool,
}

/// The next step from the membership `now`. Apply it with removed voters retained as learners. Returns `None` if there
/// is nothing to do, or we must wait for a node.
pub(super) fn next_step(
    known: &[Nodes],
    now: &Membership,
    followers: &FollowerStatus,
) -> Option<ChangeMembers<u64, Generation>> {
    let goal = known.last()?;
    let last = last_generation(known);
    let voters = match &now.get_joint_config()[..] {
        [voters] => voters,
        // A leader began a change and did not finish it.
        configs => return configs.last().map(|next| ChangeMembers::ReplaceAllVoters(next.clone())),
    };
    let nodes = voters | goal;
    if generation_of(now) != last {
        let is_ahead = generation_of(now) > last;
        return (!is_ahead).then(|| ChangeMembers::ReplaceAllNodes(with_generation(nodes, last)));
    }
    let next: Nodes =
        goal.iter().filter(|id| voters.contains(id) || followers.following.contains(id)).copied().collect();
    // Prefer a single change over shrinking the group between two.
    let may_grow = followers.is_fresh && next != *goal && !voters.is_subset(goal);
    if next != *voters && !next.is_empty() && !may_grow {
        return Some(ChangeMembers::ReplaceAllVoters(next));
    }
    let left = &nodes_of(now) - &nodes;
    let may_go = !followers.is_fresh || left.is_subset(&followers.informed);
    (!left.is_empty() && may_go).then(|| ChangeMembers::ReplaceAllNodes(with_generation(nodes, last)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Marsaglia's xorshift generator.
    struct Random(u64);

    impl Random {
        fn below(&mut self, end: usize) -> usize {
            self.0 ^= self.0 << 13;
            self.0 ^= self.0 >> 7;
            self.0 ^= self.0 << 17;
            (self.0 >> 33) as usize % end
        }

        fn nodes_of(&mut self, nodes: &Nodes) -> Nodes {
            nodes.iter().filter(|_| self.below(2) == 0).copied().collect()
        }
    }

    /// The membership that openraft derives from a change.
    fn changed(now: &Membership, change: ChangeMembers<u64, Generation>) -> Membership {
        let configs = now.get_joint_config().clone();
        let nodes = now.nodes().map(|(id, generation)| (*id, *generation)).collect::<BTreeMap<_, _>>();
        match change {
            ChangeMembers::ReplaceAllVoters(next) if configs.contains(&next) => Membership::new(vec![next], nodes),
            ChangeMembers::ReplaceAllVoters(next) => {
                Membership::new(vec![configs[configs.len() - 1].clone(), next], nodes)
            }
            ChangeMembers::ReplaceAllNodes(nodes) => Membership::new(configs, nodes),
            other => unreachable!("{other:?}"),
        }
    }

    #[test]
    #[ignore = "slow: takes ten processor seconds or more"]
    fn every_step_of_a_leader_is_sound_to_those_who_know_the_generation_and_every_walk_ends_at_the_last() {
        let everyone: Nodes = (1..=6).collect();
        for seed in 1..2000 {
            let mut random = Random(seed);
            let mut generations: Vec<Nodes> = Vec::new();
            while generations.len() < 6 {
                generations.extend(Some(random.nodes_of(&everyone)).filter(|nodes| !nodes.is_empty()));
            }
            let mut known = 1;
            let mut walk = vec![first_membership(&generations[0])];
            loop {
                let is_settled = walk.len() > 200;
                known = if is_settled { generations.len() } else { (known + random.below(2)).min(generations.len()) };
                let now = &walk[walk.len() - 1];
                let followers = FollowerStatus {
                    following: if is_settled { everyone.clone() } else { random.nodes_of(&everyone) },
                    informed: random.nodes_of(&everyone),
                    is_fresh: !is_settled && random.below(2) == 0,
                };
                match next_step(&generations[..known], now, &followers) {
                    Some(change) => {
                        let next = changed(now, change);
                        assert_eq!(judge_step(&generations, now, &next), Verdict::Sound, "{now:?} {next:?}");
                        let unheard = &generations[..generation_of(&next).0 as usize];
                        assert_eq!(judge_step(unheard, now, &next), Verdict::Unheard, "{now:?} {next:?}");
                        walk.push(next);
                    }
                    None if is_settled => break,
                    None => walk.push(now.clone()),
                }
            }
            let last = &walk[walk.len() - 1];
            assert!(has_arrived(&generations, last));
            assert_eq!((last.get_joint_config(), &nodes_of(last)), (&vec![generations[5].clone()], &generations[5]));
            for (at, before) in walk.iter().enumerate().step_by(7) {
                for after in walk[at..].iter().step_by(5) {
                    assert_eq!(judge_leap(&generations, before, after), Verdict::Sound, "{before:?} {after:?}");
                }
            }
        }
    }

    fn membership(configs: &[&[u64]], nodes: &[u64], generation: u32) -> Membership {
        let configs = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        Membership::new(configs, with_generation(nodes.iter().copied().collect(), Generation(generation)))
    }

    #[test]
    fn other_steps_are_wrong() {
        let known: Vec<Nodes> = vec![[1, 2, 3].into(), [1, 2, 3, 4].into(), [1, 2, 3].into(), [2, 3, 5].into()];
        let judge = |before: &Membership, after: &Membership| judge_step(&known, before, after);
        let aimed = membership(&[&[1, 2, 3]], &[1, 2, 3, 5], 3);
        assert_eq!(judge(&first_membership(&known[0]), &aimed), Verdict::Sound);
        assert_eq!(judge(&aimed, &membership(&[&[1, 2, 3], &[2, 3]], &[1, 2, 3, 5], 3)), Verdict::Sound);
        for wrong in [
            // Back to an earlier generation.
            membership(&[&[1, 2, 3]], &[1, 2, 3, 4], 1),
            // Without a member that stays, with a node that does not join, and with no voters.
            membership(&[&[1, 2, 3], &[2]], &[1, 2, 3, 5], 3),
            membership(&[&[1, 2, 3], &[2, 3, 9]], &[1, 2, 3, 5, 9], 3),
            membership(&[&[1, 2, 3], &[]], &[1, 2, 3, 5], 3),
            // In one step, without a majority of the old voters.
            membership(&[&[2, 3, 5]], &[2, 3, 5], 3),
            membership(&[&[2, 3], &[2, 3, 5]], &[2, 3, 5], 3),
            // A newcomer that does not get the log.
            membership(&[&[1, 2, 3]], &[1, 2, 3], 3),
            membership(&[&[1, 2, 3], &[2, 3], &[2, 3, 5]], &[1, 2, 3, 5], 3),
        ] {
            assert_eq!(judge(&aimed, &wrong), Verdict::Wrong, "{wrong:?}");
        }
        let begun = membership(&[&[1, 2, 3], &[2, 3]], &[1, 2, 3, 5], 3);
        assert_eq!(judge(&begun, &membership(&[&[2, 3]], &[1, 2, 3, 5], 3)), Verdict::Sound);
        assert_eq!(judge(&begun, &membership(&[&[1, 2, 3]], &[1, 2, 3, 5], 3)), Verdict::Wrong);
    }
}
