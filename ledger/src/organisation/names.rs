//! This module stores what the organisation's topic names mean, apart from the names of its own existing topics.
//!
//! A name can be bound to a partner's topic, reserved for a future topic of our own, or awaited by clients.

use super::command::{Answer, Refusal};
use crate::full_name::FullName;
use crate::state_machine::check_topic_name;
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::codec::{Codec, DecodeError, Reader, decode_items};
use waybill_types::ids::{OrgId, TopicId};
use waybill_types::{codec_enum, codec_struct};

/// How many names an organisation can keep.
pub const NAMES_MAX: usize = 100_000;

/// What a name refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameTarget {
    /// A binding that was made before rules 0.4, or a reservation if it names the organisation itself.
    Partner(FullName),
    /// A topic that does not exist yet. A client has asked for it, and it appears as an empty topic.
    Awaited(AwaitedTopic),
    /// Another organisation's topic. Needs rules 0.4.
    Bound(Binding),
    /// A future topic of the organisation itself, which may be awaited too. Needs rules 0.4.
    Reserved(Option<AwaitedTopic>),
}
codec_enum!(NameTarget { 1 => Partner(it), 2 => Awaited(it), 3 => Bound(it), 4 => Reserved(it) });

impl NameTarget {
    /// The topic that the name is bound to. Before rules 0.4, a reservation names one of the organisation's own.
    pub fn topic(&self) -> Option<&FullName> {
        match self {
            NameTarget::Partner(topic) | NameTarget::Bound(Binding { topic, .. }) => Some(topic),
            NameTarget::Awaited(_) | NameTarget::Reserved(_) => None,
        }
    }

    /// The empty topic that clients see.
    pub fn awaited(&self) -> Option<&AwaitedTopic> {
        match self {
            NameTarget::Awaited(awaited) | NameTarget::Reserved(Some(awaited)) => Some(awaited),
            _ => None,
        }
    }

    /// Whether the name is kept for a topic of the organisation whose ledger this is.
    pub fn is_reserved_by(&self, own: &OrgId) -> bool {
        matches!(self, NameTarget::Reserved(_)) || self.topic().is_some_and(|topic| topic.owner == *own)
    }
}

/// See [`NameTarget::Bound`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// The partner's topic that the name stands for.
    pub topic: FullName,
    /// Who bound the name.
    pub by: BoundBy,
    /// The topic's id at that time, and the id that clients see under this name until the topic is created anew.
    pub shown_as: Option<(TopicId, TopicId)>,
}
codec_struct!(Binding { topic, by, shown_as });

/// The party that bound a name. This decides whether clients may write under the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoundBy {
    /// The first client that used the topic.
    Client,
    /// The first client that used the topic, after clients had already seen the name as an empty, awaited topic.
    WaitingClient,
    /// An operator, who bound the name explicitly.
    Operator,
    /// The name was bound before rules 0.4, and the organisation could write to the topic when those rules came into
    /// force.
    Upgrade,
}
codec_enum!(BoundBy { 1 => Client, 2 => WaitingClient, 3 => Operator, 4 => Upgrade });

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
    /// Gives the name another target, if it still has the expected one. Needs rules 0.4.
    Replace(ReplaceName),
    /// The names of earlier rules have been converted, which must not happen again. Needs rules 0.4.
    Upgraded,
}
codec_enum!(NameChange { 1 => Bind(it), 2 => Await(it), 3 => Free(it), 4 => Replace(it), 5 => Upgraded });

/// See [`NameChange::Replace`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplaceName {
    /// The name that clients use.
    pub name: String,
    /// The target that the name must currently have.
    pub was: Option<NameTarget>,
    /// The name's new target.
    pub with: NameTarget,
}
codec_struct!(ReplaceName { name, was, with });

/// See [`NameChange::Bind`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindName {
    /// The name that clients use.
    pub name: String,
    /// The topic to bind it to.
    pub topic: FullName,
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

/// Flag in the encoded number of names: see [`NameChange::Upgraded`].
const UPGRADED: u32 = 0x8000_0000;

/// All bound, reserved and awaited names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Names {
    by_name: BTreeMap<String, NameTarget>,
    pub is_upgraded: bool,
    /// An index derived from `by_name`: the names that are bound to each partner's topic.
    of_partners: BTreeMap<FullName, BTreeSet<String>>,
}

