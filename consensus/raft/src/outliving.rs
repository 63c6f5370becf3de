//! Lets the last members of a group continue after the others were dismissed.
//!
//! A change of members needs a majority of the old ones, and a dismissed node cannot be reached. If the latest
//! generation leaves no majority, a survivor therefore writes the membership change itself. Entries that only the
//! dismissed members had committed are lost. The same applies to a new node that starts from the backup of a group's
//! only member.
//!
//! Among several survivors, a node may write the change only if its log is at least as long as every other survivor's,
//! since any of them may have applied entries that the rest lack. The change then makes its log the longest, and an
//! ordinary election among the survivors commits it.

use std::sync::Arc;

use openraft::raft::AppendEntriesRequest;
use openraft::{CommittedLeaderId, EntryPayload};
use tokio::time::sleep;

use super::election::{Contact, has_leader, leader_of};
use super::log::LogStore;
use super::membership::{Generations, Nodes, last_generation, survivors, with_generation};
use super::message::{Request, Response};
use super::network::Members;
use super::options::Options;
use super::types::{Entry, LogId, Membership, Raft, Vote};

/// How many election timeouts pass without a leader before the others count as gone.
const ELECTIONS_WAITED: u32 = 2;

#[derive(Clone)]
pub(super) struct Outliving {
    pub id: u64,
    pub raft: Raft,
    pub log: LogStore,
    pub members: Members,
    pub generations: Generations,
    pub contact: Arc<Contact>,
    pub options: Options,
}

impl Outliving {
    /// Runs for as long as there can be new generations.
    pub async fn run(mut self) {
        let patience = self.options.election_max * ELECTIONS_WAITED;
        loop {
            self.generations.mark_unchanged();
            sleep(patience).await;
            if let Some((survivors, mut step)) = self.step() {
                let metrics = self.raft.metrics().borrow().clone();
                if has_leader(&metrics, &self.contact, patience) {
                    continue;
                }
                if self.is_furthest(&survivors, step.prev_log_id).await {
                    tracing::warn!(group = %self.options.name, node = self.id, "the group's majority was dismissed: continuing without it");
                } else if leader_of(&metrics) == Some(self.id) {
                    // Step down, because the others vote for nobody while they hear from us. An empty append with the
                    // higher term is enough to make us a follower.
                    step.entries.clear();
                } else {
                    continue;
                }
                if let Err(error) = self.raft.append_entries(step).await {
                    tracing::debug!(group = %self.options.name, %error, "the group has stopped");
                    return;
                }
            } else if self.generations.changed().await.is_err() {
                return;
            }
        }
    }

    /// Whether all other survivors would vote for a log that ends here, and ours still does.
    async fn is_furthest(&self, survivors: &Nodes, last: Option<LogId>) -> bool {
        for other in survivors.iter().filter(|survivor| **survivor != self.id) {
            let answer = self.members.ask(*other, &Request::Poll(last), self.options.election_min).await;
            if !matches!(answer, Ok(Response::Poll(true))) {
                return false;
            }
        }
        self.log.last_log_id() == last
    }

    /// If this member is a survivor, returns the survivors and the append that makes them the only voters. openraft
    /// takes entries only from a leader, so the append comes in the name of a dismissed member, which never gets to use
    /// that term.
    fn step(&self) -> Option<(Nodes, AppendEntriesRequest<super::types::TypeConfig>)> {
        let metrics = self.raft.metrics().borrow().clone();
        let known = self.generations.borrow().clone();
        let now = metrics.membership_config.membership();
        let goal = known.last()?;
        let survivors = survivors(now, goal).filter(|survivors| survivors.contains(&self.id))?;
        let term = metrics.current_term + 1;
        let dismissed = now.voter_ids().find(|voter| !goal.contains(voter))?;
        let last = self.log.last_log_id()?;
        let log_id = LogId::new(CommittedLeaderId::new(term, dismissed), last.index + 1);
        let next = Membership::new(vec![survivors.clone()], with_generation(goal.clone(), last_generation(&known)));
        let step = AppendEntriesRequest {
            vote: Vote::new_committed(term, dismissed),
            prev_log_id: Some(last),
            entries: vec![Entry { log_id, payload: EntryPayload::Membership(next) }],
            leader_commit: (survivors.len() == 1).then_some(log_id),
        };
        Some((survivors, step))
    }
}
