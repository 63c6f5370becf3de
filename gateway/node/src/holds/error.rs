//! Defines the errors of the commands that place and end holds.

use super::{HoldScope, NEEDS_NEWER_RULES};
use waybill_ledger::state_machine::PARTNER_HOLDS_MAX;
use waybill_protocol::error::Failure;
use waybill_types::OrgId;
use waybill_types::holds::HOLD_REASON_BYTES_MAX;

/// Why a hold was not placed or ended. The text is for the operator, and says what to do where there is a remedy.
#[derive(Debug, thiserror::Error)]
pub enum HoldError {
    /// Some nodes have yet to be upgraded.
    #[error("{NEEDS_NEWER_RULES}")]
    RulesTooOld,
    /// The topic was deleted while the command ran.
    #[error("the topic has been deleted")]
    TopicDeleted,
    /// The operator named a partner's topic.
    #[error("{topic} is {owner}'s topic: only its owner places and ends holds")]
    NotOurTopic {
        /// The topic's name.
        topic: String,
        /// The topic's owner.
        owner: OrgId,
    },
    /// The operator's reason is empty or too long.
    #[error(
        "a reason of 1 to {HOLD_REASON_BYTES_MAX} bytes is needed: other organisations can read it, so do not include personal data"
    )]
    InvalidReason,
    /// The operator named our own organisation.
    #[error("{partner} owns {topic}: a hold is for partners, and never touches the owner's clients")]
    OwnerNamed {
        /// The organisation that the command names.
        partner: OrgId,
        /// The topic's name.
        topic: String,
    },
    /// The partner has no such access.
    #[error("{partner} is allowed no {} in {topic}: `waybill audit --permissions` shows who is", .scope.in_words())]
    NothingToPause {
        /// The partner that the command names.
        partner: OrgId,
        /// The topic's name.
        topic: String,
        /// What was to be paused.
        scope: HoldScope,
    },
    /// A hold on pulls would come too late for every batch.
    #[error(
        "{partner} pulls every batch of {topic} ahead, so pulls can be put on hold only after \
         `waybill topic alter {topic} --set waybill.pull=lazy`"
    )]
    NotLazy {
        /// The partner that the command names.
        partner: OrgId,
        /// The topic's name.
        topic: String,
    },
    /// The hold would change nothing.
    #[error("{partner}'s {} in {topic} are already on hold", .scope.in_words())]
    AlreadyHeld {
        /// The partner that the command names.
        partner: OrgId,
        /// The topic's name.
        topic: String,
        /// What was to be paused.
        scope: HoldScope,
    },
    /// There is no hold to end.
    #[error("{partner} is not on hold in {topic}: `waybill hold` lists who is")]
    NotHeld {
        /// The partner that the command names.
        partner: OrgId,
        /// The topic's name.
        topic: String,
    },
    /// The system ledger has rejected the hold.
    #[error("the system ledger refuses it: the topic has just changed, or {PARTNER_HOLDS_MAX} holds are in force")]
    HoldRejected,
    /// The system ledger has rejected the end of the hold on this partner.
    #[error("the topic or its grants have just changed, and {0} stays on hold: try again")]
    EndRejected(OrgId),
    /// The system ledger has rejected the revocation of this partner's access.
    #[error("the system ledger accepts no more permissions for {0}, which stays on hold: see `kafka-acls --list`")]
    TooManyGrants(OrgId),
    /// A ledger did not take the change, or did not answer. After a timeout it may still take effect.
    #[error("{}: see `waybill hold`, and try again", .0.reason.as_deref().unwrap_or_default())]
    NotOrdered(Failure),
    /// This node is behind.
    #[error("the change is sequenced, but not yet visible on this node: see `waybill hold`")]
    NotVisibleYet,
}
