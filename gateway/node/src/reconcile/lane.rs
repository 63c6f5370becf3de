//! A lane tracks the offsets at which one sender's batches may be missing, and when to try each again.
//!
//! A batch that fails does not hold up the batches behind it, and is never dropped: it stays in a run until it is here
//! or no longer wanted.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::Lack;
use waybill_types::Offset;

/// Beyond this many, runs are joined across the batches between them, which are then read again with each attempt.
const RUNS_MAX: usize = 4096;

/// Why a batch is still in its lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OpenReason {
    /// The batch is so new that its copy may be on the way.
    Arriving,
    /// An attempt is under way beside others.
    Reserved,
    /// The batch is a partner's, and our receipt is not on the ledger yet.
    Unsigned,
    /// The batch is a partner's, and we have signed only for later batches. It becomes due when it is
    /// [resumed](Lane::resume).
    PassedOver,
    /// An attempt has failed.
    Lacking(Lack),
}

impl OpenReason {
    /// The pause after this many attempts that ended the same way.
    fn pause(self, attempts: u32) -> Duration {
        let (first_ms, max_ms) = match self {
            OpenReason::Arriving => (500, 500),
            OpenReason::Reserved | OpenReason::PassedOver => (u32::MAX.into(), u64::MAX),
            OpenReason::Unsigned => (5_000, 30_000),
            OpenReason::Lacking(Lack::Unavailable) => (500, 15_000),
            OpenReason::Lacking(Lack::Refused | Lack::AtPartners | Lack::Outdated | Lack::Lost) => (1_000, 600_000),
        };
        Duration::from_millis((first_ms << attempts.saturating_sub(1).min(16)).min(max_ms))
    }
}

/// Batches that are open for the same reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub offsets: Range<Offset>,
    pub batches: u64,
    pub open: OpenReason,
    /// How many attempts in a row have ended for this reason.
    pub attempts: u32,
    due: Instant,
}

/// The offsets that one attempt looks at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    /// The ranges of offsets, in ascending order.
    pub ranges: Vec<Range<Offset>>,
    pub kind: Kind,
}

/// Which offsets an attempt has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Offsets that no attempt has seen yet.
    Fresh,
    /// Fresh offsets that are set aside, so that later offsets need not wait for this attempt.
    Reserved,
    /// Runs that are due.
    Repeated,
}

/// What an attempt has found.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The offset before which the attempt has seen every batch.
    pub end: Offset,
    /// The batches that stay open, in ascending order, each with the reason. The flag says whether the attempt's
    /// previous batch is in this list too.
    pub open: Vec<(Range<Offset>, OpenReason, bool)>,
}

impl Outcome {
    /// The first offset that stays open for this reason.
    pub fn first(&self, reason: OpenReason) -> Option<Offset> {
        self.open.iter().find(|(_, open, _)| *open == reason).map(|(offsets, ..)| offsets.start)
    }
}

#[derive(Debug, Default)]
pub(super) struct Lane {
    /// The offsets that no attempt has seen yet.
    fresh: Range<Offset>,
    /// The open runs, by their first offsets.
    runs: BTreeMap<Offset, Run>,
    /// Whether the last attempt was at runs. Fresh offsets and runs take turns.
    was_repeated: bool,
}

impl Lane {
    /// Adds fresh offsets, which must come after all earlier ones.
    pub fn extend(&mut self, offsets: Range<Offset>) {
        debug_assert!(
            self.fresh.is_empty() || self.fresh.end <= offsets.end,
            "new offsets must not cut off those that no attempt has seen"
        );
        self.fresh = if self.fresh.is_empty() { offsets } else { self.fresh.start..offsets.end };
    }

    /// Adds batches that were done and have been found missing, in ascending order.
    pub fn reopen(&mut self, failed: Vec<(Range<Offset>, Lack)>, now: Instant) {
        let is_known = |offsets: &Range<Offset>| {
            self.fresh.contains(&offsets.start)
                || self.runs.range(..offsets.end).next_back().is_some_and(|(_, run)| run.offsets.end > offsets.start)
        };
        let mut open = Vec::new();
        let mut end = None;
        for (offsets, lack) in failed.into_iter().filter(|(offsets, _)| !is_known(offsets)) {
            let follows = end.replace(offsets.end) == Some(offsets.start);
            open.push((offsets, OpenReason::Lacking(lack), follows));
        }
        self.note(&Attempt { ranges: Vec::new(), kind: Kind::Repeated }, Outcome { end: 0, open }, now);
    }

    /// The first offset that is not done.
    pub fn start(&self) -> Option<Offset> {
        self.runs.keys().next().copied().into_iter().chain(self.fresh().map(|fresh| fresh.start)).min()
    }

    pub fn fresh(&self) -> Option<Range<Offset>> {
        Some(self.fresh.clone()).filter(|fresh| !fresh.is_empty())
    }

    pub fn runs(&self) -> impl Iterator<Item = &Run> {
        self.runs.values()
    }

