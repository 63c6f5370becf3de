//! Finds the topic that a command, a route or a page means by a name.
//!
//! The permission check and the handler both ask here, so that they cannot mean different topics.

use crate::names::{NamedTopic, Names, Naming};
use std::sync::Arc;
use waybill_ledger::global::KnownTopic;
use waybill_ledger::organisation::NameTarget;
use waybill_ledger::state_machine::{Topic, described_by};
use waybill_storage::hint::Hint;
use waybill_types::TopicId;

/// Returns the topic with ledgers that our clients know by this name. The name of one of our own topics may also begin
/// with our organisation's name, as lists print it.
pub fn current(naming: &Naming, name: &str) -> Option<NamedTopic> {
    let names = naming.names();
    let org = &naming.ledgers.org;
    let find = |name| names.find(name).ok().filter(NamedTopic::has_ledgers);
    find(name).or_else(|| {
        let plain = name.strip_prefix(org.as_str())?.strip_prefix('.')?;
        find(plain).filter(|found| found.topic.owner == *org)
    })
}

/// Like `current`, but also finds a topic that is deleted, no longer shared, or only witnessed. The name may be an id.
///
/// Among topics of the same name, one with our evidence is preferred, so that nobody can hide that evidence behind a
/// later topic.
pub fn ever(naming: &Naming, name: &str) -> Option<Arc<KnownTopic>> {
    let global = naming.ledgers.consensus.global();
    if let Some(found) = current(naming, name) {
        return global.topic_by_id(found.topic.id);
    }
    let last = last_named(naming, name)?;
    if last.topic.owner == naming.ledgers.org || last.topic.id.to_string() == name {
        return Some(last);
    }
    let is_of_one_owner =
        global.system().roster().full_name(name).is_some() || naming.ledgers.organisation().meaning(name).is_some();
    let namesakes =
        global.topics_ever(|it| it.name == last.topic.name && (!is_of_one_owner || it.owner == last.topic.owner));
    if namesakes.len() < 2 {
        return Some(last);
    }
    let mut namesakes = namesakes.into_iter().filter_map(|id| global.topic_by_id(id));
    namesakes.find(|known| has_evidence(naming, &known.topic)).or(Some(last))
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

fn last_named(naming: &Naming, name: &str) -> Option<Arc<KnownTopic>> {
    let ledgers = &naming.ledgers;
    let global = ledgers.consensus.global();
    let own = || global.topic_of(&ledgers.org, name);
    if global.system().roster().full_name(name).is_some() {
        return global.topic(name).or_else(own);
    }
    let meaning = ledgers.organisation().meaning(name);
    let bound = meaning.as_ref().and_then(NameTarget::topic);
    bound.and_then(|bound| global.topic_of(&bound.owner, &bound.name)).or_else(own).or_else(|| global.topic(name))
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
