//! Records what the members of a consumer group or a share group have received of one topic, and checks it. All members
//! read with `read_committed`, from the start of the topic unless the group [begins at the end](Group::at_latest).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::finding::{Finding, Kind};
use crate::history::{Log, Outcome, Seen, Write};

/// The settings of a share group. No fault of a round repeats often enough to use up a record's deliveries.
pub const SHARE_SETTINGS: [(&str, &str); 4] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.isolation.level", "read_committed"),
    ("share.delivery.count.limit", "10"),
    ("share.record.lock.duration.ms", "15000"),
];

/// How a group's members divide a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupType {
    /// Each partition has one member, which reads it in order and commits its offset.
    Consumer,
    /// Each record goes to any member, which acknowledges it.
    Share,
}

/// A record that a consumer has got, with the times of its fetch by the run's clock.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    /// What the consumer has got.
    pub record: Seen,
    /// No later than the fetch was sent.
    pub asked_at: Duration,
    /// No earlier than its answer arrived.
    pub got_at: Duration,
}

/// One group's history.
#[derive(Clone, Debug)]
pub struct Group {
    /// The organisation at whose nodes it reads.
    pub organisation: &'static str,
    /// All that its members have got, repeats included.
    pub deliveries: Vec<Delivery>,
    group_type: GroupType,
    /// For a group that begins at the end, the offset from which it must get each partition's records, once that is
    /// known.
    starts: Option<BTreeMap<i32, i64>>,
    /// When a broker first confirmed that a record is accepted, by the record's number.
    confirmed: BTreeMap<usize, Duration>,
    redelivered: BTreeSet<usize>,
    is_restoring: bool,
}

impl Group {
    /// A group that has got nothing yet.
    pub fn new(organisation: &'static str, group_type: GroupType) -> Self {
        Group {
            organisation,
            deliveries: Vec::new(),
            group_type,
            starts: None,
            confirmed: BTreeMap::new(),
            redelivered: BTreeSet::new(),
            is_restoring: false,
        }
    }

    /// A group with `latest`, which is owed nothing of a partition until it [has a position](Self::note_position)
    /// there.
    pub fn at_latest(organisation: &'static str, group_type: GroupType) -> Self {
        Group { starts: Some(BTreeMap::new()), ..Group::new(organisation, group_type) }
    }

    /// Notes that a broker has stored the group's position in a partition. No restore excuses a skip from then on.
    pub fn note_position(&mut self, partition: i32, offset: i64) {
        if let Some(starts) = &mut self.starts {
            starts.entry(partition).or_insert(offset);
        }
    }

    /// Whether the group begins at the end, and has no position in this partition yet.
    pub fn lacks_position(&self, partition: i32) -> bool {
        self.starts.as_ref().is_some_and(|starts| !starts.contains_key(&partition))
    }

    /// Notes that so much time has passed that the group's offsets may have expired.
    pub fn forget_positions(&mut self) {
        self.starts.iter_mut().for_each(BTreeMap::clear);
    }

    /// Notes that a member has got a record.
    pub fn deliver(&mut self, delivery: Delivery) {
        let number = delivery.record.number;
        if self.confirmed.get(&number).is_some_and(|confirmed_at| *confirmed_at <= delivery.asked_at) {
            self.redelivered.insert(number);
        }
        self.deliveries.push(delivery);
    }

    /// Notes that a broker has confirmed that a share group has accepted a record.
    pub fn confirm(&mut self, number: usize, now: Duration) {
        if !self.is_restoring {
            self.confirmed.entry(number).or_insert(now);
        }
    }

    /// Notes that the organisation is about to go back to a backup, or has done so. It then forgets what it has
    /// confirmed since that backup was taken.
    pub fn set_restoring(&mut self, is_restoring: bool) {
        self.is_restoring = is_restoring;
        self.forget_confirmations();
    }

    /// Notes that the organisation has lost its groups.
    pub fn forget_confirmations(&mut self) {
        self.confirmed.clear();
    }