    /// Forgets what is deleted.
    pub fn cut(&mut self, log_start: Offset) {
        self.fresh.start = self.fresh.start.max(log_start);
        while self.runs.first_key_value().is_some_and(|(_, run)| run.offsets.end <= log_start) {
            self.runs.pop_first();
        }
    }

    /// Makes every failed run due now.
    pub fn hurry(&mut self, now: Instant) {
        let failed = self.runs.values_mut().filter(|run| matches!(run.open, OpenReason::Lacking(_)));
        failed.for_each(|run| run.due = run.due.min(now));
    }

    /// Postpones the unsigned runs from offset `first` on. Our receipts for them are deferred until `until`, so there
    /// is no need to look for them earlier.
    pub fn defer_unsigned(&mut self, first: Offset, until: Instant) {
        let unsigned = self.runs.range_mut(first..).filter(|(_, run)| run.open == OpenReason::Unsigned);
        unsigned.for_each(|(_, run)| run.due = until + run.open.pause(1));
    }

    /// Makes the runs that begin at these offsets due now.
    pub fn resume(&mut self, starts: &[Offset], now: Instant) {
        for start in starts {
            self.runs.entry(*start).and_modify(|run| run.due = now);
        }
    }

    /// When there is next something to do, if fresh offsets may be looked at from `fresh_at` on.
    pub fn due_at(&self, fresh_at: Instant) -> Option<Instant> {
        self.runs().map(|run| run.due).chain(self.fresh().map(|_| fresh_at)).min()
    }

    /// Returns the next attempt, if one is due. The caller must not take another until this attempt's outcome is
    /// [noted](Self::note).
    pub fn attempt(&mut self, now: Instant, fresh_at: Instant) -> Option<Attempt> {
        debug_assert!(
            self.runs().is_sorted_by(|one, next| one.offsets.end <= next.offsets.start),
            "runs must not overlap"
        );
        debug_assert!(
            self.runs.iter().all(|(first, run)| *first == run.offsets.start),
            "each run must be filed under its first offset"
        );
        let due: Vec<_> = self.runs().filter(|run| run.due <= now).map(|run| run.offsets.clone()).collect();
        let fresh = self.fresh().filter(|_| fresh_at <= now && (self.was_repeated || due.is_empty()));
        self.was_repeated = fresh.is_none();
        let ranges = fresh.map_or(due, |fresh| vec![fresh]);
        let kind = if self.was_repeated { Kind::Repeated } else { Kind::Fresh };
        (!ranges.is_empty()).then_some(Attempt { ranges, kind })
    }

    /// Reserves all fresh offsets for an attempt, which may run beside any other attempt except one of [`Kind::Fresh`].
    pub fn reserve(&mut self, now: Instant) -> Option<Attempt> {
        let offsets = self.fresh()?;
        let open = OpenReason::Reserved;
        self.fresh.start = offsets.end;
        self.runs.insert(
            offsets.start,
            Run { offsets: offsets.clone(), batches: 1, open, attempts: 0, due: now + open.pause(0) },
        );
        Some(Attempt { ranges: vec![offsets], kind: Kind::Reserved })
    }

    pub fn note(&mut self, attempt: &Attempt, Outcome { end, open }: Outcome, now: Instant) {
        debug_assert!(open.is_sorted_by_key(|(offsets, ..)| offsets.start), "the open batches are not ascending");
        debug_assert!(
            attempt.ranges.is_sorted_by(|one, next| one.end <= next.start),
            "an attempt's ranges must ascend without overlap"
        );
        debug_assert!(
            attempt.kind == Kind::Repeated || attempt.ranges.len() == 1,
            "an attempt at fresh offsets must have exactly one range"
        );
        let mut before = Vec::new();
        for range in attempt.ranges.iter().filter(|range| range.start < end) {
            before.extend(self.take(range.start..range.end.min(end)));
        }
        match attempt.kind {
            Kind::Fresh => self.fresh.start = self.fresh.start.max(end),
            Kind::Reserved => {
                let unseen = self.runs.range_mut(attempt.ranges[0].clone());
                unseen.for_each(|(_, run)| (run.open, run.due) = (OpenReason::Arriving, now));
            }
            Kind::Repeated => {}
        }
        let mut last: Option<Offset> = None;
        for (offsets, open, follows) in open {
            let earlier = before.get(before.partition_point(|run| run.offsets.end <= offsets.start));
            let earlier = earlier.filter(|run| run.offsets.start < offsets.end && run.open == open);
            let attempts = earlier.map_or(1, |run| run.attempts + 1);
            let is_full = self.runs.len() >= RUNS_MAX;
            // Never join batches across a run that the attempt has not looked at.
            let adjacent = self.runs.range_mut(..offsets.start).next_back().filter(|(first, _)| Some(**first) == last);
            match adjacent {
                Some((_, run)) if run.open == open && (follows || is_full) => {
                    run.offsets.end = offsets.end;
                    run.batches += 1;
                }
                _ => {
                    last = Some(offsets.start);
                    self.runs.insert(
                        offsets.start,
                        Run { offsets, batches: 1, open, attempts, due: now + open.pause(attempts) },
                    );
                }
            }
        }
    }

