//! Plans the changes of names on the organisation ledger.
//!
//! Under rules 0.4, each change replaces only the entry from which it was planned, so a gateway that is behind cannot
//! undo another gateway's change.

use super::facts::{Found, granted_name, prefix_entry};
use super::rules::{Facts, Meaning, Use, decide};
use super::{By, NamedTopic, Names};
use std::collections::BTreeSet;
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::{
    AwaitName, AwaitedTopic, BindName, Binding, BoundBy, NameChange, NameTarget, Organisation, ReplaceName,
};
use waybill_ledger::state_machine::described_by;
use waybill_types::OrgId;
use waybill_types::acceptance::Response;
use waybill_types::access::{Grant, PartnerOperation};

impl Names<'_> {
    /// Binds a name under which a client uses a partner's topic.
    pub(super) fn bind_used(&self, used: &NamedTopic) -> Option<NameChange> {
        let found = self.look_up(&used.name, Use::Write);
        let is_unchanged =
            self.find(&used.name).is_ok_and(|now| now.by == By::Sharing && now.topic.id == used.topic.id);
        // Under earlier rules every binding carries writes.
        let would_permit_writes = !self.system.rules().know_acceptance()
            && used.topic.allows(self.org, PartnerOperation::Write, self.now_ms)
            && decide(&found.facts, Use::Write) != Meaning::Partner;
        if !is_unchanged || would_permit_writes || !self.system.rules().names_belong_to_organisations() {
            return None;
        }
        Some(self.binding(&used.name, found.target, used.topic.full_name(), by_client(&found.facts)))
    }

    /// Binds a plain name for which CreateTopics answers that it exists, because of an exact grant. The client's first
    /// write must not create a topic of ours after that.
    pub fn bind_existing(&self, name: &str, wanted: Use) -> Option<NameChange> {
        let Found { facts, target, .. } = self.look_up(name, wanted);
        let is_due = decide(&facts, wanted) == Meaning::Taken
            && !facts.is_full
            && facts.bound_by.is_none()
            && self.system.rules().know_acceptance();
        let topic = is_due.then(|| self.exact_grant(name, None, None))??;
        Some(self.binding(name, target, topic, by_client(&facts)))
    }

    /// Binds a name at an operator's command. Such a binding allows writes too.
    pub fn bind(&self, name: &str, topic: FullName) -> Vec<NameChange> {
        vec![NameChange::Free(name.to_owned()), self.binding(name, None, topic, BoundBy::Operator)]
    }

    /// Keeps a name for a topic of our own, whatever it is bound to.
    pub fn reserve(&self, name: &str) -> Vec<NameChange> {
        let was = self.organisation.meaning(name);
        // An interrupted creation leaves a name awaited, under an id that must not be used again.
        let awaited = was.as_ref().and_then(NameTarget::awaited).filter(|it| self.system.topic(it.id).is_none());
        vec![NameChange::Free(name.to_owned()), self.reservation(name, awaited.cloned())]
    }

    /// Lets a name appear as an empty topic. `None` if it is bound, or was reserved under earlier rules.
    pub fn begin_awaiting(&self, name: &str, topic: AwaitedTopic) -> Option<NameChange> {
        match self.organisation.meaning(name) {
            Some(was) if was.awaited().is_none() => (was.is_reserved_by(self.org)
                && self.system.rules().know_acceptance())
            .then(|| replacement(name, Some(was), NameTarget::Reserved(Some(topic)))),
            _ => Some(NameChange::Await(AwaitName { name: name.to_owned(), topic })),
        }
    }

    /// Takes away a name's empty topic. A reservation stays.
    pub fn end_awaiting(&self, name: &str) -> Option<NameChange> {
        match self.organisation.meaning(name)? {
            was @ NameTarget::Reserved(Some(_)) => Some(replacement(name, Some(was), NameTarget::Reserved(None))),
            NameTarget::Awaited(_) => Some(NameChange::Free(name.to_owned())),
            _ => None,
        }
    }

    /// Reserves the prefixes that we use and that no organisation had before, and frees those of the organisations that
    /// an operator has accepted.
    pub(super) fn keep_prefixes(&self) -> Vec<NameChange> {
        let topics = self.system.dotted_topics_of(self.org);
        let created = topics.filter_map(|topic| Some((prefix_of(&topic.name)?, topic.created_ms)));
        let reserved = self.dotted_reservations();
        // A reservation has no time, so it counts only while there is no such organisation.
        let reserved = reserved.into_iter().filter_map(|(name, _)| Some((prefix_of(&name)?, u64::MAX)));
        let mut freed = BTreeSet::new();
        let mut kept = BTreeSet::new();
        for (prefix, used_ms) in created.chain(reserved) {
            let entry = prefix_entry(&prefix);
            let response = self.system.response(self.org, &prefix);
            let is_earlier = !self.system.roster().has_known(&prefix)
                || self.system.joined_ms(&prefix).is_some_and(|joined_ms| used_ms < joined_ms);
            match self.organisation.meaning(&entry) {
                Some(_) if response == Some(Response::Accepted) => freed.insert(entry),
                None if is_earlier && !response.is_some_and(Response::is_explicit) => kept.insert(entry),
                _ => continue,
            };
        }
        freed.into_iter().map(NameChange::Free).chain(kept.iter().map(|entry| self.reservation(entry, None))).collect()
    }

    /// The reserved names that have a dot, as full names do.
    pub(super) fn dotted_reservations(&self) -> Vec<(String, NameTarget)> {
        self.organisation.names_where(|name, target| target.is_reserved_by(self.org) && name.contains('.'))
    }

    /// Brings the names of earlier rules into the form of rules 0.4. `deleted` are the names of our deleted topics.
    pub(super) fn upgrade(&self, deleted: impl Iterator<Item = String>) -> Vec<NameChange> {
        let bindings = self.organisation.names().into_iter().filter_map(|(name, was)| {
            let NameTarget::Partner(bound) = was.clone() else { return None };
            let topic = self.system.topic_of(&bound.owner, &bound.name);
            // A node that was away, or is restored from an old backup, gets here after later grants.
            let by = match topic.and_then(|topic| self.system.topic_at_upgrade(topic.id)) {
                _ if bound.owner == *self.org => return None,
                // Only `waybill access name` gives a third name.
                _ if name != bound.name && name != bound.to_string() => BoundBy::Operator,
                Some(topic) if topic.allows(self.org, PartnerOperation::Write, self.now_ms) => BoundBy::Upgrade,
                _ => BoundBy::Client,
            };
            Some(self.binding(&name, Some(was), bound, by))
        });
        let grants = self.system.grants_of(self.org);
        let granted = grants.iter().filter_map(granted_name).map(str::to_owned);
        let ours: BTreeSet<String> = granted.chain(deleted).filter(|name| described_by(name).is_none()).collect();
        let missing = ours.iter().filter(|name| self.system.topic_of(self.org, name).is_none());
        let reservations = missing.filter_map(|name| reserve_unless_bound(self.organisation, name));
        bindings.chain(reservations).chain([NameChange::Upgraded]).collect()
    }

    /// Plans a binding. The name keeps the id under which clients know it, because some clients never accept another.
    fn binding(&self, name: &str, was: Option<NameTarget>, topic: FullName, by: BoundBy) -> NameChange {
        if !self.system.rules().know_acceptance() {
            return NameChange::Bind(BindName { name: name.to_owned(), topic });
        }
        let id = self.system.topic_of(&topic.owner, &topic.name).map(|topic| topic.id);
        let seen = self.find(name).ok().filter(|seen| seen.is_awaited() || Some(seen.topic.id) == id);
        let shown_as = id.zip(seen.map(|seen| seen.id()));
        replacement(name, was, NameTarget::Bound(Binding { topic, by, shown_as }))
    }

    /// Plans the reservation of a name that has no entry on the organisation ledger.
    fn reservation(&self, name: &str, awaited: Option<AwaitedTopic>) -> NameChange {
        if self.system.rules().know_acceptance() {
            return replacement(name, None, NameTarget::Reserved(awaited));
        }
        let topic = FullName { owner: self.org.clone(), name: name.to_owned() };
        NameChange::Bind(BindName { name: name.to_owned(), topic })
    }
}

