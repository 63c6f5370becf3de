//! Places and ends holds, and returns each result as a sentence for the operator.
//!
//! In each command, `by` names who decides, for our own log. The ledger says only which organisation decided, because
//! users' names never leave their organisation.

use super::{HoldError, HoldScope};
use crate::ledgers::Ledgers;
use crate::registry;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::state_machine::Topic;
use waybill_types::access::{AlterAccess, Grant, PartnerOperation, TopicPattern};
use waybill_types::entry::SystemChange;
use waybill_types::holds::{EndPartnerHold, HOLD_REASON_BYTES_MAX, HoldPartner};
use waybill_types::{OrgId, Outcome, Rejection, TopicId};

/// The time for all steps of one command. The command line waits 30 s.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Pauses what a partner does with one of our topics, in addition to what is paused already.
pub async fn place(
    ledgers: &Ledgers,
    topic: TopicId,
    partner: &OrgId,
    scope: HoldScope,
    reason: &str,
    by: &str,
) -> Result<String, HoldError> {
    let (topic, reason) = checked(ledgers, topic, reason)?;
    let name = &topic.name;
    if *partner == topic.owner {
        return Err(HoldError::OwnerNamed { partner: partner.clone(), topic: name.clone() });
    }
    if !scope.operations().iter().any(|operation| topic.grants(partner, *operation, ledgers.now_ms())) {
        return Err(HoldError::NothingToPause { partner: partner.clone(), topic: name.clone(), scope });
    }
    if scope.pauses(PartnerOperation::Read) && !topic.is_lazy() {
        return Err(HoldError::NotLazy { partner: partner.clone(), topic: name.clone() });
    }
    let hold = HoldPartner { topic: topic.id, partner: partner.clone(), scope, reason: reason.clone() };
    match order(ledgers, SystemChange::HoldPartner(hold), Instant::now() + TIMEOUT).await? {
        None => {}
        Some(Rejection::AlreadyRecorded) => {
            return Err(HoldError::AlreadyHeld { partner: partner.clone(), topic: name.clone(), scope });
        }
        Some(_) => return Err(HoldError::HoldRejected),
    }
    metrics::counter!("waybill_partner_holds_placed_total").increment(1);
    tracing::warn!(topic = %name, %partner, %scope, reason, by, "a hold is placed on a partner");
    Ok(format!("{partner}'s {} in {name} are on hold{}", scope.in_words(), if_queued(ledgers)))
}

/// What a result must add while the system ledger has not taken the change.
fn if_queued(ledgers: &Ledgers) -> &'static str {
    let pending = " at our nodes; this is pending at other writers until the network answers: see `waybill access`";
    if ledgers.system().queued().next().is_some() { pending } else { "" }
}

/// Ends a hold. The partner's clients go on where they were.
pub async fn release(
    ledgers: &Ledgers,
    topic: TopicId,
    partner: &OrgId,
    reason: &str,
    by: &str,
) -> Result<String, HoldError> {
    let (topic, reason) = checked(ledgers, topic, reason)?;
    let ending = EndPartnerHold { topic: topic.id, partner: partner.clone(), revoked: false, reason };
    end(ledgers, &topic, ending, by, Instant::now() + TIMEOUT).await?;
    Ok(format!("{partner} is released in {}", topic.name))
}

/// Takes away the access that a hold has paused, and then ends the hold. If that is interrupted, the hold stays.
pub async fn revoke(
    ledgers: &Ledgers,
    topic: TopicId,
    partner: &OrgId,
    reason: &str,
    by: &str,
) -> Result<String, HoldError> {
    let (topic, reason) = checked(ledgers, topic, reason)?;
    let deadline = Instant::now() + TIMEOUT;
    let scope = topic.hold_on(partner).ok_or_else(|| not_held(&topic, partner))?.scope;
    let change = revocation(&ledgers.system().grants_of(&ledgers.org), &topic.name, partner, scope);
    let denies = !change.added.is_empty();
    if (denies || !change.removed.is_empty())
        && order(ledgers, SystemChange::AlterAccess(change), deadline).await?.is_some()
    {
        return Err(HoldError::TooManyGrants(partner.clone()));
    }
    let ending = EndPartnerHold { topic: topic.id, partner: partner.clone(), revoked: true, reason };
    end(ledgers, &topic, ending, by, deadline).await?;
    let how = if denies {
        "; a wider grant allows them, so they are now explicitly denied: see `kafka-acls --list`"
    } else {
        ""
    };
    Ok(format!("{partner}'s {} in {} are revoked{}{how}", scope.in_words(), topic.name, if_queued(ledgers)))
}