    /// Takes these offsets out of the runs, and returns the runs that had some.
    fn take(&mut self, offsets: Range<Offset>) -> Vec<Run> {
        let overlapping = self.runs.range(..offsets.end).rev().take_while(|(_, run)| run.offsets.end > offsets.start);
        let mut taken: Vec<_> = overlapping.map(|(_, run)| run.clone()).collect();
        taken.reverse();
        for run in &taken {
            self.runs.remove(&run.offsets.start);
            let rests = [run.offsets.start..offsets.start, offsets.end..run.offsets.end];
            for rest in rests.into_iter().filter(|rest| !rest.is_empty()) {
                // An estimate, until the next attempt counts them.
                let share = (rest.end - rest.start) as f64 / (run.offsets.end - run.offsets.start) as f64;
                let batches = (run.batches as f64 * share).ceil() as u64;
                self.runs.insert(rest.start, Run { offsets: rest, batches, ..run.clone() });
            }
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const LOST: OpenReason = OpenReason::Lacking(Lack::Lost);

    /// Runs an attempt that sees up to `page` batches of one offset each. Returns those that are done.
    fn run(lane: &mut Lane, now: Instant, page: usize, fails: impl Fn(Offset) -> bool) -> Option<Vec<Offset>> {
        let attempt = lane.attempt(now, now)?;
        let seen: Vec<_> = attempt.ranges.iter().cloned().flatten().take(page).collect();
        let failed = seen.iter().enumerate().filter(|(_, offset)| fails(**offset));
        let open = failed.map(|(at, offset)| (*offset..offset + 1, LOST, at > 0 && fails(seen[at - 1]))).collect();
        lane.note(&attempt, Outcome { end: seen[seen.len() - 1] + 1, open }, now);
        Some(seen.into_iter().filter(|offset| !fails(*offset)).collect())
    }

    #[test]
    fn what_fails_is_passed_counted_and_tried_again_ever_more_rarely() {
        let mut lane = Lane::default();
        let now = Instant::now();
        lane.extend(5..20);
        assert_eq!(run(&mut lane, now, 100, |offset| (7..10).contains(&offset)).unwrap().len(), 12);
        let runs =
            |lane: &Lane| lane.runs().map(|run| (run.offsets.clone(), run.batches, run.attempts)).collect::<Vec<_>>();
        assert_eq!((runs(&lane), lane.start()), (vec![(7..10, 3, 1)], Some(7)));
        assert_eq!(run(&mut lane, now, 100, |_| true), None);

        let later = lane.due_at(now).unwrap();
        assert_eq!(run(&mut lane, later, 100, |offset| offset != 8), Some(vec![8]));
        assert_eq!(runs(&lane), [(7..8, 1, 2), (9..10, 1, 2)]);
        assert_eq!(lane.due_at(now).unwrap() - later, 2 * (later - now));
        lane.cut(8);
        lane.hurry(later);
        assert_eq!(run(&mut lane, later, 100, |_| false), Some(vec![9]));
        assert_eq!((lane.start(), lane.due_at(now)), (None, None));
    }

    #[test]
    fn reserved_offsets_may_end_in_any_order_and_what_was_not_seen_is_due() {
        let mut lane = Lane::default();
        let now = Instant::now();
        let [first, second] = [0..10, 10..20].map(|offsets| {
            lane.extend(offsets);
            lane.reserve(now).unwrap()
        });
        lane.note(&second, Outcome { end: 20, open: Vec::new() }, now);
        assert_eq!((lane.start(), lane.attempt(now, now)), (Some(0), None));
        lane.note(&first, Outcome { end: 8, open: Vec::new() }, now);
        assert_eq!(run(&mut lane, now, 100, |_| false), Some(vec![8, 9]));
        assert_eq!(lane.start(), None);
    }

    #[test]
    fn no_batch_is_ever_dropped_however_many_fail() {
        let mut lane = Lane::default();
        let mut now = Instant::now();
        let mut done = BTreeSet::new();
        for round in 0..60 {
            lane.extend(round * 500..(round + 1) * 500);
            if round % 17 == 16 {
                done.remove(&(round * 100));
                lane.reopen(vec![(round * 100..round * 100 + 1, Lack::Lost)], now);
            }
            for page in [300, 700] {
                done.extend(run(&mut lane, now, page, |offset| (offset * 7 + round) % 3 != 0).into_iter().flatten());
            }
            let first_missing = (0..).find(|offset| !done.contains(offset));
            assert!(lane.start() <= first_missing && lane.runs.len() < 2 * RUNS_MAX, "round {round}");
            now += Duration::from_millis(700);
        }
        lane.hurry(now);
        done.extend(std::iter::from_fn(|| run(&mut lane, now, 1000, |_| false)).flatten());
        assert_eq!((done.len(), lane.start()), (30_000, None));
    }
}
