//! This module walks over one ledger's batches and their evidence.
//!
//! It reads both ahead, because one search in the archive costs as much as reading hundreds of rows.

use super::deliveries::first_evidence;
use super::keys::Track;
use super::{Covered, GlobalLedger, SentBatch, StoreError};
use crate::evidence::Level;
use crate::pages::Pages;
use crate::tuning::Size;
use std::collections::{HashMap, VecDeque};
use waybill_types::{LedgerId, Offset, OrgId};

/// How many batches, and how many ranges of one track, are read at once.
const READ_AHEAD: Size<usize> = Size { real: 256, in_tests: 2 };

/// A position in a ledger, which only moves forward. Evidence that arrives during the walk may be left out.
#[derive(Debug)]
pub struct Walk<'a> {
    global: &'a GlobalLedger,
    ledger: LedgerId,
    pages: Pages<'a, SentBatch, StoreError>,
    /// The batches of the current page that have not been returned yet.
    batches: VecDeque<SentBatch>,
    /// The ranges that have been read ahead for each track, keyed by the fields of its [`Track`].
    tracks: HashMap<(Level, OrgId, Option<OrgId>), Window>,
}

/// Consecutive ranges of a track.
#[derive(Debug, Default)]
struct Window {
    ranges: VecDeque<Covered>,
    /// Whether the track has no ranges after these.
    is_last: bool,
}

impl GlobalLedger {
    /// Starts a walk at the batch that contains `from`, or at the next batch if none does.
    pub fn walk(&self, ledger: LedgerId, from: Offset) -> Walk<'_> {
        let pages = self.sent_pages(ledger, from..).page_size(READ_AHEAD.value());
        Walk { global: self, ledger, pages, batches: VecDeque::new(), tracks: HashMap::new() }
    }
}

impl Walk<'_> {
    /// The ledger that it walks.
    pub fn ledger(&self) -> LedgerId {
        self.ledger
    }

    /// Returns the next batch, or `None` at the ledger's end.
    pub fn next_batch(&mut self) -> Result<Option<SentBatch>, StoreError> {
        if self.batches.is_empty() {
            self.batches = self.pages.next_page()?.into();
        }
        Ok(self.batches.pop_front())
    }

    /// As [`GlobalLedger::covered`], for the batch that was returned last.
    pub fn covered(
        &mut self,
        batch: &SentBatch,
        level: Level,
        org: &OrgId,
        ranges_max: usize,
    ) -> Result<Vec<Covered>, StoreError> {
        first_evidence(level, org, &batch.sender, |track| self.ranges(track, batch, ranges_max))
    }

    fn ranges(&mut self, track: Track<'_>, batch: &SentBatch, ranges_max: usize) -> Result<Vec<Covered>, StoreError> {
        let (first, last) = batch.offsets().into_inner();
        let window = self.tracks.entry((track.level, track.org.clone(), track.by.cloned())).or_default();
        if !window.is_last && window.ranges.back().is_none_or(|range| range.last < last) {
            let wanted = READ_AHEAD.value().max(ranges_max);
            window.ranges = self.global.ranges(self.ledger, track, first..=Offset::MAX, wanted)?.into();
            window.is_last = window.ranges.len() < wanted;
        }
        window.ranges.drain(..window.ranges.partition_point(|range| range.last < first));
        Ok(window.ranges.iter().take_while(|range| range.first <= last).take(ranges_max).cloned().collect())
    }
}
