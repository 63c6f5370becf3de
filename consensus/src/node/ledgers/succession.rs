//! Votes for each ledger's next replicas, origins and rules, so that they match the system ledger.
//!
//! ```text
//! the owner wants other nodes; or an organisation has joined, changed or left; or all know newer [rules](super::rules)
//!     -> the nodes that are to sequence the ledger learn it -> a quorum of them has it
//!     -> each replica votes for them on the ledger itself -> a quorum's votes end the epoch
//! ```
//! A ledger therefore never moves to nodes that are down, and keeps running while the new nodes copy it. From rules 0.3
//! on, a change of origins is [admitted](super::admission) without a new epoch.

use super::admission;
use super::replicas::Replicas;
use super::rules::Upgrades;
use crate::events::Changed;
use crate::node::network::roster::Network;
use crate::replica::ReplicaHandle;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use waybill_ledger::epochs::may_follow_under;
use waybill_ledger::roster::Roster;
use waybill_ledger::state_machine::SystemState;
use waybill_links::{Peers, Service};
use waybill_types::membership::quorum;
use waybill_types::{
    Admission, Codec, Epoch, Height, LedgerEntry, LedgerId, Member, Membership, NodeId, Reconfiguration, Rules,
};

/// How often to check whether the wanted nodes are ready.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The delay of the first check after a change. It is short, since producers wait while a topic moves to the network's
/// ordering.
const FIRST_LOOK_AFTER: Duration = Duration::from_millis(60);
const PATIENCE: Duration = Duration::from_secs(2);
/// How often to check whether newer rules have waited long enough for members.
const LOOK_AT_RULES_EVERY: Duration = Duration::from_secs(60);
/// How many ledgers are checked concurrently.
const LOOKS_AT_A_TIME: usize = 32;
/// A node that lacks at most this many blocks counts as caught up, since more arrive while we ask.
const LAG_MAX: Height = 1024;

pub(crate) struct Succession {
    network: Arc<Network>,
    replicas: Arc<Replicas>,
    upgrades: Arc<Upgrades>,
    peers: Peers,
    /// Our last vote for each ledger's next epoch since this node started.
    voted: Mutex<BTreeMap<LedgerId, Reconfiguration>>,
    /// Our last vote for each ledger's admission, with the epoch in which we cast it. A new epoch discards such votes.
    admitted: Mutex<BTreeMap<LedgerId, (Epoch, Admission)>>,
    /// The roster and the epoch in which the system ledger last needed no admission. The result is cached because the
    /// check visits all nodes.
    has_all_origins: Mutex<Option<(Arc<Roster>, Epoch)>>,
}

impl Succession {
    pub(crate) fn new(
        network: Arc<Network>,
        replicas: Arc<Replicas>,
        upgrades: Arc<Upgrades>,
        peers: Peers,
    ) -> Arc<Self> {
        Arc::new(Succession {
            network,
            replicas,
            upgrades,
            peers,
            voted: Mutex::default(),
            admitted: Mutex::default(),
            has_all_origins: Mutex::default(),
        })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let mut events = self.network.events();
        let mut releases = self.peers.about_changed();
        let mut told = (self.network.system().rules(), Vec::new());
        let mut changed = events.next().await;
        let mut pause = FIRST_LOOK_AFTER;
        let mut has_new_release = true;
        loop {
            let system = self.network.system();
            if std::mem::take(&mut has_new_release) || changed == Changed::Anything || system.rules() < Rules::NEWEST {
                self.upgrades.report_rules(&self.peers, &mut told);
            }
            self.voted.lock().retain(|ledger, _| !changed.concerns(*ledger) || self.replicas.contains(*ledger));
            self.admitted.lock().retain(|ledger, _| !changed.concerns(*ledger) || self.replicas.contains(*ledger));

            // Run these concurrently: each check is slow if a node is away.
            let look = async |replica: ReplicaHandle| {
                let ledger = replica.ledger;
                let admits = self.vote_on_origins(&system, &replica);
                (self.vote(&system, replica).await || admits).then_some(ledger)
            };
            let looks = stream::iter(self.unsettled(&system, &changed)).map(look).buffer_unordered(LOOKS_AT_A_TIME);
            let under_way: Vec<LedgerId> = looks.filter_map(std::future::ready).collect().await;

            changed = Changed::default();
            tokio::select! {
                next = events.next() => (changed, pause) = (next, FIRST_LOOK_AFTER),
                _ = releases.changed() => has_new_release = true,
                () = tokio::time::sleep(pause), if !under_way.is_empty() => pause = LOOK_EVERY.min(2 * pause),
                () = tokio::time::sleep(LOOK_AT_RULES_EVERY), if system.rules() < Rules::NEWEST => {}
            }
            // Only the system ledger's rules depend on the peers' releases, and on the time.
            changed = changed.and(under_way).and([LedgerId::SYSTEM]);
        }
    }

    /// The changed replicas of ledgers that may need a new epoch. If the roster has never changed, these are only the
    /// system ledger, the moved ledgers and those on older rules.
    fn unsettled(&self, system: &SystemState, changed: &Changed) -> Vec<ReplicaHandle> {
        let all = changed.among(&self.replicas).into_iter().filter(|replica| !system.is_frozen(replica.ledger.topic));
        if system.roster().revision() > 0 {
            return all.collect();
        }
        let moved: BTreeSet<LedgerId> = system.moves().map(|(ledger, _)| ledger).chain([LedgerId::SYSTEM]).collect();
        // A ledger's rules are unknown before its first block.
        let newest = |replica: &ReplicaHandle| {
            replica
                .reader
                .rules()
                .is_some_and(|rules| rules >= self.upgrades.wanted_rules(&self.peers, system, replica.ledger))
        };
        all.filter(|replica| moved.contains(&replica.ledger) || !newest(replica)).collect()
    }

