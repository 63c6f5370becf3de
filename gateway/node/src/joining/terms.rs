//! Reads and changes the terms of invitations: what an invited partner gets when it joins.
//!
//! The terms are on the organisation ledger, so that any of our nodes can list and cancel them. The codes are not, so
//! only the node that has issued one knows whether its terms are due.

use super::{Invitations, Issued, Usage};
use crate::ledgers::Ledgers;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_identity::proposal::LIFETIME_MS;
use waybill_ledger::organisation::terms::{IssuedCode, Term, Terms, TermsCommand, WaitingTerms};
use waybill_ledger::organisation::{self, Answer, Command};
use waybill_ledger::state_machine::SystemState;
use waybill_types::access::Grant;
use waybill_types::{NodeId, OrgId, PublicKey};

/// Why terms were not added or cancelled. The text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum TermsError {
    /// There is no invitation for the terms to belong to.
    #[error("{0} has joined meanwhile, or has no open invitation from this node")]
    NotInvited(OrgId),
    /// Under older rules, one of our nodes could not read the terms.
    #[error("this needs rules 0.5, which the network does not follow yet: see `waybill network rules`")]
    RulesTooOld,
    /// The organisation's ledger has refused the change.
    #[error(transparent)]
    Refused(organisation::Refusal),
    /// The change may still take effect.
    #[error("the organisation's ledger does not answer: start most of our nodes, and try again")]
    Unanswered,
}

/// What has become of an invitation, as far as this node can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// The holder of the code may still join, or only the node that has issued it can tell.
    Open,
    /// The holder has joined with the code.
    Redeemed,
    /// Nobody can join with it any more.
    Void,
}

/// Returns the terms that may still take effect.
pub fn waiting(ledgers: &Ledgers, invitations: &Invitations) -> WaitingTerms {
    let all = with_standing(ledgers, invitations).into_iter().filter(|(.., standing)| *standing != Standing::Void);
    all.map(|(partner, terms, _)| (partner, terms)).collect()
}

/// Returns the grants among all terms, which a revocation must cancel.
pub fn waiting_grants(ledgers: &Ledgers) -> Vec<Grant> {
    let all = ledgers.organisation().waiting_terms();
    let terms = all.values().flat_map(|terms| &terms.waiting);
    terms.filter_map(|term| if let Term::Grant(grant) = term { Some(grant.clone()) } else { None }).collect()
}

/// Returns the invitation that new terms belong to, for each organisation that has one and has not joined yet.
pub fn open_codes(ledgers: &Ledgers, invitations: &Invitations) -> BTreeMap<OrgId, IssuedCode> {
    let system = ledgers.system();
    let now_ms = ledgers.now_ms();
    let own = invitations.all().into_iter().filter(|issued| standing_of_own(&system, issued, now_ms) == Standing::Open);
    let own = own.map(|Issued { invitation, .. }| {
        (invitation.org, IssuedCode { key: invitation.key, node: ledgers.node, expires_ms: invitation.expires_ms })
    });
    let with_terms = waiting(ledgers, invitations).into_iter().map(|(partner, terms)| (partner, terms.code));
    with_terms.chain(own).filter(|(org, _)| system.roster().part(org).is_none()).collect()
}

/// Adds terms to an organisation's open invitation.
pub async fn add(
    ledgers: &Ledgers,
    invitations: &Invitations,
    partner: OrgId,
    terms: Vec<Term>,
) -> Result<(), TermsError> {
    if !ledgers.system().rules().know_terms() {
        return Err(TermsError::RulesTooOld);
    }
    let Some(code) = open_codes(ledgers, invitations).remove(&partner) else {
        return Err(TermsError::NotInvited(partner));
    };
    write(ledgers, TermsCommand::Add { partner, code, terms }).await.map(drop)
}

/// Cancels some of a partner's terms, and returns how many of them still waited. If others have just taken effect, this
/// node has seen that when the call returns.
pub async fn cancel(ledgers: &Ledgers, partner: &OrgId, is_meant: impl Fn(&Term) -> bool) -> Result<usize, TermsError> {
    let Some(known) = ledgers.organisation().waiting_terms().get(partner).cloned() else { return Ok(0) };
    let terms = Vec::from_iter(known.waiting.iter().filter(|term| is_meant(term)).cloned());
    if terms.is_empty() {
        return Ok(0);
    }
    write(ledgers, TermsCommand::Cancel { partner: partner.clone(), key: known.code.key, terms: Some(terms) }).await
}

/// Cancels the terms that are among these grants.
pub async fn cancel_grants(ledgers: &Ledgers, grants: &[Grant]) -> Result<(), TermsError> {
    let waiting = ledgers.organisation().waiting_terms();
    for partner in waiting.keys().filter(|org| grants.iter().any(|grant| grant.partner.as_ref() == Some(org))) {
        cancel(ledgers, partner, |term| matches!(term, Term::Grant(grant) if grants.contains(grant))).await?;
    }
    Ok(())
}

pub(super) async fn write(ledgers: &Ledgers, command: TermsCommand) -> Result<usize, TermsError> {
    match ledgers.write_organisation(Command::Terms(command)).await {
        Ok(Answer::Terms(count)) => Ok(count as usize),
        Ok(Answer::Refused(refusal)) => Err(TermsError::Refused(refusal)),
        Ok(_) | Err(_) => Err(TermsError::Unanswered),
    }
}

/// Returns all terms on the organisation ledger, each with the standing of its invitation.
pub(super) fn with_standing(ledgers: &Ledgers, invitations: &Invitations) -> Vec<(OrgId, Arc<Terms>, Standing)> {
    // A code is issued before its terms are added, so reading the terms first cannot miss the code.
    let all = ledgers.organisation().waiting_terms();
    if all.is_empty() {
        return Vec::new();
    }
    let issued: BTreeMap<PublicKey, _> = invitations.all().into_iter().map(|it| (it.invitation.key, it)).collect();
    let system = ledgers.system();
    let now_ms = ledgers.now_ms();
    let standing = |code: &IssuedCode| match issued.get(&code.key) {
        Some(issued) => standing_of_own(&system, issued, now_ms),
        None if code.node == ledgers.node || now_ms >= code.expires_ms.saturating_add(LIFETIME_MS) => Standing::Void,
        None if has_left(&system, code.node) => Standing::Void,
        None => Standing::Open,
    };
    all.iter().map(|(partner, terms)| (partner.clone(), terms.clone(), standing(&terms.code))).collect()
}

fn standing_of_own(system: &SystemState, issued: &Issued, now_ms: u64) -> Standing {
    let org = &issued.invitation.org;
    let roster = system.roster();
    match issued.usage {
        Usage::Used { node, .. } if roster.member(node).is_some_and(|it| it.org == *org) => Standing::Redeemed,
        // Another guest has joined under the name that the code was for.
        _ if roster.part(org).is_some() => Standing::Void,
        // The guest has joined, and has been removed since.
        Usage::Used { node, .. } if has_left(system, node) => Standing::Void,
        // A guest that has applied in time may wait for the root's approval beyond the code's expiry.
        Usage::Used { at_ms, .. } if now_ms < at_ms.saturating_add(LIFETIME_MS) => Standing::Open,
        _ if issued.is_open(now_ms) => Standing::Open,
        _ => Standing::Void,
    }
}

fn has_left(system: &SystemState, node: NodeId) -> bool {
    system.roster().owner(node).is_some() && system.roster().member(node).is_none()
}
