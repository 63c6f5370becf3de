//! A `Reader` gives read access to a partition's ledger.
//!
//! Gateways, connectors, the anchor and receipts use it while the partition's task goes on executing blocks. It looks
//! in the overlay first and then in the archive, so callers need not know what has been flushed.

use super::BatchEntry;
use super::deliveries;
use super::overlay::Overlay;
use super::rewritten::SavedBytesCache;
use super::rows::{BlockRow, TimedEntry, row_entries, tile_hashes};
use super::runs::{RecentRuns, Run};
use crate::epochs::{Term, Terms};
use crate::evidence::SignedLeaf;
use crate::keys::{self, DeliveryKind, Key};
use crate::pages::{Pages, PagesBackwards};
use crate::state_machine::{Cluster, Demands, Erasure, Erasures, Involved, Submitters};
use crate::tiles::{self, TileId, Tiles};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::ops::{Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use waybill_storage::archive::Archive;
use waybill_storage::archive::ReadError;
use waybill_types::entry::{Config, Retention};
use waybill_types::merkle::Frontier;
use waybill_types::{
    Block, Certificate, ClusterId, Codec, Digest, Epoch, Header, Height, Leaf, LedgerEntry, LedgerId, Membership,
    NetworkId, Offset, OrgId, Rules, Takeover,
};

/// Reads everything that has been executed. Cheap to clone. Each call sees a consistent state, but the ledger may
/// advance between calls.
#[derive(Clone, derive_more::Debug)]
#[debug("Reader({shared:?})")]
pub struct Reader {
    pub(super) shared: Arc<Shared>,
}

/// State shared between the partition and its readers.
#[derive(derive_more::Debug)]
#[debug("{ledger}")]
pub(super) struct Shared {
    pub archive: Archive,
    pub network: NetworkId,
    pub ledger: LedgerId,
    pub cluster: ClusterId,
    /// The replicas of the first epoch.
    pub membership: Arc<Membership>,
    pub terms: RwLock<Terms>,
    /// This lock is held only briefly, and never while reading the disk or hashing.
    pub overlay: RwLock<Overlay>,
    /// Every rewrite is in a leaf below this index. 0 if there are no rewrites.
    pub rewritten: AtomicU64,
    pub saved: Mutex<SavedBytesCache>,
    pub runs: RecentRuns,
    pub own_erasures: RwLock<Option<OwnErasures>>,
}

/// The ranges of a partition in which this organisation has erased its own copies. It exists only if there are any.
pub(super) struct OwnErasures {
    ranges: Vec<(Offset, Offset)>,
    /// A cache of two lists: the ledger's erasures as last seen, and the same erasures merged with `ranges`.
    combined: (Erasures, Erasures),
}

impl OwnErasures {
    fn new(ranges: Vec<(Offset, Offset)>, of_ledger: Erasures) -> Self {
        let all = of_ledger.with_own(ranges.clone());
        OwnErasures { ranges, combined: (of_ledger, all) }
    }
}

/// The ledger's current state.
impl Reader {
    /// Returns the id of the network that the ledger belongs to.
    pub fn network(&self) -> NetworkId {
        self.shared.network
    }

    /// Returns the id of the ledger that this reader reads.
    pub fn ledger(&self) -> LedgerId {
        self.shared.ledger
    }

    /// The cluster that sequences the ledger.
    pub fn cluster(&self) -> ClusterId {
        self.shared.cluster
    }

    /// The replicas that sequence the next block.
    pub fn membership(&self) -> Arc<Membership> {
        self.shared.terms.read().current().membership.clone()
    }

    /// The replicas that sequenced, or will sequence, the block at this height.
    pub fn membership_at(&self, height: Height) -> Arc<Membership> {
        self.shared.terms.read().at(height).membership.clone()
    }

    /// Every epoch so far.
    pub fn terms(&self) -> Terms {
        self.shared.terms.read().clone()
    }

    /// The rules by which the next block is executed, see [`Partition::rules`](super::Partition::rules).
    pub fn rules(&self) -> Option<Rules> {
        self.config().map(|config| self.shared.terms.read().rules(config.rules))
    }

    /// Returns the offset at which the log ends for consumers: the first quarantined batch or, if there is none, the
    /// log end.
    pub fn high_watermark(&self) -> Offset {
        self.shared.overlay.read().high_watermark()
    }

    /// The offset after the last executed batch.
    pub fn log_end_offset(&self) -> Offset {
        self.shared.overlay.read().next_offset
    }

    /// Whether the log is empty, or all its batches are deleted.
    pub fn is_empty(&self) -> bool {
        let overlay = self.shared.overlay.read();
        overlay.log_start >= overlay.next_offset
    }

    /// The first offset that is not deleted.
    pub fn log_start_offset(&self) -> Offset {
        self.shared.overlay.read().log_start
    }

    /// Returns the erasures on the ledger, together with the ranges in which this organisation has erased [its own
    /// copies](Erasure::is_own).
    pub fn erasures(&self) -> Erasures {
        let of_ledger = self.shared.overlay.read().erasures.clone();
        match &*self.shared.own_erasures.read() {
            None => return of_ledger,
            Some(OwnErasures { combined: (seen, all), .. }) if seen.is_same(&of_ledger) => return all.clone(),
            Some(_) => {}
        }
        let mut own = self.shared.own_erasures.write();
        let ranges = own.take().map(|own| own.ranges).unwrap_or_default();
        own.insert(OwnErasures::new(ranges, of_ledger)).combined.1.clone()
    }

    /// Makes the batches in these ranges count as erased for every `Reader` of this partition. The ledger's state is
    /// unaffected. Ranges are only ever added, so a list that is shorter than the previous one is out of date, and is
    /// ignored.
    pub fn erase_own(&self, ranges: Vec<(Offset, Offset)>) {
        let of_ledger = self.shared.overlay.read().erasures.clone();
        let mut own = self.shared.own_erasures.write();
        if ranges.len() > own.as_ref().map_or(0, |own| own.ranges.len()) {
            *own = Some(OwnErasures::new(ranges, of_ledger));
        }
    }

    /// Whether an entry is a batch that is not deleted, dropped or erased as a whole.
    pub fn is_live(&self, entry: &BatchEntry) -> bool {
        !entry.is_marker()
            && !entry.is_discarded()
            && entry.last_offset() >= self.log_start_offset()
            && !self.erasures().touch(entry.base_offset, entry.last_offset())
    }

    /// Returns the time of the block that recorded an erasure, and the reason that was given for it.
    pub fn reason_of(&self, erasure: &Erasure) -> Result<(u64, String), ReadError> {
        let row = self.row(erasure.height)?.ok_or(ReadError::Corrupt("the block of an erasure"))?;
        let entries = row.body()?.envelopes.into_iter().flat_map(|envelope| envelope.entries);
        let reason = entries.into_iter().find_map(|entry| match entry {
            LedgerEntry::Erase(erase)
                if (erase.first, erase.last, erase.records_only)
                    == (erasure.first, erasure.last, erasure.sender.is_some()) =>
            {
                Some(erase.reason)
            }
            _ => None,
        });
        Ok((row.block.header.time_ms, reason.ok_or(ReadError::Corrupt("the block of an erasure"))?))
    }

    /// Returns the height of the last executed block, or 0 before the first.
    pub fn executed_height(&self) -> Height {
        self.shared.overlay.read().height
    }

    /// How many leaves the Merkle tree has.
    pub fn tree_size(&self) -> u64 {
        self.shared.overlay.read().tree_size
    }

    /// The configuration in force; none before the first block.
    pub fn config(&self) -> Option<Arc<Config>> {
        self.shared.overlay.read().config.clone()
    }

    /// The nodes that may submit ledger entries, or could earlier; none before the first block.
    pub fn submitters(&self) -> Arc<Submitters> {
        self.shared.overlay.read().submitters.clone()
    }

    /// The organisations that have sent batches, or could read earlier.
    pub fn involved(&self) -> Arc<Involved> {
        self.shared.overlay.read().involved.clone()
    }

    /// The newest certificate.
    pub fn latest_certificate(&self) -> Option<Arc<Certificate>> {
        self.shared.overlay.read().latest_certificate.clone()
    }

    /// The approximate number of bytes in memory that wait to be flushed.
    pub fn overlay_bytes(&self) -> usize {
        self.shared.overlay.read().bytes()
    }
}

/// Batches.
impl Reader {
    /// The batch that contains `offset`, or else the next one. `None` at or beyond the end of the log.
    pub fn entry_at(&self, offset: Offset) -> Result<Option<Arc<BatchEntry>>, ReadError> {
        let sent = self.timed_entry_at(offset)?.map(|timed| timed.entry);
        Ok(self.as_of_now(sent.into_iter().collect())?.pop())
    }

    /// Walks the batches within these offsets. Deleted batches are included for as long as the ledger has their blocks.
    pub fn pages(&self, offsets: impl RangeBounds<Offset>) -> Pages<'_> {
        Pages::new(offsets, |from, count| self.entries(from, count))
    }

    /// Walks the batches within these offsets that are not deleted. The log start may advance during a long walk, so it
    /// is looked up again for each page.
    pub fn retained_pages(&self, offsets: impl RangeBounds<Offset>) -> Pages<'_> {
        Pages::new(offsets, |from, count| self.entries(from.max(self.log_start_offset()), count))
    }

    /// Like [`pages`](Self::pages), but from the newest batch to the oldest.
    pub fn pages_backwards(&self, offsets: Range<Offset>) -> PagesBackwards<'_> {
        PagesBackwards::new(offsets, |window| self.pages(window).next_page())
    }

    /// Walks backwards over the batches that begin before `end` and are not deleted. The log start is looked up again
    /// for each page.
    pub fn retained_pages_before(&self, end: Offset) -> PagesBackwards<'_> {
        PagesBackwards::new(0..end, |window| {
            self.pages(window.start.max(self.log_start_offset())..window.end).next_page()
        })
    }

    /// Walks the batches as they were appended, which saves looking up their rewrites and their transactions' endings.
    pub(super) fn pages_as_sent(&self, offsets: impl RangeBounds<Offset>) -> Pages<'static> {
        let reader = self.clone();
        Pages::new(offsets, move |from, count| reader.entries_as_sent(from, count))
    }

    /// Returns at most `max_entries` batches in order, beginning with the batch that contains `from_offset`. Batches
    /// that a cut has removed are left out.
    pub(crate) fn entries(&self, from_offset: Offset, max_entries: usize) -> Result<Vec<Arc<BatchEntry>>, ReadError> {
        self.as_of_now(self.entries_as_sent(from_offset, max_entries)?)
    }

    pub(super) fn as_of_now(&self, sent: Vec<Arc<BatchEntry>>) -> Result<Vec<Arc<BatchEntry>>, ReadError> {
        self.with_files(self.with_quarantine(self.with_endings(self.with_current_payloads(sent)?)?)?)
    }

    /// Entries as they were appended: without rewrites, and without the endings of transactions.
    fn entries_as_sent(&self, from_offset: Offset, max_entries: usize) -> Result<Vec<Arc<BatchEntry>>, ReadError> {
        let mut entries: Vec<Arc<BatchEntry>> = Vec::new();
        let mut at = from_offset.max(0);
        while entries.len() < max_entries {
            let wanted = max_entries - entries.len();
            let before = entries.len();
            {
                let overlay = self.shared.overlay.read();
                if at >= overlay.next_offset {
                    break;
                }
                if let Some(place) = overlay.place_of(at) {
                    entries.extend(overlay.entries.range(place..).take(wanted).map(|timed| timed.entry.clone()));
                    break;
                }
            }
            // The offset was flushed. There is no gap between archive and memory: anything
            // flushed in the meantime is found in the next iteration.
            self.stored_entries(at, wanted, &mut entries)?;
            let skipped_to = self.shared.overlay.read().skipped().next_offset;
            match entries.last() {
                Some(last) if entries.len() > before => at = last.last_offset() + 1,
                _ if at < skipped_to => at = skipped_to,
                _ => break,
            }
        }
        Ok(entries)
    }

    /// The first batch with a timestamp of at least `timestamp_ms`, as consumers see its timestamps; none if all are
    /// older.
    pub fn entry_for_timestamp(&self, timestamp_ms: i64) -> Result<Option<Arc<BatchEntry>>, ReadError> {
        let sent = self.first_entry(|timed| timed.so_far.max_timestamp_ms >= timestamp_ms)?;
        Ok(self.as_of_now(sent.into_iter().collect())?.pop())
    }

    /// Returns how many offsets and bytes were sequenced at or after this ledger time. Deleted batches do not count.
    pub fn sent_since(&self, time_ms: u64) -> Result<(u64, u64), ReadError> {
        let Some(first) = self.first_entry(|timed| timed.entry.time_ms >= time_ms)? else { return Ok((0, 0)) };
        Ok((self.log_end_offset().abs_diff(first.base_offset), self.bytes_sent_from(first.base_offset)?))
    }

    /// The total size of the payloads that are not deleted.
    pub fn log_bytes(&self) -> Result<u64, ReadError> {
        Ok(self.bytes_sent_from(self.log_start_offset())?.saturating_sub(self.saved_bytes()?))
    }

    /// The total size of the batches from an offset on, as originally sent.
    pub fn bytes_sent_from(&self, offset: Offset) -> Result<u64, ReadError> {
        // The first batch counts in full, even if the offset lies in the middle of it.
        let Some(first) = self.timed_entry_at(offset)? else { return Ok(0) };
        let before = first.so_far.bytes.saturating_sub(first.entry.send.size_bytes.into());
        Ok(self.shared.overlay.read().totals.bytes.saturating_sub(before))
    }

    /// The log start that this retention calls for: everything before it is too old or exceeds the size limit. Kafka
    /// deletes whole segments; this treats each batch as a segment.
    pub fn log_start_by(&self, retention: Retention, now_ms: u64) -> Result<Offset, ReadError> {
        let Some(kept) = retention.bytes.filter(|_| self.is_rewritten()) else {
            return self.tail_start(retention, now_ms);
        };
        Ok(self
            .tail_start(Retention { bytes: None, ..retention }, now_ms)?
            .max(self.last_bytes(kept)?.min(self.high_watermark())))
    }

    /// Like [`log_start_by`](Self::log_start_by), using the sizes of the batches as originally sent.
    pub fn tail_start(&self, retention: Retention, now_ms: u64) -> Result<Offset, ReadError> {
        let (log_start, end, bytes) = {
            let overlay = self.shared.overlay.read();
            (overlay.log_start, overlay.next_offset, overlay.totals.bytes)
        };
        let begin = |entry: Option<Arc<BatchEntry>>| entry.map_or(end, |entry| entry.base_offset);
        let by_time = match retention.time_ms {
            Some(kept_ms) => {
                let oldest_ms = i64::try_from(now_ms.saturating_sub(kept_ms)).unwrap_or(i64::MAX);
                self.first_without_time(oldest_ms, begin(self.entry_for_timestamp(oldest_ms)?))?
            }
            None => log_start,
        };
        let by_bytes = match retention.bytes.and_then(|kept| bytes.checked_sub(kept)) {
            // The first batch whose deletion would remove more than the excess.
            Some(excess) => begin(self.first_entry(|timed| timed.so_far.bytes > excess)?),
            None => log_start,
        };
        Ok(by_time.max(by_bytes).min(self.high_watermark()).max(log_start))
    }

    /// Returns the offset of the first batch before `end` that has no record timestamps and was sequenced at
    /// `oldest_ms` or later. Returns `end` if there is no such batch. Retention dates these records by their block, as
    /// Kafka dates them by their segment's last modification.
    fn first_without_time(&self, oldest_ms: i64, end: Offset) -> Result<Offset, ReadError> {
        let young = self.first_entry(|timed| timed.entry.time_ms >= oldest_ms.unsigned_abs())?;
        let start = young.map_or(end, |entry| entry.base_offset);
        for page in self.pages_as_sent(start..end) {
            if let Some(found) = page?.iter().find(|entry| entry.lacks_timestamps()) {
                return Ok(found.base_offset);
            }
        }
        Ok(end)
    }

    /// The offset up to which any node may delete at the given ledger time, if it is beyond the log start.
    pub fn log_start_due(&self, now_ms: u64) -> Option<Offset> {
        let overlay = self.shared.overlay.read();
        let due = overlay.marks.due(overlay.config.as_ref()?.retention?, now_ms)?.min(overlay.high_watermark());
        (due > overlay.log_start).then_some(due)
    }

    /// Binary search for the first undeleted batch that satisfies `holds`, which must then hold for all later batches
    /// too.
    fn first_entry(&self, holds: impl Fn(&TimedEntry) -> bool) -> Result<Option<Arc<BatchEntry>>, ReadError> {
        let (mut low, mut high) = {
            let overlay = self.shared.overlay.read();
            (overlay.log_start.max(0), overlay.next_offset)
        };
        if low >= high || !self.timed_entry_at(high - 1)?.is_some_and(|last| holds(&last)) {
            return Ok(None);
        }
        let mut found = None;
        while low < high {
            let Some(timed) = self.timed_entry_at(low + (high - low) / 2)? else { break };
            if holds(&timed) {
                high = timed.entry.base_offset;
                found = Some(timed.entry);
            } else {
                low = timed.entry.last_offset() + 1;
            }
        }
        Ok(found)
    }

    /// The largest timestamp of all batches, as consumers see them; none before the first batch.
    pub fn max_timestamp_ms(&self) -> Option<i64> {
        let overlay = self.shared.overlay.read();
        (overlay.next_offset > 0).then_some(overlay.totals.max_timestamp_ms)
    }

    fn timed_entry_at(&self, offset: Offset) -> Result<Option<TimedEntry>, ReadError> {
        let offset = offset.max(0);
        {
            let overlay = self.shared.overlay.read();
            if offset >= overlay.next_offset {
                return Ok(None);
            }
            if let Some(place) = overlay.place_of(offset) {
                return Ok(overlay.entries.get(place).cloned());
            }
        }
        let row = self.stored_run(offset)?;
        Ok(row.and_then(|run| run.iter().find(|timed| timed.entry.last_offset() >= offset).cloned()))
    }

    /// Returns the archived run of batches that starts at `offset` or, failing that, the last run that starts before
    /// it.
    fn stored_run(&self, offset: Offset) -> Result<Option<Run>, ReadError> {
        if let Some(run) = self.recent_run(offset) {
            return Ok(Some(run));
        }
        let first = Key::Entries(self.shared.ledger, 0).encode();
        let last = Key::Entries(self.shared.ledger, offset).encode();
        let row = self.shared.archive.range(first..=last).next_back().transpose()?;
        row.map(|(key, row)| Ok(self.shared.runs.keep(self.parse_run(&key, &row)?))).transpose()
    }

    /// Returns the cached run that contains `offset`. The cache is not used before the log start, where rows may have
    /// been cut since they were cached.
    fn recent_run(&self, offset: Offset) -> Option<Run> {
        self.shared.runs.with(offset).filter(|_| offset >= self.log_start_offset())
    }

    /// Appends up to `wanted` archived batches to `entries`, starting at `from`. Appends at least one if the archive
    /// has any.
    fn stored_entries(&self, from: Offset, wanted: usize, entries: &mut Vec<Arc<BatchEntry>>) -> Result<(), ReadError> {
        /// How many runs are read ahead for a caller that reads sequentially. Searching the archive costs more than
        /// decoding a run.
        const RUNS_AHEAD: usize = 4;
        let full = entries.len() + wanted;
        let mut add = |run: &Run| {
            let later = run.iter().map(|timed| &timed.entry).filter(|entry| entry.last_offset() >= from);
            entries.extend(later.take(full - entries.len()).cloned());
            entries.len() == full
        };
        if let Some(run) = self.recent_run(from) {
            add(&run);
            return Ok(());
        }
        let mut next = from;
        let mut is_full = false;
        let mut ahead = 0;
        if self.recent_run(from - 1).is_some_and(|run| run.last().is_some_and(|last| last.entry.last_offset() < from)) {
            ahead = RUNS_AHEAD;
        } else if let Some(run) = self.stored_run(from)? {
            next = run.last().map_or(from, |timed| timed.entry.base_offset + 1);
            is_full = add(&run);
        }
        let [start, end] = [next, Offset::MAX].map(|offset| Key::Entries(self.shared.ledger, offset).encode());
        let mut rows = self.shared.archive.range(start..=end);
        while (!is_full || ahead > 0)
            && let Some(row) = rows.next()
        {
            let (key, row) = row?;
            is_full = add(&self.shared.runs.keep(self.parse_run(&key, &row)?));
            ahead = ahead.saturating_sub(1);
        }
        Ok(())
    }

    fn parse_run(&self, key: &[u8], row: &[u8]) -> Result<Vec<TimedEntry>, ReadError> {
        let first = keys::trailing_number(key).and_then(|number| Offset::try_from(number).ok());
        let first = first.ok_or(ReadError::Corrupt("the key of a run of batches"))?;
        let row = Bytes::copy_from_slice(row);
        row_entries(self.shared.ledger, first, &row).map_err(|_| ReadError::Corrupt("a run of batches"))
    }
}

