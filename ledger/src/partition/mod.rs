//! One local ledger: applies the bodies that PBFT has decided, in order, and reads what came of them.
//!
//! | who | holds | does |
//! |---|---|---|
//! | the partition's task | [`Partition`], alone | [`apply`](Partition::apply), [`certified`](Partition::certified), [`take_flush`](Partition::take_flush) |
//! | a thread for slow things | a [`Flush`] | [`write`](Flush::write)s it to the [archive](crate::archive) |
//! | gateway, connector, anchor, receipts | [`Reader`], cloned | read |
//!
//! # The way of a block
//! Executed blocks live in memory (the overlay), shared with the readers under a short lock. When a quorum has certified
//! a checkpoint ([`certified`](Partition::certified)), everything up to it can be flushed to the archive, all together, and
//! leaves the memory. Nothing above a stable checkpoint is ever in the archive.
//!
//! # Epochs
//! A block in which a quorum of the current members has decided on the next membership is the last one of its epoch. The
//! next block, and its checkpoint, are of the next. So the certificate of an epoch's last height is by its own replicas, and
//! the membership that follows is in the state under it. [`Applied::next_membership`] says so when it happens, and
//! [`Partition::ended`] while that certificate is awaited.
//!
//! # Far behind
//! A replica that has missed very much takes a peer's [snapshot](Reader::snapshot) of a certified height, and a [`Head`]
//! executes what follows, so that it votes again at once. The ledger itself copies every block that a peer still has, and
//! [skips](Partition::skip_to) to a [`Cut`] only where none has.
//!
//! # Recovery
//! [`Partition::open`] takes the state of the last flush from the archive, or an empty one. The shell then applies the
//! journal's bodies above [`executed_height`](Partition::executed_height) again, and may skip those below while it
//! scans the journal ([`applied_heights`]). So the archive may be old, or deleted ([`forget`]): the same blocks come out.

mod chain;
mod custom;
mod cut;
mod deliveries;
mod entry;
mod error;
mod excerpt;
mod execute;
mod flush;
mod head;
mod overlay;
mod reader;
mod rewritten;
mod rows;
mod shortened;
#[cfg(test)]
mod tests;
mod txns;
mod verify;

pub use chain::{Tip, decode_body};
pub(crate) use cut::Proved;
pub use cut::{Boundary, Cut, VerifiedCut};
pub use entry::{Entry, InTxn, Withheld};
pub use error::{ApplyError, CertifiedError, OpenError, ReadError, VerifyError};
pub(crate) use excerpt::Excerpt;
pub use execute::{Applied, ExecutedEnvelope};
pub use flush::{Flush, Flushed};
pub use head::{Advanced, Head, SnapshotError};
pub use reader::{Reader, SignedLeaf};
pub(crate) use shortened::remove_before;
pub use verify::{ChainEnd, Verified, VerifiedBlock, verify_headers, verify_known, verify_range};

use crate::archive::Archive;
use crate::contract::{BlockEnd, Cluster, Contract, Snapshot, SystemState};
use crate::epochs::{Term, Terms};
use crate::keys::{self, Key};
use crate::table::TableError;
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
use waybill_types::transaction::Config;
use waybill_types::{
    Block, Body, Certificate, Checkpoint, ClusterId, Codec, Digest, Header, Height, LedgerId, Membership, NetworkId,
    NodeId, PublicKey, Rules,
};

/// Derived state goes to the archive when this much of it has gathered.
const FLUSH_BYTES: usize = 256 << 10;

/// One local ledger, owned by one task. Nothing here waits, and nothing but [`Partition::open`] reads the disk.
#[derive(Debug)]
pub struct Partition {
    shared: Arc<Shared>,
    checkpoint_interval: u64,
    tip: Tip,
    /// Every epoch so far, as the contract has them.
    terms: Terms,
    /// None before the first block.
    contract: Option<Contract>,
    totals: Totals,
    /// Checkpoints that no quorum has certified yet, ascending.
    pending: VecDeque<Pending>,
    /// The newest certified checkpoint since the last flush was taken.
    stable: Option<Arc<AppliedRow>>,
    stable_height: Height,
    flushed_height: Height,
    flushed_tree_size: u64,
    flushed_contract_bytes: usize,
    flush_under_way: Arc<()>,
}

