//! The consensus layer of one node. It recovers its state from the journal, starts and stops replicas as topics come
//! and go, and routes messages to them.

mod activity;
mod contacts;
mod detector;
mod erased;
mod events;
mod experiment;
mod gateways;
mod hand_over;
mod network;
mod pings;
mod placement;
mod probes;
mod recovery;
mod rules;
mod succession;

pub use activity::Activity;
pub use contacts::Contact;
pub(crate) use events::EventSender;
pub use events::{Changed, Selection, TopicEvents};
pub use experiment::Experiment;
pub use gateways::Siblings;
pub use rules::{LeaveOutError, NodeStatus, RulesStatus};

use crate::anchor;
use crate::catch_up;
use crate::clock::Clock;
use crate::load::Load;
use crate::peers::{BoxFuture, Handler, Limits, Peers, QueuePermit, Service};
use crate::raft::machines::{GlobalMachine, OrganisationMachine};
use crate::raft::{self, Group, GroupId, LogRecovery, Transport, Unreachable};
use crate::replica::{self, Recovered, ReplicaHandle, ReplicaParts, Turns, stream_of};
use bytes::Bytes;
use dashmap::DashMap;
use network::{Followed, Generations};
use parking_lot::Mutex;
use recovery::applied_by_stream;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use waybill_ledger::archive::Archive;
use waybill_ledger::contract::{Erasure, Visibility};
use waybill_ledger::derived;
use waybill_ledger::findings::Findings;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::global::{GlobalLedger, StoreError};
use waybill_ledger::identity::{Directory, Identity, Peer};
use waybill_ledger::journal::{Journal, StreamId};
use waybill_ledger::organisation::Organisation;
use waybill_ledger::partition::applied_heights;
use waybill_ledger::roster::Roster;
use waybill_ledger::table::TableError;
use waybill_pbft as pbft;
use waybill_pbft::patience::Patience;
use waybill_types::{Body, ClusterId, Codec, LedgerId, Membership, NetworkId, NodeId, OrgId, Reconfiguration, Rules};

/// The maximum number of blocks between checkpoints. The ledgers' certificates depend on it, so changing it needs new
/// [`Rules`].
pub const CHECKPOINT_INTERVAL: u64 = 128;
/// How many proposals can be in flight. Fewer proposals are larger, and each costs every replica signatures and syncs.
const WINDOW: u64 = 8;
/// Short, because clients wait for each change of the system ledger, which only becomes visible once it is certified.
const SYSTEM_CHECKPOINT_IDLE_MS: u64 = 5;

/// Everything needed to start a node's consensus.
pub struct NodeParts {
    /// The node's keys.
    pub identity: Arc<Identity>,
    /// The network's genesis.
    pub genesis: Arc<Genesis>,
    /// The organisations and nodes, as far as they are known before contacting any peer.
    pub roster: Arc<Roster>,
    /// The peers' certificates and addresses.
    pub directory: Arc<Directory>,
    /// The directory for the journal, derived state and snapshots.
    pub dir: PathBuf,
    /// The listener for connections from other nodes.
    pub listener: TcpListener,
    /// The limits of links.
    pub limits: Limits,
    /// PBFT's timeouts.
    pub timing: pbft::Timing,
    /// How many bytes of the global ledger's Raft log accumulate before a snapshot replaces them. A quarter of this is
    /// kept after the snapshot.
    pub metadata_log_bytes: u64,
}

