//! A partition is one local ledger, with its state and its history.
//!
//! It executes the bodies that PBFT has decided, in order, and serves reads of the results.
//!
//! | who | holds | does |
//! |---|---|---|
//! | the partition's task | the only [`Partition`] | [`apply`](Partition::apply), [`certified`](Partition::certified) |
//! | | | [`take_flush`](Partition::take_flush) |
//! | a blocking thread | a [`Flush`] | [`write`](Flush::write)s it to the [archive](waybill_storage::archive) |
//! | gateway, connector, anchor, receipts | [`Reader`], cloned | read |
//!
//! # The life of a block
//! Executed blocks are kept in memory (the *overlay*), which readers share under a briefly held lock. Once a quorum has
//! certified a checkpoint ([`certified`](Partition::certified)), everything up to it can be flushed atomically to the
//! archive and dropped from memory. The archive never holds anything above a stable checkpoint.
//!
//! # Epochs
//! An epoch ends with the block in which a quorum of its members agrees on the next membership. The next block and its
//! checkpoint belong to the next epoch. An epoch's own replicas therefore certify its last height, and the certified
//! state names their successors. [`Applied::next_membership`] reports the change, and [`Partition::ended`] reports the
//! old epoch until that certificate arrives. Only a [takeover](waybill_types::takeover) ends an epoch retroactively.
//!
//! # Catching up from far behind
//! A replica that is far behind takes a peer's [snapshot](Reader::snapshot) of a certified height, and executes later
//! blocks on a [`Head`], so that it can vote again at once. The ledger itself fetches every block that a peer still
//! has, and [skips](Partition::skip_to) to a [`Cut`] only if no peer has the blocks.
//!
//! # Recovery
//! [`Partition::open`] loads the state of the last flush from the archive, or starts empty. The caller then replays the
//! journal's bodies above [`executed_height`](Partition::executed_height), and can skip the lower ones while it scans
//! the journal ([`applied_heights`]). The result is the same even if the archive is out of date or was deleted
//! ([`forget`]).

mod chain;
mod custom;
mod cut;
mod deliveries;
mod error;
mod excerpt;
mod execute;
mod files;
mod flush;
mod head;
mod overlay;
mod reader;
mod rewritten;
mod rows;
mod runs;
mod shortened;
mod source;
#[cfg(test)]
mod tests;
mod txns;
mod verify;

pub use crate::batch_entry::{BatchEntry, InTxn, Withheld};
pub use crate::evidence::SignedLeaf;
pub use chain::{Tip, decode_body};
pub use cut::{Boundary, Cut, ProvedLeaf, VerifiedCut};
pub use error::{ApplyError, CertifiedError, OpenError, VerifyError};
pub use excerpt::Excerpt;
pub use execute::{Applied, ExecutedEnvelope};
pub use files::{Dropped, Pieces};
pub use flush::{Flush, Flushed};
pub use head::{Advanced, Head, SnapshotError};
pub use reader::Reader;
pub(crate) use shortened::remove_before;
pub(crate) use verify::verify_range_by;
pub use verify::{ChainEnd, Verified, VerifiedBlock, verify_headers, verify_range};
pub use waybill_storage::archive::ReadError;

use crate::epochs::{Term, Terms};
use crate::keys::{self, Key};
use crate::state_machine::{BlockEnd, Cluster, Snapshot, StateMachine, SystemState};
use crate::tiles::{self, MemoryTiles};
use crate::versions::Claims;
use bytes::Bytes;
use chain::decode_agreed;
use execute::Executing;
use head::{Certified, checkpoint};
use overlay::Overlay;
use parking_lot::{Mutex, RwLock};
use reader::Shared;
pub(crate) use rows::BlockRow;
use rows::{AppliedRow, Totals, applied_tip, tile_hashes};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use txns::Aborted;
use waybill_storage::archive::Archive;
use waybill_storage::table::TableError;
use waybill_types::entry::Config;
use waybill_types::{
    Block, Body, Certificate, Checkpoint, ClusterId, Codec, Digest, Header, Height, LedgerId, Membership, NetworkId,
    NodeId, PublicKey, Rules,
};

