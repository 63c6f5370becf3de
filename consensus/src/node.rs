//! This module is the consensus layer of one node. It recovers its state from the journal, starts and stops replicas as
//! topics come and go, and routes messages to them.
//!
//! # Layout
//! Each job has a type with private fields, which holds only the other parts that it needs. [`Node`] has one of each.
//!
//! | module | job |
//! |---|---|
//! | `start` | puts the parts together, and starts their tasks |
//! | `ledgers` | starts replicas, votes on their epochs, and keeps their evidence |
//! | `network` | follows the roster, watches peers, and routes their calls |
//! | `accidents` | notices a rolled-back disk, a wrong clock, damage and stalled work, and helps to recover |
//! | `storage` | opens and closes the journal and the archive, and stores single values in small files |

mod accidents;
pub(crate) mod ledgers;
mod network;
mod start;
mod storage;

pub use crate::events::{Changed, TopicEvents};
pub use accidents::copies::{Seeded, Seeding, Stretch};
pub use accidents::history::{History, Statement};
pub use accidents::stop_signal::{ShownBy, Stop, Superseded};
pub use accidents::survey::{Survey, TheirCopy};
pub use accidents::time::{CLOCK_OFFSET_MS_MAX, DOUBT_DAYS_MAX, Doubt, Time};
pub use accidents::waits::{Waiter, Waits};
pub use ledgers::barrier::{Awaited, Lack, Outstanding};
pub use ledgers::following::Following;
pub use ledgers::late_receipts::{LateReceipt, has_receipt, received_offsets};
pub use ledgers::oversight::{Diverged, Obstacle, Plan};
pub use ledgers::rules::{LeaveOutError, MEMBERS_AWAITED_DAYS, NodeStatus, RulesStatus};
pub use ledgers::selection::{Movements, Selection};
pub use ledgers::starter::CHECKPOINT_INTERVAL;
pub use network::contacts::Contact;
pub use network::presence::Siblings;
pub use network::services::Services;
pub use start::{METADATA_LOG_BYTES, NodeError, NodeParts};
pub use storage::small_file::SmallFile;
pub use storage::{REWINDS_FILE, Rewinds, pending_rewinds};

use crate::clock::Clock;
use crate::events::EventSender;
use crate::load::Load;
use waybill_links::{CallError, Peers, Service};

use crate::replica::ReplicaHandle;
use bytes::Bytes;
use ledgers::groups::Groups;
use ledgers::oversight::Oversight;
use ledgers::replicas::Replicas;
use ledgers::rules::Upgrades;
use network::pings::Liveness;
use network::presence::Presence;
use network::probes::Probes;
use network::roster::Network;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::Storage;
use tokio::sync::watch;
use tracing::{Instrument, Span};
use waybill_identity::Directory;
use waybill_ledger::findings::Findings;
use waybill_ledger::fork::Fork;
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::organisation::Organisation;
use waybill_ledger::roster::Roster;
use waybill_ledger::witness::Countersigned;
use waybill_tasks::{BoxFuture, Tasks};
use waybill_transport::Port;
use waybill_types::{Codec, Height, LedgerId, Member, NetworkChange, NetworkId, NodeId, OrgId, Takeover, TopicId};

/// A running node, without its gateway and connector. Clones refer to the same node.
#[derive(Clone)]
pub struct Node(Arc<Parts>);

struct Parts {
    storage: Storage,
    network: Arc<Network>,
    replicas: Arc<Replicas>,
    groups: Groups,
    organisation: Arc<Organisation>,
    peers: Peers,
    port: Port,
    services: Arc<Services>,
    liveness: Arc<Liveness>,
    presence: Arc<Presence>,
    upgrades: Arc<Upgrades>,
    oversight: Oversight,
    submitter: Arc<ledgers::extract::Submitter>,
    late_receipts: ledgers::late_receipts::Sender,
    placer: Arc<ledgers::placement::Placer>,
    load: Arc<Load>,
    events: EventSender,
    directory: Arc<Directory>,
    findings: Findings,
    history: Arc<History>,
    announcer: Arc<accidents::history::Announcer>,
    peer_statements: Arc<accidents::history::PeerStatements>,
    time: Arc<Time>,
    stop_signal: accidents::stop_signal::StopSignal,
    /// How long the node waited for its peers at startup.
    waited: Duration,
    waits: Waits,
    /// The root of all tasks of the node.
    tasks: Tasks,
    /// The replicas, and the tasks that use groups and links. They stop first.
    work: Tasks,
}