/// Reserves the topic names in these grants of ours. Needs rules 0.4.
pub(crate) fn reserve_granted<'a>(
    organisation: &Organisation,
    grants: impl Iterator<Item = &'a Grant>,
) -> Vec<NameChange> {
    let names: BTreeSet<&str> = grants.filter_map(granted_name).collect();
    names.into_iter().filter_map(|name| reserve_unless_bound(organisation, name)).collect()
}

fn reserve_unless_bound(organisation: &Organisation, name: &str) -> Option<NameChange> {
    let was = organisation.meaning(name);
    let awaited = match &was {
        None => None,
        Some(NameTarget::Awaited(awaited)) => Some(awaited.clone()),
        Some(_) => return None,
    };
    Some(replacement(name, was, NameTarget::Reserved(awaited)))
}

fn by_client(facts: &Facts) -> BoundBy {
    if facts.is_awaited { BoundBy::WaitingClient } else { BoundBy::Client }
}

fn replacement(name: &str, was: Option<NameTarget>, with: NameTarget) -> NameChange {
    NameChange::Replace(ReplaceName { name: name.to_owned(), was, with })
}

/// What comes before a name's first dot, if an organisation could be called that.
fn prefix_of(name: &str) -> Option<OrgId> {
    FullName::parse(name).map(|full| full.owner)
}