/// Blocks, leaves and their proofs.
impl Reader {
    /// The header of a block.
    pub fn header(&self, height: Height) -> Result<Option<Header>, ReadError> {
        Ok(self.row(height)?.map(|row| row.block.header.clone()))
    }

    /// A block in the form that other nodes can verify.
    pub fn block(&self, height: Height) -> Result<Option<Block>, ReadError> {
        Ok(self.row(height)?.map(|row| row.block.clone()))
    }

    /// Blocks from `first` up to at most `last`, stopping before their bodies and outcomes exceed `max_bytes`. Returns
    /// at least one if `first` exists.
    pub fn blocks(&self, first: Height, last: Height, max_bytes: usize) -> Result<Vec<Block>, ReadError> {
        let mut blocks = Vec::new();
        let mut bytes = 0usize;
        for height in first..=last {
            let Some(block) = self.block(height)? else { break };
            bytes += block.body.len() + block.outcomes.len() * size_of::<waybill_types::Outcome>();
            if bytes > max_bytes && !blocks.is_empty() {
                break;
            }
            blocks.push(block);
        }
        Ok(blocks)
    }

    /// The leaves of a block, in order; the first has index `header.tree_size - leaves.len()`.
    pub fn leaves(&self, height: Height) -> Result<Option<Vec<Leaf>>, ReadError> {
        self.row(height)?.map(|row| row.leaves()).transpose()
    }

