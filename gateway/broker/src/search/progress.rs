//! This module tracks how far a search has looked, and what it has left out.

use super::InFile;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;
use waybill_protocol::text::size;
use waybill_types::Offset;
use waybill_types::calendar::utc;
use waybill_types::plural::{agreeing, count};

/// All that the steps so far have covered. The next step starts from it, so the node keeps nothing in between.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The topic's id. The name is not enough, because it can come to mean another topic between two steps.
    pub topic_id: String,
    /// How many partitions the topic has.
    pub partitions: u32,
    /// The partition that is being searched. All partitions before it are done.
    pub partition: u32,
    /// The offsets that are left to search in that partition. The end is fixed when the search reaches the partition,
    /// because a busy partition would otherwise never be finished.
    pub remaining: Option<Range<Offset>>,
    /// Where the last step has ended within the file at the start of those offsets, if it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_file: Option<InFile>,
    /// How many records were compared.
    pub records: u64,
    /// The size of their batches, as they are stored.
    pub bytes: u64,
    /// The number of records that have matched.
    pub matches: u64,
    /// What was left out, with one item for each reason.
    pub omitted: Vec<Omitted>,
    /// The senders that have failed to serve a batch. They are not waited for again.
    pub absent: BTreeSet<String>,
}

/// The offsets that were not searched for one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omitted {
    /// Why the offsets were not searched.
    pub reason: Omission,
    /// The number of omitted offsets.
    pub offsets: u64,
    /// The partition of the first omitted offset.
    pub partition: u32,
    /// The first omitted offset.
    pub offset: Offset,
}

/// Why offsets were not searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Omission {
    /// Retention or the owner has deleted them, and they are gone.
    Deleted,
    /// They were never delivered to the organisation, and cannot be: it has no grant, they were refused, or their
    /// sender has left.
    NotOurs,
    /// The topic is lazy, and the batches are still at their sender.
    NotPulled,
    /// The batches' sender, or our own store, cannot serve them at the moment.
    Unavailable,
    /// A quarantine, a hold or a contract keeps them from us.
    Withheld,
    /// The batches or their key are lost or damaged. A deletion that came after our grant had ended can look the same.
    Unreadable,
    /// This node may not have the partition's ledger up to its end.
    Behind,
    /// The topic has ended, and this node has none of its ledgers.
    NoLedger,
    /// The records or files were read, but are in a form that could hide what is looked for, such as PDF.
    NotUnderstood,
    /// The offsets are files, and the search has not asked for their contents.
    ContentsNotRead,
}

impl Omission {
    /// Whether the omitted offsets could hold a match that the organisation has, or has a right to.
    pub fn may_hide_matches(self) -> bool {
        !matches!(self, Omission::Deleted | Omission::NotOurs)
    }
}

impl Progress {
    /// Whether it has passed the last partition.
    pub fn is_finished(&self) -> bool {
        self.partition >= self.partitions
    }

    /// Whether the search is finished and has omitted nothing that could hide a match.
    pub fn is_complete(&self) -> bool {
        self.is_finished() && !self.omitted.iter().any(|omitted| omitted.reason.may_hide_matches())
    }

    /// Whether it has left out offsets for this reason.
    pub fn has_omitted(&self, reason: Omission) -> bool {
        self.omitted.iter().any(|omitted| omitted.reason == reason)
    }

    /// Estimates how much of the search is done, giving all partitions the same weight.
    pub fn percent(&self) -> u64 {
        let within = self.remaining.as_ref().map_or(0.0, |left| left.start as f64 / left.end.max(1) as f64);
        (100.0 * (f64::from(self.partition) + within) / f64::from(self.partitions.max(1))) as u64
    }

    /// Says how far it has looked, and then each reason for which it has left something out.
    /// `until_ms` is the end of the period that was searched, if it has one.
    pub fn describe(&self, until_ms: Option<u64>) -> Vec<String> {
        let partition = self.partition;
        let partitions = count(self.partitions, "partition");
        let extent = match &self.remaining {
            _ if self.is_finished() => {
                let all = format!("all {partitions}");
                let all = agreeing(self.partitions, "the only partition", &all);
                until_ms.map_or(format!("to the end of {all}"), |until_ms| format!("up to {} in {all}", utc(until_ms)))
            }
            Some(left) => format!("up to offset {} of partition {partition}, of {partitions}", left.start),
            None => format!("up to the start of partition {partition}, of {partitions}"),
        };
        let matches = count(self.matches, "match");
        let records = count(self.records, "record");
        let searched = format!("{matches} in {records} ({}), searched {extent}.", size(self.bytes));
        [searched].into_iter().chain(self.omitted.iter().map(Omitted::describe)).collect()
    }

    pub(super) fn omit(&mut self, reason: Omission, offsets: Range<Offset>) {
        let count = offsets.end.abs_diff(offsets.start);
        match self.omitted.iter_mut().find(|omitted| omitted.reason == reason) {
            Some(omitted) => omitted.offsets = omitted.offsets.saturating_add(count),
            None => {
                self.omitted.push(Omitted { reason, offsets: count, partition: self.partition, offset: offsets.start })
            }
        }
    }
}

impl Omitted {
    fn describe(&self) -> String {
        let Omitted { reason, offsets, partition, offset } = self;
        let agree = |singular, plural| agreeing(*offsets, singular, plural);
        let why = match reason {
            Omission::Deleted => agree("is deleted", "are deleted"),
            Omission::NotOurs => agree(
                "was never delivered to your organisation, which cannot get it",
                "were never delivered to your organisation, which cannot get them",
            ),
            Omission::NotPulled => {
                agree("of this lazy topic is still at its sender", "of this lazy topic are still at their sender")
            }
            Omission::Unavailable => {
                "cannot be fetched now. The sender or your store may be offline, or a restore may await `--confirm`"
            }
            Omission::Withheld => agree(
                "is withheld by a quarantine, a hold or the topic's contract",
                "are withheld by a quarantine, a hold or the topic's contract",
            ),
            Omission::Unreadable => agree(
                "is no longer on your nodes, is damaged, or has lost its key",
                "are no longer on your nodes, are damaged, or have lost their key",
            ),
            Omission::NotUnderstood => agree(
                "is not understood, as with a PDF or with Avro whose schema is missing",
                "are not understood, as with a PDF or with Avro whose schema is missing",
            ),
            Omission::ContentsNotRead => {
                agree("is a file whose contents were not read", "are files whose contents were not read")
            }
            Omission::NoLedger => {
                return "Not searched: the whole topic, since this node lacks its ledger.".into();
            }
            Omission::Behind => {
                return format!(
                    "Not searched: what follows offset {offset} of partition {partition}, since this node is catching up, \
                     or cannot reach the partition's replicas."
                );
            }
        };
        format!("Not searched: {} {why}. The first is {offset} in partition {partition}.", count(*offsets, "offset"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_complete_only_at_the_end_and_without_a_gap() {
        let mut progress = Progress { partitions: 2, partition: 1, remaining: Some(5..10), ..Progress::default() };
        progress.omit(Omission::Deleted, 0..2);
        progress.omit(Omission::NotOurs, 2..5);
        assert_eq!((progress.is_complete(), progress.percent()), (false, 75));
        let mut finished = Progress { partition: 2, remaining: None, ..progress };
        assert!(finished.is_complete());
        finished.omit(Omission::Behind, 10..10);
        assert!(!finished.is_complete());
    }
}