/// The minimum amount of derived state that is worth a flush to the archive.
const FLUSH_BYTES: usize = 256 << 10;
/// The system ledger is flushed after this many blocks. A restart executes the unflushed blocks again, and hashes much
/// of the state for each of them.
const SYSTEM_FLUSH_BLOCKS: Height = 512;

/// One local ledger, owned by one task. No method blocks, and only [`Partition::open`] reads the disk.
#[derive(Debug)]
pub struct Partition {
    shared: Arc<Shared>,
    checkpoint_interval: u64,
    tip: Tip,
    /// A copy of the state machine's list of all epochs so far.
    terms: Terms,
    /// None before the first block.
    state_machine: Option<StateMachine>,
    totals: Totals,
    /// Checkpoints that no quorum has certified yet, ascending.
    pending: VecDeque<Pending>,
    /// The newest certified checkpoint since the last flush was taken.
    stable: Option<Arc<AppliedRow>>,
    stable_height: Height,
    flushed_height: Height,
    flushed_tree_size: u64,
    flushed_state_bytes: usize,
    flush_under_way: Arc<()>,
}

/// A checkpoint made here, and the state that it describes.
#[derive(Debug)]
struct Pending {
    checkpoint: Checkpoint,
    applied: Arc<AppliedRow>,
}

impl Partition {
    /// Opens a ledger in the state of its last flush, or empty if it has never been flushed. `membership` names the
    /// replicas of the first epoch, and comes from the system ledger or the genesis; later memberships are on the
    /// ledger itself. A checkpoint is made every `checkpoint_interval` heights, and whenever a body asks for one.
    pub fn open(
        archive: Archive,
        network: NetworkId,
        ledger: LedgerId,
        cluster: ClusterId,
        membership: Membership,
        checkpoint_interval: u64,
    ) -> Result<(Partition, Reader), OpenError> {
        let membership = Arc::new(membership);
        let applied = load(&archive, network, ledger, cluster)?;
        let (tip, state_machine, totals) = match applied {
            Some(row) => {
                let ordered_by = Cluster { network, id: cluster, membership: membership.clone() };
                let state_machine = StateMachine::restore(ordered_by, row.state_machine);
                let state_machine = state_machine.ok_or(OpenError::Corrupt("its epochs are not consecutive"))?;
                (row.tip, Some(state_machine), row.totals)
            }
            None => (Tip::new(network, ledger, cluster), None, Totals::default()),
        };
        // Skip the lookups for a ledger without stored state, whose other rows would be ignored anyway. A node may have
        // thousands of short ledgers that have never been flushed.
        let is_stored = tip.height > 0;
        let cut = if is_stored { shortened::stored_cut(&archive, ledger).map_err(open_error)? } else { None };
        let base = cut.map(|cut| cut.tip);
        let mut overlay =
            Overlay::at(&tip, totals, state_machine.as_ref(), base.filter(|base| base.height <= tip.height));
        overlay.tiles = load_tiles(&archive, ledger, tip.tree.size())?;
        let terms = state_machine
            .as_ref()
            .map_or_else(|| Terms::new(membership.clone()), |state_machine| state_machine.terms().clone());
        let overlay = RwLock::new(overlay);
        let shown = RwLock::new(terms.clone());
        let rewritten = AtomicU64::new(if is_stored && Claims::exist(&archive, ledger)? { tip.tree.size() } else { 0 });
        let saved = Mutex::default();
        let shared = Arc::new(Shared {
            archive,
            network,
            ledger,
            cluster,
            membership,
            terms: shown,
            overlay,
            rewritten,
            saved,
            runs: Default::default(),
            own_erasures: Default::default(),
        });
        let reader = Reader { shared: shared.clone() };
        check_tree(&reader, &tip)?;
        if is_stored {
            shared.overlay.write().latest_certificate = shared.stored_certificate().map_err(open_error)?;
        }
        let partition = Partition {
            shared,
            checkpoint_interval: checkpoint_interval.max(1),
            terms,
            state_machine,
            totals,
            pending: VecDeque::new(),
            stable: None,
            stable_height: tip.height,
            flushed_height: tip.height,
            flushed_tree_size: tip.tree.size(),
            flushed_state_bytes: 0,
            flush_under_way: Arc::new(()),
            tip,
        };
        Ok((partition, reader))
    }

