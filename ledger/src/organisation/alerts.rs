//! This module stores the organisation's alerts.
//!
//! An alert is one of the [findings](crate::findings) of any of its nodes, with repeats folded into it. Raft may apply
//! a command twice, so every command is idempotent.

use crate::findings::{Finding, Subject};
use std::collections::BTreeMap;
use waybill_types::{NodeId, codec_enum, codec_struct};

/// A finding that comes this long after the last of its kind starts a new alert.
pub const FOLD_WITHIN_MS: u64 = 6 * 3_600_000;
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
}
codec_struct!(Alert { id, finding, first_ms, last_ms, count, expected });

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
    /// Adds findings.
    Raise(Raise),
    /// Marks the alert with this id as expected. If it is already marked, the first mark stays.
    Expect((u64, Expected)),
}
codec_enum!(AlertCommand { 1 => Raise(it), 2 => Expect(it) });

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

    /// Returns the alerts that the command started or marked.
    pub(super) fn apply(&mut self, command: AlertCommand) -> Vec<u64> {
        match command {
            AlertCommand::Raise(Raise { node, time_ms, findings }) => {
                if let Some((_, started)) = self.raised.get(&node).filter(|(last_ms, _)| *last_ms == time_ms) {
                    return started.clone();
                }
                let started = findings.into_iter().filter_map(|(finding, count)| self.add(finding, count, time_ms));
                let started: Vec<u64> = started.collect();
                self.raised.insert(node, (time_ms, started.clone()));
                started
            }
            AlertCommand::Expect((id, expected)) => {
                let Some(alert) = self.alerts.get_mut(&id) else { return Vec::new() };
                alert.expected.get_or_insert(expected);
                vec![id]
            }
        }
    }

    /// Returns the id of a new alert; none if the finding was folded into an earlier one.
    fn add(&mut self, finding: Finding, count: u64, time_ms: u64) -> Option<u64> {
        let key = finding.key();
        let earlier =
            self.alerts.values_mut().rfind(|alert| alert.finding.subject == key.0 && alert.finding.key() == key);
        // Do not fold unusual behaviour into an alert that is marked as expected. The detector keeps quiet about what
        // is expected, so anything that it still reports goes beyond that.
        let earlier = earlier.filter(|alert| alert.expected.is_none() || finding.unusual.is_none());
        if let Some(alert) = earlier.filter(|alert| time_ms.saturating_sub(alert.last_ms) < FOLD_WITHIN_MS) {
            alert.finding = finding;
            alert.last_ms = alert.last_ms.max(time_ms);
            alert.count = alert.count.saturating_add(count);
            return None;
        }
        if self.alerts.len() >= ALERTS_MAX {
            self.evict();
        }
        self.last_id += 1;
        let id = self.last_id;
        self.alerts.insert(id, Alert { id, finding, first_ms: time_ms, last_ms: time_ms, count, expected: None });
        Some(id)
    }

    /// Drops the stalest alert of the subject that has the most, so that nobody can push out the alerts about others.
    fn evict(&mut self) {
        let mut counts = BTreeMap::<&Subject, usize>::new();
        self.iter().for_each(|alert| *counts.entry(&alert.finding.subject).or_default() += 1);
        let victim = self.iter().min_by_key(|alert| (std::cmp::Reverse(counts[&alert.finding.subject]), alert.last_ms));
        if let Some(id) = victim.map(|alert| alert.id) {
            self.alerts.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::{Check, UNUSUAL, Unusual};
    use crate::organisation::{Command, Organisation};
    use waybill_types::Codec;

    fn unusual(user: &str, feature: &str) -> Finding {
        let unusual = Unusual { feature: feature.into(), value: f64::NAN, usual_low: 0.0, usual_high: 2.5 };
        let about_user = Finding::failed(Check::DeniedPull, Subject::User(user.into()));
        Finding { kind: UNUSUAL.into(), unusual: Some(unusual), ..about_user }
    }

    fn raise(node: u32, time_ms: u64, finding: Finding) -> AlertCommand {
        AlertCommand::Raise(Raise { node: NodeId(node), time_ms, findings: vec![(finding, 2)] })
    }

    fn expect(id: u64, by: &str) -> AlertCommand {
        AlertCommand::Expect((id, Expected { by: by.into(), at_ms: 9 }))
    }

    #[test]
    fn repeats_fold_until_they_pause_and_a_command_that_comes_twice_counts_once() {
        let mut list = AlertList::default();
        for (command, started) in [
            (raise(1, 10, unusual("alice", "bytes")), &[1][..]),
            (raise(1, 10, unusual("alice", "bytes")), &[1]),
            (raise(2, 10, unusual("alice", "bytes")), &[]),
            (raise(1, 11, unusual("alice", "requests")), &[2]),
            (raise(1, 12, unusual("bob", "bytes")), &[3]),
            (raise(1, 9 + FOLD_WITHIN_MS, unusual("alice", "bytes")), &[]),
            (raise(1, 9 + 2 * FOLD_WITHIN_MS, unusual("alice", "bytes")), &[4]),
        ] {
            assert_eq!(list.apply(command), started);
        }
        let first = list.get(1).unwrap();
        assert_eq!((first.count, first.first_ms, first.last_ms), (6, 10, 9 + FOLD_WITHIN_MS));
    }

    #[test]
    fn what_is_unusual_after_a_mark_is_a_new_alert() {
        let mut list = AlertList::default();
        list.apply(raise(1, 1, unusual("alice", "bytes")));
        list.apply(expect(1, "bob"));
        assert_eq!(list.apply(raise(1, 2, unusual("alice", "bytes"))), [2]);
    }

    #[test]
    fn a_flood_about_one_subject_pushes_out_only_its_own_alerts() {
        let mut list = AlertList::default();
        list.apply(raise(1, 0, unusual("alice", "bytes")));
        (1..=1100).for_each(|time| drop(list.apply(raise(1, time, unusual("bob", &time.to_string())))));
        assert_eq!(list.iter().count(), ALERTS_MAX);
        assert_eq!(list.iter().map(|alert| alert.id).take(2).collect::<Vec<_>>(), [1, 103]);
    }

    #[test]
    fn the_first_mark_stays_and_is_in_a_snapshot() {
        let one = Organisation::new(1).unwrap();
        let other = Organisation::new(1).unwrap();
        for command in [raise(1, 7, unusual("alice", "bytes")), expect(1, "bob"), expect(1, "eve"), expect(2, "eve")] {
            one.apply(&Command::Alerts(command).to_bytes());
        }
        other.install(&one.snapshot()).unwrap();
        one.alerts(|one| other.alerts(|other| assert_eq!(one, other)));
        assert_eq!(other.alerts(|list| list.get(1).unwrap().expected.clone()).unwrap().by, "bob");
    }
}
