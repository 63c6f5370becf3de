//! The topic names that the organisation's clients use for anything other than its own topics.

use super::command::{Answer, Refusal};
use crate::contract::check_topic_name;
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::ids::{OrgId, TopicId};
use waybill_types::{codec_enum, codec_struct};

/// How many names an organisation can keep.
pub const NAMES_MAX: usize = 100_000;

/// What a name refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameTarget {
    /// Another organisation's topic.
    Partner(PartnerTopic),
    /// A topic that does not exist yet. A client has asked for it, and it appears as an empty topic.
    Awaited(AwaitedTopic),
}
codec_enum!(NameTarget { 1 => Partner(it), 2 => Awaited(it) });

/// Another organisation's topic. It is identified by name, so a binding survives deleting and recreating the topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartnerTopic {
    /// The topic's owner.
    pub owner: OrgId,
    /// Its owner's name for it.
    pub name: String,
}
codec_struct!(PartnerTopic { owner, name });

/// A topic that clients wait for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedTopic {
    /// The id that it will have if the organisation creates it itself, so that committed offsets stay valid.
    pub id: TopicId,
    /// How many partitions it appears to have, and will be created with.
    pub partitions: u32,
}
codec_struct!(AwaitedTopic { id, partitions });

/// A change of one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameChange {
    /// Binds the name to a partner's topic, unless it is already bound to one.
    Bind(BindName),
    /// Marks the name as awaited, unless it is already in use.
    Await(AwaitName),
    /// Frees the name.
    Free(String),
}
codec_enum!(NameChange { 1 => Bind(it), 2 => Await(it), 3 => Free(it) });

/// See [`NameChange::Bind`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindName {
    /// The name that clients use.
    pub name: String,
    /// The topic to bind it to.
    pub topic: PartnerTopic,
}
codec_struct!(BindName { name, topic });

/// See [`NameChange::Await`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitName {
    /// The name that clients use.
    pub name: String,
    /// The placeholder that clients see.
    pub topic: AwaitedTopic,
}
codec_struct!(AwaitName { name, topic });

/// All bound and awaited names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Names {
    by_name: BTreeMap<String, NameTarget>,
    /// Derived: the names of each partner's topic.
    of_partners: BTreeMap<PartnerTopic, BTreeSet<String>>,
}

impl Names {
    /// Applies all changes or none.
    pub fn alter(&mut self, changes: Vec<NameChange>) -> Result<Answer, Refusal> {
        let name = |change: &NameChange| match change {
            NameChange::Bind(BindName { name, .. })
            | NameChange::Await(AwaitName { name, .. })
            | NameChange::Free(name) => check_topic_name(name).is_ok(),
        };
        if !changes.iter().all(name) {
            return Err(Refusal::InvalidName);
        }
        let new = changes.iter().filter(|change| !matches!(change, NameChange::Free(_))).count();
        if new > 0 && self.by_name.len() + new > NAMES_MAX {
            return Err(Refusal::TooManyNames);
        }
        Ok(Answer::NamesAltered(changes.into_iter().map(|change| u32::from(self.change(change))).sum()))
    }

    /// Applies one change, and returns whether it had any effect.
    fn change(&mut self, change: NameChange) -> bool {
        match change {
            NameChange::Bind(BindName { name, topic }) => {
                if matches!(self.by_name.get(&name), Some(NameTarget::Partner(_))) {
                    return false;
                }
                self.insert(name, NameTarget::Partner(topic));
                true
            }
            NameChange::Await(AwaitName { name, topic }) => {
                if self.by_name.contains_key(&name) {
                    return false;
                }
                self.insert(name, NameTarget::Awaited(topic));
                true
            }
            NameChange::Free(name) => {
                let freed = self.by_name.remove(&name);
                if let Some(NameTarget::Partner(topic)) = &freed
                    && let Some(names) = self.of_partners.get_mut(topic)
                {
                    names.remove(&name);
                    if names.is_empty() {
                        self.of_partners.remove(topic);
                    }
                }
                freed.is_some()
            }
        }
    }

