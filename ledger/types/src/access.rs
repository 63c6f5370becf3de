//! These entries grant partners access to topics, and change topic settings.
//!
//! Kafka's tools show and edit the grants as ACLs with the principal `Org:NAME`. The grants are stored on the system
//! ledger, so anyone can later determine which ones applied at a given time.

use crate::codec::{Codec, DecodeError, Reader};
use crate::ids::{OrgId, TopicId};
use crate::{codec_enum, codec_struct};
use alloc::{string::String, vec::Vec};

/// Selects topics by the names their owner gave them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub enum TopicPattern {
    /// The topic with this name. `*` matches all topics.
    Literal(String),
    /// All topics whose names start with this prefix.
    #[display("{_0}*")]
    Prefixed(String),
}
codec_enum!(TopicPattern { 1 => Literal(it), 2 => Prefixed(it) });

impl From<&str> for TopicPattern {
    fn from(text: &str) -> Self {
        match text.strip_suffix('*') {
            Some(prefix) if !prefix.is_empty() => TopicPattern::Prefixed(String::from(prefix)),
            _ => TopicPattern::Literal(String::from(text)),
        }
    }
}

impl TopicPattern {
    /// Kafka's name for all resources.
    pub const ALL: &'static str = "*";

    /// Whether the pattern matches this topic name.
    pub fn matches(&self, topic: &str) -> bool {
        match self {
            TopicPattern::Literal(name) => name == Self::ALL || name == topic,
            TopicPattern::Prefixed(prefix) => topic.starts_with(prefix.as_str()),
        }
    }

    /// Whether this pattern matches every topic that `other` matches.
    pub fn covers(&self, other: &TopicPattern) -> bool {
        self == other
            || match other {
                TopicPattern::Literal(name) => self.matches(name),
                TopicPattern::Prefixed(prefix) => match self {
                    TopicPattern::Literal(name) => name == Self::ALL,
                    TopicPattern::Prefixed(shorter) => prefix.starts_with(shorter.as_str()),
                },
            }
    }

    /// The topics that both patterns match. Two patterns are disjoint, or one covers the other.
    pub fn intersection<'a>(&'a self, other: &'a TopicPattern) -> Option<&'a TopicPattern> {
        if self.covers(other) { Some(other) } else { other.covers(self).then_some(self) }
    }

    /// The name or the prefix.
    pub fn text(&self) -> &str {
        match self {
            TopicPattern::Literal(text) | TopicPattern::Prefixed(text) => text,
        }
    }
}

/// An operation that a partner can be allowed. Either one also makes the topic visible to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::FromRepr)]
#[repr(u8)]
pub enum PartnerOperation {
    /// Receive batches.
    Read = 1,
    /// Send batches.
    Write = 2,
}
codec_enum!(PartnerOperation as u8);

/// What an owner allows or denies a partner. A denial takes precedence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Grant {
    /// The owner's topics that the grant applies to, including those created later.
    pub topics: TopicPattern,
    /// The partner, or `None` for every organisation.
    pub partner: Option<OrgId>,
    /// The operation that the grant allows or denies.
    pub operation: PartnerOperation,
    /// True if the grant allows the operation, and false if it denies it.
    pub allow: bool,
    /// When the grant expires, if ever, in milliseconds since 1970.
    pub until_ms: Option<u64>,
}
codec_struct!(Grant { topics, partner, operation, allow, until_ms });

/// An atomic change of an owner's grants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterAccess {
    /// Grants to remove, if present. To remove a reader that a topic was created with, name the equivalent grant.
    pub removed: Vec<Grant>,
    /// Grants to add.
    pub added: Vec<Grant>,
}
codec_struct!(AlterAccess { removed, added });

/// A change of a topic's settings by its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterSettings {
    /// The id of the topic whose settings change.
    pub topic: TopicId,
    /// The new value of each setting. `None` restores Kafka's default.
    pub changes: Vec<(String, Option<String>)>,
}
codec_struct!(AlterSettings { topic, changes });

