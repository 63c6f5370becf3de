//! These changes of the system ledger let an organisation work without the others.
//!
//! They publish a private topic, record a partner's consent to the owner sequencing a topic alone, and number queued
//! changes of access. All need rules 0.3.

use super::{CreateTopic, SystemChange};
use crate::access::Grant;
use crate::codec::{Codec, DecodeError, Reader};
use crate::codec_struct;
use crate::ids::{NodeId, TopicId};
use alloc::{boxed::Box, string::String, vec::Vec};

/// Registers a topic that only its owner's organisation has known so far. Its ledgers keep their ids and their blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishTopic {
    /// The topic as it began, with all its partitions.
    pub topic: CreateTopic,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// The topic's current settings, which may differ from those that it began with.
    pub settings: Vec<(String, String)>,
    /// The partitions that its owner has moved, in ascending order, with their nodes.
    pub placements: Vec<(u32, Vec<NodeId>)>,
}
codec_struct!(PublishTopic { topic, created_ms, settings, placements });

/// A reader or writer agrees that a topic's owner sequences the topic alone, or withdraws that consent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consent {
    /// The id of the topic that the consent is for.
    pub topic: TopicId,
    /// True gives the consent, and false withdraws it.
    pub given: bool,
}
codec_struct!(Consent { topic, given });

/// A change of partners' access that its owner's organisation ledger has numbered. The system ledger takes it only if
/// the number is higher than the owner's last, so a late grant cannot undo a newer revocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Numbered {
    /// The change's number. An organisation's numbers ascend, but may have gaps.
    pub number: u64,
    /// The change itself, which must be of a kind that [is numbered](SystemChange::is_numbered).
    pub change: Box<SystemChange>,
}

impl Codec for Numbered {
    fn encode(&self, out: &mut Vec<u8>) {
        self.number.encode(out);
        self.change.encode(out);
    }
    // The tags are matched by hand, because nested numbered changes could otherwise exhaust the stack.
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let number = u64::decode(input)?;
        let change = match u8::decode(input)? {
            6 => SystemChange::AlterAccess(Codec::decode(input)?),
            13 => SystemChange::HoldPartner(Codec::decode(input)?),
            14 => SystemChange::EndPartnerHold(Codec::decode(input)?),
            18 => SystemChange::Respond(Codec::decode(input)?),
            tag => return Err(DecodeError::UnknownTag(tag)),
        };
        Ok(Numbered { number, change: Box::new(change) })
    }
}

impl SystemChange {
    /// Whether it grants, revokes, holds, releases or responds to grants, and so travels as [`Numbered`] under rules
    /// 0.3.
    pub fn is_numbered(&self) -> bool {
        matches!(
            self,
            SystemChange::AlterAccess(_)
                | SystemChange::HoldPartner(_)
                | SystemChange::EndPartnerHold(_)
                | SystemChange::Respond(_)
        )
    }

    /// The change without its number, if it has one.
    pub fn unnumbered(&self) -> &SystemChange {
        if let SystemChange::Numbered(numbered) = self { &numbered.change } else { self }
    }

    /// Whether it takes access away and gives none.
    pub fn only_restricts(&self) -> bool {
        match self.unnumbered() {
            SystemChange::AlterAccess(change) => {
                change.removed.iter().all(|rule| rule.allow) && change.added.iter().all(|rule| !rule.allow)
            }
            SystemChange::HoldPartner(_) => true,
            SystemChange::EndPartnerHold(end) => end.revoked,
            SystemChange::Respond(respond) => !respond.response.accepts(),
            _ => false,
        }
    }

    /// Whether the change takes access away, whatever else it does. Giving a grant another expiry does not count.
    pub fn restricts(&self) -> bool {
        let SystemChange::AlterAccess(change) = self.unnumbered() else { return self.only_restricts() };
        let without_expiry = |grant: &Grant| Grant { until_ms: None, ..grant.clone() };
        let is_renewed = |old: &Grant| change.added.iter().any(|new| without_expiry(new) == without_expiry(old));
        change.removed.iter().any(|rule| rule.allow && !is_renewed(rule)) || change.added.iter().any(|rule| !rule.allow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{AlterAccess, PartnerOperation, TopicPattern};
    use crate::holds::{EndPartnerHold, HoldPartner, HoldScope};
    use crate::ids::OrgId;

    #[test]
    fn narrowing_a_grant_restricts_and_renewing_one_does_not() {
        let grant = |topics: &str, until_ms| Grant {
            topics: TopicPattern::from(topics),
            partner: None,
            operation: PartnerOperation::Read,
            allow: true,
            until_ms,
        };
        let replacing =
            |old, new| SystemChange::AlterAccess(AlterAccess { removed: Vec::from([old]), added: Vec::from([new]) });
        assert!(replacing(grant("lab-*", None), grant("lab-1", None)).restricts());
        assert!(!replacing(grant("lab-1", Some(5)), grant("lab-1", Some(9))).restricts());
    }

    #[test]
    fn only_changes_of_access_carry_a_number() {
        let numbered = |change| SystemChange::Numbered(Numbered { number: 7, change: Box::new(change) });
        let topic = TopicId([1; 16]);
        let partner = OrgId::new("acme").unwrap();
        let reason = String::from("why");
        let hold = HoldPartner { topic, partner: partner.clone(), scope: HoldScope::Both, reason: reason.clone() };
        let access = SystemChange::AlterAccess(AlterAccess { removed: Vec::new(), added: Vec::new() });
        for change in [
            access.clone(),
            SystemChange::HoldPartner(hold),
            SystemChange::EndPartnerHold(EndPartnerHold { topic, partner, revoked: false, reason }),
            SystemChange::DeleteTopic(topic),
            numbered(access),
        ] {
            let decoded = SystemChange::from_bytes(&numbered(change.clone()).to_bytes());
            assert_eq!(decoded.ok(), change.is_numbered().then(|| numbered(change)));
        }
    }
}
