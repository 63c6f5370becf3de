//! Records what the workload has done, and decides what a consumer may read afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::files::Folder;
use crate::finding::{Finding, Kind};
use crate::groups::Group;
use crate::lapses::{Cause, Lapse};
use crate::topics::{Deletion, Topic};

/// For grep. Every value is one marker.
pub const MARKER_PATTERN: &str = "marker-[a-z0-9_-]*-end";

/// The value of a topic's record of this number.
pub fn marker(topic: &str, number: usize) -> String {
    format!("marker-{topic}-{number}-end")
}

/// What a producer knows of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Acknowledged and, in a transaction, committed.
    Kept,
    /// The producer has got an error, which leaves both open.
    Unknown,
    /// Its transaction was never committed.
    Aborted,
}

/// Whether an operator has erased a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Erasure {
    /// Nobody has tried.
    None,
    /// The command has got no answer, or a refusal.
    Tried,
    /// A node has confirmed the command.
    Ordered,
}

/// One record. Its number is its place among the topic's.
#[derive(Clone, Debug)]
pub struct Write {
    /// Where it was sent.
    pub partition: i32,
    /// Its key.
    pub key: String,
    /// Whether it has no value.
    pub is_tombstone: bool,
    /// The number of its transaction's first record.
    pub transaction: Option<usize>,
    /// What its producer knows.
    pub outcome: Outcome,
    /// The offset in its acknowledgement.
    pub offset: Option<i64>,
    /// Whether it was erased.
    pub erasure: Erasure,
}

impl Write {
    /// Whether a consumer has found it where it was sent and acknowledged.
    pub(crate) fn is_at(&self, seen: Seen) -> bool {
        self.partition == seen.partition && self.offset.is_none_or(|offset| offset == seen.offset)
    }
}

/// A record that a consumer has got, by the number that it carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seen {
    /// Where it was read.
    pub partition: i32,
    /// Its offset there.
    pub offset: i64,
    /// Its place among the topic's writes.
    pub number: usize,
}

/// All that a consumer can read of a topic at one node.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// The committed records, partition by partition in the order of their offsets.
    pub records: Vec<Seen>,
    /// The log start offset of each partition.
    pub log_starts: Vec<i64>,
}

/// A time in which a partner may not read a topic.
#[derive(Clone, Debug)]
struct Revocation {
    reader: &'static str,
    /// The number of the first record that was sent after the owner's node had confirmed the revocation.
    first_withheld: usize,
    /// When the owner began to grant access again.
    lifted_at: Option<Duration>,
}

/// One topic's history.
#[derive(Clone)]
pub struct Log {
    /// The topic as it was created.
    pub topic: Topic,
    /// The organisation that owns it, and sends all its records.
    pub owner: &'static str,
    /// How many partitions it has now.
    pub partitions: i32,
    /// The last `retention.ms` that a node has confirmed, if an operator has changed it.
    pub retention_ms: Option<u64>,
    /// The partners that may read it now.
    pub readers: BTreeSet<&'static str>,
    /// Its records, in the order in which they were sent.
    pub writes: Vec<Write>,
    /// The groups that read it.
    pub groups: Vec<Group>,
    /// Whether the topic was deleted.
    pub is_deleted: bool,
    /// Whether its writer or an operator has given up.
    pub is_stuck: bool,
    /// The partners that have declined it for a while.
    pub declined_by: BTreeSet<&'static str>,
    revocations: Vec<Revocation>,
    /// Retention or DeleteRecords may remove the records with lower numbers than this.
    expiring_before: usize,
    /// How many records had been sent at the end of each organisation's last lapse of each kind.
    sent_before_lapse: BTreeMap<(&'static str, Cause), usize>,
}

/// All that a run has done to its network.
#[derive(Clone, Default)]
pub struct History {
    /// The topics of records.
    pub logs: Vec<Log>,
    /// The topics of files.
    pub folders: Vec<Folder>,
    /// The accidents that may have cost receipts.
    pub lapses: Vec<Lapse>,
    /// The kinds of alert for which the faults have given cause, besides those that follow from the rest.
    pub expected_alerts: Vec<&'static str>,
}

impl History {
    /// What the workload has achieved.
    pub fn counts(&self) -> [(&'static str, usize); 6] {
        let writes = || self.logs.iter().flat_map(|log| log.writes.iter().enumerate());
        let groups = self.logs.iter().flat_map(|log| &log.groups);
        let ended =
            |outcome| writes().filter(|(number, it)| it.transaction == Some(*number) && it.outcome == outcome).count();
        [
            ("records acknowledged", writes().filter(|(_, it)| it.outcome == Outcome::Kept).count()),
            ("records delivered to groups", groups.map(|group| group.deliveries.len()).sum()),
            ("records erased", writes().filter(|(_, it)| it.erasure == Erasure::Ordered).count()),
            ("topics deleted", self.logs.iter().filter(|log| log.is_deleted).count()),
            ("transactions committed", ended(Outcome::Kept)),
            ("transactions aborted", ended(Outcome::Aborted)),
        ]
    }
}

impl Log {
    /// The history of a new topic, which these partners may read.
    pub fn new(topic: Topic, owner: &'static str, readers: impl IntoIterator<Item = &'static str>) -> Self {
        Log {
            owner,
            partitions: topic.partitions(),
            retention_ms: None,
            readers: readers.into_iter().collect(),
            writes: Vec::new(),
            groups: Vec::new(),
            is_deleted: false,
            is_stuck: false,
            declined_by: BTreeSet::new(),
            revocations: Vec::new(),
            expiring_before: if topic.deletion == Deletion::Never { 0 } else { usize::MAX },
            sent_before_lapse: BTreeMap::new(),
            topic,
        }
    }

