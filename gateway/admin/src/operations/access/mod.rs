//! These commands grant, offer, request and approve access between organisations.

mod error;
pub(super) mod listing;
mod names;
pub(super) mod unoffered;

pub use error::AccessError;
pub use listing::{ListAccess, ListPermissions};
pub use unoffered::{PreviewSharing, Sharing, preview_sharing};

use crate::dispatch::{AdminCommand, Applying, Authorised, with_fields};
use crate::partners::{describe, verb};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::access::Session;
use waybill_broker::access::rules::{cancel_waiting, check_partner, replaced};
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::terms::Term;
use waybill_ledger::state_machine::Unaccepted;
use waybill_node::joining::terms;
use waybill_node::ledgers::Ledgers;
use waybill_node::lookup::{self, LookupError, Meant};
use waybill_node::names::{Naming, events_topic};
use waybill_node::policy::reachability::{NoPath, lacks_address};
use waybill_node::registry;
use waybill_observe::detector::Signal;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::access::{
    AccessRequest, AlterAccess, AskAccess, DeclineAccess, Grant, OfferTo, OfferTopics, PartnerOperation, TopicContent,
    TopicPattern,
};
use waybill_types::calendar::{parse_utc, utc};
use waybill_types::entry::{Consent, SystemChange};
use waybill_types::{OrgId, Outcome};

const TIMEOUT: Duration = Duration::from_secs(20);

/// An operator's change. Topics are written as `orders`, `lab-*` for a prefix, or `*`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum AccessChange {
    /// Allow a partner to use topics, whether or not it has asked.
    Grant {
        /// The organisation that gets access.
        partner: String,
        /// Our topics. They need not exist yet.
        topics: String,
        /// Whether write access is meant, instead of read access.
        write: bool,
        /// When access expires, if ever: 2027-01-31, optionally with a time.
        until: Option<String>,
    },
    /// Remove what a grant or an approval has allowed.
    Revoke {
        /// The organisation that loses access.
        partner: String,
        /// Our topics, written as they were granted.
        topics: String,
        /// Whether read access ends.
        read: bool,
        /// Whether write access ends.
        write: bool,
    },
    /// Offer topics to partners.
    Offer {
        /// Our topics to offer.
        topics: String,
        /// A description of their content.
        description: String,
        /// The only partner that sees the offer. With `None`, all partners see it, except hidden members.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        partner: Option<String>,
    },
    /// Withdraw an offer.
    Withdraw {
        /// Our topics, written as they were offered.
        topics: String,
        /// The partner that the offer was addressed to, if any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        partner: Option<String>,
    },
    /// Ask a partner for access.
    Ask {
        /// The topics' owner.
        owner: String,
        /// The requested topics.
        topics: String,
        /// Whether write access is meant, instead of read access.
        write: bool,
        /// What the access is needed for.
        purpose: String,
    },
    /// Ask a partner that we have invited to share a topic that it does not offer, and may have yet to create.
    AskToShare {
        /// The topic's owner.
        owner: String,
        /// The owner's name for the topic.
        topic: String,
        /// What people call the topic.
        label: String,
        /// Whether the topic is to carry files, instead of records.
        files: bool,
    },
    /// Take back a request of ours.
    TakeBack {
        /// The topics' owner.
        owner: String,
        /// The requested topics.
        topics: String,
        /// Whether the request was for write access.
        write: bool,
    },
    /// Allow what a partner has asked for. If that is a topic which we do not offer, create it first.
    Approve {
        /// The partner that asked.
        partner: String,
        /// The requested topics.
        topics: String,
        /// Whether write access is meant, instead of read access.
        write: bool,
        /// When access expires, if ever: 2027-01-31, optionally with a time.
        until: Option<String>,
        /// The [plan](Sharing::plan) that the operator has confirmed, where the request needs that.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        as_shown: Option<String>,
    },
    /// Decline what a partner has asked for.
    Decline {
        /// The partner that asked.
        partner: String,
        /// The requested topics.
        topics: String,
        /// Whether write access is meant, instead of read access.
        write: bool,
        /// Why the request is declined.
        reason: String,
    },
    /// Consent to a partner sequencing one of its topics alone.
    Consent {
        /// The topic's owner. Empty if `topic` is the name that our clients use.
        owner: String,
        /// The owner's name for the topic or, if `owner` is empty, the name that our clients use.
        topic: String,
        /// Whether an earlier consent is taken back instead.
        withdraw: bool,
    },
    /// Keep a name for a topic of our own.
    Reserve {
        /// The name that our clients use.
        name: String,
    },
    /// Remove a name's binding or reservation.
    Free {
        /// The name that our clients use.
        name: String,
    },
    /// Give a partner's topic a local name.
    Name {
        /// The topic's owner.
        owner: String,
        /// The owner's name for the topic.
        topic: String,
        /// The name that our clients are to use.
        name: String,
    },
}

