//! The *directory* is one organisation's view of the system ledger's state, merged with its [`Home`].
//!
//! The directory is itself a [`SystemState`], so its users need not know where a topic is registered. It differs from
//! the ledger's state in two ways: it includes the private topics, and a partner has only the access that it has both
//! now and after the queued changes. A restriction is therefore in force as soon as it is queued, whereas a grant takes
//! effect only once the system ledger has it.

use super::home::{Home, Queued};
use super::{Call, SystemState, Topic};
use crate::roster::Roster;
use std::collections::BTreeSet;
use std::sync::Arc;
use waybill_types::entry::{Policy, SystemChange};
use waybill_types::{NodeId, OrgId, Rejection, TopicId};

/// What a directory is made of.
#[derive(Debug)]
pub(super) struct Local {
    home: Arc<Home>,
    ledger: Arc<SystemState>,
    /// The ledger's state after the queued changes.
    later: Arc<SystemState>,
    /// The home's topics that the ledger does not know.
    private: Vec<TopicId>,
}

impl SystemState {
    /// The directory of the organisation with this home. `self` is the system ledger's state.
    pub fn with_home(self: &Arc<Self>, home: &Arc<Home>) -> Arc<SystemState> {
        self.with_home_after(home, self)
    }

    /// Works like `with_home`, but uses an `earlier` directory to examine only the topics that have changed. A home
    /// also keeps its published topics, and without an earlier directory all of them must be checked.
    pub(crate) fn with_home_after(self: &Arc<Self>, home: &Arc<Home>, earlier: &SystemState) -> Arc<SystemState> {
        let Some(owner) = home.owner() else { return self.clone() };
        let mut directory = (**self).clone();
        let mut later = self.clone();
        for Queued { numbered, node, time_ms, .. } in self.unforwarded(home) {
            let call = Call { origin: *node, height: self.last_numbered(owner).1, time_ms: *time_ms, next_offset: 0 };
            if later.check_change(owner, &call, &numbered.change).is_ok() {
                Arc::make_mut(&mut later).change_by(owner.clone(), &call, &numbered.change);
            }
        }
        if !Arc::ptr_eq(self, &later) {
            // List the grants and responses as they will be after the queued changes, so that a queued one can be found
            // and removed.
            directory.access = later.access.clone();
            directory.responses = later.responses.clone();
            for (now, later) in
                self.topics.differing(&later.topics).filter_map(|id| self.topic(id).zip(later.topic(id)))
            {
                Arc::make_mut(&mut directory.topics).replace(Arc::new(now.restricted_by(later)));
            }
        }
        let private = self.private_topics(home, earlier.local.as_deref());
        for (id, living) in private.iter().filter_map(|id| Some((id, home.topics.by_id.get(id)?))) {
            Arc::make_mut(&mut directory.topics).insert(living.clone());
            let moved = home.moves.of(*id);
            if !moved.is_empty() {
                Arc::make_mut(&mut directory.moves).want(*id, &moved);
            }
        }
        if !home.modules.is_empty() {
            Arc::make_mut(&mut directory.modules).extend(&home.modules);
        }
        directory.local = Some(Arc::new(Local { home: home.clone(), ledger: self.clone(), later, private }));
        Arc::new(directory)
    }

    fn private_topics(&self, home: &Home, earlier: Option<&Local>) -> Vec<TopicId> {
        // After a takeover the ledger may have lost a topic, or its deletion.
        let candidates: BTreeSet<TopicId> = match earlier {
            Some(Local { home: home_before, ledger, private, .. }) => {
                let revived = ledger.topics.deleted.added_since(&self.topics.deleted).copied();
                let changed = home.topics.differing(&home_before.topics).chain(self.topics.differing(&ledger.topics));
                private.iter().copied().chain(changed).chain(revived).collect()
            }
            None => home.topics().map(|topic| topic.id).collect(),
        };
        let is_private = |id: &TopicId| home.topics.by_id.contains_key(id) && self.owner_of(*id).is_none();
        candidates.into_iter().filter(is_private).collect()
    }

    /// The topics that only our organisation knows of.
    pub fn topics_at_home(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.local.iter().flat_map(|local| &local.private).filter_map(|id| self.topic(*id))
    }

