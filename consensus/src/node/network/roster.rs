//! Tracks what this node knows of the network and of its own place in it.
//!
//! It keeps the links and the Raft groups in step with the network's roster.

use super::partners::partners;
use crate::events::{Changed, EventSender, TopicEvents};
use crate::node::ledgers::following::Following;
use crate::node::ledgers::replicas::Replicas;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tracing::Span;
use waybill_identity::{Directory, Identity};
use waybill_ledger::genesis::Genesis;
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::organisation::Organisation;
use waybill_ledger::organisation::partners::Partners;
use waybill_ledger::roster::Roster;
use waybill_ledger::state_machine::SystemState;
use waybill_ledger::state_machine::home::Home;
use waybill_types::digest::Hasher;
use waybill_types::{Height, LedgerId, Member, Membership, NetworkId, NodeId, OrgId, PublicKey, Rules, TopicId};

/// Organisations that joined after the genesis get a prefix in this upper range, derived from their name.
const LATER_PREFIXES: u16 = 0x4000;

/// How long a replaced key is still accepted, since its node may not have heard of the change yet.
const REPLACED_KEY_GRACE: Duration = Duration::from_secs(60);

/// How often to check whether old keys still vote on any ledger.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How often a member looks for new partners in its ledgers. Those on the system ledger count at once.
const LOOK_FOR_PARTNERS_EVERY: Duration = Duration::from_secs(5);

/// A Raft group's initial members, followed by its members after each change.
type GroupMembers = Arc<Vec<BTreeSet<u64>>>;

/// A cached `Following`, with the states that it was derived from.
type KnownFollowing = (Arc<SystemState>, Arc<Partners>, Arc<Following>);

pub(crate) struct Network {
    id: NetworkId,
    identity: Arc<Identity>,
    global: Arc<GlobalLedger>,
    organisation: Arc<Organisation>,
    following: Mutex<Option<KnownFollowing>>,
    /// The roster from the operator's genesis file, as last loaded.
    told: Mutex<Arc<Roster>>,
    followed: Mutex<Followed>,
    /// The nodes that a member links to, this one included. `None` in the core, which links to all.
    linked: Mutex<Option<BTreeSet<NodeId>>>,
    directory: Arc<Directory>,
    generations: Generations,
    replicas: Arc<Replicas>,
    changed: watch::Sender<u64>,
    events: EventSender,
    renewal: Notify,
    /// The rules in force, if this program cannot read the extract that has them.
    newer_rules: Mutex<Option<Rules>>,
    /// The heights of the [stranded](crate::node::accidents::stranded) ledgers that each of our other nodes has last
    /// reported.
    pub(crate) stranded: Mutex<HashMap<NodeId, HashMap<LedgerId, Height>>>,
}

impl Network {
    pub(crate) fn new(
        genesis: &Genesis,
        identity: Arc<Identity>,
        global: Arc<GlobalLedger>,
        organisation: Arc<Organisation>,
        roster: Arc<Roster>,
        directory: Arc<Directory>,
        replicas: Arc<Replicas>,
    ) -> Self {
        let ledgered = global.system().roster().clone();
        let roster = if only_dismisses_siblings(&ledgered, &roster, &identity) {
            directory.update(ledgered.parts());
            ledgered
        } else {
            roster
        };
        if roster.are_we_unadmitted() {
            // Without their addresses and certificates, neither links nor pulls can reach other organisations.
            directory.update(roster.part(&identity.org));
        }
        global.stand_for(identity.org.clone(), identity.node, roster.clone());
        let network = Network {
            id: genesis.network_id(),
            linked: Mutex::default(),
            generations: Generations::new(&roster, &identity.org),
            identity,
            global,
            organisation,
            following: Mutex::default(),
            told: Mutex::new(roster.clone()),
            followed: Mutex::new(Followed { roster, replaced: Vec::new() }),
            directory,
            changed: watch::Sender::new(0),
            events: replicas.events().clone(),
            replicas,
            renewal: Notify::new(),
            newer_rules: Mutex::default(),
            stranded: Mutex::default(),
        };
        network.follow_partners();
        network
    }