/// The default for [`NodeParts::metadata_log_bytes`].
pub const METADATA_LOG_BYTES: u64 = 256 << 20;

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The journal does not open.
    #[error("{0}")]
    Journal(#[from] waybill_ledger::journal::OpenError),
    /// The node's votes from before the journal's oldest segment are no longer known.
    #[error(
        "the journal in {} begins with segment {first}. This node's earlier votes are recorded in {}, which is gone \
         or damaged, so it does not start. Put that file back; if it is lost, let the node join as another one, with \
         a new key in another directory",
        dir.display(), note.display()
    )]
    PromisesLost {
        /// The journal's directory.
        dir: PathBuf,
        /// The oldest segment.
        first: u64,
        /// The file that should hold them.
        note: PathBuf,
    },
    /// The derived state does not open, and cannot be put aside.
    #[error("the derived state in {dir} cannot be opened: {reason}")]
    State {
        /// Its directory.
        dir: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The network follows rules that this build does not support.
    #[error("{}", .0.needed_by("the network"))]
    Outdated(Rules),
    /// A Raft group does not start.
    #[error("the Raft group {group}: {reason}")]
    Raft {
        /// The group's name.
        group: &'static str,
        /// The reason.
        reason: String,
    },
    /// The key is bound to a different journal.
    #[error(transparent)]
    Binding(#[from] waybill_ledger::identity::BindingError),
    /// Keys or certificates cannot be used.
    #[error(transparent)]
    Identity(#[from] waybill_ledger::identity::IdentityError),
    /// A replica does not start.
    #[error(transparent)]
    Replica(#[from] replica::StartError),
}

/// A running node, without its gateway and connector.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    identity: Arc<Identity>,
    genesis: Arc<Genesis>,
    /// The roster from the operator's genesis file, as last loaded.
    told: Mutex<Arc<Roster>>,
    followed: Mutex<Followed>,
    directory: Arc<Directory>,
    generations: Generations,
    network: NetworkId,
    pub(crate) journal: Arc<Journal>,
    archive: Archive,
    clock: Clock,
    timing: pbft::Timing,
    patience: Arc<Mutex<Patience>>,
    contacts: contacts::Contacts,
    load: Arc<Load>,
    events: EventSender,
    turns: Turns,
    experiment: Experiment,
    recovered: Mutex<HashMap<StreamId, Recovered>>,
    replicas: DashMap<LedgerId, Running>,
    by_cluster: DashMap<ClusterId, ReplicaHandle>,
    pub(crate) global: Arc<GlobalLedger>,
    findings: Findings,
    organisation: Arc<Organisation>,
    groups: OnceLock<Groups>,
    peers: OnceLock<Peers>,
    stable: mpsc::UnboundedSender<LedgerId>,
    system_changed: watch::Sender<u64>,
    /// Whether Kafka clients are accepted.
    open: AtomicBool,
    /// Whether some nodes are learners only so that they can end their transactions.
    has_former_writers: AtomicBool,
    siblings: watch::Sender<Siblings>,
    /// The nodes for which newer rules do not wait.
    left_out: Mutex<BTreeSet<NodeId>>,
    /// When the set of our organisation's nodes that serve clients last changed.
    serving_since: Mutex<Instant>,
    /// The erasures that this node has carried out.
    erased: DashMap<LedgerId, HashSet<Erasure>>,
    detector: OnceLock<detector::Answerer>,
    stop: watch::Sender<bool>,
}

struct Running {
    handle: ReplicaHandle,
    stop: watch::Sender<bool>,
    /// Our last vote for the next epoch since this node started.
    voted: Mutex<Option<Reconfiguration>>,
    /// Whether it has caught up with the others at some point since this node started.
    has_been_level: AtomicBool,
    /// When we learned that its topic was deleted.
    deleted: OnceLock<Instant>,
}

struct Groups {
    global: Group,
    organisation: Group,
}

impl Node {
    /// Opens the node's directory, connects to the others, and starts every replica that is placed here.
    pub async fn start(parts: NodeParts) -> Result<Self, NodeError> {
        Self::start_experiment(parts, Experiment::default()).await
    }

    /// Like [`start`](Self::start), with changes for benchmarks that are unsafe in production.
    pub async fn start_experiment(parts: NodeParts, experiment: Experiment) -> Result<Self, NodeError> {
        let NodeParts { identity, genesis, roster, directory, dir, listener, limits, timing, metadata_log_bytes } =
            parts;
        let (archive, global) = open_archive(&dir.join("archive"), &genesis)?;
        remove_old_state(&dir.join("state"));
        let applied = applied_heights(&archive);
        let applied =
            applied.map_err(|error| NodeError::State { dir: dir.join("archive"), reason: error.to_string() })?;
        let (journal, recovery) =
            recovery::open_journal(&dir.join("journal"), &identity, &applied_by_stream(applied), &experiment)?;
        let founders: Vec<OrgId> = genesis.organisations.iter().map(|org| org.id.clone()).collect();
        let organisation = Organisation::after_total_loss(
            network::prefix(&founders, &identity.org),
            network::beginnings(&roster, &identity.org),
        )
        .map_err(|error| NodeError::Raft { group: "organisation", reason: error.to_string() })?;
        let (stable, stable_out) = mpsc::unbounded_channel();
        let findings = Findings::default();
        let shared = Arc::new(Shared {
            network: genesis.network_id(),
            identity: identity.clone(),
            genesis,
            generations: Generations::new(&roster, &identity.org),
            told: Mutex::new(roster.clone()),
            followed: Mutex::new(Followed::new(roster)),
            directory: directory.clone(),
            journal: journal.clone(),
            archive,
            clock: Clock::start(),
            timing,
            patience: Arc::new(Mutex::new(Patience::new(timing.view_timeout_ms))),
            contacts: contacts::Contacts::default(),
            load: Arc::default(),
            events: EventSender::default(),
            turns: Turns::default(),
            experiment,
            recovered: Mutex::new(recovery.ledgers),
            replicas: DashMap::new(),
            by_cluster: DashMap::new(),
            global: Arc::new(global.reporting_to(findings.clone())),
            findings,
            organisation: Arc::new(organisation),
            groups: OnceLock::new(),
            peers: OnceLock::new(),
            stable,
            system_changed: watch::Sender::new(0),
            open: AtomicBool::new(false),
            has_former_writers: AtomicBool::new(false),
            siblings: watch::Sender::new(Siblings::alone(identity.node)),
            left_out: Mutex::default(),
            serving_since: Mutex::new(Instant::now()),
            erased: DashMap::new(),
            detector: OnceLock::new(),
            stop: watch::Sender::new(false),
        });
        let peers = Peers::start(identity, directory, listener, limits, shared.clone())?;
        // Set once, here.
        let _ = shared.peers.set(peers.clone());
        let logs = (recovery.global, recovery.organisation);
        let groups = start_groups(&shared, &dir, journal, logs, metadata_log_bytes, peers).await?;
        let _ = shared.groups.set(groups);
        let (events, changed) = (shared.events.clone(), shared.system_changed.clone());
        shared.global.subscribe(Box::new(move |_| {
            // The order matters: a task woken by the second call may query a `Selection`.
            events.system_changed();
            changed.send_modify(|version| *version += 1);
        }));
        tokio::spawn(pings::drive(shared.clone()));
        placement::start_placed(shared.clone()).await?;
        tokio::spawn(placement::follow_topics(shared.clone()));
        tokio::spawn(gateways::follow_presence(shared.clone()));
        tokio::spawn(network::follow(shared.clone()));
        tokio::spawn(succession::follow(shared.clone()));
        tokio::spawn(recovery::follow(shared.clone(), dir.join("journal")));
        tokio::spawn(anchor::drive(shared.clone(), stable_out));
        if let Some(groups) = shared.groups.get() {
            for group in [&groups.global, &groups.organisation] {
                tokio::spawn(watch_group(shared.clone(), group.watch()));
            }
        }
        Ok(Node { shared })
    }

    /// Adopts the roster from an operator's file if it is newer than ours. A node that peers refuse because its
    /// organisation has a new CA could not learn of that change in any other way.
    pub fn adopt_roster(&self, roster: Roster) {
        self.shared.adopt_roster(roster);
    }

    /// The replica of a ledger on this node.
    pub fn replica(&self, ledger: LedgerId) -> Option<ReplicaHandle> {
        self.shared.replicas.get(&ledger).map(|running| running.handle.clone())
    }

    /// Every replica on this node.
    pub fn replicas(&self) -> Vec<ReplicaHandle> {
        self.shared.replicas.iter().map(|running| running.handle.clone()).collect()
    }

    /// Measures the load of all nodes from now on, so that work avoids the slow ones. To be called once at most.
    pub fn balance_load(&self) {
        tokio::spawn(probes::drive(self.shared.clone()));
    }

    /// What this node has measured.
    pub fn load(&self) -> &Load {
        &self.shared.load
    }

    /// The nodes of our organisation through which its clients use a ledger, the preferred one first.
    pub fn gateways(&self, ledger: LedgerId) -> Vec<NodeId> {
        let members = self.shared.global.membership_of(ledger);
        members.map_or_else(Vec::new, |members| self.shared.gateways(ledger, &members))
    }

    /// Whether this is the node that looks after a ledger for our organisation: its assigned leader, or else the preferred one of those that
    /// are there. It pulls what partners send, and submits the receipts.
    pub fn looks_after(&self, ledger: LedgerId) -> bool {
        self.organisation_size() == 1 || {
            let siblings = self.shared.siblings.borrow();
            let assigned = self.shared.organisation.assignment(ledger).map(|assignment| assignment.leader);
            let there = self.gateways(ledger).into_iter().filter(|node| siblings.serving.contains(node));
            let first = there.min_by_key(|node| Some(*node) != assigned);
            first == Some(self.shared.me())
        }
    }

    /// Where every part of this node reports what should become an alert.
    pub fn findings(&self) -> &Findings {
        &self.shared.findings
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.shared.me()
    }

    /// Marks this node as accepting Kafka clients, so that the organisation's other nodes may send them here.
    pub fn open(&self) {
        self.shared.open.store(true, Ordering::Relaxed);
    }

    /// Whether clients can be sent here: they are let in, and the node has caught up.
    pub fn serves_clients(&self) -> bool {
        self.shared.serves_clients()
    }

    /// Which nodes of our organisation are there. Also wakes when another one may [look after](Self::looks_after) a ledger.
    pub fn siblings(&self) -> watch::Receiver<Siblings> {
        self.shared.siblings.subscribe()
    }

    /// How long the set of our organisation's nodes that serve clients has been unchanged. Clients move when it
    /// changes.
    pub fn serving_for(&self) -> Duration {
        self.shared.serving_since.lock().elapsed()
    }

    /// How many nodes our organisation has.
    pub fn organisation_size(&self) -> usize {
        self.shared.organisation_size()
    }

    /// Watches the leader and term of the organisation ledger's Raft group.
    pub fn organisation_status(&self) -> Option<raft::StatusWatch> {
        self.shared.groups.get().map(|groups| groups.organisation.watch())
    }

    /// The same for the global ledger's group.
    pub fn global_status(&self) -> Option<raft::StatusWatch> {
        self.shared.groups.get().map(|groups| groups.global.watch())
    }

    /// The global ledger, as far as this node has it.
    pub fn global(&self) -> &Arc<GlobalLedger> {
        &self.shared.global
    }

    /// The organisation's own ledger, for reading.
    pub fn organisation(&self) -> &Arc<Organisation> {
        &self.shared.organisation
    }

    /// Orders a command on the organisation's own ledger.
    pub async fn write_organisation(&self, command: Bytes, timeout: Duration) -> Result<Bytes, raft::WriteError> {
        let groups = self.shared.groups.get().ok_or(raft::WriteError::Stopped)?;
        groups.organisation.write(command, timeout).await
    }

    /// Waits until our copy of the organisation ledger has everything that was written before this call. After a
    /// restart it may not: the commit index is not always synced, and is only known again once the group has a leader.
    pub async fn organisation_barrier(&self, timeout: Duration) -> Result<(), raft::BarrierError> {
        let groups = self.shared.groups.get().ok_or(raft::BarrierError::Stopped)?;
        groups.organisation.barrier(timeout).await
    }

    /// The network's rules, and the nodes that hold back newer ones.
    pub fn rules(&self) -> RulesStatus {
        self.shared.rules_status()
    }

    /// Makes this node vote for newer rules without waiting for these nodes, as long as they are away.
    pub fn leave_out(&self, nodes: BTreeSet<NodeId>) -> Result<(), LeaveOutError> {
        self.shared.leave_out(nodes)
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
            if let Some(reason) = self.shared.outdated() {
                return reason;
            }
        }
    }

    /// The leader of the global ledger's Raft group, as far as this node knows.
    pub fn global_leader(&self) -> Option<u64> {
        self.shared.groups.get().and_then(|groups| groups.global.leader())
    }

    /// How far the global ledger's log is committed, according to its leader. `None` if no leader answers in time.
    pub async fn global_committed(&self, timeout: Duration) -> Option<u64> {
        self.shared.groups.get()?.global.committed_index(timeout).await
    }

    /// The network's organisations and nodes: from the system ledger, or from the operator's file while that is newer.
    pub fn roster(&self) -> Arc<Roster> {
        self.shared.roster()
    }

    /// Changes with each change of organisations, nodes or topics that reaches this node.
    pub fn system_changed(&self) -> watch::Receiver<u64> {
        self.shared.system_changed.subscribe()
    }

    /// Subscribes to changes of topics and of this node's replicas.
    pub fn topic_events(&self) -> TopicEvents {
        self.shared.events.subscribe()
    }

    /// The peers that we are currently connected to.
    pub fn connected(&self) -> Vec<NodeId> {
        self.shared.peers.get().map(Peers::connected).unwrap_or_default()
    }

    /// The links, for their traffic and queue statistics.
    pub fn links(&self) -> Option<&Peers> {
        self.shared.peers.get()
    }

    /// This node's organisation.
    pub fn org(&self) -> &OrgId {
        &self.shared.identity.org
    }

    /// Whether any replica of a known topic that should run here has not started yet.
    pub fn has_unstarted(&self) -> bool {
        self.shared.has_unstarted()
    }

    /// The network.
    pub fn network(&self) -> NetworkId {
        self.shared.network
    }

    /// The node's clock.
    pub fn clock(&self) -> Clock {
        self.shared.clock
    }

    /// Stops replicas, groups and links, and closes the journal: everything that was acknowledged is in it.
    pub async fn shutdown(&self) {
        self.shared.stop.send_replace(true);
        if let Some(groups) = self.shared.groups.get() {
            groups.organisation.shutdown().await;
            groups.global.shutdown().await;
        }
        if let Some(peers) = self.shared.peers.get() {
            peers.stop();
        }
        let shared = self.shared.clone();
        let closed = tokio::task::spawn_blocking(move || {
            shared.journal.close();
            shared.archive.flush()
        });
        if let Ok(Err(error)) = closed.await {
            // Not fatal: the state can be rebuilt from the journal.
            tracing::warn!(%error, "the derived state could not be flushed");
        }
    }
}

/// Opens the archive. One that is damaged or has another format is put aside, and rebuilt from the journal, Raft's
/// snapshot and log, and other nodes.
fn open_archive(dir: &Path, genesis: &Arc<Genesis>) -> Result<(Archive, GlobalLedger), NodeError> {
    let open = || {
        let archive = Archive::open(dir)?;
        let global = GlobalLedger::open(archive.clone(), genesis.clone())?;
        Ok::<_, StoreError>((archive, global))
    };
    let failed = |reason: String| NodeError::State { dir: dir.to_path_buf(), reason };
    match open() {
        Ok(opened) => Ok(opened),
        Err(StoreError::NewerRules(rules)) => Err(NodeError::Outdated(rules)),
        Err(error @ (StoreError::Archive(TableError::Damaged { .. }) | StoreError::Corrupt { .. })) => {
            let aside = derived::put_aside(dir).map_err(|error| failed(error.to_string()))?;
            tracing::error!(%error, dir = %dir.display(), aside = %aside.display(), "derived state put aside, rebuilding it");
            open().map_err(|error| failed(error.to_string()))
        }
        Err(error) => Err(failed(error.to_string())),
    }
}

/// Deletes the derived state of releases before 0.2, which used a different database.
fn remove_old_state(dir: &Path) {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(%error, dir = %dir.display(), "this derived state of an earlier release can be deleted");
        }
        _ => {}
    }
}