    /// Executes the body of the next sequence. A quorum must have agreed on it, either through PBFT or in the
    /// certificate of fetched blocks.
    ///
    /// An error changes nothing, but the replica must stop: PBFT should already have checked everything that is checked
    /// here.
    pub fn apply(&mut self, sequence: Height, body: Bytes) -> Result<Applied, ApplyError> {
        if self.tip.height.checked_add(1) != Some(sequence) {
            return Err(ApplyError::OutOfOrder { height: self.tip.height, got: sequence });
        }
        if let Some(rules) = self.rules().filter(|rules| !rules.are_known()) {
            return Err(ApplyError::NewerRules(rules));
        }
        let digest = Body::digest(&body);
        let decoded = decode_agreed(&body)?;
        let checkpoint_falls = decoded.asks_checkpoint() || sequence.is_multiple_of(self.checkpoint_interval);
        let mut state_machine = match self.state_machine.take() {
            Some(state_machine) => state_machine,
            None => self.begin(digest, decoded.config.as_ref())?,
        };
        state_machine.begin_block(self.tip.time_ms.max(decoded.proposed_time_ms));
        let count = decoded.envelopes.iter().map(|envelope| envelope.entries.len()).sum();
        let mut executing = Executing::new(&mut state_machine, self.shared.ledger, self.totals, count);
        let header = match self.tip.advance(digest, decoded, &mut executing) {
            Ok(header) => header,
            Err(never) => match never {},
        };
        debug_assert_eq!(header.height, sequence, "a block's height must be the sequence that was decided");
        let mut executed = executing.finish();
        self.totals = executed.totals;
        let BlockEnd { next_membership, expired_txns, notices } =
            state_machine.end_block(header.height, header.time_ms);
        executed.aborted.extend(expired_txns);
        executed.notices = notices;
        if state_machine.terms().at(sequence).membership.epoch != self.membership().epoch {
            // After a takeover, nobody will certify the lost replicas' checkpoints.
            self.pending.clear();
        }
        let checkpoint = checkpoint_falls.then(|| self.make_checkpoint(&mut state_machine, &header));
        if state_machine.terms().current().membership.epoch != self.membership().epoch {
            self.terms = state_machine.terms().clone();
            *self.shared.terms.write() = self.terms.clone();
        }
        self.publish(&header, body, &executed, &state_machine);
        self.state_machine = Some(state_machine);
        Ok(executed.into_applied(header, checkpoint, next_membership))
    }