impl AdminCommand for AccessChange {
    type Done = String;
    type Error = AccessError;

    fn change(&self, _: &Broker) -> Option<Change> {
        let (resource, action, name) = match self {
            Self::Grant { topics, .. } => ("access", "grant", topics),
            Self::Revoke { topics, .. } => ("access", "revoke", topics),
            Self::Offer { topics, .. } => ("access", "offer", topics),
            Self::Withdraw { topics, .. } => ("access", "withdraw", topics),
            Self::Ask { topics, .. } => ("access", "ask", topics),
            Self::AskToShare { topic, .. } => ("access", "ask", topic),
            Self::TakeBack { topics, .. } => ("access", "take-back", topics),
            Self::Approve { topics, .. } => ("access", "approve", topics),
            Self::Decline { topics, .. } => ("access", "decline", topics),
            Self::Consent { topic, .. } => ("access", "consent", topic),
            Self::Reserve { name } => ("name", "reserve", name),
            Self::Free { name } => ("name", "free", name),
            Self::Name { name, .. } => ("name", "bind", name),
        };
        let fields =
            ["partner", "owner", "topic", "read", "write", "until", "purpose", "label", "files", "reason", "withdraw"];
        Some(with_fields(Change::new(resource, action, name), self, &fields))
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            let changes_rules = matches!(self, Self::Grant { .. } | Self::Revoke { .. } | Self::Approve { .. });
            let done = change_access(&broker, &session, self).await?;
            if changes_rules {
                session.count(None, Signal::PermissionChanges, 1);
            }
            Ok(done)
        })
    }
}

/// A change for the system ledger, with what to tell the operator if it is accepted or rejected.
struct Proposal {
    change: SystemChange,
    done: String,
    rejected: AccessError,
}

/// Applies an operator's change, and describes the result.
async fn change_access(broker: &Arc<Broker>, session: &Session, change: AccessChange) -> Result<String, AccessError> {
    let Broker { naming, ledgers, .. } = &**broker;
    let proposal = match change {
        AccessChange::Grant { partner, topics, write, until } => {
            grant(ledgers, organisation(partner)?, own(ledgers, &topics), operation(write), until)?
        }
        AccessChange::Revoke { partner, topics, read, write } => {
            let operations = [read.then_some(PartnerOperation::Read), write.then_some(PartnerOperation::Write)];
            let operations: Vec<_> = operations.into_iter().flatten().collect();
            return revoke(ledgers, &organisation(partner)?, &own(ledgers, &topics), &operations).await;
        }
        AccessChange::Offer { topics, description, partner } => {
            addressed(ledgers, partner, offer(ledgers, topics, description)?)?
        }
        AccessChange::Withdraw { topics, partner } => {
            let topics = own(ledgers, &topics);
            let remaining = remaining_offers(ledgers, &topics, partner.as_deref());
            let proposal = addressed(ledgers, partner, withdraw(ledgers, topics))?;
            Proposal { done: proposal.done + &remaining, ..proposal }
        }
        AccessChange::Ask { owner, topics, write, purpose } => {
            let owner = organisation(owner)?;
            let topics = TopicPattern::from(&*topics);
            ask(ledgers, AccessRequest { owner, topics, operation: operation(write) }, purpose)?
        }
        AccessChange::AskToShare { owner, topic, label, files } => {
            unoffered::ask(ledgers, FullName { owner: organisation(owner)?, name: topic }, label, files)?
        }
        AccessChange::TakeBack { owner, topics, write } => {
            let topics = TopicPattern::from(&*topics);
            let request = AccessRequest { owner: organisation(owner)?, topics, operation: operation(write) };
            return take_back(ledgers, request).await;
        }
        AccessChange::Approve { partner, topics, write, until, as_shown } => {
            let asked = Asked::find(ledgers, organisation(partner)?, &topics, operation(write))?;
            match asked.unoffered {
                Some(_) => return unoffered::share(broker, session, asked, until, as_shown).await,
                None => grant(ledgers, asked.partner, asked.topics, operation(write), until)?,
            }
        }
        AccessChange::Decline { partner, topics, write, reason } => {
            decline(ledgers, organisation(partner)?, own(ledgers, &topics), operation(write), reason)
        }
        AccessChange::Consent { owner, topic, withdraw } => {
            consent(ledgers, partners_topic(naming, owner, topic)?, !withdraw)?
        }
        AccessChange::Reserve { name } => return names::reserve(naming, name).await,
        AccessChange::Free { name } => return names::free(naming, name).await,
        AccessChange::Name { owner, topic, name } => {
            return names::give(naming, FullName { owner: organisation(owner)?, name: topic }, name).await;
        }
    };
    order(ledgers, proposal).await
}