    pub(crate) fn id(&self) -> NetworkId {
        self.id
    }

    pub(crate) fn me(&self) -> NodeId {
        self.identity.node
    }

    pub(crate) fn org(&self) -> &OrgId {
        &self.identity.org
    }

    pub(crate) fn organisation_size(&self) -> usize {
        self.roster().nodes_of(self.org()).len()
    }

    /// Describes a node for messages, such as "node 3 of acme".
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        self.roster().owner(node).map_or_else(|| format!("node {node}"), |org| format!("node {node} of {org}"))
    }

    /// Whether our organisation is in the network, and not in the core.
    pub(crate) fn is_member(&self) -> bool {
        self.roster().is_member(self.org())
    }

    /// See [`Node::is_hidden`](crate::node::Node::is_hidden).
    pub(crate) fn is_hidden(&self) -> bool {
        self.global.has_extract() && self.global.system().is_hidden(self.org())
    }

    /// See [`Node::renew_extract`](crate::node::Node::renew_extract).
    pub(crate) fn renew_extract(&self) {
        if self.is_hidden() {
            self.renewal.notify_one();
        }
    }

    pub(crate) async fn renewal_wanted(&self) {
        self.renewal.notified().await;
    }

    pub(crate) fn note_newer_rules(&self, rules: Rules) {
        *self.newer_rules.lock() = Some(rules);
    }

    /// The rules of the system ledger. This program may not know them.
    pub(crate) fn rules(&self) -> Rules {
        self.newer_rules.lock().unwrap_or_else(|| self.system().rules())
    }

    /// See [`Node::system_replicas`](crate::node::Node::system_replicas).
    pub(crate) fn system_replicas(&self) -> Arc<Membership> {
        let own = self.replicas.get(LedgerId::SYSTEM).filter(|_| !self.is_hidden()).map(|replica| replica.membership());
        let known = own.or_else(|| self.global.membership_of(LedgerId::SYSTEM));
        known.unwrap_or_else(|| Arc::new(self.global.genesis().system_membership()))
    }

    pub(crate) fn home(&self) -> Arc<Home> {
        self.organisation.home()
    }

    /// This node, and those that it should have a link to.
    pub(crate) fn linked(&self) -> Vec<Member> {
        let roster = self.roster();
        match &*self.linked.lock() {
            Some(linked) => linked.iter().filter_map(|node| roster.member(*node)).cloned().collect(),
            None => roster.members().to_vec(),
        }
    }

    /// Whether this node monitors another closely, which it does if that node is in our organisation or both are in the
    /// core. Other links must cost next to nothing when idle.
    pub(crate) fn watches(&self, roster: &Roster, other: &Member) -> bool {
        other.org == *self.org() || roster.is_core(&other.org) && !roster.is_member(self.org())
    }

    pub(crate) fn global(&self) -> &Arc<GlobalLedger> {
        waybill_tasks::preemption_point();
        &self.global
    }

    /// Creates a partition's span within its node's span. Log lines call this, so it has no preemption point: otherwise
    /// the log level would change a simulation's run for a given seed.
    pub(crate) fn span_of(&self, node: &Span, ledger: LedgerId) -> Span {
        let topic = match self.global.system().topic(ledger.topic) {
            Some(topic) => topic.full_name().to_string(),
            None if ledger == LedgerId::SYSTEM => "__system".to_owned(),
            None => ledger.topic.to_string(),
        };
        waybill_tasks::span::partition(node, topic, ledger.partition)
    }

    pub(crate) fn system(&self) -> Arc<SystemState> {
        waybill_tasks::preemption_point();
        self.global.system()
    }

    pub(crate) fn budgets(&self) -> Arc<Partners> {
        self.organisation.partners()
    }

    /// See [`Node::following`](crate::node::Node::following).
    pub(crate) fn following(&self) -> Arc<Following> {
        let system = self.system();
        let budgets = self.budgets();
        let mut known = self.following.lock();
        known.take_if(|known| !Arc::ptr_eq(&known.0, &system) || !Arc::ptr_eq(&known.1, &budgets));
        let derive = || {
            let following = Following::of(&system, &budgets, self.org());
            (system, budgets, Arc::new(following))
        };
        known.get_or_insert_with(derive).2.clone()
    }

    /// See [`Node::has_dropped`](crate::node::Node::has_dropped).
    pub(crate) fn has_dropped(&self, topic: TopicId) -> bool {
        self.budgets().dropped.contains(&topic)
            && self.system().topic(topic).is_none_or(|topic| topic.parties().all(|party| party != self.org()))
    }

    /// The members of the global Raft group, and of our organisation's.
    pub(crate) fn generations(&self) -> (watch::Receiver<GroupMembers>, watch::Receiver<GroupMembers>) {
        (self.generations.global.subscribe(), self.generations.organisation.subscribe())
    }

    /// See [`Node::system_changed`](crate::node::Node::system_changed).
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// See [`Node::topic_events`](crate::node::Node::topic_events).
    pub(crate) fn events(&self) -> TopicEvents {
        self.events.subscribe()
    }

    /// Wakes the tasks that wait for [`changes`](Self::changes), and tells them that this ledger has changed.
    pub(crate) fn note_change(&self, ledger: LedgerId) {
        self.events.replica_changed(ledger);
        self.changed.send_modify(|version| *version += 1);
    }

    /// Subscribes to the system ledger, so that each later change publishes an event and fires
    /// [`changes`](Self::changes).
    pub(crate) fn announce_changes(&self) {
        let changed = self.changed.clone();
        let events = self.events.clone();
        let org = self.org().clone();
        // The references are weak, because the global ledger owns the watcher.
        let global = Arc::downgrade(&self.global);
        let replicas = Arc::downgrade(&self.replicas);
        let announced = Mutex::new(self.global.system());
        self.global.subscribe(Box::new(move |system, with_new_epochs| {
            if let (Some(global), Some(replicas), None) = (global.upgrade(), replicas.upgrade(), with_new_epochs) {
                replicas.erase_own(&global.own_erasures());
            }

            let before = std::mem::replace(&mut *announced.lock(), system.clone());
            let has_joined = !before.roster().has_known(&org) && system.roster().has_known(&org);
            let concerned = with_new_epochs.filter(|_| !has_joined).zip(system.partitions_concerned_since(&before));
            // The order matters: a task woken by the last call may query a `Selection`.
            match concerned {
                Some((some, others)) => {
                    some.iter().chain(&others).chain([&LedgerId::SYSTEM]).for_each(|it| events.replica_changed(*it));
                }
                None => events.anything_changed(),
            }
            changed.send_modify(|version| *version += 1);
        }));
    }

    /// Applies roster changes to links and groups.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut changed = self.changes();
        let mut events = self.events();
        let mut is_passing = false;
        loop {
            let seen = self.is_member().then(|| self.ledgers_revision());
            // Update the partners first, so that a member never dials all the nodes of a new roster.
            self.follow_partners();
            is_passing =
                self.follow_roster(&if is_passing { Changed::Anything } else { events.take().unwrap_or_default() });
            tokio::select! {
                _ = changed.changed() => {}
                // Poll, because each replica reaches its next epoch in its own time.
                () = tokio::time::sleep(LOOK_EVERY), if is_passing => {}
                () = self.ledgers_changed(seen), if seen.is_some() => {}
            }
        }
    }

    /// Changes whenever the set of partners may have changed.
    fn ledgers_revision(&self) -> (u64, Height) {
        let mut executed = 0;
        // Add one, so that starting an empty replica counts too.
        self.replicas.for_each(|replica| executed += 1 + replica.progress.borrow().executed);
        (self.global.revision(), executed)
    }

    /// Waits for a revision other than `seen`. Polling for that is cheap, whereas computing the partners visits every
    /// topic.
    async fn ledgers_changed(&self, seen: Option<(u64, Height)>) {
        loop {
            waybill_tasks::tick(LOOK_FOR_PARTNERS_EVERY).await;
            if Some(self.ledgers_revision()) != seen {
                return;
            }
        }
    }

    /// The current roster: from our copy of the system ledger, or from the operator's file if that is newer, as on a
    /// newly joined node.
    pub(crate) fn roster(&self) -> Arc<Roster> {
        let ledgered = self.global.system().roster().clone();
        let told = self.told.lock().clone();
        if ledgered.are_we_alone() || !ledgered.is_behind(&told) { ledgered } else { told }
    }

    pub(crate) fn adopt_roster(&self, roster: Roster) {
        {
            let mut told = self.told.lock();
            let ledgered = self.system().roster().clone();
            let is_newer = match (roster.are_we_removed(), told.are_we_removed()) {
                // A hidden member's file may have organisations that it no longer hears of.
                (false, false) if ledgered.viewer().is_some() && !ledgered.is_behind(&told) => {
                    ledgered.is_behind(&roster)
                }
                (is_removed, was_removed) => (is_removed, roster.revision()) > (was_removed, told.revision()),
            };
            if !is_newer || told.are_we_unadmitted() || only_dismisses_siblings(&ledgered, &roster, &self.identity) {
                return;
            }
            *told = Arc::new(roster);
        }
        self.follow_told();
    }

    /// See [`Node::forget_adopted_roster`](crate::node::Node::forget_adopted_roster).
    pub(crate) fn forget_adopted_roster(&self) {
        let ledgered = self.system().roster().clone();
        if ledgered.part(self.org()) == self.roster().part(self.org()) {
            *self.told.lock() = ledgered;
            self.follow_told();
        }
    }

    fn follow_told(&self) {
        let told = self.told.lock().clone();
        self.global.stand_for(self.org().clone(), self.me(), told);
        self.follow_partners();
        self.follow_roster(&Changed::Anything);
        // New nodes may now be learners of the ledgers.
        self.events.anything_changed();
        self.note_change(LedgerId::SYSTEM);
    }

    fn follow_partners(&self) {
        let roster = self.roster();
        let linked = self.is_member().then(|| {
            let partners = partners(self.org(), &self.global, &self.replicas);
            let others = roster.core().chain(&partners).filter(|_| !roster.are_we_unadmitted());
            let organisations = others.chain([self.org()]);
            organisations.flat_map(|org| roster.nodes_of(org)).map(|node| node.id).collect()
        });
        self.linked.lock().clone_from(&linked);
        self.directory.link_only(linked);
    }

    /// Applies the current roster to links and groups. Returns true while replaced keys are still accepted. Only the
    /// replicas in `changed` are searched for such keys, so the caller must pass all replicas as long as this returns
    /// true.
    fn follow_roster(&self, changed: &Changed) -> bool {
        let Followed { roster: followed, replaced } = &mut *self.followed.lock();
        let roster = self.roster();
        let now = Instant::now();
        replaced.extend(replaced_keys(followed.members(), &roster).map(|key| (now, key)));
        replaced.retain(|(since, _)| since.elapsed() < REPLACED_KEY_GRACE);
        let mut counting = self.voting_keys(&roster, changed);
        counting.extend(replaced.iter().map(|(_, key)| *key));
        let is_passing = !counting.is_empty();
        self.directory.tolerate(counting);
        if *followed == roster {
            return is_passing;
        }
        self.directory.update(roster.parts());
        self.identity.follow(&self.directory);
        self.generations.follow(&roster, &self.identity.org);
        self.log_own_standing(&roster);
        *followed = roster;
        is_passing
    }

    /// The replaced keys that still vote on some ledger. If we refused them, a ledger might lack the votes to switch to
    /// the new keys.
    fn voting_keys(&self, roster: &Roster, changed: &Changed) -> BTreeSet<(NodeId, PublicKey)> {
        let mut members = Vec::new();
        changed.among(&self.replicas).iter().for_each(|it| members.extend_from_slice(&it.membership().members));
        replaced_keys(&members, roster).collect()
    }

    /// Logs this node's standing in the roster, which is where an operator looks when its behaviour changes.
    fn log_own_standing(&self, roster: &Roster) {
        let node = self.me();
        let revision = roster.revision();
        match roster.member(node) {
            Some(_) if roster.are_we_removed() => tracing::warn!(
                revision,
                "this organisation has been removed from the network: the node runs on alone, with its private topics and receipts"
            ),
            Some(member) if member.key == self.identity.public_key() => {
                tracing::info!(revision, nodes = roster.members().len(), "the network's organisations and nodes");
            }
            Some(_) => tracing::error!(
                %node, revision,
                "the network lists a key for this node that it does not have: start it with that key, since this one \
                 can no longer vote"
            ),
            None => tracing::error!(%node, revision, "this node is not in the network, or not any more"),
        }
    }
}

