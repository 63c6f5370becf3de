//! Finds the topic that a command, a route or a page means by a name.
//!
//! A client's plain name may stand for the topic of whichever partner shared first. A person who types that name may
//! mean another partner's topic, and would take a wrong answer for the right one, so [`resolve`] refuses it.

use crate::names::{NamedTopic, Names, Naming, QUOTED_MAX};
use std::collections::BTreeSet;
use std::sync::Arc;
use waybill_ledger::full_name::FullName;
use waybill_ledger::global::KnownTopic;
use waybill_ledger::organisation::NameTarget;
use waybill_ledger::state_machine::{Topic, described_by};
use waybill_storage::hint::Hint;
use waybill_types::TopicId;

/// The most topics that the refusal of an ambiguous name lists. A hub can have thousands with one name.
const LISTED_MAX: usize = 20;

/// The one topic that a name means.
#[derive(Clone, Debug)]
pub enum Meant {
    /// A topic with ledgers that our clients know by this name.
    Current(NamedTopic),
    /// A topic that our clients cannot reach by this name. It may be deleted, no longer shared, or only witnessed.
    Known(Arc<KnownTopic>),
}

/// Why a name does not mean one topic. The text is for the person who has typed the name.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LookupError {
    /// This node knows no topic of this name.
    #[error("there is no topic {0:.QUOTED_MAX$}")]
    Unknown(String),
    /// Several partners have, or had, a topic of this name.
    #[error(transparent)]
    Ambiguous(#[from] Ambiguity),
}

/// A plain name that several partners' topics could mean.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{name} could mean the topics of several partners: give the full name of one{}", listed(topics))]
pub struct Ambiguity {
    /// The name as it was typed.
    pub name: String,
    /// One topic for each of those partners, sorted by owner. A deleted topic of ours comes first.
    pub topics: Vec<Arc<KnownTopic>>,
}

impl Meant {
    /// The topic as it is now or, once it is deleted, as it was created.
    pub fn topic(&self) -> &Topic {
        match self {
            Meant::Current(named) => &named.topic,
            Meant::Known(known) => &known.topic,
        }
    }

    /// Returns the topic if our clients can use it by this name.
    pub fn current(self) -> Option<NamedTopic> {
        if let Meant::Current(named) = self { Some(named) } else { None }
    }
}

/// Finds the topic that a person means by a name or an id.
///
/// Our own names, bound names and full names mean what they mean to clients, and our own topics may also be given by
/// their full names. Any other name counts only if a single partner's topic fits it.
pub fn resolve(naming: &Naming, name: &str) -> Result<Meant, LookupError> {
    let to_clients = naming.names().find(name).into_iter().find(NamedTopic::has_ledgers);
    let current = to_clients.or_else(|| own_by_full_name(naming, name));
    if let Some(named) = current.as_ref().filter(|named| !is_open_to_other_partners(named)) {
        return Ok(Meant::Current(named.clone()));
    }
    let is_full_name = naming.ledgers.system().roster().full_name(name).is_some();
    let is_our_plain_name =
        |known: &KnownTopic| !is_full_name && known.topic.owner == naming.ledgers.org && known.topic.name == name;
    let found = match current.is_none().then(|| of_known_owner(naming, name)).flatten() {
        // A deleted topic of ours must not answer for the topics of that name which partners share with us now.
        Some(own) if is_our_plain_name(&own) && is_shared_by_several(naming, name) => {
            match only_partners_topic(naming, name) {
                Ok(_) => Some(own),
                Err(Ambiguity { name, topics }) => {
                    return Err(Ambiguity { name, topics: [vec![own], topics].concat() }.into());
                }
            }
        }
        Some(known) => Some(known),
        // A third party may have given a topic of its own another organisation's full name.
        None if is_full_name => None,
        None => only_partners_topic(naming, name)?,
    };
    current.map(Meant::Current).or(found.map(Meant::Known)).ok_or_else(|| LookupError::Unknown(name.to_owned()))
}

/// Whether several partners share a topic of this plain name with us now.
pub fn is_shared_by_several(naming: &Naming, name: &str) -> bool {
    let names = naming.names();
    let system = naming.ledgers.system();
    let of_partners = system.topics_named(name).filter(|topic| topic.owner != naming.ledgers.org);
    of_partners.filter(|topic| names.find_by_id(topic.id).is_some()).nth(1).is_some()
}

/// Whether clients reach this partner's topic under a plain name that nobody has bound yet.
pub fn is_open_to_other_partners(named: &NamedTopic) -> bool {
    let names_its_owner = FullName::parse(&named.name).is_some_and(|full| full.owner == named.topic.owner);
    named.is_unbound() && !names_its_owner
}

/// Gives a topic the name under which lists for people show it. That is the name that clients use, unless another
/// partner's topic has the same plain name, so that [`resolve`] may refuse it.
pub fn listed_for_people(naming: &Naming, named: NamedTopic) -> NamedTopic {
    let system = naming.ledgers.system();
    if !is_open_to_other_partners(&named) || system.topics_named(&named.name).nth(1).is_none() {
        return named;
    }
    let in_full = naming.names().find(&named.topic.full_name().to_string());
    in_full.into_iter().find(|found| found.topic.id == named.topic.id).unwrap_or(named)
}