    /// Records that a quorum has certified a checkpoint, so that everything up to it can be flushed. The caller must
    /// have verified the signatures. A certificate older than the newest known one is ignored.
    pub fn certified(&mut self, certificate: &Certificate) -> Result<(), CertifiedError> {
        let checkpoint = &certificate.checkpoint;
        let height = checkpoint.height;
        let epoch = self.terms.at(height).membership.epoch;
        let here = (self.shared.network, self.shared.ledger, self.shared.cluster, epoch);
        if (checkpoint.network, checkpoint.ledger, checkpoint.cluster, checkpoint.epoch) != here {
            return Err(CertifiedError::OtherCluster);
        }
        if height <= self.stable_height {
            return Ok(());
        }
        if height > self.tip.height {
            return Err(CertifiedError::NotExecuted(height));
        }
        if let Some(last) = self.epoch_to_certify().filter(|last| *last < height) {
            return Err(CertifiedError::EpochNotCertified(last));
        }
        while self.pending.front().is_some_and(|pending| pending.checkpoint.height < height) {
            self.pending.pop_front();
        }
        match self.pending.front() {
            Some(pending) if pending.checkpoint.height == height => {
                if pending.checkpoint != *checkpoint {
                    return Err(CertifiedError::Diverged(height));
                }
            }
            _ => return Err(CertifiedError::NoCheckpoint(height)),
        }
        self.stable = self.pending.pop_front().map(|pending| pending.applied);
        self.stable_height = height;
        let certificate = Arc::new(certificate.clone());
        let mut overlay = self.shared.overlay.write();
        let header = overlay.block(height).map(|row| row.block.header.clone());
        debug_assert!(header.is_some(), "a block must stay in memory until it is certified");
        overlay.certified = self
            .stable
            .clone()
            .zip(header)
            .map(|(applied, header)| Arc::new(Certified { certificate: certificate.clone(), header, applied }));
        overlay.certificates.push_back(certificate.clone());
        overlay.latest_certificate = Some(certificate);
        Ok(())
    }

    /// Takes everything up to the stable height that is not in the archive yet. Returns `None` if there is nothing, or
    /// a flush is in progress.
    pub fn take_flush(&mut self) -> Option<Flush> {
        debug_assert!(
            self.stable.as_ref().is_none_or(|stable| stable.tip.height == self.stable_height),
            "the state to flush must be that of the newest certificate"
        );
        self.stable.clone().filter(|_| !self.is_flushing()).map(|applied| self.flush_of(applied))
    }

    /// Takes a flush and writes it on this thread, which may block.
    pub fn flush_now(&mut self) -> Result<(), TableError> {
        if let Some(flush) = self.take_flush() {
            self.flushed(flush.write()?);
        }
        Ok(())
    }

    fn is_flushing(&self) -> bool {
        Arc::strong_count(&self.flush_under_way) > 1
    }

    fn flush_of(&self, applied: Arc<AppliedRow>) -> Flush {
        debug_assert!(!self.is_flushing(), "a partition must have one flush at a time");
        let height = applied.tip.height;
        let tree_size = applied.tip.tree.size();
        let overlay = self.shared.overlay.read();
        debug_assert!(
            overlay.blocks.front().is_none_or(|first| first.block.header.height == self.flushed_height + 1),
            "a flush must continue where the archive ends"
        );
        let new_entries = overlay.entries.partition_point(|timed| timed.entry.height <= self.flushed_height);
        let tiles = tiles::tiles_between(self.flushed_tree_size, tree_size.min(overlay.tree_size)).filter_map(|tile| {
            let hashes = overlay.tiles.get(tile, 0..tile.width(tree_size) as usize)?;
            Some((tile, hashes.to_vec()))
        });
        Flush {
            archive: self.shared.archive.clone(),
            ledger: self.shared.ledger,
            blocks: take_while(overlay.blocks.iter(), |row| row.block.header.height <= height),
            entries: take_while(overlay.entries.range(new_entries..), |timed| timed.entry.height <= height),
            deliveries: take_while(overlay.deliveries.iter(), |delivery| delivery.height <= height),
            rewrites: take_while(overlay.rewrites.iter(), |recorded| recorded.height <= height),
            aborted: take_while(overlay.aborted.iter(), |aborted| aborted.height <= height),
            notices: take_while(overlay.notices.iter(), |notice| notice.height <= height),
            drops: take_while(overlay.drops.iter(), |dropped| dropped.height <= height),
            tiles: tiles.collect(),
            certificates: take_while(overlay.certificates.iter(), |found| found.checkpoint.height <= height),
            under_way: self.flush_under_way.clone(),
            cut: None,
            applied,
        }
    }

