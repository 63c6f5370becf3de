//! Resolves topic names for this organisation's clients. A name means the first of these that exists:
//!
//! 1. the organisation's own topic of exactly that name, or its [events](events_topic);
//! 2. the topic that its ledger has bound to that name;
//! 3. for `acme.orders`, acme's topic `orders`, if it is shared with the organisation;
//! 4. for `orders`, the topic of that name that a partner shares; if several do, the one that was shared first.
//!
//! The first Fetch binds a name that resolves to a partner's topic, so that the partner cannot change its meaning
//! later. A name that resolves to nothing can be *awaited*: a client has asked for it, and it appears as an empty topic
//! until someone writes to it.

pub mod events_topic;
mod naming;

pub use naming::Naming;

use std::sync::Arc;
use waybill_ledger::contract::{SystemState, Topic, described_by};
use waybill_ledger::organisation::{AwaitedTopic, NameTarget, Organisation, PartnerTopic};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::access::PartnerOperation;
use waybill_types::digest::Hasher;
use waybill_types::transaction::CreateTopic;
use waybill_types::{Codec, LedgerId, OrgId, TopicId};

/// Which partners' topics clients can use by their plain names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlainNames {
    /// Those of every partner.
    All,
    /// Only those of these partners. Other partners' topics need the full name, such as `acme.orders`.
    Of(Vec<OrgId>),
}

impl PlainNames {
    fn has(&self, org: &OrgId) -> bool {
        match self {
            PlainNames::All => true,
            PlainNames::Of(partners) => partners.contains(org),
        }
    }
}

/// How a name was resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum By {
    /// It is the organisation's own.
    Owner,
    /// A binding on the organisation's ledger.
    Binding,
    /// A partner shares it. The name is not bound, so it may resolve differently later.
    Sharing,
    /// Clients wait for it.
    Awaiting,
    /// It is the organisation's event log.
    Events,
}

/// A topic, as a client knows it.
#[derive(Clone, Debug)]
pub struct NamedTopic {
    /// The name that the client has used.
    pub name: String,
    /// The name used in listings and ACLs.
    pub known_as: String,
    /// The full name of a partner's topic, such as `acme.orders`. ACLs match it in addition to any other name.
    full_name: Option<String>,
    /// The topic. An awaited one is a placeholder that is on no ledger.
    pub topic: Arc<Topic>,
    by: By,
}

impl NamedTopic {
    /// The id shown to clients. Java clients fail if a response has two names with one id, so only one name gets the
    /// real id.
    pub fn id(&self) -> TopicId {
        if self.name == self.known_as { self.topic.id } else { id_under(self.topic.id, &self.name) }
    }

    /// All its usual names, under which a group may have subscribed to it.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.name.as_str()).chain(self.acl_names())
    }

    /// The names that ACLs match.
    pub fn acl_names(&self) -> impl Iterator<Item = &str> {
        let full_name = self.full_name.as_deref().filter(|name| *name != self.known_as);
        std::iter::once(self.known_as.as_str()).chain(full_name)
    }

    /// Whether it is only awaited: it has no partitions that could be read or written.
    pub fn is_awaited(&self) -> bool {
        self.by == By::Awaiting
    }

    /// Whether it is the organisation's event log.
    pub fn is_events(&self) -> bool {
        self.by == By::Events
    }

    /// Rejects the event log, which is read-only.
    pub fn check_not_events(&self) -> Result<(), Failure> {
        if self.is_events() { Err(events_topic::read_only(Refusal::TopicDenied)) } else { Ok(()) }
    }

    /// Whether its partitions are ledgers.
    pub fn has_ledgers(&self) -> bool {
        !self.is_awaited() && !self.is_events()
    }

    /// Whether the name comes from a binding on the organisation's ledger.
    pub fn is_bound(&self) -> bool {
        self.by == By::Binding
    }

    /// The ledger of one of its partitions.
    pub fn ledger(&self, partition: i32) -> Result<LedgerId, Refusal> {
        self.has(partition)
            .then(|| LedgerId::new(self.topic.id, partition as u32))
            .ok_or(Refusal::UnknownTopicOrPartition)
    }

    /// Whether it has a partition of this index.
    pub fn has(&self, partition: i32) -> bool {
        usize::try_from(partition).is_ok_and(|partition| partition < self.topic.partitions.len())
    }
}