/// Finds a topic of ours by its full name, under which clients do not know it.
pub fn own_by_full_name(naming: &Naming, name: &str) -> Option<NamedTopic> {
    let org = &naming.ledgers.org;
    let plain = name.strip_prefix(org.as_str())?.strip_prefix('.')?;
    naming.names().find(plain).into_iter().find(|found| found.has_ledgers() && found.topic.owner == *org)
}

/// Finds the topic of a name that says whose it is: an id, a full name, a bound name or a name of our own.
fn of_known_owner(naming: &Naming, name: &str) -> Option<Arc<KnownTopic>> {
    let ledgers = &naming.ledgers;
    let global = ledgers.consensus.global();
    let by_id = waybill_types::hex::decode_array(name).and_then(|id| global.topic_by_id(TopicId(id)));
    if by_id.is_some() {
        return by_id;
    }
    let own = || global.topic_of(&ledgers.org, name);
    let last = if global.system().roster().full_name(name).is_some() {
        global.topic(name).or_else(own)
    } else {
        let meaning = ledgers.organisation().meaning(name);
        let bound = meaning.as_ref().and_then(NameTarget::topic);
        bound.and_then(|bound| global.topic_of(&bound.owner, &bound.name)).or_else(own)
    }?;
    if last.topic.owner == ledgers.org {
        return Some(last);
    }

    // A partner must not be able to hide our evidence behind a later topic of the same name.
    let namesakes = global.topics_ever(|it| it.name == last.topic.name && it.owner == last.topic.owner);
    let mut namesakes = namesakes.into_iter().filter_map(|id| global.topic_by_id(id));
    namesakes.find(|known| has_evidence(naming, &known.topic)).or(Some(last))
}

/// Finds the partner's topic that has, or had, this plain name.
///
/// Topics that we use, or in which we have evidence, come before all others. Otherwise any organisation could make our
/// names ambiguous, merely by creating a topic.
fn only_partners_topic(naming: &Naming, name: &str) -> Result<Option<Arc<KnownTopic>>, Ambiguity> {
    let global = naming.ledgers.consensus.global();
    let system = naming.ledgers.system();
    let names = naming.names();
    let namesakes = global.topics_ever(|topic| topic.name == name && topic.owner != naming.ledgers.org);
    let namesakes = namesakes.into_iter().filter_map(|id| global.topic_by_id(id));
    let (with_evidence, others): (Vec<_>, Vec<_>) = namesakes.partition(|known| has_evidence(naming, &known.topic));
    let is_usable = |id| system.topic(id).is_some() && names.find_by_id(id).is_some();
    let (usable, foreign): (Vec<_>, Vec<_>) = others.into_iter().partition(|known| is_usable(known.topic.id));
    let ours = [with_evidence, usable].concat();
    let mut topics = if ours.is_empty() { foreign } else { ours };

    // Each owner's first topic is the newest with our evidence, or else its newest.
    let mut owners = BTreeSet::new();
    topics.retain(|known| owners.insert(known.topic.owner.clone()));
    if topics.len() < 2 {
        return Ok(topics.pop());
    }
    topics.sort_by(|left, right| left.topic.owner.cmp(&right.topic.owner));
    Err(Ambiguity { name: name.to_owned(), topics })
}

/// Continues the refusal of an ambiguous name with the topics that it could mean.
fn listed(topics: &[Arc<KnownTopic>]) -> String {
    let names = Vec::from_iter(topics.iter().take(LISTED_MAX).map(|known| known.topic.full_name().to_string()));
    match topics.len() - names.len() {
        _ if names.is_empty() => String::new(),
        0 => format!(" ({})", names.join(", ")),
        more => format!(" ({}, and {more} more)", names.join(", ")),
    }
}

/// The topics that our clients cannot use any more, in which we have sent or signed for something. The newest comes
/// first.
pub fn former(naming: &Naming) -> impl Iterator<Item = Arc<KnownTopic>> {
    let global = naming.ledgers.consensus.global();
    let names = naming.names();
    let all = global.topics_ever(|topic| described_by(&topic.name).is_none()).into_iter();
    let is_usable = move |id: TopicId| global.system().topic(id).is_some() && names.find_by_id(id).is_some();
    let gone = all.filter(move |id| !is_usable(*id)).filter_map(|id| global.topic_by_id(id));
    gone.filter(|known| !known.topic.is_at_home() && has_evidence(naming, &known.topic))
}

/// Whether we have sent or signed for anything in a topic. An unreadable ledger counts as a yes, so that the export
/// reports what is wrong with it.
fn has_evidence(naming: &Naming, topic: &Topic) -> bool {
    let global = naming.ledgers.consensus.global();
    let org = &naming.ledgers.org;
    topic.ledgers().any(|ledger| global.has_evidence_of(ledger, org).or_log("the topic counts as ours") != Some(false))
}

/// The name under which a listing shows a topic when it is asked for those with a prefix. `suffix` follows the name
/// there.
pub fn with_prefix(names: &Names<'_>, listed: &NamedTopic, suffix: &str, prefix: &str) -> Option<String> {
    // Without its dot, a prefix does not say that it means an organisation.
    let means_it =
        |name: &&str| prefix.contains('.') && names.find(name).is_ok_and(|it| it.topic.id == listed.topic.id);
    let all = std::iter::once(listed.name.as_str()).chain(listed.names().filter(means_it));
    all.map(|name| format!("{name}{suffix}")).find(|name| name.starts_with(prefix))
}