impl AlterSettings {
    /// Returns `settings` with these changes applied. Existing settings keep their order.
    pub fn applied_to(&self, settings: &[(String, String)]) -> Vec<(String, String)> {
        let mut settings = settings.to_vec();
        for (name, value) in &self.changes {
            let known = settings.iter().position(|(known, _)| known == name);
            match (known, value) {
                (Some(at), Some(value)) => settings[at].1 = value.clone(),
                (Some(at), None) => drop(settings.remove(at)),
                (None, Some(value)) => settings.push((name.clone(), value.clone())),
                (None, None) => {}
            }
        }
        settings
    }
}

/// An owner advertises topics that others can request access to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferTopics {
    /// The topics on offer.
    pub topics: TopicPattern,
    /// A human-readable description of their content. `None` withdraws the offer.
    pub description: Option<String>,
}
codec_struct!(OfferTopics { topics, description });

/// An offer that only one organisation can take up. Needs rules 0.4.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferTo {
    /// The only organisation that may take up the offer.
    pub partner: OrgId,
    /// What is offered, or withdrawn.
    pub offer: OfferTopics,
}
codec_struct!(OfferTo { partner, offer });

/// An organisation asks an owner for access.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccessRequest {
    /// The owner of the topics.
    pub owner: OrgId,
    /// The requested topics.
    pub topics: TopicPattern,
    /// The requested operation.
    pub operation: PartnerOperation,
}
codec_struct!(AccessRequest { owner, topics, operation });

/// Files or withdraws an access request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AskAccess {
    /// The owner, topics and operation that are asked for.
    pub request: AccessRequest,
    /// The purpose, shown to the owner's operators. `None` withdraws the request.
    pub purpose: Option<String>,
    /// Set if the request is for a topic that the owner has not offered, and may have yet to create. The purpose is
    /// then a short label for that topic. Needs rules 0.5.
    pub unoffered: Option<TopicContent>,
}

impl Codec for AskAccess {
    fn encode(&self, out: &mut Vec<u8>) {
        self.request.encode(out);
        TopicContent::encode_before(self.unoffered, &self.purpose, out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let request = Codec::decode(input)?;
        let (unoffered, purpose) = TopicContent::decode_before(input)?;
        Ok(AskAccess { request, purpose, unoffered })
    }
}

/// What a topic carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::FromRepr, derive_more::Display)]
#[repr(u8)]
pub enum TopicContent {
    /// Kafka's records.
    #[display("records")]
    Records = 2,
    /// Files.
    #[display("files")]
    Files = 3,
}
codec_enum!(TopicContent as u8);

impl TopicContent {
    /// Returns `Files` or `Records`.
    pub fn files_if(has_files: bool) -> Self {
        if has_files { TopicContent::Files } else { TopicContent::Records }
    }

    /// Encodes an optional text, and in front of it the content if there is one. The text's own first byte is 0 or 1,
    /// so releases before 0.5 read the same bytes without a content, and fail to decode those with one.
    pub fn encode_before(content: Option<Self>, text: &Option<String>, out: &mut Vec<u8>) {
        out.extend(content.map(|content| content as u8));
        text.encode(out);
    }