    /// A leaf of the Merkle tree.
    pub fn leaf(&self, index: u64) -> Result<Option<Leaf>, ReadError> {
        Ok(self.signed_leaf(index)?.map(|signed| signed.leaf))
    }

    /// A leaf with its origin's signature.
    pub fn signed_leaf(&self, index: u64) -> Result<Option<SignedLeaf>, ReadError> {
        let Some(row) = self.row_of_leaf(index)? else { return Ok(None) };
        Ok(Some(row.signed_leaf(index)?.ok_or(ReadError::Corrupt("a block's outcomes"))?))
    }

    /// Returns the height of the block that contains this leaf.
    pub fn height_of_leaf(&self, index: u64) -> Result<Option<Height>, ReadError> {
        Ok(self.row_of_leaf(index)?.map(|row| row.block.header.height))
    }

    /// The path from a leaf to the root of the tree of the first `tree_size` leaves, for
    /// [`verify_inclusion`](waybill_types::merkle::verify_inclusion); none if there is no such leaf or tree.
    pub fn inclusion(&self, leaf_index: u64, tree_size: u64) -> Result<Option<Vec<Digest>>, ReadError> {
        if tree_size > self.tree_size() {
            return Ok(None);
        }
        tiles::inclusion_path(self, leaf_index, tree_size)
    }

