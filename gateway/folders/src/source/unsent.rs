//! Tracks the files that a source has seen but not sent, and decides their order. The module does no I/O and has no
//! clock.
//!
//! A scan can miss a file and yet see a later one. The next scan sees both, so no file is queued before it has been
//! seen twice.

use super::tracker::next_pause;
use crate::medium::Stamp;
use crate::patterns::{is_data_of, is_named_after};
use crate::state::Key;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::files::{Event, Stage};

/// The limit on settling files, and separately on queued files. The newest files are left for a later scan to find.
const FILES_MAX: usize = if cfg!(test) { 4 } else { 50_000 };

/// A file as a scan has seen it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub name: Arc<str>,
    pub stamp: Stamp,
    /// When the file was last written or renamed, in nanoseconds since 1970.
    pub finished_ns: i64,
    pub is_trigger: bool,
}

impl Seen {
    /// Returns the key by which files are sorted. It needs tie-breakers, because file systems' clocks are coarse and
    /// times are often equal.
    fn rank(&self) -> (i64, bool, i64, &str) {
        (self.finished_ns, self.is_trigger, self.stamp.modified_ns, &self.name)
    }
}

/// A file that is due for an attempt.
pub(super) struct Queued {
    pub place: u64,
    pub key: Key,
    pub seen: Seen,
    /// Whether the last attempt found it open. If so, it was unfinished, and a change loses no version.
    pub was_open: bool,
}

/// Why an attempt has not sent a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Open,
    /// The file is a trigger whose data has not been sent yet.
    AwaitsData,
    Changed,
    /// The file is listed but cannot be found, since it has just been removed.
    Absent,
    Failed(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The file has had the same stamp since this scan. `until` is set when that scan ends.
    Settling { scan: u64, until: Option<Instant> },
    /// It is queued or being sent, at this place in the order.
    Placed(u64),
    /// The file is not tried again before this time, and later files go ahead.
    Paused(Instant),
}

struct Entry {
    seen: Seen,
    step: Step,
    /// [`Seen::finished_ns`] when the name was first seen.
    began_ns: i64,
    /// Since when it has been open or changing, or when that was last reported.
    unfinished_since: Instant,
    has_changed: bool,
    /// Whether an alert may be about its being open or changing. An earlier session may have raised one about any file
    /// of the first scan.
    may_be_unfinished: bool,
    /// Whether an alert may be about a failed attempt at it, in the same sense.
    may_be_failing: bool,
    last_scan: u64,
    obstacle: Option<Obstacle>,
    pause: Option<Duration>,
}

#[derive(Default)]
pub(super) struct Unsent {
    entries: HashMap<Key, Entry>,
    queue: BTreeMap<u64, Key>,
    next_place: u64,
    scan: u64,
    /// The number of entries added since `leave_out_latest` last ran.
    added: usize,
    has_overflowed: bool,
    has_waiting_triggers: bool,
}

impl Unsent {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn contains(&self, key: &Key) -> bool {
        self.entries.contains_key(key)
    }

    pub fn begin_scan(&mut self) {
        self.scan += 1;
    }

    /// Records a file that a scan has seen. Returns true if it has overwritten a finished file that was still queued.
    pub fn see(&mut self, key: Key, seen: Seen, now: Instant) -> bool {
        let step = Step::Settling { scan: self.scan, until: None };
        let Some(entry) = self.entries.get_mut(&key) else {
            let began_ns = seen.finished_ns;
            let last_scan = self.scan;
            self.entries.insert(
                key,
                Entry {
                    seen,
                    step,
                    began_ns,
                    unfinished_since: now,
                    has_changed: false,
                    may_be_unfinished: last_scan <= 1,
                    may_be_failing: last_scan <= 1,
                    last_scan,
                    obstacle: None,
                    pause: None,
                },
            );
            self.added += 1;
            if self.added > FILES_MAX {
                self.leave_out_latest();
            }
            return false;
        };
        entry.last_scan = self.scan;
        if entry.seen.stamp == seen.stamp {
            return false;
        }
        let was_queued = matches!(entry.step, Step::Placed(place) if self.queue.remove(&place).is_some());
        let is_overwritten =
            was_queued && entry.obstacle.is_none() && entry.seen.stamp.modified_ns != seen.stamp.modified_ns;
        entry.seen = seen;
        entry.step = step;
        entry.has_changed = true;
        entry.obstacle = None;
        entry.pause = None;
        is_overwritten
    }