fn id_under(topic: TopicId, name: &str) -> TopicId {
    let digest = Hasher::digest(b"waybill-topic-name-v1", &(topic, name.to_owned()).to_bytes());
    let mut id = [0; 16];
    id.copy_from_slice(&digest.0[..16]);
    TopicId(id)
}

/// Why a name does not resolve to a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnresolvedName {
    /// There is no such topic.
    Unknown,
    /// It is bound to a topic that this partner no longer shares.
    Withdrawn(OrgId),
}

/// A snapshot for resolving names.
pub struct Names<'a> {
    system: Arc<SystemState>,
    organisation: &'a Organisation,
    org: &'a OrgId,
    plain: &'a PlainNames,
    now_ms: u64,
}

impl<'a> Names<'a> {
    /// Resolves names against the system ledger and the organisation's ledger.
    pub fn new(
        system: Arc<SystemState>,
        organisation: &'a Organisation,
        (org, plain): (&'a OrgId, &'a PlainNames),
        now_ms: u64,
    ) -> Self {
        Names { system, organisation, org, plain, now_ms }
    }

    /// Resolves a name.
    pub fn find(&self, name: &str) -> Result<NamedTopic, UnresolvedName> {
        let (topic, by) = self.resolve(name)?;
        let is_own = matches!(by, By::Owner | By::Awaiting | By::Events);
        let known_as = if is_own { name.to_owned() } else { self.known_as(&topic) };
        let full_name = (!is_own).then(|| qualified_name(&topic));
        Ok(NamedTopic { name: name.to_owned(), known_as, full_name, topic, by })
    }

    fn resolve(&self, name: &str) -> Result<(Arc<Topic>, By), UnresolvedName> {
        // Clients get schemas only through the topic that these describe, whose ACLs then apply.
        if let Some(own) = self.system.topic_of(self.org, name).filter(|own| described_by(&own.name).is_none()) {
            return Ok((own.clone(), By::Owner));
        }
        if name == events_topic::NAME && self.system.rules().know_events() {
            let shape = AwaitedTopic { id: events_topic::ID, partitions: 1 };
            return Ok((Arc::new(awaited_topic(self.org, name, &shape)), By::Events));
        }
        let meaning = self.organisation.meaning(name);
        if let Some(NameTarget::Partner(bound)) = &meaning {
            return match self.system.topic_of(&bound.owner, &bound.name) {
                Some(topic) if self.is_shared(topic) => Ok((topic.clone(), By::Binding)),
                Some(topic) => Err(UnresolvedName::Withdrawn(topic.owner.clone())),
                // The topic may be created again.
                None => Err(UnresolvedName::Unknown),
            };
        }
        if let Some(topic) = self.qualified(name).or_else(|| self.first_shared(name)) {
            return Ok((topic.clone(), By::Sharing));
        }
        match meaning {
            Some(NameTarget::Awaited(awaited)) => Ok((Arc::new(awaited_topic(self.org, name, &awaited)), By::Awaiting)),
            _ => Err(UnresolvedName::Unknown),
        }
    }

    /// Whether a partner's topic is visible to our clients.
    fn is_shared(&self, topic: &Topic) -> bool {
        topic.id != events_topic::ID
            && described_by(&topic.name).is_none()
            && [PartnerOperation::Read, PartnerOperation::Write]
                .into_iter()
                .any(|operation| topic.allows(self.org, operation, self.now_ms))
    }

    /// Resolves a full name such as `acme.orders`.
    fn qualified(&self, name: &str) -> Option<&Arc<Topic>> {
        let (owner, topic) = name.split_once('.')?;
        let owner = OrgId::new(owner).ok().filter(|owner| owner != self.org)?;
        self.system.topic_of(&owner, topic).filter(|topic| self.is_shared(topic))
    }

