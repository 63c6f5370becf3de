//! Tracks the files that a source has sent, and the tasks that they still need. The module does no I/O and has no
//! clock. Each name has at most one task at a time.

use crate::medium::Stamp;
use crate::patterns::{is_data_of, is_named_after};
use crate::state::Key;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_types::{Offset, codec_struct};

/// The maximum number of queued tasks. A later scan finds any further tasks again.
const QUEUED_MAX: usize = 50_000;
const RETRY_FIRST: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(3600);
/// The longest pause between checks for a reader's receipt, however long that reader has been away.
const AWAIT_READER_MAX: Duration = Duration::from_secs(15);

/// The version that was last sent under a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sent {
    pub manifest: Offset,
    pub size: u64,
    /// A keyed hash of its SHA-256.
    pub content: Key,
    /// The original's stamp when it was last known to have that content. `None` until the original has been compared.
    pub stamp: Option<Stamp>,
}
codec_struct!(Sent { manifest, size, content, stamp });

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// A scan has not seen the original. The flag says whether that scan could read all folders.
    Miss(Sent, bool),
    /// Every reader has the file, so its original can be moved or deleted.
    TakeAway(Sent),
}

impl Task {
    pub fn stamp(&self) -> Option<Stamp> {
        match self {
            Task::TakeAway(sent) => sent.stamp,
            Task::Miss(..) => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    Remember(Sent),
    Forget,
    /// The original will not be moved or deleted.
    Leave,
    /// The task is repeated after a growing pause, or as soon as the file's stamp differs from this one.
    Postpone(Option<Stamp>),
    /// Like `Postpone`, but the pause is limited to [`AWAIT_READER_MAX`].
    AwaitReader(Option<Stamp>),
}

#[derive(Default)]
pub(super) struct Tracker {
    /// The sent files, each with the number of the last scan that saw it.
    sent: HashMap<Key, (Sent, u32)>,
    /// The sent files whose originals are moved or deleted after delivery. `None` if originals stay.
    pub awaited: Option<BTreeMap<Offset, Key>>,
    /// The names of the sent files that are triggers.
    triggers: HashMap<Key, Arc<str>>,
    queue: BTreeMap<Key, Task>,
    running: HashSet<Key>,
    /// For each postponed task: the stamp with which it failed, the end of its pause, and the pause's length.
    postponed: HashMap<Key, (Option<Stamp>, Instant, Duration)>,
    scan: u32,
}

impl Tracker {
    pub fn new(takes_away: bool) -> Self {
        Tracker { awaited: takes_away.then(BTreeMap::new), ..Tracker::default() }
    }

    pub fn sent(&self, key: &Key) -> Option<Sent> {
        self.sent.get(key).map(|(sent, _)| *sent)
    }

    pub fn has_sent(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Whether a task waits to be repeated.
    pub fn has_postponed(&self) -> bool {
        !self.postponed.is_empty()
    }

    pub fn is_trigger(&self, key: &Key) -> bool {
        self.triggers.contains_key(key)
    }

    pub fn note_trigger(&mut self, key: Key, name: &str) {
        self.triggers.entry(key).or_insert_with(|| name.into());
    }

    /// Returns the trigger that was sent for a file: a trigger named after it, or otherwise the first trigger that
    /// followed it.
    pub fn trigger_of(&self, name: &str, manifest: Offset) -> Option<(Key, Sent)> {
        let sent = self.triggers.iter().filter_map(|(key, trigger)| Some((*key, self.sent(key)?, trigger)));
        let later = sent.filter(|(_, sent, trigger)| sent.manifest > manifest && is_data_of(name, trigger));
        later
            .min_by_key(|(_, sent, trigger)| (!is_named_after(trigger, name), sent.manifest))
            .map(|(key, sent, _)| (key, sent))
    }

    /// Claims a name, so that no task runs for it until it is [released](Self::release). Returns false if a task is
    /// running.
    pub fn claim(&mut self, key: Key) -> bool {
        self.queue.remove(&key);
        self.running.insert(key)
    }

    pub fn release(&mut self, key: &Key) {
        self.running.remove(key);
    }

    pub fn begin_scan(&mut self) {
        self.scan = self.scan.wrapping_add(1);
    }

    /// Notes that a name is there, and returns what was sent under it.
    pub fn see(&mut self, key: &Key) -> Option<Sent> {
        let (sent, scan) = self.sent.get_mut(key)?;
        *scan = self.scan;
        Some(*sent)
    }

    pub fn end_scan(&mut self, is_complete: bool, now: Instant) {
        let missing = self.sent.iter().filter(|(_, (_, scan))| *scan != self.scan);
        for (key, sent) in Vec::from_iter(missing.map(|(key, (sent, _))| (*key, *sent))) {
            self.add(key, Task::Miss(sent, is_complete), now);
        }
        self.postponed.retain(|_, (_, until, pause)| now < *until + RETRY_MAX.min(*pause * 100));
    }

    /// Makes the next scan compare an original's content, even though it still has this stamp.
    pub fn suspect(&mut self, key: &Key, stamp: Stamp) {
        if let Some((sent, _)) = self.sent.get_mut(key) {
            sent.stamp.take_if(|known| known.modified_ns == stamp.modified_ns);
        }
    }

    pub fn on_delivered(&mut self, key: Key, manifest: Offset, now: Instant) {
        if let Some(sent) = self.sent(&key).filter(|sent| sent.manifest == manifest) {
            self.add(key, Task::TakeAway(sent), now);
        }
    }

    /// Takes the next task from the queue, and [claims](Self::claim) its name.
    pub fn poll_task(&mut self) -> Option<(Key, Task)> {
        self.queue.pop_first().inspect(|(key, _)| _ = self.running.insert(*key))
    }

    pub fn on_outcome(&mut self, key: Key, outcome: Outcome, now: Instant) {
        let postponed = self.postponed.remove(&key);
        let earlier = match outcome {
            Outcome::Remember(sent) => self.sent.insert(key, (sent, self.scan)),
            Outcome::Forget => {
                self.triggers.remove(&key);
                self.sent.remove(&key)
            }
            Outcome::Leave => self.sent.get(&key).copied(),
            Outcome::Postpone(stamp) | Outcome::AwaitReader(stamp) => {
                let longest = if matches!(outcome, Outcome::AwaitReader(_)) { AWAIT_READER_MAX } else { RETRY_MAX };
                let pause = next_pause(postponed.filter(|it| it.0 == stamp).map(|it| it.2)).min(longest);
                self.postponed.insert(key, (stamp, now + pause, pause));
                None
            }
        };
        let Some(awaited) = &mut self.awaited else { return };
        if let Some((earlier, _)) = earlier {
            awaited.remove(&earlier.manifest);
        }
        if let Outcome::Remember(Sent { manifest, stamp: Some(_), .. }) = outcome {
            awaited.insert(manifest, key);
        }
    }

    fn add(&mut self, key: Key, task: Task, now: Instant) {
        let is_postponed = self.postponed.get(&key).is_some_and(|it| it.0 == task.stamp() && now < it.1);
        if !is_postponed && !self.running.contains(&key) && self.queue.len() < QUEUED_MAX {
            self.queue.insert(key, task);
        }
    }
}

/// Returns the pause after a failure, given the pause after the previous failure.
pub(super) fn next_pause(last: Option<Duration>) -> Duration {
    last.map_or(RETRY_FIRST, |last| RETRY_MAX.min(last * 4))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Key = [1; 16];
    const STAMP: Stamp = Stamp { size: 1, modified_ns: 0, mark: None };

    /// Scans a folder with at most one file, and returns the task that is due.
    fn scan(tracker: &mut Tracker, is_there: bool, now: Instant) -> Option<Task> {
        tracker.begin_scan();
        if is_there {
            tracker.see(&KEY);
        }
        tracker.end_scan(true, now);
        tracker.poll_task().inspect(|(key, _)| tracker.release(key)).map(|(_, task)| task)
    }

    #[test]
    fn a_sent_file_needs_nothing_until_it_is_suspect_or_missing() {
        let mut tracker = Tracker::new(true);
        let now = Instant::now();
        let sent = Sent { manifest: 5, size: 1, content: KEY, stamp: Some(STAMP) };
        tracker.on_outcome(KEY, Outcome::Remember(sent), now);
        tracker.on_delivered(KEY, 3, now);
        assert_eq!(scan(&mut tracker, true, now), None, "an earlier version's delivery does not count");

        tracker.suspect(&KEY, STAMP);
        assert_eq!(tracker.see(&KEY).unwrap().stamp, None);
        tracker.on_outcome(KEY, Outcome::Remember(sent), now);
        assert_eq!(scan(&mut tracker, false, now), Some(Task::Miss(sent, true)));
        tracker.on_outcome(KEY, Outcome::Postpone(None), now);
        assert_eq!([now, now + RETRY_FIRST].map(|now| scan(&mut tracker, false, now).is_some()), [false, true]);
    }

    #[test]
    fn a_long_absence_of_a_reader_does_not_lengthen_the_wait_after_its_return() {
        let mut tracker = Tracker::new(true);
        let mut now = Instant::now();
        let sent = Sent { manifest: 5, size: 1, content: KEY, stamp: Some(STAMP) };
        tracker.on_outcome(KEY, Outcome::Remember(sent), now);
        for _ in 0..10 {
            tracker.on_delivered(KEY, sent.manifest, now);
            assert_eq!(scan(&mut tracker, true, now), Some(Task::TakeAway(sent)));
            tracker.on_outcome(KEY, Outcome::AwaitReader(sent.stamp), now);
            tracker.on_delivered(KEY, sent.manifest, now);
            assert_eq!(scan(&mut tracker, true, now), None);
            now += AWAIT_READER_MAX;
        }
    }
}