fn offer(ledgers: &Ledgers, written: String, description: String) -> Result<Proposal, AccessError> {
    if !ledgers.trades {
        return Err(AccessError::OnlyWitness(ledgers.org.clone()));
    }
    let topics = own(ledgers, &written);
    if topics.to_string() == events_topic::NAME {
        return Err(AccessError::EventsTopic(written));
    }
    Ok(Proposal {
        done: format!("{}.{topics} is offered", ledgers.org),
        rejected: AccessError::OfferRejected,
        change: SystemChange::OfferTopics(OfferTopics { topics, description: Some(description) }),
    })
}

fn withdraw(ledgers: &Ledgers, topics: TopicPattern) -> Proposal {
    Proposal {
        done: format!("{}.{topics} is no longer offered; partners that have access keep it", ledgers.org),
        rejected: AccessError::NotOffered(topics.clone()),
        change: SystemChange::OfferTopics(OfferTopics { topics, description: None }),
    }
}

/// Returns a line for each other offer that still covers some of the topics, once one is withdrawn.
fn remaining_offers(ledgers: &Ledgers, withdrawn: &TopicPattern, from: Option<&str>) -> String {
    let system = ledgers.system();
    let ours = system.offers().filter(|offer| *offer.owner == ledgers.org);
    let others = ours.filter(|offer| (offer.topics, offer.to.map(OrgId::as_str)) != (withdrawn, from));
    let overlapping = others.filter(|offer| offer.topics.intersection(withdrawn).is_some());
    let relevant = overlapping.filter(|offer| offer.to.zip(from).is_none_or(|(to, from)| to.as_str() == from));
    let lines = relevant.map(|offer| {
        format!("\n{}.{} is still offered to {}", ledgers.org, offer.topics, offer.to.map_or("all", OrgId::as_str))
    });
    lines.collect()
}

/// Addresses an offer, or its withdrawal, to a single partner if the operator has named one.
fn addressed(ledgers: &Ledgers, partner: Option<String>, proposal: Proposal) -> Result<Proposal, AccessError> {
    let system = ledgers.system();
    let SystemChange::OfferTopics(offer) = &proposal.change else { return Ok(proposal) };
    let Some(partner) = partner.map(organisation).transpose()? else {
        let is_unseen = system.hides_members() && offer.description.is_some();
        let remark = if is_unseen { " to the core only: a hidden member sees what --to offers it" } else { "" };
        return Ok(Proposal { done: proposal.done + remark, ..proposal });
    };
    if !system.rules().can_hide_members() {
        return Err(AccessError::RulesTooOld);
    }
    if !system.roster().has_known(&partner) || partner == ledgers.org {
        return Err(AccessError::NoPartner(partner));
    }
    let done = proposal.done.replacen(" offered", &format!(" offered to {partner}"), 1);
    Ok(Proposal { change: SystemChange::OfferTo(OfferTo { partner, offer: offer.clone() }), done, ..proposal })
}

