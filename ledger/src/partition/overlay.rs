//! The overlay is the part of a ledger that is kept in memory.
//!
//! It holds everything that has been executed but not yet archived, plus the newest entries, which are read most. Rows
//! only ever move from the overlay to the archive, and are written to the archive before the overlay drops them. A
//! reader that misses a row in the overlay will therefore find it in the archive.

use super::head::Certified;
use super::rows::{BlockRow, TimedEntry, Totals};
use super::txns::Aborted;
use super::{Boundary, Dropped, Tip};
use crate::keys::{DeliveryKind, Track};
use crate::state_machine::{
    Custom, Demands, Erasures, Involved, Marks, Notice, PendingTxns, StateMachine, Submitters, Uploads,
};
use crate::tiles::MemoryTiles;
use crate::versions::RecordedRewrite;
use std::collections::VecDeque;
use std::sync::Arc;
use waybill_types::entry::Config;
use waybill_types::{Certificate, Height, Offset, OrgId};

/// How many of the newest entries stay in memory after they are flushed, because consumers mostly read the end of the
/// log. The number is small, since a node has thousands of partitions, and the archive has a cache too.
const RECENT_ENTRIES: usize = 256;
/// The approximate size of an entry in memory.
const ENTRY_BYTES: usize = 320;
/// The approximate size of a delivery in memory.
const DELIVERY_BYTES: usize = 96;
/// The approximate size of a notice in memory.
const NOTICE_BYTES: usize = 256;
/// The approximate size of a block in memory, excluding its body and outcomes.
const BLOCK_BYTES: usize = 320;

#[derive(Debug, Default)]
pub(super) struct Overlay {
    pub height: Height,
    pub next_offset: Offset,
    pub log_start: Offset,
    pub tree_size: u64,
    pub totals: Totals,
    /// How much of the log any node may delete: see [`Marks`].
    pub marks: Marks,
    pub custom: Custom,
    pub demands: Demands,
    pub erasures: Erasures,
    pub uploads: Uploads,
    pub pending_txns: PendingTxns,
    pub config: Option<Arc<Config>>,
    pub submitters: Arc<Submitters>,
    pub involved: Arc<Involved>,
    /// The unflushed blocks, ascending and without gaps, up to `height`.
    pub blocks: VecDeque<Arc<BlockRow>>,
    /// The newest batch entries, ascending and without gaps, up to `next_offset`.
    pub entries: VecDeque<TimedEntry>,
    pub deliveries: VecDeque<Delivery>,
    pub rewrites: VecDeque<Arc<RecordedRewrite>>,
    pub aborted: VecDeque<Aborted>,
    pub notices: VecDeque<Notice>,
    pub drops: VecDeque<Dropped>,
    pub tiles: MemoryTiles,
    /// The certificates that are not in the archive yet, by ascending height.
    pub certificates: VecDeque<Arc<Certificate>>,
    pub latest_certificate: Option<Arc<Certificate>>,
    /// The newest certified state, which is sent as a snapshot to peers that are far behind.
    pub certified: Option<Arc<Certified>>,
    pub block_bytes: usize,
    /// The chain's end at the cut that the partition has skipped to.
    pub base: Option<Tip>,
}

/// Evidence that offsets `first..=last` reached an organisation.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    pub kind: DeliveryKind,
    /// The reporting organisation, if it is not the receiver itself.
    pub by: Option<OrgId>,
    pub org: OrgId,
    pub first: Offset,
    pub last: Offset,
    pub height: Height,
    pub leaf_index: u64,
}

impl Delivery {
    pub fn track(&self) -> Track<'_> {
        Track { kind: self.kind, by: self.by.as_ref(), org: &self.org }
    }
}

impl Overlay {
    /// The overlay of a ledger that is completely archived.
    pub fn at(tip: &Tip, totals: Totals, state_machine: Option<&StateMachine>, base: Option<Tip>) -> Self {
        let Boundary { height, next_offset, tree_size } = tip.boundary();
        let mut overlay = Overlay { height, next_offset, tree_size, totals, base, ..Overlay::default() };
        state_machine.into_iter().for_each(|state_machine| overlay.show(state_machine));
        overlay
    }

