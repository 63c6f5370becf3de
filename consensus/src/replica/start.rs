//! Starts a replica: opens the ledger, replays the journal into it, and gives the core its records back.

use super::accusations::Accusations;
use super::announcing::Announcing;
use super::busy_partitions::{BusyPartitions, Growth};
use super::checks::Checks;
use super::deferring::Deferring;
use super::execution::Execution;
use super::fetching::Fetching;
use super::inbox::Inbox;
use super::overhead::Overhead;
use super::participants::Participants;
use super::recorder::Recorder;
use super::records::{JournalBodies, Recovered};
use super::refill::Refill;
use super::relaying::Relaying;
use super::submitting::Submitting;
use super::task::{Channels, Task};
use super::term::Term;
use super::turns::{TurnQueue, Turns};
use super::voting::Voting;
use super::waiters::Waiters;
use super::wake::Waker;
use super::{Members, Pacer, Progress, Replica, ReplicaHandle};
use crate::clock::Clock;
use crate::events::EventSender;
use crate::load::Load;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use waybill_identity::Identity;
use waybill_ledger::findings::Findings;
use waybill_ledger::partition::{ApplyError, OpenError, Partition, Reader};
use waybill_ledger::rebuild;
use waybill_ledger::scrutiny::Scrutiny;
use waybill_links::Peers;
use waybill_pbft::failure_detector::FailureDetector;
use waybill_pbft::{self as pbft, ConfigError, Output, Restored};
use waybill_storage::archive::Archive;
use waybill_storage::fault::{Cause, Diagnose, Fault};
use waybill_storage::journal::Journal;
use waybill_tasks::{Tasks, contain_now};
use waybill_types::{Body, Codec, Height, LedgerId, NodeId, PublicKey};

/// How many entries can wait for an envelope. Further submissions are refused.
const SUBMISSIONS_MAX: usize = 16 << 10;

/// Everything a replica starts from.
pub(crate) struct ReplicaParts {
    /// The configuration that all replicas of the ledger share, with the first epoch's membership. The current epoch
    /// and our index in it are determined at startup.
    pub(crate) config: pbft::Config,
    /// The nodes that keep the ledger, whether or not they vote.
    pub(crate) learners: Arc<BTreeSet<NodeId>>,
    pub(crate) recovered: Recovered,
    pub(crate) identity: Arc<Identity>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) archive: Archive,
    pub(crate) peers: Peers,
    pub(crate) clock: Clock,
    pub(crate) failure_detector: Arc<Mutex<FailureDetector>>,
    pub(crate) load: Arc<Load>,
    pub(crate) events: EventSender,
    pub(crate) findings: Findings,
    pub(crate) scrutiny: Scrutiny,
    pub(crate) turns: Turns,
    pub(crate) busy_partitions: Arc<BusyPartitions>,
    pub(crate) pacer: Arc<Pacer>,
    /// Identifies the machine's boot.
    pub(crate) boot: [u8; 16],
    /// See [`Restored::may_be_outdated`].
    pub(crate) outdated_until_ms: u64,
    /// Notified after each stable checkpoint.
    pub(crate) stable: mpsc::UnboundedSender<LedgerId>,
    /// The group of tasks for this replica alone. Stopping the group stops the replica.
    pub(crate) tasks: Tasks,
}

/// Why a replica cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The ledger cannot be opened or replayed.
    #[error("ledger {ledger}: {reason}")]
    Ledger {
        /// The ledger that cannot be opened or replayed.
        ledger: LedgerId,
        /// The error from the archive, the journal or the replay.
        reason: Fault,
    },
    /// The core refuses its configuration or what the journal holds.
    #[error("ledger {ledger}: the replica cannot start: {reason}")]
    Core {
        /// The ledger whose core does not start.
        ledger: LedgerId,
        /// The reason that the core gave.
        reason: String,
    },
}

impl Diagnose for StartError {
    fn diagnose(&self) -> Cause {
        match self {
            StartError::Ledger { reason, .. } => reason.cause.clone(),
            // The records that the core refuses have passed their checksums.
            StartError::Core { .. } => Cause::Unknown,
        }
    }
}