    /// Queues the files that had settled when the scan `began`. Returns the time at which the next file will have
    /// settled.
    pub fn end_scan(&mut self, began: Instant, settled_at: Instant) -> Option<Instant> {
        self.entries.retain(|_, entry| entry.last_scan == self.scan);
        self.leave_out_latest();
        let mut waiting = Vec::from_iter(self.entries.iter_mut().filter(|(_, it)| !matches!(it.step, Step::Placed(_))));
        waiting.sort_unstable_by(|(_, left), (_, right)| left.seen.rank().cmp(&right.seen.rank()));

        // Among the earlier files that are still settling, the first scan that saw one of them with its current stamp.
        let mut unsettled_scan = u64::MAX;
        let mut next_at = None;
        for (key, entry) in waiting {
            match &mut entry.step {
                Step::Paused(until) if *until > began => continue,
                Step::Settling { scan, until } => {
                    let until = *until.get_or_insert(settled_at);
                    let has_settled = *scan < self.scan && until <= began;
                    // A file that turns up much later with an old time holds up nothing.
                    if !has_settled || unsettled_scan <= *scan + 1 {
                        unsettled_scan = unsettled_scan.min(*scan);
                        next_at = next_at.into_iter().chain((!has_settled).then_some(until)).min();
                        continue;
                    }
                }
                Step::Paused(_) | Step::Placed(_) => {}
            }
            if self.queue.len() >= FILES_MAX {
                self.has_overflowed = true;
                continue;
            }
            entry.step = Step::Placed(self.next_place);
            self.queue.insert(self.next_place, *key);
            self.next_place += 1;
        }
        next_at
    }

    /// The next file to send.
    pub fn poll(&mut self) -> Option<Queued> {
        std::iter::from_fn(|| self.queue.pop_first()).find_map(|(place, key)| {
            let entry = self.entries.get(&key).filter(|entry| entry.step == Step::Placed(place))?;
            Some(Queued { place, key, seen: entry.seen.clone(), was_open: entry.obstacle == Some(Obstacle::Open) })
        })
    }

    /// Whether the queue has room again for files that a scan has left out. Returns true only once per overflow.
    pub fn poll_room(&mut self) -> bool {
        (1..FILES_MAX / 2).contains(&self.queue.len()) && std::mem::take(&mut self.has_overflowed)
    }

    /// The sizes of the files that have been open or changing for this long. Each is reported once in that time.
    pub fn poll_unfinished(&mut self, now: Instant, after: Duration) -> Vec<u64> {
        let is_due = |entry: &&mut Entry| {
            let is_changing = entry.has_changed && matches!(entry.step, Step::Settling { .. });
            (is_changing || entry.obstacle == Some(Obstacle::Open)) && entry.unfinished_since + after <= now
        };
        let report = |entry: &mut Entry| {
            entry.unfinished_since = now;
            entry.may_be_unfinished = true;
            entry.seen.stamp.size
        };
        self.entries.values_mut().filter(is_due).map(report).collect()
    }

    /// Whether a file that was reported as open or changing may still be unsent.
    pub fn may_have_unfinished(&self) -> bool {
        self.entries.values().any(|entry| entry.may_be_unfinished)
    }

    /// Whether a file whose attempt has failed may still be unsent.
    pub fn may_have_failing(&self) -> bool {
        self.entries.values().any(|entry| entry.may_be_failing)
    }

    /// Records the outcome of the attempt at a place. Returns true if a trigger may have been waiting for this file.
    pub fn on_attempt(&mut self, key: &Key, place: u64, outcome: Result<(), Obstacle>, now: Instant) -> bool {
        let Some(entry) = self.entries.get_mut(key).filter(|entry| entry.step == Step::Placed(place)) else {
            return false;
        };
        let Err(obstacle) = outcome else {
            self.entries.remove(key);
            return std::mem::take(&mut self.has_waiting_triggers);
        };
        entry.pause = (!matches!(obstacle, Obstacle::Open | Obstacle::AwaitsData)).then(|| next_pause(entry.pause));
        entry.step = Step::Paused(now + entry.pause.unwrap_or_default());
        self.has_waiting_triggers |= obstacle == Obstacle::AwaitsData;
        entry.may_be_failing = matches!(obstacle, Obstacle::Failed(_));
        entry.may_be_unfinished &= !entry.may_be_failing;
        entry.obstacle = Some(obstacle);
        false
    }

    /// Whether any of a trigger's data is unsent: a file that the trigger is named after, or an earlier file in or
    /// below its folder.
    pub fn has_data_of(&self, trigger: &Seen) -> bool {
        let mut data = self.entries.values().filter(|it| !it.seen.is_trigger && it.obstacle != Some(Obstacle::Absent));
        data.any(|Entry { seen, began_ns, .. }| {
            *began_ns <= trigger.finished_ns && is_data_of(&seen.name, &trigger.name)
                || is_named_after(&trigger.name, &seen.name)
        })
    }

