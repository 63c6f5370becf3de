//! This module decides which partitions have to be measured again, and caches the backlogs of all others.

use super::position::{self, Measured};
use super::{Backlog, Reader, Snapshot};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use waybill_consensus::node::Movements;
use waybill_ledger::global::StoreError;
use waybill_ledger::organisation::SharePosition;
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_node::names::Naming;
use waybill_types::access::PartnerOperation;
use waybill_types::{LedgerId, OrgId, TopicId};

/// The committed offsets of each partition, by group.
type Commits = HashMap<LedgerId, BTreeMap<String, SharePosition>>;

pub(super) struct Tracker {
    naming: Naming,
    movements: Movements,
    /// The partitions to measure next. One stays queued until the global ledger, where receipts are looked up, has its
    /// blocks.
    due: BTreeSet<LedgerId>,
    commits: Commits,
    /// The groups that have committed in any partition of each topic.
    groups: HashMap<TopicId, BTreeSet<String>>,
    /// The index of the organisation's ledger at which `commits` was read.
    commits_index: Option<u64>,
    backlogs: HashMap<TopicId, BTreeMap<Reader, Arc<Backlog>>>,
}

impl Tracker {
    pub(super) fn new(naming: Naming) -> Self {
        let movements = Movements::new(&naming.ledgers.consensus).of_upkeep();
        Tracker {
            naming,
            movements,
            due: BTreeSet::new(),
            commits: Commits::default(),
            groups: HashMap::default(),
            commits_index: None,
            backlogs: HashMap::default(),
        }
    }

    /// Queues the partitions that were active, and returns whether an update is needed. Does no I/O.
    pub(super) fn collect_due(&mut self) -> bool {
        self.due.extend(self.movements.take([]).into_keys());
        !self.due.is_empty() || self.commits_index != self.applied_index()
    }

    fn applied_index(&self) -> Option<u64> {
        self.naming.ledgers.consensus.organisation_status().current().applied_index
    }

    /// Measures what [`collect_due`](Self::collect_due) has queued, reading from disk. Returns `None` if nothing has
    /// changed.
    pub(super) fn update(&mut self) -> Option<Snapshot> {
        let mut ledgers = std::mem::take(&mut self.due);
        ledgers.extend(self.newly_committed());
        let mut topics = BTreeMap::<TopicId, bool>::new();
        for ledger in ledgers {
            match self.measure(ledger) {
                Ok(measured) => *topics.entry(ledger.topic).or_default() |= self.replace(ledger, measured),
                Err(error) => {
                    tracing::error!(parent: &self.naming.ledgers.consensus.span_of(ledger), %ledger, %error, "cannot read the ledger to measure lag")
                }
            }
        }
        let changes = topics.into_iter().filter(|(topic, has_changed)| self.sum_up(*topic, *has_changed)).count();
        (changes > 0).then(|| {
            let mut backlogs: Vec<_> = self.backlogs.values().flat_map(BTreeMap::values).cloned().collect();
            backlogs.sort_by(|a, b| (&a.reader, &a.topic_name).cmp(&(&b.reader, &b.topic_name)));
            Snapshot { backlogs }
        })
    }

    /// The partitions whose committed offsets, or whose topics' groups, differ from those of the last update.
    fn newly_committed(&mut self) -> Vec<LedgerId> {
        let ledgers = &self.naming.ledgers;
        let index = self.applied_index();
        if std::mem::replace(&mut self.commits_index, index) == index {
            return Vec::new();
        }
        let before = std::mem::take(&mut self.commits);
        let groups_before = std::mem::take(&mut self.groups);
        for group in ledgers.organisation().groups() {
            let positions = ledgers.organisation().positions(&group).into_iter();
            for (ledger, position) in positions.filter(|(_, position)| position.next >= 0) {
                self.commits.entry(ledger).or_default().insert(group.clone(), position);
                self.groups.entry(ledger.topic).or_default().insert(group.clone());
            }
        }
        let differs = |ledger: &&LedgerId| before.get(*ledger) != self.commits.get(*ledger);
        let committed = before.keys().chain(self.commits.keys()).filter(differs).copied();
        let system = ledgers.system();
        let regrouped = groups_before.keys().chain(self.groups.keys());
        let regrouped = regrouped.filter(|topic| groups_before.get(*topic) != self.groups.get(*topic));
        committed.chain(regrouped.filter_map(|id| system.topic(*id)).flat_map(|topic| topic.ledgers())).collect()
    }