fn ask(ledgers: &Ledgers, request: AccessRequest, purpose: String) -> Result<Proposal, AccessError> {
    if request.owner == ledgers.org {
        return Err(AccessError::AsksItself(request.owner));
    }
    if [&request.owner, &ledgers.org].into_iter().all(|org| lacks_address(ledgers.system().roster(), org)) {
        let AccessRequest { owner: other, topics, .. } = request;
        let reason = NoPath { partner: ledgers.org.clone(), other, topics, is_by_wildcard: false };
        return Err(AccessError::InvalidRule(Failure::new(Refusal::InvalidRequest, reason)));
    }
    Ok(Proposal {
        done: format!("{} has been asked: `waybill access` shows the status of the request", request.owner),
        rejected: AccessError::NoSuchOffer(request.owner.clone()),
        change: SystemChange::AskAccess(AskAccess { request, purpose: Some(purpose), unoffered: None }),
    })
}

/// Takes back a request, whether it is on the system ledger or still waits for its owner to join.
async fn take_back(ledgers: &Ledgers, request: AccessRequest) -> Result<String, AccessError> {
    let AccessRequest { owner, topics, operation } = &request;
    let is_meant = |term: &Term| matches!(term, Term::Ask { topic, .. } if *topics == TopicPattern::Literal(topic.clone()) && *operation == PartnerOperation::Read);
    let was_waiting = terms::cancel(ledgers, owner, is_meant).await? > 0;
    let done = format!("the request for {owner}.{topics} is taken back");
    let rejected = AccessError::NotAsked(format!("{owner}.{topics}"));
    if !ledgers.system().access_requests().any(|(asker, other, _)| *asker == ledgers.org && *other == request) {
        return if was_waiting { Ok(done) } else { Err(rejected) };
    }
    let change = SystemChange::AskAccess(AskAccess { request, purpose: None, unoffered: None });
    order(ledgers, Proposal { change, done, rejected }).await
}

/// A partner's request to us.
struct Asked {
    partner: OrgId,
    topics: TopicPattern,
    /// See [`AskAccess::unoffered`].
    unoffered: Option<TopicContent>,
}

impl Asked {
    /// Finds the request that an operator has named.
    fn find(ledgers: &Ledgers, partner: OrgId, topics: &str, operation: PartnerOperation) -> Result<Self, AccessError> {
        let system = ledgers.system();
        let meant = AccessRequest { owner: ledgers.org.clone(), topics: own(ledgers, topics), operation };
        match system.access_requests().find(|(asker, request, _)| **asker == partner && **request == meant) {
            Some((.., made)) => Ok(Asked { partner, topics: meant.topics, unoffered: made.unoffered }),
            None => Err(AccessError::NothingToApprove { partner, verb: verb(operation), topics: meant.topics }),
        }
    }
}

fn grant(
    ledgers: &Ledgers,
    partner: OrgId,
    topics: TopicPattern,
    operation: PartnerOperation,
    until: Option<String>,
) -> Result<Proposal, AccessError> {
    if !ledgers.trades {
        return Err(AccessError::OnlyWitness(ledgers.org.clone()));
    }
    let system = ledgers.system();
    let until_ms = until.map(|text| parse_utc(&text).ok_or(AccessError::InvalidTime(text))).transpose()?;
    if until_ms.is_some_and(|until| until <= ledgers.now_ms()) {
        return Err(AccessError::TimePassed);
    }
    let rule = Grant { topics, partner: Some(partner.clone()), operation, allow: true, until_ms };
    check_partner(ledgers, &rule).map_err(AccessError::InvalidRule)?;
    let denied = system.grants_of(&ledgers.org).into_iter().any(|other| {
        !other.allow
            && other.operation == operation
            && (other.partner.is_none() || other.partner == rule.partner)
            && other.topics.intersection(&rule.topics).is_some()
    });
    let may = format!("{partner} may {} {}.{}", verb(operation), ledgers.org, rule.topics);
    let exists = system.topics().any(|topic| topic.owner == ledgers.org && rule.topics.matches(&topic.name));
    let done = match (denied, exists) {
        (true, _) => {
            format!("{partner} was granted access, but another permission still denies it: see `waybill access`")
        }
        (false, true) => may,
        (false, false) => format!("{may}, once there is such a topic"),
    };
    let unaccepted = if_unaccepted(ledgers, &partner, &rule.topics);
    let added = vec![rule];
    let removed = replaced(ledgers, &added);
    let earlier_end = removed.iter().filter_map(|rule| rule.until_ms).find(|end_ms| *end_ms > ledgers.now_ms());
    let end = match (until_ms, earlier_end) {
        (Some(end_ms), _) => format!("\nThe grant ends at {}", utc(end_ms)),
        (None, Some(end_ms)) => format!("\nThe grant was to end at {}, and now has no end", utc(end_ms)),
        (None, None) => String::new(),
    };
    let done = done + &end + &unaccepted;
    let change = SystemChange::AlterAccess(AlterAccess { removed, added });
    Ok(Proposal { change, done, rejected: AccessError::RuleRejected })
}

