//! Remembers how far a partition's batches have our roots, and which batches are to be tried again.

use super::due::Due;
use super::signing::Signed;
use metrics::{counter, gauge};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::store::{Notes, StoreError};
use waybill_ledger::partition::{BatchEntry, Reader};
use waybill_tasks::Backoff;
use waybill_types::{Epoch, Height, LedgerId, Offset, codec_struct};

/// The first and the longest pause before a missed batch is tried again.
const RETRY_PAUSE_FIRST: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(600);
/// How many missed batches a partition remembers. Beyond that, the oldest are given up.
const MISSED_MAX: usize = 4096;
/// How many of our last entries are remembered. They reach the global ledger's index only with their certificate.
const RECENT_MAX: usize = 256;
/// A node that does not look after the partition stays at least this far behind. If it takes over, it reads those
/// blocks, and signs for what the other node had not reached.
const STANDBY_LAG: Duration = Duration::from_secs(300);
/// The saved cursor may be this many blocks behind. A saved note causes a later sync, whereas reading a block again
/// after a restart only finds that its batches are signed for.
const UNSAVED_BLOCKS_MAX: Height = 63;

/// One partition's progress.
pub(super) struct Cursor {
    /// The last block whose batches are signed for or missed.
    height: Height,
    /// The ledger's epoch when that block was read.
    epoch: Epoch,
    /// The batches of which we had no readable copy, by their first offsets.
    missed: BTreeMap<Offset, Retry>,
    /// The first offset, last offset and revision of our last entries.
    recent: VecDeque<(Offset, Offset, u32)>,
    /// While another node looks after the partition: a height, and when it was the newest.
    standby: Option<(Height, Instant)>,
    saved: Note,
    /// This partition's part of the node's backlog, in blocks and in missed batches.
    reported: [u64; 2],
}

struct Retry {
    at: Instant,
    backoff: Backoff,
}

/// What outlives the process.
#[derive(Default)]
struct Note {
    height: Height,
    epoch: Epoch,
    missed: Vec<Offset>,
}
codec_struct!(Note { height, epoch, missed });

impl Cursor {
    pub fn load(notes: &Notes, ledger: LedgerId) -> Result<Self, StoreError> {
        let saved: Note = notes.read(ledger)?.unwrap_or_default();
        Ok(Cursor {
            height: saved.height,
            epoch: saved.epoch,
            missed: saved.missed.iter().map(|offset| (*offset, Retry::now())).collect(),
            recent: VecDeque::new(),
            standby: None,
            saved,
            reported: [0; 2],
        })
    }

    pub fn save(&mut self, notes: &Notes, ledger: LedgerId) -> Result<(), StoreError> {
        let note = Note { height: self.height, epoch: self.epoch, missed: self.missed.keys().copied().collect() };
        let is_near = (self.saved.height..=self.saved.height + UNSAVED_BLOCKS_MAX).contains(&note.height);
        // The start of a ledger is the same in every epoch, so a quiet partition needs no note at all.
        let is_of_other_epoch = self.saved.height > 0 && note.epoch != self.saved.epoch;
        if !is_near || is_of_other_epoch || note.missed != self.saved.missed {
            notes.write(ledger, &note)?;
            self.saved = note;
        }
        Ok(())
    }

    pub fn height(&self) -> Height {
        self.height
    }

    /// Moves the cursor to blocks that the replica has. A takeover may have left out blocks that were read already, and
    /// other blocks then have their heights.
    pub fn follow(&mut self, reader: &Reader) {
        let terms = reader.terms();
        if let Some(last) = terms.last_of(self.epoch).filter(|last| *last < self.height) {
            self.height = last;
            self.recent.clear();
            self.standby = None;
        }
        self.epoch = terms.current().membership.epoch;
        self.height = self.height.max(reader.skipped_height());
    }

    /// Passes blocks without signing, because nobody wants roots now.
    pub fn skip_to(&mut self, height: Height) {
        self.height = height;
        self.missed.clear();
        self.report_backlog(0);
    }

    /// Follows the ledger at a distance, while another node looks after it.
    pub fn stand_by(&mut self, executed: Height) {
        let (height, since) = *self.standby.get_or_insert((executed, Instant::now()));
        if since.elapsed() >= STANDBY_LAG {
            self.height = self.height.max(height);
            self.standby = Some((executed, Instant::now()));
        }
    }

    /// The first offsets of the missed batches whose pauses are over.
    pub fn retries(&self) -> Vec<Offset> {
        let now = Instant::now();
        self.missed.iter().filter(|(_, retry)| retry.at <= now).map(|(offset, _)| *offset).collect()
    }

    /// When the next missed batch is to be tried again.
    pub fn next_retry(&self) -> Option<Instant> {
        self.missed.values().map(|retry| retry.at).min()
    }

    /// Whether one of this node's last entries covers this form of a batch.
    pub fn has_just_signed(&self, entry: &BatchEntry, revision: u32) -> bool {
        self.recent.iter().any(|(first, last, of)| (first..=last).contains(&&entry.base_offset) && *of == revision)
    }

    /// Notes the outcome of a round.
    pub fn pass(&mut self, due: &Due, Signed { entries, missed }: Signed) {
        self.height = due.height;
        self.recent.extend(entries.iter().map(|roots| (roots.first, roots.last, roots.revision)));
        self.recent.drain(..self.recent.len().saturating_sub(RECENT_MAX));
        let now = Instant::now();
        let mut earlier: BTreeMap<_, _> = due.retried.iter().filter_map(|it| self.missed.remove_entry(it)).collect();
        for offset in missed {
            let mut retry = earlier.remove(&offset).unwrap_or_else(Retry::now);
            retry.at = now + retry.backoff.whole_pause();
            self.missed.insert(offset, retry);
        }
        while self.missed.len() > MISSED_MAX {
            self.missed.pop_first();
            counter!("waybill_record_roots_total", "result" => "given-up").increment(1);
        }
    }

    /// Updates the node's gauges, which add up all partitions. This node has yet to read the blocks up to
    /// `last_height`.
    pub fn report_backlog(&mut self, last_height: Height) {
        let now = [last_height.saturating_sub(self.height), self.missed.len() as u64];
        self.report(now);
    }

    fn report(&mut self, now: [u64; 2]) {
        let before = std::mem::replace(&mut self.reported, now);
        if now != before {
            gauge!("waybill_record_roots_backlog_blocks").increment(now[0] as f64 - before[0] as f64);
            gauge!("waybill_record_roots_waiting_batches").increment(now[1] as f64 - before[1] as f64);
        }
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.report([0; 2]);
    }
}

impl Retry {
    fn now() -> Self {
        Retry { at: Instant::now(), backoff: Backoff::new(RETRY_PAUSE_FIRST, RETRY_PAUSE_MAX) }
    }
}
