//! This module keeps the global ledger's frequently read rows in memory, and looks up the rest.
//!
//! A deleted topic's blocks may still arrive and must stay provable, but they are rarely asked for. Its rows are
//! therefore kept only in the archive.

use super::epochs::KnownEpoch;
use super::extract::Extract;
use super::keys::{self, Key};
use super::own::Standpoint;
use super::rows::{KnownTopic, LedgerRow};
use super::stage::{Stage, stored};
use super::{GlobalLedger, StoreError};
use crate::organisation::own_erasures::OwnErasures;
use crate::state_machine::decisions::{Decisions, EpochMark, Lost};
use crate::state_machine::home::Home;
use crate::state_machine::{SystemState, Topic};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::{Epoch, LedgerId, OrgId, TopicId, hex};

/// Frequently read state. All of it is also in the archive.
#[derive(Debug)]
pub(super) struct Memory {
    pub applied: Option<Bytes>,
    pub ledgers: BTreeMap<LedgerId, Arc<LedgerRow>>,
    pub topics: BTreeMap<TopicId, Arc<KnownTopic>>,
    /// The private topics and those that the system ledger has lost. Some may have been published since.
    pub home_topics: BTreeMap<TopicId, Arc<KnownTopic>>,
    /// The state after the system ledger's last block here.
    pub ledgered: Arc<SystemState>,
    /// The state after the system ledger's last [shared](super::sharing) block.
    pub shared: Arc<SystemState>,
    /// The extract that a hidden member has in place of the system ledger.
    pub extract: Arc<Extract>,
    /// The organisation's private topics and queue. The organisation ledger stores them, so they are set again after
    /// each start.
    pub home: Arc<Home>,
    /// The organisation, and the [decisions](super::decisions) that this node keeps in place of the home's.
    pub local_decisions: Option<(OrgId, Arc<Decisions>)>,
    /// The last result of searching the decisions for lost ones.
    pub lost: Option<FoundLost>,
    /// The organisation's erasures of its own copies. Like the home, they are set again after each start.
    pub own_erasures: Arc<OwnErasures>,
    /// The node that owns this copy of the global ledger, or `None` until `stand_for` is called.
    pub standpoint: Option<Standpoint>,
    /// The directory: the [newest](Self::newest) state with `home`.
    pub system: Arc<SystemState>,
    /// Counts the changes of ledgers' rows.
    pub revision: u64,
    /// The epochs after the first, in order, for the ledgers that have any.
    pub epochs: BTreeMap<LedgerId, Vec<Arc<KnownEpoch>>>,
    pub rejected_elsewhere: u64,
}

/// What one history of the system ledger has lost of these decisions.
#[derive(Debug)]
pub(super) struct FoundLost {
    decisions: Arc<Decisions>,
    lineage: Vec<EpochMark>,
    lost: Arc<Lost>,
}

impl Memory {
    /// Returns the extract's state, if this node uses an extract instead of the system ledger's blocks.
    pub fn extracted(&self) -> Option<&Arc<SystemState>> {
        self.extract.state_beside(self.ledgers.get(&LedgerId::SYSTEM).map_or(0, |row| row.tip.height))
    }

    /// The system ledger's state, as far as this node knows it.
    pub fn newest(&self) -> &Arc<SystemState> {
        self.extracted().unwrap_or(&self.ledgered)
    }

    /// Reads the rows of the topics that are not known to be deleted.
    pub fn load_living(&mut self, stage: &Stage<'_>) -> Result<(), StoreError> {
        for row in stage.each(keys::LEDGER) {
            self.know_ledger(row?);
        }
        for epoch in stage.each(keys::EPOCH) {
            self.know_epoch(Arc::new(epoch?));
        }
        for known in stage.each::<KnownTopic>(keys::TOPIC) {
            let known = Some(known?).filter(|known| !self.system.is_deleted(known.topic.id));
            self.topics.extend(known.map(|known| (known.topic.id, Arc::new(known))));
        }
        Ok(())
    }

