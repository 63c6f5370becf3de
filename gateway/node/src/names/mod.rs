//! Resolves topic names for this organisation's clients.
//!
//! The first use of a partner's topic binds its name, so that no partner can change the meaning later. A name that
//! resolves to nothing can be *awaited*: a client has asked for it, and it appears as an empty topic.
//!
//! | module | holds |
//! |---|---|
//! | `rules` | what a name means for one use, as one pure function |
//! | `facts` | what the ledgers say about a name |
//! | this one | topics as clients know them: their names and ids |
//! | `changes` | binding, reserving and awaiting names |
//! | `withdrawn` | bound names whose topic is deleted, revoked or declined |
//! | `naming` | names on a running node, and the errors that clients get |
//! | `pauses` | the names whose binding is paused after a failure |
//! | [`upkeep`] | prefixes, the switch to rules 0.4, and what operators are told |
//! | [`events_topic`] | the name of the topic with the organisation's events |

mod changes;
pub mod events_topic;
mod facts;
mod naming;
mod pauses;
mod rules;
pub mod upkeep;
mod withdrawn;

pub(crate) use changes::reserve_granted;
pub(crate) use naming::alter;
pub use naming::{Naming, QUOTED_MAX};
pub use rules::{Use, is_own_state};
pub use withdrawn::Withdrawal;

use dashmap::DashMap;
use facts::Found;
use rules::{Meaning, Sharing, decide};
use std::sync::Arc;
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::{AwaitedTopic, Binding, NameTarget, Organisation};
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::digest::Hasher;
use waybill_types::entry::CreateTopic;
use waybill_types::{Codec, LedgerId, OrgId, TopicId};

/// Which partners' topics clients can use by their plain names: `plain.names.of.partners`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlainNames {
    /// Clients can read the topics of every accepted partner by their plain names, and write to those of the core.
    Unset,
    /// Clients can use the plain names of every partner's topics.
    All,
    /// Clients can use plain names only for these partners' topics. Other partners' topics need the full name, such as
    /// `acme.orders`.
    Of(Vec<OrgId>),
}

impl PlainNames {
    fn shows(&self, org: &OrgId) -> bool {
        *self == PlainNames::Unset || self.covers(org)
    }