/// A checkpoint made here, and the state that it speaks of.
#[derive(Debug)]
struct Pending {
    checkpoint: Checkpoint,
    applied: Arc<AppliedRow>,
}

impl Partition {
    /// Opens a ledger as its last flush left it, or empty. `membership` are the replicas of its first epoch, as the system
    /// ledger or the genesis names them: later ones are on the ledger itself. A checkpoint falls at every
    /// `checkpoint_interval`-th height, besides those that bodies ask for.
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
        let (tip, contract, totals) = match applied {
            Some(row) => {
                let ordered_by = Cluster { network, id: cluster, membership: membership.clone() };
                let contract = Contract::restore(ordered_by, row.contract);
                let contract = contract.ok_or(OpenError::Corrupt("its epochs do not follow each other"))?;
                (row.tip, Some(contract), row.totals)
            }
            None => (Tip::new(network, ledger, cluster), None, Totals::default()),
        };
        let base = shortened::stored_cut(&archive, ledger).map_err(open_error)?.map(|cut| cut.tip);
        let mut overlay = Overlay::at(&tip, totals, contract.as_ref(), base.filter(|base| base.height <= tip.height));
        overlay.tiles = load_tiles(&archive, ledger, tip.tree.size())?;
        let terms =
            contract.as_ref().map_or_else(|| Terms::new(membership.clone()), |contract| contract.terms().clone());
        let (overlay, shown) = (RwLock::new(overlay), RwLock::new(terms.clone()));
        let rewritten = AtomicU64::new(if Claims::exist(&archive, ledger)? { tip.tree.size() } else { 0 });
        let saved = Mutex::default();
        let shared =
            Arc::new(Shared { archive, network, ledger, cluster, membership, terms: shown, overlay, rewritten, saved });
        let reader = Reader { shared: shared.clone() };
        check_tree(&reader, &tip)?;
        shared.overlay.write().latest_certificate = shared.stored_certificate().map_err(open_error)?;
        let partition = Partition {
            shared,
            checkpoint_interval: checkpoint_interval.max(1),
            terms,
            contract,
            totals,
            pending: VecDeque::new(),
            stable: None,
            stable_height: tip.height,
            flushed_height: tip.height,
            flushed_tree_size: tip.tree.size(),
            flushed_contract_bytes: 0,
            flush_under_way: Arc::new(()),
            tip,
        };
        Ok((partition, reader))
    }

    /// Executes the body of the next sequence, which a quorum has agreed on: PBFT, or the certificate of the blocks that
    /// were fetched, has checked it.
    ///
    /// After an error nothing has changed; PBFT had checked what is checked here, so the replica must stop.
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
        let mut contract = match self.contract.take() {
            Some(contract) => contract,
            None => self.begin(digest, decoded.config.as_ref())?,
        };
        contract.begin_block(self.tip.time_ms.max(decoded.proposed_time_ms));
        let count = decoded.envelopes.iter().map(|envelope| envelope.transactions.len()).sum();
        let mut executing = Executing::new(&mut contract, self.shared.ledger, self.totals, count);
        let header = match self.tip.advance(digest, decoded, &mut executing) {
            Ok(header) => header,
            Err(never) => match never {},
        };
        let mut executed = executing.finish();
        self.totals = executed.totals;
        let BlockEnd { next_membership, expired_txns, notices } = contract.end_block(header.height, header.time_ms);
        executed.aborted.extend(expired_txns);
        executed.notices = notices;
        let checkpoint = checkpoint_falls.then(|| self.make_checkpoint(&mut contract, &header));
        if next_membership.is_some() {
            self.terms = contract.terms().clone();
            *self.shared.terms.write() = self.terms.clone();
        }
        self.publish(&header, body, &executed, &contract);
        self.contract = Some(contract);
        Ok(executed.into_applied(header, checkpoint, next_membership))
    }

    /// Takes note that a quorum has certified a checkpoint: what lies below can be flushed. The certificate's signatures
    /// have been verified. An older one than the newest known is ignored.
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
        overlay.certified = self
            .stable
            .clone()
            .zip(header)
            .map(|(applied, header)| Arc::new(Certified { certificate: certificate.clone(), header, applied }));
        overlay.certificates.push_back(certificate.clone());
        overlay.latest_certificate = Some(certificate);
        Ok(())
    }

    /// Everything up to the stable height that is not in the archive; none if that is nothing, or a flush is under way.
    pub fn take_flush(&mut self) -> Option<Flush> {
        self.stable.clone().filter(|_| !self.is_flushing()).map(|applied| self.flush_of(applied))
    }

    fn is_flushing(&self) -> bool {
        Arc::strong_count(&self.flush_under_way) > 1
    }

    fn flush_of(&self, applied: Arc<AppliedRow>) -> Flush {
        let (height, tree_size) = (applied.tip.height, applied.tip.tree.size());
        let overlay = self.shared.overlay.read();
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
            tiles: tiles.collect(),
            certificates: take_while(overlay.certificates.iter(), |found| found.checkpoint.height <= height),
            under_way: self.flush_under_way.clone(),
            cut: None,
            applied,
        }
    }

    /// Drops from memory what a flush has written.
    pub fn flushed(&mut self, flushed: Flushed) {
        self.flushed_height = flushed.height;
        self.flushed_tree_size = flushed.tree_size;
        self.flushed_contract_bytes = flushed.contract_bytes;
        self.stable.take_if(|stable| stable.tip.height <= flushed.height);
        self.shared.overlay.write().flushed(flushed.height, flushed.tree_size);
    }

    /// Where the chain ends: what [`verify_range`] continues from.
    pub fn tip(&self) -> &Tip {
        &self.tip
    }

    /// The last executed block; 0 before the first.
    pub fn executed_height(&self) -> Height {
        self.tip.height
    }

    /// What was executed at the newest checkpoints that no quorum has certified, ascending.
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

    /// Who orders the next block.
    pub fn membership(&self) -> &Arc<Membership> {
        &self.terms.current().membership
    }

    /// The last height of the epoch before; 0 in the first.
    pub fn epoch_base(&self) -> Height {
        self.terms.current().base
    }

    /// The epoch that has ended without a certificate of its last height, which is [`Partition::epoch_base`]: its
    /// replicas have to go on until they have made one. None if no epoch is at its end.
    pub fn ended(&self) -> Option<&Term> {
        self.epoch_to_certify().map(|last| self.terms.at(last))
    }

    /// Every epoch so far.
    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    /// Who may put transactions on the ledger, with which key: the nodes of the configuration in force, and every replica
    /// that came with a later epoch. Empty before the first block.
    pub fn origins(&self) -> BTreeMap<NodeId, PublicKey> {
        self.contract.as_ref().map(Contract::origins).unwrap_or_default()
    }

    /// The last height of an epoch that is over, if it is executed and not certified.
    fn epoch_to_certify(&self) -> Option<Height> {
        let over = self.terms.later().iter().map(|term| term.base);
        over.into_iter().find(|last| *last > self.stable_height)
    }

    /// The rules by which the next block is executed, which this program may not know; none before the first block, which says them.
    pub fn rules(&self) -> Option<Rules> {
        self.contract.as_ref().map(Contract::rules)
    }

    /// The rules of the block at a height.
    pub fn rules_at(&self, height: Height) -> Option<Rules> {
        self.contract.as_ref().map(|contract| contract.terms().rules_at(height, contract.config().rules))
    }

    /// The configuration in force; none before the first block.
    pub fn config(&self) -> Option<&Arc<Config>> {
        self.contract.as_ref().map(Contract::config)
    }

    /// The state of the system contract, if this is the system ledger and it has begun.
    pub fn system(&self) -> Option<&SystemState> {
        self.contract.as_ref().and_then(Contract::system)
    }

    /// How many bytes of memory wait to be flushed, about.
    pub fn overlay_bytes(&self) -> usize {
        self.shared.overlay.read().bytes()
    }

    /// Whether enough has gathered for a flush: as much as the contract's state has, which is written with it, and [`FLUSH_BYTES`] at least.
    pub fn should_flush(&self) -> bool {
        self.overlay_bytes() >= self.flushed_contract_bytes.max(FLUSH_BYTES)
    }

    /// Starts the contract with the first body's configuration.
    fn begin(&self, digest: Digest, config: Option<&Config>) -> Result<Contract, ApplyError> {
        if !self.tip.begins_with(digest) {
            return Err(ApplyError::OtherBeginning);
        }
        let config = config.ok_or(crate::contract::BeginError::Missing)?;
        Ok(Contract::begin(self.shared.ordered_by(), self.shared.ledger, config.clone())?)
    }

    fn make_checkpoint(&mut self, contract: &mut Contract, header: &Header) -> Checkpoint {
        let checkpoint = checkpoint(&self.tip, contract, header);
        let applied =
            Arc::new(AppliedRow { tip: self.tip.clone(), totals: self.totals, contract: contract.snapshot() });
        self.pending.push_back(Pending { checkpoint: checkpoint.clone(), applied });
        // PBFT executes at most two intervals beyond its stable checkpoint, so no certificate will come for an older
        // one. While the journal is applied again none comes at all: without this the states would pile up.
        let oldest = header.height.saturating_sub(self.checkpoint_interval.saturating_mul(4).max(64));
        while self.pending.front().is_some_and(|pending| pending.checkpoint.height < oldest) {
            self.pending.pop_front();
        }
        checkpoint
    }

    /// Lets the readers see the block.
    fn publish(&self, header: &Header, body: Bytes, executed: &execute::Executed, contract: &Contract) {
        let block = Block { header: header.clone(), body, outcomes: executed.outcomes.clone() };
        let mut overlay = self.shared.overlay.write();
        overlay.push_block(BlockRow { block, skipped: executed.skipped_indices() });
        overlay.entries.extend(executed.entries.iter().cloned());
        overlay.deliveries.extend(executed.deliveries.iter().cloned());
        let aborted = |first_offset| Aborted { height: header.height, first_offset, end: header.next_offset };
        overlay.aborted.extend(executed.aborted.iter().copied().map(aborted));
        overlay.notices.extend(executed.notices.iter().cloned());
        overlay.rewrites.extend(executed.rewrites.iter().cloned().map(Arc::new));
        if let Some(last) = executed.rewrites.last() {
            self.shared.rewritten.store(last.leaf_index + 1, Ordering::Relaxed);
        }
        for (level, hash) in &executed.tile_hashes {
            overlay.tiles.push(*level, *hash);
        }
        overlay.totals = self.totals;
        overlay.show(contract);
    }
}

