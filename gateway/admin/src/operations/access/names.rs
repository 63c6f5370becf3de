//! These commands bind a name to a partner's topic, reserve it for our own, or free it.

use super::error::AccessError;
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::NameTarget;
use waybill_node::acceptance;
use waybill_node::names::{Naming, events_topic};
use waybill_node::policy::INTERNAL;
use waybill_types::acceptance::Response;

pub(in crate::operations) async fn give(naming: &Naming, topic: FullName, name: String) -> Result<String, AccessError> {
    let ledgers = &naming.ledgers;
    let org = ledgers.org.clone();
    if topic.owner == org {
        return Err(AccessError::OwnTopic(topic));
    }
    check_plain(naming, &name)?;
    let system = ledgers.system();
    // A binding whose name begins with another organisation's name and a dot would be suspended, even if we have
    // reserved that prefix.
    if system.roster().full_name(&name).is_some_and(|full| full.owner != org) {
        return Err(AccessError::NameReserved(name));
    }
    // Repeating a binding is not an error, since a consumer may already have bound the name to the same topic.
    if let Some(bound) = bound_topic(naming, &name).filter(|bound| *bound != topic) {
        return Err(AccessError::NameBound { name, topic: bound });
    }
    if let Some(own) = system.colliding_topic(&org, &name) {
        return Err(AccessError::NameCollides { topic: own.name.clone(), org });
    }
    if system.topic_of(&topic.owner, &topic.name).is_none_or(|known| known.grantees().all(|other| *other != org)) {
        return Err(AccessError::NotShared { topic, org });
    }
    let response = system.response_to_topic(&org, &topic.owner, &topic.name);
    if response.is_none() {
        acceptance::accept(ledgers, topic.owner.clone(), Response::Used).await.map_err(AccessError::NotOrdered)?;
    }
    let mut done = format!("clients find {topic} as {name}");
    if response == Some(Response::Declined) {
        done += &format!(" after `waybill partner accept {} --topic {}`", topic.owner, topic.name);
    }
    let changes = naming.names().bind(&name, topic);
    naming.alter(changes).await.map_err(AccessError::NotOrdered)?;
    Ok(done)
}

pub(in crate::operations) async fn reserve(naming: &Naming, name: String) -> Result<String, AccessError> {
    check_plain(naming, &name)?;
    let done = match bound_topic(naming, &name) {
        Some(bound) => format!(
            "{name} is reserved for your own topic. It stood for {bound}, which clients must now use under that name"
        ),
        None => format!("{name} is reserved for your own topic"),
    };
    naming.keep_name(&name).await.map_err(AccessError::NotOrdered)?;
    Ok(done)
}

pub(in crate::operations) async fn free(naming: &Naming, name: String) -> Result<String, AccessError> {
    if naming.ledgers.organisation().meaning(&name).is_none() {
        return Err(AccessError::NameNotBound(name));
    }
    naming.free_name(&name).await.map_err(|_| AccessError::OrganisationUnavailable)?;
    Ok(format!("{name} is free"))
}

fn check_plain(naming: &Naming, name: &str) -> Result<(), AccessError> {
    if !naming.ledgers.system().rules().names_belong_to_organisations() {
        return Err(AccessError::RulesTooOld);
    }
    if naming.names().is_full_name(name) || INTERNAL.contains(&name) || name == events_topic::NAME {
        return Err(AccessError::NameReserved(name.to_owned()));
    }
    Ok(())
}

fn bound_topic(naming: &Naming, name: &str) -> Option<FullName> {
    let target = naming.ledgers.organisation().meaning(name);
    target.as_ref().and_then(NameTarget::topic).filter(|bound| bound.owner != naming.ledgers.org).cloned()
}