    /// The first certificate of this height or above.
    pub fn certificate_covering(&self, height: Height) -> Result<Option<Arc<Certificate>>, ReadError> {
        // Read memory first, because certificates move from there to the archive. But prefer an archived one, which is
        // older.
        let recent = {
            let overlay = self.shared.overlay.read();
            let covering = |certificate: &&Arc<Certificate>| certificate.checkpoint.height >= height;
            overlay.certificates.iter().find(covering).cloned()
        };
        if recent.as_ref().is_some_and(|recent| recent.checkpoint.height == height) {
            return Ok(recent);
        }
        let start = Key::Certificate(self.shared.ledger, height).encode();
        let end = Key::Certificate(self.shared.ledger, Height::MAX).encode();
        match self.shared.archive.range(start..=end).next().transpose()? {
            Some((_, row)) => Ok(Some(Arc::new(parse_certificate(&row)?))),
            None => Ok(recent),
        }
    }

    /// The certificate of an epoch's last height, signed by that epoch's replicas. `None` if the epoch has not ended or
    /// its end is not certified yet. It tells a replica that is still in that epoch where it ended.
    pub fn last_of_epoch(&self, epoch: Epoch) -> Result<Option<Arc<Certificate>>, ReadError> {
        let Some(last) = self.shared.terms.read().last_of(epoch) else { return Ok(None) };
        let certificate = self.certificate_covering(last)?;
        Ok(certificate.filter(|certificate| certificate.checkpoint.height == last))
    }

