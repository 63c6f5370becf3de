//! Which of a source's files need what. It does no I/O, and has no clock. Each name has at most one task at a time.

use crate::medium::Stamp;
use crate::state::Key;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_types::{Offset, codec_struct};

/// Further tasks are found by a later scan.
const QUEUED_MAX: usize = 50_000;
const RETRY_FIRST: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(3600);

/// What was sent under a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sent {
    pub manifest: Offset,
    pub size: u64,
    /// A keyed hash of its SHA-256.
    pub content: Key,
    /// When the original last had that content. `None` until it has been compared.
    pub stamp: Option<Stamp>,
}
codec_struct!(Sent { manifest, size, content, stamp });

/// A file as a scan has seen it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub name: Arc<str>,
    pub stamp: Stamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Task {
    Send(Seen),
    /// The original has another stamp.
    Compare(Sent, Seen),
    /// A scan has not seen the original. The flag says whether it could read all folders.
    Miss(Sent, bool),
    /// Every reader has the file.
    TakeAway(Sent),
}

impl Task {
    pub fn stamp(&self) -> Option<Stamp> {
        match self {
            Task::Send(seen) | Task::Compare(_, seen) => Some(seen.stamp),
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
    /// The task is repeated after a growing pause, or when the file has another stamp than this.
    Postpone(Option<Stamp>),
}

#[derive(Default)]
pub(super) struct Tracker {
    /// Each with the last scan that has seen it.
    sent: HashMap<Key, (Sent, u32)>,
    /// The files whose originals go after delivery. `None` if they stay.
    pub awaited: Option<BTreeMap<Offset, Key>>,
    queue: BTreeMap<(Instant, Key), Task>,
    queued_for: HashMap<Key, Instant>,
    running: HashSet<Key>,
    /// The stamp that has failed, when its pause ends, and how long that is.
    postponed: HashMap<Key, (Option<Stamp>, Instant, Duration)>,
    scan: u32,
    has_overflowed: bool,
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

    pub fn is_busy(&self, key: &Key) -> bool {
        self.running.contains(key) || self.queued_for.contains_key(key)
    }

    pub fn task_count(&self) -> usize {
        self.queue.len() + self.running.len()
    }

    pub fn begin_scan(&mut self) {
        self.scan = self.scan.wrapping_add(1);
    }

    pub fn see(&mut self, key: Key, name: &str, stamp: Stamp, now: Instant, settle: Duration) {
        let seen = || Seen { name: name.into(), stamp };
        let Some((sent, scan)) = self.sent.get_mut(&key) else {
            return self.add(key, Task::Send(seen()), now, now + settle);
        };
        *scan = self.scan;
        if sent.stamp != Some(stamp) {
            let task = Task::Compare(*sent, seen());
            self.add(key, task, now, now);
        }
    }

    pub fn end_scan(&mut self, is_complete: bool, now: Instant) {
        let missing = self.sent.iter().filter(|(_, (_, scan))| *scan != self.scan);
        for (key, sent) in Vec::from_iter(missing.map(|(key, (sent, _))| (*key, *sent))) {
            self.add(key, Task::Miss(sent, is_complete), now, now);
        }
        self.postponed.retain(|_, (_, until, pause)| now < *until + RETRY_MAX.min(*pause * 100));
    }

    /// Has the next scan compare an original although it still has this stamp.
    pub fn suspect(&mut self, key: &Key, stamp: Stamp) {
        if let Some((sent, _)) = self.sent.get_mut(key) {
            sent.stamp.take_if(|known| known.modified_ns == stamp.modified_ns);
        }
    }

    pub fn on_delivered(&mut self, key: Key, manifest: Offset, now: Instant) {
        if let Some(sent) = self.sent(&key).filter(|sent| sent.manifest == manifest && !self.is_busy(&key)) {
            self.add(key, Task::TakeAway(sent), now, now);
        }
    }

    pub fn next_due(&self) -> Option<Instant> {
        self.queue.first_key_value().map(|((due, _), _)| *due)
    }

    pub fn poll_task(&mut self, now: Instant) -> Option<(Key, Task)> {
        let ((_, key), task) = self.queue.first_entry().filter(|first| first.key().0 <= now)?.remove_entry();
        self.queued_for.remove(&key);
        self.running.insert(key);
        Some((key, task))
    }

    /// True once when there is room again for tasks that a scan has left out.
    pub fn poll_room(&mut self) -> bool {
        self.queue.len() < QUEUED_MAX / 2 && std::mem::take(&mut self.has_overflowed)
    }

    pub fn on_outcome(&mut self, key: Key, outcome: Outcome, now: Instant) {
        self.running.remove(&key);
        let postponed = self.postponed.remove(&key);
        let earlier = match outcome {
            Outcome::Remember(sent) => self.sent.insert(key, (sent, self.scan)),
            Outcome::Forget => self.sent.remove(&key),
            Outcome::Leave => self.sent.get(&key).copied(),
            Outcome::Postpone(stamp) => {
                let pause = postponed.filter(|it| it.0 == stamp).map_or(RETRY_FIRST, |it| RETRY_MAX.min(it.2 * 4));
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

    /// A task for another stamp replaces the queued one, so a file that keeps changing never comes due.
    fn add(&mut self, key: Key, task: Task, now: Instant, due: Instant) {
        let is_postponed = self.postponed.get(&key).is_some_and(|it| it.0 == task.stamp() && now < it.1);
        match self.queued_for.get(&key).map(|due| (*due, key)) {
            _ if is_postponed || self.running.contains(&key) => return,
            Some(queued) if self.queue.get(&queued) == Some(&task) => return,
            Some(queued) => _ = self.queue.remove(&queued),
            None if self.queue.len() >= QUEUED_MAX => return self.has_overflowed = true,
            None => {}
        }
        self.queued_for.insert(key, due);
        self.queue.insert((due, key), task);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Key = [1; 16];
    const SETTLE: Duration = Duration::from_secs(10);

    fn stamp(size: u64) -> Stamp {
        Stamp { size, modified_ns: 0, mark: None }
    }

    /// Scans a folder with at most one file, and returns the task that is due.
    fn scan(tracker: &mut Tracker, size: Option<u64>, now: Instant) -> Option<Task> {
        tracker.begin_scan();
        size.into_iter().for_each(|size| tracker.see(KEY, "a", stamp(size), now, SETTLE));
        tracker.end_scan(true, now);
        tracker.poll_task(now).map(|(_, task)| task)
    }

    #[test]
    fn a_file_is_sent_once_it_has_stayed_the_same_for_long_enough() {
        let (mut tracker, start) = (Tracker::new(false), Instant::now());
        let scans = [(0, 1), (9, 2), (18, 2), (19, 2), (40, 2)];
        let due = scans.map(|(at, size)| scan(&mut tracker, Some(size), start + Duration::from_secs(at)).is_some());
        assert_eq!(due, [false, false, false, true, false]);
    }

    #[test]
    fn a_sent_file_needs_nothing_until_it_is_suspect_or_missing() {
        let (mut tracker, now) = (Tracker::new(true), Instant::now());
        let sent = Sent { manifest: 5, size: 1, content: KEY, stamp: Some(stamp(1)) };
        tracker.on_outcome(KEY, Outcome::Remember(sent), now);
        tracker.on_delivered(KEY, 3, now);
        assert_eq!(scan(&mut tracker, Some(1), now), None, "an earlier version's delivery does not count");
        tracker.suspect(&KEY, stamp(1));
        assert!(matches!(scan(&mut tracker, Some(1), now), Some(Task::Compare(..))));
        tracker.on_outcome(KEY, Outcome::Remember(sent), now);
        assert_eq!(scan(&mut tracker, None, now), Some(Task::Miss(sent, true)));
        tracker.on_outcome(KEY, Outcome::Postpone(None), now);
        assert_eq!([now, now + RETRY_FIRST].map(|now| scan(&mut tracker, None, now).is_some()), [false, true]);
    }
}