    /// Notes that the owner is about to grant access. That may take effect before it is confirmed.
    pub fn begin_grant(&mut self, reader: &'static str, now: Duration) {
        for revocation in self.revocations.iter_mut().filter(|revocation| revocation.reader == reader) {
            revocation.lifted_at.get_or_insert(now);
        }
        self.readers.insert(reader);
    }

    /// Notes that the owner's node has confirmed a revocation.
    pub fn confirm_revocation(&mut self, reader: &'static str) {
        self.readers.remove(reader);
        self.revocations.push(Revocation { reader, first_withheld: self.writes.len(), lifted_at: None });
    }

    /// Notes that the owner is about to set a retention of a few seconds.
    pub fn begin_short_retention(&mut self) {
        self.expiring_before = usize::MAX;
    }

    /// Notes that the owner's node has confirmed a retention that outlasts the run. Later records must stay.
    pub fn confirm_long_retention(&mut self) {
        self.expiring_before = self.expiring_before.min(self.writes.len());
    }

    /// Notes that a lapse of an organisation has just ended.
    pub fn note_lapse(&mut self, organisation: &'static str, cause: Cause) {
        self.sent_before_lapse.insert((organisation, cause), self.writes.len());
    }

    /// Whether a record was sent early enough for such a lapse of an organisation to concern it.
    pub(crate) fn precedes_lapse(&self, number: usize, organisation: &str, cause: Cause) -> bool {
        self.sent_before_lapse.iter().any(|(lapse, sent)| *lapse == (organisation, cause) && number < *sent)
    }

    /// Whether the log start may move past new records.
    pub fn is_expiring(&self) -> bool {
        self.expiring_before == usize::MAX
    }

    /// The topic's name for the clients of an organisation.
    pub fn name_at(&self, organisation: &str) -> String {
        name_at(organisation, self.owner, self.topic.name)
    }

    /// The offset that a consumer of a partition must at least get to.
    pub fn end_of(&self, partition: i32) -> i64 {
        let kept = self.writes.iter().filter(|write| write.partition == partition && write.outcome == Outcome::Kept);
        kept.filter_map(|write| write.offset).max().map_or(0, |last| last + 1)
    }

    /// Whether an organisation's consumers may read the topic now.
    pub(crate) fn is_readable_by(&self, organisation: &str) -> bool {
        !self.is_deleted && (self.owner == organisation || self.readers.contains(organisation))
    }

    /// Whether the owner has ever revoked a partner's access.
    pub(crate) fn has_revocations(&self) -> bool {
        !self.revocations.is_empty()
    }

    /// Whether an organisation owns the topic, or could ever read it.
    pub(crate) fn has_had_party(&self, organisation: &str) -> bool {
        self.owner == organisation || self.readers.contains(organisation) || self.has_lost_access(organisation)
    }

    /// Whether a partner's access is revoked now.
    pub(crate) fn is_revoked(&self, partner: &str) -> bool {
        self.revocations.iter().any(|revocation| revocation.reader == partner && revocation.lifted_at.is_none())
    }

