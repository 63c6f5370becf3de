//! This module stores the organisation's alerts.
//!
//! An alert is one of the [findings](crate::findings) of any of its nodes, with repeats folded into it. Raft may apply
//! a command twice, so every command is idempotent.

use crate::findings::{Finding, Subject};
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::{NodeId, codec_enum, codec_struct};

/// A finding that comes this long after the last of its kind starts a new alert.
pub const FOLD_WITHIN_MS: u64 = 6 * 3_600_000;
/// A condition that returns this soon after its end opens the same alert again, so that one which comes and goes sends
/// no flood of events. A later return starts a new alert.
const REOPEN_WITHIN_MS: u64 = 15 * 60_000;
/// How many alerts are kept.
const ALERTS_MAX: usize = 1000;

/// A finding and its repeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    /// The alert's id. Ids count from 1 and are never reused.
    pub id: u64,
    /// The most recent of the alert's findings.
    pub finding: Finding,
    /// When the first finding was raised, in milliseconds since 1970.
    pub first_ms: u64,
    /// When the latest finding was raised, in milliseconds since 1970.
    pub last_ms: u64,
    /// How many findings have been folded into the alert.
    pub count: u64,
    /// Set once an operator has marked it as expected.
    pub expected: Option<Expected>,
    /// Who still sees its condition, and whether that has ended.
    pub course: Course,
}

impl Alert {
    /// Whether the alert still asks for attention: it is neither over, nor marked as expected.
    pub fn is_open(&self) -> bool {
        self.expected.is_none() && self.course.over_ms.is_none()
    }

    /// Whether a finding with the same key, raised at this time, is folded into this alert.
    fn takes_repeat(&self, time_ms: u64) -> bool {
        // Do not fold unusual behaviour into an alert that is marked as expected. The detector keeps quiet about what
        // is expected, so anything that it still reports goes beyond that. Nor does a mark cover a condition's return.
        match self.course.over_ms {
            Some(over_ms) => self.expected.is_none() && time_ms.saturating_sub(over_ms) < REOPEN_WITHIN_MS,
            None if self.expected.is_some() && self.finding.unusual.is_some() => false,
            None => time_ms.saturating_sub(self.last_ms) < FOLD_WITHIN_MS,
        }
    }
}

/// Leaves out the `course`, which has a section of its own that snapshots of earlier versions lack.
impl Codec for Alert {
    fn encode(&self, out: &mut Vec<u8>) {
        self.id.encode(out);
        self.finding.encode(out);
        (self.first_ms, self.last_ms).encode(out);
        self.count.encode(out);
        self.expected.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (id, finding) = Codec::decode(input)?;
        let (first_ms, last_ms) = Codec::decode(input)?;
        let (count, expected) = Codec::decode(input)?;
        Ok(Alert { id, finding, first_ms, last_ms, count, expected, course: Course::default() })
    }
}

/// What has become of an alert's condition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Course {
    /// The nodes that have raised the alert, and have not ended it. Those that raised it before rules 0.5 are missing.
    pub seen_by: BTreeSet<NodeId>,
    /// When the alert was marked as over, in milliseconds since 1970.
    pub over_ms: Option<u64>,
}
codec_struct!(Course { seen_by, over_ms });

/// Who marked an alert as expected, and when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expected {
    /// The user who marked the alert.
    pub by: String,
    /// Milliseconds since 1970.
    pub at_ms: u64,
}
codec_struct!(Expected { by, at_ms });

/// A change of the alerts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlertCommand {
    /// Adds findings, as before rules 0.5.
    Raise(Raise),
    /// Marks the alert with this id as expected. If it is already marked, the first mark stays.
    Expect((u64, Expected)),
    /// Adds findings, keeps those about different places apart, and notes that the node sees them. Needs rules 0.5.
    Report(Raise),
    /// Notes that conditions have ended at this time, in milliseconds since 1970. Needs rules 0.5.
    End((u64, Vec<Ending>)),
}
codec_enum!(AlertCommand { 1 => Raise(it), 2 => Expect(it), 3 => Report(it), 4 => End(it) });

/// Says that some nodes no longer see an alert's condition. The alert is over once no node does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// The alert's id.
    pub alert: u64,
    /// The alert's count when it was judged. If a finding has come since, the ending is outdated and has no effect.
    pub count: u64,
    /// The nodes that no longer see the condition.
    pub nodes: BTreeSet<NodeId>,
}
codec_struct!(Ending { alert, count, nodes });

/// What one node has found since its last command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Raise {
    /// The node that reports the findings.
    pub node: NodeId,
    /// The time on that node's clock, in milliseconds since 1970. Two commands of one node never have the same time, so
    /// this also identifies a repeated command.
    pub time_ms: u64,
    /// The findings, each with the number of times that it was raised.
    pub findings: Vec<(Finding, u64)>,
}
codec_struct!(Raise { node, time_ms, findings });

