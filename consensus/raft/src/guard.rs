//! Validates requests from other members before openraft sees them.
//!
//! openraft trusts all members, but ours may belong to other organisations. Anything that would make openraft panic, or
//! let a member take over the group, is rejected here.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, MembershipState};

use super::election::{Contact, has_leader, leader_of};
use super::log::LogStore;
use super::membership::{Generations, Verdict, generation_of, judge_step, settled_membership};
use super::message::Request;
use super::types::{Entry, Raft, TypeConfig, Vote};

/// A term this far ahead cannot come from real elections. Accepting it could exhaust the range of terms.
const TERM_LEAP_MAX: u64 = 1 << 32;

/// Decides which requests from other members are accepted.
pub(super) struct Guard {
    pub raft: Raft,
    pub log: LogStore,
    pub generations: Generations,
    pub contact: Arc<Contact>,
    /// For this long after hearing from a leader, we ignore unknown nodes that claim to lead.
    pub lease: Duration,
}

impl Guard {
    /// Whether to answer `from`: it is a member, or may become one soon.
    pub fn hears(&self, from: u64, request: &Request) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let in_force = metrics.membership_config.membership();
        let known = self.generations.borrow();
        let reached = generation_of(in_force).0 as usize;
        if in_force.get_node(&from).is_some() || known.iter().skip(reached).any(|nodes| nodes.contains(&from)) {
            return true;
        }
        let vote = match request {
            Request::Append(append) => append.vote,
            Request::SnapshotChunk(chunk) => chunk.vote,
            _ => return false,
        };
        // A network node that is in none of our generations belongs to a later one. If we have no other leader we must
        // listen to it, or we would never learn of that generation.
        let is_new = !known.iter().any(|nodes| nodes.contains(&from));
        let has_another = leader_of(&metrics) != Some(from) && has_leader(&metrics, &self.contact, self.lease);
        // A node that was removed while it was away may still think that it leads. We only answer to tell it that it
        // does not.
        vote < metrics.vote || (is_new && !has_another)
    }

    /// Checks that `from` can be the leader under this vote.
    pub fn check_leader(&self, from: u64, vote: &Vote) -> Result<(), &'static str> {
        let is_own = vote.leader_id.node_id == from && vote.committed && !self.leaps(vote.leader_id.term);
        if is_own { Ok(()) } else { Err("the vote is not the sender's") }
    }

    pub fn leaps(&self, term: u64) -> bool {
        term > self.raft.metrics().borrow().current_term.saturating_add(TERM_LEAP_MAX)
    }

    /// How many of an append's entries are acceptable. If a membership entry targets an unknown generation, only the
    /// entries before it are: they may be the ones that announce that generation.
    pub async fn check_entries(&self, append: &AppendEntriesRequest<TypeConfig>) -> Result<usize, &'static str> {
        let is_membership = |entry: &Entry| matches!(entry.payload, EntryPayload::Membership(_));
        let memberships = if append.prev_log_id == self.log.last_log_id() && !append.entries.iter().any(is_membership) {
            // The common case: commands appended at the end of the log. The membership does not matter.
            MembershipState::default()
        } else {
            let memberships = self.raft.with_raft_state(|state| state.membership_state.clone()).await;
            memberships.map_err(|_| "this member has stopped")?
        };
        // openraft treats the second-to-last membership as committed, and cannot roll back past it.
        let settled = *memberships.committed().log_id();
        let leader = append.vote.leader_id;
        let known = Arc::clone(&self.generations.borrow());
        let mut prev = append.prev_log_id;
        if prev.is_some_and(|prev| prev.leader_id > leader || self.log.contradicts_committed(&prev, settled)) {
            return Err("the previous log id is impossible");
        }
        if prev.is_some_and(|prev| !self.log.contains_or_purged(&prev)) {
            // The leader is only probing for where our log diverges, and will be told that this position does not
            // match.
            return Ok(0);
        }
        let mut membership = None;
        for (at, entry) in append.entries.iter().enumerate() {
            let log_id = entry.log_id;
            if self.log.contradicts_committed(&log_id, settled) {
                return Err("another entry is committed in its place");
            }
            if log_id.index != prev.map_or(0, |prev| prev.index.saturating_add(1)) {
                return Err("the entries are not consecutive");
            }
            if log_id.leader_id > leader || prev.is_some_and(|prev| prev.leader_id > log_id.leader_id) {
                return Err("the entries' terms are not in order");
            }
            prev = Some(log_id);
            if self.log.contains_or_purged(&log_id) {
                continue;
            }
            // The latest membership may come from an entry that this one replaces.
            let before = membership.get_or_insert_with(|| {
                let effective = memberships.effective();
                let stays = effective.log_id().is_none_or(|effective| effective.index < log_id.index);
                if stays { effective.membership() } else { settled_membership(&memberships) }
            });
            if let EntryPayload::Membership(next) = &entry.payload {
                match judge_step(&known, before, next) {
                    Verdict::Sound => *before = next,
                    Verdict::Unheard => return Ok(at),
                    Verdict::Wrong => return Err("the membership cannot be changed this way"),
                }
            }
        }
        Ok(append.entries.len())
    }
}