    /// Copies the parts of the state machine's state that readers need.
    pub fn show(&mut self, state_machine: &StateMachine) {
        self.config = Some(state_machine.config().clone());
        self.submitters = state_machine.submitters().clone();
        if let Some(exchange) = state_machine.exchange() {
            exchange.renew(&mut self.involved);
            self.marks = exchange.marks().clone();
            self.custom = exchange.custom().clone();
            self.demands = exchange.demands().clone();
            self.erasures = exchange.erasures().clone();
            self.uploads = exchange.uploads().clone();
            self.pending_txns = exchange.pending_txns().clone();
            // The `Advance` that deletes the batches before a cut may not have been executed here yet.
            self.log_start = exchange.log_start().max(self.skipped().next_offset);
        }
    }

    pub fn high_watermark(&self) -> Offset {
        self.custom.quarantine.first().unwrap_or(self.next_offset).max(self.log_start)
    }

    /// Returns the position after the blocks that the partition has skipped, or the start of the ledger if it has
    /// skipped none.
    pub fn skipped(&self) -> Boundary {
        self.base.as_ref().map(Tip::boundary).unwrap_or_default()
    }

    pub fn push_block(&mut self, block: BlockRow) {
        debug_assert_eq!(
            block.block.header.height,
            self.height + 1,
            "blocks must be consecutive, since they are indexed by height"
        );
        debug_assert!(block.block.header.next_offset >= self.next_offset, "the end of the log must not move back");
        self.height = block.block.header.height;
        self.next_offset = block.block.header.next_offset;
        self.tree_size = block.block.header.tree_size;
        self.block_bytes += bytes_of(&block);
        self.blocks.push_back(Arc::new(block));
    }

    /// Drops the rows that a flush has archived: everything up to `height`, at which the tree had `tree_size` leaves.
    pub fn flushed(&mut self, height: Height, tree_size: u64) {
        debug_assert!(
            height <= self.height && tree_size <= self.tree_size,
            "a flush must not reach beyond the executed blocks"
        );
        while let Some(block) = self.blocks.front().filter(|block| block.block.header.height <= height) {
            self.block_bytes = self.block_bytes.saturating_sub(bytes_of(block));
            self.blocks.pop_front();
        }
        debug_assert_eq!(self.blocks.len() as u64, self.height - height, "every unflushed block must stay in memory");
        debug_assert_eq!(
            self.blocks.is_empty(),
            self.block_bytes == 0,
            "the blocks' size must be counted as they come and go"
        );
        while self.entries.len() > RECENT_ENTRIES
            && self.entries.front().is_some_and(|timed| timed.entry.height <= height)
        {
            self.entries.pop_front();
        }
        while self.deliveries.front().is_some_and(|delivery| delivery.height <= height) {
            self.deliveries.pop_front();
        }
        while self.rewrites.front().is_some_and(|recorded| recorded.height <= height) {
            self.rewrites.pop_front();
        }
        while self.certificates.front().is_some_and(|certificate| certificate.checkpoint.height <= height) {
            self.certificates.pop_front();
        }
        self.aborted.retain(|aborted| aborted.height > height);
        self.notices.retain(|notice| notice.height > height);
        self.drops.retain(|dropped| dropped.height > height);
        self.tiles.forget_full(tree_size);
    }

    /// The block of this height, if it is here.
    pub fn block(&self, height: Height) -> Option<&Arc<BlockRow>> {
        let first = self.blocks.front()?.block.header.height;
        self.blocks.get(usize::try_from(height.checked_sub(first)?).ok()?)
    }

    /// The block that has this leaf, if it is here.
    pub fn block_of_leaf(&self, leaf_index: u64) -> Option<&Arc<BlockRow>> {
        let at = self.blocks.partition_point(|block| block.block.header.tree_size <= leaf_index);
        self.blocks.get(at).filter(|block| block.first_leaf() <= leaf_index)
    }

    /// The index of the entry that contains `offset`, if it is in memory.
    pub fn place_of(&self, offset: Offset) -> Option<usize> {
        let after = self.entries.partition_point(|timed| timed.entry.base_offset <= offset);
        after.checked_sub(1).filter(|at| self.entries[*at].entry.last_offset() >= offset)
    }

    /// The overlay's approximate size in memory.
    pub fn bytes(&self) -> usize {
        self.block_bytes
            + self.entries.len() * ENTRY_BYTES
            + self.deliveries.len() * DELIVERY_BYTES
            + self.notices.len() * NOTICE_BYTES
            + self.drops.len() * size_of::<Dropped>()
            + self.tiles.bytes()
    }
}

fn bytes_of(BlockRow { block, .. }: &BlockRow) -> usize {
    BLOCK_BYTES + block.body.len() + block.outcomes.len() * size_of::<waybill_types::Outcome>()
}
