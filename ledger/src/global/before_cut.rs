//! This module copies what a node has of a ledger before its [cut](super::cut), for a backup, and puts that into a
//! successor's archive.
//!
//! The blocks are gone, so nothing can derive these rows again, and they are copied as they are. Together they are the
//! state of a node whose copy of the ledger ends at the cut. The blocks after the cut are [fed](super::feed) as usual.

use super::deliveries::{Covered, SentRun};
use super::epochs::KnownEpoch;
use super::keys::{self, Key};
use super::rows::LedgerRow;
use super::sizes::writers_key;
use super::stage::{Stage, decode};
use super::{GlobalLedger, StoreError};
use crate::keys::{BLOCK, REWRITTEN, trailing_number};
use crate::partition::{Boundary, ChainEnd};
use bytes::Bytes;
use std::ops::Range;
use waybill_storage::archive::Archive;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, DecodeError, Digest, Height, LedgerId, codec_struct};

/// The kinds of row that are copied, in this order. The ledger's own row comes last, because the others count only once
/// it exists.
const KINDS: [u8; 21] = [
    BLOCK,
    keys::CERTIFICATE,
    keys::HASHES,
    keys::BLOCK_OF_LEAF,
    keys::SENT,
    keys::DELIVERED,
    keys::EQUIVOCATION,
    keys::EPOCH,
    keys::HEADER,
    REWRITTEN,
    keys::CUT,
    keys::GAP,
    keys::OWN,
    keys::EXCERPT,
    keys::TXN_END,
    keys::OWN_TXN,
    keys::COUNTERSIGNED,
    keys::WRITERS,
    keys::HEARD,
    keys::FORGOTTEN,
    keys::LEDGER,
];

/// A row of the archive, outside of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopiedRow {
    /// The row's key, which names its ledger.
    pub key: Bytes,
    /// The row's encoded value.
    pub value: Bytes,
}
codec_struct!(CopiedRow { key, value });

/// A walk over the rows that a node has of a ledger before its cut. The node must neither cut that ledger nor forget
/// its evidence during the walk.
#[derive(Debug)]
pub struct RowsBeforeCut {
    archive: Archive,
    /// The ledger's row at a node whose copy ends at the cut.
    row: LedgerRow,
    /// The encoded cut. It is read at the start, because another node's cut may replace it during the walk.
    cut: Bytes,
    /// The kinds that the walk has not finished.
    kinds: &'static [u8],
    /// The last key that the walk has looked at within the first of `kinds`.
    last_key: Option<Vec<u8>>,
}

/// Writes the rows of a [`RowsBeforeCut`] into an archive that is not in use.
#[derive(Debug)]
pub struct ImportBeforeCut {
    archive: Archive,
    ledger: LedgerId,
}

impl GlobalLedger {
    /// Starts a walk over what this node has of a ledger before its cut. Returns `None` if the ledger has no cut.
    pub fn rows_before_cut(&self, ledger: LedgerId) -> Result<Option<RowsBeforeCut>, StoreError> {
        let _between_changes = self.writer.lock();
        let (Some(now), Some(cut)) = (self.row(ledger), self.cut_of(ledger)?) else { return Ok(None) };
        debug_assert_eq!(now.cut, cut.tip.boundary(), "a cut is written together with its ledger's row");
        let row = LedgerRow {
            // The successor's Raft log is empty, so nothing counts as shared.
            headers: Some(ChainEnd { height: 0, head: Digest::ZERO }),
            log_start: now.log_start.filter(|(_, leaf)| *leaf < now.cut.tree_size),
            cut: now.cut,
            sifted: now.sifted,
            ..LedgerRow::new(cut.tip.clone())
        };
        let archive = self.archive.clone();
        Ok(Some(RowsBeforeCut { archive, row, cut: cut.to_bytes(), kinds: &KINDS, last_key: None }))
    }
}

impl RowsBeforeCut {
    /// The height of the last block that the cut replaces.
    pub fn height(&self) -> Height {
        self.row.cut.height
    }

    /// Returns a hash that changes whenever the rows do, without reading them.
    pub fn version(&self) -> Result<Digest, StoreError> {
        let ledger = self.row.tip.ledger;
        let mut state = (self.row.cut, self.row.sifted).to_bytes().to_vec();
        // These rows can change while the cut stays. A witness may countersign the last block of a quiet ledger late.
        for key in [Key::Forgotten(ledger), Key::Heard(ledger), Key::Countersigned(ledger, self.height())] {
            self.archive.get(key.encode())?.map(|row| Bytes::copy_from_slice(&row)).encode(&mut state);
        }
        Ok(Hasher::digest(b"waybill-before-cut-v1", &state))
    }

    /// Returns the next rows, up to and including the first for which `is_last` holds. The list is empty only at the
    /// end of the walk.
    pub fn next_rows(&mut self, mut is_last: impl FnMut(&CopiedRow) -> bool) -> Result<Vec<CopiedRow>, StoreError> {
        let mut rows = Vec::new();
        while let Some((&kind, later_kinds)) = self.kinds.split_first() {
            let mut keys = self.keys_of(kind);
            if let Some(last_key) = self.last_key.take() {
                keys.start = [&last_key[..], &[0]].concat();
            }
            for stored in (!keys.is_empty()).then(|| self.archive.range(keys)).into_iter().flatten() {
                let (key, value) = stored?;
                let Some(value) = self.as_at_the_cut(kind, &key, &value)? else { continue };
                let row = CopiedRow { key: Bytes::copy_from_slice(&key), value };
                let ends_list = is_last(&row);
                rows.push(row);
                if ends_list {
                    self.last_key = Some(key.to_vec());
                    return Ok(rows);
                }
            }
            self.kinds = later_kinds;
        }
        Ok(rows)
    }