    /// Drops from memory what a flush has written.
    pub fn flushed(&mut self, flushed: Flushed) {
        debug_assert!(flushed.height >= self.flushed_height, "a flush has overtaken an earlier one");
        debug_assert!(flushed.height <= self.stable_height, "the archive has rows that no certificate covers");
        debug_assert!(flushed.tree_size >= self.flushed_tree_size, "the archived tree must not shrink");
        self.flushed_height = flushed.height;
        self.flushed_tree_size = flushed.tree_size;
        self.flushed_state_bytes = flushed.state_bytes;
        self.stable.take_if(|stable| stable.tip.height <= flushed.height);
        self.shared.overlay.write().flushed(flushed.height, flushed.tree_size);
    }

    /// Returns the end of the chain, from which [`verify_range`] continues.
    pub fn tip(&self) -> &Tip {
        &self.tip
    }

    /// Returns the height of the last executed block, or 0 before the first.
    pub fn executed_height(&self) -> Height {
        self.tip.height
    }

    /// The recent checkpoints that no quorum has certified yet, in ascending order.
    pub fn uncertified(&self) -> impl Iterator<Item = &Checkpoint> {
        self.pending.iter().map(|pending| &pending.checkpoint)
    }

    /// The newest height that a quorum has certified, or that was flushed before a restart.
    pub fn stable_height(&self) -> Height {
        self.stable_height
    }

    /// The height up to which everything is in the archive.
    pub fn flushed_height(&self) -> Height {
        self.flushed_height
    }

    /// The replicas that sequence the next block.
    pub fn membership(&self) -> &Arc<Membership> {
        &self.terms.current().membership
    }

    /// The last height of the previous epoch, or 0 in the first.
    pub fn epoch_base(&self) -> Height {
        self.terms.current().base
    }

    /// The epoch that has ended, if its last height ([`Partition::epoch_base`]) is not certified yet. Its replicas must
    /// keep running until they have certified it.
    pub fn ended(&self) -> Option<&Term> {
        self.epoch_to_certify().map(|last| self.terms.at(last))
    }

    /// Every epoch so far.
    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    /// The nodes that may submit ledger entries, with their keys: those in the current configuration, and every replica
    /// that joined in a later epoch. Empty before the first block.
    pub fn origins(&self) -> BTreeMap<NodeId, PublicKey> {
        self.state_machine.as_ref().map(StateMachine::origins).unwrap_or_default()
    }

    /// Returns the last height of the oldest epoch that has ended, but whose last block is not certified yet.
    fn epoch_to_certify(&self) -> Option<Height> {
        let over = self.terms.later().iter().map(|term| term.base);
        over.into_iter().find(|last| *last > self.stable_height)
    }

    /// The rules for the next block, which this build may not support. `None` before the first block, which names them.
    pub fn rules(&self) -> Option<Rules> {
        self.state_machine.as_ref().map(StateMachine::rules)
    }

    /// The rules of the block at a height.
    pub fn rules_at(&self, height: Height) -> Option<Rules> {
        self.state_machine
            .as_ref()
            .map(|state_machine| state_machine.terms().rules_at(height, state_machine.config().rules))
    }

    /// The configuration in force; none before the first block.
    pub fn config(&self) -> Option<&Arc<Config>> {
        self.state_machine.as_ref().map(StateMachine::config)
    }

    /// The system ledger's state, if this is that ledger and it has begun.
    pub fn system(&self) -> Option<&SystemState> {
        self.state_machine.as_ref().and_then(StateMachine::system)
    }

    /// The approximate number of bytes in memory that wait to be flushed.
    pub fn overlay_bytes(&self) -> usize {
        self.shared.overlay.read().bytes()
    }

