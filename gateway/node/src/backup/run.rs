//! Carries out one run of a backup, which continues the destination's previous backup if it can.
//!
//! A run first takes a snapshot of the organisation ledger, and then notes the end of every partition, before it reads
//! anything else. As a result, no group's offset and no decided transaction in the backup is ahead of the records,
//! however long the copying takes.

use super::catch_up::RestoreCatchUp;
use super::evidence::{self, EvidenceCopier};
use super::format::{BackupRequest, Batches, Evidence, Frame, Index, IndexError, Lacking, Piece, Signed, State};
use super::partition::{Copier, Point};
use super::results::Results;
use crate::deletion::cutting::CutPause;
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, mpsc};
use tokio::time::{Instant, sleep, timeout};
use waybill_connector::Connector;
use waybill_connector::backup::RootLock;
use waybill_consensus::node::{Node, ShownBy, Superseded};
use waybill_consensus::replica::ReplicaHandle;
use waybill_identity::Identity;
use waybill_tasks::spawn_blocking;
use waybill_types::{Codec, Digest, LedgerId, NodeId, Offset, OrgId};

/// How long a run waits for the one before it, whose command may be about to hang up.
const TURN_WITHIN: Duration = Duration::from_secs(5);
/// How long the command may take for one frame, or to clean up after the last.
const STALLED_AFTER: Duration = Duration::from_secs(600);
/// An interrupted run loses at most this much work.
const PROGRESS_EVERY: Duration = Duration::from_secs(30);
/// The total time that a run waits for batches that are about to be rewritten, or to arrive from our other nodes.
const SETTLING_MAX: Duration = Duration::from_secs(20);
const SETTLING_PAUSE: Duration = Duration::from_millis(250);
const ORGANISATION_WITHIN: Duration = Duration::from_secs(5);

pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A file that a successor needs: the configuration, or one that it names.
#[derive(Clone, Debug)]
pub struct OwnFile {
    /// `node.toml`, `connector.toml`, or the setting that names it.
    pub name: String,
    /// The file's location on this node.
    pub path: PathBuf,
}

/// The file among a node's keys that decrypts the secrets of access keys. Unlike the other keys, it passes to a
/// successor.
pub const S3_KEY_FILE: &str = "s3.key";

/// The file in the data directory with the changes of a [`Departure`](waybill_ledger::roster::Departure), if the system
/// ledger here lacks any of them. A backup has them under this name too.
pub const REMOVAL_FILE: &str = "removal";

/// The name under which a backup has a hidden member's extract of the system ledger.
pub const EXTRACT_FILE: &str = "extract";

/// The name under which a backup has the list of what it is [`Lacking`]. Release 0.4 and earlier wrote none.
pub const LACKING_FILE: &str = "lacking";

/// Takes backups of one node, one at a time.
#[derive(Clone)]
pub struct Backups {
    node: Node,
    identity: Arc<Identity>,
    connector: Option<Arc<Connector>>,
    restore_catch_up: RestoreCatchUp,
    files: Vec<OwnFile>,
    /// The data directory.
    dir: PathBuf,
    /// What the runs so far have come to.
    pub results: Arc<Results>,
    /// Keeps the node from cutting its ledgers while a run copies them.
    pub cut_pause: CutPause,
}

/// A run that has the node's turn: no other run begins until it is dropped.
pub struct Run {
    of: Backups,
    out: Output,
    /// Whether the backup is to have partners' batches.
    has_received: bool,
    /// Pieces that must be written again.
    unusable: BTreeSet<Digest>,
    _turn: OwnedMutexGuard<()>,
}

/// The stream of frames to the command.
pub(super) struct Output {
    /// The index under construction, which starts as a copy of the previous backup's. It only ever names pieces that
    /// the destination has.
    pub index: Index,
    identity: Arc<Identity>,
    lock: RootLock,
    frames: mpsc::Sender<Bytes>,
    progress_at: Instant,
}