/// Raft's requests over the node's links.
#[derive(Clone)]
struct Links(Peers);

impl Transport for Links {
    async fn call(&self, to: u64, group: GroupId, request: Bytes, timeout: Duration) -> Result<Bytes, Unreachable> {
        let service = if group == GroupId::GLOBAL { Service::GlobalRaft } else { Service::OrganisationRaft };
        let node = NodeId(u32::try_from(to).unwrap_or(u32::MAX));
        let answer = self.0.call(node, service, request, timeout).await;
        answer.map_err(|error| Unreachable { to, why: error.to_string() })
    }
}

async fn start_groups(
    shared: &Arc<Shared>,
    dir: &Path,
    journal: Arc<Journal>,
    (global, organisation): (LogRecovery, LogRecovery),
    metadata_log_bytes: u64,
    peers: Peers,
) -> Result<Groups, NodeError> {
    let me = u64::from(shared.identity.node.0);
    let org = &shared.identity.org;
    let options = raft::Options {
        snapshot_after_bytes: metadata_log_bytes,
        kept_bytes: metadata_log_bytes / 4,
        ..raft::Options::new(format!("global/{org}"))
    };
    let failed = |group: &'static str, error: &dyn ToString| NodeError::Raft { group, reason: error.to_string() };
    let log = global
        .finish(journal.clone(), StreamId(GroupId::GLOBAL.0), &options)
        .map_err(|error| failed("global", &error))?;
    let global = Group::start(raft::Setup {
        id: me,
        group: GroupId::GLOBAL,
        members: shared.generations.global.subscribe(),
        options,
        log,
        machine: Arc::new(GlobalMachine::new(shared.global.clone(), dir.join("snapshots").join("checked"))),
        snapshots: dir.join("snapshots").join("global"),
        transport: Links(peers.clone()),
    })
    .await
    .map_err(|error| failed("global", &error))?;
    let options = raft::Options::new(format!("organisation/{org}"));
    let id = GroupId::organisation(org);
    let log = organisation.finish(journal, StreamId(id.0), &options).map_err(|error| failed("organisation", &error))?;
    let organisation = Group::start(raft::Setup {
        id: me,
        group: id,
        members: shared.generations.organisation.subscribe(),
        options,
        log,
        machine: Arc::new(OrganisationMachine::new(shared.organisation.clone())),
        snapshots: dir.join("snapshots").join("organisation"),
        transport: Links(peers),
    })
    .await
    .map_err(|error| failed("organisation", &error))?;
    Ok(Groups { global, organisation })
}