/// The roster that links and groups currently follow.
struct Followed {
    roster: Arc<Roster>,
    /// Recently replaced keys, with the time of their replacement.
    replaced: Vec<(Instant, (NodeId, PublicKey))>,
}

/// Publishes the membership of the node's Raft groups to those groups.
struct Generations {
    global: watch::Sender<GroupMembers>,
    organisation: watch::Sender<GroupMembers>,
}

impl Generations {
    fn new(roster: &Roster, org: &OrgId) -> Self {
        let (global, organisation) = of_groups(roster, org);
        Generations { global: watch::Sender::new(global), organisation: watch::Sender::new(organisation) }
    }

    fn follow(&self, roster: &Roster, org: &OrgId) {
        let (global, organisation) = of_groups(roster, org);
        self.global.send_if_modified(|known| std::mem::replace(known, global.clone()) != global);
        self.organisation.send_if_modified(|known| std::mem::replace(known, organisation.clone()) != organisation);
    }
}

/// The members of the global group and of our organisation's, after each change of them.
fn of_groups(roster: &Roster, org: &OrgId) -> (GroupMembers, GroupMembers) {
    let global = roster.generations().iter().map(|nodes| raft_ids(nodes.iter())).collect();
    (Arc::new(global), Arc::new(own_group(roster, org).0))
}

