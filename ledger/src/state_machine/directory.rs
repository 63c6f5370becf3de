//! The *directory* is one organisation's view of the system ledger's state, merged with its [`Home`].
//!
//! The directory is itself a [`SystemState`], so its users need not know where a topic is registered. It differs from
//! the ledger's state in three ways:
//!
//! - It includes the private topics.
//! - It includes what a takeover has [lost](Lost) of our topics, their partitions, settings and deletion. Nothing is
//!   therefore deleted or started because a partner's backup was old.
//! - A partner has only the access that it has both now and after the lost and the queued changes. A restriction is
//!   therefore in force as soon as it is queued, whereas a grant takes effect only once the system ledger has it.

use super::decisions::{Decisions, Lost, LostChange};
use super::home::{Home, Queued};
use super::{Call, SystemState, Topic};
use crate::roster::{Roster, Standing};
use std::collections::BTreeSet;
use std::sync::Arc;
use waybill_types::access::AlterSettings;
use waybill_types::entry::{MovePartitions, Policy, SystemChange};
use waybill_types::{Height, NodeId, OrgId, Rejection, TopicId};

/// What a directory is made of.
#[derive(Debug)]
pub(super) struct Local {
    home: Arc<Home>,
    ledger: Arc<SystemState>,
    lost: Arc<Lost>,
    /// The ledger's state with our lost topics and settings.
    decided: Arc<SystemState>,
    /// That state after the lost and the queued changes of access.
    later: Arc<SystemState>,
    /// The home's topics that the ledger does not know.
    private: Vec<TopicId>,
}

impl SystemState {
    /// The directory of the organisation with this home. `self` is the system ledger's state, which has lost nothing.
    pub fn with_home(self: &Arc<Self>, home: &Arc<Home>) -> Arc<SystemState> {
        self.with_home_after(home, Arc::default(), self)
    }

    /// Works like `with_home`, but uses an `earlier` directory to examine only the topics that have changed. A home
    /// also keeps its published topics, and without an earlier directory all of them must be checked.
    pub(crate) fn with_home_after(
        self: &Arc<Self>,
        home: &Arc<Home>,
        lost: Arc<Lost>,
        earlier: &SystemState,
    ) -> Arc<SystemState> {
        let Some(owner) = home.owner() else { return self.clone() };
        let decided = self.with_lost_topics(owner, &lost);
        let mut directory = (*decided).clone();
        let mut later = decided.clone();
        let lost_access = lost.changes.iter().filter(|lost| lost.change.is_numbered()).map(|lost| (&lost.change, 0));
        let queued = self.unforwarded(home, &lost).map(|queued| (&*queued.numbered.change, queued.time_ms));
        for (change, time_ms) in lost_access.chain(queued) {
            let call = Call { origin: NodeId(0), height: self.last_numbered(owner).1, time_ms, next_offset: 0 };
            if later.check_change(owner, &call, change).is_ok() {
                Arc::make_mut(&mut later).change_by(owner.clone(), &call, change);
            }
        }
        if !Arc::ptr_eq(&decided, &later) {
            // List the grants and responses as they will be after the queued changes, so that a queued one can be found
            // and removed.
            directory.access = later.access.clone();
            directory.responses = later.responses.clone();
            for (now, later) in
                decided.topics.differing(&later.topics).filter_map(|id| decided.topic(id).zip(later.topic(id)))
            {
                Arc::make_mut(&mut directory.topics).replace(Arc::new(now.restricted_by(later)));
            }
        }
        let private = decided.private_topics(home, earlier.local.as_deref());
        for (id, living) in private.iter().filter_map(|id| Some((id, home.topics.by_id.get(id)?))) {
            Arc::make_mut(&mut directory.topics).insert(living.clone());
            let moved = home.moves.of(*id);
            if !moved.is_empty() {
                Arc::make_mut(&mut directory.moves).want(*id, &moved);
            }
        }
        directory.apply_lost_settings_at_home(&lost);
        if !home.modules.is_empty() {
            Arc::make_mut(&mut directory.modules).extend(&home.modules);
        }
        directory.local =
            Some(Arc::new(Local { home: home.clone(), ledger: self.clone(), lost, decided, later, private }));
        Arc::new(directory)
    }

    /// Returns this state of the ledger with the lost changes that are not about access. They are not checked, since
    /// they were valid when we made them, and they stay in force here even if the ledger refuses them now.
    pub fn with_lost_topics(self: &Arc<Self>, owner: &OrgId, lost: &Lost) -> Arc<SystemState> {
        let mut decided = self.clone();
        // The height only has to differ from a private topic's, and to sort after those on the ledger.
        let call = Call { origin: NodeId(0), height: Height::MAX, time_ms: 0, next_offset: 0 };
        for change in lost.changes.iter().map(|lost| &lost.change) {
            let applies = match change {
                SystemChange::RepeatTopic(repeat) => {
                    let topic = Topic::new(owner.clone(), &repeat.topic, repeat.created_ms, 0);
                    !decided.is_deleted(topic.id) && decided.topic(topic.id).is_none_or(|it| it.is_start_of(&topic))
                }
                SystemChange::DeleteTopic(id) if decided.owner_of(*id).is_none() => {
                    Arc::make_mut(&mut Arc::make_mut(&mut decided).topics).bury(*id, owner.clone());
                    false
                }
                SystemChange::DeleteTopic(topic)
                | SystemChange::AlterSettings(AlterSettings { topic, .. })
                | SystemChange::MovePartitions(MovePartitions { topic, .. }) => decided.topic(*topic).is_some(),
                SystemChange::InstallContract(_) => true,
                _ => false,
            };
            if applies {
                Arc::make_mut(&mut decided).change_by(owner.clone(), &call, change);
            }
        }
        decided
    }