impl Shared {
    pub(crate) fn me(&self) -> NodeId {
        self.identity.node
    }

    pub(crate) fn replica(&self, ledger: LedgerId) -> Option<ReplicaHandle> {
        self.replicas.get(&ledger).map(|running| running.handle.clone())
    }

    /// The error message if this build is too old for the network.
    fn outdated(&self) -> Option<String> {
        // Check our replica too: it finds out first, and the global ledger learns nothing while it has no quorum.
        let halted = self.replica(LedgerId::SYSTEM).filter(|replica| replica.progress().borrow().halted);
        let rules = halted.and_then(|replica| replica.reader.rules()).max(Some(self.global.system().rules()))?;
        (!rules.are_known()).then(|| rules.needed_by("the network"))
    }

    pub(crate) fn stopped(&self) -> watch::Receiver<bool> {
        self.stop.subscribe()
    }

    /// Whether a ledger's blocks are copied into the global ledger. Only an experiment turns this off.
    pub(crate) fn anchors(&self, ledger: LedgerId) -> bool {
        ledger == LedgerId::SYSTEM || !self.experiment.leaves_topics_out_of_the_global_ledger
    }

    pub(crate) async fn write_global(&self, command: Bytes, timeout: Duration) -> Result<Bytes, raft::WriteError> {
        let groups = self.groups.get().ok_or(raft::WriteError::Stopped)?;
        groups.global.write(command, timeout).await
    }

