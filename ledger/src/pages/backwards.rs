//! Walks a partition's batches from the newest to the oldest.

use super::{HasOffsets, PAGE_SIZE};
use crate::batch_entry::BatchEntry;
use std::ops::Range;
use std::sync::Arc;
use waybill_storage::archive::ReadError;
use waybill_types::Offset;

/// Reads the batches that have any of the given offsets, in ascending order.
type ReadWindow<'a, T, E> = Box<dyn Fn(Range<Offset>) -> Result<Vec<T>, E> + Send + Sync + 'a>;

/// An iterator over the batches that have any offset within a range, beginning with the newest page. No page is empty,
/// and the batches within a page are in ascending order.
///
/// Ledgers can only be read forwards, so a page consists of the batches in a window of [`PAGE_SIZE`] offsets. The next
/// window ends where the page's first batch begins. A takeover's gap is therefore passed in one step.
///
/// The newest batch may end after the range, and the oldest may begin before it. The walk ends at the start of the
/// range, at a window without batches, or after its first error. So the range must not extend beyond the log's end.
#[derive(derive_more::Debug)]
#[debug("PagesBackwards({left:?})")]
#[must_use = "nothing is read until a page is asked for"]
pub struct PagesBackwards<'a, T = Arc<BatchEntry>, E = ReadError> {
    read: ReadWindow<'a, T, E>,
    /// The offsets that have not been read yet.
    left: Range<Offset>,
    /// How many offsets a window has.
    window_size: Offset,
}

impl<'a, T: HasOffsets, E> PagesBackwards<'a, T, E> {
    /// Starts a walk over a new source of batches. `read` gets a window of offsets, and returns the batches that have
    /// any of them, in ascending order. It may add the batches that come directly before those.
    ///
    /// If a source answers with a later batch because it has none in the window, the walk ends after that batch.
    pub fn new(offsets: Range<Offset>, read: impl Fn(Range<Offset>) -> Result<Vec<T>, E> + Send + Sync + 'a) -> Self {
        PagesBackwards { read: Box::new(read), left: offsets, window_size: PAGE_SIZE as Offset }
    }

    /// Yields single batches, newest first. Its windows have one offset, so no batch is read before it is needed.
    pub fn batches(self) -> impl Iterator<Item = Result<T, E>> {
        PagesBackwards { window_size: 1, ..self }.flat_map(|page| match page {
            Ok(batches) => batches.into_iter().rev().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })
    }
}

impl<T: HasOffsets, E> Iterator for PagesBackwards<'_, T, E> {
    type Item = Result<Vec<T>, E>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left.is_empty() {
            return None;
        }
        let window = self.left.start.max(self.left.end.saturating_sub(self.window_size))..self.left.end;
        let page = (self.read)(window.clone());
        self.left.end = match page.as_deref() {
            Ok([oldest, ..]) if oldest.offset_range().start < window.end => {
                oldest.offset_range().start.min(window.start)
            }
            _ => self.left.start,
        };
        page.map(|page| (!page.is_empty()).then_some(page)).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP_END: Offset = 2_000_000_000;
    /// The offsets before 10 are cut off, and the third entry is a takeover's gap.
    const LOG: [Range<Offset>; 5] = [10..12, 12..15, 15..GAP_END, GAP_END..GAP_END + 1, GAP_END + 1..GAP_END + 3];

    type TestPages = PagesBackwards<'static, Range<Offset>, &'static str>;

    fn walk(offsets: Range<Offset>) -> TestPages {
        PagesBackwards::new(offsets, |window| {
            Ok(LOG.into_iter().filter(|batch| batch.start < window.end && batch.end > window.start).collect())
        })
    }

    fn first_offsets(pages: TestPages) -> Vec<Offset> {
        pages.batches().map(|batch| batch.unwrap().start).collect()
    }

    #[test]
    fn a_backward_walk_yields_each_batch_that_overlaps_its_range_once() {
        for (offsets, expected) in [
            (0..GAP_END + 3, vec![GAP_END + 1, GAP_END, 15, 12, 10]),
            (12..15, vec![12]),
            (11..13, vec![12, 10]),
            (14..1000, vec![15, 12]),
            (13..13, vec![]),
            (0..10, vec![]),
        ] {
            assert_eq!(first_offsets(walk(offsets.clone())), expected, "{offsets:?}");
        }
    }

    #[test]
    fn a_backward_walk_passes_a_gap_in_one_page() {
        let pages: Vec<_> = walk(0..GAP_END + 3).map(Result::unwrap).collect();
        assert_eq!(pages, [&LOG[2..], &LOG[..2]]);
    }

    #[test]
    fn a_backward_walk_reverses_the_runs_of_a_source_that_reads_more_than_the_window() {
        let runs = PagesBackwards::new(0..GAP_END + 3, |window| {
            Ok(LOG.chunks(3).rfind(|run| run[0].start < window.end).map_or(Vec::new(), Vec::from))
        });
        assert_eq!(first_offsets(runs), [GAP_END + 1, GAP_END, 15, 12, 10]);
    }

    #[test]
    fn a_backward_walk_ends_after_an_error_or_a_batch_beyond_its_window() {
        let failing: TestPages = PagesBackwards::new(0..9, |_| Err("unreadable"));
        assert_eq!(Vec::from_iter(failing.batches()), [Err("unreadable")]);
        assert_eq!(first_offsets(PagesBackwards::new(0..9, |_| Ok(LOG[..1].to_vec()))), [10]);
    }
}
