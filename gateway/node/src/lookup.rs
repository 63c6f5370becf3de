//! Which topic a command, a route or a page means. The gate and the handlers both ask here, so that they mean the same one.

use crate::names::{NamedTopic, Names, Naming};
use std::sync::Arc;
use waybill_ledger::global::KnownTopic;
use waybill_ledger::organisation::NameTarget;

/// The topic with ledgers that our clients know by this name. One of ours may also have our name before it, as lists print it.
pub fn current(naming: &Naming, name: &str) -> Option<NamedTopic> {
    let names = naming.names();
    let org = &naming.ledgers.org;
    let find = |name| names.find(name).ok().filter(NamedTopic::has_ledgers);
    find(name).or_else(|| {
        let plain = name.strip_prefix(org.as_str())?.strip_prefix('.')?;
        find(plain).filter(|found| found.topic.owner == *org)
    })
}

/// The same, or else a topic that is deleted, no longer shared, or only witnessed. The name may be an id.
pub fn ever(naming: &Naming, name: &str) -> Option<Arc<KnownTopic>> {
    let ledgers = &naming.ledgers;
    let global = ledgers.consensus.global();
    if let Some(found) = current(naming, name) {
        return global.topic_by_id(found.topic.id);
    }
    let own = || global.topic_of(&ledgers.org, name);
    if global.split_full_name(name).is_some() {
        return global.topic(name).or_else(own);
    }
    let meaning = ledgers.organisation().meaning(name);
    let bound = meaning.as_ref().and_then(NameTarget::topic);
    bound.and_then(|bound| global.topic_of(&bound.owner, &bound.name)).or_else(own).or_else(|| global.topic(name))
}

/// The name under which a listing shows a topic when it is asked for those with a prefix. `suffix` follows the name there.
pub fn with_prefix(names: &Names<'_>, listed: &NamedTopic, suffix: &str, prefix: &str) -> Option<String> {
    // Without its dot, a prefix does not say that it means an organisation.
    let means_it =
        |name: &&str| prefix.contains('.') && names.find(name).is_ok_and(|it| it.topic.id == listed.topic.id);
    let all = std::iter::once(listed.name.as_str()).chain(listed.names().filter(means_it));
    all.map(|name| format!("{name}{suffix}")).find(|name| name.starts_with(prefix))
}