    fn start_replica(
        &self,
        ledger: LedgerId,
        cluster: ClusterId,
        membership: Membership,
        learners: BTreeSet<NodeId>,
        first_body: &Body,
    ) -> Result<Option<ReplicaHandle>, NodeError> {
        let Some(peers) = self.peers.get() else { return Ok(None) };
        let stop = watch::Sender::new(*self.stop.borrow());
        let config = pbft::Config {
            network: self.network,
            ledger,
            cluster,
            membership,
            me: 0,
            base: 0,
            // Used until the first block names the origins.
            origins: self.roster().members().iter().map(|member| (member.node, member.key)).collect(),
            rules: first_body.config.as_ref().map_or(Rules::FIRST, |config| config.rules),
            first_body: first_body.to_bytes(),
            checkpoint_interval: CHECKPOINT_INTERVAL,
            limits: pbft::Limits {
                window: WINDOW,
                body_envelopes: self.experiment.block_envelopes_max,
                ..pbft::Limits::default()
            },
            timing: match ledger {
                LedgerId::SYSTEM => pbft::Timing { checkpoint_idle_ms: SYSTEM_CHECKPOINT_IDLE_MS, ..self.timing },
                _ => self.timing,
            },
        };
        let handle = replica::start(ReplicaParts {
            config,
            learners: Arc::new(learners),
            envelope_transactions_max: self.experiment.envelope_transactions_max,
            recovered: self.recovered.lock().remove(&stream_of(ledger)).unwrap_or_default(),
            identity: self.identity.clone(),
            journal: self.journal.clone(),
            archive: self.archive.clone(),
            peers: peers.clone(),
            clock: self.clock,
            patience: self.patience.clone(),
            load: self.load.clone(),
            events: self.events.clone(),
            findings: self.findings.clone(),
            // The system ledger does not queue behind partitions.
            turns: if ledger == LedgerId::SYSTEM { Turns::default() } else { self.turns.clone() },
            boot: self.journal.memory(),
            stable: self.stable.clone(),
            stop: stop.subscribe(),
        })?;
        self.by_cluster.insert(cluster, handle.clone());
        self.replicas.insert(
            ledger,
            Running {
                handle: handle.clone(),
                stop,
                voted: Mutex::default(),
                has_been_level: AtomicBool::new(false),
                deleted: OnceLock::new(),
            },
        );
        self.events.replica_changed(ledger);
        // Blocks that were stable before the restart may not be in the global ledger yet.
        let _ = self.stable.send(ledger);
        Ok(Some(handle))
    }
}

