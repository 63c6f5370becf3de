//! These entries place and end holds on partners.
//!
//! With a hold, a topic's owner pauses what one partner does with the topic. The owner later releases the partner, or
//! revokes its access. A hold is unrelated to the quarantine of batches by a topic's contract: for that, see
//! [`Decide`](crate::conditions::Decide).

use crate::access::PartnerOperation;
use crate::ids::{OrgId, TopicId};
use crate::{codec_enum, codec_struct};
use alloc::{format, string::String};
use core::str::FromStr;

/// The longest reason for a hold or its end, in bytes.
pub const HOLD_REASON_BYTES_MAX: usize = 1000;

/// What a hold pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum HoldScope {
    /// No sender serves the partner.
    Pulls,
    /// The partner's batches are not appended.
    Writes,
    /// Pulls and writes.
    Both,
}
codec_enum!(HoldScope { 1 => Pulls, 2 => Writes, 3 => Both });

impl HoldScope {
    /// The operations that it pauses.
    pub fn operations(self) -> &'static [PartnerOperation] {
        match self {
            HoldScope::Pulls => &[PartnerOperation::Read],
            HoldScope::Writes => &[PartnerOperation::Write],
            HoldScope::Both => &[PartnerOperation::Read, PartnerOperation::Write],
        }
    }

    /// Whether it pauses this operation.
    pub fn pauses(self, operation: PartnerOperation) -> bool {
        self.operations().contains(&operation)
    }

    /// Returns the scope that pauses everything that either of the two pauses.
    pub fn with(self, other: HoldScope) -> HoldScope {
        if self == other { self } else { HoldScope::Both }
    }

    /// Returns the scope's name, as it appears in settings, commands and events.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// What it pauses, as part of a sentence.
    pub fn in_words(self) -> &'static str {
        match self {
            HoldScope::Both => "pulls and writes",
            _ => self.name(),
        }
    }
}

impl FromStr for HoldScope {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = [HoldScope::Pulls, HoldScope::Writes, HoldScope::Both].into_iter().find(|it| it.name() == text);
        found.ok_or_else(|| format!("{text:?} is not one of pulls, writes, both"))
    }
}

/// The owner places a hold on a partner, or widens the one in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldPartner {
    /// The owner's topic on which the partner is held.
    pub topic: TopicId,
    /// Who is held.
    pub partner: OrgId,
    /// What is paused, in addition to what already is.
    pub scope: HoldScope,
    /// The reason for the hold, which stays on the ledger.
    pub reason: String,
}
codec_struct!(HoldPartner { topic, partner, scope, reason });

/// The owner ends its hold on a partner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndPartnerHold {
    /// The owner's topic on which the partner was held.
    pub topic: TopicId,
    /// Who was held.
    pub partner: OrgId,
    /// The partner has lost the access that was paused. The state machine accepts this only after the owner has revoked
    /// it.
    pub revoked: bool,
    /// The reason for ending the hold, which stays on the ledger.
    pub reason: String,
}
codec_struct!(EndPartnerHold { topic, partner, revoked, reason });

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{Config, LedgerEntry, SystemChange};
    use crate::{Codec, LedgerId, Rules};

    #[test]
    fn golden_holds() {
        let topic = TopicId([1; 16]);
        let partner = OrgId::new("acme").unwrap();
        let hold = HoldPartner { topic, partner: partner.clone(), scope: HoldScope::Both, reason: "a".into() };
        let end = EndPartnerHold { topic, partner, revoked: true, reason: "b".into() };
        for (change, tag, rest) in [
            (SystemChange::HoldPartner(hold), 13, b"\0\0\0\x04acme\x03\0\0\0\x01a"),
            (SystemChange::EndPartnerHold(end), 14, b"\0\0\0\x04acme\x01\0\0\0\x01b"),
        ] {
            let entry = LedgerEntry::System(change);
            assert_eq!(entry.to_bytes(), [&[7, tag][..], &[1; 16], rest].concat());
            assert_eq!([Rules::FIRST, Rules::NEWEST].map(|rules| rules.allow(&entry)), [false, true]);
            assert_eq!(Codec::from_bytes(&entry.to_bytes()), Ok(entry));
        }
    }

    #[test]
    fn golden_configuration_with_a_held_partner() {
        let config = Config {
            version: 2,
            ledger: LedgerId::SYSTEM,
            topic: "t".into(),
            owner: OrgId::new("acme").unwrap(),
            readers: Default::default(),
            writers: Default::default(),
            origins: Default::default(),
            rules: Rules::FIRST,
            batch_bytes_limit: 1,
            log_append_time: false,
            retention: None,
            compacted: false,
            has_files: false,
            conditions: Default::default(),
            held_partners: [(OrgId::new("globex").unwrap(), HoldScope::Writes)].into(),
            timestamp_after_ms_max: None,
            founding: None,
        };
        let bytes = config.to_bytes();
        let end = b"\x08\0\0\0\x01\0\0\0\x06globex\x02\0";
        let start = bytes.strip_suffix(end).unwrap();
        assert_eq!(Config::from_bytes(&bytes).as_ref(), Ok(&config));
        assert!(Config::from_bytes(&[start, b"\x08\0\0\0\0\0"].concat().into()).is_err(), "one value has one encoding");
        assert!(!Rules::FIRST.allow(&LedgerEntry::Config(config)));
    }
}