    pub fn know_ledger(&mut self, row: LedgerRow) {
        self.revision += 1;
        if !self.system.is_deleted(row.tip.ledger.topic) {
            self.ledgers.insert(row.tip.ledger, Arc::new(row));
        }
    }

    pub fn know_epoch(&mut self, known: Arc<KnownEpoch>) {
        if self.system.is_deleted(known.ledger.topic) {
            return;
        }
        let epochs = self.epochs.entry(known.ledger).or_default();
        if epochs.last().is_none_or(|last| last.term.membership.epoch < known.term.membership.epoch) {
            epochs.push(known);
        }
    }

    /// Rebuilds the directory after a change of the system ledger or the home, and drops newly deleted topics from
    /// memory.
    pub fn renew_directory(&mut self) {
        let home = match self.local_decisions.clone() {
            Some((org, decisions)) => Arc::new(self.home.with_decisions(org, decisions)),
            None => self.home.clone(),
        };
        let lost = self.find_lost(home.decisions());
        let mut system = self.newest().with_home_after(&home, lost, &self.system);
        if let Some(roster) = self.standpoint.as_ref().and_then(|it| it.alone(self.newest().roster())) {
            system = system.alone(roster);
        }
        for id in system.deleted_since(Some(&self.system)) {
            let known = [self.topics.remove(&id), self.home_topics.remove(&id)];
            for ledger in known.iter().flatten().flat_map(|known| known.topic.ledgers()) {
                self.ledgers.remove(&ledger);
                self.epochs.remove(&ledger);
            }
        }
        // Our lost topics must stay known, since their ledgers go on. Only partitions that are on the system ledger can
        // be proved with its leaf.
        for topic in system.lost_topics() {
            let leaf_index = self.topics.get(&topic.id).map_or(KnownTopic::AT_HOME, |known| known.leaf_index);
            let mut known = KnownTopic { topic: Topic::clone(topic), leaf_index };
            known.topic.policy = topic.created_with.clone();
            self.home_topics.insert(topic.id, Arc::new(known));
        }
        self.system = system;
    }

    fn find_lost(&mut self, decisions: &Arc<Decisions>) -> Arc<Lost> {
        let lineage = self.lineage();
        self.lost.take_if(|found| !Arc::ptr_eq(&found.decisions, decisions) || found.lineage != lineage);
        let search = || FoundLost { decisions: decisions.clone(), lost: Arc::new(decisions.lost(&lineage)), lineage };
        self.lost.get_or_insert_with(search).lost.clone()
    }

    /// A topic that is not deleted. If the system ledger has lost some of its partitions, they are included.
    fn living_topic(&self, id: TopicId) -> Option<Arc<KnownTopic>> {
        let known = [self.home_topics.get(&id), self.topics.get(&id)].into_iter().flatten();
        known.max_by_key(|known| known.topic.partitions.len()).cloned()
    }
}

impl GlobalLedger {
    /// Returns the topic that has this id or name, or had it last. If several organisations use the name, pass the full
    /// name, such as `acme.orders`, or the id. Neither form ever resolves to a topic that a third party has given that
    /// text as its name.
    pub fn topic(&self, name: &str) -> Option<Arc<KnownTopic>> {
        if let Some(known) = hex::decode_array(name).and_then(|id| self.topic_by_id(TopicId(id))) {
            return Some(known);
        }
        if let Some(full) = self.system().roster().full_name(name) {
            return self.topic_of(&full.owner, &full.name).or_else(|| self.topic_of(&full.owner, name));
        }
        let living = self.system().topic_named(name).map(|topic| topic.id);
        self.topic_by_id(living.or_else(|| self.latest(|topic| topic.name == name))?)
    }

    /// An organisation's topic that has this name, or had it last.
    pub fn topic_of(&self, owner: &OrgId, name: &str) -> Option<Arc<KnownTopic>> {
        let living = self.system().topic_of(owner, name).map(|topic| topic.id);
        self.topic_by_id(living.or_else(|| self.latest(|topic| topic.owner == *owner && topic.name == name))?)
    }