    /// What each reader lacks of a partition. One that is deleted has no readers.
    fn measure(&mut self, ledger: LedgerId) -> Result<BTreeMap<Reader, Measured>, StoreError> {
        let ledgers = &self.naming.ledgers;
        let node = &ledgers.consensus;
        let system = ledgers.system();
        let mut measured = BTreeMap::new();
        let Some(topic) = system.topic(ledger.topic) else { return Ok(measured) };
        // A group keeps its offsets in a topic that is no longer shared with us, and nothing waits for it there.
        let may_read = topic.allows(&ledgers.org, PartnerOperation::Read, ledgers.now_ms());
        let replica = node.replica(ledger);
        for group in self.groups.get(&topic.id).into_iter().flatten().filter(|_| may_read || replica.is_some()) {
            let committed = self.commits.get(&ledger).and_then(|commits| commits.get(group));
            measured.insert(Reader::Group(group.clone()), position::of_group_in(node, ledger, committed)?);
        }
        let Some(replica) = replica else { return Ok(measured) };
        // Read this before the lookups, so that receipts which arrive during them are not missed.
        let is_anchored = node.global().whole_height(ledger) >= replica.upkeep.progress().borrow().stable;
        for partner in partners(&system, topic, &ledgers.org, ledgers.now_ms()) {
            let reader = Reader::Partner(partner.clone());
            let known = self.backlogs.get(&topic.id).and_then(|readers| readers.get(&reader));
            let from = known.and_then(|known| known.partition(ledger.partition)).map_or(0, |known| known.next);
            let backlog = position::of_partner(node, &replica.reader, partner, from)?;
            if backlog.records > 0 && !is_anchored {
                self.due.insert(ledger);
            }
            measured.insert(reader, Measured::Known(backlog));
        }
        Ok(measured)
    }

    /// Stores a partition's backlogs. Returns whether any has changed.
    fn replace(&mut self, ledger: LedgerId, measured: BTreeMap<Reader, Measured>) -> bool {
        let readers = self.backlogs.entry(ledger.topic).or_default();
        for reader in measured.keys() {
            readers.entry(reader.clone()).or_insert_with(|| Arc::new(Backlog::new(reader.clone(), ledger.topic)));
        }
        let mut has_changed = false;
        for (reader, backlog) in readers {
            if backlog.measured(ledger.partition) != measured.get(reader).copied() {
                Arc::make_mut(backlog).set_partition(ledger.partition, measured.get(reader).copied());
                has_changed = true;
            }
        }
        has_changed
    }

    /// Updates the totals and the name of a topic's backlogs. Returns whether anything is new.
    fn sum_up(&mut self, id: TopicId, has_changed: bool) -> bool {
        let ledgers = &self.naming.ledgers;
        let mut readers = self.backlogs.remove(&id).unwrap_or_default();
        readers.retain(|_, backlog| !backlog.partitions.is_empty() || !backlog.unknown.is_empty());
        let Some(topic) = ledgers.system().topic(id).filter(|_| !readers.is_empty()).cloned() else {
            return has_changed || !readers.is_empty();
        };
        let name = self.naming.names().last_name_of(&topic);
        let is_new = has_changed || readers.values().any(|backlog| backlog.topic_name != name);
        if is_new {
            for backlog in readers.values_mut().map(Arc::make_mut) {
                backlog.topic_name.clone_from(&name);
                backlog.sum_up(ledgers.now_ms());
            }
        }
        self.backlogs.insert(id, readers);
        is_new
    }
}

/// The other organisations that may read a topic or whose answer is awaited, if ours may write to it.
fn partners<'a>(system: &'a SystemState, topic: &'a Topic, org: &OrgId, now_ms: u64) -> BTreeSet<&'a OrgId> {
    let we_write = topic.allows(org, PartnerOperation::Write, now_ms);
    let reads = |party: &&OrgId| *party != org && topic.allows(party, PartnerOperation::Read, now_ms);
    topic.parties().filter(reads).chain(system.awaited_answers(topic, now_ms)).filter(|_| we_write).collect()
}
