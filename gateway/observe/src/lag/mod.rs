//! This module measures what each partner has not fetched yet, and what each consumer group has not read yet. A backlog
//! has a size in records, an age and a trend.
//!
//! ```text
//! partitions that made progress, groups that committed -> tracker -> position of each reader -> Snapshot -> metrics,
//! web page
//! ```
//!
//! A partner's position is just after the highest offset that it has signed for, and a group's position is its
//! committed offset. Every node of an organisation has both in its ledgers, so all nodes report the same backlogs. A
//! partition is read again only when something has changed there. The age of a backlog follows from the time of its
//! oldest record, and needs no update.

mod position;
mod tracker;

use position::Measured;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tracker::Tracker;
use waybill_ledger::global::StoreError;
use waybill_ledger::organisation::SharePosition;
use waybill_node::ledgers::Ledgers;
use waybill_node::names::{Naming, events_topic};
use waybill_tasks::blocking;
use waybill_types::{LedgerId, Offset, OrgId, TopicId};

/// The shortest pause between two updates.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause is also this many times as long as the last update took, so updates take at most 2 % of one core.
const PAUSE_PER_WORK: u32 = 50;
/// A history has one sample for each period of this length in which the backlog has changed.
const SAMPLE_PERIOD_MS: u64 = 10_000;
const SAMPLES_MAX: usize = 60;
/// A trend compares with the backlog of this long ago.
const TREND_MS: u64 = 60_000;
/// Records younger than this are taken to be still on their way, so they do not make a backlog count as growing.
const IN_FLIGHT: Duration = Duration::from_secs(5);

/// The backlogs of a node's partitions. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Lag(watch::Sender<Arc<Snapshot>>);

/// All backlogs at one time, including the empty ones.
#[derive(Debug, Default)]
pub struct Snapshot {
    /// Sorted by reader, then by the topic's name.
    pub backlogs: Vec<Arc<Backlog>>,
}

/// Who reads a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    /// An organisation that may read a topic which ours owns or writes to.
    Partner(OrgId),
    /// A group of our organisation. Only the topics in which it has a position count.
    Group(String),
}

/// What one reader lacks of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// The partner or group that lacks the records.
    pub reader: Reader,
    /// The topic's id.
    pub topic: TopicId,
    /// The name by which our clients know the topic.
    pub topic_name: String,
    /// The sum over the partitions whose backlog is known.
    pub records: u64,
    /// When the oldest of these records was sequenced, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
    /// The backlog of each partition for which it is known, sorted by index.
    pub partitions: Vec<PartitionBacklog>,
    /// The other partitions, by index. `records` and `oldest_ms` leave them out.
    pub unknown: BTreeMap<u32, Unknown>,
    /// Recent values of `records`, oldest first. Each value holds until the next. The history is lost when the node
    /// restarts.
    pub history: Vec<Sample>,
}

/// What one reader lacks of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionBacklog {
    /// The partition's index.
    pub partition: u32,
    /// The first offset that the reader lacks.
    pub next: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The number of offsets from `next` to `end`. As in Kafka, that includes transaction markers and compacted
    /// records. Records that a share group has acknowledged do not count.
    pub records: u64,
    /// When the record at `next` was sequenced, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
}

/// Why a group's backlog in a partition is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unknown {
    /// The partition has records, and the group has no position in it. Whether they wait depends on the consumers'
    /// `auto.offset.reset`, which the node does not learn.
    NoPosition {
        /// The high watermark.
        end: Offset,
        /// The backlog if the group reads the partition from its start.
        records_max: u64,
    },
    /// This node does not follow the partition.
    NotHere,
}

/// The size of a backlog at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// Milliseconds since 1970.
    pub at_ms: u64,
    /// See [`Backlog::records`].
    pub records: u64,
    /// The reader's position, as the sum of [`PartitionBacklog::next`].
    pub position: u64,
}

/// How a backlog has changed within the last minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trend {
    /// Over a tenth more has arrived than was read.
    Growing,
    /// Records have waited all that time, and none was read or has arrived.
    Stalled,
    /// About as much was read as has arrived, or the backlog is too young to matter.
    Steady,
    /// Over a tenth less has arrived than was read.
    Shrinking,
}

/// How many records of a partition a group is not done with, as of now. `None` if this node cannot tell.
pub fn of_group(ledgers: &Ledgers, ledger: LedgerId, position: &SharePosition) -> Option<u64> {
    if ledger.topic == events_topic::ID {
        let (start, end) = ledgers.organisation().events(|log| (log.start(), log.end()));
        return Some((end - position.next.max(start)).max(0).unsigned_abs() + position.outstanding_from(start));
    }
    let backlog = position::of_group(&ledgers.consensus.replica(ledger)?.reader, position);
    Some(backlog.inspect_err(|error| tracing::error!(%ledger, %error, "the ledger cannot be read")).ok()?.records)
}