/// Why a backup does not begin. Its text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum BeginError {
    /// This node has nothing to back up.
    #[error("this node has not joined its network yet, or has left it: see /readyz")]
    NotInNetwork,
    /// This node has no files of its own to restore it from.
    #[error("a node of `waybill dev` cannot be backed up: stop it, and copy its directory")]
    DevNode,
    /// Some nodes have yet to be upgraded.
    #[error("backups need rules 0.3: `waybill network rules` shows who has yet to upgrade")]
    RulesTooOld,
    /// This node stores no payloads, so the operator should back up the named node instead.
    #[error("this node stores no payloads: back up node {0} instead")]
    NoPayloads(NodeId),
    /// The root's key is no valid point for encryption.
    #[error("nothing can be encrypted to the key of this organisation's root")]
    UnusableRoot,
    /// Another backup of this node is running.
    #[error("another backup of this node is under way: try again when it has ended")]
    UnderWay,
    /// The destination's index cannot be decoded.
    #[error("the destination's index {0}")]
    UnreadableIndex(IndexError),
    /// The operator's destination belongs to another network.
    #[error("the destination has a backup of another network: choose another folder or prefix")]
    OtherNetwork,
    /// The operator's destination belongs to another node.
    #[error(
        "the destination has a backup of node {theirs} of {org}, and this is node {ours}: choose another folder or prefix"
    )]
    OtherNode {
        /// The node in the index.
        theirs: NodeId,
        /// The organisation in the index.
        org: OrgId,
        /// This node.
        ours: NodeId,
    },
    /// The destination's index names this node, and has another key's signature.
    #[error("the destination's index is not signed by node {0}: choose another folder or prefix")]
    NotSigned(NodeId),
    /// The destination has a later backup of a predecessor than the one that this node was made from.
    #[error(
        "the destination has a backup of node {0} that this successor was not made from, and that may have records which it lacks: choose another folder or prefix"
    )]
    NotInherited(NodeId),
    /// The destination has a history of this node that the node lacks.
    #[error("{0}. The backup is unchanged")]
    Superseded(#[from] Superseded),
}

impl Backups {
    /// Prepares to take backups. `connector` is the embedded connector, if this process has one.
    pub fn new(
        node: Node,
        identity: Arc<Identity>,
        connector: Option<Arc<Connector>>,
        restore_catch_up: RestoreCatchUp,
        files: Vec<OwnFile>,
        dir: PathBuf,
    ) -> Self {
        let results = Arc::new(Results::open(node.clone(), &dir));
        Backups { node, identity, connector, restore_catch_up, files, dir, results, cut_pause: CutPause::default() }
    }

    /// Checks a request, and waits for its turn. The run will send its [`Frame`]s to `frames`. Without `has_received`,
    /// it leaves out partners' batches. The caller [waits for the parties' evidence](crate::hurrying::before_reading)
    /// first, and tells the operator what is missing. The run counts as failed unless the command reports a result for
    /// `destination`, which a command of release 0.4 does not name.
    pub async fn begin(
        &self,
        BackupRequest { indexes, unusable }: BackupRequest,
        has_received: bool,
        destination: Option<String>,
        frames: mpsc::Sender<Bytes>,
    ) -> Result<Run, BeginError> {
        let node = &self.node;
        let system = self.node.global().system();
        let part = system.roster().part(node.org()).filter(|_| system.roster().member(node.id()).is_some());
        let part = part.filter(|_| node.global().height(LedgerId::SYSTEM) > 0);
        let part = part.ok_or(BeginError::NotInNetwork)?;
        if self.files.is_empty() {
            return Err(BeginError::DevNode);
        }
        if !system.rules().know_backups() {
            return Err(BeginError::RulesTooOld);
        }
        let storing = part.nodes.iter().find(|it| it.connector_address.is_some());
        if let Some(storing) = storing.filter(|_| self.connector.is_none()) {
            return Err(BeginError::NoPayloads(storing.id));
        }
        let network = node.network();
        let org = node.org().clone();
        let root = part.org.root_key;
        let mut index = Index {
            network,
            org,
            node: node.id(),
            root,
            time_ms: 0,
            state: None,
            ledgers: BTreeMap::new(),
            statement: None,
            organisation_entries: 0,
            received: BTreeMap::new(),
            evidence: BTreeMap::new(),
        };
        for file in &indexes {
            let earlier = self.check(file)?;
            if (earlier.node, earlier.root) == (index.node, index.root) {
                index.ledgers = earlier.ledgers;
                index.received = earlier.received;
                index.evidence = earlier.evidence;
            }
        }
        let lock = RootLock::new(&root).ok_or(BeginError::UnusableRoot)?;
        let turn = timeout(TURN_WITHIN, self.results.take_turn()).await;
        let _turn = turn.map_err(|_| BeginError::UnderWay)?;
        if let Some(destination) = destination {
            self.results.note_beginning(destination).await;
        }
        let out = Output { index, identity: self.identity.clone(), lock, frames, progress_at: Instant::now() };
        Ok(Run { of: self.clone(), out, has_received, unusable, _turn })
    }