    fn insert(&mut self, name: String, meaning: NameTarget) {
        if let NameTarget::Partner(topic) = &meaning {
            self.of_partners.entry(topic.clone()).or_default().insert(name.clone());
        }
        self.by_name.insert(name, meaning);
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    pub fn meaning(&self, name: &str) -> Option<&NameTarget> {
        self.by_name.get(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &NameTarget)> {
        self.by_name.iter()
    }

    /// The local names bound to a partner's topic, sorted.
    pub fn of(&self, topic: &PartnerTopic) -> impl Iterator<Item = &String> {
        self.of_partners.get(topic).into_iter().flatten()
    }
}

impl Codec for Names {
    fn encode(&self, out: &mut Vec<u8>) {
        self.by_name.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut names = Names::default();
        BTreeMap::decode(input)?.into_iter().for_each(|(name, meaning)| names.insert(name, meaning));
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::organisation::{Command, Organisation};

    fn alter(organisation: &Organisation, changes: Vec<NameChange>) -> Answer {
        Answer::from_bytes(&organisation.apply(&Command::AlterNames(changes).to_bytes())).unwrap()
    }

    fn bind(name: &str, owner: &str) -> NameChange {
        let topic = PartnerTopic { owner: OrgId::new(owner).unwrap(), name: "orders".into() };
        NameChange::Bind(BindName { name: name.into(), topic })
    }

    fn awaited(name: &str) -> NameChange {
        let topic = AwaitedTopic { id: TopicId([7; 16]), partitions: 2 };
        NameChange::Await(AwaitName { name: name.into(), topic })
    }

    #[test]
    fn a_bound_name_keeps_its_meaning_until_it_is_freed() {
        let organisation = Organisation::new(1).unwrap();
        let owner = |name: &str| match organisation.meaning(name) {
            Some(NameTarget::Partner(topic)) => Some(topic.owner.to_string()),
            _ => None,
        };
        assert_eq!(alter(&organisation, vec![awaited("orders"), bind("orders", "acme")]), Answer::NamesAltered(2));
        assert_eq!(owner("orders").as_deref(), Some("acme"), "what is only awaited gives way");
        assert_eq!(alter(&organisation, vec![bind("orders", "globex"), awaited("orders")]), Answer::NamesAltered(0));
        assert_eq!(alter(&organisation, vec![bind("bestellungen", "acme")]), Answer::NamesAltered(1));
        let topic = PartnerTopic { owner: OrgId::new("acme").unwrap(), name: "orders".into() };
        assert_eq!(organisation.names_of(&topic), ["bestellungen", "orders"]);
        let rebound = vec![NameChange::Free("orders".into()), bind("orders", "globex")];
        assert_eq!(alter(&organisation, rebound), Answer::NamesAltered(2));
        assert_eq!(
            (owner("orders").as_deref(), organisation.names_of(&topic)),
            (Some("globex"), vec!["bestellungen".into()])
        );

        let restored = Organisation::new(1).unwrap();
        restored.install(&organisation.snapshot()).unwrap();
        assert_eq!(restored.snapshot(), organisation.snapshot());
        assert_eq!(restored.names_of(&topic), ["bestellungen"]);
        assert_eq!(alter(&organisation, vec![bind("a b", "acme")]), Answer::Refused(Refusal::InvalidName));
    }

    #[test]
    fn golden_changes() {
        let command = Command::AlterNames(vec![bind("a", "acme"), awaited("b"), NameChange::Free("c".into())]);
        let golden = [
            &b"\x0e\0\0\0\x03\x01\0\0\0\x01a\0\0\0\x04acme\0\0\0\x06orders\x02\0\0\0\x01b"[..],
            &[7; 16],
            b"\0\0\0\x02\x03\0\0\0\x01c",
        ];
        assert_eq!(command.to_bytes(), golden.concat());
    }
}
