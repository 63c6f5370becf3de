//! Assembles a node from its parts, and starts its tasks.

use super::accidents::history::{Announcer, History, PeerStatements, Restater};
use super::accidents::repair::Repairer;
use super::accidents::scout;
use super::accidents::stop_signal::{StopSignal, Superseded};
use super::accidents::stranded::StrandedLedgerFetcher;
use super::accidents::time;
use super::accidents::time::Time;
use super::accidents::waits::Waits;
use super::ledgers::anchor::Anchoring;
use super::ledgers::feed::Feed;
use super::ledgers::groups::{Groups, RecoveredLogs};
use super::ledgers::oversight::Oversight;
use super::ledgers::placement::Placer;
use super::ledgers::reclaim::Reclaimer;
use super::ledgers::replicas::Replicas;
use super::ledgers::rules::Upgrades;
use super::ledgers::sharing::Sharing;
use super::ledgers::starter::{Starter, Unstarted};
use super::ledgers::succession::Succession;
use super::ledgers::{extract, hand_over, oversight, reclaim, serving};
use super::network::pings::Liveness;
use super::network::presence::Presence;
use super::network::roster::Network;
use super::network::router::Router;
use super::network::services::{Clearing, Services};
use super::network::{disclosure, probes, roster};
use super::storage::Storage;
use super::storage::recovery::{JournalTrimmer, Notes};
use super::{Node, Parts};
use crate::events::{Changed, EventSender};
use crate::load::Load;
use crate::replica::{self, Pacer, Turns};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tracing::Instrument;
use waybill_identity::{BindingError, Directory, Identity};
use waybill_ledger::findings::Findings;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::organisation::Organisation;
use waybill_ledger::roster::Roster;
use waybill_links::{Limits, Peers};
use waybill_pbft as pbft;
use waybill_raft::Group;
use waybill_storage::fault::{Cause, Diagnose, Fault};
use waybill_storage::journal;
use waybill_tasks::Tasks;
use waybill_transport::Port;
use waybill_types::{OrgId, Rules};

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
    /// The port for connections from other nodes. It is started with the links.
    pub listener: Port,
    /// The limits of links.
    pub limits: Limits,
    /// PBFT's timeouts.
    pub timing: pbft::Timing,
    /// How many bytes of the global ledger's Raft log accumulate before a snapshot replaces them. A quarter of this is
    /// kept after the snapshot.
    pub metadata_log_bytes: u64,
    /// See [`preallocate`](waybill_storage::journal::Options::preallocate).
    pub preallocate: bool,
    /// How long a restarted node waits before it signs anything, so that peers can show that it is an outdated copy.
    pub history_wait: Duration,
}

