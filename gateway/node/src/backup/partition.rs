//! Brings a backup's pieces of one ledger up to date.
//!
//! The node cannot read its earlier pieces. It compares their fingerprints with the ledger, and writes a piece again from its own
//! stores if any batch in it has been erased, rewritten or deleted.

use super::format::{Batches, Blocks, Chain, Kept};
use super::run::{Failure, Output};
use crate::payloads::at_once;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use waybill_connector::Connector;
use waybill_connector::backup::Exported;
use waybill_consensus::node::{Node, Stretch};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::BatchEntry;
use waybill_types::digest::Hasher;
use waybill_types::{Digest, Height, LedgerId, Offset};

/// A piece ends with the batch or the blocks that bring it to this size. It is what one erased record costs.
const PIECE_BYTES: usize = 8 << 20;
/// A ledger's last piece is written again with what is new while it is smaller, so that frequent runs leave few files.
const SMALL_PIECE_BYTES: u64 = 1 << 20;
/// What a batch takes in a piece besides its payload.
const BATCH_BYTES: usize = 128;
const ENTRIES_AT_ONCE: usize = 1024;
/// How long a ledger may take to certify what it has executed. A node with many busy partitions waits for four seconds.
const CERTIFIED_WITHIN: Duration = Duration::from_secs(15);
/// A younger batch that is not here may be on its way from another of our nodes.
const ARRIVES_WITHIN_MS: u64 = 10_000;
const FINGERPRINT: &[u8] = b"waybill-backup-batches-v1";

/// The state of a ledger that a backup is to show.
pub(super) struct Point {
    /// Whether the backup gets the blocks too. The point is then a certified one.
    pub has_chain: bool,
    height: Height,
    tree_size: u64,
    offsets: Range<Offset>,
    /// The log's end at that moment. It is beyond `offsets` if the certificate did not come.
    log_end: Offset,
}

impl Point {
    pub async fn now(node: &Node, replica: &ReplicaHandle) -> Self {
        let (reader, is_system) = (&replica.reader, replica.ledger == LedgerId::SYSTEM);
        let has_chain = is_system || reader.membership().is_only_of(node.org());
        let (height, tree_size) = (reader.executed_height(), reader.tree_size());
        let offsets = reader.log_start_offset()..reader.log_end_offset();
        let log_end = offsets.end;
        if !has_chain {
            return Point { has_chain, log_end, height, tree_size, offsets };
        }
        let mut progress = replica.progress();
        let _ = timeout(CERTIFIED_WITHIN, progress.wait_for(|it| it.stable >= height || it.halted)).await.map(drop);
        let height = reader.latest_certificate().map_or(0, |certificate| certificate.checkpoint.height);
        match reader.header(height) {
            Ok(Some(header)) => Point {
                has_chain,
                log_end,
                height,
                tree_size: header.tree_size,
                offsets: offsets.start..header.next_offset,
            },
            // It has no block yet, or none after its cut.
            _ => Point { has_chain, log_end, height, tree_size, offsets: offsets.start..offsets.start },
        }
    }
}

/// What a backup lacks of a ledger.
#[derive(Default)]
pub(super) struct Shortfall {
    pub what: Option<String>,
    /// Whether another attempt may do better.
    pub may_pass: bool,
}

pub(super) struct Copier<'a> {
    pub node: &'a Node,
    pub connector: Option<&'a Connector>,
    pub replica: &'a ReplicaHandle,
    pub unusable: &'a BTreeSet<Digest>,
    pub out: &'a mut Output,
}

/// A piece of batches that is being filled.
struct Open {
    offsets: Range<Offset>,
    batches: Vec<Exported>,
    size_bytes: usize,
    lacking: u64,
    /// Whether one that it lacks will probably be here soon.
    awaits: bool,
}

impl Open {
    fn at(offset: Offset) -> Self {
        Open { offsets: offset..offset, batches: Vec::new(), size_bytes: 0, lacking: 0, awaits: false }
    }
}