    /// Whether a partner's group has got a record.
    pub(crate) fn has_reached_a_partner(&self) -> bool {
        self.groups.iter().any(|group| group.organisation != self.owner && !group.deliveries.is_empty())
    }

    /// Whether a partner has ever been without access, because it was revoked or has declined the topic.
    pub(crate) fn has_lost_access(&self, partner: &str) -> bool {
        self.declined_by.contains(partner) || self.revocations.iter().any(|revocation| revocation.reader == partner)
    }

    /// Whether a revocation keeps a record from an organisation at this time.
    pub(crate) fn is_withheld(&self, organisation: &str, number: usize, at: Duration) -> bool {
        self.revocations.iter().any(|revocation| {
            revocation.reader == organisation
                && number >= revocation.first_withheld
                && revocation.lifted_at.is_none_or(|lifted_at| at < lifted_at)
        })
    }

    /// Whether the log start may have moved past a record.
    pub(crate) fn may_expire(&self, number: usize) -> bool {
        number < self.expiring_before
    }

    /// Whether a record is acknowledged, and nothing may remove it.
    pub(crate) fn is_lasting(&self, number: usize) -> bool {
        let may_go = self.is_deleted || self.topic.is_compacted || self.may_expire(number);
        let is_intact = |write: &Write| write.outcome == Outcome::Kept && write.erasure == Erasure::None;
        !may_go && self.writes.get(number).is_some_and(is_intact)
    }

    /// Whether a later record has the same key, so that compaction may remove this one at any moment.
    pub(crate) fn is_replaced(&self, number: usize) -> bool {
        self.topic.is_compacted && self.writes[number + 1..].iter().any(|later| later.key == self.writes[number].key)
    }

    /// A record that was sent, unless its transaction was aborted.
    pub(crate) fn committed(&self, number: usize) -> Option<&Write> {
        self.writes.get(number).filter(|write| write.outcome != Outcome::Aborted)
    }

    /// The acknowledged records whose offsets are known.
    pub(crate) fn acknowledged(&self) -> impl Iterator<Item = Seen> {
        let kept = self.writes.iter().enumerate().filter(|(_, write)| write.outcome == Outcome::Kept);
        kept.filter_map(|(number, write)| Some(Seen { partition: write.partition, offset: write.offset?, number }))
    }

    /// The values of the records whose numbers are meant.
    pub(crate) fn markers(&self, is_meant: impl Fn(usize) -> bool) -> BTreeSet<String> {
        (0..self.writes.len()).filter(|number| is_meant(*number)).map(|it| marker(self.topic.name, it)).collect()
    }

    /// What is wrong with the records that a consumer has got at a node.
    pub(crate) fn findings(&self, contents: &Contents, node: &str) -> Vec<Finding> {
        let describe = |(kind, numbers): (Kind, BTreeSet<usize>)| {
            let cases = numbers.into_iter().map(|number| (number, self.writes.get(number)));
            kind.among(format!("records of {} at {node}", self.topic.name), cases)
        };
        self.judge(contents).into_iter().filter_map(describe).collect()
    }