    /// The leaf that started an epoch: the deciding vote in the last block of the previous epoch, or a takeover in one
    /// of the next blocks. `None` for the first epoch, or one that has not started.
    pub fn leaf_of_epoch(&self, epoch: Epoch) -> Result<Option<u64>, ReadError> {
        let base = self.shared.terms.read().of(epoch).map(|term| term.base).filter(|base| *base > 0);
        let begins_it = |leaf: &Leaf| Term::begun_by(leaf).is_some_and(|term| term.membership.epoch == epoch);
        for height in base.into_iter().flat_map(|base| base..) {
            let Some(row) = self.row(height)? else { break };
            if let Some(place) = row.leaves()?.iter().position(begins_it) {
                return Ok(Some(row.first_leaf() + place as u64));
            }
        }
        Ok(None)
    }

    /// Returns `offset` unchanged or, if takeovers have skipped it, the first offset after their gaps.
    pub fn after_gaps(&self, mut offset: Offset) -> Result<Offset, ReadError> {
        // Only a takeover leaves a gap, and it begins a new epoch.
        if self.membership().epoch == 0 {
            return Ok(offset);
        }
        for page in self.pages(offset..).page_size(1) {
            let Some(gap) = page?.pop().filter(|entry| entry.is_gap() && entry.base_offset <= offset) else { break };
            offset = gap.last_offset() + 1;
        }
        Ok(offset)
    }

