//! Votes for each ledger's next replicas, origins and rules, so that they match the system ledger.
//!
//! ```text
//! the owner wants other nodes; or an organisation has joined, changed or left; or all know newer [rules](super::rules)
//!     -> the nodes that are to order the ledger learn it -> a quorum of them has it
//!     -> each replica votes for them on the ledger itself -> a quorum's votes end the epoch
//! ```
//! So a ledger never moves to nodes that are down, and keeps running while they copy it.

use super::{Running, Shared};
use crate::peers::Service;
use crate::replica::ReplicaHandle;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use waybill_ledger::contract::SystemState;
use waybill_ledger::epochs::may_follow;
use waybill_types::membership::quorum;
use waybill_types::{Codec, Height, LedgerId, Member, Membership, NodeId, Reconfiguration, Transaction};

/// How often to check whether the wanted nodes are ready.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(2);
/// How many ledgers are checked concurrently.
const LOOKS_AT_A_TIME: usize = 32;
/// A node that lacks at most this many blocks counts as caught up, since more arrive while we ask.
const LAG_MAX: Height = 1024;

/// Votes until the node stops.
pub(super) async fn follow(shared: Arc<Shared>) {
    let Some(peers) = shared.peers.get() else { return };
    let (mut changed, mut stop) = (shared.system_changed.subscribe(), shared.stopped());
    let (mut releases, mut told) = (peers.about_changed(), (shared.global.system().rules(), Vec::new()));
    loop {
        changed.borrow_and_update();
        releases.borrow_and_update();
        shared.report_rules(&mut told);
        let system = shared.global.system();
        // Run these concurrently: each check is slow if a node is away.
        let looks = shared.unsettled(&system).into_iter().map(|replica| shared.vote(&system, replica));
        let looks = stream::iter(looks).buffer_unordered(LOOKS_AT_A_TIME);
        let under_way = looks.fold(false, |some, one| async move { some || one }).await || shared.has_unstarted();
        tokio::select! {
            Ok(()) = changed.changed() => {}
            Ok(()) = releases.changed() => {}
            () = tokio::time::sleep(LOOK_EVERY), if under_way => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
    }
}

impl Shared {
    /// The replicas of ledgers that may need a new epoch. If the roster has never changed, these are only the moved
    /// ledgers and those on older rules.
    fn unsettled(&self, system: &SystemState) -> Vec<ReplicaHandle> {
        let all = self.replicas.iter().map(|running| running.handle.clone());
        if system.roster().revision() > 0 {
            return all.collect();
        }
        let moved: BTreeSet<LedgerId> = system.moves().map(|(ledger, _)| ledger).collect();
        // A ledger's rules are unknown before its first block.
        let newest = |replica: &ReplicaHandle| {
            replica.reader.rules().is_some_and(|rules| rules >= self.wanted_rules(system, replica.ledger))
        };
        all.filter(|replica| moved.contains(&replica.ledger) || !newest(replica)).collect()
    }

    /// Votes for the ledger's next epoch if we are a replica and the new members are ready. Returns true while that
    /// epoch has not started.
    async fn vote(&self, system: &SystemState, replica: ReplicaHandle) -> bool {
        let current = replica.membership();
        let Some(members) = system.successors(replica.ledger, &current) else { return false };
        let (origins, mut left) = new_origins(system, &replica, &members);
        let mut there = members == current.members && origins.is_empty() && left.is_empty();
        if !replica.progress().borrow().member {
            return !there;
        }
        let Some(rules) = replica.reader.rules() else { return true };
        let wanted = self.wanted_rules(system, replica.ledger);
        // New rules get their own epoch. Replicas may not yet agree on who supports them, and that must not block a
        // change of members.
        if there && rules < wanted {
            left.push(wanted.as_node());
            there = false;
        }
        let membership = Membership { epoch: current.epoch + 1, members };
        if !may_follow(&current, &membership) {
            // The ledger would reject the vote, for example with ten replicas.
            return false;
        }
        let next = Reconfiguration { membership, origins, left };
        let this_epochs = |vote: &Reconfiguration| vote.membership.epoch == next.membership.epoch;
        let voted = |running: &Running| running.voted.lock().clone().filter(this_epochs);
        let voted = self.replicas.get(&replica.ledger).and_then(|running| voted(&running));
        if there && voted.is_none_or(|voted| voted == next) {
            return false;
        }
        // If the ledger is to stay where it is, vote for that too, so that earlier votes to move it cannot later form a
        // quorum.
        if there || self.are_ready(&replica, &next.membership.members).await {
            self.submit_vote(&replica, next);
        }
        true
    }

    /// Submits a vote, unless we have already submitted the same one since this node started.
    fn submit_vote(&self, replica: &ReplicaHandle, next: Reconfiguration) {
        let Some(running) = self.replicas.get(&replica.ledger) else { return };
        let mut voted = running.voted.lock();
        // We do not wait for the outcome: it shows when the next epoch starts.
        if voted.as_ref() != Some(&next) && replica.submit(Transaction::Reconfigure(next.clone())).is_ok() {
            tracing::info!(ledger = %replica.ledger, epoch = next.membership.epoch, "voting for the next epoch");
            *voted = Some(next);
        }
    }

    /// Whether a quorum of these nodes has caught up with our copy of the ledger.
    async fn are_ready(&self, replica: &ReplicaHandle, members: &[Member]) -> bool {
        let Some(peers) = self.peers.get() else { return false };
        let least = replica.progress().borrow().executed.saturating_sub(LAG_MAX).max(1);
        let others = members.iter().map(|member| member.node).filter(|node| *node != self.me());
        let asked = others.map(|node| peers.call(node, Service::Height, replica.ledger.to_bytes(), PATIENCE));
        let heights = join_all(asked).await.into_iter().filter_map(|answer| Height::from_bytes(&answer.ok()?).ok());
        let me = members.iter().any(|member| member.node == self.me());
        let ready = heights.filter(|height| *height >= least).count() + usize::from(me);
        ready >= quorum(members.len())
    }
}

/// The origins to add and to remove in the next epoch, so that exactly the network's nodes may submit.
fn new_origins(system: &SystemState, replica: &ReplicaHandle, members: &[Member]) -> (Vec<Member>, Vec<NodeId>) {
    let Some(config) = replica.reader.config() else { return (Vec::new(), Vec::new()) };
    // A node that has left stays a replica if no other can take its place.
    let wanted = system.roster().members().iter().chain(members);
    let wanted: BTreeMap<NodeId, &Member> = wanted.map(|member| (member.node, member)).collect();
    let known = replica.reader.terms().origins(&config.origins);
    let new = wanted.values().filter(|member| known.get(&member.node) != Some(**member));
    let left = known.keys().filter(|node| !wanted.contains_key(node));
    (new.map(|member| (*member).clone()).collect(), left.copied().collect())
}