    /// The numbers of the records that break each promise.
    fn judge(&self, contents: &Contents) -> BTreeMap<Kind, BTreeSet<usize>> {
        let mut broken = BTreeMap::<Kind, BTreeSet<usize>>::new();
        let mut blame = |kind, number| _ = broken.entry(kind).or_default().insert(number);
        let mut numbers = BTreeSet::new();
        let mut last_kept = BTreeMap::new();
        let mut last_of_key = BTreeMap::new();
        for &seen @ Seen { partition, number, .. } in &contents.records {
            let Some(write) = self.committed(number) else {
                blame(Kind::Uncommitted, number);
                continue;
            };
            let is_early = write.outcome == Outcome::Kept && last_kept.insert(partition, number) > Some(number);
            if !numbers.insert(number) || is_early || !write.is_at(seen) {
                blame(Kind::Misplaced, number);
            }
            if write.erasure == Erasure::Ordered {
                blame(Kind::ErasedButServed, number);
            }
            last_of_key.insert(&write.key, number);
        }
        let begun: BTreeSet<_> = numbers.iter().filter_map(|number| self.writes[*number].transaction).collect();
        // From the end: the keys for which a later record may have been stored.
        let mut rewritten = BTreeSet::new();
        for (number, write) in self.writes.iter().enumerate().rev() {
            let is_superseded = !rewritten.insert(&write.key) || write.is_tombstone;
            let is_before_start = |offset| offset < contents.log_starts[write.partition as usize];
            let has_expired = self.may_expire(number) && write.offset.is_none_or(is_before_start);
            if numbers.contains(&number) || write.erasure != Erasure::None || has_expired {
                continue;
            }
            let shown = last_of_key.get(&write.key).filter(|shown| **shown < number).map(|shown| &self.writes[*shown]);
            match write.outcome {
                Outcome::Kept if !(self.topic.is_compacted && is_superseded) => blame(Kind::Lost, number),
                Outcome::Kept if shown.is_some_and(|it| it.outcome == Outcome::Kept && !it.is_tombstone) => {
                    blame(Kind::StaleKey, number)
                }
                Outcome::Unknown if write.transaction.is_some_and(|first| begun.contains(&first)) => {
                    blame(Kind::Uncommitted, number)
                }
                _ => {}
            }
        }
        broken
    }
}

/// What the clients of an organisation call a topic: a partner's has its owner's name before it.
pub(crate) fn name_at(organisation: &str, owner: &str, topic: &str) -> String {
    if organisation == owner { topic.to_owned() } else { format!("{owner}.{topic}") }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::topics::Writer;

    /// An acknowledged record of partition 0.
    pub(crate) fn kept(offset: i64, key: &str) -> Write {
        Write {
            partition: 0,
            key: key.into(),
            is_tombstone: false,
            transaction: None,
            outcome: Outcome::Kept,
            offset: Some(offset),
            erasure: Erasure::None,
        }
    }

    /// The history of acme's plain topic `t`, which globex may read.
    pub(crate) fn log_of(writes: Vec<Write>) -> Log {
        Log { writes, ..Log::new(Topic::plain("t", 0, Writer::Steady), "acme", ["globex"]) }
    }

    /// Partition 0 with these records, each at the offset of its number.
    pub(crate) fn contents(numbers: &[usize], log_start: i64) -> Contents {
        let records = numbers.iter().map(|&number| Seen { partition: 0, offset: number as i64, number }).collect();
        Contents { records, log_starts: vec![log_start] }
    }

    #[test]
    fn each_broken_promise_is_found_and_nothing_else() {
        let in_doubt = Write { outcome: Outcome::Unknown, transaction: Some(5), offset: None, ..kept(0, "d") };
        let writes = vec![
            kept(0, "a"),
            kept(1, "b"),
            Write { is_tombstone: true, ..kept(2, "a") },
            Write { erasure: Erasure::Ordered, ..kept(3, "c") },
            Write { outcome: Outcome::Aborted, ..kept(4, "e") },
            in_doubt.clone(),
            in_doubt,
        ];
        for (is_compacted, numbers, expected) in [
            (false, &[0, 1, 2][..], None),
            (false, &[0, 1, 2, 5, 6], None),
            (true, &[1], None),
            (true, &[0, 1, 2], None),
            (false, &[1, 2], Some((Kind::Lost, 0))),
            (true, &[2], Some((Kind::Lost, 1))),
            (true, &[0, 1], Some((Kind::StaleKey, 2))),
            (false, &[0, 1, 1, 2], Some((Kind::Misplaced, 1))),
            (false, &[1, 0, 2], Some((Kind::Misplaced, 0))),
            (false, &[0, 1, 2, 3], Some((Kind::ErasedButServed, 3))),
            (false, &[0, 1, 2, 4], Some((Kind::Uncommitted, 4))),
            (false, &[0, 1, 2, 5], Some((Kind::Uncommitted, 6))),
        ] {
            let mut log = log_of(writes.clone());
            log.topic.is_compacted = is_compacted;
            let expected = expected.map(|(kind, number)| (kind, [number].into())).into_iter().collect();
            assert_eq!(log.judge(&contents(numbers, 0)), expected, "{numbers:?}");
        }
    }

    #[test]
    fn a_retention_that_was_lifted_excuses_only_the_records_from_before() {
        let mut log = log_of(vec![kept(0, "a")]);
        assert!(log.judge(&contents(&[], 1)).contains_key(&Kind::Lost));
        log.begin_short_retention();
        log.confirm_long_retention();
        log.writes.push(kept(1, "b"));
        assert_eq!(log.judge(&contents(&[], 2)), [(Kind::Lost, [1].into())].into());
    }
}
