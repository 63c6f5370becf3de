//! Defines the entry with which an organisation accepts or declines an owner's grants.
//!
//! From rules 0.4 on, a grant takes effect only once its receiver has accepted the owner or the topic.

use crate::ids::OrgId;
use crate::{codec_enum, codec_struct};
use alloc::string::String;

/// An organisation accepts or declines what an owner grants it, now and later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Respond {
    /// The owner whose grants are answered. It may have left the network.
    pub owner: OrgId,
    /// The owner's name for one topic. `None` means all of the owner's topics, and an operator's response then replaces
    /// earlier responses about individual topics.
    pub topic: Option<String>,
    /// Whether the organisation accepts or declines, and why.
    pub response: Response,
}
codec_struct!(Respond { owner, topic, response });

/// Whether an organisation accepts an owner's grants, and why. All but [`Response::Declined`] accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u8)]
pub enum Response {
    /// An operator has accepted.
    Accepted = 1,
    /// An operator has declined.
    Declined = 2,
    /// The owner is in the core, or was when it shared something.
    Core = 3,
    /// One of the two organisations has invited the other into the network.
    Invited = 4,
    /// `plain.names.of.partners` covers the owner.
    Configured = 5,
    /// The organisation has granted the owner something by name.
    Granted = 6,
    /// The organisation has asked the owner for access.
    Asked = 7,
    /// One of the organisation's clients, sources or sinks has used the full name of one of the owner's topics.
    Used = 8,
    /// The owner shared something with the organisation before rules 0.4.
    Earlier = 9,
}
codec_enum!(Response as u8);

impl Response {
    /// Whether grants take effect.
    pub fn accepts(self) -> bool {
        self != Response::Declined
    }

    /// Whether an operator gave this response. Only such a response replaces an earlier one.
    pub fn is_explicit(self) -> bool {
        matches!(self, Response::Accepted | Response::Declined)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{LedgerEntry, Numbered, SystemChange};
    use crate::{Codec, Rules};
    use alloc::boxed::Box;

    #[test]
    fn a_response_has_one_encoding_and_needs_rules_0_4() {
        let owner = OrgId::new("acme").unwrap();
        let change = SystemChange::Respond(Respond { owner, topic: Some("a".into()), response: Response::Declined });
        assert_eq!(change.to_bytes().as_ref(), b"\x12\0\0\0\x04acme\x01\0\0\0\x01a\x02");
        let numbered = SystemChange::Numbered(Numbered { number: 1, change: Box::new(change.clone()) });
        for entry in [change, numbered].map(LedgerEntry::System) {
            assert_eq!(Rules::of(&entry), Rules::FOURTH);
            assert_eq!(LedgerEntry::from_bytes(&entry.to_bytes()), Ok(entry));
        }
    }
}