    /// Why each file with a `wanted` name is not sent yet, in no order.
    pub fn events(&self, wanted: impl Fn(&str) -> bool) -> impl Iterator<Item = (String, Event)> {
        self.entries.values().filter(move |entry| wanted(&entry.seen.name)).map(|entry| {
            let (stage, reason) = match (&entry.obstacle, entry.step) {
                (Some(Obstacle::Open), _) => (Stage::Waiting, "it is open for writing"),
                (Some(Obstacle::AwaitsData), _) => (Stage::Waiting, "it is a trigger, and its data is not sent yet"),
                (Some(Obstacle::Absent), _) => (Stage::Skipped, "it is listed, and is not a file"),
                (Some(Obstacle::Failed(reason)), _) => (Stage::Refused, reason.as_str()),
                (_, Step::Placed(_)) => (Stage::Waiting, "it is being sent, or waits for an earlier file"),
                _ => (Stage::Waiting, "it must stay unchanged for settle.ms, by default a minute on a network share"),
            };
            let time_ms = (entry.seen.finished_ns / 1_000_000).try_into().unwrap_or(0);
            (entry.seen.name.to_string(), Event { time_ms, stage, reason: reason.to_owned() })
        })
    }

    fn leave_out_latest(&mut self) {
        self.added = 0;
        let mut settling =
            Vec::from_iter(self.entries.iter().filter(|(_, it)| matches!(it.step, Step::Settling { .. })));
        if settling.len() > FILES_MAX {
            settling.select_nth_unstable_by_key(FILES_MAX, |(_, entry)| entry.seen.rank());
            let latest: Vec<_> = settling[FILES_MAX..].iter().map(|(key, _)| **key).collect();
            latest.iter().for_each(|key| _ = self.entries.remove(key));
            self.has_overflowed = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTLE: Duration = Duration::from_secs(10);

    fn seen(name: &str, finished_ns: i64) -> Seen {
        let stamp = Stamp { size: 1, modified_ns: finished_ns, mark: None };
        Seen { name: name.into(), stamp, finished_ns, is_trigger: name.ends_with(".done") }
    }

    fn key(name: &str) -> Key {
        std::array::from_fn(|at| name.as_bytes().get(at).copied().unwrap_or(0))
    }

    /// Scans files with their times, and returns the names that are sent next.
    fn scan(unsent: &mut Unsent, now: Instant, files: &[(&str, i64)]) -> String {
        unsent.begin_scan();
        files.iter().for_each(|(name, time)| _ = unsent.see(key(name), seen(name, *time), now));
        unsent.end_scan(now, now + SETTLE);
        Vec::from_iter(std::iter::from_fn(|| unsent.poll()).map(|queued| queued.seen.name)).join(" ")
    }

    #[test]
    fn a_file_is_sent_once_it_has_stayed_the_same_for_long_enough() {
        let mut unsent = Unsent::default();
        let start = Instant::now();
        let scans = [(0, 1), (9, 2), (18, 2), (19, 2), (40, 2)];
        let sent = scans.map(|(at, time)| scan(&mut unsent, start + Duration::from_secs(at), &[("a", time)]));
        assert_eq!(sent, ["", "", "", "a", ""]);
    }

    #[test]
    fn a_file_that_one_scan_has_missed_keeps_its_place_and_a_growing_one_has_none() {
        let mut unsent = Unsent::default();
        let start = Instant::now();
        assert_eq!(scan(&mut unsent, start, &[("a", 9), ("log", 1)]), "");
        assert_eq!(scan(&mut unsent, start + SETTLE, &[("a", 9), ("b", 8), ("log", 2)]), "");
        // The log may have been finished just before `b`, until it changes once more.
        assert_eq!(scan(&mut unsent, start + 2 * SETTLE, &[("a", 9), ("b", 8), ("log", 3)]), "");
        assert_eq!(scan(&mut unsent, start + 3 * SETTLE, &[("a", 9), ("b", 8), ("log", 4)]), "b a");
        assert_eq!([0, 1].map(|_| unsent.poll_unfinished(start + 3 * SETTLE, SETTLE).len()), [1, 0]);
    }

    #[test]
    fn more_files_than_fit_go_in_order() {
        let mut unsent = Unsent::default();
        let start = Instant::now();
        let files = [("g", 7), ("a", 1), ("i", 9), ("e", 5), ("h", 8), ("c", 3), ("f", 6), ("b", 2), ("d", 4)];
        let sent = [0, 1, 2, 3, 4, 5].map(|round| scan(&mut unsent, start + round * SETTLE, &files));
        assert_eq!(sent, ["", "a b c d", "", "e f g h", "", "i"]);
    }

    #[test]
    fn a_trigger_waits_for_earlier_files_below_it_and_for_those_of_its_name() {
        let mut unsent = Unsent::default();
        scan(&mut unsent, Instant::now(), &[("x/a.csv", 5)]);
        scan(&mut unsent, Instant::now(), &[("x/a.csv", 9)]);
        let triggers = [("all.done", 6), ("x/a.done", 1), ("x/a.csv.done", 1), ("x/b.done", 4), ("y/b.done", 6)];
        assert_eq!(
            triggers.map(|(name, time)| unsent.has_data_of(&seen(name, time))),
            [true, true, true, false, false]
        );
    }
}
