//! Holds a restored node back from serving payloads until it has caught up with the ledgers.
//!
//! The restored payloads are older than the ledgers, which may have erased some of them since. So the node neither
//! serves partners nor hands out received batches until it has passed a *barrier* on the partition: it submits an entry
//! that changes nothing. Once it has executed that entry, it has also executed every earlier erasure, hold and change
//! of readers.
//!
//! - The system ledger needs no barrier, because a restore ends only when the node's copy has the change that admits
//!   the node.
//! - A ledger that was taken over without some organisation may lack entries that only that organisation knows, so only
//!   the operator can end the wait there. If that is the system ledger, or hidden members have proved that it was
//!   longer, all partitions wait.
//! - The operator must also end the wait on a ledger that no longer takes our entries, because its owner has left or
//!   has ended our access.
//! - Received batches wait only for their own partition, since an owner that still sequences entries there has not
//!   deleted the topic.
//!
//! After catching up, the node ends the Kafka transactions that the lost node left open.

use super::Alone;
use crate::ledgers::is_executed;
use crate::participation;
use futures_util::stream::{self, StreamExt};
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use waybill_consensus::node::Node;
use waybill_consensus::node::SmallFile;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::{ReadError, Reader};
use waybill_ledger::state_machine::may_write;
use waybill_storage::files::{self, Readers};
use waybill_storage::hint::Hint;
use waybill_tasks::{Backoff, spawn_blocking};
use waybill_types::txn::{Marker, TxnId, TxnOutcome};
use waybill_types::{Codec, LedgerEntry, LedgerId, NodeId, Offset, OrgId, Takeover, codec_struct};

const FILE: &str = "restored";
/// The file in which a successor that has inherited a disk notes the time of the newest backup whose content it has.
pub const INHERITED_BACKUP_FILE: &str = "inherited-backup";
const PARTITIONS_AT_ONCE: usize = 64;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// How far a node's clock may be ahead of a ledger's time.
const CLOCK_AHEAD_MS_MAX: u64 = 120_000;

/// The progress of a restore, which is stored in the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreState {
    /// The node whose backup was restored.
    pub predecessor: NodeId,
    /// The moment that the backup shows, in milliseconds since 1970.
    pub backup_ms: u64,
    /// Whether `waybill restore` has finished. The node does not start before that.
    pub is_finished: bool,
    /// Whether the operator has confirmed that partners may be served before the node has caught up.
    pub is_confirmed: bool,
    /// The partitions on which the node has not caught up yet.
    pub behind: BTreeSet<LedgerId>,
    /// The first producer id of this node. Lower ids were issued by lost nodes.
    pub first_producer_id: i64,
    /// See [`Inheritance::committed`](waybill_ledger::organisation::Inheritance::committed).
    pub committed: BTreeSet<(i64, u64)>,
}
codec_struct!(RestoreState { predecessor, backup_ms, is_finished, is_confirmed, behind, first_producer_id, committed });

impl RestoreState {
    /// The error with which a node refuses to start while its restore is unfinished.
    pub const UNFINISHED: &str =
        "its restore is not finished: run the same `waybill restore` or `waybill recover` again";

    /// Returns the state of a restore that has done nothing yet.
    pub fn begun(predecessor: NodeId, backup_ms: u64) -> Self {
        let behind = BTreeSet::new();
        let committed = BTreeSet::new();
        RestoreState {
            predecessor,
            backup_ms,
            is_finished: false,
            is_confirmed: false,
            behind,
            first_producer_id: 0,
            committed,
        }
    }