/// A group's backlogs as of now, and not of the last [`Snapshot`]. They have no history. Reads from the disk.
///
/// They cover the topics in which the group has a position, and the topics `assigned` to its members.
pub fn measure_group(
    naming: &Naming,
    group: &str,
    assigned: impl IntoIterator<Item = TopicId>,
) -> Result<Vec<Arc<Backlog>>, StoreError> {
    let ledgers = &naming.ledgers;
    let system = ledgers.system();
    let positions = ledgers.organisation().positions(group).into_iter();
    let positions: BTreeMap<_, _> = positions.filter(|(_, position)| position.next >= 0).collect();
    let topics: BTreeSet<_> = positions.keys().map(|ledger| ledger.topic).chain(assigned).collect();
    let mut backlogs = Vec::new();
    for topic in topics.into_iter().filter_map(|id| system.topic(id)) {
        let mut backlog = Backlog::new(Reader::Group(group.to_owned()), topic.id);
        for ledger in topic.ledgers() {
            let measured = position::of_group_in(&ledgers.consensus, ledger, positions.get(&ledger))?;
            backlog.set_partition(ledger.partition, Some(measured));
        }
        backlog.topic_name = naming.name_of(topic.id);
        backlog.sum_up(ledgers.now_ms());
        backlogs.push(Arc::new(backlog));
    }
    Ok(backlogs)
}

impl Lag {
    /// The backlogs as of the last update, usually less than two seconds ago.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.0.borrow().clone()
    }

    /// Wakes when a backlog has changed.
    pub fn changes(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.0.subscribe()
    }

    /// Keeps the snapshot current until the node stops.
    pub async fn run(self, naming: Naming) {
        let mut tracker = Tracker::new(naming);
        let mut pause = INTERVAL;
        loop {
            waybill_tasks::tick(pause).await;
            if !tracker.collect_due() {
                continue;
            }
            let update = blocking(move || {
                let started = Instant::now();
                (tracker.update(), started.elapsed(), tracker)
            });
            let (snapshot, took, returned) = update.await;
            tracker = returned;
            pause = INTERVAL.max(took * PAUSE_PER_WORK);
            if let Some(snapshot) = snapshot {
                self.0.send_replace(Arc::new(snapshot));
            }
        }
    }
}

impl Backlog {
    fn new(reader: Reader, topic: TopicId) -> Self {
        Backlog {
            reader,
            topic,
            topic_name: String::new(),
            records: 0,
            oldest_ms: None,
            partitions: Vec::new(),
            unknown: BTreeMap::new(),
            history: Vec::new(),
        }
    }

    /// Whether `records` says nothing, because it is zero only by leaving partitions out.
    pub fn is_unknown(&self) -> bool {
        self.records == 0 && !self.unknown.is_empty()
    }

    /// How long the oldest record has been waiting; zero if there is none.
    pub fn age(&self, now_ms: u64) -> Duration {
        Duration::from_millis(self.oldest_ms.map_or(0, |oldest_ms| now_ms.saturating_sub(oldest_ms)))
    }

    /// Compares the backlog with that of a minute ago, or with the first sample if none is that old.
    ///
    /// A change is measured against the number of records read in that time. Measured against the backlog's own size,
    /// any growth would look steady after a while.
    pub fn trend(&self, now_ms: u64) -> Trend {
        let old = self.history.iter().rfind(|sample| sample.at_ms + TREND_MS <= now_ms);
        let Some((before, now)) = old.or(self.history.first()).zip(self.history.last()) else { return Trend::Steady };
        let read = now.position.saturating_sub(before.position);
        let age = self.age(now_ms);
        if now.records + read / 10 < before.records {
            Trend::Shrinking
        } else if now.records > before.records + read / 10 && age >= IN_FLIGHT {
            Trend::Growing
        } else if read == 0 && age >= Duration::from_millis(TREND_MS) {
            Trend::Stalled
        } else {
            Trend::Steady
        }
    }

    fn partition(&self, index: u32) -> Option<&PartitionBacklog> {
        self.partitions.get(self.partitions.binary_search_by_key(&index, |known| known.partition).ok()?)
    }

    fn measured(&self, index: u32) -> Option<Measured> {
        let known = self.partition(index).copied().map(Measured::Known);
        known.or_else(|| self.unknown.get(&index).copied().map(Measured::Unknown))
    }

