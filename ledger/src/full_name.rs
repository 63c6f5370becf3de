//! A topic's full name is its owner's name, a dot, and the name that the owner has given it, as in `acme.orders`.
//!
//! An organisation's name has no dot, so a full name splits at its first one. A plain name may have dots too, so only
//! the roster can tell whether `eu.orders` is a full name: see [`Roster::full_name`](crate::roster::Roster::full_name).

use waybill_types::{OrgId, codec_struct};

/// Identifies a topic across the network. Unlike an id, it stays the same if the topic is deleted and created again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{owner}.{name}")]
pub struct FullName {
    /// The topic's owner.
    pub owner: OrgId,
    /// The name that the owner has given the topic.
    pub name: String,
}
codec_struct!(FullName { owner, name });

impl FullName {
    /// Returns the full name of the topic that `owner` calls `name`.
    pub fn new(owner: &OrgId, name: &str) -> Self {
        FullName { owner: owner.clone(), name: name.to_owned() }
    }

    /// Splits a text at its first dot, if an organisation could be called what comes before it. Nothing is required of
    /// the rest, which may even be empty.
    pub fn parse(text: &str) -> Option<Self> {
        let (owner, name) = text.split_once('.')?;
        Some(FullName { owner: OrgId::new(owner).ok()?, name: name.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::Codec;

    fn of_acme(name: &str) -> FullName {
        FullName::new(&OrgId::new("acme").unwrap(), name)
    }

    #[test]
    fn a_full_name_splits_at_its_first_dot_and_prints_as_it_was_written() {
        for (text, name) in [("acme.orders", "orders"), ("acme.eu.orders", "eu.orders"), ("acme.", "")] {
            assert_eq!(FullName::parse(text), Some(of_acme(name)));
            assert_eq!(of_acme(name).to_string(), text);
        }
    }

    #[test]
    fn a_text_that_does_not_begin_with_a_possible_owner_is_no_full_name() {
        for text in ["", "orders", ".orders", "Acme.orders", "my_app.orders"] {
            assert_eq!(FullName::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_full_name_is_stored_as_its_owner_and_then_its_name() {
        let full_name = of_acme("orders");
        assert_eq!(full_name.to_bytes(), (full_name.owner.clone(), full_name.name.clone()).to_bytes());
    }
}