/// Replays the ledger, starts the core if we are a member, and spawns the task. Blocks while it replays.
pub(crate) fn start(parts: ReplicaParts) -> Result<ReplicaHandle, StartError> {
    let (task, channels, handle) = prepare(parts)?;
    // Graceful, because its last records tell the next start that no vote was lost.
    channels.tasks.clone().graceful_job("partition", Box::new(task).run(channels));
    Ok(handle)
}

/// Like [`start`], without spawning the task. The task must still perform the core's first outputs.
pub(super) fn prepare(parts: ReplicaParts) -> Result<(Task, Channels, ReplicaHandle), StartError> {
    let replayed = contain_now("replica", || open_and_replay(&parts));
    let is_replayed = replayed.is_ok();
    // After a panic in the replay, open the ledger without replaying, so that its archived blocks can still be read.
    let opened = replayed.unwrap_or_else(|_| open(&parts));
    let (partition, reader) = opened.map_err(|reason| StartError::Ledger { ledger: parts.config.ledger, reason })?;
    let ReplicaParts { config, learners, recovered, identity, journal, peers, clock, busy_partitions, .. } = parts;
    let ledger = config.ledger;
    let cluster = config.cluster;
    let me = identity.node;
    let now_ms = clock.now_ms();
    let executed = partition.executed_height();
    let incarnation = now_ms.max(partition.tip().origins.next_of(me).0 + 1);
    let waiters = Waiters::new(cluster, me, incarnation);
    let known_as = key_in(&partition, &config.first_body, &identity);
    let refill = Refill::default();
    let submitting = Submitting::new(identity.clone(), known_as, waiters, refill.clone());

    let (waker, wake) = Waker::new();
    let recorder = Recorder::new(journal.clone(), ledger, waker.clone(), executed, &recovered);
    let certified_at_start = recovered.certified_height();
    let term = Term::of(&partition);
    let config = pbft::Config { membership: term.membership.as_ref().clone(), ..config };
    let mut voting = Voting::new(
        config,
        identity,
        peers.clone(),
        parts.failure_detector,
        parts.boot,
        parts.outdated_until_ms,
        recovered.into(),
    );
    let resume = || contain_now("replica", || resume_voting(&mut voting, &term, &partition, now_ms)).ok();
    let resumed = is_replayed.then(resume).flatten();
    let has_panicked = resumed.is_none();
    let resumed = resumed.unwrap_or(Ok(Vec::new()));
    // Halt this replica as it would at run time. The node's other ledgers are unaffected.
    let is_outdated = matches!(resumed, Err(pbft::StartError::Config(ConfigError::NewerRules(_))));
    let outputs = match resumed {
        Err(error) if is_outdated => {
            tracing::error!(%ledger, reason = %error, "the replica stops");
            Vec::new()
        }
        resumed => resumed.map_err(|error| StartError::Core { ledger, reason: error.to_string() })?,
    };

    let members = Members::new(partition.terms(), term.membership, learners);
    let member = voting.is_member();
    let learner = !voting.is_member() && members.learn(me);
    let (progress, progress_out) =
        watch::channel(Progress { member, learner, halted: is_outdated, ..Progress::default() });
    let (participants, members) = Participants::new(me, members);
    let (inbox, inbox_in) = Inbox::new();
    let (submissions, submissions_in) = mpsc::channel(SUBMISSIONS_MAX);
    let (deferring, upkeep) = Deferring::new(parts.pacer, reader.clone(), inbox.clone());
    let task = Task {
        deferring,
        participants,
        voting,
        recorder,
        execution: Execution::new(partition, reader.clone(), waker.clone()),
        ahead: None,
        submitting,
        relaying: Relaying::new(me, cluster, peers.clone(), parts.load),
        fetching: Fetching::new(peers.clone(), journal, reader.clone(), waker, parts.tasks.clone()),
        announcing: Announcing::new(parts.stable, parts.events, peers, reader.clone()),
        accusations: Accusations::new(ledger, submissions.clone(), parts.tasks.clone()),
        scrutiny: parts.scrutiny,
        growth: Growth::new(busy_partitions.clone(), reader.log_end_offset()),
        checks: Checks::new(ledger, me, parts.findings),
        overhead: Overhead::new((reader.log_end_offset() - reader.log_start_offset()).unsigned_abs()),
        clock,
        progress,
        oldest_unanswered: Arc::default(),
        outputs,
    };
    if has_panicked {
        task.report_halt("its start has panicked");
    }
    let span = parts.tasks.span().clone();
    let channels = Channels {
        inbox: inbox_in,
        submissions: submissions_in,
        wake,
        turns: TurnQueue::new(parts.turns),
        tasks: parts.tasks,
    };
    let replica = Replica {
        upkeep,
        ledger,
        cluster,
        members,
        reader,
        refill,
        busy_partitions,
        certified_at_start,
        oldest_unanswered: task.oldest_unanswered.clone(),
        is_frozen: false.into(),
        inbox,
        submissions,
        progress: progress_out,
        span,
    };
    Ok((task, channels, ReplicaHandle(Arc::new(replica))))
}