/// Builds the change that removes the grants for exactly this topic and partner. Wider grants give access to others
/// too, so they stay, and a denial overrides them.
fn revocation(grants: &BTreeSet<Grant>, topic: &str, partner: &OrgId, scope: HoldScope) -> AlterAccess {
    let literal = TopicPattern::Literal(topic.to_owned());
    let mut change = AlterAccess { removed: Vec::new(), added: Vec::new() };
    for &operation in scope.operations() {
        let allowing = grants.iter().filter(|grant| {
            grant.allow
                && grant.operation == operation
                && grant.topics.matches(topic)
                && grant.partner.as_ref().is_none_or(|named| named == partner)
        });
        let (exact, wider): (Vec<_>, Vec<_>) =
            allowing.partition(|grant| grant.topics == literal && grant.partner.is_some());
        change.removed.extend(exact.into_iter().cloned());
        if !wider.is_empty() {
            let topics = literal.clone();
            let partner = Some(partner.clone());
            change.added.push(Grant { topics, partner, operation, allow: false, until_ms: None });
        }
    }
    change
}

async fn end(
    ledgers: &Ledgers,
    topic: &Topic,
    ending: EndPartnerHold,
    by: &str,
    deadline: Instant,
) -> Result<(), HoldError> {
    let EndPartnerHold { partner, revoked, reason, .. } = &ending;
    match order(ledgers, SystemChange::EndPartnerHold(ending.clone()), deadline).await? {
        None => {
            tracing::info!(topic = %topic.name, %partner, revoked, reason, by, "a hold on a partner has ended");
            Ok(())
        }
        Some(Rejection::NotHeld) => Err(not_held(topic, partner)),
        Some(_) => Err(HoldError::EndRejected(partner.clone())),
    }
}

fn not_held(topic: &Topic, partner: &OrgId) -> HoldError {
    HoldError::NotHeld { partner: partner.clone(), topic: topic.name.clone() }
}

/// Our topic, and the reason as it goes on the ledger.
fn checked(ledgers: &Ledgers, topic: TopicId, reason: &str) -> Result<(Arc<Topic>, String), HoldError> {
    let system = ledgers.system();
    let reason = reason.trim();
    if !system.rules().know_partner_holds() {
        return Err(HoldError::RulesTooOld);
    }
    let topic = system.topic(topic).ok_or(HoldError::TopicDeleted)?;
    if topic.owner != ledgers.org {
        return Err(HoldError::NotOurTopic { topic: topic.name.clone(), owner: topic.owner.clone() });
    }
    if !(1..=HOLD_REASON_BYTES_MAX).contains(&reason.len()) {
        return Err(HoldError::InvalidReason);
    }
    Ok((topic.clone(), reason.to_owned()))
}

/// Sequences a change, and returns the state machine's rejection if there is one. Otherwise the change is visible on
/// this node on return.
async fn order(ledgers: &Ledgers, change: SystemChange, deadline: Instant) -> Result<Option<Rejection>, HoldError> {
    let outcome = registry::order(ledgers, change, deadline).await;
    if let Outcome::Rejected(rejection) = outcome.map_err(HoldError::NotOrdered)? {
        return Ok(Some(rejection));
    }
    // A numbered change shows at once.
    if ledgers.system().rules().know_owner_ordering() {
        return Ok(None);
    }
    ledgers.system_loaded(deadline).await.map_err(|_| HoldError::NotVisibleYet)?;
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use PartnerOperation::{Read, Write};

    fn grant(topics: &str, partner: &str, operation: PartnerOperation) -> Grant {
        Grant { topics: topics.into(), partner: OrgId::new(partner).ok(), operation, allow: true, until_ms: None }
    }

    #[test]
    fn a_revocation_takes_only_what_was_held_and_nothing_from_others() {
        let globex = OrgId::new("globex").unwrap();
        let revoked = |grants: &[Grant], scope| revocation(&grants.iter().cloned().collect(), "lab", &globex, scope);
        let reads = grant("lab", "globex", Read);
        let writes = grant("lab", "globex", Write);
        let grants = [reads.clone(), writes.clone(), grant("lab", "initech", Read), grant("orders", "globex", Read)];
        assert_eq!(revoked(&grants, HoldScope::Pulls), AlterAccess { removed: vec![reads.clone()], added: vec![] });
        for wider in [grant("la*", "globex", Read), grant("*", "globex", Read), grant("lab", "*", Read)] {
            let added = vec![Grant { allow: false, ..reads.clone() }];
            assert_eq!(
                revoked(&[wider, writes.clone()], HoldScope::Both),
                AlterAccess { removed: vec![writes.clone()], added }
            );
        }
    }
}