impl Copier<'_> {
    pub async fn copy(&mut self, point: &Point) -> Result<Shortfall, Failure> {
        let kept = self.kept();
        if point.height < kept.erased_through {
            let what = "this node has less of it than the backup, which keeps what it had";
            return Ok(Shortfall { what: Some(what.into()), may_pass: false });
        }
        let awaits = self.copy_batches(point).await?;
        match point.has_chain {
            true => self.copy_chain(point.height).await?,
            false => self.kept().chain = None,
        }
        let reader = &self.replica.reader;
        if point.has_chain
            && (self.has_changed(point.height, point.tree_size) || reader.log_start_offset() > point.offsets.start)
        {
            let what = "its batches were rewritten faster than they could be copied, and some do not match its ledger";
            return Ok(Shortfall { what: Some(what.into()), may_pass: true });
        }
        if point.offsets.end < point.log_end {
            let what = format!("the records from offset {} on are not certified yet: see /readyz", point.offsets.end);
            return Ok(Shortfall { what: Some(what), may_pass: false });
        }
        let lacking: u64 = self.kept().batches.iter().map(|batches| batches.lacking).sum();
        let why =
            if awaits { "are being rewritten or copied" } else { "are not on this node: see `waybill payload lost`" };
        Ok(Shortfall { what: (lacking > 0).then(|| format!("{lacking} batch(es) {why}")), may_pass: awaits })
    }

    fn kept(&mut self) -> &mut Kept {
        self.out.index.ledgers.entry(self.replica.ledger).or_default()
    }

    /// Whether anything was erased, dropped or rewritten after this block, which has this many leaves.
    fn has_changed(&self, height: Height, tree_size: u64) -> bool {
        let reader = &self.replica.reader;
        reader.erasures().newest().max(reader.uploads().newest_drop()) > height || reader.rewritten_below() > tree_size
    }

    /// A replica that no longer follows its ledger hears of no erasure. The stores do, from the global ledger.
    fn is_followed(&self) -> bool {
        let progress = *self.replica.progress().borrow();
        progress.takes_part() && !progress.halted
    }

    /// Returns whether it lacks batches that will probably be here soon.
    async fn copy_batches(&mut self, point: &Point) -> Result<bool, Failure> {
        let Kept { batches: earlier, end, erased_through, rewritten_below, .. } = self.kept().clone();
        let may_differ = self.has_changed(erased_through, rewritten_below) || !self.is_followed();
        // Neighbours are written again together, so that what compaction has shrunk is joined.
        let mut outdated: Vec<Range<Offset>> = Vec::new();
        let mut follows = false;
        for batches in &earlier {
            let is_outdated = batches.lacking > 0
                || self.unusable.contains(&batches.piece.digest)
                || (may_differ || batches.first < self.replica.reader.log_start_offset())
                    && self.fingerprint(batches.offsets()).await? != batches.fingerprint;
            match outdated.last_mut() {
                _ if !is_outdated => {}
                Some(last) if follows => last.end = batches.end,
                _ => outdated.push(batches.offsets()),
            }
            follows = is_outdated;
        }
        let mut awaits = false;
        for offsets in outdated {
            awaits |= self.replace(Open::at(offsets.start), offsets.end).await?;
        }
        if let Some(first) = self.first_wanted(end..point.offsets.end).await? {
            let mut open = Open::at(first);
            if let Some(last) = self.kept().batches.last().filter(|it| it.piece.size_bytes < SMALL_PIECE_BYTES).cloned()
            {
                let mut again = Open::at(last.first);
                self.fill(&mut again, last.end).await?;
                // Otherwise the piece may have the only copy of a batch.
                if again.lacking == 0 {
                    open = again;
                }
            }
            awaits |= self.replace(open, point.offsets.end).await?;
        }
        let kept = self.kept();
        kept.end = kept.end.max(point.offsets.end);
        (kept.erased_through, kept.rewritten_below) = (point.height, point.tree_size);
        Ok(awaits)
    }

    /// Sends pieces from the beginning of this one up to an offset, in place of those that the index has there.
    async fn replace(&mut self, mut open: Open, end: Offset) -> Result<bool, Failure> {
        let mut awaits = false;
        loop {
            self.fill(&mut open, end).await?;
            let next = Open::at(open.offsets.end);
            let Open { offsets, batches, lacking, awaits: awaits_more, .. } = std::mem::replace(&mut open, next);
            awaits |= awaits_more;
            let mut new = None;
            if !batches.is_empty() || lacking > 0 {
                let mut fingerprint = Hasher::new(FINGERPRINT);
                batches.iter().for_each(|batch| fingerprint.update(&batch.commitment.0.0));
                let (piece, fingerprint) = (self.out.piece(batches).await?, fingerprint.finish());
                new = Some(Batches { piece, first: offsets.start, end: offsets.end, fingerprint, lacking });
            }
            let kept = self.kept();
            let from = kept.batches.partition_point(|it| it.end <= offsets.start);
            let to = kept.batches.partition_point(|it| it.first < offsets.end).max(from);
            // What is left of a piece stays as a place to be written again, should the run end here.
            let overlapped = kept.batches[from..to].last().filter(|it| it.end > offsets.end);
            let rest = overlapped.map(|it| Batches { first: offsets.end, lacking: 1, ..it.clone() });
            kept.batches.splice(from..to, new.into_iter().chain(rest));
            kept.end = kept.end.max(offsets.end);
            self.out.note_progress().await?;
            if offsets.end >= end {
                return Ok(awaits);
            }
        }
    }

    /// Adds batches until the piece is full, or has all before this offset.
    async fn fill(&self, open: &mut Open, end: Offset) -> Result<(), Failure> {
        while open.offsets.end < end && open.size_bytes < PIECE_BYTES {
            let (mut entries, mut next) = self.wanted(open.offsets.end..end).await?;
            let mut size_bytes = open.size_bytes;
            let has_room = |entry: &&Arc<BatchEntry>| {
                let before = size_bytes;
                size_bytes += entry.send.size_bytes as usize + BATCH_BYTES;
                before < PIECE_BYTES
            };
            let count = entries.iter().take_while(has_room).count().min(at_once(&entries));
            next = entries.split_off(count).first().map_or(next, |later| later.base_offset);
            let exported = match self.connector {
                Some(connector) if !entries.is_empty() => connector.export(&entries).await?,
                _ => Vec::new(),
            };
            let (erasures, now_ms) = (self.replica.reader.erasures(), self.node.clock().now_ms());
            for (entry, batch) in entries.iter().zip(exported) {
                // Its payload still holds the erased records.
                let awaits_rewrite = erasures.await_rewrite(entry);
                if let Some(batch) = batch.filter(|_| !awaits_rewrite) {
                    open.size_bytes += batch.size_bytes() + BATCH_BYTES;
                    open.batches.push(batch);
                } else {
                    let now = self.replica.reader.entry_at(entry.base_offset)?;
                    let is_replaced = now.is_none_or(|now| now.send.commitment != entry.send.commitment);
                    open.lacking += 1;
                    open.awaits |= awaits_rewrite || is_replaced || now_ms < entry.time_ms + ARRIVES_WITHIN_MS;
                }
            }
            open.offsets.end = next;
        }
        Ok(())
    }

    /// The first of the batches within these offsets that a backup should have, and the offset up to which that list is complete.
    async fn wanted(&self, offsets: Range<Offset>) -> Result<(Vec<Arc<BatchEntry>>, Offset), Failure> {
        let (reader, Some(connector)) = (&self.replica.reader, self.connector) else {
            return Ok((Vec::new(), offsets.end));
        };
        tokio::task::yield_now().await;
        let mut entries = reader.entries(offsets.start.max(reader.log_start_offset()), ENTRIES_AT_ONCE)?;
        let next = entries.last().map_or(offsets.end, |last| offsets.end.min(last.last_offset() + 1));
        entries.retain(|it| offsets.contains(&it.base_offset) && it.sender == *self.node.org() && reader.is_live(it));
        entries.retain(|entry| !entry.is_in_place());
        if !self.is_followed() && !entries.is_empty() {
            let mut holdings = connector.holdings(&entries).await?.into_iter();
            entries.retain(|_| holdings.next().is_some_and(|holding| holding.is_whole()));
        }
        Ok((entries, next))
    }

    async fn first_wanted(&self, mut offsets: Range<Offset>) -> Result<Option<Offset>, Failure> {
        while !offsets.is_empty() {
            let (entries, next) = self.wanted(offsets.clone()).await?;
            if let Some(first) = entries.first() {
                return Ok(Some(first.base_offset));
            }
            offsets.start = next;
        }
        Ok(None)
    }

    /// The fingerprint that a piece of these offsets should have now.
    async fn fingerprint(&self, mut offsets: Range<Offset>) -> Result<Digest, Failure> {
        let (mut fingerprint, erasures) = (Hasher::new(FINGERPRINT), self.replica.reader.erasures());
        while !offsets.is_empty() {
            let (entries, next) = self.wanted(offsets.clone()).await?;
            let clean = entries.iter().filter(|entry| !erasures.await_rewrite(entry));
            clean.for_each(|entry| fingerprint.update(&entry.send.commitment.0.0));
            offsets.start = next;
        }
        Ok(fingerprint.finish())
    }

    /// Brings the blocks up to a certified height.
    async fn copy_chain(&mut self, certified: Height) -> Result<(), Failure> {
        let (reader, unusable) = (&self.replica.reader, self.unusable);
        let is_usable = |blocks: &Blocks| !unusable.contains(&blocks.piece.digest);
        let first = reader.membership_at(1).as_ref().clone();
        let empty = Chain { cluster: reader.cluster(), first, cut: None, blocks: Vec::new() };
        let mut chain = self.kept().chain.clone().unwrap_or(empty);
        chain.blocks.truncate(chain.blocks.iter().take_while(|blocks| is_usable(blocks)).count());
        if chain.cut.take_if(|cut| !is_usable(cut)).is_some() {
            chain.blocks.clear();
        }
        if let Some((last, cut)) = Stretch::cut(self.node.global(), reader)?
            && chain.cut.is_none_or(|known| known.last < last)
        {
            chain.cut = Some(Blocks { piece: self.out.piece(vec![cut]).await?, last });
            chain.blocks.retain(|blocks| blocks.last > last);
        }
        if chain.height() < certified {
            chain.blocks.pop_if(|last| last.piece.size_bytes < SMALL_PIECE_BYTES);
        }
        loop {
            let (mut last, mut stretches, mut size_bytes) = (chain.height(), Vec::new(), 0);
            while last < certified && size_bytes < PIECE_BYTES {
                let (end, stretch) = Stretch::blocks(reader, last, certified)?;
                (last, size_bytes) = (end, size_bytes + stretch.size_bytes());
                stretches.push(stretch);
                tokio::task::yield_now().await;
            }
            if !stretches.is_empty() {
                chain.blocks.push(Blocks { piece: self.out.piece(stretches).await?, last });
            }
            self.kept().chain = Some(chain.clone());
            self.out.note_progress().await?;
            if last >= certified {
                return Ok(());
            }
        }
    }
}