    /// Reads the state from a data directory. Returns `None` if the node was not restored.
    pub fn load(dir: &Path) -> io::Result<Option<Self>> {
        let bytes = match std::fs::read(dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let state = files::checked(&bytes).and_then(|content| Self::from_bytes(&content.to_vec().into()).ok());
        let damaged = format!("the file `{FILE}` is damaged: remove it to serve partners without waiting to catch up");
        state.map(Some).ok_or_else(|| io::Error::other(damaged))
    }

    /// Stores the state durably in a data directory.
    pub fn save(&self, dir: &Path) -> io::Result<()> {
        files::replace(&dir.join(FILE), &files::with_checksum(&self.to_bytes()), Readers::All)
    }
}

/// The [`RestoreState`] of a running node, shared between clones. The default value stands for a node that was not
/// restored.
#[derive(Clone, Default)]
pub struct RestoreCatchUp {
    shared: Option<Arc<Shared>>,
    alone: Alone,
}

struct Shared {
    dir: PathBuf,
    state: RwLock<RestoreState>,
    /// The partitions that are `behind` only because the system ledger may lack revocations.
    knows_erasures: RwLock<BTreeSet<LedgerId>>,
    /// Held while the state is changed and saved.
    saving: parking_lot::Mutex<()>,
}

impl RestoreCatchUp {
    /// Loads the state from a data directory. Fails if a restore there is unfinished.
    pub fn load(dir: &Path) -> io::Result<Self> {
        match RestoreState::load(dir)? {
            Some(state) if !state.is_finished => Err(io::Error::other(RestoreState::UNFINISHED)),
            state => {
                let restored = state.map(|state| Self::new(dir, state)).unwrap_or_default();
                Ok(RestoreCatchUp { alone: Alone::load(dir)?, ..restored })
            }
        }
    }

    /// Starts from the given state, and saves it in `dir` after each change.
    pub fn new(dir: &Path, state: RestoreState) -> Self {
        let shared = Shared {
            dir: dir.to_owned(),
            state: state.into(),
            knows_erasures: RwLock::default(),
            saving: parking_lot::Mutex::default(),
        };
        RestoreCatchUp { shared: Some(Arc::new(shared)), alone: Alone::default() }
    }

    /// What is left to do if the node was restored while the core was off.
    pub fn alone(&self) -> &Alone {
        &self.alone
    }

    /// Withholds these partitions again, because they are about to be rewound.
    pub async fn fall_behind(&self, ledgers: Vec<LedgerId>) -> io::Result<()> {
        self.change(|state| state.behind.extend(ledgers)).await
    }

    /// The node whose backup this one was restored from.
    pub fn predecessor(&self) -> Option<NodeId> {
        Some(self.shared.as_ref()?.state.read().predecessor)
    }

    /// Whether this node has inherited everything that its predecessor's backup from `backup_ms` can contain.
    pub fn has_inherited(&self, backup_ms: u64) -> bool {
        self.shared.as_ref().is_some_and(|it| {
            let noted = SmallFile::new(it.dir.join(INHERITED_BACKUP_FILE)).try_load();
            let noted = noted.or_log("no backup of the predecessor counts as inherited");
            noted.is_some_and(|noted| backup_ms <= noted.unwrap_or(it.state.read().backup_ms))
        })
    }

    /// Whether partners must not be served from this partition yet.
    pub fn withholds(&self, ledger: LedgerId) -> bool {
        self.shared.as_ref().map(|it| it.state.read()).is_some_and(|it| !it.is_confirmed && it.behind.contains(&ledger))
    }

    /// Whether the batches that we have received on this partition must still be withheld from everybody.
    pub fn withholds_received(&self, ledger: LedgerId) -> bool {
        self.withholds(ledger) && self.shared.as_ref().is_some_and(|it| !it.knows_erasures.read().contains(&ledger))
    }

    /// Describes the partitions that this node [withholds](Self::withholds), among those that it follows or has
    /// received batches of.
    pub fn withheld(&self, node: &Node) -> Vec<String> {
        self.withheld_ledgers(node).into_iter().map(|it| super::describe(&node.global().system(), it)).collect()
    }

    pub(super) fn withheld_ledgers(&self, node: &Node) -> BTreeSet<LedgerId> {
        let Some(shared) = &self.shared else { return BTreeSet::new() };
        let mut behind = shared.state.read().behind.clone();
        behind.retain(|ledger| {
            let has_received = || {
                node.global().last_received(*ledger, node.org()).or_log("the partition is listed as withheld")
                    != Some(None)
            };
            self.withholds(*ledger)
                && !node.has_dropped(ledger.topic)
                && (node.replica(*ledger).is_some_and(|replica| is_followed(&replica)) || has_received())
        });
        behind
    }

    /// Whether the operator has [confirmed](Self::confirm) this node's restore. A node that was not restored has
    /// nothing to wait for, so this is true for it as well.
    pub fn is_confirmed(&self) -> bool {
        self.shared.as_ref().is_none_or(|it| it.state.read().is_confirmed)
    }

