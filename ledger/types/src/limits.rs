//! With these entries, the core limits how much a member may make it hold.
//!
//! One entry sets a limit, and the other reports a measurement. Both need rules 0.4.

use crate::ids::OrgId;
use crate::{codec_enum, codec_struct};
use core::str::FromStr;

/// A resource of which a member could make other organisations hold too much.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Measure {
    /// The number of partitions in the member's topics on the system ledger.
    Partitions,
    /// The size of all the member's entries on the system ledger, which is never cut.
    SystemBytes,
    /// The size of the ledgers of the member's topics, and of its batches' entries in other topics, as far as the core
    /// keeps them.
    LedgerBytes,
}
codec_enum!(Measure { 1 => Partitions, 2 => SystemBytes, 3 => LedgerBytes });

impl Measure {
    /// Every measure.
    pub const ALL: [Measure; 3] = [Measure::Partitions, Measure::SystemBytes, Measure::LedgerBytes];
}

impl FromStr for Measure {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let named = Measure::ALL.into_iter().find(|measure| <&str>::from(measure) == text);
        named.ok_or("a member's limits are partitions, system-bytes and ledger-bytes")
    }
}

/// An organisation of the core says what it allows a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitMember {
    /// The member that the limit applies to.
    pub member: OrgId,
    /// What is limited.
    pub measure: Measure,
    /// The new limit, or `None` to restore the default.
    pub limit: Option<u64>,
}
codec_struct!(LimitMember { member, measure, limit });

/// An organisation of the core reports how much it holds of a member's topics. The system ledger has no other way to
/// know that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeasureMember {
    /// The member whose ledgers were measured.
    pub member: OrgId,
    /// The member's [`Measure::LedgerBytes`] at the reporting organisation.
    pub held_bytes: u64,
    /// How many bytes the reporting organisation has room for. This is its limit for the member, unless a
    /// [`LimitMember`] sets another.
    pub room_bytes: u64,
}
codec_struct!(MeasureMember { member, held_bytes, room_bytes });

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::SystemChange;
    use crate::{Codec, LedgerEntry, Rules, hex};

    #[test]
    fn the_entries_keep_their_encoding_and_need_rules_0_4() {
        let member = OrgId::new("a").unwrap();
        let limit = LimitMember { member: member.clone(), measure: Measure::LedgerBytes, limit: Some(9) };
        let measured = MeasureMember { member, held_bytes: 1, room_bytes: 2 };
        for (change, encoded) in [
            (SystemChange::LimitMember(limit), "14000000016103010000000000000009"),
            (SystemChange::MeasureMember(measured), "15000000016100000000000000010000000000000002"),
        ] {
            assert_eq!(hex::encode(&change.to_bytes()), encoded);
            assert_eq!(SystemChange::from_bytes(&change.to_bytes()).unwrap(), change);
            assert_eq!(Rules::of(&LedgerEntry::System(change)), Rules::FOURTH);
        }
    }
}