    fn latest(&self, fits: impl Fn(&Topic) -> bool) -> Option<TopicId> {
        self.topics_ever(fits).first().copied()
    }

    /// Returns every topic that `fits`, including deleted ones, newest first.
    pub fn topics_ever(&self, fits: impl Fn(&Topic) -> bool) -> Vec<TopicId> {
        let mut found = Vec::new();
        let stage = Stage::new(&self.archive);
        for known in stage.each::<KnownTopic>(keys::TOPIC).chain(stage.each(keys::HOME_TOPIC)) {
            let Some(known) = self.readable(known) else { return Vec::new() };
            if fits(&known.topic) {
                found.push((known.leaf_index, known.topic.created_ms, known.topic.id));
            }
        }
        found.sort_unstable();
        // A published topic has both rows.
        let mut seen = BTreeSet::new();
        found.into_iter().rev().map(|(.., id)| id).filter(|id| seen.insert(*id)).collect()
    }

    /// Looks up a topic, even if it has been deleted.
    pub fn topic_by_id(&self, id: TopicId) -> Option<Arc<KnownTopic>> {
        let stored = |key| Stage::new(&self.archive).get(&key).transpose();
        let read = || stored(Key::Topic(id)).or_else(|| stored(Key::HomeTopic(id))).transpose();
        self.find(id, |memory| memory.living_topic(id), read)
    }

    /// Fails if a deleted topic's rows cannot be read. Lookups of topics and tips treat unreadable rows as absent, so a
    /// report must call this first, or it would show such a topic as empty.
    pub fn check_readable(&self, id: TopicId) -> Result<(), StoreError> {
        if !self.system().is_deleted(id) {
            return Ok(());
        }
        let stage = Stage::new(&self.archive);
        for key in [Key::Topic(id), Key::HomeTopic(id)] {
            for ledger in stage.get::<KnownTopic>(&key)?.iter().flat_map(|known| known.topic.ledgers()) {
                stage.get::<LedgerRow>(&Key::Ledger(ledger))?;
            }
        }
        Ok(())
    }

    /// The ledgers of the topics that were deleted after an earlier state of the system ledger, or of all deleted
    /// topics.
    pub fn deleted_ledgers(&self, since: Option<&SystemState>) -> Vec<LedgerId> {
        let topics = self.system().deleted_since(since).into_iter().filter_map(|id| self.topic_by_id(id));
        topics.flat_map(|known| known.topic.ledgers().collect::<Vec<_>>()).collect()
    }

    /// A ledger's epochs after the first, in order.
    pub fn epochs_of(&self, ledger: LedgerId) -> Vec<Arc<KnownEpoch>> {
        let read = || {
            let rows = stored(&self.archive, &Key::Epoch(ledger, 0), &Key::Epoch(ledger, Epoch::MAX));
            rows.map(|row| Ok(Arc::new(row?.1))).collect::<Result<_, _>>().map(Some)
        };
        self.find(ledger.topic, |memory| memory.epochs.get(&ledger).cloned(), read).unwrap_or_default()
    }

    pub(super) fn row(&self, ledger: LedgerId) -> Option<Arc<LedgerRow>> {
        let read = || Ok(Stage::new(&self.archive).get(&Key::Ledger(ledger))?.map(Arc::new));
        self.find(ledger.topic, |memory| memory.ledgers.get(&ledger).cloned(), read)
    }

    fn find<T>(
        &self,
        topic: TopicId,
        in_memory: impl FnOnce(&Memory) -> Option<T>,
        read: impl FnOnce() -> Result<Option<T>, StoreError>,
    ) -> Option<T> {
        let memory = self.memory.read();
        let found = in_memory(&memory);
        if found.is_some() || !memory.system.is_deleted(topic) {
            return found;
        }
        drop(memory);
        self.readable(read())?
    }

    /// Treats an unreadable row as absent, and records the error. The next command then fails, so that no command is
    /// decided without the row.
    fn readable<T>(&self, row: Result<T, StoreError>) -> Option<T> {
        row.map_err(|error| *self.damage.lock() = Some(error)).ok()
    }
}