    /// Decodes an index, and checks that a backup of this node may replace it.
    ///
    /// A successor may replace the backup of a node that the root has dismissed.
    fn check(&self, file: &Bytes) -> Result<Index, BeginError> {
        let Signed { index, signer } = Signed::open(file).map_err(BeginError::UnreadableIndex)?;
        let node = &self.node;
        if index.network != node.network() {
            return Err(BeginError::OtherNetwork);
        }
        let is_dismissed = index.org == *node.org() && node.roster().member(index.node).is_none();
        if index.node != node.id() && !(is_dismissed && self.restore_catch_up.predecessor().is_some()) {
            return Err(BeginError::OtherNode { theirs: index.node, org: index.org, ours: node.id() });
        }
        if !node.global().scrutiny().keyring().certifies(&signer) {
            return Err(BeginError::NotSigned(index.node));
        }
        if index.node != node.id() && index.state.is_some() && !self.restore_catch_up.has_inherited(index.time_ms) {
            return Err(BeginError::NotInherited(index.node));
        }
        index.statement.iter().try_for_each(|statement| node.history().check(statement, ShownBy::Backup))?;
        Ok(index)
    }
}

impl Run {
    /// Sends the backup, and keeps its turn until the command has hung up.
    pub async fn send(mut self) {
        let frames = self.out.frames.clone();
        let last = tokio::select! {
            copied = self.copy() => copied,
            () = frames.closed() => return,
        };
        let last = last.unwrap_or_else(|reason| {
            tracing::warn!(%reason, "a backup has failed");
            Frame::Failed(reason.to_string())
        });
        if self.out.send(last).await.is_ok() {
            let _ = timeout(STALLED_AFTER, frames.closed()).await;
        }
    }

