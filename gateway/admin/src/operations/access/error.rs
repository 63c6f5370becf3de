//! This module defines the errors of the commands that change grants, offers, requests and names.

use super::Sharing;
use waybill_kafka::api::direct::ChangeError;
use waybill_ledger::full_name::FullName;
use waybill_node::joining::terms::TermsError;
use waybill_node::lookup::Ambiguity;
use waybill_protocol::error::Failure;
use waybill_types::access::TopicPattern;
use waybill_types::{DecodeError, OrgId};

/// Why an `AccessChange` failed. The text is for the operator, and names the remedy if there is one.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// The operator has given a plain name that several partners' topics have.
    #[error(transparent)]
    Ambiguous(#[from] Ambiguity),
    /// The operator has given a name that no organisation can have.
    #[error("{0}: {1}")]
    InvalidOrganisation(String, DecodeError),
    /// The operator's time cannot be parsed.
    #[error("{0} is not a time: write it like 2027-01-31")]
    InvalidTime(String),
    /// The operator's time is not in the future.
    #[error("that time has passed: nothing was changed")]
    TimePassed,
    /// Some nodes have yet to be upgraded.
    #[error("the network does not yet follow the rules that this needs: see `waybill network rules`")]
    RulesTooOld,

    /// Our organisation has no topics to share.
    #[error("{0} has no connector: it only witnesses, and owns no topics")]
    OnlyWitness(OrgId),
    /// The operator has named a topic that stays private.
    #[error("{0} has the organisation's events, and cannot be shared")]
    EventsTopic(String),
    /// The system ledger has rejected the offer.
    #[error("the topic name is invalid, or there are too many offers")]
    OfferRejected,
    /// The operator has named an organisation that is not one of our partners.
    #[error("there is no other organisation {0} in the network")]
    NoPartner(OrgId),
    /// There is no such offer to withdraw.
    #[error("{0} is not offered")]
    NotOffered(TopicPattern),
    /// The operator has named our own organisation.
    #[error("this is a node of {0} itself: name one of its partner's, with --node")]
    AsksItself(OrgId),
    /// The system ledger has rejected the request to this owner.
    #[error("{0} offers no such topics: `waybill access` lists what is offered")]
    NoSuchOffer(OrgId),
    /// The name or the label in a request for an unoffered topic is invalid.
    #[error("{0}")]
    InvalidRequest(String),
    /// We may ask this owner only for what it offers.
    #[error("{0} can be asked only for what it offers, because it is in the core or does not accept us")]
    NotItsInviter(OrgId),
    /// The system ledger has rejected the request for an unoffered topic.
    #[error("{0} is granted to us already, or too many of our requests are open: see `waybill access`")]
    AskRejected(FullName),
    /// There is no such request to take back.
    #[error("we have not asked for {0}: `waybill access` lists the requests")]
    NotAsked(String),
    /// The request is for more than a new topic, and the operator has not confirmed what it would give.
    #[error("nothing is shared yet. {} To share it, confirm the plan {}", .0.warnings.join(" "), .0.plan)]
    Unconfirmed(Sharing),
    /// The requested topic could not be created.
    #[error("nothing is shared, because the topic was not created: {0}")]
    NotCreated(ChangeError),
    /// What waits for the partner to join could not be cancelled.
    #[error(transparent)]
    Terms(#[from] TermsError),
    /// There is no such request.
    #[error("{partner} has not asked to {verb} {topics}: `waybill access grant` needs no request")]
    NothingToApprove {
        /// The partner named in the command.
        partner: OrgId,
        /// `read` or `write`.
        verb: &'static str,
        /// Our topics.
        topics: TopicPattern,
    },
    /// There is no such request.
    #[error("{partner} has not asked to {verb} {topics}")]
    NothingToDecline {
        /// The partner named in the command.
        partner: OrgId,
        /// `read` or `write`.
        verb: &'static str,
        /// Our topics.
        topics: TopicPattern,
    },
    /// There is no such grant.
    #[error("{partner} has no such access to {topics}: `waybill access` lists what is granted")]
    NothingToRevoke {
        /// The partner named in the command.
        partner: OrgId,
        /// Our topics.
        topics: TopicPattern,
    },
    /// The revocation would have no effect.
    #[error(
        "nothing was changed, since {partner} would still have access through a wider grant: {rule}. Revoke that one, or pause {partner} \
         with `waybill hold`"
    )]
    WiderRule {
        /// The partner named in the command.
        partner: OrgId,
        /// The wider grant, in words.
        rule: String,
    },
    /// The grant is invalid. The same check refuses it when it comes from `kafka-acls`.
    #[error("{}", .0.reason.as_deref().unwrap_or_default())]
    InvalidRule(Failure),
    /// The system ledger has rejected the grant or the revocation.
    #[error("the system ledger refused it, because the topic name is invalid, or there are too many grants")]
    RuleRejected,
    /// The consent would change nothing.
    #[error("{} has our consent to sequence {} alone already", .0.owner, .0.name)]
    ConsentGiven(FullName),
    /// There is no consent to withdraw.
    #[error("{} does not have our consent for {}. If it has used one, only it can change the ordering back", .0.owner, .0.name)]
    NoConsent(FullName),

    /// There is no such name to free.
    #[error("{0} is not bound to a partner's topic")]
    NameNotBound(String),
    /// The operator has named one of our own topics.
    #[error("{} is {}'s own topic, and already has a name", .0.name, .0.owner)]
    OwnTopic(FullName),
    /// The operator has chosen a name that cannot be bound.
    #[error("{0} is internal, or begins with another organisation's name: choose another name")]
    NameReserved(String),
    /// The name means another topic already.
    #[error("{name} stands for {topic}: `waybill access free {name}` frees the name")]
    NameBound {
        /// The name that our clients use.
        name: String,
        /// The topic in question.
        topic: FullName,
    },
    /// One of our own topics has the name.
    #[error("{org} has a topic {topic} of its own, which takes precedence")]
    NameCollides {
        /// Our organisation.
        org: OrgId,
        /// The topic in question.
        topic: String,
    },
    /// The operator has named a topic that our clients do not see.
    #[error("there is no topic {0}: name the owner too, as in PARTNER.{0}")]
    NoOwner(String),
    /// We have no access to the topic.
    #[error("{} shares no topic {} with {org}", .topic.owner, .topic.name)]
    NotShared {
        /// The topic in question.
        topic: FullName,
        /// Our organisation.
        org: OrgId,
    },

    /// A ledger did not take the change, or did not answer. After a timeout it may still take effect.
    #[error("{}", .0.reason.as_deref().unwrap_or_default())]
    NotOrdered(Failure),
    /// The change is sequenced, but this node has not caught up with it.
    #[error("the change is sequenced, but not yet visible on this node")]
    NotVisibleYet,
    /// Too few of our own nodes are running.
    #[error("the organisation's ledger does not answer")]
    OrganisationUnavailable,
}