/// How long a runtime may take to drop its tasks.
const RUNTIME_END: Duration = Duration::from_secs(1);

/// Stops the node if a Raft group stops by itself. The group has lost its storage or state machine, and the node must
/// not appear healthy without it.
async fn watch_group(shared: Arc<Shared>, mut status: raft::StatusWatch) {
    let mut stop = shared.stopped();
    let failed = tokio::select! {
        stopped = status.wait_for(|status| status.stopped.is_some()) => stopped.and_then(|status| status.stopped),
        _ = stop.wait_for(|stop| *stop) => return,
    };
    // A build that is too old for the network shuts down normally.
    if !*stop.borrow() && shared.outdated().is_none() {
        // Groups also stop when the whole runtime shuts down. In that case this task is dropped while it sleeps.
        tokio::time::sleep(RUNTIME_END).await;
        let reason = failed.unwrap_or_else(|| "it ended without a reason".into());
        tracing::error!(%reason, "a Raft group of this node has stopped: so does the node");
        std::process::abort();
    }
}

impl Handler for Shared {
    fn on_message(&self, from: NodeId, cluster: ClusterId, message: Bytes, room: QueuePermit) {
        self.on_heard(from, cluster, &message);
        // The cluster has not started here yet, or has stopped. Once it runs, the status exchange recovers what
        // matters.
        let Some(replica) = self.by_cluster.get(&cluster) else { return };
        if replica.concerns(from) {
            replica.inbox.put(from, message, room);
        }
    }