    fn first_shared(&self, name: &str) -> Option<&Arc<Topic>> {
        let partners = self.system.topics_named(name).filter(|topic| topic.owner != *self.org);
        let mut shared = partners.filter(|topic| self.plain.has(&topic.owner) && self.is_shared(topic));
        let first = shared.next()?;
        // Fast path: two partners rarely share topics with the same name.
        let Some(second) = shared.next() else { return Some(first) };
        [first, second]
            .into_iter()
            .chain(shared)
            .min_by_key(|topic| (self.system.shared_since(topic, self.org), topic.id))
    }

    /// The name under which a partner's topic is listed: the plain name if that resolves to it, else one that the
    /// organisation gave it, else the full name.
    fn known_as(&self, topic: &Topic) -> String {
        let means_it = |name: &String| self.resolve(name).is_ok_and(|(found, _)| found.id == topic.id);
        if means_it(&topic.name) {
            return topic.name.clone();
        }
        let qualified = qualified_name(topic);
        let partner = PartnerTopic { owner: topic.owner.clone(), name: topic.name.clone() };
        let given = self.organisation.names_of(&partner).into_iter().filter(|name| *name != qualified);
        given.into_iter().find(means_it).unwrap_or(qualified)
    }

    /// A topic under its listed name. `None` if other topics have taken all its names, even the full one.
    fn named(&self, topic: &Topic) -> Option<NamedTopic> {
        let name = if topic.owner == *self.org { topic.name.clone() } else { self.known_as(topic) };
        self.find(&name).ok().filter(|found| found.topic.id == topic.id)
    }

    /// What clients call a topic, or called it before it was deleted or withdrawn.
    pub fn last_name_of(&self, topic: &Topic) -> String {
        if topic.owner == *self.org {
            return topic.name.clone();
        }
        if let Some(named) = self.named(topic) {
            return named.name;
        }
        let given = self.organisation.names_of(&PartnerTopic { owner: topic.owner.clone(), name: topic.name.clone() });
        let plain = self.plain.has(&topic.owner) && self.organisation.meaning(&topic.name).is_none();
        let mut former = plain.then(|| topic.name.clone()).into_iter().chain(given);
        former.find(|name| self.resolve(name).is_err()).unwrap_or_else(|| qualified_name(topic))
    }

    fn events(&self) -> Option<NamedTopic> {
        self.find(events_topic::NAME).ok().filter(NamedTopic::is_events)
    }

    /// Every topic, once. The event log is included after its first use.
    pub fn all(&self) -> Vec<NamedTopic> {
        let known = self.system.topics().filter(|topic| topic.owner == *self.org || self.is_shared(topic));
        let known = known.filter_map(|topic| self.named(topic));
        let names = self.organisation.names().into_iter();
        let awaited = names.filter(|(_, meaning)| matches!(meaning, NameTarget::Awaited(_)));
        let awaited = awaited.filter_map(|(name, _)| self.find(&name).ok().filter(NamedTopic::is_awaited));
        let events = self.organisation.events(|log| log.started_ms()).and_then(|_| self.events());
        known.chain(awaited).chain(events).collect()
    }

    /// The topic with this id, as clients know it.
    pub fn find_by_id(&self, id: TopicId) -> Option<NamedTopic> {
        if id == events_topic::ID {
            return self.events();
        }
        if let Some(topic) = self.system.topic(id) {
            return self.named(topic);
        }
        // The id may belong to an alias, or to an awaited topic.
        let names = self.organisation.names().into_iter().map(|(name, _)| name);
        let qualified = self.system.topics().filter(|topic| self.is_shared(topic)).map(|topic| qualified_name(topic));
        names.chain(qualified).filter_map(|name| self.find(&name).ok()).find(|found| found.id() == id)
    }
}

fn qualified_name(topic: &Topic) -> String {
    format!("{}.{}", topic.owner, topic.name)
}

/// The placeholder topic for an awaited name.
fn awaited_topic(org: &OrgId, name: &str, awaited: &AwaitedTopic) -> Topic {
    let create = CreateTopic {
        name: name.to_owned(),
        id: awaited.id,
        partitions: vec![Vec::new(); awaited.partitions as usize],
        readers: Vec::new(),
        writers: Vec::new(),
        settings: Vec::new(),
        beginnings: Vec::new(),
    };
    Topic::new(org.clone(), &create, 0, 0)
}

#[cfg(test)]
mod tests;