    /// Whether enough has accumulated for a flush: at least [`FLUSH_BYTES`], and at least the size of the state
    /// machine's state, which every flush rewrites. The system ledger has [a further limit](SYSTEM_FLUSH_BLOCKS).
    pub fn should_flush(&self) -> bool {
        self.overlay_bytes() >= self.flushed_state_bytes.max(FLUSH_BYTES)
            || self.shared.ledger == LedgerId::SYSTEM && self.stable_height >= self.flushed_height + SYSTEM_FLUSH_BLOCKS
    }

    /// Starts the state machine with the first body's configuration.
    fn begin(&self, digest: Digest, config: Option<&Config>) -> Result<StateMachine, ApplyError> {
        if !self.tip.begins_with(digest) {
            return Err(ApplyError::OtherBeginning);
        }
        let config = config.ok_or(crate::state_machine::BeginError::Missing)?;
        Ok(StateMachine::begin(self.shared.ordered_by(), self.shared.ledger, config.clone())?)
    }

    fn make_checkpoint(&mut self, state_machine: &mut StateMachine, header: &Header) -> Checkpoint {
        let checkpoint = checkpoint(&self.tip, state_machine, header);
        let applied = Arc::new(AppliedRow {
            tip: self.tip.clone(),
            totals: self.totals,
            state_machine: state_machine.snapshot(),
        });
        debug_assert!(
            self.pending.back().is_none_or(|last| last.checkpoint.height < header.height),
            "the pending checkpoints are not ascending"
        );
        self.pending.push_back(Pending { checkpoint: checkpoint.clone(), applied });
        // PBFT executes at most two intervals beyond its stable checkpoint, so no certificate will arrive for older
        // ones. During journal replay none arrives at all, and the states would otherwise pile up.
        let oldest = header.height.saturating_sub(self.checkpoint_interval.saturating_mul(4).max(64));
        while self.pending.front().is_some_and(|pending| pending.checkpoint.height < oldest) {
            self.pending.pop_front();
        }
        checkpoint
    }

    /// Makes the block visible to readers.
    fn publish(&self, header: &Header, body: Bytes, executed: &execute::Executed, state_machine: &StateMachine) {
        let block = Block { header: header.clone(), body, outcomes: executed.outcomes.clone() };
        let mut overlay = self.shared.overlay.write();
        debug_assert_eq!(
            overlay.tree_size + executed.outcomes.len() as u64,
            header.tree_size,
            "each leaf must have one outcome"
        );
        debug_assert_eq!(
            executed.entries.first().map_or(header.next_offset, |first| first.entry.base_offset),
            overlay.next_offset,
            "a block's batches must begin at the end of the log"
        );
        debug_assert!(
            executed.entries.is_sorted_by(|one, next| one.entry.last_offset() + 1 == next.entry.base_offset),
            "a block's batches must be consecutive, since a row stores only its first offset"
        );
        debug_assert!(
            executed.entries.last().is_none_or(|last| last.entry.last_offset() + 1 == header.next_offset),
            "a block's batches must end where its header says"
        );
        overlay.push_block(BlockRow { block, skipped: executed.skipped_indices() });
        overlay.entries.extend(executed.entries.iter().cloned());
        overlay.deliveries.extend(executed.deliveries.iter().cloned());
        let aborted = |first_offset| Aborted { height: header.height, first_offset, end: header.next_offset };
        overlay.aborted.extend(executed.aborted.iter().copied().map(aborted));
        overlay.drops.extend(executed.drops.iter().cloned());
        overlay.notices.extend(executed.notices.iter().cloned());
        overlay.rewrites.extend(executed.rewrites.iter().cloned().map(Arc::new));
        if let Some(last) = executed.rewrites.last() {
            self.shared.rewritten.store(last.leaf_index + 1, Ordering::Relaxed);
        }
        for (level, hash) in &executed.tile_hashes {
            overlay.tiles.push(*level, *hash);
        }
        overlay.totals = self.totals;
        overlay.show(state_machine);
    }
}