    async fn copy(&mut self) -> Result<Frame, Failure> {
        let node = self.of.node.clone();
        let mut lacking = Vec::new();
        self.out.index.statement = Some(node.history().statement().await?);
        // The first progress frame claims the destination for this node.
        self.out.note_progress().await?;
        // If a majority of our nodes does not answer, our copy of the organisation ledger is as good as any.
        let _ = node.organisation_barrier(ORGANISATION_WITHIN).await;
        self.out.index.time_ms = node.clock().now_ms();
        if !node.is_hidden() && node.replica(LedgerId::SYSTEM).is_none_or(|system| system.lost_blocks().is_some()) {
            return Err("this node lacks blocks of the system ledger: see `waybill status`".into());
        }
        let _no_cuts = self.of.cut_pause.hold().await;
        let ends = crate::backup_ends::measure(&node);
        let organisation = node.organisation().snapshot();
        let global_heights = evidence::note_heights(&node, &mut lacking).await;
        let system = node.global().system();
        self.out.index.organisation_entries = node.organisation_entries();
        let mut replicas = node.replicas();
        let is_kept = |ledger: LedgerId| {
            if ledger == LedgerId::SYSTEM { !node.is_hidden() } else { system.topic(ledger.topic).is_some() }
        };
        replicas.retain(|replica| is_kept(replica.ledger));
        let points =
            join_all(replicas.iter().map(|replica| Point::now(&node, self.of.connector.as_deref(), replica))).await;
        let mut state = self.state(organisation).await?;
        state.files.insert(crate::backup_ends::FILE.into(), waybill_types::Codec::to_bytes(&ends));

        // Remove a ledger's batches and chain only on proof that its topic is gone. A replica may be absent merely
        // because it has not started yet.
        self.out.index.ledgers.retain(|ledger, _| !system.is_deleted(ledger.topic));
        self.out.index.received.retain(|ledger, _| {
            self.has_received && !system.is_deleted(ledger.topic) && !node.has_dropped(ledger.topic)
        });
        let running: BTreeSet<_> = replicas.iter().map(|replica| replica.ledger).collect();
        self.remove_erased_of_stopped(&running)?;
        for ledger in self.stopped_with_evidence(&running).await? {
            let what = "it has batches that we sent or signed for, but no replica on this node: check its owner's budget of partitions";
            lacking.push(Lacking { partition: super::describe(&system, ledger), what: what.into() });
        }
        let mut pauses_left = SETTLING_MAX.div_duration_f32(SETTLING_PAUSE) as u32;
        for (replica, point) in replicas.iter().zip(points) {
            let what = self.copy_ledger(replica, point, &mut pauses_left).await?;
            lacking.extend(what.map(|what| Lacking { partition: super::describe(&system, replica.ledger), what }));
        }
        let copier = EvidenceCopier { node: &node, system: &system, unusable: &self.unusable, out: &mut self.out };
        copier.copy_all(global_heights, &mut lacking).await?;
        self.out.index.evidence.retain(|_, evidence| *evidence != Evidence::default());
        for all in [&mut self.out.index.ledgers, &mut self.out.index.received] {
            all.retain(|_, kept| !kept.batches.is_empty() || kept.chain.is_some() || kept.end > 0);
        }
        if self.out.index.pieces().any(|piece| self.unusable.contains(&piece.digest)) {
            return Err("this node lacks the ledgers to write the damaged files again: see /readyz, or choose another destination".into());
        }
        if let Some(reason) = node.superseded() {
            return Err(reason.into());
        }
        self.out.index.statement = Some(node.history().statement().await?);
        state.files.insert(LACKING_FILE.into(), lacking.to_bytes());
        self.out.index.state = Some(self.out.piece(state).await?);
        Ok(Frame::Done { index: self.out.index.sign(&self.out.identity), lacking })
    }

    /// Returns the ledgers that have batches which belong in the backup, but no running replica to copy them from.
    async fn stopped_with_evidence(&self, running: &BTreeSet<LedgerId>) -> Result<Vec<LedgerId>, Failure> {
        let node = &self.of.node;
        let global = node.global();
        let system = node.global().system();
        let mut found = Vec::new();
        for (ledger, _) in global.ledgers() {
            if running.contains(&ledger) || system.topic(ledger.topic).is_none() || node.has_dropped(ledger.topic) {
                continue;
            }
            // A replica through which we have sent is never retired.
            let is_left_out = !self.has_received && global.last_received(ledger, node.org())?.is_some();
            // A stored batch belongs in the backup even if our signature is still owed.
            let has_copies = self.has_received
                && self.of.connector.as_ref().is_some_and(|connector| !connector.tally().of(ledger).is_empty());
            if has_copies || !is_left_out && global.has_evidence_of(ledger, node.org())? {
                // The next run finds a replica, unless the owner's budget has no room for it.
                node.keep_replica(ledger);
                found.push(ledger);
            }
            tokio::task::yield_now().await;
        }
        Ok(found)
    }

    /// Removes pieces of received batches that contain erased or deleted records, on ledgers without a running replica.
    ///
    /// The global ledger shows which pieces are affected. They cannot be written again, because that needs a replica.
    fn remove_erased_of_stopped(&mut self, running: &BTreeSet<LedgerId>) -> Result<(), Failure> {
        let global = self.of.node.global();
        for (ledger, kept) in self.out.index.received.iter_mut().filter(|(ledger, _)| !running.contains(ledger)) {
            let mut erasures = global.erasures(*ledger, 0..=Offset::MAX - 1)?;
            erasures.retain(|erasure| erasure.height > kept.erased_through || erasure.is_own());
            let is_gone = |batches: &mut Batches| {
                batches.end <= global.deleted_before(*ledger)
                    || erasures.iter().any(|erasure| erasure.first < batches.end && erasure.last >= batches.first)
            };
            let first_removed = kept.batches.extract_if(.., is_gone).map(|batches| batches.first).min();
            kept.end = first_removed.map_or(kept.end, |first| first.min(kept.end));
        }
        Ok(())
    }