/// The members of an organisation's group after each change, and how often the group has restarted from scratch. That
/// happens when all its nodes are replaced at once, so that none is left to add the new ones.
fn own_group(roster: &Roster, org: &OrgId) -> (Vec<BTreeSet<u64>>, u16) {
    let mut members = Vec::<BTreeSet<u64>>::new();
    let mut anew = 0_u16;
    for nodes in roster.generations_of(org) {
        let own = raft_ids(nodes.iter());
        if members.last().is_some_and(|before| before.is_disjoint(&own)) {
            members.clear();
            anew = anew.saturating_add(1);
        }
        members.push(own);
    }
    (members, anew)
}

fn raft_ids<'a>(nodes: impl Iterator<Item = &'a NodeId>) -> BTreeSet<u64> {
    nodes.map(|node| u64::from(node.0)).collect()
}

/// Whether the operator's file is one change ahead of the ledger, and that change dismisses other nodes of our
/// organisation but leaves this node as it is. The change may have been refused because those nodes have the only copy
/// of some batches, and the ledger will tell us if it is in force.
fn only_dismisses_siblings(ledgered: &Roster, told: &Roster, identity: &Identity) -> bool {
    let (Some(before), Some(after)) = (ledgered.part(&identity.org), told.part(&identity.org)) else { return false };
    told.revision() == ledgered.revision() + 1
        && before.org == after.org
        && ledgered.node(identity.node).is_some_and(|ours| after.nodes.contains(ours))
        && before.nodes.iter().any(|node| told.node(node.id).is_none())
}