    /// Before rules 0.5, a published topic that the ledger has lost is private again, with the settings that it had
    /// then. This gives it the later ones.
    fn apply_lost_settings_at_home(&mut self, lost: &Lost) {
        for change in lost.changes.iter().map(|lost| &lost.change) {
            if let SystemChange::AlterSettings(change) = change
                && let Some(topic) = self.topic(change.topic).filter(|topic| topic.is_at_home())
            {
                let policy =
                    Arc::new(Policy { settings: change.applied_to(&topic.policy.settings), ..Policy::default() });
                let topic = Arc::new(Topic { policy, ..Topic::clone(topic) });
                Arc::make_mut(&mut self.topics).replace(topic);
            }
        }
    }

    fn private_topics(&self, home: &Home, earlier: Option<&Local>) -> Vec<TopicId> {
        // After a takeover the ledger may have lost a topic, or its deletion.
        let candidates: BTreeSet<TopicId> = match earlier {
            Some(Local { home: home_before, decided: ledger, private, .. }) => {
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

    /// Returns this directory with a roster whose [standing](Standing) is not the system ledger's. After a removal, no
    /// topic is shared any more, in either direction.
    pub fn alone(&self, roster: Arc<Roster>) -> Arc<SystemState> {
        let mut alone = self.clone();
        let is_removed = roster.are_we_removed();
        alone.roster = roster;
        for topic in self.topics().filter(|topic| is_removed && topic.grantees().next().is_some()) {
            let mut unshared = (**topic).clone();
            unshared.policy = Arc::new(Policy { settings: topic.policy.settings.clone(), ..Policy::default() });
            (unshared.ends, unshared.unaccepted, unshared.partner_holds) = Default::default();
            Arc::make_mut(&mut alone.topics).replace(Arc::new(unshared));
        }
        Arc::new(alone)
    }

    /// Whether this node has no [standing](Standing) in the network, and this topic is either the system ledger's or
    /// one that the network knows. This node's copies of such a topic's ledgers serve only as evidence.
    pub fn is_frozen(&self, topic: TopicId) -> bool {
        self.roster().standing() != Standing::Recorded && !self.is_at_home(topic)
    }

    /// Whether a topic is [frozen](Self::is_frozen) for good, because our organisation has been removed.
    pub fn is_left_behind(&self, topic: TopicId) -> bool {
        self.roster().are_we_removed() && self.is_frozen(topic)
    }

    /// Whether a topic is [frozen](Self::is_frozen) until this node has rejoined the network.
    pub fn awaits_rejoining(&self, topic: TopicId) -> bool {
        !self.roster().are_we_removed() && self.is_frozen(topic)
    }

    /// The organisation's home, if this is a directory.
    pub fn home(&self) -> Option<&Home> {
        self.local.as_ref().map(|local| &*local.home)
    }

    /// What our organisation has decided on the system ledger, if this is a directory.
    pub fn decisions(&self) -> Option<&Arc<Decisions>> {
        self.home().map(Home::decisions)
    }

    /// Our decisions that a takeover has left out of the system ledger, and that are not published again yet.
    pub fn lost_changes(&self) -> &[LostChange] {
        self.local.as_ref().map_or(&[], |local| &local.lost.changes)
    }

    /// Our topics of which the system ledger has lost the creation, or some partitions.
    pub fn lost_topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        let repeated = self.lost_changes().iter().filter_map(|lost| match &lost.change {
            SystemChange::RepeatTopic(repeat) => self.topic(repeat.topic.id),
            _ => None,
        });
        repeated.filter(|topic| self.on_ledger().topic(topic.id).is_none_or(|it| it.partitions != topic.partitions))
    }

    /// Whether we must hear from a partner before it is served, because our own takeover may have left out a
    /// revocation that only that partner knows.
    pub fn awaits_word_from(&self, partner: &OrgId) -> bool {
        self.decisions().is_some_and(|decisions| decisions.unheard().contains_key(partner))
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
        self.local.iter().flat_map(|local| self.unforwarded(&local.home, &local.lost))
    }

    /// Our restrictions that another writer may not know of, oldest first. They are in force at our own nodes,
    /// except that one which also gives access must first be on the system ledger.
    pub fn pending_restrictions(&self) -> impl Iterator<Item = &Queued> {
        let unknown = self.home().into_iter().flat_map(|home| {
            home.queue().iter().filter(|queued| queued.numbered.number > home.informed() && queued.refused.is_none())
        });
        // Leave out our responses to other owners' grants, which do not concern the writers of our own topics.
        let of_our_topics = unknown.filter(|queued| !matches!(*queued.numbered.change, SystemChange::Respond(_)));
        of_our_topics.filter(|queued| queued.numbered.change.restricts())
    }

    fn unforwarded<'a>(&self, home: &'a Home, lost: &Lost) -> impl Iterator<Item = &'a Queued> + use<'a> {
        let forwarded = home.owner().map_or(0, |owner| self.last_numbered(owner).0).max(lost.numbered);
        home.queue().iter().filter(move |queued| queued.numbered.number > forwarded && queued.refused.is_none())
    }

    /// Returns the state as it will be once the system ledger has taken our queued changes.
    pub fn after_queued(&self) -> &SystemState {
        self.local.as_ref().map_or(self, |local| &*local.later)
    }

    /// Checks a change that our organisation is about to make at home, or to queue behind the others.
    pub fn check_at_home(&self, org: &OrgId, now_ms: u64, change: &SystemChange) -> Result<(), Rejection> {
        let state = if change.is_numbered() { self.after_queued() } else { self };
        let call = Call { origin: NodeId(0), height: 0, time_ms: now_ms, next_offset: 0 };
        state.check_change(org, &call, change)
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