    /// Records the operator's decision to serve partners from now on, even if the node has missed erasures or
    /// revocations.
    pub async fn confirm(&self) -> io::Result<()> {
        self.change(|state| state.is_confirmed = true).await
    }

    /// Marks the restore as finished, which allows the node to start.
    pub async fn finish(&self) -> io::Result<()> {
        self.change(|state| state.is_finished = true).await
    }

    /// Repeats `round` until the node has caught up on every partition and has ended the lost node's transactions.
    pub async fn run(self, node: Node) {
        let Some(shared) = &self.shared else { return };
        let mut pauses = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        while !self.round(&node).await || !shared.state.read().behind.is_empty() {
            sleep(pauses.pause()).await;
        }
    }

    /// Makes one attempt to pass every outstanding barrier and to end the lost node's transactions.
    ///
    /// Returns true if the only partitions left are ones that this node does not follow, or only reads.
    pub async fn round(&self, node: &Node) -> bool {
        let Some(shared) = &self.shared else { return true };
        let roster = node.roster();
        let system = node.global().system();
        let RestoreState { backup_ms, is_confirmed, .. } = *shared.state.read();
        let is_whole = |replica: &ReplicaHandle| {
            let takeovers = takeovers_since(&replica.reader, backup_ms);
            is_confirmed
                || takeovers
                    .or_log("the partition stays withheld")
                    .is_some_and(|takeovers| takeovers.iter().all(|it| it.without.is_empty()))
        };
        let knows_revocations = match node.is_hidden() {
            // Our own lost node may have been the only one that had a revocation which the core has lost.
            true => is_confirmed || !node.global().was_system_taken_over_since(backup_ms),
            false => node.replica(LedgerId::SYSTEM).is_some_and(|it| is_whole(&it)),
        };
        let knows_revocations = knows_revocations && system.decisions().is_none_or(|it| !it.has_lost_entries());
        let mut barriers = Vec::new();
        for replica in self.behind(node).into_iter().filter(is_whole) {
            if !knows_revocations && !self.withholds_received(replica.ledger) {
                continue;
            }
            // A ledger that has lost its replicas sequences nothing until it is taken over.
            if roster.has_lost(&replica.reader.membership()) || system.is_frozen(replica.ledger.topic) {
                continue;
            }
            // The other replicas would treat an entry from a former reader as an attack.
            if !participation::reads(node, &replica) && !may_have_sent(&replica.reader, node.org()) {
                continue;
            }
            let barrier = LedgerEntry::Expired(TxnId::none_of(node.org().clone()));
            barriers.push(async move { is_executed(&replica, "a barrier", barrier).await.then_some(replica.ledger) });
        }
        let passed: Vec<_> = stream::iter(barriers).buffer_unordered(PARTITIONS_AT_ONCE).collect().await;
        let mut over: BTreeSet<_> = passed.into_iter().flatten().collect();
        if !knows_revocations {
            shared.knows_erasures.write().append(&mut over);
        }
        over.extend(shared.state.read().behind.iter().filter(|ledger| system.is_deleted(ledger.topic)));
        if !over.is_empty()
            && let Err(error) = self.change(move |state| state.behind.retain(|ledger| !over.contains(ledger))).await
        {
            tracing::warn!(%error, dir = %shared.dir.display(), "cannot record that this node has caught up");
        }
        let state = shared.state.read().clone();
        // A partition that we only read knows nothing of our transactions.
        let is_written = |replica: &ReplicaHandle| {
            may_have_sent(&replica.reader, node.org()) || replica.reader.involved().senders.contains(node.org())
        };
        let is_current = !node.has_unstarted() && !self.behind(node).iter().any(is_written);
        end_txns(node, &state, self.alone.may_abort(node, is_current) || state.is_confirmed).await && is_current
    }

    fn behind(&self, node: &Node) -> Vec<ReplicaHandle> {
        let behind = self.shared.as_ref().map(|it| it.state.read().behind.clone()).unwrap_or_default();
        behind.into_iter().filter_map(|ledger| node.replica(ledger)).filter(is_followed).collect()
    }