/// Returns a remark to append to a grant's result if the partner has not accepted these topics, or an empty string.
fn if_unaccepted(ledgers: &Ledgers, partner: &OrgId, topics: &TopicPattern) -> String {
    let system = ledgers.system();
    let owner = &ledgers.org;
    let why = match Unaccepted::of(system.response_to_topic(partner, owner, &topics.to_string())) {
        Some(Unaccepted::Unanswered) => format!("has not accepted {owner} yet"),
        Some(Unaccepted::Declined) => "has declined it".to_owned(),
        None => {
            let mut responses = system.topic_responses(partner, owner);
            let declined = responses.find(|(name, response)| topics.matches(name) && !response.accepts());
            return declined
                .map(|(name, _)| format!("\n{partner} has declined {name}: see `waybill access`"))
                .unwrap_or_default();
        }
    };
    format!("\n{partner} {why}: ask its operator to run `waybill partner accept {owner}`")
}

/// Ends the grants that are in force, those that are queued, and those that wait for the partner to join.
async fn revoke(
    ledgers: &Ledgers,
    partner: &OrgId,
    topics: &TopicPattern,
    operations: &[PartnerOperation],
) -> Result<String, AccessError> {
    let allows = |rule: &Grant| {
        let is_for_it = rule.partner.as_ref().is_none_or(|named| named == partner);
        let overlaps = rule.topics.intersection(topics).is_some();
        let has_ended = rule.until_ms.is_some_and(|until_ms| until_ms <= ledgers.now_ms());
        rule.allow && is_for_it && overlaps && operations.contains(&rule.operation) && !has_ended
    };
    // The terms are read first, so that a grant which takes effect meanwhile is found at least once.
    let mut rules = BTreeSet::from_iter(terms::waiting_grants(ledgers));
    rules.extend(ledgers.system().after_queued().grants_of(&ledgers.org));
    // `revoke globex 'lab-*'` ends the grant of lab-results too.
    let (ended, wider): (Vec<_>, Vec<_>) =
        rules.into_iter().filter(allows).partition(|rule| rule.partner.is_some() && topics.covers(&rule.topics));
    if let Some(rule) = wider.first() {
        // Removing only the narrow rule would look like a revocation, but the partner would keep its access.
        return Err(AccessError::WiderRule { partner: partner.clone(), rule: describe(rule) });
    }
    if ended.is_empty() {
        return Err(AccessError::NothingToRevoke { partner: partner.clone(), topics: topics.clone() });
    }
    let verbs = operations.iter().filter(|it| ended.iter().any(|rule| rule.operation == **it)).map(|it| verb(*it));
    let what = format!("{} {}.{topics}", verbs.collect::<Vec<_>>().join(" or "), ledgers.org);
    let removed = cancel_waiting(ledgers, ended).await.map_err(AccessError::NotOrdered)?;
    if removed.is_empty() {
        return Ok(format!("{partner} will not be allowed to {what} when it joins"));
    }
    let done = format!("{partner} may no longer {what}; it keeps what it has received");
    let change = SystemChange::AlterAccess(AlterAccess { removed, added: Vec::new() });
    order(ledgers, Proposal { change, done, rejected: AccessError::RuleRejected }).await
}

fn decline(
    ledgers: &Ledgers,
    partner: OrgId,
    topics: TopicPattern,
    operation: PartnerOperation,
    reason: String,
) -> Proposal {
    let verb = verb(operation);
    let system = ledgers.system();
    let granted = system
        .topics_matching(&ledgers.org, &topics)
        .into_iter()
        .find(|topic| topic.grants(&partner, operation, ledgers.now_ms()));
    let stays =
        granted.map(|topic| format!("\n{partner} may still {verb} {}: see `waybill access revoke`", topic.full_name()));
    Proposal {
        done: format!("declined the request from {partner} for {topics}{}", stays.unwrap_or_default()),
        rejected: AccessError::NothingToDecline { partner: partner.clone(), verb, topics: topics.clone() },
        change: SystemChange::DeclineAccess(DeclineAccess { partner, topics, operation, reason }),
    }
}