/// The keys of these members that the roster has since replaced.
fn replaced_keys(members: &[Member], roster: &Roster) -> impl Iterator<Item = (NodeId, PublicKey)> {
    let is_replaced = |member: &&Member| roster.member(member.node).is_some_and(|now| now.key != member.key);
    members.iter().filter(is_replaced).map(|member| (member.node, member.key))
}

/// How often an organisation's group has restarted from scratch.
pub(crate) fn beginnings(roster: &Roster, org: &OrgId) -> u16 {
    own_group(roster, org).1
}

/// The high bits of an organisation's producer ids, which keep them distinct across the network: its index among the
/// founders, or a hash of its name.
pub(crate) fn prefix(founders: &[OrgId], org: &OrgId) -> u16 {
    let place = founders.iter().position(|founder| founder == org).and_then(|place| u16::try_from(place).ok());
    let digest = Hasher::digest(b"waybill-producer-prefix-v1", org.as_str().as_bytes()).0;
    let later = LATER_PREFIXES | (u16::from_be_bytes([digest[0], digest[1]]) & (LATER_PREFIXES - 1));
    place.filter(|place| *place < LATER_PREFIXES).unwrap_or(later)
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::OrganisationNodes;
    use waybill_types::network::Founding;
    use waybill_types::{NetworkChange, NodeEntry, OrgEntry};

    #[test]
    fn an_organisations_group_goes_on_with_who_stays_and_begins_anew_where_nobody_does() {
        let id = OrgId::new("acme").unwrap();
        let node = |number: &u32| NodeEntry {
            id: NodeId(*number),
            org: id.clone(),
            key: PublicKey([*number as u8; 32]),
            peer_address: "127.0.0.1:1".into(),
            connector_address: None,
        };
        let org = OrgEntry { id: id.clone(), ca_certificate: Default::default(), root_key: PublicKey([0; 32]) };
        let part = |nodes: &[u32]| OrganisationNodes { org: org.clone(), nodes: nodes.iter().map(node).collect() };
        let mut roster = Roster::new(&Founding { parts: vec![part(&[1])], approval_percent: 50 });
        let mut groups = |nodes: &[u32]| {
            // As if its root had signed it.
            let change =
                NetworkChange { revision: roster.revision() + 1, part: part(nodes), role: None, consents: Vec::new() };
            roster.apply(&change);
            let (global, organisation) = of_groups(&roster, &id);
            (global.len(), organisation.iter().map(|nodes| nodes.iter().copied().collect()).collect::<Vec<Vec<u64>>>())
        };
        assert_eq!(groups(&[1, 2]), (2, vec![vec![1], vec![1, 2]]));
        assert_eq!(groups(&[2]), (3, vec![vec![1], vec![1, 2], vec![2]]));
        assert_eq!(groups(&[3]), (4, vec![vec![3]]));
        assert_eq!(beginnings(&roster, &id), 1);
    }

    #[test]
    fn an_organisations_producer_ids_keep_their_prefix_whoever_joins() {
        let org = |name: &str| OrgId::new(name).unwrap();
        let founders = [org("acme"), org("globex")];
        assert_eq!((prefix(&founders, &org("globex")), prefix(&founders, &org("acme"))), (1, 0));
        let later = prefix(&founders, &org("initech"));
        assert!((LATER_PREFIXES..=waybill_ledger::organisation::PRODUCER_PREFIX_MAX).contains(&later));
        assert_eq!(prefix(&founders[..1], &org("initech")), later);
    }
}
