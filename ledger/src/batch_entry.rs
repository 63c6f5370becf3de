//! A [`BatchEntry`] describes one batch or marker on a partition's ledger.
//!
//! It holds the batch's metadata and position, but never its payload.

use std::sync::Arc;
use waybill_types::entry::SendEntry;
use waybill_types::files::{Chunk, DropReason, PieceKind};
use waybill_types::receive::ReceivedBatch;
use waybill_types::txn::TxnOutcome;
use waybill_types::{Commitment, Height, LedgerId, NodeId, Offset, OrgId};

/// An appended batch or transaction marker: its metadata and its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchEntry {
    /// The ledger of the partition that the batch was appended to.
    pub ledger: LedgerId,
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The height of the block that appended the batch.
    pub height: Height,
    /// The index of the batch's leaf in the ledger's Merkle tree.
    pub leaf_index: u64,
    /// The block's executed time, in milliseconds since 1970.
    pub time_ms: u64,
    /// Whether the topic used `LogAppendTime` when the batch was appended. If so, its records' timestamps are
    /// `time_ms`.
    pub log_append_time: bool,
    /// The organisation that sent the batch.
    pub sender: OrgId,
    /// The sender's node that submitted the batch, and whose connector has the payload.
    pub origin: NodeId,
    /// The batch's `Send` entry, updated with the commitment, size and connector of the current payload. For a marker,
    /// it describes a control batch without a payload.
    pub send: SendEntry,
    /// Every payload that the batch has had, the current one last. `None` unless the sender has rewritten the batch.
    pub versions: Option<Arc<[Version]>>,
    /// The Kafka transaction that the batch belongs to, if any.
    pub txn: Option<InTxn>,
    /// Why the batch was withheld from consumers when the entry was read, if it was.
    pub withheld: Option<Withheld>,
    /// Why the batch's file was dropped, if that had happened by the time the entry was read.
    pub dropped: Option<DropReason>,
}

/// One version of a batch's payload: the original, or the result of a rewrite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// The salted commitment to this payload.
    pub commitment: Commitment,
    /// The size of this payload in bytes.
    pub size_bytes: u32,
    /// This payload contains no record that was erased at or below this height. The height is 0 for the original
    /// payload.
    pub erased_through: Height,
}

/// Why an appended batch is withheld from all consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Withheld {
    /// The batch, or the file that it belongs to, is waiting for a decision.
    Quarantined,
    /// The batch was quarantined and then rejected, or was rejected or discarded together with its file.
    Rejected,
}

/// An entry's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InTxn {
    /// The offset of the transaction's first entry on this partition.
    pub first_offset: Offset,
    /// How the transaction ended. `None` if it was still open when the entry was read.
    pub ending: Option<TxnOutcome>,
}

impl BatchEntry {
    /// Whether this entry ends a transaction, or is the gap left by a [takeover](waybill_types::takeover). A marker has
    /// no payload.
    pub fn is_marker(&self) -> bool {
        self.send.attributes & SendEntry::CONTROL != 0
    }

    /// Whether this entry stands for the offsets that a takeover has skipped.
    pub fn is_gap(&self) -> bool {
        self.is_marker() && self.send.producer.is_none()
    }

    /// The file that this batch is a piece of, identified by the file's first offset.
    pub fn file(&self) -> Option<Offset> {
        self.send.file(self.base_offset)
    }

    /// The batch's position in its file, if the batch is a chunk.
    pub fn chunk(&self) -> Option<Chunk> {
        if let PieceKind::Chunk(chunk) = self.send.piece.as_ref()?.kind { Some(chunk) } else { None }
    }

    /// Whether this is a chunk that the sender reads from the original file instead of storing it. Only the node that
    /// sent the chunk can read it, and it is never copied or restored.
    pub fn is_in_place(&self) -> bool {
        self.chunk().is_some_and(|chunk| chunk.in_place)
    }

    /// Whether this batch is the manifest that completes a file.
    pub fn is_manifest(&self) -> bool {
        self.send.is_manifest()
    }

    /// Whether Kafka consumers skip this batch. The only piece of a file that they get is the manifest, and only until
    /// the file is dropped.
    pub fn is_hidden(&self) -> bool {
        self.send.piece.is_some() && (!self.is_manifest() || self.dropped.is_some())
    }

    /// Whether the payload is to be deleted because its file was dropped. A manifest is kept for receipts, unless the
    /// file was erased.
    pub fn is_discarded(&self) -> bool {
        self.dropped.is_some_and(|reason| reason == DropReason::Erased || !self.is_manifest())
    }

    /// Whether the batch is outside any transaction, or in a committed one.
    pub fn is_committed(&self) -> bool {
        self.txn.is_none_or(|txn| txn.ending == Some(TxnOutcome::Commit))
    }

    /// Whether it is in an aborted transaction.
    pub fn is_aborted(&self) -> bool {
        self.txn.is_some_and(|txn| txn.ending == Some(TxnOutcome::Abort))
    }

    /// The current payload.
    pub fn version(&self) -> Version {
        let sent = Version { commitment: self.send.commitment, size_bytes: self.send.size_bytes, erased_through: 0 };
        self.versions.as_deref().and_then(<[_]>::last).copied().unwrap_or(sent)
    }

    /// The payloads that were replaced, oldest first. A receiver serves such a copy until it has verified the current
    /// one.
    pub fn former(&self) -> &[Version] {
        self.versions.as_deref().and_then(<[_]>::split_last).map_or(&[], |(_, former)| former)
    }

    /// Returns every version of the payload, from the original to the current one.
    pub fn all_versions(&self) -> impl Iterator<Item = Version> {
        self.former().iter().copied().chain([self.version()])
    }

    /// Returns what a receiver signs for the payload that the batch had after `revision` rewrites.
    pub fn received(&self, revision: usize) -> Option<ReceivedBatch> {
        let commitment = self.all_versions().nth(revision)?.commitment;
        Some(ReceivedBatch {
            sender: self.sender.clone(),
            first: self.base_offset,
            last: self.last_offset(),
            commitment,
        })
    }

    /// The size of the batch's largest payload. A read of the batch may need that many bytes.
    pub fn size_bytes_max(&self) -> u32 {
        self.former().iter().map(|version| version.size_bytes).fold(self.send.size_bytes, u32::max)
    }

    /// The offset of the batch's last record.
    pub fn last_offset(&self) -> Offset {
        self.base_offset.saturating_add(i64::from(self.send.record_count)).saturating_sub(1)
    }

    /// Whether none of its records has a timestamp. For such a batch librdkafka writes a maximum timestamp of 0, not
    /// -1, and gateways up to 0.2 recorded that.
    pub fn lacks_timestamps(&self) -> bool {
        self.max_timestamp_ms() < 0 || self.max_timestamp_ms() == 0 && self.send.base_timestamp_ms < 0
    }

    /// The largest timestamp of its records as consumers see them, in milliseconds since 1970.
    pub fn max_timestamp_ms(&self) -> i64 {
        if self.log_append_time { i64::try_from(self.time_ms).unwrap_or(i64::MAX) } else { self.send.max_timestamp_ms }
    }
}