/// Resolves a partner's topic from its full name, or from a name that our clients use, which may also contain a dot.
fn partners_topic(names: &Naming, owner: String, name: String) -> Result<FullName, AccessError> {
    let whole = if owner.is_empty() { name.clone() } else { format!("{owner}.{name}") };
    let is_full = names.ledgers.system().roster().full_name(&whole).is_some();
    let found = match lookup::resolve(names, &whole) {
        Err(LookupError::Ambiguous(ambiguity)) => return Err(ambiguity.into()),
        found => found.into_iter().find_map(Meant::current),
    };
    match found.filter(|_| !is_full) {
        Some(found) => Ok(found.topic.full_name()),
        None if owner.is_empty() => Err(AccessError::NoOwner(name)),
        None => Ok(FullName { owner: organisation(owner)?, name }),
    }
}

fn consent(ledgers: &Ledgers, topic: FullName, given: bool) -> Result<Proposal, AccessError> {
    let system = ledgers.system();
    let org = ledgers.org.clone();
    if !system.rules().know_owner_ordering() {
        return Err(AccessError::RulesTooOld);
    }
    if topic.owner == org {
        return Err(AccessError::AsksItself(org));
    }
    let known = system.topic_of(&topic.owner, &topic.name);
    let Some(known) = known.filter(|known| !given || known.parties().any(|party| *party == org)) else {
        return Err(AccessError::NotShared { topic, org });
    };
    let FullName { owner, name } = &topic;
    let others = system.without_consent(known, ledgers.now_ms()).into_iter().filter(|other| **other != org);
    let others: Vec<_> = others.map(OrgId::as_str).collect();
    let done = match given {
        true if others.is_empty() => format!("{owner} may now sequence {name} alone"),
        true => format!("{owner} may sequence {name} alone, once these agree too: {}", others.join(", ")),
        false => format!("{owner} no longer has our consent to sequence {name} alone"),
    };
    let rejected = if given { AccessError::ConsentGiven(topic) } else { AccessError::NoConsent(topic) };
    Ok(Proposal { change: SystemChange::Consent(Consent { topic: known.id, given }), done, rejected })
}

async fn order(ledgers: &Ledgers, Proposal { change, done, rejected }: Proposal) -> Result<String, AccessError> {
    if !ledgers.system().rules().policies_can_change() {
        return Err(AccessError::RulesTooOld);
    }
    let deadline = Instant::now() + TIMEOUT;
    let before = ledgers.consensus.global().system_version();
    // A queued change is visible as soon as it is settled. A restriction is visible even without the system ledger.
    let is_queued = change.is_numbered() && ledgers.system().rules().know_owner_ordering();
    if let Outcome::Rejected(_) = registry::order(ledgers, change, deadline).await.map_err(AccessError::NotOrdered)? {
        return Err(rejected);
    }
    // Wait, so that the next listing shows the change.
    let shows = || (is_queued || ledgers.consensus.global().system_version() > before).then_some(());
    ledgers.wait_for(deadline, shows).await.map_err(|_| AccessError::NotVisibleYet)?;
    let is_pending = is_queued && ledgers.system().queued().next().is_some();
    let pending = "\nThis is pending at other organisations until the network answers: see `waybill access`";
    Ok(if is_pending { done + pending } else { done })
}

/// Parses a pattern of our own topics. Our organisation's name may be in front, because `waybill access` shows them as
/// `acme.orders`.
fn own(ledgers: &Ledgers, topics: &str) -> TopicPattern {
    let short = topics.strip_prefix(ledgers.org.as_str()).and_then(|rest| rest.strip_prefix('.'));
    let is_whole = ledgers.system().topic_of(&ledgers.org, topics).is_some();
    TopicPattern::from(short.filter(|_| !is_whole).unwrap_or(topics))
}

fn organisation(name: String) -> Result<OrgId, AccessError> {
    OrgId::new(&name).map_err(|error| AccessError::InvalidOrganisation(name, error))
}

fn operation(write: bool) -> PartnerOperation {
    if write { PartnerOperation::Write } else { PartnerOperation::Read }
}
