//! Caches the decoded runs of batches that were last read from the archive.
//!
//! A consumer or a partner that is behind asks for each run many times, and would otherwise cause a search and a
//! decoding each time.

use super::rows::TimedEntry;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use waybill_types::Offset;

/// The most runs that are cached, over all ledgers of the process. That many take about 4 MB.
const RUNS_MAX: usize = 128;

/// The batches of one row.
pub(super) type Run = Arc<Vec<TimedEntry>>;

/// The cached runs of all ledgers, newest first. This list owns the runs, so that idle ledgers keep none alive.
static NEWEST: Mutex<VecDeque<Run>> = Mutex::new(VecDeque::new());

/// Weak references to the cached runs that belong to one ledger.
#[derive(Debug, Default)]
pub(super) struct RecentRuns(Mutex<Vec<Weak<Vec<TimedEntry>>>>);

impl RecentRuns {
    /// The run that has this offset.
    pub fn with(&self, offset: Offset) -> Option<Run> {
        let has_it = |run: &Run| {
            let ends = run.first().zip(run.last());
            ends.is_some_and(|(first, last)| (first.entry.base_offset..=last.entry.last_offset()).contains(&offset))
        };
        self.0.lock().iter().rev().filter_map(Weak::upgrade).find(has_it)
    }

    pub fn keep(&self, run: Vec<TimedEntry>) -> Run {
        let run = Arc::new(run);
        let mut ours = self.0.lock();
        let mut newest = NEWEST.lock();
        newest.truncate(RUNS_MAX - 1);
        newest.push_front(run.clone());
        ours.retain(|run| run.strong_count() > 0);
        ours.push(Arc::downgrade(&run));
        run
    }
}