    /// Replaces or removes a partition. [`Self::sum_up`] must follow.
    fn set_partition(&mut self, index: u32, measured: Option<Measured>) {
        self.unknown.remove(&index);
        let backlog = match measured {
            Some(Measured::Known(backlog)) => Some(backlog),
            Some(Measured::Unknown(why)) => {
                self.unknown.insert(index, why);
                None
            }
            None => None,
        };
        let range = match self.partitions.binary_search_by_key(&index, |known| known.partition) {
            Ok(at) => at..at + 1,
            Err(at) => at..at,
        };
        self.partitions.splice(range, backlog);
    }

    fn sum_up(&mut self, now_ms: u64) {
        self.records = self.partitions.iter().map(|partition| partition.records).sum();
        self.oldest_ms = self.partitions.iter().filter_map(|partition| partition.oldest_ms).min();
        let position = self.partitions.iter().map(|partition| partition.next.unsigned_abs()).sum();
        let sample = Sample { at_ms: now_ms, records: self.records, position };
        match &mut self.history[..] {
            [.., last] if (last.records, last.position) == (sample.records, position) => {}
            // The first sample stays, so that a trend has something to compare with.
            [_, .., last] if last.at_ms / SAMPLE_PERIOD_MS == now_ms / SAMPLE_PERIOD_MS => *last = sample,
            _ => self.history.push(sample),
        }
        if self.history.len() > SAMPLES_MAX {
            self.history.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backlog() -> Backlog {
        Backlog::new(Reader::Group("audit".into()), TopicId([1; 16]))
    }

    fn set(backlog: &mut Backlog, partition: u32, records: u64, oldest_ms: u64, now_ms: u64) {
        let oldest_ms = (records > 0).then_some(oldest_ms);
        let lacking = PartitionBacklog { partition, next: 0, end: records as i64, records, oldest_ms };
        backlog.set_partition(partition, Some(Measured::Known(lacking)));
        backlog.sum_up(now_ms);
    }

    #[test]
    fn a_topic_has_the_sum_of_its_partitions_and_the_age_of_the_oldest() {
        let mut backlog = backlog();
        set(&mut backlog, 2, 5, 4_000, 10_000);
        set(&mut backlog, 0, 7, 1_000, 10_000);
        set(&mut backlog, 2, 6, 4_000, 10_000);
        assert_eq!((backlog.records, backlog.age(10_000)), (13, Duration::from_secs(9)));
        backlog.set_partition(0, None);
        backlog.sum_up(10_000);
        assert_eq!((backlog.records, backlog.age(10_000), backlog.partition(0)), (6, Duration::from_secs(6), None));
    }

    #[test]
    fn a_trend_looks_back_one_minute() {
        let mut backlog = backlog();
        set(&mut backlog, 0, 0, 0, 100_000);
        set(&mut backlog, 0, 100, 101_000, 101_000);
        let trends = [102_000, 110_000, 161_000].map(|now_ms| backlog.trend(now_ms));
        assert_eq!(trends, [Trend::Steady, Trend::Growing, Trend::Stalled]);
        set(&mut backlog, 0, 50, 101_000, 201_000);
        assert_eq!(backlog.trend(201_000), Trend::Shrinking);
    }

    #[test]
    fn after_half_an_hour_a_trend_still_compares_reading_with_writing() {
        let trend = |written_per_second: i64, read_per_second: i64| {
            let mut backlog = backlog();
            for second in 0..=1_800 {
                let next = second * read_per_second;
                let end = 1_000_000 + second * written_per_second;
                let lacking =
                    PartitionBacklog { partition: 0, next, end, records: end.abs_diff(next), oldest_ms: Some(0) };
                backlog.set_partition(0, Some(Measured::Known(lacking)));
                backlog.sum_up(second as u64 * 1_000);
            }
            backlog.trend(1_800_000)
        };
        assert_eq!([trend(1, 0), trend(100, 50)], [Trend::Growing; 2]);
        assert_eq!([trend(100, 100), trend(100, 97)], [Trend::Steady; 2]);
        assert_eq!([trend(0, 0), trend(100, 150)], [Trend::Stalled, Trend::Shrinking]);
    }

    #[test]
    fn a_history_is_bounded_and_ends_with_the_present() {
        let mut backlog = backlog();
        (0..5_000).for_each(|second| set(&mut backlog, 0, second, 0, second * 1_000));
        assert_eq!(backlog.history.len(), SAMPLES_MAX);
        assert_eq!(backlog.history[0], Sample { at_ms: 4_409_000, records: 4_409, position: 0 });
        assert_eq!(backlog.history.last(), Some(&Sample { at_ms: 4_999_000, records: 4_999, position: 0 }));
    }
}
