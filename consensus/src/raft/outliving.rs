//! Lets the last member of a group go on after the others were dismissed.
//!
//! A change of members needs a majority of the old ones, and a dismissed node cannot be reached. So if the latest generation leaves
//! a single voter, that one writes the step itself. What only the others had committed is lost. The same holds for a new node that
//! starts from the backup of a group's only member.

use std::sync::Arc;

use openraft::raft::AppendEntriesRequest;
use openraft::{CommittedLeaderId, EntryPayload};
use tokio::time::sleep;

use super::election::{Contact, has_leader};
use super::log::LogStore;
use super::membership::{Generations, last_generation, survivor, with_generation};
use super::options::Options;
use super::types::{Entry, LogId, Membership, Raft, Vote};

/// How many election timeouts pass without a leader before the others count as gone.
const ELECTIONS_WAITED: u32 = 2;

#[derive(Clone)]
pub(super) struct Outliving {
    pub id: u64,
    pub raft: Raft,
    pub log: LogStore,
    pub generations: Generations,
    pub contact: Arc<Contact>,
    pub options: Options,
}

impl Outliving {
    /// Runs for as long as there can be new generations.
    pub async fn drive(mut self) {
        let patience = self.options.election_max * ELECTIONS_WAITED;
        loop {
            self.generations.mark_unchanged();
            sleep(patience).await;
            if let Some(step) = self.step() {
                if has_leader(&self.raft.metrics().borrow(), &self.contact, patience) {
                    continue;
                }
                tracing::warn!(group = %self.options.name, node = self.id, "the group's other members were dismissed: going on without them");
                if let Err(error) = self.raft.append_entries(step).await {
                    tracing::debug!(group = %self.options.name, %error, "the group has stopped");
                    return;
                }
            } else if self.generations.changed().await.is_err() {
                return;
            }
        }
    }

    /// The append that makes us the only voter, if we are the survivor. openraft takes entries only from a leader, so this one
    /// comes in the name of a dismissed member, which never gets to use that term.
    fn step(&self) -> Option<AppendEntriesRequest<super::types::TypeConfig>> {
        let (metrics, known) = (self.raft.metrics().borrow().clone(), self.generations.borrow().clone());
        let (now, goal) = (metrics.membership_config.membership(), known.last()?);
        survivor(now, goal).filter(|survivor| *survivor == self.id)?;
        let (term, dismissed) = (metrics.current_term + 1, now.voter_ids().find(|voter| !goal.contains(voter))?);
        let last = self.log.last_log_id()?;
        let log_id = LogId::new(CommittedLeaderId::new(term, dismissed), last.index + 1);
        let alone = Membership::new(vec![[self.id].into()], with_generation(goal.clone(), last_generation(&known)));
        Some(AppendEntriesRequest {
            vote: Vote::new_committed(term, dismissed),
            prev_log_id: Some(last),
            entries: vec![Entry { log_id, payload: EntryPayload::Membership(alone) }],
            leader_commit: Some(log_id),
        })
    }
}