/// Opens the ledger, and executes what the journal holds after the last flush.
fn open_and_replay(parts: &ReplicaParts) -> Result<(Partition, Reader), Fault> {
    let (mut partition, reader) = rebuild::open_replayed(&parts.archive, || open(parts))?;
    replay(&mut partition, &parts.recovered, &JournalBodies(parts.journal.clone()))?;
    Ok((partition, reader))
}

fn open(parts: &ReplicaParts) -> Result<(Partition, Reader), Fault> {
    let pbft::Config { network, ledger, cluster, checkpoint_interval, .. } = parts.config;
    let first = parts.config.membership.clone();
    let open = || Partition::open(parts.archive.clone(), network, ledger, cluster, first.clone(), checkpoint_interval);
    match open() {
        Ok(opened) => Ok(opened),
        Err(OpenError::Corrupt(what)) => {
            tracing::error!(%ledger, what, "the ledger's state is damaged, and is rebuilt from its blocks");
            rebuild::reset_replica(&parts.archive, ledger, Height::MAX)?;
            open().map_err(Fault::of)
        }
        Err(error) => Err(Fault::of(error)),
    }
}

/// If we have a vote, starts a core from its records and returns its first outputs. Otherwise the task starts fetching
/// certified blocks once the system ledger names us as a replica.
fn resume_voting(
    voting: &mut Voting,
    term: &Term,
    partition: &Partition,
    now_ms: u64,
) -> Result<Vec<Output>, pbft::StartError> {
    let mut outputs = Vec::new();
    if let Some(config) = voting.config_in(term, partition) {
        let restored = Restored {
            executed: partition.executed_height(),
            ends_epoch: term.ended,
            origins: partition.tip().origins.clone(),
            checkpoints: partition.uncertified().cloned().collect(),
            ..Restored::default()
        };
        voting.start(config, restored, now_ms, &mut outputs)?;
    }
    Ok(outputs)
}

/// The key that a ledger uses to verify our envelopes. Before its first block, this is the key that the first body
/// names.
fn key_in(partition: &Partition, first_body: &Bytes, identity: &Identity) -> PublicKey {
    let known_as = match partition.config() {
        Some(_) => partition.origins().get(&identity.node).copied(),
        None => first_key(first_body, identity.node),
    };
    known_as.unwrap_or_else(|| identity.public_key())
}

/// The key of a node in a ledger's first body.
fn first_key(body: &Bytes, node: NodeId) -> Option<PublicKey> {
    let origins = Body::from_bytes(body).ok()?.config?.origins;
    origins.iter().find(|member| member.node == node).map(|member| member.key)
}

/// Replays the bodies that the journal records as executed after the last flush. The records have passed their
/// checksums, so a replay that differs from its certificate is no sign of damage: it may as well be a bug.
fn replay(partition: &mut Partition, recovered: &Recovered, bodies: &JournalBodies) -> Result<(), Fault> {
    let mut certificates = recovered.certificates().peekable();
    while let Some(position) = recovered.executed_body(partition.executed_height() + 1) {
        let body = bodies.body(position)?;
        let height = partition.executed_height() + 1;
        partition.apply(height, body).map_err(|error| match error {
            ApplyError::NewerRules(_) => Fault::new(Cause::OtherFormat, error),
            _ => Fault::unknown(error),
        })?;
        while let Some(certificate) = certificates.next_if(|next| next.checkpoint.height <= height) {
            partition.certified(certificate).map_err(Fault::unknown)?;
        }
        if partition.should_flush() {
            partition.flush_now()?;
        }
    }
    Ok(())
}