    /// Copies one ledger, and retries while that may help. Returns a description of what the backup still lacks of it.
    async fn copy_ledger(
        &mut self,
        replica: &ReplicaHandle,
        mut point: Point,
        pauses_left: &mut u32,
    ) -> Result<Option<String>, Failure> {
        let Run { of: Backups { node, connector, .. }, out, has_received, unusable, .. } = self;
        if replica.lost_blocks().is_some() {
            return Ok(Some(
                "this node lacks blocks of it, so the backup keeps what it had: see `waybill status`".into(),
            ));
        }
        let mut copier =
            Copier { node, connector: connector.as_deref(), replica, has_received: *has_received, unusable, out };
        let mut attempts = 0;
        loop {
            let shortfall = copier.copy(&point).await?;
            attempts += 1;
            // Each ledger gets a second attempt, even if other ledgers have used up the time.
            if !shortfall.may_pass || *pauses_left == 0 && attempts > 1 {
                return Ok(shortfall.what);
            }
            if attempts > 1 {
                *pauses_left -= 1;
                sleep(SETTLING_PAUSE).await;
            }
            if point.is_ours {
                point = Point::now(node, connector.as_deref(), replica).await;
            }
        }
    }

    async fn state(&self, organisation: Bytes) -> Result<State, Failure> {
        let global = self.of.node.global().clone();
        let own = self.of.files.clone();
        let s3_key =
            self.of.identity.dir().map(|dir| OwnFile { name: S3_KEY_FILE.into(), path: dir.join(S3_KEY_FILE) });
        let dir = self.of.dir.clone();
        let reading = spawn_blocking("backup", move || {
            let mut files = BTreeMap::new();
            for OwnFile { name, path } in own.into_iter().chain(s3_key.filter(|key| key.path.exists())) {
                // A key file is decrypted here, so that the root alone is enough to restore. The piece is encrypted to
                // the root.
                let content =
                    waybill_identity::key_file::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
                files.insert(name, content.into());
            }
            for name in [REMOVAL_FILE, super::ALONE_FILE] {
                files.extend(waybill_storage::files::load(&dir.join(name))?.map(|noted| (name.into(), noted.into())));
            }
            files.extend(global.export_extract()?.map(|extract| (EXTRACT_FILE.into(), extract)));
            Ok(State { organisation, changes: global.network_changes()?, files })
        });
        reading.await?
    }
}

impl Output {
    /// Encrypts and sends a piece.
    pub async fn piece(&self, content: impl Codec + Send + 'static) -> Result<Piece, Failure> {
        let lock = self.lock.clone();
        let closing = spawn_blocking("backup", move || lock.close(&content).map(|bytes| (Piece::of(&bytes), bytes)));
        let (piece, bytes) = closing.await?.ok_or("a piece cannot be encrypted to the organisation's root")?;
        self.send(Frame::Piece(bytes)).await?;
        Ok(piece)
    }

    /// Sends the unfinished index, at most once per `PROGRESS_EVERY`, so that a later run can resume from it.
    pub async fn note_progress(&mut self) -> Result<(), Failure> {
        if self.progress_at <= Instant::now() {
            self.send(Frame::Progress(self.index.sign(&self.identity))).await?;
            self.progress_at = Instant::now() + PROGRESS_EVERY;
        }
        Ok(())
    }

    async fn send(&self, frame: Frame) -> Result<(), Failure> {
        let sent = self.frames.send_timeout(frame.to_wire(), STALLED_AFTER).await;
        sent.map_err(|_| "the command has stopped reading".into())
    }
}
