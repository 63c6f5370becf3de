//! This module turns the history of holds on partners into rows of the [permissions](super::permissions) report.

use super::Permission;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_types::calendar::utc;
use waybill_types::entry::SystemChange;
use waybill_types::holds::HoldScope;
use waybill_types::{Leaf, LedgerEntry, OrgId, Outcome, TopicId};

/// What a hold paused, why, and how it ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HoldStory {
    /// `pulls`, `writes` or `both`.
    pub paused: &'static str,
    /// The owner's reason.
    pub reason: String,
    /// `released`, `revoked`, `widened` or `topic deleted`; none while it is in force.
    pub ended: Option<&'static str>,
    /// The owner's reason for a release or revocation.
    pub end_reason: Option<String>,
}

/// Reasons are quoted and escaped: another organisation may have written them.
impl fmt::Display for HoldStory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let paused = self.paused.parse().map_or(self.paused, HoldScope::in_words);
        write!(f, "{paused} paused: {:?}", self.reason)?;
        self.ended.iter().try_for_each(|ended| write!(f, "; {ended}"))?;
        self.end_reason.iter().try_for_each(|reason| write!(f, ": {reason:?}"))
    }
}

/// A row with its times in milliseconds since 1970.
type Timed = (u64, Option<u64>, Permission);

#[derive(Default)]
pub(super) struct HoldHistory {
    rows: Vec<Timed>,
    /// For each hold that is still in force, its index in `rows`.
    open: BTreeMap<(TopicId, OrgId), usize>,
}

impl HoldHistory {
    /// Processes the next leaf of the system ledger. `state` is the state after that leaf.
    pub fn note(&mut self, state: &SystemState, leaf: &Leaf, is_asked: impl Fn(&Topic) -> bool) {
        let (LedgerEntry::System(change), Outcome::Recorded) = (&leaf.entry, leaf.outcome) else { return };
        match change.unnumbered() {
            SystemChange::HoldPartner(placed) => {
                let key = (placed.topic, placed.partner.clone());
                self.close(&key, leaf.time_ms, "widened", None);
                let Some(topic) = state.topic(placed.topic).filter(|topic| is_asked(topic)) else { return };
                let Some(hold) = topic.hold_on(&placed.partner) else { return };
                let story =
                    HoldStory { paused: hold.scope.name(), reason: hold.reason.clone(), ended: None, end_reason: None };
                let row = Permission {
                    unaccepted: None,
                    topic: topic.name.clone(),
                    full_name: topic.full_name().to_string(),
                    owner: topic.owner.to_string(),
                    organisation: placed.partner.to_string(),
                    access: "hold",
                    from: utc(leaf.time_ms),
                    until: None,
                    hold: Some(story),
                };
                self.open.insert(key, self.rows.len());
                self.rows.push((leaf.time_ms, None, row));
            }
            SystemChange::EndPartnerHold(end) => {
                let how = if end.revoked { "revoked" } else { "released" };
                self.close(&(end.topic, end.partner.clone()), leaf.time_ms, how, Some(end.reason.clone()));
            }
            SystemChange::DeleteTopic(id) => {
                let of_topic: Vec<_> = self.open.keys().filter(|(topic, _)| topic == id).cloned().collect();
                of_topic.iter().for_each(|key| self.close(key, leaf.time_ms, "topic deleted", None));
            }
            _ => {}
        }
    }

    /// Returns the rows whose start and end times satisfy `is_wanted`.
    pub fn into_rows(self, is_wanted: impl Fn(u64, Option<u64>) -> bool) -> impl Iterator<Item = Permission> {
        self.rows.into_iter().filter_map(move |(from, until, row)| is_wanted(from, until).then_some(row))
    }

    fn close(&mut self, key: &(TopicId, OrgId), time_ms: u64, how: &'static str, reason: Option<String>) {
        let Some((_, until, row)) = self.open.remove(key).and_then(|place| self.rows.get_mut(place)) else { return };
        *until = Some(time_ms);
        row.until = Some(utc(time_ms));
        if let Some(story) = &mut row.hold {
            story.ended = Some(how);
            story.end_reason = reason;
        }
    }
}