    /// Returns this directory as an organisation sees it after its removal from the network, with the roster that it
    /// [then uses](Roster::alone). No topic is shared any more, in either direction.
    pub fn alone(&self, roster: Arc<Roster>) -> Arc<SystemState> {
        let mut alone = self.clone();
        alone.roster = roster;
        for topic in self.topics().filter(|topic| topic.grantees().next().is_some()) {
            let mut unshared = (**topic).clone();
            unshared.policy = Arc::new(Policy { settings: topic.policy.settings.clone(), ..Policy::default() });
            (unshared.ends, unshared.unaccepted, unshared.partner_holds) = Default::default();
            Arc::make_mut(&mut alone.topics).replace(Arc::new(unshared));
        }
        Arc::new(alone)
    }

    /// Whether our organisation has been removed from the network, and this topic is either the system ledger's or one
    /// that the network knows. This node's copies of such a topic's ledgers now serve only as evidence.
    pub fn is_frozen(&self, topic: TopicId) -> bool {
        self.roster().are_we_removed() && !self.is_at_home(topic)
    }

    /// The organisation's home, if this is a directory.
    pub fn home(&self) -> Option<&Home> {
        self.local.as_ref().map(|local| &*local.home)
    }

    /// The state as every other organisation sees it.
    pub fn on_ledger(&self) -> &SystemState {
        self.local.as_ref().map_or(self, |local| &local.ledger)
    }

    /// Whether only our organisation knows of a topic. Nothing about such a topic may reach another organisation.
    pub fn is_at_home(&self, topic: TopicId) -> bool {
        match self.topic(topic) {
            Some(topic) => topic.is_at_home(),
            None => self.is_deleted(topic) && !self.on_ledger().is_deleted(topic),
        }
    }

    /// Our changes of access that the system ledger has neither taken nor refused, oldest first.
    pub fn queued(&self) -> impl Iterator<Item = &Queued> {
        self.home().into_iter().flat_map(|home| self.unforwarded(home))
    }

    /// Our restrictions that another writer may not know of, oldest first. They are in force at our own nodes.
    pub fn pending_restrictions(&self) -> impl Iterator<Item = &Queued> {
        let unknown = self.home().into_iter().flat_map(|home| {
            home.queue().iter().filter(|queued| queued.numbered.number > home.informed() && queued.refused.is_none())
        });
        // Leave out our responses to other owners' grants, which do not concern the writers of our own topics.
        let of_our_topics = unknown.filter(|queued| !matches!(*queued.numbered.change, SystemChange::Respond(_)));
        of_our_topics.filter(|queued| queued.numbered.change.only_restricts())
    }

    fn unforwarded<'a>(&self, home: &'a Home) -> impl Iterator<Item = &'a Queued> + use<'a> {
        let forwarded = home.owner().map_or(0, |owner| self.last_numbered(owner).0);
        home.queue().iter().filter(move |queued| queued.numbered.number > forwarded && queued.refused.is_none())
    }

    /// Checks a change that our organisation is about to make at home, or to queue behind the others.
    pub fn check_at_home(&self, org: &OrgId, now_ms: u64, change: &SystemChange) -> Result<(), Rejection> {
        let later = self.local.as_ref().filter(|_| change.is_numbered()).map(|local| &*local.later);
        let call = Call { origin: NodeId(0), height: 0, time_ms: now_ms, next_offset: 0 };
        later.unwrap_or(self).check_change(org, &call, change)
    }

    /// Returns a topic that is not on the system ledger yet, with the partners that its owner's grants would give it
    /// there.
    pub fn as_granted(&self, mut topic: Topic) -> Topic {
        self.apply_policy(&mut topic);
        topic
    }

    /// Whether a topic concerns other organisations: it has partners, a grant would give it some, or it is offered. A
    /// schema topic concerns others once the topic that it describes is published.
    pub fn concerns_others(&self, topic: &Topic) -> bool {
        if self.roster().are_we_removed() {
            return false;
        }
        if self.is_schema_topic(topic) {
            return self.described_topic(topic).is_some_and(|described| !described.is_at_home());
        }
        topic.grantees().next().is_some()
            || self.offers().any(|offer| *offer.owner == topic.owner && offer.topics.matches(&topic.name))
            || self.access.has_grants(&topic.owner) && self.as_granted(topic.clone()).grantees().next().is_some()
    }
}