    /// The ledger's takeovers, oldest first, each with the time of its block.
    pub fn takeovers(&self) -> impl DoubleEndedIterator<Item = Result<(u64, Takeover), ReadError>> {
        let terms = self.terms();
        let alone = terms.later().iter().filter(|term| term.membership.size() == 1);
        let epochs: Vec<_> = alone.map(|term| term.membership.epoch).collect();
        let takeover = |epoch| {
            let leaf = self.leaf_of_epoch(epoch)?.map(|index| self.leaf(index)).transpose()?.flatten();
            Ok(leaf.and_then(|leaf| Some((leaf.time_ms, crate::epochs::taken_over(&leaf)?.clone()))))
        };
        epochs.into_iter().map(takeover).filter_map(Result::transpose)
    }

    /// Counts the offsets at or after `offset` that takeovers have skipped.
    pub fn skipped_from(&self, offset: Offset) -> Result<u64, ReadError> {
        let mut skipped = 0;
        for takeover in self.takeovers().rev() {
            let (first, last) = takeover?.1.gap().into_inner();
            if last < offset {
                break;
            }
            skipped += (last + 1).abs_diff(first.max(offset));
        }
        Ok(skipped)
    }

    /// The first certificate whose tree has this leaf.
    pub fn certificate_covering_leaf(&self, leaf_index: u64) -> Result<Option<Arc<Certificate>>, ReadError> {
        match self.height_of_leaf(leaf_index)? {
            Some(height) => self.certificate_covering(height),
            None => Ok(None),
        }
    }