    fn on_call(&self, from: Peer, service: Service, request: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            match service {
                Service::GlobalRaft => Some(self.groups.get()?.global.handle(u64::from(from.node.0), request).await),
                Service::OrganisationRaft if from.org == self.identity.org => {
                    Some(self.groups.get()?.organisation.handle(u64::from(from.node.0), request).await)
                }
                Service::Presence if from.org == self.identity.org => Some(self.presence()),
                Service::Erased if from.org == self.identity.org => self.erased_here(&request),
                // `About` is answered by the links themselves.
                Service::OrganisationRaft | Service::Presence | Service::Erased | Service::About => None,
                Service::Detector if from.org == self.identity.org => self.on_detector_call(request).await,
                Service::Detector => None,
                Service::Load => Some(self.answer_probe(from.org == self.identity.org)),
                Service::HandOver => self.on_handed_over(from.node, &request),
                Service::Blocks => {
                    let request = catch_up::Request::from_bytes(&request).ok()?;
                    let replica = self.replica(request.ledger)?;
                    if !replica.may_copy(from.node, request.from) {
                        return None;
                    }
                    let cut_height = replica.reader.skipped_height().max(self.global.cut_at(request.ledger).height);
                    let is_cut_off = (1..=cut_height).contains(&request.from);
                    let serve = move || catch_up::serve(&request, &replica.reader);
                    tokio::task::spawn_blocking(serve).await.ok()?.or_else(|| is_cut_off.then(catch_up::cut_off))
                }
                Service::Cut => {
                    let ledger = LedgerId::from_bytes(&request).ok()?;
                    let is_public = self.global.visibility(ledger) == Visibility::Network;
                    let replica = self.replica(ledger).filter(|replica| is_public || replica.keeps_it(from.node))?;
                    let global = self.global.clone();
                    tokio::task::spawn_blocking(move || catch_up::serve_cut(&global, &replica.reader)).await.ok()?
                }
                Service::Height => {
                    let replica = self.replica(LedgerId::from_bytes(&request).ok()?)?;
                    let progress = *replica.progress.borrow();
                    (!progress.halted).then(|| progress.executed.to_bytes())
                }
                Service::Snapshot => {
                    let ledger = LedgerId::from_bytes(&request).ok()?;
                    let replica = self.replica(ledger).filter(|replica| replica.keeps_it(from.node))?;
                    tokio::task::spawn_blocking(move || replica.reader.snapshot()).await.ok().flatten()
                }
            }
        })
    }

    fn on_connected(&self, peer: NodeId) {
        self.patience.lock().exempt(peer);
        self.contacts.forget(peer);
        self.count_again(peer);
        for running in &self.replicas {
            if running.handle.concerns(peer) {
                running.handle.inbox.connected(peer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::network::{NodeEntry, OrgEntry};
    use waybill_types::{NodeId, PublicKey, Rules};

    #[test]
    fn derived_state_that_another_version_has_written_is_put_aside_and_begun_anew() {
        let org = OrgId::new("acme").unwrap();
        let (key, peer_address) = (PublicKey([1; 32]), "127.0.0.1:1".into());
        let node = NodeEntry { id: NodeId(1), org: org.clone(), key, peer_address, connector_address: None };
        let genesis = Arc::new(Genesis {
            name: "test".into(),
            created_ms: 1,
            organisations: vec![OrgEntry { id: org, ca_certificate: Bytes::new(), root_key: key }],
            nodes: vec![node],
            system_replicas: vec![NodeId(1)],
            approval_percent: 50,
            rules: Rules::NEWEST,
        });
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("archive");
        let (archive, global) = open_archive(&state, &genesis).unwrap();
        // The key of the global ledger's row for each ledger.
        let mut key = vec![waybill_ledger::keys::GLOBAL + 3];
        key.extend(LedgerId::SYSTEM.to_bytes());
        archive.write([(key, Some(b"something else".to_vec()))]);
        archive.flush().unwrap();
        drop((archive, global));
        let (_archive, global) = open_archive(&state, &genesis).unwrap();
        assert_eq!(global.ledgers(), []);
        assert!(state.with_extension("broken").exists());
    }
}
