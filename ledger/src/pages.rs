//! Walks a partition's batches a page at a time.
//!
//! [`Pages`] owns the cursor, the page size and the test for the end, so that no caller needs its own. A walk starts at
//! [`Reader::pages`](crate::partition::Reader::pages) for a replica, or at
//! [`GlobalLedger::pages`](crate::global::GlobalLedger::pages) for the global ledger's copy of a partition.
//!
//! [`PagesBackwards`] does the same from the newest batch to the oldest. For a replica, it starts at
//! [`Reader::pages_backwards`](crate::partition::Reader::pages_backwards).

mod backwards;

pub use backwards::PagesBackwards;

use crate::batch_entry::BatchEntry;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use waybill_storage::archive::ReadError;
use waybill_types::Offset;

/// How many batches a page has, unless the caller chooses another size.
pub const PAGE_SIZE: usize = 1024;

/// A batch as one of the ledgers describes it.
pub trait HasOffsets {
    /// The offsets of the batch's records.
    fn offset_range(&self) -> Range<Offset>;
}

impl HasOffsets for Arc<BatchEntry> {
    fn offset_range(&self) -> Range<Offset> {
        self.base_offset..self.last_offset() + 1
    }
}

/// Reads the given number of batches, beginning with the one that contains the given offset or else with the next one.
type ReadPage<'a, T, E> = Box<dyn Fn(Offset, usize) -> Result<Vec<T>, E> + Send + Sync + 'a>;

/// An iterator over the batches that have any offset within a range, in ascending order. No page is empty.
///
/// The first batch may begin before the range, and the last may end after it. Batches that were cut off the ledger are
/// left out. The walk ends at the end of the range, at the end of the log, or after its first error.
///
/// Each page is read when it is asked for, so a walk also sees the batches that are appended meanwhile. A long walk in
/// an async task should yield to the runtime between pages.
#[derive(derive_more::Debug)]
#[debug("Pages({position}..{end})")]
#[must_use = "nothing is read until a page is asked for"]
pub struct Pages<'a, T = Arc<BatchEntry>, E = ReadError> {
    read: ReadPage<'a, T, E>,
    position: Offset,
    end: Offset,
    /// The size of the next page. It doubles with each page until it reaches `size_max`.
    size: usize,
    size_max: usize,
    /// Whether a last batch that extends beyond `end` is left out.
    is_ending_within: bool,
    stop: Option<Stop>,
}

/// Why a walk has ended before the end of its range.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    LogEnded,
    ReadFailed,
}

impl<'a, T: HasOffsets, E> Pages<'a, T, E> {
    /// Starts a walk over a new source of batches. `read` gets an offset and a page size, and returns that many batches
    /// from the one that contains the offset. It may return fewer, but none only at the end of the log.
    pub fn new(
        offsets: impl RangeBounds<Offset>,
        read: impl Fn(Offset, usize) -> Result<Vec<T>, E> + Send + Sync + 'a,
    ) -> Self {
        let first = match offsets.start_bound() {
            Bound::Included(first) => *first,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        // Operators can give negative offsets. A source that chooses a ledger by the offset would choose the wrong one.
        let position = first.max(0);
        let end = match offsets.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => Offset::MAX,
        };
        let read = Box::new(read);
        Pages { read, position, end, size: PAGE_SIZE, size_max: PAGE_SIZE, is_ending_within: false, stop: None }
    }

    /// Reads this many batches at a time instead of [`PAGE_SIZE`].
    pub fn page_size(self, size: usize) -> Self {
        Pages { size, size_max: size, ..self }
    }

    /// Begins with a page of `first` batches, and doubles the size up to `most`. This suits a walk that usually stops
    /// after a few batches.
    pub fn growing(self, first: usize, most: usize) -> Self {
        Pages { size: first.clamp(1, most), size_max: most, ..self }
    }

    /// Leaves out a last batch that extends beyond the range. A deletion needs this, since such a batch stays whole.
    pub fn ending_within(self) -> Self {
        Pages { is_ending_within: true, ..self }
    }

    /// Reads the next page, which is empty if the walk has ended. A caller that wants only a bounded number of batches
    /// calls this once.
    pub fn next_page(&mut self) -> Result<Vec<T>, E> {
        if self.is_finished() {
            return Ok(Vec::new());
        }
        // Every batch has at least one offset, so a short range needs only a short read.
        let offsets_left = usize::try_from(self.end.abs_diff(self.position)).unwrap_or(usize::MAX);
        let read = (self.read)(self.position, self.size.min(offsets_left));
        let mut page = read.inspect_err(|_| self.stop = Some(Stop::ReadFailed))?;
        let Some(last) = page.last() else {
            self.stop = Some(Stop::LogEnded);
            return Ok(page);
        };
        debug_assert!(last.offset_range().end > self.position, "a page must move the walk forward");
        self.size = self.size_max.min(self.size.saturating_mul(2));

        let within = page.partition_point(|batch| self.includes(batch));
        if within < page.len() {
            page.truncate(within);
            self.position = self.end;
        }
        if let Some(last) = page.last() {
            self.skip_to(last.offset_range().end);
        }
        Ok(page)
    }