    fn row(&self, height: Height) -> Result<Option<Arc<BlockRow>>, ReadError> {
        // Ignore blocks that the global ledger has stored but this partition has not executed.
        if height > self.executed_height() || height <= self.skipped_height() {
            return Ok(None);
        }
        if let Some(row) = self.shared.overlay.read().block(height).cloned() {
            return Ok(Some(row));
        }
        let row = self.shared.archive.get(Key::Block(self.shared.ledger, height).encode())?;
        row.map(|row| Ok(Arc::new(parse_block(&row)?))).transpose()
    }

    fn row_of_leaf(&self, leaf_index: u64) -> Result<Option<Arc<BlockRow>>, ReadError> {
        {
            let overlay = self.shared.overlay.read();
            if leaf_index >= overlay.tree_size {
                return Ok(None);
            }
            if let Some(block) = overlay.block_of_leaf(leaf_index) {
                return Ok(Some(block.clone()));
            }
        }
        let first = Key::BlockOfLeaf(self.shared.ledger, 0).encode();
        let last = Key::BlockOfLeaf(self.shared.ledger, leaf_index).encode();
        let Some((_, height)) = self.shared.archive.range(first..=last).next_back().transpose()? else {
            return Ok(None);
        };
        let height = keys::trailing_number(&height).ok_or(ReadError::Corrupt("the height of a leaf"))?;
        self.row(height)
    }
}

/// Deliveries. Each method returns, per organisation, the first leaf that proves one.
impl Reader {
    /// The organisations to which the sender reports having served the batch at `offset`
    /// ([`Retrieve`](waybill_types::entry::Retrieve)). Reports by anyone other than its sender are ignored.
    pub fn retrieves(&self, offset: Offset) -> Result<BTreeMap<OrgId, u64>, ReadError> {
        match self.entry_at(offset)?.filter(|entry| entry.base_offset <= offset) {
            Some(entry) => self.delivered(DeliveryKind::Retrieved, Some(&entry.sender), offset),
            None => Ok(BTreeMap::new()),
        }
    }

