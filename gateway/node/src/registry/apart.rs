//! Keeps our changes from showing hidden members to each other.

use crate::ledgers::Ledgers;
use std::collections::BTreeMap;
use tokio::sync::MutexGuard;
use waybill_ledger::state_machine::{MEMBERS, SystemState};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::access::{AlterAccess, Grant};
use waybill_types::entry::SystemChange;
use waybill_types::{Outcome, Rejection};

/// Refuses a change that would show members to each other. The error names them, where the ledger would give only a
/// code.
pub(super) fn check(ledgers: &Ledgers, change: &SystemChange) -> Result<(), Failure> {
    let meeting = ledgers.system().meeting_by(&ledgers.org, change);
    meeting.map_or(Ok(()), |meeting| Err(Failure::new(Refusal::InvalidRequest, meeting)))
}

/// Like `check`, but waits for the changes that this node has begun to queue. The next change waits until the returned
/// guard is dropped.
///
/// If different nodes queue two such changes at once, the system ledger refuses the second, or does not take their
/// topic.
pub(super) async fn check_in_turn<'a>(
    ledgers: &'a Ledgers,
    change: &SystemChange,
) -> Result<Option<MutexGuard<'a, ()>>, Failure> {
    if !ledgers.system().hides_members() || change.only_restricts() {
        return Ok(None);
    }
    let turn = ledgers.opening.lock().await;
    check(ledgers, change).map(|()| Some(turn))
}

/// Turns the ledger's rejection into an error for a change that passed the check, but conflicts with another that came
/// first.
pub(super) fn explain(outcome: Outcome) -> Result<Outcome, Failure> {
    if outcome != Outcome::Rejected(Rejection::BringsMembersTogether) {
        return Ok(outcome);
    }
    let reason = format!(
        "together with another change, this would let two members see each other: see `waybill access`, or allow it with the topic \
         setting {MEMBERS}=together"
    );
    Err(Failure::new(Refusal::InvalidRequest, reason))
}

/// Splits a change of access into entries that are each about one partner and one pattern of topics. A hidden member
/// gets the whole of every entry that names it.
pub(super) fn split(system: &SystemState, change: SystemChange) -> Vec<SystemChange> {
    match change {
        SystemChange::AlterAccess(change) if system.hides_members() && change != nothing() => by_partner(change),
        other => vec![other],
    }
}

/// Restrictions come first, so that no part gives access that the whole does not.
fn by_partner(AlterAccess { removed, added }: AlterAccess) -> Vec<SystemChange> {
    let key = |grant: &Grant| (grant.partner.clone(), grant.topics.clone());
    let mut parts = BTreeMap::new();
    for grant in removed {
        parts.entry(key(&grant)).or_insert_with(nothing).removed.push(grant);
    }
    for grant in added {
        parts.entry(key(&grant)).or_insert_with(nothing).added.push(grant);
    }
    let mut parts: Vec<_> = parts.into_values().map(SystemChange::AlterAccess).collect();
    parts.sort_by_key(|part| !part.only_restricts());
    parts
}

fn nothing() -> AlterAccess {
    AlterAccess { removed: Vec::new(), added: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::OrgId;
    use waybill_types::access::{PartnerOperation, TopicPattern};

    fn grant(partner: &str, topics: &str, allow: bool) -> Grant {
        let topics = TopicPattern::from(topics);
        let partner = Some(OrgId::new(partner).unwrap());
        Grant { topics, partner, operation: PartnerOperation::Read, allow, until_ms: None }
    }

    #[test]
    fn each_part_names_one_partner_and_restrictions_come_first() {
        let renewed = Grant { until_ms: Some(9), ..grant("a", "x", true) };
        let ended = grant("c", "z", true);
        let whole = AlterAccess {
            removed: vec![renewed.clone(), ended.clone()],
            added: vec![grant("a", "x", true), grant("b", "y-*", true), grant("b", "y-secret", false)],
        };
        let expected = [
            AlterAccess { removed: Vec::new(), added: vec![grant("b", "y-secret", false)] },
            AlterAccess { removed: vec![ended], added: Vec::new() },
            AlterAccess { removed: vec![renewed], added: vec![grant("a", "x", true)] },
            AlterAccess { removed: Vec::new(), added: vec![grant("b", "y-*", true)] },
        ];
        assert_eq!(by_partner(whole), expected.map(SystemChange::AlterAccess));
    }
}