impl Node {
    /// Opens the node's directory, connects to the others, and starts every replica that is placed here.
    pub fn start(parts: NodeParts) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(start::start(parts, start::Mode::Linked, None))
    }

    /// Like [`start`](Self::start), with journal segments of this size, so that a test soon fills some.
    #[cfg(feature = "testing")]
    pub fn start_with_segments(parts: NodeParts, bytes: Option<u64>) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(start::start(parts, start::Mode::Linked, bytes))
    }

    /// The root of the node's tasks. An upper layer makes a [group](Tasks::group) of it, and shuts that down before
    /// the node.
    pub fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    /// The nodes and the addresses that they really use. In `waybill dev`, the roster's addresses are only
    /// placeholders.
    pub fn directory(&self) -> &Directory {
        &self.0.directory
    }

    /// The registry in which an upper layer puts its handlers for other nodes' calls.
    pub fn services(&self) -> &Services {
        &self.0.services
    }

    /// Calls a service of another node. A request that is for our organisation alone is never sent outside it.
    pub fn call(
        &self,
        to: NodeId,
        service: Service,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            if service.is_internal() && !self.roster().nodes_of(self.org()).iter().any(|node| node.id == to) {
                return Err(CallError::NoLink);
            }
            self.0.peers.call(to, service, request, timeout).await
        })
    }

    /// Adopts the roster from an operator's file if it is newer than ours. A node that peers refuse because its
    /// organisation has a new CA could not learn of that change in any other way.
    pub fn adopt_roster(&self, roster: Roster) {
        self.0.network.adopt_roster(roster);
    }

    /// Goes by the system ledger's roster again, even if the adopted one counts more changes, as it does if it has
    /// those of a branch. This does nothing while the ledger lacks a change of our own organisation.
    pub fn forget_adopted_roster(&self) {
        self.0.network.forget_adopted_roster();
    }

    /// The replica of a ledger on this node.
    pub fn replica(&self, ledger: LedgerId) -> Option<ReplicaHandle> {
        self.0.replicas.get(ledger)
    }

    /// Makes sure that a replica is started for a ledger of which we have batches, even if we are no party to its topic
    /// any more.
    pub fn keep_replica(&self, ledger: LedgerId) {
        self.0.placer.keep(ledger);
    }

    /// Resolves when the blocks that our replicas have executed so far would survive a power cut, or the journal has
    /// closed.
    pub async fn sync_journal(&self) {
        let (synced, is_synced) = tokio::sync::oneshot::channel();
        if self.0.storage.journal.sync(move || _ = synced.send(())).is_ok() {
            let _ = is_synced.await;
        }
    }

    /// Returns a span that names a partition in the log as its replica's span does, even if it has no replica here. A
    /// deleted topic is named only by its id.
    pub fn span_of(&self, ledger: LedgerId) -> Span {
        self.0.network.span_of(self.tasks().span(), ledger)
    }

    /// Every replica on this node.
    pub fn replicas(&self) -> Vec<ReplicaHandle> {
        self.0.replicas.all()
    }

    /// Starts measuring the load of all nodes, so that work avoids the slow ones. Call this at most once.
    pub fn balance_load(&self) {
        let Parts { network, replicas, peers, load, work, .. } = &*self.0;
        let probes = Probes {
            network: network.clone(),
            replicas: replicas.clone(),
            peers: peers.clone(),
            load: load.clone(),
            tasks: work.clone(),
        };
        work.restarting("load-probes", probes, Probes::run);
    }

    /// What this node has measured.
    pub fn load(&self) -> &Load {
        &self.0.load
    }

    /// The nodes of our organisation through which its clients use a ledger, the preferred one first.
    pub fn gateways(&self, ledger: LedgerId) -> Vec<NodeId> {
        let members = self.global().membership_of(ledger);
        members.map_or_else(Vec::new, |members| network::gateways::gateways(&self.0.network, ledger, &members))
    }

    /// Whether this node looks after a ledger for our organisation, which means that it pulls what partners send and
    /// submits the receipts. Among the ledger's gateways that serve clients, the assigned leader has this job, or
    /// failing that the most preferred one.
    pub fn looks_after(&self, ledger: LedgerId) -> bool {
        self.organisation_size() == 1 || {
            let siblings = self.0.presence.now();
            let assigned = self.0.organisation.assignment(ledger).map(|assignment| assignment.leader);
            let there = self.gateways(ledger).into_iter().filter(|node| siblings.serving.contains(node));
            let first = there.min_by_key(|node| Some(*node) != assigned);
            first == Some(self.id())
        }
    }

    /// Asks a node, which may be this one, for the highest checkpoint of a ledger that it has countersigned. The
    /// certificate and the countersignature in the answer are verified. Any node outside the organisation that
    /// sequences the ledger may have been a witness.
    pub fn countersigned_by(
        &self,
        node: NodeId,
        ledger: LedgerId,
    ) -> BoxFuture<'_, Result<Option<Countersigned>, CallError>> {
        Box::pin(self.0.oversight.countersigned_by(node, ledger))
    }

    /// Plans a takeover of each partition whose lost replicas our organisation has dismissed: fetches the newest state
    /// that any party has, and returns the takeover for the root to sign. The organisations in `without` are not waited
    /// for.
    pub fn plan_takeovers(&self, without: BTreeSet<OrgId>) -> BoxFuture<'_, Vec<Plan>> {
        Box::pin(async move { self.0.oversight.plan_takeovers(&without).await })
    }

    /// Carries out a takeover that the root has signed. The partition then accepts writes again.
    pub fn take_over(&self, takeover: Takeover) -> BoxFuture<'_, Result<(), Obstacle>> {
        Box::pin(self.0.oversight.take_over(takeover, Vec::new()))
    }

    /// Like [`plan_takeovers`](Self::plan_takeovers), but for the system ledger, and only if no quorum of its replicas
    /// responds. Other roots may have to sign the takeover too.
    pub fn plan_founding(&self, without: BTreeSet<OrgId>) -> BoxFuture<'_, Result<Takeover, Obstacle>> {
        Box::pin(async move { self.0.oversight.plan_founding(&without).await })
    }

    /// Like [`take_over`](Self::take_over), for a node that is not in the network until `changes` add it.
    pub fn recreate(&self, takeover: Takeover, changes: Vec<NetworkChange>) -> BoxFuture<'_, Result<(), Obstacle>> {
        Box::pin(self.0.oversight.take_over(takeover, changes))
    }

    /// The proof that a ledger has forked, if this node has one. Reads a file.
    pub fn fork(&self, ledger: LedgerId) -> Option<Fork> {
        self.0.oversight.fork(ledger)
    }

    /// The channel through which every part of this node reports findings that should become alerts.
    pub fn findings(&self) -> &Findings {
        &self.0.findings
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.0.network.me()
    }

    /// Marks this node as accepting Kafka clients, so that the organisation's other nodes may send them here.
    pub fn open(&self) {
        self.0.presence.open();
    }

    /// Whether clients can be sent here: the node accepts them, and has caught up.
    pub fn serves_clients(&self) -> bool {
        self.0.presence.serves_clients()
    }

    /// Watches which nodes of our organisation are present. Also wakes when a different node may now [look
    /// after](Self::looks_after) a ledger.
    pub fn siblings(&self) -> watch::Receiver<Siblings> {
        self.0.presence.subscribe()
    }

    /// How long the set of our organisation's nodes that serve clients has been unchanged. Clients move when it
    /// changes.
    pub fn serving_for(&self) -> Duration {
        self.0.presence.serving_for()
    }

    /// How many nodes our organisation has.
    pub fn organisation_size(&self) -> usize {
        self.0.network.organisation_size()
    }

    /// The voters of the organisation ledger, as far as this node knows. A node that has never run is no voter yet.
    pub fn organisation_voters(&self) -> BTreeSet<NodeId> {
        let voters = self.0.groups.organisation.members().into_iter();
        voters.filter_map(|id| u32::try_from(id).ok()).map(NodeId).collect()
    }

    /// Whether most of the organisation ledger's voters respond.
    pub fn reaches_organisation_majority(&self) -> bool {
        self.is_organisation_majority(|voter| self.responds(voter))
    }

    /// Whether `is_among` accepts most of the organisation ledger's voters. Use this, and not the organisation's size,
    /// which includes new nodes that have never run.
    pub fn is_organisation_majority(&self, is_among: impl Fn(NodeId) -> bool) -> bool {
        let voters = self.organisation_voters();
        voters.is_empty() || 2 * voters.iter().filter(|voter| is_among(**voter)).count() > voters.len()
    }

    /// Watches the leader and term of the organisation ledger's Raft group.
    pub fn organisation_status(&self) -> waybill_raft::StatusWatch {
        self.0.groups.organisation.watch()
    }

    /// Watches the leader and term of the global ledger's Raft group.
    pub fn global_status(&self) -> waybill_raft::StatusWatch {
        self.0.groups.global.watch()
    }

    /// The global ledger, as far as this node has it.
    pub fn global(&self) -> &Arc<GlobalLedger> {
        self.0.network.global()
    }

    /// The organisation's own ledger, for reading.
    pub fn organisation(&self) -> &Arc<Organisation> {
        waybill_tasks::preemption_point();
        &self.0.organisation
    }

    /// Sequences a command on the organisation's own ledger. It succeeds only once this node has applied the command.
    pub fn write_organisation(
        &self,
        command: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, waybill_raft::WriteError>> {
        Box::pin(self.0.groups.organisation.write(command, timeout))
    }

    /// Waits until our copy of the organisation ledger has everything that was written before this call. After a
    /// restart it may not: the commit index is not always synced, and is only known again once the group has a leader.
    pub fn organisation_barrier(&self, timeout: Duration) -> BoxFuture<'_, Result<(), waybill_raft::BarrierError>> {
        Box::pin(self.0.groups.organisation.barrier(timeout))
    }

    /// How far another node has executed a ledger. `None` if it does not keep it, or does not answer in time.
    pub async fn height_at(&self, other: NodeId, ledger: LedgerId, timeout: Duration) -> Option<Height> {
        Height::from_bytes(&self.call(other, Service::Height, ledger.to_bytes(), timeout).await.ok()?).ok()
    }

    /// The network's rules, and the nodes that hold back newer ones.
    pub fn rules(&self) -> RulesStatus {
        self.0.upgrades.status(&self.0.peers)
    }

    /// Makes this node vote for newer rules without waiting for these nodes, as long as they are away.
    pub fn leave_out(&self, nodes: BTreeSet<NodeId>) -> Result<(), LeaveOutError> {
        self.0.upgrades.leave_out(&self.0.peers, nodes)
    }

    /// Waits until the network follows rules that this build does not support, and returns a message that names the
    /// required release.
    pub async fn outdated(&self) -> String {
        let mut events = self.topic_events();
        loop {
            events.next().await;
            #[cfg(feature = "misbehave")]
            if crate::misbehave::foreseen_rules().is_some() {
                continue;
            }
            if let Some(reason) = self.0.upgrades.outdated() {
                return reason;
            }
        }
    }

    /// The leader of the global ledger's Raft group, as far as this node knows.
    pub fn global_leader(&self) -> Option<u64> {
        self.0.groups.global.leader()
    }

    /// Whether our organisation is a member: it gets nothing from Raft, and has only the ledgers that this node
    /// follows.
    pub fn is_member(&self) -> bool {
        self.0.network.is_member()
    }

    /// Whether changes of the network reach this node: the global ledger has a leader or, at a member, a node of the
    /// core responds. This is also true of a node that runs alone, which has no changes to wait for.
    pub fn is_in_touch(&self) -> bool {
        let roster = self.roster();
        let is_core = |contact: &Contact| roster.owner(contact.node).is_some_and(|org| roster.is_core(org));
        if self.is_member() {
            roster.are_we_alone() || self.contacts().iter().any(is_core)
        } else {
            self.global_leader().is_some()
        }
    }

    /// This node and the nodes that it should have a link to: all nodes or, at a member, the nodes of the core and of
    /// its partners.
    pub fn linked(&self) -> Vec<Member> {
        self.0.network.linked()
    }

    /// The other nodes that may have a ledger's blocks.
    pub fn sources(&self, ledger: LedgerId) -> BTreeSet<NodeId> {
        let mut nodes = network::gateways::sources(&self.0.network, ledger);
        nodes.extend(self.global().membership_of(ledger).iter().flat_map(|it| &it.members).map(|it| it.node));
        nodes.remove(&self.id());
        nodes
    }

    /// How far the global ledger's log is committed, according to its leader. `None` if no leader answers in time.
    pub fn global_committed(&self, timeout: Duration) -> BoxFuture<'_, Option<u64>> {
        Box::pin(self.0.groups.global.committed_index(timeout))
    }

    /// The network's organisations and nodes: from the system ledger, or from the operator's file while that is newer.
    pub fn roster(&self) -> Arc<Roster> {
        self.0.network.roster()
    }

    /// Returns a watch that fires whenever a change of organisations, nodes or topics reaches this node.
    pub fn system_changed(&self) -> watch::Receiver<u64> {
        self.0.network.changes()
    }

    /// Subscribes to changes of topics and of this node's replicas.
    pub fn topic_events(&self) -> TopicEvents {
        self.0.events.subscribe()
    }

    /// The peers that we are currently connected to.
    pub fn connected(&self) -> Vec<NodeId> {
        self.0.peers.connected()
    }

    /// The last reason why the link to a peer is down, and what to do about it. `None` while it is up, and for a node
    /// to which this one does not link.
    pub fn why_unlinked(&self, peer: NodeId) -> Option<String> {
        self.0.peers.why_down(peer)
    }

    /// The peers whose link is up and that respond, in the order of their ids.
    pub fn contacts(&self) -> Vec<Contact> {
        self.connected().into_iter().filter_map(|node| self.0.liveness.contact(node)).collect()
    }

    /// Whether `node` is this node, or among its [`contacts`](Self::contacts).
    pub fn responds(&self, node: NodeId) -> bool {
        node == self.id() || self.0.liveness.contact(node).is_some() && self.0.peers.is_connected(node)
    }

    /// The round trip to a peer, without the time in queues. `None` before it is measured, and if the peer runs a
    /// release up to 0.2.
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.0.liveness.round_trip(node)
    }

    /// The longest round trip that has been measured to any peer.
    pub fn longest_round_trip(&self) -> Duration {
        self.0.liveness.longest_round_trip()
    }

    /// The links, for their traffic and queue statistics.
    pub fn links(&self) -> &Peers {
        &self.0.peers
    }

    /// The port for other nodes, where an upper layer registers services that have connections of their own.
    pub fn port(&self) -> &Port {
        &self.0.port
    }

    /// This node's organisation.
    pub fn org(&self) -> &OrgId {
        self.0.network.org()
    }

    /// Whether any replica of a known topic that should run here has not started yet.
    pub fn has_unstarted(&self) -> bool {
        ledgers::placement::has_unstarted(&self.0.network, &self.0.replicas)
    }

    /// Which partitions of partners' topics are within their budgets.
    pub fn following(&self) -> Arc<Following> {
        self.0.network.following()
    }

    /// Whether we are no party to a partner's topic, and an operator has asked for all that we hold of it to be
    /// dropped.
    pub fn has_dropped(&self, topic: TopicId) -> bool {
        self.0.network.has_dropped(topic)
    }

    /// The id of the network that this node belongs to.
    pub fn network(&self) -> NetworkId {
        self.0.network.id()
    }

    /// The node's clock.
    pub fn clock(&self) -> Clock {
        self.0.liveness.clock()
    }

    /// Stops replicas, groups and links, and closes the journal: everything that was acknowledged is in it.
    /// Whatever else still runs in [`tasks`](Self::tasks) stops last, so none of those tasks may await this.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        let stopping = async {
            let Parts { work, groups, peers, services, storage, tasks, .. } = &*self.0;
            work.shutdown().await;
            self.leave_last_notes().await;
            groups.organisation.shutdown().await;
            groups.global.shutdown().await;
            peers.shutdown().await;
            services.clear();
            storage.close().await;
            tasks.shutdown().await;
        };
        Box::pin(stopping.instrument(self.tasks().span().clone()))
    }
}