impl Names {
    /// Applies all changes or none.
    pub fn alter(&mut self, changes: Vec<NameChange>) -> Result<Answer, Refusal> {
        let name = |change: &NameChange| match change {
            NameChange::Bind(BindName { name, .. })
            | NameChange::Await(AwaitName { name, .. })
            | NameChange::Replace(ReplaceName { name, .. })
            | NameChange::Free(name) => check_topic_name(name).is_ok(),
            NameChange::Upgraded => true,
        };
        if !changes.iter().all(name) {
            return Err(Refusal::InvalidName);
        }
        let may_add = |change: &&NameChange| match change {
            NameChange::Bind(_) | NameChange::Await(_) => true,
            NameChange::Replace(replace) => !self.by_name.contains_key(&replace.name),
            NameChange::Free(_) | NameChange::Upgraded => false,
        };
        let new = changes.iter().filter(may_add).count();
        if new > 0 && self.by_name.len() + new > NAMES_MAX {
            return Err(Refusal::TooManyNames);
        }
        Ok(Answer::NamesAltered(changes.into_iter().map(|change| u32::from(self.change(change))).sum()))
    }

    /// Applies one change, and returns whether it had any effect.
    fn change(&mut self, change: NameChange) -> bool {
        match change {
            NameChange::Bind(BindName { name, topic }) => {
                if !matches!(self.by_name.get(&name), None | Some(NameTarget::Awaited(_))) {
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
            NameChange::Free(name) => self.remove(&name),
            NameChange::Replace(ReplaceName { name, was, with }) => {
                if self.by_name.get(&name) != was.as_ref() {
                    return false;
                }
                self.remove(&name);
                self.insert(name, with);
                true
            }
            NameChange::Upgraded => !std::mem::replace(&mut self.is_upgraded, true),
        }
    }

    fn remove(&mut self, name: &str) -> bool {
        let freed = self.by_name.remove(name);
        if let Some(topic) = freed.as_ref().and_then(NameTarget::topic)
            && let Some(names) = self.of_partners.get_mut(topic)
        {
            names.remove(name);
            if names.is_empty() {
                self.of_partners.remove(topic);
            }
        }
        freed.is_some()
    }

    fn insert(&mut self, name: String, meaning: NameTarget) {
        if let Some(topic) = meaning.topic() {
            self.of_partners.entry(topic.clone()).or_default().insert(name.clone());
        }
        self.by_name.insert(name, meaning);
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty() && !self.is_upgraded
    }

    pub fn meaning(&self, name: &str) -> Option<&NameTarget> {
        self.by_name.get(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &NameTarget)> {
        self.by_name.iter()
    }

    /// The local names bound to a partner's topic, sorted.
    pub fn of(&self, topic: &FullName) -> impl Iterator<Item = &String> {
        self.of_partners.get(topic).into_iter().flatten()
    }
}

impl Codec for Names {
    fn encode(&self, out: &mut Vec<u8>) {
        let mark = if self.is_upgraded { UPGRADED } else { 0 };
        (self.by_name.len() as u32 | mark).encode(out);
        for (name, target) in &self.by_name {
            name.encode(out);
            target.encode(out);
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let count = u32::decode(input)?;
        let entries: Vec<(String, NameTarget)> = decode_items(input, count & !UPGRADED, Codec::decode)?;
        if !entries.is_sorted_by(|left, right| left.0 < right.0) {
            return Err(DecodeError::Invalid("names are not in ascending order"));
        }
        let mut names = Names { is_upgraded: count & UPGRADED != 0, ..Names::default() };
        entries.into_iter().for_each(|(name, meaning)| names.insert(name, meaning));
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
        let topic = FullName { owner: OrgId::new(owner).unwrap(), name: "orders".into() };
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
        let topic = FullName { owner: OrgId::new("acme").unwrap(), name: "orders".into() };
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
    fn a_replacement_needs_the_target_that_it_was_planned_from() {
        let organisation = Organisation::new(1).unwrap();
        let topic = FullName { owner: OrgId::new("acme").unwrap(), name: "b".into() };
        let bound = NameTarget::Bound(Binding { topic: topic.clone(), by: BoundBy::Operator, shown_as: None });
        let reserved = NameTarget::Reserved(None);
        let replace = |was: Option<&NameTarget>, with: &NameTarget| {
            NameChange::Replace(ReplaceName { name: "a".into(), was: was.cloned(), with: with.clone() })
        };
        let racing = vec![replace(None, &reserved), replace(None, &bound), bind("a", "acme")];
        assert_eq!(alter(&organisation, racing), Answer::NamesAltered(1));
        let changes = vec![replace(Some(&reserved), &bound), NameChange::Upgraded];
        assert_eq!(
            changes.to_bytes().as_ref(),
            b"\0\0\0\x02\x04\0\0\0\x01a\x01\x04\0\x03\0\0\0\x04acme\0\0\0\x01b\x03\0\x05"
        );
        assert_eq!(alter(&organisation, changes), Answer::NamesAltered(2));

        let restored = Organisation::new(1).unwrap();
        restored.install(&organisation.snapshot()).unwrap();
        assert!(restored.has_upgraded_names());
        assert_eq!(restored.names_of(&topic), ["a"]);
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