/// All alerts.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AlertList {
    last_id: u64,
    alerts: BTreeMap<u64, Alert>,
    /// The time of each node's last [`Raise`], and the alerts that it started.
    raised: BTreeMap<NodeId, (u64, Vec<u64>)>,
}
codec_struct!(AlertList { last_id, alerts, raised });

impl AlertList {
    /// The id of the newest alert; 0 before the first.
    pub fn last_id(&self) -> u64 {
        self.last_id
    }

    /// The alert with this id, if it is still kept.
    pub fn get(&self, id: u64) -> Option<&Alert> {
        self.alerts.get(&id)
    }

    /// The alerts that are kept, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Alert> {
        self.alerts.values()
    }

    /// Whether a snapshot needs the section with the [courses](Self::encode_courses).
    pub(super) fn has_courses(&self) -> bool {
        self.iter().any(|alert| alert.course != Course::default())
    }

    pub(super) fn encode_courses(&self, out: &mut Vec<u8>) {
        self.iter().for_each(|alert| alert.course.encode(out));
    }

    pub(super) fn decode_courses(&mut self, input: &mut Reader) -> Result<(), DecodeError> {
        for alert in self.alerts.values_mut() {
            alert.course = Course::decode(input)?;
        }
        Ok(())
    }

    /// Returns the alerts that the command started, marked as expected, or marked as over.
    pub(super) fn apply(&mut self, command: AlertCommand) -> Vec<u64> {
        match command {
            AlertCommand::Raise(raise) => self.raise(raise, None),
            AlertCommand::Report(raise) => {
                let reporter = raise.node;
                self.raise(raise, Some(reporter))
            }
            AlertCommand::Expect((id, expected)) => {
                let Some(alert) = self.alerts.get_mut(&id) else { return Vec::new() };
                alert.expected.get_or_insert(expected);
                vec![id]
            }
            AlertCommand::End((time_ms, endings)) => {
                endings.into_iter().filter_map(|ending| self.end(ending, time_ms)).collect()
            }
        }
    }

    /// `reporter` is the node of an [`AlertCommand::Report`].
    fn raise(&mut self, Raise { node, time_ms, findings }: Raise, reporter: Option<NodeId>) -> Vec<u64> {
        if let Some((_, started)) = self.raised.get(&node).filter(|(last_ms, _)| *last_ms == time_ms) {
            return started.clone();
        }
        let started = findings.into_iter().filter_map(|(finding, count)| self.add(finding, count, time_ms, reporter));
        let started: Vec<u64> = started.collect();
        self.raised.insert(node, (time_ms, started.clone()));
        started
    }

    /// Returns the id of a new alert; none if the finding was folded into an earlier one.
    fn add(&mut self, finding: Finding, count: u64, time_ms: u64, reporter: Option<NodeId>) -> Option<u64> {
        let key = finding.key();
        let place = finding.place();
        let is_same = |other: &Finding| {
            other.subject == finding.subject && other.key() == key && (reporter.is_none() || other.place() == place)
        };
        let earlier = self.alerts.values_mut().rfind(|alert| is_same(&alert.finding));
        if let Some(alert) = earlier.filter(|alert| alert.takes_repeat(time_ms)) {
            alert.finding = finding;
            alert.last_ms = alert.last_ms.max(time_ms);
            alert.count = alert.count.saturating_add(count);
            alert.course.seen_by.extend(reporter);
            alert.course.over_ms = None;
            return None;
        }
        if self.alerts.len() >= ALERTS_MAX {
            self.evict();
        }
        self.last_id += 1;
        let id = self.last_id;
        let course = Course { seen_by: reporter.into_iter().collect(), over_ms: None };
        let alert = Alert { id, finding, first_ms: time_ms, last_ms: time_ms, count, expected: None, course };
        self.alerts.insert(id, alert);
        Some(id)
    }

    /// Returns the alert's id if this makes it over.
    fn end(&mut self, Ending { alert: id, count, nodes }: Ending, time_ms: u64) -> Option<u64> {
        let alert = self.alerts.get_mut(&id).filter(|alert| alert.count == count)?;
        alert.course.seen_by.retain(|node| !nodes.contains(node));
        if !alert.course.seen_by.is_empty() {
            return None;
        }
        // The clock of the node that raised the alert may be ahead.
        alert.course.over_ms.get_or_insert(time_ms.max(alert.last_ms));
        Some(id)
    }

    /// Drops the stalest alert of the subject that has the most, so that nobody can push out the alerts about others.
    /// Alerts that are over go first.
    fn evict(&mut self) {
        let mut counts = BTreeMap::<&Subject, usize>::new();
        self.iter().for_each(|alert| *counts.entry(&alert.finding.subject).or_default() += 1);
        let victim = self.iter().min_by_key(|alert| {
            (std::cmp::Reverse(counts[&alert.finding.subject]), alert.course.over_ms.is_none(), alert.last_ms)
        });
        if let Some(id) = victim.map(|alert| alert.id) {
            self.alerts.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests;
