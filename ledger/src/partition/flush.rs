//! Moves executed blocks from memory to the archive.
//!
//! The partition's task takes a [`Flush`], and another thread writes it, because writing may block. The task then drops
//! the blocks from memory.

use super::deliveries::new_rows;
use super::files::Dropped;
use super::overlay::Delivery;
use super::rows::{AppliedRow, BlockRow, ENTRIES_PER_ROW, TimedEntry, entries_row, tile_row};
use super::txns::Aborted;
use crate::keys::{self, Key};
use crate::state_machine::Notice;
use crate::tiles::TileId;
use crate::versions::RecordedRewrite;
use bytes::Bytes;
use std::sync::Arc;
use waybill_storage::archive::Archive;
use waybill_storage::table::{Change, TableError};
use waybill_types::{Certificate, Codec, Digest, Height, LedgerId};

/// One ledger's data that is not in the archive yet, up to its stable height. Only one flush exists at a time. Dropping
/// it unwritten loses nothing: the next one includes the same data.
#[derive(Debug)]
#[must_use = "a flush does nothing until it is written"]
pub struct Flush {
    pub(super) archive: Archive,
    pub(super) ledger: LedgerId,
    pub(super) applied: Arc<AppliedRow>,
    pub(super) blocks: Vec<Arc<BlockRow>>,
    pub(super) entries: Vec<TimedEntry>,
    pub(super) deliveries: Vec<Delivery>,
    pub(super) rewrites: Vec<Arc<RecordedRewrite>>,
    pub(super) aborted: Vec<Aborted>,
    pub(super) notices: Vec<Notice>,
    pub(super) drops: Vec<Dropped>,
    pub(super) tiles: Vec<(TileId, Vec<Digest>)>,
    pub(super) certificates: Vec<Arc<Certificate>>,
    /// The encoded cut that the partition skips to.
    pub(super) cut: Option<Bytes>,
    /// Shared with the partition, which uses the reference count to tell that a flush is in progress.
    pub(super) under_way: Arc<()>,
}

/// A flush that has been written. Pass it to [`Partition::flushed`](super::Partition::flushed).
#[derive(Debug)]
#[must_use = "what was flushed stays in memory until the partition is told"]
pub struct Flushed {
    pub(super) height: Height,
    pub(super) tree_size: u64,
    /// The size of the state machine's state, which every flush rewrites in full.
    pub(super) state_bytes: usize,
    _under_way: Arc<()>,
}

impl Flush {
    /// The height up to which this writes.
    pub fn height(&self) -> Height {
        self.applied.tip.height
    }

    /// Writes everything atomically. Do not call this on a consensus thread: it is slow, and blocks if the disk is far
    /// behind.
    pub fn write(self) -> Result<Flushed, TableError> {
        let state_machine = self.applied.state_machine.to_bytes();
        let state_bytes = state_machine.len();
        self.archive.write(self.rows(state_machine)?);
        Ok(Flushed {
            height: self.applied.tip.height,
            tree_size: self.applied.tip.tree.size(),
            state_bytes,
            _under_way: self.under_way,
        })
    }

    fn rows(&self, state_machine: Bytes) -> Result<Vec<Change>, TableError> {
        let mut rows = Vec::new();
        let mut put = |key: Key, value: Vec<u8>| rows.push((key.encode(), Some(value)));
        for block in &self.blocks {
            let height = block.block.header.height;
            put(Key::Block(self.ledger, height), block.to_bytes().into());
            if !block.block.outcomes.is_empty() {
                put(Key::BlockOfLeaf(self.ledger, block.first_leaf()), height.to_be_bytes().into());
            }
        }
        debug_assert!(
            self.entries.is_sorted_by(|one, next| one.entry.last_offset() + 1 == next.entry.base_offset),
            "flushed batches must be consecutive, since a row stores only its first offset"
        );
        for run in self.entries.chunks(ENTRIES_PER_ROW.value()) {
            if let Some(first) = run.first() {
                put(Key::Entries(self.ledger, first.entry.base_offset), entries_row(run));
            }
        }
        for (tile, hashes) in &self.tiles {
            put(Key::Tile(self.ledger, tile.level, tile.index), tile_row(hashes));
        }
        for certificate in &self.certificates {
            put(Key::Certificate(self.ledger, certificate.checkpoint.height), certificate.to_bytes().into());
        }
        for recorded in &self.rewrites {
            put(Key::Rewrite(self.ledger, recorded.leaf_index), recorded.offsets().to_bytes().into());
        }
        for aborted in &self.aborted {
            put(Key::Aborted(self.ledger, aborted.first_offset), aborted.end.to_bytes().into());
        }
        debug_assert!(
            self.notices.is_sorted_by_key(|notice| notice.height),
            "a block's notices must be adjacent, since they share one row"
        );
        for of_block in self.notices.chunk_by(|one, next| one.height == next.height) {
            put(Key::Notices(self.ledger, of_block[0].height), of_block.to_vec().to_bytes().into());
        }
        for first in self.notices.iter().filter_map(Notice::rejected) {
            put(Key::Rejected(self.ledger, first), Vec::new());
        }
        debug_assert!(
            self.drops.is_sorted_by_key(|dropped| dropped.height),
            "a block's drops must be adjacent, since they share one row"
        );
        for of_block in self.drops.chunk_by(|one, next| one.height == next.height) {
            put(Key::Drops(self.ledger, of_block[0].height), of_block.to_vec().to_bytes().into());
        }
        for dropped in &self.drops {
            put(Key::Dropped(self.ledger, dropped.file, dropped.leaf_index), dropped.to_bytes().into());
        }
        if let Some(cut) = &self.cut {
            put(Key::Cut(self.ledger), cut.to_vec());
        }
        put(Key::Applied(self.ledger), self.applied.to_bytes().into());
        put(Key::StateMachine(self.ledger), state_machine.into());
        for claim in self.rewrites.iter().flat_map(|recorded| recorded.claims()) {
            rows.push((
                keys::rewritten(self.ledger, claim.batch.first, claim.leaf_index),
                Some(claim.to_bytes().into()),
            ));
        }
        for (key, leaf_index) in new_rows(&self.archive, self.ledger, &self.deliveries)? {
            rows.push((key, Some(leaf_index.to_be_bytes().into())));
        }
        Ok(rows)
    }
}