    /// Decodes what [`Self::encode_before`] has written.
    pub fn decode_before(input: &mut Reader) -> Result<(Option<Self>, Option<String>), DecodeError> {
        Ok(match u8::decode(input)? {
            0 => (None, None),
            1 => (None, Some(String::decode(input)?)),
            tag => {
                let content = Self::from_repr(tag).ok_or(DecodeError::Invalid("not a kind of content"))?;
                (Some(content), Codec::decode(input)?)
            }
        })
    }
}

/// The owner declines a request. To approve one, it adds a grant that allows the requested access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclineAccess {
    /// The organisation that made the request.
    pub partner: OrgId,
    /// The requested topics.
    pub topics: TopicPattern,
    /// The requested operation.
    pub operation: PartnerOperation,
    /// The reason, shown to the partner's operators.
    pub reason: String,
}
codec_struct!(DeclineAccess { partner, topics, operation, reason });

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rules;
    use crate::entry::{LedgerEntry, SystemChange};
    use alloc::{string::ToString, vec};

    #[test]
    fn a_pattern_means_one_topic_all_or_those_that_begin_so() {
        let literal = |text: &str| TopicPattern::Literal(text.into());
        let prefixed = TopicPattern::Prefixed("lab-".into());
        assert!(literal("lab").matches("lab") && !literal("lab").matches("lab-results"));
        assert!(literal("*").matches("lab") && prefixed.matches("lab-results") && !prefixed.matches("lab"));
        for text in ["lab", "lab-*", "*"] {
            assert_eq!(TopicPattern::from(text).to_string(), text);
        }
        assert!(
            prefixed.covers(&literal("lab-1")) && literal("*").covers(&prefixed) && !literal("lab-1").covers(&prefixed)
        );
        assert!(TopicPattern::from("lab*").covers(&prefixed) && !prefixed.covers(&TopicPattern::from("lab*")));
        assert!(!TopicPattern::Prefixed("*".into()).matches("lab"), "as in Kafka, a prefix is what it says");
    }

    #[test]
    fn a_request_keeps_its_encoding_unless_it_is_for_an_unoffered_topic_which_needs_rules_0_5() {
        let owner = OrgId::new("acme").unwrap();
        let request = AccessRequest { owner, topics: "a".into(), operation: PartnerOperation::Read };
        let golden: [(_, _, &[u8], _); 3] = [
            (None, None, b"\0", Rules::SECOND),
            (Some("b"), None, b"\x01\0\0\0\x01b", Rules::SECOND),
            (Some("b"), Some(TopicContent::Files), b"\x03\x01\0\0\0\x01b", Rules::FIFTH),
        ];
        for (purpose, unoffered, end, rules) in golden {
            let ask = AskAccess { request: request.clone(), purpose: purpose.map(String::from), unoffered };
            let entry = LedgerEntry::System(SystemChange::AskAccess(ask));
            assert_eq!(entry.to_bytes(), [b"\x07\x09\0\0\0\x04acme\x01\0\0\0\x01a\x01", end].concat());
            assert_eq!(Rules::of(&entry), rules);
            assert_eq!(LedgerEntry::from_bytes(&entry.to_bytes()), Ok(entry));
        }
    }

    #[test]
    fn golden_changes() {
        let grant = Grant {
            topics: TopicPattern::Prefixed("lab".to_string()),
            partner: OrgId::new("acme").ok(),
            operation: PartnerOperation::Write,
            allow: true,
            until_ms: Some(5),
        };
        let all = Grant { partner: None, until_ms: None, allow: false, ..grant.clone() };
        let change = SystemChange::AlterAccess(AlterAccess { removed: vec![all], added: vec![grant] });
        let golden = b"\x07\x06\0\0\0\x01\x02\0\0\0\x03lab\0\x02\0\0\0\0\0\x01\x02\0\0\0\x03lab\x01\0\0\0\x04acme\x02\x01\x01\0\0\0\0\0\0\0\x05";
        assert_eq!(LedgerEntry::System(change).to_bytes().as_ref(), golden);
        let settings = AlterSettings {
            topic: TopicId([1; 16]),
            changes: vec![("a".into(), Some("b".into())), ("c".into(), None)],
        };
        let golden = [&b"\x07\x07"[..], &[1; 16], b"\0\0\0\x02\0\0\0\x01a\x01\0\0\0\x01b\0\0\0\x01c\0"].concat();
        assert_eq!(LedgerEntry::System(SystemChange::AlterSettings(settings)).to_bytes(), golden);
    }
}