    /// The keys among which the rows of one kind are. Only those that are ordered by height or leaf can be narrowed.
    fn keys_of(&self, kind: u8) -> Range<Vec<u8>> {
        let LedgerRow { cut, sifted, .. } = self.row;
        let ledger = self.row.tip.ledger;
        let key = |number: u64| ((kind, ledger), number).to_bytes().to_vec();
        let all = all_keys(kind, ledger);
        match kind {
            // Blocks that are sifted are about to be removed. Others stay if the node has adopted another node's cut.
            BLOCK => key(sifted.height + 1)..key(cut.height + 1),
            keys::BLOCK_OF_LEAF => key(sifted.tree_size)..key(cut.tree_size),
            keys::CERTIFICATE | keys::HEADER | keys::COUNTERSIGNED => all.start..key(cut.height + 1),
            keys::EQUIVOCATION | keys::EXCERPT => all.start..key(cut.tree_size),
            keys::GAP => all.start..key(cut.tree_size + 1),
            keys::WRITERS => all.start..writers_key(ledger, cut.tree_size).encode(),
            _ => all,
        }
    }

    /// Returns a row's value without what the blocks after the cut have added to it, or `None` if nothing is left.
    fn as_at_the_cut(&self, kind: u8, key: &[u8], value: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let Boundary { tree_size, .. } = self.row.cut;
        let number = trailing_number(key).unwrap_or(0);
        let if_before_cut = |leaf_index: u64| (leaf_index < tree_size).then(|| Bytes::copy_from_slice(value));
        Ok(match kind {
            keys::LEDGER => Some(self.row.to_bytes()),
            keys::CUT => Some(self.cut.clone()),
            REWRITTEN | keys::TXN_END => if_before_cut(number),
            keys::DELIVERED => if_before_cut(decode::<Covered>(key, value)?.leaf_index),
            keys::EPOCH => if_before_cut(decode::<KnownEpoch>(key, value)?.leaf_index),
            keys::SENT => {
                let SentRun(mut batches) = decode(key, value)?;
                batches.retain(|batch| batch.leaf_index < tree_size);
                (!batches.is_empty()).then(|| SentRun(batches).to_bytes())
            }
            keys::HASHES => {
                // The level comes right before the index of the row's first hash. Each level is 256 times shorter.
                let level = u32::from(key[key.len() - size_of::<u64>() - 1]);
                let count = tree_size.checked_shr(8 * level).unwrap_or(0).saturating_sub(number);
                let mut hashes: Vec<Digest> = decode(key, value)?;
                hashes.truncate(usize::try_from(count).unwrap_or(usize::MAX));
                (!hashes.is_empty()).then(|| hashes.to_bytes())
            }
            _ => Some(Bytes::copy_from_slice(value)),
        })
    }
}

impl ImportBeforeCut {
    /// Makes room for the rows before a cut at `height`. Returns `None`, and changes nothing, if the archive's copy of
    /// the ledger reaches that far.
    pub fn begin(archive: &Archive, ledger: LedgerId, height: Height) -> Result<Option<Self>, StoreError> {
        match Stage::new(archive).get::<LedgerRow>(&Key::Ledger(ledger))? {
            Some(row) if row.tip.height >= height => return Ok(None),
            // The ledger is about to count as unshared, so Raft must apply its snapshot and its log again.
            Some(_) => archive.write([(Key::Applied.encode(), None)]),
            None => {}
        }
        let import = ImportBeforeCut { archive: archive.clone(), ledger };
        import.clear()?;
        Ok(Some(import))
    }

    /// Writes the next rows of the walk. An import that is interrupted counts for nothing, and can begin again.
    pub fn add(&self, rows: Vec<CopiedRow>) -> Result<(), StoreError> {
        let belongs = |row: &CopiedRow| {
            let kind = row.key.first().filter(|kind| KINDS.contains(kind));
            kind.is_some_and(|kind| row.key.starts_with(&(*kind, self.ledger).to_bytes()))
        };
        if !rows.iter().all(belongs) {
            let error = DecodeError::Invalid("a row is not evidence of that ledger");
            return Err(StoreError::Corrupt { what: format!("the backup of {}", self.ledger), error });
        }
        self.archive.write(rows.into_iter().map(|row| (row.key.to_vec(), Some(row.value.to_vec()))));
        Ok(())
    }

    /// Removes the ledger from the global ledger, with all rows that were added.
    pub fn clear(&self) -> Result<(), StoreError> {
        // The ledger's replica shares the rows of blocks and rewrites, and may still need them.
        let mut kinds = KINDS.into_iter().rev().filter(|kind| ![BLOCK, REWRITTEN].contains(kind));
        Ok(kinds.try_for_each(|kind| self.archive.remove(all_keys(kind, self.ledger)))?)
    }
}

/// All keys of one kind and ledger. No key continues its ledger's id with nine bytes of 0xff.
fn all_keys(kind: u8, ledger: LedgerId) -> Range<Vec<u8>> {
    let prefix = (kind, ledger).to_bytes();
    prefix.to_vec()..[&prefix[..], &[u8::MAX; 9]].concat()
}
