//! Why a change of offers, requests or names was not made.

use waybill_ledger::organisation::PartnerTopic;
use waybill_protocol::error::Failure;
use waybill_types::access::TopicPattern;
use waybill_types::{DecodeError, OrgId};

/// Its text is for the operator, and says what to do where there is a remedy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    #[error("{0}: {1}")]
    InvalidOrganisation(String, DecodeError),
    #[error("{0} is not a time: write it like 2027-01-31")]
    InvalidTime(String),
    #[error("that time has passed: nothing was changed")]
    TimePassed,
    #[error("the network does not yet follow the rules that this needs: see `waybill network rules`")]
    RulesTooOld,

    #[error("{0} has no connector: it only witnesses, and owns no topics")]
    OnlyWitness(OrgId),
    #[error("{0} has the organisation's events, and cannot be shared")]
    EventsTopic(String),
    #[error("the topic name is invalid, or there are too many offers")]
    OfferRejected,
    #[error("{0} is not offered")]
    NotOffered(TopicPattern),
    #[error("this is a node of {0} itself: name one of its partner's, with --node")]
    AsksItself(OrgId),
    #[error("{0} offers no such topics: `waybill access` lists what is offered")]
    NoSuchOffer(OrgId),
    #[error("{partner} has not asked to {verb} {topics}: `waybill access grant` needs no request")]
    NothingToApprove { partner: OrgId, verb: &'static str, topics: TopicPattern },
    #[error("{partner} has not asked to {verb} {topics}")]
    NothingToDecline { partner: OrgId, verb: &'static str, topics: TopicPattern },
    #[error("{partner} has no such access to {topics}: `waybill access` lists what is granted")]
    NothingToRevoke { partner: OrgId, topics: TopicPattern },
    #[error(
        "nothing was changed, since {partner} would still have access through a wider grant: {rule}. Revoke that one, or pause {partner} \
         with `waybill hold`"
    )]
    WiderRule { partner: OrgId, rule: String },
    /// `kafka-acls` would be refused this rule too.
    #[error("{}", .0.reason.as_deref().unwrap_or_default())]
    InvalidRule(Failure),
    #[error("the system ledger refused it, because the topic name is invalid, or there are too many grants")]
    RuleRejected,
    #[error("{} has our consent to order {} alone already", .0.owner, .0.name)]
    ConsentGiven(PartnerTopic),
    #[error("{} does not have our consent for {}. If it has used one, only it can change the ordering back", .0.owner, .0.name)]
    NoConsent(PartnerTopic),

    #[error("{0} is not bound to a partner's topic")]
    NameNotBound(String),
    #[error("{} is {}'s own topic, and already has a name", .0.name, .0.owner)]
    OwnTopic(PartnerTopic),
    #[error("{0} is internal, or begins with another organisation's name: choose another name")]
    NameReserved(String),
    #[error("{name} stands for {}.{}: `waybill access free {name}` frees the name", .topic.owner, .topic.name)]
    NameBound { name: String, topic: PartnerTopic },
    #[error("{org} has a topic {topic} of its own, which takes precedence")]
    NameCollides { org: OrgId, topic: String },
    #[error("there is no topic {0}: name the owner too, as in acme.{0}")]
    NoOwner(String),
    #[error("{} shares no topic {} with {org}", .topic.owner, .topic.name)]
    NotShared { topic: PartnerTopic, org: OrgId },

    /// A ledger did not take the change, or did not answer. After a timeout it may still take effect.
    #[error("{}", .0.reason.as_deref().unwrap_or_default())]
    NotOrdered(Failure),
    #[error("the change is ordered, but not yet visible on this node")]
    NotVisibleYet,
    #[error("the organisation's ledger does not answer")]
    OrganisationUnavailable,
}