/// Deletes a ledger from the archive, so that it is rebuilt from the journal and from other nodes. The ledger must not
/// be open.
pub fn forget(archive: &Archive, ledger: LedgerId) -> Result<(), TableError> {
    // Delete the state first. The other rows are ignored without it, so a crash midway is harmless.
    keys::prefixes(ledger).try_for_each(|prefix| archive.remove(prefix.clone()..[&prefix[..], &[u8::MAX; 9]].concat()))
}

/// The archived height of each ledger, sorted by ledger. A journal scan can skip the blocks up to these heights. Reads
/// one small row per ledger.
///
/// A ledger is omitted if it is not in the archive or was written in another format; [`Partition::open`] then starts it
/// empty. If a ledger turns out to be damaged when opened, [`forget`] it and scan the journal again for its records.
pub fn applied_heights(archive: &Archive) -> Result<Vec<(LedgerId, Height)>, TableError> {
    let mut heights = Vec::new();
    for row in archive.scan(&keys::applied_prefix()) {
        let (key, row) = row?;
        if let (Some(ledger), Some(Ok((tip, _)))) = (keys::applied_ledger(&key), applied_tip(&row)) {
            heights.push((ledger, tip.height));
        }
    }
    Ok(heights)
}

fn load(
    archive: &Archive,
    network: NetworkId,
    ledger: LedgerId,
    cluster: ClusterId,
) -> Result<Option<AppliedRow>, OpenError> {
    let Some(row) = archive.get(Key::Applied(ledger).encode())? else { return Ok(None) };
    let Some(row) = applied_tip(&row) else {
        tracing::info!(%ledger, "the derived state has a different format, and will be rebuilt");
        forget(archive, ledger)?;
        return Ok(None);
    };
    let (tip, totals) = row.map_err(|_| OpenError::Corrupt("the chain's end does not decode"))?;
    if (tip.network, tip.ledger, tip.cluster) != (network, ledger, cluster) {
        return Err(OpenError::OtherCluster);
    }
    let state_machine = archive
        .get(Key::StateMachine(ledger).encode())?
        .ok_or(OpenError::Corrupt("the contract's state is missing"))?;
    let state_machine = Snapshot::from_bytes(&Bytes::copy_from_slice(&state_machine));
    let state_machine = state_machine.map_err(|_| OpenError::Corrupt("the contract's state does not decode"))?;
    Ok(Some(AppliedRow { tip, totals, state_machine }))
}

/// Loads the last tile of each level, which the tree continues to fill.
fn load_tiles(archive: &Archive, ledger: LedgerId, tree_size: u64) -> Result<MemoryTiles, OpenError> {
    let mut growing = Vec::new();
    for tile in tiles::growing_tiles(tree_size) {
        let width = tile.width(tree_size) as usize;
        let hashes = match archive.get(Key::Tile(ledger, tile.level, tile.index).encode())? {
            Some(row) => tile_hashes(&row),
            None => Some(Vec::new()),
        };
        match hashes {
            Some(hashes) if hashes.len() == width => growing.push((tile, hashes)),
            _ => return Err(OpenError::Corrupt("a tile's width does not match the size of the tree")),
        }
    }
    Ok(MemoryTiles::new(growing))
}

/// Checks that the stored tiles produce the root in the stored state.
fn check_tree(reader: &Reader, tip: &Tip) -> Result<(), OpenError> {
    let root = tiles::root(reader, tip.tree.size()).map_err(open_error)?;
    if root == tip.tree.root() { Ok(()) } else { Err(OpenError::Corrupt("the tiles do not match the tree's root")) }
}

fn open_error(error: ReadError) -> OpenError {
    match error {
        ReadError::Archive(error) => OpenError::Archive(error),
        ReadError::Corrupt(what) => OpenError::Corrupt(what),
    }
}

fn take_while<'a, T: Clone + 'a>(items: impl Iterator<Item = &'a T>, wanted: impl Fn(&T) -> bool) -> Vec<T> {
    items.take_while(|item| wanted(item)).cloned().collect()
}