/// Deletes everything that the archive has of a ledger, so that it is rebuilt from the journal and from other nodes. Nobody may have it open.
pub fn forget(archive: &Archive, ledger: LedgerId) -> Result<(), TableError> {
    // The state goes first: without it the other rows mean nothing, whatever happens in the middle.
    keys::prefixes(ledger).try_for_each(|prefix| archive.remove(prefix.clone()..[&prefix[..], &[u8::MAX; 9]].concat()))
}

/// How far the archive has each ledger, in the order of ledgers: the journal's records of blocks up to there need not be
/// remembered while it is scanned. Reads one small row per ledger.
///
/// A ledger that is missing here is not in the archive, or was written by another version, and [`Partition::open`] starts it
/// empty. One that turns out to be damaged when it is opened must be [forgotten](forget), and its records be found by
/// another scan.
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
        tracing::info!(%ledger, "the derived state is of another version, and is built anew");
        forget(archive, ledger)?;
        return Ok(None);
    };
    let (tip, totals) = row.map_err(|_| OpenError::Corrupt("the chain's end does not decode"))?;
    if (tip.network, tip.ledger, tip.cluster) != (network, ledger, cluster) {
        return Err(OpenError::OtherCluster);
    }
    let contract =
        archive.get(Key::Contract(ledger).encode())?.ok_or(OpenError::Corrupt("the contract's state is missing"))?;
    let contract = Snapshot::from_bytes(&Bytes::copy_from_slice(&contract));
    let contract = contract.map_err(|_| OpenError::Corrupt("the contract's state does not decode"))?;
    Ok(Some(AppliedRow { tip, totals, contract }))
}

/// The tiles that the tree goes on growing from.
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
            _ => return Err(OpenError::Corrupt("a tile has another width than the tree's size asks for")),
        }
    }
    Ok(MemoryTiles::new(growing))
}

/// The stored tiles must lead to the root of the stored state.
fn check_tree(reader: &Reader, tip: &Tip) -> Result<(), OpenError> {
    let root = tiles::root(reader, tip.tree.size()).map_err(open_error)?;
    if root == tip.tree.root() { Ok(()) } else { Err(OpenError::Corrupt("the tiles lead to another root")) }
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