    /// The organisations that have verified and stored the batch at `offset`
    /// ([`Receive`](waybill_types::entry::Receive)).
    pub fn receives(&self, offset: Offset) -> Result<BTreeMap<OrgId, u64>, ReadError> {
        self.delivered(DeliveryKind::Received, None, offset)
    }

    /// The organisations with a group that has committed past `offset`
    /// ([`Commit`](waybill_types::entry::Commit)), each with the first such commit.
    pub fn commits(&self, offset: Offset) -> Result<BTreeMap<OrgId, u64>, ReadError> {
        self.delivered(DeliveryKind::Committed, None, offset)
    }

    /// The organisations that have claimed that the batch at `offset` was [not
    /// served](waybill_types::claims::NotServed).
    pub fn claims(&self, offset: Offset) -> Result<BTreeMap<OrgId, u64>, ReadError> {
        self.delivered(DeliveryKind::NotServed, None, offset)
    }

    /// The organisations that have refused the batch that begins at `offset`, because it fails the contract's `check`.
    pub fn failed_checks(&self, offset: Offset) -> Result<BTreeMap<OrgId, u64>, ReadError> {
        self.delivered(DeliveryKind::FailedCheck, None, offset)
    }

    /// The readers' demands for batches.
    pub fn demands(&self) -> Demands {
        self.shared.overlay.read().demands.clone()
    }

    fn delivered(
        &self,
        kind: DeliveryKind,
        by: Option<&OrgId>,
        offset: Offset,
    ) -> Result<BTreeMap<OrgId, u64>, ReadError> {
        let mut leaves = BTreeMap::new();
        let end = {
            let overlay = self.shared.overlay.read();
            if !(0..overlay.next_offset).contains(&offset) {
                return Ok(leaves);
            }
            let covers = |delivery: &&super::overlay::Delivery| {
                (delivery.kind, delivery.by.as_ref()) == (kind, by)
                    && (delivery.first..=delivery.last).contains(&offset)
            };
            for found in overlay.deliveries.iter().filter(covers) {
                // These are in leaf order, and the first one counts.
                leaves.entry(found.org.clone()).or_insert(found.leaf_index);
            }
            overlay.next_offset
        };
        // Archived deliveries are older than those in memory, so they take precedence.
        let stored = deliveries::stored(&self.shared.archive, self.shared.ledger, kind, by, offset as u64, end as u64)?;
        leaves.extend(stored.ok_or(ReadError::Corrupt("a delivery"))?);
        Ok(leaves)
    }
}

impl Tiles for Reader {
    type Error = ReadError;

    fn hashes(&self, tile: TileId, places: Range<usize>, out: &mut Vec<Digest>) -> Result<(), ReadError> {
        if let Some(hashes) = self.shared.overlay.read().tiles.get(tile, places.clone()) {
            out.extend_from_slice(hashes);
            return Ok(());
        }
        let row = self.shared.archive.get(Key::Tile(self.shared.ledger, tile.level, tile.index).encode())?;
        let hashes = row.as_deref().and_then(tile_hashes).ok_or(ReadError::Corrupt("a tile"))?;
        out.extend_from_slice(hashes.get(places).ok_or(ReadError::Corrupt("a tile"))?);
        Ok(())
    }

    fn base(&self) -> Frontier {
        self.shared.overlay.read().base.as_ref().map(|base| base.tree.clone()).unwrap_or_default()
    }
}

impl Shared {
    /// The ledger's identity and first replicas.
    pub fn ordered_by(&self) -> Cluster {
        Cluster { network: self.network, id: self.cluster, membership: self.membership.clone() }
    }

    /// The newest certificate in the archive.
    pub fn stored_certificate(&self) -> Result<Option<Arc<Certificate>>, ReadError> {
        let first = Key::Certificate(self.ledger, 0).encode();
        let last = Key::Certificate(self.ledger, Height::MAX).encode();
        let row = self.archive.range(first..=last).next_back().transpose()?;
        row.map(|(_, row)| Ok(Arc::new(parse_certificate(&row)?))).transpose()
    }
}

fn parse_block(row: &[u8]) -> Result<BlockRow, ReadError> {
    BlockRow::from_bytes(&Bytes::copy_from_slice(row)).map_err(|_| ReadError::Corrupt("a block"))
}

fn parse_certificate(row: &[u8]) -> Result<Certificate, ReadError> {
    Certificate::from_bytes(&Bytes::copy_from_slice(row)).map_err(|_| ReadError::Corrupt("a certificate"))
}