    /// The offset at which the next page begins. It never passes the end of the log unless the caller moves it there,
    /// so a later walk that starts here misses no batch.
    pub fn position(&self) -> Offset {
        self.position
    }

    /// The offset up to which the range has been searched. Unlike [`position`](Self::position), it moves to the end of
    /// the range when the log turns out to have no more batches.
    pub fn searched_until(&self) -> Offset {
        if self.stop == Some(Stop::LogEnded) { self.end.max(self.position) } else { self.position }
    }

    /// Whether no further page will be read.
    pub fn is_finished(&self) -> bool {
        self.stop.is_some() || self.has_reached_end()
    }

    /// Whether the walk has reached the end of its range. It never does if the log ends earlier.
    pub fn has_reached_end(&self) -> bool {
        self.position >= self.end
    }

    /// Makes the next page begin at `offset`. A caller that can use only a part of a page gives the rest back this way.
    pub fn resume_at(&mut self, offset: Offset) {
        self.position = offset;
    }

    /// Passes over the batches that end before `offset`. This never moves the walk backwards.
    pub fn skip_to(&mut self, offset: Offset) {
        self.position = self.position.max(offset);
    }

    fn includes(&self, batch: &T) -> bool {
        let offsets = batch.offset_range();
        if self.is_ending_within { offsets.end <= self.end } else { offsets.start < self.end }
    }
}

impl<T: HasOffsets, E> Iterator for Pages<'_, T, E> {
    type Item = Result<Vec<T>, E>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_page().map(|page| (!page.is_empty()).then_some(page)).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl HasOffsets for Range<Offset> {
        fn offset_range(&self) -> Range<Offset> {
            self.clone()
        }
    }

    type TestPages = Pages<'static, Range<Offset>, &'static str>;

    /// Walks a log whose offsets before 10 are cut off, and which has ten batches of two records from there on.
    fn walk(offsets: impl RangeBounds<Offset>) -> TestPages {
        Pages::new(offsets, |from, count| {
            let batches = (10..30).step_by(2).map(|first| first..first + 2);
            Ok(batches.filter(|batch| batch.end > from).take(count).collect())
        })
    }

    /// The first offset of each batch, page by page.
    fn first_offsets(pages: &mut TestPages) -> Vec<Vec<Offset>> {
        pages.map(|page| page.unwrap().iter().map(|batch| batch.start).collect()).collect()
    }

    #[test]
    fn a_walk_yields_each_batch_that_overlaps_its_range_once() {
        for (mut pages, expected, position) in [
            (walk(11..17).page_size(3), vec![vec![10, 12, 14], vec![16]], 18),
            (walk(11..17).ending_within(), vec![vec![10, 12, 14]], 17),
            (walk(12..=14), vec![vec![12, 14]], 16),
            (walk(13..13), vec![], 13),
            (walk(0..5), vec![], 5),
            (walk(..14), vec![vec![10, 12]], 14),
            (walk(26..=Offset::MAX), vec![vec![26, 28]], 30),
            (walk(..).growing(1, 4), vec![vec![10], vec![12, 14], vec![16, 18, 20, 22], vec![24, 26, 28]], 30),
        ] {
            let name = format!("{pages:?}");
            assert_eq!(first_offsets(&mut pages), expected, "{name}");
            assert_eq!(pages.position(), position, "{name}");
            assert!(pages.is_finished(), "{name}");
        }
    }

    #[test]
    fn a_log_that_ends_early_is_told_apart_from_a_range_that_is_complete() {
        let mut pages = walk(28..40);
        assert_eq!(first_offsets(&mut pages), [[28]]);
        assert!(!pages.has_reached_end());
        assert_eq!(pages.position(), 30);
        assert_eq!(pages.searched_until(), 40);
    }

    #[test]
    fn a_caller_can_give_batches_back_and_skip_others() {
        let mut pages = walk(10..16);
        assert_eq!(pages.next_page().unwrap().len(), 3);
        pages.resume_at(12);
        pages.skip_to(14);
        pages.skip_to(10);
        assert_eq!(first_offsets(&mut pages), [[14]]);
    }

    #[test]
    fn a_walk_from_a_negative_offset_begins_to_read_at_offset_0() {
        let mut pages: TestPages = Pages::new(-5..1, |from, _| Ok(std::iter::once(from..from + 1).collect()));
        assert_eq!(first_offsets(&mut pages), [[0]]);
    }

    #[test]
    fn a_failed_read_is_reported_once_and_does_not_count_as_searched() {
        let mut pages: TestPages = Pages::new(5..9, |_, _| Err("unreadable"));
        assert_eq!(pages.next(), Some(Err("unreadable")));
        assert_eq!(pages.next(), None);
        assert_eq!(pages.searched_until(), 5);
    }
}