    async fn change(&self, change: impl FnOnce(&mut RestoreState) + Send + 'static) -> io::Result<()> {
        let Some(shared) = self.shared.clone() else { return Ok(()) };
        let saving = spawn_blocking("backup", move || {
            let _one_at_a_time = shared.saving.lock();
            let mut state = shared.state.read().clone();
            change(&mut state);
            state.save(&shared.dir).map(|()| *shared.state.write() = state)
        });
        saving.await.map_err(io::Error::other)?
    }
}

/// Returns a ledger's takeovers from `time_ms` on.
pub fn takeovers_since(reader: &Reader, time_ms: u64) -> Result<Vec<Takeover>, ReadError> {
    let takeovers: Vec<_> = reader.takeovers().collect::<Result<_, _>>()?;
    Ok(takeovers.into_iter().filter(|(at_ms, _)| *at_ms >= time_ms).map(|(_, takeover)| takeover).collect())
}

fn is_followed(replica: &ReplicaHandle) -> bool {
    replica.progress().borrow().takes_part()
}

/// Ends the open transactions of lost nodes, and returns true if none is left.
///
/// A transaction is committed if the backup or any partition shows its commit. Aborting is therefore safe only once the
/// node has caught up on every partition that it writes to, or the operator has confirmed. The caller says so with
/// `may_abort`.
async fn end_txns(node: &Node, state: &RestoreState, may_abort: bool) -> bool {
    let mut replicas = node.replicas();
    let mut is_done = true;
    replicas.retain(is_followed);
    for replica in &replicas {
        let pending = replica.reader.pending_txns();
        let lost =
            pending.open().filter(|(txn, _)| txn.org == *node.org() && txn.producer_id < state.first_producer_id);
        for (txn, first) in lost.map(|(txn, first)| (txn.clone(), first)).collect::<Vec<_>>() {
            let marker = match state.behind.contains(&replica.ledger) {
                true => Ok(None),
                false => marker(&replicas, &replica.reader, &txn, first, state),
            };
            let marker = marker.unwrap_or_else(|error| {
                tracing::warn!(parent: &replica.span(), ledger = %replica.ledger, %error, "cannot find out how a lost node's transaction ended");
                None
            });
            match marker.filter(|marker| may_abort || marker.ending == TxnOutcome::Commit) {
                Some(marker) if is_executed(replica, "a lost node's marker", LedgerEntry::Marker(marker)).await => {
                    tracing::info!(parent: &replica.span(), ledger = %replica.ledger, ?marker, "ended a transaction that a lost node had left open");
                }
                _ => is_done = false,
            }
        }
    }
    is_done
}

/// Builds the marker that ends a transaction which is open on `reader` from offset `first` on.
fn marker(
    replicas: &[ReplicaHandle],
    reader: &Reader,
    txn: &TxnId,
    first: Offset,
    state: &RestoreState,
) -> Result<Option<Marker>, ReadError> {
    let mut is_committed = state.committed.contains(&(txn.producer_id, txn.number));
    for other in replicas.iter().filter(|other| may_have_sent(&other.reader, &txn.org)) {
        is_committed = is_committed || shows_commit(&other.reader, txn)?;
    }
    let producer_epoch = reader.entry_at(first)?.and_then(|entry| entry.send.producer).map_or(0, |it| it.epoch);
    let ending = if is_committed { TxnOutcome::Commit } else { TxnOutcome::Abort };
    Ok(Some(Marker { producer_id: txn.producer_id, producer_epoch, number: txn.number, ending }))
}

/// Whether an organisation may write to a partition.
pub fn may_have_sent(reader: &Reader, org: &OrgId) -> bool {
    reader.ledger() != LedgerId::SYSTEM && reader.config().is_some_and(|config| may_write(&config, org))
}

/// Whether a partition shows that a transaction was committed.
///
/// The search goes backwards, and stops at the time at which the transaction began. The transaction's number is that
/// time.
fn shows_commit(reader: &Reader, txn: &TxnId) -> Result<bool, ReadError> {
    for page in reader.pages_backwards(reader.log_start_offset()..reader.log_end_offset()) {
        let entries = page?;
        if let Some(entry) = entries.iter().find(|it| it.txn.is_some() && it.send.txn(&it.sender).as_ref() == Some(txn))
        {
            return Ok(entry.is_committed());
        }
        if entries.first().is_some_and(|oldest| oldest.time_ms + CLOCK_AHEAD_MS_MAX < txn.number) {
            break;
        }
    }
    Ok(false)
}
