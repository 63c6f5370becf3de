//! What the workload has done, and the rules for what a consumer may read afterwards.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::{Deletion, Topic};

/// For grep. Every value is one marker.
pub const MARKER_PATTERN: &str = "marker-[a-z0-9_-]*-end";

pub fn marker(topic: &str, number: usize) -> String {
    format!("marker-{topic}-{number}-end")
}

/// A promise that was broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// An acknowledged record is missing.
    Lost,
    /// A consumer cannot get to the end of a partition.
    Unreadable,
    /// A record is there twice, out of order, or not at its acknowledged offset.
    Misplaced,
    /// A record was never sent or was aborted, or only a part of its transaction is there.
    Uncommitted,
    /// A key has a value that a later record has replaced or deleted.
    StaleKey,
    /// A consumer gets an erased record.
    ErasedButServed,
    /// A store has an erased record.
    ErasedButStored,
    /// The same, and its organisation has signed that it has not.
    SignedButStored,
    /// An organisation never confirms an erasure.
    Unconfirmed,
    /// A reader never signs for a file.
    Unsigned,
    /// A store has a sealed record in the clear.
    Unsealed,
    /// An alert, although all are honest.
    Accused,
    /// A node has panicked.
    Panic,
    /// A writer, or the whole round, could not go on.
    Stuck,
}

#[derive(Debug)]
pub struct Finding {
    pub kind: Kind,
    pub detail: String,
}

impl Kind {
    pub fn at(self, detail: impl ToString) -> Finding {
        Finding { kind: self, detail: detail.to_string() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Acknowledged and, in a transaction, committed.
    Kept,
    /// The producer has got an error, which leaves both open.
    Unknown,
    Aborted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Erasure {
    None,
    /// The order has got no answer, or a refusal.
    Tried,
    Ordered,
}

/// One record. Its number is its place among the topic's.
#[derive(Clone, Debug)]
pub struct Write {
    pub partition: i32,
    pub key: String,
    pub is_tombstone: bool,
    /// The number of its transaction's first record.
    pub transaction: Option<usize>,
    pub outcome: Outcome,
    pub offset: Option<i64>,
    pub erasure: Erasure,
}

/// A record that a consumer has got, by the number that it carries.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    pub partition: i32,
    pub offset: i64,
    pub number: usize,
}

/// One topic's history.
pub struct Log {
    pub topic: Topic,
    pub writes: Vec<Write>,
    pub is_deleted: bool,
    /// Whether its writer has given up.
    pub is_stuck: bool,
}

pub struct History(pub Vec<Log>);

impl History {
    pub fn counts(&self) -> [(&'static str, usize); 5] {
        let writes = || self.0.iter().flat_map(|log| log.writes.iter().enumerate());
        let ended =
            |outcome| writes().filter(|(number, it)| it.transaction == Some(*number) && it.outcome == outcome).count();
        [
            ("records acknowledged", writes().filter(|(_, it)| it.outcome == Outcome::Kept).count()),
            ("records erased", writes().filter(|(_, it)| it.erasure == Erasure::Ordered).count()),
            ("topics deleted", self.0.iter().filter(|log| log.is_deleted).count()),
            ("transactions committed", ended(Outcome::Kept)),
            ("transactions aborted", ended(Outcome::Aborted)),
        ]
    }
}

impl Log {
    /// The numbers of the records that break each promise. `seen` is the whole topic, and `log_start` its first offset.
    pub fn judge(&self, seen: &[Seen], log_start: i64) -> BTreeMap<Kind, BTreeSet<usize>> {
        let mut broken = BTreeMap::<Kind, BTreeSet<usize>>::new();
        let mut blame = |kind, number| _ = broken.entry(kind).or_default().insert(number);
        let (mut numbers, mut last_kept, mut last_of_key) = (BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
        for &Seen { partition, offset, number } in seen {
            let Some(write) = self.writes.get(number).filter(|write| write.outcome != Outcome::Aborted) else {
                blame(Kind::Uncommitted, number);
                continue;
            };
            let is_early = write.outcome == Outcome::Kept && last_kept.insert(partition, number) > Some(number);
            if !numbers.insert(number)
                || is_early
                || write.partition != partition
                || write.offset.is_some_and(|it| it != offset)
            {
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
            let has_expired =
                self.topic.deletion != Deletion::Never && write.offset.is_none_or(|offset| offset < log_start);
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

#[test]
fn each_broken_promise_is_found_and_nothing_else() {
    use super::plan::Writer;
    let write = |offset, key: &str| Write {
        partition: 0,
        key: key.into(),
        is_tombstone: false,
        transaction: None,
        outcome: Outcome::Kept,
        offset: Some(offset),
        erasure: Erasure::None,
    };
    let in_doubt = Write { outcome: Outcome::Unknown, transaction: Some(5), offset: None, ..write(0, "d") };
    let writes = vec![
        write(0, "a"),
        write(1, "b"),
        Write { is_tombstone: true, ..write(2, "a") },
        Write { erasure: Erasure::Ordered, ..write(3, "c") },
        Write { outcome: Outcome::Aborted, ..write(4, "e") },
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
        let topic = Topic {
            is_ordered_by_owner: false,
            name: "t",
            site: 0,
            writer: Writer::Steady,
            is_compacted,
            deletion: Deletion::Never,
            sealing: "none",
        };
        let seen: Vec<_> = numbers.iter().map(|&number| Seen { partition: 0, offset: number as i64, number }).collect();
        let expected = expected.map(|(kind, number)| (kind, [number].into())).into_iter().collect();
        assert_eq!(
            Log { topic, writes: writes.clone(), is_deleted: false, is_stuck: false }.judge(&seen, 0),
            expected,
            "{numbers:?}"
        );
    }
}