    /// Whether the setting is given, and includes this partner.
    pub fn covers(&self, org: &OrgId) -> bool {
        match self {
            PlainNames::Unset => false,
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
    id: TopicId,
    by: By,
}

impl NamedTopic {
    /// The id shown to clients. Each name has its own: Java clients fail if a response has two names with one id, and a
    /// write by id must follow the rules of the name that its client used.
    pub fn id(&self) -> TopicId {
        self.id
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

    /// Whether it is a partner's, under a name that is not bound yet.
    pub fn is_unbound(&self) -> bool {
        self.by == By::Sharing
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
    /// We have declined this partner's topic.
    Declined(FullName),
    /// A write must wait until this partner grants it.
    NotGranted(OrgId),
    /// The name is a plain name of this partner's topic, under which clients may not write.
    NotForWrites(FullName),
    /// The name is a full name of one organisation, but is bound to this topic of another organisation.
    Suspended(FullName),
}

/// A snapshot for resolving names.
pub struct Names<'a> {
    system: Arc<SystemState>,
    organisation: &'a Organisation,
    org: &'a OrgId,
    plain: &'a PlainNames,
    now_ms: u64,
    shown_ids: &'a ShownIds,
    shows_deleted: bool,
}

/// Maps the ids that clients were given to the topics' real ids. It is only a cache, which saves a Fetch a search for
/// each topic.
#[derive(Default)]
pub struct ShownIds(DashMap<TopicId, TopicId>);

impl ShownIds {
    /// Beyond this many it starts afresh, which also drops deleted topics.
    const COUNT_MAX: usize = 200_000;

    fn note(&self, shown: TopicId, real: TopicId) {
        if shown != real && self.real(shown) != Some(real) {
            if self.0.len() >= Self::COUNT_MAX {
                self.0.clear();
            }
            self.0.insert(shown, real);
        }
    }

    fn real(&self, shown: TopicId) -> Option<TopicId> {
        self.0.get(&shown).map(|real| *real)
    }
}

impl<'a> Names<'a> {
    /// Resolves names against the system ledger and the organisation's ledger.
    pub fn new(
        system: Arc<SystemState>,
        organisation: &'a Organisation,
        org: &'a OrgId,
        plain: &'a PlainNames,
        now_ms: u64,
        shown_ids: &'a ShownIds,
    ) -> Self {
        Names { system, organisation, org, plain, now_ms, shown_ids, shows_deleted: false }
    }

    /// Whether we keep this name for a topic of our own, because we have reserved, granted or deleted it.
    pub fn is_kept_for_us(&self, name: &str) -> bool {
        self.look_up(name, Use::Write).facts.is_reserved
    }

    /// Resolves a name, for anything but a write.
    pub fn find(&self, name: &str) -> Result<NamedTopic, UnresolvedName> {
        self.find_for(name, Use::Describe)
    }

    /// Resolves a name for one use.
    pub fn find_for(&self, name: &str, wanted: Use) -> Result<NamedTopic, UnresolvedName> {
        let (topic, by) = self.resolve(name, wanted)?;
        let name = name.to_owned();
        if matches!(by, By::Owner | By::Awaiting | By::Events) {
            return Ok(NamedTopic { known_as: name.clone(), name, full_name: None, id: topic.id, topic, by });
        }
        let known_as = self.known_as(&topic);
        let id = self.shown_id(&topic, &name, &known_as);
        self.shown_ids.note(id, topic.id);
        Ok(NamedTopic { name, known_as, full_name: Some(topic.full_name().to_string()), topic, id, by })
    }

    fn resolve(&self, name: &str, wanted: Use) -> Result<(Arc<Topic>, By), UnresolvedName> {
        let Found { facts, target, topic, meant } = self.look_up(name, wanted);
        if !facts.is_own && name == events_topic::NAME && self.system.rules().know_events() {
            let shape = AwaitedTopic { id: events_topic::ID, partitions: 1 };
            return Ok((Arc::new(awaited_topic(self.org, name, &shape)), By::Events));
        }
        let is_bound = facts.bound_by.is_some();
        match (decide(&facts, wanted), topic, meant) {
            (Meaning::Own, Some(topic), _) => Ok((topic.clone(), By::Owner)),
            (Meaning::Partner, Some(topic), _) => Ok((topic.clone(), if is_bound { By::Binding } else { By::Sharing })),
            (Meaning::NotForWrites, Some(topic), _) => Err(UnresolvedName::NotForWrites(topic.full_name())),
            (Meaning::Suspended, _, Some(bound)) => Err(UnresolvedName::Suspended(bound)),
            (Meaning::Taken, _, Some(meant)) if facts.sharing == Sharing::Declined => {
                Err(UnresolvedName::Declined(meant))
            }
            (Meaning::Taken, _, Some(meant)) if is_bound && facts.sharing == Sharing::NotGranted => {
                Err(UnresolvedName::Withdrawn(meant.owner))
            }
            (Meaning::Taken, _, Some(meant)) if !is_bound && wanted == Use::Write => {
                Err(UnresolvedName::NotGranted(meant.owner))
            }
            (Meaning::Taken, None, _)
                if is_bound && self.shows_deleted && wanted != Use::Write && self.was_deleted(target.as_ref()) =>
            {
                Ok((Arc::new(self.in_place_of_deleted(name)), By::Awaiting))
            }
            _ => {
                let awaited = target.as_ref().and_then(NameTarget::awaited).ok_or(UnresolvedName::Unknown)?;
                Ok((Arc::new(awaited_topic(self.org, name, awaited)), By::Awaiting))
            }
        }
    }

    /// Checks that a name is no partner's, so that this use may create a topic of ours under it.
    pub fn check_free(&self, name: &str, wanted: Use) -> Result<(), Failure> {
        let Found { facts, meant, .. } = self.look_up(name, wanted);
        let reason = match (decide(&facts, wanted), meant) {
            (Meaning::Own | Meaning::Free, _) => return Ok(()),
            (_, Some(FullName { owner, name: theirs })) if facts.bound_by.is_some() => {
                let command = if facts.is_full { "free" } else { "reserve" };
                format!(
                    "'{name}' stands for topic '{theirs}' of {owner}: `waybill access {command} {name}` ends that, once its clients have stopped"
                )
            }
            (_, Some(FullName { owner, name: theirs })) => {
                format!("'{name}' is the full name of {owner}'s topic '{theirs}'")
            }
            (_, None) => format!(
                "a partner has granted us its topic '{name}': for one of your own, run `waybill access reserve {name}` first"
            ),
        };
        Err(Failure::new(Refusal::TopicExists, reason))
    }

    /// Whether a name can only mean the topic of the organisation that it begins with.
    pub fn is_full_name(&self, name: &str) -> bool {
        self.look_up(name, Use::Describe).facts.is_full
    }

    /// The topic with this full name, if it is granted to us, and we have neither accepted nor declined it.
    pub fn unanswered(&self, name: &str) -> Option<Arc<Topic>> {
        // Metadata asks this before it resolves each name, so rule out the usual cases without a look-up: a plain name,
        // and an owner to whom we have responded.
        let full = self.partners_full_name(name)?;
        if self.system.response(self.org, &full.owner).is_some() {
            return None;
        }
        let Found { facts, topic, .. } = self.look_up(name, Use::Describe);
        let topic = topic
            .filter(|_| facts.is_full && !facts.is_bound_to_third_party && facts.sharing == Sharing::Unaccepted)?;
        self.system.response_to_topic(self.org, &topic.owner, &topic.name).is_none().then(|| topic.clone())
    }

    /// Returns the id that clients see for a topic under this name. A name keeps the id that clients first saw.
    /// Otherwise only the plain name has the real id.
    fn shown_id(&self, topic: &Topic, name: &str, known_as: &str) -> TopicId {
        let is_upgraded = self.is_upgraded();
        let kept = |name: &str| match self.organisation.meaning(name)? {
            NameTarget::Bound(Binding { shown_as, .. }) => shown_as.filter(|ids| ids.0 == topic.id).map(|ids| ids.1),
            other => other.awaited().filter(|_| is_upgraded).map(|awaited| awaited.id),
        };
        if let Some(id) = kept(name) {
            return id;
        }
        // Under earlier rules the listed name has the real id, as it does at gateways that still run an earlier
        // release.
        let is_first = name == if is_upgraded { &topic.name } else { known_as };
        let is_taken =
            || self.organisation.names_of(&topic.full_name()).iter().any(|other| kept(other) == Some(topic.id));
        if is_first && !is_taken() { topic.id } else { id_under(topic.id, name) }
    }

    /// The name under which a partner's topic is listed: the plain name if that resolves to it, else one that the
    /// organisation gave it, else the full name.
    fn known_as(&self, topic: &Topic) -> String {
        let means_it = |name: &String| self.resolve(name, Use::Describe).is_ok_and(|(found, _)| found.id == topic.id);
        if means_it(&topic.name) {
            return topic.name.clone();
        }
        let qualified = topic.full_name().to_string();
        let given = self.organisation.names_of(&topic.full_name()).into_iter().filter(|name| *name != qualified);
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
        let given = self.organisation.names_of(&topic.full_name());
        let is_accepted = self.system.response_to_topic(self.org, &topic.owner, &topic.name).is_some();
        let plain = is_accepted && self.plain.shows(&topic.owner) && self.organisation.meaning(&topic.name).is_none();
        let mut former = plain.then(|| topic.name.clone()).into_iter().chain(given);
        let is_unused = |name: &String| {
            self.partners_full_name(name).is_none_or(|full| full.owner == topic.owner)
                && self.resolve(name, Use::Describe).is_err()
        };
        former.find(is_unused).unwrap_or_else(|| topic.full_name().to_string())
    }

    fn events(&self) -> Option<NamedTopic> {
        self.find(events_topic::NAME).ok().filter(NamedTopic::is_events)
    }

    /// Every topic, once. The event log is included after its first use.
    pub fn all(&self) -> Vec<NamedTopic> {
        let known = self.system.topics().filter(|topic| topic.owner == *self.org || self.is_shared(topic));
        let known = known.filter_map(|topic| self.named(topic));
        let names = self.organisation.names().into_iter();
        // MirrorMaker creates `ORG.x` only if it is not listed.
        let awaited = names.filter(|(name, target)| target.awaited().is_some() && !self.is_full_name(name));
        let awaited = awaited.filter_map(|(name, _)| self.find(&name).ok().filter(NamedTopic::is_awaited));
        let events = self.organisation.events(|log| log.started_ms()).and_then(|_| self.events());
        known.chain(awaited).chain(events).collect()
    }

    /// The topic with this id, as clients know it.
    pub fn find_by_id(&self, id: TopicId) -> Option<NamedTopic> {
        if id == events_topic::ID {
            return self.events();
        }
        match self.system.topic(id) {
            Some(topic) => self.named(topic),
            None => self.find_by_shown_id(id),
        }
    }

    /// The topic under the name for which clients were given this id.
    pub fn find_by_shown_id(&self, id: TopicId) -> Option<NamedTopic> {
        let with_id = |name: &str| self.find(name).ok().filter(|found| found.id() == id);
        let among_names_of =
            |topic: &Arc<Topic>| with_id(&topic.name).or_else(|| with_id(&topic.full_name().to_string()));
        if id == events_topic::ID {
            return self.events();
        }
        let among_all_names_of = |topic: &Arc<Topic>| {
            let given = || self.organisation.names_of(&topic.full_name());
            among_names_of(topic).or_else(|| given().iter().find_map(|name| with_id(name)))
        };
        if let Some(topic) = self.system.topic(id) {
            return among_all_names_of(topic);
        }
        if let Some(found) = self.shown_ids.real(id).and_then(|real| among_all_names_of(self.system.topic(real)?)) {
            return Some(found);
        }
        let mut shared = self.system.topics().filter(|topic| topic.owner != *self.org && self.is_shared(topic));
        self.organisation.names().iter().find_map(|(name, _)| with_id(name)).or_else(|| shared.find_map(among_names_of))
    }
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