    /// The acknowledged records that the group has not got so far. It must get those that are still `readable` at its
    /// organisation. A consumer group must also have got the lasting ones that it has gone past.
    pub(crate) fn skipped(&self, log: &Log, readable: &BTreeSet<usize>) -> Option<Finding> {
        let delivered = BTreeSet::from_iter(self.deliveries.iter().map(|delivery| delivery.record.number));
        let is_passed = |number: usize| {
            let mut later = delivered.range(number..).filter_map(|later| log.writes.get(*later));
            self.group_type == GroupType::Consumer && later.any(|it| it.partition == log.writes[number].partition)
        };
        let is_due = |number: &usize| {
            let write = &log.writes[*number];
            // Compaction may remove a tombstone or a replaced record at any moment, and so may retention any record.
            let stays = !write.is_tombstone && !log.is_replaced(*number) && !log.is_expiring();
            write.outcome == Outcome::Kept && stays && readable.contains(number)
                || log.is_lasting(*number) && is_passed(*number)
        };
        let missing = (0..log.writes.len()).filter(|number| !delivered.contains(number));
        let skipped = missing.filter(|number| self.has_begun_before(&log.writes[*number])).filter(is_due);
        Kind::Skipped.among(self.describe(log), skipped)
    }

    /// What is wrong with the records that the group has got.
    pub(crate) fn findings(&self, log: &Log) -> Vec<Finding> {
        let place = self.describe(log);
        let cases =
            |is_wrong: &dyn Fn(&Delivery) -> bool| Vec::from_iter(self.deliveries.iter().filter(|it| is_wrong(it)));
        let uncommitted = cases(&|delivery| log.committed(delivery.record.number).is_none());
        let misplaced = cases(&|it| log.committed(it.record.number).is_some_and(|write| !write.is_at(it.record)));
        let revoked = cases(&|delivery| log.is_withheld(self.organisation, delivery.record.number, delivery.got_at));
        let findings = [
            Kind::Uncommitted.among(&place, uncommitted),
            Kind::Misplaced.among(&place, misplaced),
            Kind::RevokedButServed.among(&place, revoked),
            Kind::Redelivered.among(&place, &self.redelivered),
        ];
        findings.into_iter().flatten().collect()
    }

    fn has_begun_before(&self, write: &Write) -> bool {
        let Some(starts) = &self.starts else { return true };
        starts.get(&write.partition).zip(write.offset).is_some_and(|(start, offset)| *start <= offset)
    }

    fn describe(&self, log: &Log) -> String {
        format!("records of {} in a {:?} group at {}", log.topic.name, self.group_type, self.organisation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::tests::{kept, log_of};

    fn delivery(number: usize, at_s: u64) -> Delivery {
        let at = Duration::from_secs(at_s);
        Delivery { record: Seen { partition: 0, offset: number as i64, number }, asked_at: at, got_at: at }
    }

    fn kinds(group: &Group, log: &Log) -> Vec<Kind> {
        group.findings(log).iter().map(|finding| finding.kind).collect()
    }

    #[test]
    fn a_share_group_may_deliver_neither_an_aborted_record_nor_an_accepted_one() {
        let log = log_of(vec![kept(0, "a"), Write { outcome: Outcome::Aborted, ..kept(1, "a") }]);
        let mut group = Group::new("globex", GroupType::Share);
        group.confirm(0, Duration::from_secs(2));
        group.deliver(delivery(0, 1));
        assert_eq!(kinds(&group, &log), [], "that fetch may have been answered before the confirmation");
        group.deliver(delivery(0, 3));
        group.deliver(delivery(1, 3));
        assert_eq!(kinds(&group, &log), [Kind::Uncommitted, Kind::Redelivered]);
    }

    #[test]
    fn a_group_must_get_what_is_readable_and_a_consumer_group_also_what_it_has_passed() {
        let log = log_of(vec![kept(0, "a"), kept(1, "b")]);
        for (group_type, readable, is_skipped) in
            [(GroupType::Share, &[0, 1][..], true), (GroupType::Share, &[], false), (GroupType::Consumer, &[], true)]
        {
            let mut group = Group::new("globex", group_type);
            group.deliver(delivery(1, 1));
            let readable = readable.iter().copied().collect();
            assert_eq!(group.skipped(&log, &readable).is_some(), is_skipped, "{group_type:?} with {readable:?}");
            group.deliver(delivery(0, 2));
            assert_eq!(group.skipped(&log, &readable), None);
        }
    }

    #[test]
    fn a_revoked_reader_may_get_earlier_records_and_later_ones_only_under_a_new_grant() {
        let mut log = log_of(vec![kept(0, "a")]);
        log.confirm_revocation("globex");
        log.writes.push(kept(1, "b"));
        log.begin_grant("globex", Duration::from_secs(5));
        let mut group = Group::new("globex", GroupType::Consumer);
        group.deliver(delivery(0, 4));
        group.deliver(delivery(1, 6));
        assert_eq!(kinds(&group, &log), []);
        group.deliver(delivery(1, 4));
        assert_eq!(kinds(&group, &log), [Kind::RevokedButServed]);
    }
}
