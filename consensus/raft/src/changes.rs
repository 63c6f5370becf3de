//! This module is the leader's task that moves the group to its latest generation of members.
//!
//! It takes the steps that [`membership`](super::membership) defines.

use std::sync::Arc;
use std::time::Duration;

use openraft::{ChangeMembers, ServerState};
use tokio::time::{Instant, sleep, timeout};

use super::election::View;
use super::log::LogStore;
use super::membership::{FollowerStatus, Generations, Nodes, generation_of, has_arrived, last_generation, next_step};
use super::message::Request;
use super::network::Members;
use super::options::Options;
use super::types::{Generation, LogId, Metrics, Raft};

/// A new member counts as caught up if what it lacks fits in this many appends. Under load, something is always in
/// flight.
const MISSING_APPENDS_MAX: u64 = 4;

/// Decides when the leader changes the membership.
#[derive(Clone)]
pub(super) struct Changes {
    pub raft: Raft,
    pub log: LogStore,
    pub members: Members,
    pub generations: Generations,
    pub options: Options,
}

/// A membership change, and the membership that it starts from.
struct Step {
    from: Option<LogId>,
    change: ChangeMembers<u64, Generation>,
    /// Set if the step targets a new generation. A majority must know that generation first, or the entry would block
    /// all later ones.
    aims_at: Option<Generation>,
    view: View,
}

impl Changes {
    /// Runs until the group stops.
    pub async fn run(self) {
        let mut metrics = self.raft.metrics();
        // Since when this member has led with the current membership.
        let mut in_force = (None, Instant::now());
        loop {
            let step = {
                let metrics = metrics.borrow_and_update();
                let log_id = *metrics.membership_config.log_id();
                if metrics.state != ServerState::Leader || in_force.0 != log_id {
                    in_force = (log_id, Instant::now());
                }
                self.next(&metrics, in_force.1.elapsed())
            };
            if let Some(step) = step {
                if !self.make(step).await {
                    sleep(self.options.heartbeat).await;
                }
            } else if metrics.changed().await.is_err() {
                // The group has stopped. While it runs, a leader's metrics change at least once per heartbeat, so no
                // timer is needed.
                return;
            }
        }
    }

    fn next(&self, metrics: &Metrics, age: Duration) -> Option<Step> {
        let replication = metrics.replication.as_ref()?;
        let stored = &metrics.membership_config;
        let from = *stored.log_id();
        let membership = stored.membership();
        let known = Arc::clone(&self.generations.borrow());
        if has_arrived(&known, membership) {
            return None;
        }
        // A leader that was removed makes no more changes. A new leader first commits an entry of its own, which tells
        // it that all earlier ones are committed.
        let is_established = metrics.last_applied.is_some_and(|applied| applied.leader_id.term == metrics.current_term);
        if metrics.state != ServerState::Leader || membership.get_node(&metrics.id).is_none() || !is_established {
            return None;
        }
        let informed = replication.iter().filter(|(id, at)| **id == metrics.id || **at >= from);
        let informed: Nodes = informed.map(|(id, _)| *id).collect();
        let missing_bytes = |id| {
            let at = replication.get(id).copied().flatten().map(|at| at.index);
            self.log.bytes_between(at, u64::MAX)
        };
        let missing_bytes_max = MISSING_APPENDS_MAX * self.options.append_bytes_limit;
        let following = informed.iter().filter(|id| missing_bytes(id) <= missing_bytes_max).copied().collect();
        let followers = FollowerStatus { following, informed, is_fresh: age < self.options.election_max };

        let change = next_step(&known, membership, &followers)?;
        let last = last_generation(&known);
        let aims_at = (generation_of(membership) < last).then_some(last);
        Some(Step { from, change, aims_at, view: View::of(metrics) })
    }

    /// Performs a step, and returns whether it succeeded.
    async fn make(&self, step: Step) -> bool {
        let Step { from, change, aims_at, view } = step;
        if let Some(generation) = aims_at
            && !view.agrees(&self.members, Request::Heard(generation), self.options.election_min).await
        {
            return false;
        }
        // The decision may be based on a membership that has since changed.
        let is_current = self.raft.with_raft_state(move |state| {
            state.server_state == ServerState::Leader && *state.membership_state.effective().log_id() == from
        });
        if !is_current.await.unwrap_or(false) {
            return false;
        }
        tracing::info!(group = %self.options.name, ?change, "changing the members");
        // There is no answer if this member loses leadership at the wrong moment. The next leader continues from the
        // group's current state.
        let changed = timeout(self.options.append_timeout, self.raft.change_membership(change, true)).await;
        matches!(changed, Ok(Ok(_)))
    }
}
