//! The runs of batches that were last read from the archive, decoded. A consumer or a partner that is behind asks for each many times.

use super::rows::TimedEntry;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use waybill_types::Offset;

/// Over all ledgers of the process. That is about 4 MB.
const RUNS_MAX: usize = 128;

/// The batches of one row.
pub(super) type Run = Arc<Vec<TimedEntry>>;

/// Owns the runs, so that idle ledgers hold none.
static NEWEST: Mutex<VecDeque<Run>> = Mutex::new(VecDeque::new());

/// Those of one ledger.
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
