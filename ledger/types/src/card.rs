//! A card is an organisation's own statement of which legal entity it is.
//!
//! This module also defines the fingerprint by which partners recognise the organisation's root key.

use crate::codec::Codec;
use crate::codec_struct;
use crate::digest::{Digest, Hasher};
use crate::hex::{self, Hex};
use crate::ids::OrgId;
use crate::keys::{PublicKey, Signature};
use alloc::string::String;
use core::fmt;
use core::str::FromStr;

/// What an organisation states about itself. Nobody else has checked the statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Card {
    /// The organisation that the card describes.
    pub org: OrgId,
    /// The card's number among the organisation's cards, counted from 1.
    pub revision: u64,
    /// The organisation's legal name.
    pub legal_name: String,
    /// The organisation's postal address, on one line.
    pub address: String,
    /// The organisation's number in a register of companies, with the register's name. Empty if it has none.
    pub register_number: String,
}
codec_struct!(Card { org, revision, legal_name, address, register_number });

/// A [`Card`] with its root's signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedCard {
    /// The card that the root has signed.
    pub card: Card,
    /// The root that has signed.
    pub root: PublicKey,
    /// The root's signature over [`Card::signed`].
    pub signature: Signature,
}
codec_struct!(SignedCard { card, root, signature });

/// Why a card is not accepted. Each variant names the field at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CardError {
    /// A field that is needed is empty.
    #[error("the {0} is empty")]
    Empty(&'static str),
    /// A field is too long.
    #[error("the {0} has more than {max} bytes", max = Card::FIELD_BYTES_MAX)]
    TooLong(&'static str),
    /// A field contains a control character, with which it could forge or rearrange the lines around it.
    #[error("the {0} has a line break, or another control character: write it in one line, with commas")]
    Control(&'static str),
}

impl Card {
    /// The longest field, in bytes.
    pub const FIELD_BYTES_MAX: usize = 512;

    /// The digest that `root` signs. `founding` is the [`Founding::digest`](crate::network::Founding::digest), which
    /// binds the card to one network.
    pub fn signed(&self, founding: &Digest, root: &PublicKey) -> Digest {
        let mut hasher = Hasher::new(b"waybill-card-v1");
        hasher.update(&founding.0);
        hasher.update(&self.to_bytes());
        hasher.update(&root.0);
        hasher.finish()
    }

    /// Checks the fields. All replicas must reach the same result, so the forbidden characters are listed here instead
    /// of being looked up in Unicode's tables.
    pub fn check(&self) -> Result<(), CardError> {
        let is_control = |character| matches!(character, '\0'..='\x1f' | '\x7f'..='\u{9f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        for (name, text, is_needed) in [
            ("legal name", &self.legal_name, true),
            ("address", &self.address, true),
            ("register number", &self.register_number, false),
        ] {
            if is_needed && text.trim_ascii().is_empty() {
                return Err(CardError::Empty(name));
            }
            if text.len() > Self::FIELD_BYTES_MAX {
                return Err(CardError::TooLong(name));
            }
            if text.chars().any(is_control) {
                return Err(CardError::Control(name));
            }
        }
        Ok(())
    }
}

/// The fields are quoted, since they are another party's text.
impl fmt::Display for Card {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, {:?}", self.legal_name, self.address)?;
        if self.register_number.is_empty() { Ok(()) } else { write!(f, ", registered as {:?}", self.register_number) }
    }
}

impl SignedCard {
    /// Whether the root named in `root` has signed the card for this network. The caller must check that this root
    /// belongs to the card's organisation.
    pub fn verifies(&self, founding: &Digest) -> bool {
        self.root.verifies(&self.card.signed(founding, &self.root).0, &self.signature)
    }
}

/// The SHA-256 of a root's public key. It is shown in groups, for comparing by eye.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(pub Digest);

impl PublicKey {
    /// The key's fingerprint.
    pub fn fingerprint(&self) -> Fingerprint {
        let mut hasher = Hasher::untagged();
        hasher.update(&self.0);
        Fingerprint(hasher.finish())
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, group) in self.0.0.chunks(4).enumerate() {
            write!(f, "{}{}", if place == 0 { "" } else { " " }, Hex(group))?;
        }
        Ok(())
    }
}

impl FromStr for Fingerprint {
    type Err = &'static str;

    /// Parses a fingerprint as people copy it from a written contract: in upper or lower case, and with spaces, colons
    /// or hyphens anywhere.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.chars().filter(|it| !it.is_whitespace() && !matches!(it, ':' | '-'));
        let digits: String = digits.map(|digit| digit.to_ascii_lowercase()).collect();
        let bytes = hex::decode_array(&digits).ok_or("a fingerprint has 64 hexadecimal digits")?;
        Ok(Fingerprint(Digest(bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::SystemChange;
    use crate::{LedgerEntry, Rules};
    use alloc::string::ToString;

    fn card() -> Card {
        let org = OrgId::new("a").unwrap();
        Card { org, revision: 1, legal_name: "A".into(), address: "B".into(), register_number: String::new() }
    }

    #[test]
    fn golden_card() {
        let signed = SignedCard { card: card(), root: PublicKey([2; 32]), signature: Signature([3; 64]) };
        let entry = LedgerEntry::System(SystemChange::PublishCard(signed.into()));
        let fields = "0716 0000000161 0000000000000001 0000000141 0000000142 00000000".replace(' ', "");
        assert_eq!(hex::encode(&entry.to_bytes()), [fields, "02".repeat(32), "03".repeat(64)].concat());
        assert_eq!(Rules::of(&entry), Rules::FOURTH);
        assert_eq!(Codec::from_bytes(&entry.to_bytes()), Ok(entry));
    }

    #[test]
    fn a_field_is_one_line_of_bounded_length() {
        let named = |name: &str| Card { legal_name: name.into(), ..card() }.check();
        assert_eq!(named("Müller & Söhne <GmbH> 株式会社"), Ok(()));
        assert_eq!(named(&"x".repeat(512)), Ok(()));
        assert_eq!(named(&"x".repeat(513)), Err(CardError::TooLong("legal name")));
        assert_eq!(named("  "), Err(CardError::Empty("legal name")));
        for name in ["a\nb", "a\x1b[2J", "a\u{202e}b", "a\u{2028}b", "a\u{85}b"] {
            assert_eq!(named(name), Err(CardError::Control("legal name")), "{name:?}");
        }
    }

    #[test]
    fn a_fingerprint_is_read_as_people_copy_it() {
        let fingerprint = PublicKey([0; 32]).fingerprint();
        let shown = "66687aad f862bd77 6c8fc18b 8e9f8e20 08971485 6ee233b3 902a591d 0d5f2925";
        assert_eq!(fingerprint.to_string(), shown);
        for typed in [shown.into(), shown.to_uppercase(), shown.replace(' ', ":"), shown.replace(' ', "\u{a0}\r\n")] {
            assert_eq!(typed.parse(), Ok(fingerprint), "{typed:?}");
        }
        assert!(shown[1..].parse::<Fingerprint>().is_err());
    }
}