/// The default for [`NodeParts::metadata_log_bytes`].
pub const METADATA_LOG_BYTES: u64 = 256 << 20;

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The node is an outdated copy, or has been dismissed.
    #[error(transparent)]
    Superseded(#[from] Superseded),
    /// The journal does not open.
    #[error("{0}")]
    Journal(#[from] waybill_storage::journal::OpenError),
    /// The node's votes from before the journal's oldest segment are no longer known.
    #[error(
        "the journal in {} begins with segment {first}. This node's earlier votes are recorded in {}, which is gone \
         or damaged, so it does not start. Put that file back if you have it",
        dir.display(), note.display()
    )]
    PromisesLost {
        /// The journal's directory.
        dir: PathBuf,
        /// The oldest segment.
        first: u64,
        /// The note that should hold the earlier votes.
        note: PathBuf,
    },
    /// The derived state does not open, and cannot be put aside.
    #[error("the derived state in {dir} cannot be opened: {reason}")]
    State {
        /// The directory of the derived state.
        dir: PathBuf,
        /// The error that prevented it from opening.
        reason: Fault,
    },
    /// A small file cannot be read, and the node could do harm without it.
    #[error(transparent)]
    File(Fault),
    /// The network follows rules that this build does not support.
    #[error("{}", .0.needed_by("the network"))]
    Outdated(Rules),
    /// A Raft group does not start.
    #[error("the Raft group {group}: {reason}")]
    Raft {
        /// The group's name.
        group: &'static str,
        /// The error that prevented the group from starting.
        reason: Fault,
    },
    /// The key is bound to a different journal.
    #[error(transparent)]
    Binding(#[from] BindingError),
    /// Keys or certificates cannot be used.
    #[error(transparent)]
    Identity(#[from] waybill_identity::IdentityError),
    /// A replica does not start.
    #[error(transparent)]
    Replica(#[from] replica::StartError),
}

impl Diagnose for NodeError {
    fn diagnose(&self) -> Cause {
        match self {
            NodeError::Journal(error) => error.diagnose(),
            NodeError::PromisesLost { .. } | NodeError::Binding(BindingError::AnotherJournal { .. }) => {
                Cause::JournalDamaged { from: None }
            }
            NodeError::Binding(BindingError::Note { source, .. }) => source.diagnose(),
            NodeError::State { reason, .. } | NodeError::Raft { reason, .. } | NodeError::File(reason) => {
                reason.cause.clone()
            }
            NodeError::Replica(error) => error.diagnose(),
            NodeError::Outdated(_) => Cause::OtherFormat,
            NodeError::Superseded(_) | NodeError::Identity(_) => Cause::Unknown,
        }
    }
}

/// Whether a node has links.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Linked,
    Alone,
    /// See [`Node::start_scout`].
    Scout,
}

/// Starts a node. A start that fails leaves no task behind. `segment_bytes` replaces the journal's default.
pub(super) async fn start(parts: NodeParts, mode: Mode, segment_bytes: Option<u64>) -> Result<Node, NodeError> {
    let tasks = Tasks::in_span(waybill_tasks::span::node(parts.identity.node, &parts.identity.org));
    let segment_bytes = segment_bytes.unwrap_or(journal::Options::new("").segment_bytes);
    let started = assemble(parts, mode, segment_bytes, tasks.clone()).instrument(tasks.span().clone()).await;
    if started.is_err() {
        tasks.shutdown().await;
    }
    started
}

async fn assemble(parts: NodeParts, mode: Mode, segment_bytes: u64, tasks: Tasks) -> Result<Node, NodeError> {
    let NodeParts {
        identity,
        genesis,
        roster,
        directory,
        dir,
        listener,
        limits,
        timing,
        metadata_log_bytes,
        preallocate,
        history_wait,
    } = parts;
    if let Some(reason) = Superseded::noted_in(&dir).map_err(NodeError::File)? {
        return Err(reason.into());
    }
    super::storage::wait_until_closed(&dir).await;
    let (storage, global, recovery) = Storage::open(&dir, &genesis, &identity, segment_bytes, preallocate)?;
    let organisation = Arc::new(open_organisation(&genesis, &roster, &identity.org)?);
    let findings = Findings::default();
    let events = EventSender::default();
    let load = Arc::<Load>::default();
    let replicas = Arc::new(Replicas::new(events.clone()));
    let work = tasks.group();
    let global = Arc::new(global.reporting_to(findings.clone()));
    let network = Network::new(
        &genesis,
        identity.clone(),
        global,
        organisation.clone(),
        roster,
        directory.clone(),
        replicas.clone(),
    );
    let network = Arc::new(network);
    let liveness = Arc::new(Liveness::new(timing.view_timeout_ms));
    let presence = Arc::new(Presence::new(network.clone(), replicas.clone(), organisation.clone()));
    let upgrades = Arc::new(Upgrades::new(network.clone(), replicas.clone(), liveness.clock(), &dir));

    // Register the services first: peers may call as soon as the links are up, and the Raft groups may take long to
    // start.
    let services = Arc::new(Services::new(identity.org.clone()));
    let clearing = Clearing(services.clone());
    tasks.essential("services", async move {
        let _clearing = clearing;
        std::future::pending().await
    });
    presence.register(&services);
    serving::register(&services, &network, &replicas);
    extract::register(&services, &network, &identity, &findings);
    probes::register(&services, &network, &load);
    hand_over::register(&services, &replicas);
    reclaim::register(&services, &replicas);
    super::ledgers::hurrying::register(&services, &replicas);
    let stop_signal = StopSignal::new(&dir, work.clone());
    let history = History::open(&dir, network.id(), identity.clone(), storage.journal.clone(), stop_signal.clone());
    let history = Arc::new(history.map_err(NodeError::File)?);
    let announcer = Announcer::new(history.clone(), network.clone());
    let peer_statements = PeerStatements::open(&dir, &services);
    let (connections, connected) = watch::channel(());
    let router = Router {
        network: network.clone(),
        connected: connections,
        announcer: announcer.clone(),
        replicas: replicas.clone(),
        services: services.clone(),
        liveness: liveness.clone(),
        upgrades: upgrades.clone(),
        answers_calls: mode != Mode::Scout,
    };
    let peers = match mode {
        Mode::Linked | Mode::Scout => {
            Peers::start(identity.clone(), directory.clone(), listener.clone(), limits, Arc::new(router), &tasks)?
        }
        Mode::Alone => Peers::none(identity.node, &tasks),
    };
    let ours = network.clone();
    peers.filter_calls(move |to, service, request| {
        (mode != Mode::Scout || scout::may_call(service))
            && disclosure::allows(&ours, disclosure::Peer::Called(to), service, request)
    });
    let is_new = recovery.ledgers.is_empty() && !network.global().has_extract();
    let time = Arc::new(Time::open(&dir, liveness.clock(), is_new));
    let asked_at = Instant::now();
    if !is_new && !history_wait.is_zero() {
        tokio::select! {
            () = announcer.ask_at_start(&peers, history_wait) => {}
            _ = stop_signal.wait() => {}
        }
    }
    if let Some(reason) = stop_signal.superseded() {
        storage.close().await;
        return Err(reason.into());
    }
    let waited = asked_at.elapsed();

    let logs = RecoveredLogs {
        journal: storage.journal.clone(),
        global: recovery.global,
        organisation: recovery.organisation,
    };
    let groups = Groups::start(&network, &organisation, &dir, logs, metadata_log_bytes, &peers, &tasks).await?;
    groups.register(&services);
    network.announce_changes();
    liveness.start(&work, &network, &replicas, &peers, &storage.journal, &load);

    let (stable, stable_out) = mpsc::unbounded_channel();
    let outdated_until_ms = if is_new { 0 } else { liveness.clock().now_ms() + timing.recall_wait_ms };
    let pacer = Pacer::new(liveness.clock());
    work.restarting("pacer", pacer.clone(), Pacer::run);
    let starter = Starter {
        pacer,
        network: network.clone(),
        identity: identity.clone(),
        storage: storage.clone(),
        recovered: Unstarted::new(recovery.ledgers),
        peers: peers.clone(),
        liveness: liveness.clone(),
        timing,
        outdated_until_ms,
        load: load.clone(),
        events: events.clone(),
        findings: findings.clone(),
        turns: Turns::default(),
        busy_partitions: Arc::default(),
        stable,
    };
    let placer = Placer::new(genesis, network.clone(), replicas.clone(), starter, mode != Mode::Scout, work.clone());
    let placer = Arc::new(placer);
    if let Err(error) = placer.clone().start_placed(Changed::Anything).await {
        // A read may have found damage that parity can repair at a restart. If a freshly rebuilt archive is damaged
        // too, the disk keeps failing, so give up.
        if !storage.archive.is_damaged() || storage.was_salvaged {
            return Err(error);
        }
        tracing::error!(%error, "a partition cannot be started");
        stop_signal.restart("the archive is damaged, and is repaired at the start");
    }
    let stranded = StrandedLedgerFetcher {
        network: network.clone(),
        replicas: replicas.clone(),
        peers: peers.clone(),
        placer: placer.clone(),
    };
    stranded.register(&services);
    super::ledgers::late_receipts::register(&services, &network, &replicas, &peers);
    let late_receipts = super::ledgers::late_receipts::Sender::new(identity.clone());
    // Graceful, so that no replica starts after the journal has closed.
    work.graceful("placement", placer.clone().run(groups.organisation.watch()));
    let context = oversight::Context {
        network: network.clone(),
        replicas: replicas.clone(),
        peers: peers.clone(),
        liveness: liveness.clone(),
        findings: findings.clone(),
        diverged: Arc::default(),
        left_behind: Arc::default(),
    };
    let extract_follower = extract::Follower {
        network: network.clone(),
        replicas: replicas.clone(),
        peers: peers.clone(),
        connected,
        events: events.clone(),
        findings: findings.clone(),
        diverged: context.diverged.clone(),
    };
    let submitter = extract::Submitter::new(network.clone(), identity.clone(), peers.clone());
    let oversight = Oversight::start(context, identity, &dir, &services, &work);
    work.restarting("roster", network.clone(), Network::run);
    work.restarting("presence", (presence.clone(), peers.clone()), |(presence, peers)| presence.run(peers));
    let succession = Succession::new(network.clone(), replicas.clone(), upgrades.clone(), peers.clone());
    if mode != Mode::Alone {
        work.restarting("extract", extract_follower, extract::Follower::run);
    }
    if mode == Mode::Linked {
        work.restarting("system-changes", submitter.clone(), extract::Submitter::run);
        work.restarting("succession", succession, Succession::run);
        work.restarting("history", (announcer.clone(), peers.clone()), |(announcer, peers)| announcer.run(peers));
        work.restarting("fresh-statements", Restater::register(history.clone(), &services), Restater::run);
        work.restarting("history-of-peers", peer_statements.clone(), PeerStatements::run);
        let watch = time::Watch {
            time: time.clone(),
            network: network.clone(),
            liveness: liveness.clone(),
            peers: peers.clone(),
            history: history.clone(),
            stop_signal: stop_signal.clone(),
        };
        work.restarting("time", watch, time::Watch::run);
        let repairer = Repairer {
            archive: storage.archive.clone(),
            was_salvaged: storage.was_salvaged,
            replicas: replicas.clone(),
            peers: peers.clone(),
            findings: findings.clone(),
            stop_signal: stop_signal.clone(),
        };
        work.restarting("archive-scrub", repairer.clone(), Repairer::run_scrubs);
        work.restarting("lost-blocks", repairer, Repairer::run_lost_block_fetches);
        work.restarting("stranded-ledgers", stranded, StrandedLedgerFetcher::run);
    }
    let reclaimer =
        Reclaimer { replicas: replicas.clone(), peers: peers.clone(), load: load.clone(), tasks: work.clone() };
    work.restarting("reclaim", reclaimer, Reclaimer::run);
    let trimmer = JournalTrimmer {
        notes: Notes::of(&dir.join("journal")),
        segment_bytes,
        storage: storage.clone(),
        network: network.clone(),
        replicas: replicas.clone(),
        groups: groups.clone(),
    };
    work.graceful("journal-notes", trimmer.run(work.clone()));
    let (fed, fed_out) = mpsc::unbounded_channel();
    work.restarting("feed", Feed::new(network.clone(), replicas.clone(), stable_out, fed), Feed::run);
    let sharing = Sharing::new(network.clone(), groups.global.clone(), peers.clone(), &services);
    let anchoring = Anchoring::new(network.clone(), sharing, replicas.clone(), fed_out);
    work.restarting("anchor", anchoring, Anchoring::run);
    work.essential("global-raft", watch_group(groups.global.clone(), upgrades.clone()));
    work.essential("organisation-raft", watch_group(groups.organisation.clone(), upgrades.clone()));
    Ok(Node(Arc::new(Parts {
        storage,
        network,
        replicas,
        groups,
        organisation,
        peers,
        port: listener,
        services,
        liveness,
        presence,
        upgrades,
        oversight,
        submitter,
        late_receipts,
        placer,
        load,
        events,
        directory,
        findings,
        history,
        announcer,
        peer_statements,
        time,
        stop_signal,
        waited,
        waits: Waits::default(),
        tasks,
        work,
    })))
}

fn open_organisation(genesis: &Genesis, roster: &Roster, org: &OrgId) -> Result<Organisation, NodeError> {
    let founders: Vec<OrgId> = genesis.organisations.iter().map(|org| org.id.clone()).collect();
    Organisation::after_total_loss(roster::prefix(&founders, org), roster::beginnings(roster, org))
        .map_err(|error| NodeError::Raft { group: "organisation", reason: Fault::unknown(error) })
}

/// Returns when a Raft group stops unexpectedly, which ends the process. The group has lost its core, storage or state
/// machine, and the node must not appear healthy without it.
async fn watch_group(group: Group, upgrades: Arc<Upgrades>) {
    let reason = group.stopped().await;
    // A build that is too old for the network shuts down normally.
    if upgrades.outdated().is_some() {
        std::future::pending::<()>().await;
    }
    tracing::error!(%reason, "a Raft group of this node has stopped, so the node is shutting down");
}