    /// Votes for the admission that a ledger needs, if we are a replica. Returns true while it needs one, or has no
    /// blocks yet.
    fn vote_on_origins(&self, system: &SystemState, replica: &ReplicaHandle) -> bool {
        let Some(rules) = replica.reader.rules() else { return true };
        let may_vote = replica.progress().borrow().member && rules.know_admissions();
        let is_system = replica.ledger == LedgerId::SYSTEM;
        let epoch = replica.membership().epoch;
        let is_unchanged =
            |(roster, then): &(Arc<Roster>, Epoch)| Arc::ptr_eq(roster, system.roster()) && *then == epoch;
        if !may_vote || is_system && self.has_all_origins.lock().as_ref().is_some_and(is_unchanged) {
            return false;
        }
        let Some(wanted) = admission::wanted(system, replica) else {
            if is_system {
                *self.has_all_origins.lock() = Some((system.roster().clone(), epoch));
            }
            return false;
        };
        let vote = (epoch, wanted);
        let mut admitted = self.admitted.lock();
        if admitted.get(&replica.ledger) != Some(&vote) && replica.submit(LedgerEntry::Admit(vote.1.clone())).is_ok() {
            admitted.insert(replica.ledger, vote);
        }
        true
    }

    /// Votes for the ledger's next epoch if we are a replica and the new members are ready. Returns true while that
    /// epoch has not started.
    async fn vote(&self, system: &SystemState, replica: ReplicaHandle) -> bool {
        let current = replica.membership();
        let Some(mut members) = system.successors(replica.ledger, &current) else { return false };
        let Some(rules) = replica.reader.rules() else { return true };
        let wanted = self.upgrades.wanted_rules(&self.peers, system, replica.ledger);
        // If only newer rules allow the wanted placement, keep the current members until those rules apply.
        if rules < wanted
            && !may_follow_under(rules, &current, &Membership { epoch: current.epoch + 1, members: members.clone() })
        {
            members.clone_from(&current.members);
        }
        let (origins, mut left) =
            if rules.know_admissions() { Default::default() } else { new_origins(system, &replica, &members) };
        let mut there = members == current.members && origins.is_empty() && left.is_empty();
        if !replica.progress().borrow().member {
            return !there;
        }
        // New rules get their own epoch. Replicas may not yet agree on who supports them, and that must not block a
        // change of members.
        if there && rules < wanted {
            left.push(wanted.as_node());
            there = false;
        }
        let membership = Membership { epoch: current.epoch + 1, members };
        if !may_follow_under(rules, &current, &membership) {
            // The ledger would reject the vote, for example with ten replicas.
            return false;
        }
        let next = Reconfiguration { membership, origins, left };
        let this_epochs = |vote: &Reconfiguration| vote.membership.epoch == next.membership.epoch;
        let voted = self.voted.lock().get(&replica.ledger).cloned().filter(this_epochs);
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
        let mut voted = self.voted.lock();
        // We do not wait for the outcome: it shows when the next epoch starts.
        if voted.get(&replica.ledger) != Some(&next) && replica.submit(LedgerEntry::Reconfigure(next.clone())).is_ok() {
            tracing::info!(parent: &replica.span(), ledger = %replica.ledger, epoch = next.membership.epoch, "voting for the next epoch");
            voted.insert(replica.ledger, next);
        }
    }

    /// Whether a quorum of these nodes has caught up with our copy of the ledger.
    async fn are_ready(&self, replica: &ReplicaHandle, members: &[Member]) -> bool {
        let least = replica.progress().borrow().executed.saturating_sub(LAG_MAX).max(1);
        let others = members.iter().map(|member| member.node).filter(|node| *node != self.network.me());
        let asked = others.map(|node| self.peers.call(node, Service::Height, replica.ledger.to_bytes(), PATIENCE));
        let heights = join_all(asked).await.into_iter().filter_map(|answer| Height::from_bytes(&answer.ok()?).ok());
        let me = members.iter().any(|member| member.node == self.network.me());
        let ready = heights.filter(|height| *height >= least).count() + usize::from(me);
        ready >= quorum(members.len())
    }
}

/// Before rules 0.3: the origins to add and to remove in the next epoch, so that exactly the network's nodes may
/// submit.
fn new_origins(system: &SystemState, replica: &ReplicaHandle, members: &[Member]) -> (Vec<Member>, Vec<NodeId>) {
    // A node that has left stays a replica if no other can take its place.
    let wanted = system.roster().members().iter().chain(members);
    let wanted: BTreeMap<NodeId, &Member> = wanted.map(|member| (member.node, member)).collect();
    let submitters = replica.reader.submitters();
    let known = submitters.present();
    let new = wanted.values().filter(|member| known.get(&member.node) != Some(**member));
    let left = known.keys().filter(|node| !wanted.contains_key(node));
    (new.map(|member| (*member).clone()).collect(), left.copied().collect())
}
