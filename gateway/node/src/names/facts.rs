//! Gathers the facts that the [rules](super::rules) need about a name, from the system and organisation ledgers.

use super::rules::{Facts, Sharing, Trust, Use, is_own_state};
use super::{Names, PlainNames, events_topic};
use std::sync::Arc;
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::{BoundBy, NameTarget};
use waybill_ledger::state_machine::{Topic, described_by};
use waybill_types::OrgId;
use waybill_types::acceptance::Response;
use waybill_types::access::{Grant, PartnerOperation, TopicPattern};

/// The facts about a name, and what they refer to.
#[derive(Default)]
pub(super) struct Found<'a> {
    pub facts: Facts,
    /// What the organisation's ledger has under the name.
    pub target: Option<NameTarget>,
    /// Our own topic, or else the partner's that the name could mean.
    pub topic: Option<&'a Arc<Topic>>,
    /// The partner's topic that a bound or full name stands for, whether or not it exists.
    pub meant: Option<FullName>,
}

impl Names<'_> {
    pub(super) fn look_up(&self, name: &str, wanted: Use) -> Found<'_> {
        // Schema topics are left out: clients get schemas only through the topic that they describe, whose ACLs then
        // apply.
        if let Some(own) = self.system.topic_of(self.org, name).filter(|own| described_by(&own.name).is_none()) {
            return Found { facts: Facts { is_own: true, ..Facts::default() }, topic: Some(own), ..Found::default() };
        }
        let target = self.organisation.meaning(name);
        let bound = target.as_ref().and_then(NameTarget::topic).filter(|bound| bound.owner != *self.org);
        let prefixed = self.partners_full_name(name);
        let is_our_prefix = bound.is_none() && prefixed.as_ref().is_some_and(|full| self.keeps_prefix(full));
        let full = prefixed.filter(|_| !is_our_prefix);
        let topic = match (bound, &full) {
            (Some(bound), _) => self.partners_topic(&bound.owner, &bound.name),
            (None, Some(full)) => self.under_full_name(full, name),
            (None, None) => self.first_shared(name),
        };
        let facts = Facts {
            is_own: false,
            is_full: full.is_some(),
            is_reserved: is_our_prefix || self.is_reserved(name, target.as_ref()),
            is_awaited: target.as_ref().and_then(NameTarget::awaited).is_some(),
            is_state_name: is_own_state(name, &[]),
            bound_by: match &target {
                Some(NameTarget::Bound(binding)) => Some(binding.by),
                _ => bound.map(|_| BoundBy::Upgrade),
            },
            is_bound_to_third_party: bound.zip(full.as_ref()).is_some_and(|(bound, full)| bound.owner != full.owner),
            is_granted_exactly: matches!(wanted, Use::Create { .. })
                && self.exact_grant(name, full.as_ref(), None).is_some(),
            sharing: topic.map_or(Sharing::Absent, |topic| self.sharing(topic)),
            trust: topic.map_or(Trust::None, |topic| self.trust(&topic.owner)),
        };
        Found { facts, topic, meant: bound.cloned().or(full), target }
    }

    /// Reads a name as the full name of a partner's topic. Our own prefix does not count, and nor does a bare `ORG.`.
    pub(super) fn partners_full_name(&self, name: &str) -> Option<FullName> {
        self.system.roster().full_name(name).filter(|full| full.owner != *self.org && !full.name.is_empty())
    }

    /// Whether we used the owner's name as a prefix before it joined, and no operator has accepted it since.
    pub(super) fn keeps_prefix(&self, FullName { owner, name }: &FullName) -> bool {
        self.organisation.meaning(&prefix_entry(owner)).is_some_and(|target| target.is_reserved_by(self.org))
            && self.system.response_to_topic(self.org, owner, name) != Some(Response::Accepted)
    }

    /// Whether the organisation's ledger has its names in the form of rules 0.4.
    pub(super) fn is_upgraded(&self) -> bool {
        self.system.founders().rules.know_acceptance() || self.organisation.has_upgraded_names()
    }

    pub(super) fn sharing(&self, topic: &Topic) -> Sharing {
        let reads = topic.allows(self.org, PartnerOperation::Read, self.now_ms);
        let writes = topic.allows(self.org, PartnerOperation::Write, self.now_ms);
        if reads || writes {
            Sharing::Shared { reads, writes }
        } else if !topic.grants_anything(self.org, self.now_ms) {
            Sharing::NotGranted
        } else if self.system.response_to_topic(self.org, &topic.owner, &topic.name) == Some(Response::Declined) {
            Sharing::Declined
        } else {
            Sharing::Unaccepted
        }
    }

    /// Whether a partner's topic is visible to our clients.
    pub(super) fn is_shared(&self, topic: &Topic) -> bool {
        matches!(self.sharing(topic), Sharing::Shared { .. }) && is_for_clients(topic)
    }

    pub(super) fn trust(&self, owner: &OrgId) -> Trust {
        match self.plain {
            PlainNames::Unset if self.system.roster().is_core(owner) => Trust::Core,
            plain if plain.covers(owner) => Trust::Listed,
            _ => Trust::None,
        }
    }

    fn is_reserved(&self, name: &str, target: Option<&NameTarget>) -> bool {
        // Earlier rules do not record the names that we have granted.
        target.is_some_and(|target| target.is_reserved_by(self.org))
            || !self.is_upgraded()
                && self.system.grants_about(self.org, name).any(|grant| granted_name(grant).is_some())
    }

    pub(super) fn partners_topic(&self, owner: &OrgId, name: &str) -> Option<&Arc<Topic>> {
        self.system.topic_of(owner, name).filter(|topic| is_for_clients(topic))
    }

    /// An owner may also have put its own name in front of its topic's.
    fn under_full_name(&self, full: &FullName, name: &str) -> Option<&Arc<Topic>> {
        let topics = [&full.name, name].into_iter().filter_map(|name| self.partners_topic(&full.owner, name));
        topics.min_by_key(|topic| self.sharing(topic) == Sharing::NotGranted)
    }

    fn first_shared(&self, name: &str) -> Option<&Arc<Topic>> {
        // Each of a hub's thousand suppliers may have a topic of this name.
        if matches!(self.plain, PlainNames::Of(partners) if partners.is_empty()) {
            return None;
        }
        let partners = self.system.topics_named(name).filter(|topic| topic.owner != *self.org);
        let mut shared = partners.filter(|topic| self.plain.shows(&topic.owner) && self.is_shared(topic));
        let first = shared.next()?;
        // Fast path: two partners rarely share topics with the same name.
        let Some(second) = shared.next() else { return Some(first) };
        [first, second]
            .into_iter()
            .chain(shared)
            .min_by_key(|topic| (self.system.shared_since(topic, self.org), topic.id))
    }

    /// The topic of this name that a partner grants to us by name, for one operation or any. It need not exist yet.
    pub(super) fn exact_grant(
        &self,
        name: &str,
        full: Option<&FullName>,
        operation: Option<PartnerOperation>,
    ) -> Option<FullName> {
        let is_exact = |grant: &Grant| {
            granted_name(grant).is_some()
                && grant.partner.as_ref() == Some(self.org)
                && operation.is_none_or(|operation| operation == grant.operation)
                && grant.until_ms.is_none_or(|until_ms| self.now_ms < until_ms)
        };
        if let Some(full) = full {
            return self.system.grants_about(&full.owner, &full.name).any(is_exact).then(|| full.clone());
        }
        let owners = self.system.roster().organisations().filter(|owner| {
            self.plain.shows(owner)
                && self.system.grants_about(owner, name).any(is_exact)
                && self.system.response_to_topic(self.org, owner, name).is_some_and(Response::accepts)
        });
        let listed = self.first_shared(name).map(|topic| &topic.owner);
        let owner = owners.min_by_key(|owner| Some(*owner) != listed)?;
        Some(FullName::new(owner, name))
    }
}

/// The one topic that a grant names. `None` for a pattern or a denial.
pub(super) fn granted_name(grant: &Grant) -> Option<&str> {
    match &grant.topics {
        TopicPattern::Literal(name) if grant.allow && name != TopicPattern::ALL => Some(name),
        _ => None,
    }
}

/// The name whose reservation stands for all names that begin with it.
pub(super) fn prefix_entry(prefix: &OrgId) -> String {
    format!("{prefix}.")
}

fn is_for_clients(topic: &Topic) -> bool {
    topic.id != events_topic::ID && described_by(&topic.name).is_none()
}
