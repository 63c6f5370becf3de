//! This module holds the organisation ledger's state, and applies commands to it.
//!
//! It also defines the state's limits and the encoding of its snapshots.

use super::access_keys::KeyList;
use super::acls::Acls;
use super::alerts::AlertList;
use super::clerks::{self, Clerks};
use super::command::{
    Answer, Choose, Command, CommitOffsets, CommittedOffset, Configure, Configured, DeleteOffsets, OffsetCommit,
    OffsetOutcome, ProducerIds, Refusal, SaveGroup,
};
use super::events::EventLog;
use super::gateways::{Gateways, StoredGateways};
use super::group_topics::{GroupTopics, NoteTopics};
use super::leaders::Leaders;
use super::names::Names;
use super::own_erasures::OwnErasures;
use super::partners::Partners;
use super::quotas::Quotas;
use super::shares::Shares;
use super::sinks::{ReceiptArchives, Sinks};
use super::terms::WaitingTerms;
use super::txns::{AddToTxn, ProducerEpoch, TxnCommand, TxnError, TxnOffsets, TxnStep, Txns};
use super::users::Users;
use super::{
    GROUP_METADATA_BYTES_MAX, GROUP_NAME_BYTES_MAX, OFFSET_METADATA_BYTES_MAX, PRODUCER_IDS_MAX,
    PRODUCER_IDS_PER_COMMAND_MAX,
};
use crate::state_machine::home::Home;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::ids::TopicId;

/// The start of a snapshot, before the encoding's version.
const MAGIC: [u8; 7] = *b"WB-ORG\x00";
/// The first version that has users. Each version appends to the previous one. We write the oldest version that can
/// hold the state, so that earlier releases can read it.
const WITH_USERS: u8 = 2;
const WITH_GATEWAYS: u8 = 3;
const WITH_QUOTAS: u8 = 4;
const WITH_NAMES_AND_ACLS: u8 = 5;
const WITH_TXNS_AND_SETTINGS: u8 = 6;
const WITH_EVENTS: u8 = 7;
const WITH_ALERTS: u8 = 8;
const WITH_LEADERS: u8 = 9;
const WITH_HOME: u8 = 10;
const WITH_ARRIVING: u8 = 11;
const WITH_ACCESS_KEYS: u8 = 12;
const WITH_PARTNERS: u8 = 13;
const WITH_GROUP_TOPICS: u8 = 14;
const WITH_SINKS: u8 = 15;
const WITH_OWN_ERASURES: u8 = 16;
const WITH_RECEIPT_ARCHIVES: u8 = 17;
const WITH_SHARES: u8 = 18;
const WITH_DECISIONS: u8 = 19;
const WITH_ALERT_COURSES: u8 = 20;
const WITH_CLERKS_AND_TERMS: u8 = 21;

/// Limits on an organisation's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of groups.
    pub groups_max: usize,
    /// The maximum number of committed offsets, across all groups.
    pub offsets_max: usize,
    /// The maximum number of credentials, across all users.
    pub credentials_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { groups_max: 10_000, offsets_max: 1_000_000, credentials_max: 20_000 }
    }
}

/// One group: what its coordinator saved, and what it committed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) metadata: Option<Bytes>,
    pub(super) offsets: BTreeMap<(TopicId, u32), CommittedOffset>,
    pub(super) topics: Arc<GroupTopics>,
    pub(super) shares: Shares,
}

/// Encodes only the metadata and offsets. A group's `topics` and `shares` have sections of their own, which snapshots
/// of earlier versions lack.
impl Codec for Group {
    fn encode(&self, out: &mut Vec<u8>) {
        self.metadata.encode(out);
        self.offsets.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (metadata, offsets) = Codec::decode(input)?;
        Ok(Group { metadata, offsets, ..Group::default() })
    }
}

impl Group {
    /// A group without offsets, metadata or names of topics is removed.
    fn is_empty(&self) -> bool {
        self.offsets.is_empty() && self.metadata.is_none() && self.topics.is_empty()
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct State {
    prefix: u16,
    limits: Limits,
    pub(super) producer_ids_used: u64,
    /// The number of offsets in all groups, kept so that the limit is cheap to check.
    pub(super) offset_count: usize,
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) users: Users,
    pub(super) access_keys: Arc<KeyList>,
    pub(super) clerks: Clerks,
    pub(super) partners: Arc<Partners>,
    pub(super) terms: Arc<WaitingTerms>,
    pub(super) sinks: Arc<Sinks>,
    pub(super) own_erasures: Arc<OwnErasures>,
    pub(super) receipt_archives: Arc<ReceiptArchives>,
    pub(super) gateways: Gateways,
    pub(super) leaders: Leaders,
    pub(super) quotas: Quotas,
    pub(super) names: Names,
    pub(super) acls: Acls,
    pub(super) txns: Txns,
    pub(super) events: EventLog,
    pub(super) alerts: AlertList,
    /// The private topics and queued changes of access. Each change replaces the `Arc`, so that readers can tell that
    /// there was one.
    pub(super) home: Arc<Home>,
    pub(super) settings: BTreeMap<Configured, Vec<(String, String)>>,
    /// The parts of a backup's snapshot that have arrived so far during a restore.
    pub(super) arriving: Vec<u8>,
}

impl State {
    pub(super) fn new(prefix: u16, limits: Limits) -> Self {
        State {
            prefix,
            limits,
            producer_ids_used: 0,
            offset_count: 0,
            groups: BTreeMap::new(),
            users: Users::default(),
            access_keys: Arc::default(),
            clerks: Clerks::new(),
            partners: Arc::default(),
            terms: Arc::default(),
            sinks: Arc::default(),
            own_erasures: Arc::default(),
            receipt_archives: Arc::default(),
            gateways: Gateways::default(),
            leaders: Leaders::default(),
            quotas: Quotas::default(),
            names: Names::default(),
            acls: Acls::default(),
            txns: Txns::default(),
            events: EventLog::default(),
            alerts: AlertList::default(),
            home: Arc::default(),
            settings: BTreeMap::new(),
            arriving: Vec::new(),
        }
    }

    fn snapshot_version(&self) -> u8 {
        if !self.clerks.is_empty() || !self.terms.is_empty() {
            WITH_CLERKS_AND_TERMS
        } else if self.alerts.has_courses() {
            WITH_ALERT_COURSES
        } else if !self.home.decisions.is_empty() {
            WITH_DECISIONS
        } else if self.groups.values().any(|group| group.shares.version > 0) {
            WITH_SHARES
        } else if !self.receipt_archives.is_empty() {
            WITH_RECEIPT_ARCHIVES
        } else if !self.own_erasures.is_empty() {
            WITH_OWN_ERASURES
        } else if !self.sinks.is_empty() {
            WITH_SINKS
        } else if self.groups.values().any(|group| !group.topics.is_empty()) {
            WITH_GROUP_TOPICS
        } else if *self.partners != Partners::default() {
            WITH_PARTNERS
        } else if *self.access_keys != KeyList::default() {
            WITH_ACCESS_KEYS
        } else if !self.arriving.is_empty() {
            WITH_ARRIVING
        } else if self.home.owner().is_some() {
            WITH_HOME
        } else if self.leaders != Leaders::default() {
            WITH_LEADERS
        } else if self.alerts != AlertList::default() {
            WITH_ALERTS
        } else if self.events != EventLog::default() {
            WITH_EVENTS
        } else if self.txns != Txns::default() || !self.settings.is_empty() {
            WITH_TXNS_AND_SETTINGS
        } else if !self.names.is_empty() || !self.acls.is_empty() {
            WITH_NAMES_AND_ACLS
        } else if !self.quotas.is_empty() {
            WITH_QUOTAS
        } else {
            WITH_GATEWAYS
        }
    }

    pub(super) fn skip_producer_ids(&mut self, count: u64) {
        self.producer_ids_used = count;
    }

    pub(super) fn next_producer_id(&self) -> i64 {
        (i64::from(self.prefix) << 48).saturating_add_unsigned(self.producer_ids_used)
    }

    pub(super) fn apply(&mut self, command: Command) -> Answer {
        let decided = self.terms_decided_by(&command);
        let answer = match command {
            Command::Appoint(node) => Ok(self.gateways.appoint(node)),
            Command::AsCoordinator(asked) => {
                let command = Command::from_bytes(&asked.command).map_err(|_| Refusal::Malformed);
                // Refuse nesting, which would be unbounded.
                let command = command.and_then(|command| match command {
                    Command::AsCoordinator(_) => Err(Refusal::Malformed),
                    command => Ok(command),
                });
                self.gateways.check_coordinator(asked.epoch).and(command).map(|command| self.apply(command))
            }
            Command::RegisterGateway(registration) => self.gateways.register(registration),
            Command::ShareSecret(offered) => self.gateways.share_secret(&offered, false),
            Command::ReplaceSecret(offered) => self.gateways.share_secret(&offered, true),
            Command::CommitOffsets(commit) => self.commit_offsets(commit),
            Command::DeleteOffsets(delete) => Ok(self.delete_offsets(delete)),
            Command::SaveGroup(save) => self.save_group(save),
            Command::SaveShareGroup(save) => self.save_share_group(save),
            Command::NoteTopics(note) => self.note_topics(note),
            Command::DeleteGroup(name) => Ok(self.delete_group(&name)),
            Command::ForgetTopic(topic) => Ok(self.forget_topic(topic)),
            Command::SkipProducerIds(time_ms) => {
                self.producer_ids_used = producer_ids_by(time_ms, self.producer_ids_used);
                allocate_producer_ids(self.prefix, &mut self.producer_ids_used, 1).map(Answer::ProducerIds)
            }
            Command::AllocateProducerIds(count) => {
                allocate_producer_ids(self.prefix, &mut self.producer_ids_used, count).map(Answer::ProducerIds)
            }
            Command::Leaders(changes) => Ok(Answer::Leaders(self.leaders.apply(changes))),
            Command::EraseOwn(erasure) => Ok(Answer::ErasedOwn(Arc::make_mut(&mut self.own_erasures).add(erasure))),
            Command::Home(command) => Ok(Answer::Home(Arc::make_mut(&mut self.home).apply(command))),
            Command::Restore(part) => self.restore(part),
            Command::AlterQuotas(changes) => self.quotas.alter(changes),
            Command::AlterNames(changes) => self.names.alter(changes),
            Command::AlterAcls(change) => self.acls.alter(change),
            Command::Txn(command) => Ok(self.txn(command).map_or_else(Answer::TxnRefused, Answer::Txn)),
            Command::Configure(configure) => self.configure(configure),
            Command::Choose(choose) => self.choose(choose),
            Command::Clerk((user, partners)) => clerks::set(&mut self.clerks, user, partners),
            Command::Terms(command) => self.change_terms(command),
            Command::Events(command) => Ok(Answer::Events(self.events.apply(command))),
            Command::Alerts(command) => Ok(Answer::Alerts(self.alerts.apply(command))),
            Command::AlterUsers(changes) => {
                let outcomes = self.users.alter(changes, self.limits.credentials_max);
                Arc::make_mut(&mut self.access_keys).keep_those_of(&self.users);
                outcomes.map(Answer::UsersAltered)
            }
            Command::Partners(change) => {
                Arc::make_mut(&mut self.partners).apply(change);
                Ok(Answer::Partners)
            }
            Command::Sink((id, unwritten)) => {
                let sinks = Arc::make_mut(&mut self.sinks);
                match unwritten {
                    Some(unwritten) => sinks.insert(id, unwritten),
                    None => sinks.remove(&id),
                };
                Ok(Answer::Sink)
            }
            Command::ReceiptArchive((id, report)) => {
                let archives = Arc::make_mut(&mut self.receipt_archives);
                match report {
                    Some(report) => {
                        let archived = archives.entry(id).or_default();
                        archived.has_content = report.has_content;
                        archived.marks.extend(report.marks);
                    }
                    None => _ = archives.remove(&id),
                }
                Ok(Answer::Sink)
            }
            Command::AccessKeys(change) => {
                Ok(Answer::AccessKeys(Arc::make_mut(&mut self.access_keys).apply(change, &self.users)))
            }
        };
        let answer = answer.unwrap_or_else(Answer::Refused);
        self.supersede_terms(decided, &answer);
        answer
    }

    /// Replaces the state with a snapshot's. The limits are this node's configuration, and stay.
    pub(super) fn replace(&mut self, installed: State) -> Result<(), DecodeError> {
        if installed.prefix != self.prefix {
            return Err(DecodeError::Invalid("the snapshot belongs to a different organisation"));
        }
        *self = State { limits: self.limits, ..installed };
        Ok(())
    }

    fn commit_offsets(&mut self, commit: CommitOffsets) -> Result<Answer, Refusal> {
        self.txns.drop_offsets(|group, ledger| {
            group == commit.group
                && commit.entries.iter().any(|entry| (entry.topic, entry.partition) == (ledger.topic, ledger.partition))
        });
        let room = self.limits.offsets_max;
        let mut count = self.offset_count;
        let group = self.group_mut(&commit.group)?;
        let outcomes = commit.entries.into_iter().map(|entry| {
            let key = (entry.topic, entry.partition);
            let known = group.offsets.contains_key(&key);
            if entry.committed.metadata.len() > OFFSET_METADATA_BYTES_MAX {
                return OffsetOutcome::MetadataTooLarge;
            }
            if !known && count >= room {
                return OffsetOutcome::TooManyOffsets;
            }
            count += usize::from(!known);
            group.offsets.insert(key, entry.committed);
            OffsetOutcome::Committed
        });
        let outcomes = outcomes.collect();
        let empty = group.is_empty();
        self.offset_count = count;
        if empty {
            self.groups.remove(&commit.group);
        }
        Ok(Answer::OffsetsCommitted(outcomes))
    }

    fn delete_offsets(&mut self, delete: DeleteOffsets) -> Answer {
        self.txns.drop_offsets(|group, ledger| {
            group == delete.group && delete.partitions.contains(&(ledger.topic, ledger.partition))
        });
        let Some(group) = self.groups.get_mut(&delete.group) else { return Answer::OffsetsDeleted(0) };
        let deleted = delete.partitions.iter().filter(|key| group.offsets.remove(key).is_some()).count();
        if group.is_empty() {
            self.groups.remove(&delete.group);
        }
        self.offset_count -= deleted;
        Answer::OffsetsDeleted(deleted as u32)
    }

    pub(super) fn save_group(&mut self, save: SaveGroup) -> Result<Answer, Refusal> {
        if save.metadata.len() > GROUP_METADATA_BYTES_MAX {
            return Err(Refusal::GroupTooLarge);
        }
        let group = self.group_mut(&save.group)?;
        // Copy the bytes: the command is a slice of a larger buffer, which the state must not keep alive.
        let before = group.metadata.replace(Bytes::copy_from_slice(&save.metadata));
        Ok(Answer::GroupSaved(before.is_some()))
    }

    fn note_topics(&mut self, note: NoteTopics) -> Result<Answer, Refusal> {
        let name = note.group.clone();
        let existed = self.groups.contains_key(&name);
        let group = self.group_mut(&name)?;
        Arc::make_mut(&mut group.topics).apply(note);
        if group.is_empty() {
            self.groups.remove(&name);
        }
        Ok(Answer::GroupSaved(existed))
    }

    fn delete_group(&mut self, name: &str) -> Answer {
        self.txns.drop_offsets(|group, _| group == name);
        let deleted = self.groups.remove(name);
        self.offset_count -= deleted.as_ref().map_or(0, |group| group.offsets.len());
        Answer::GroupDeleted(deleted.is_some())
    }

    fn forget_topic(&mut self, topic: TopicId) -> Answer {
        self.settings.remove(&Configured::Reading(topic));
        self.partners.forget(topic);
        self.txns.drop_offsets(|_, ledger| ledger.topic == topic);
        let mut deleted = 0;
        self.groups.retain(|_, group| {
            let before = group.offsets.len();
            group.offsets.retain(|(of, _), _| *of != topic);
            group.shares.positions.retain(|ledger, _| ledger.topic != topic);
            Arc::make_mut(&mut group.topics).committed_as.remove(&topic);
            deleted += before - group.offsets.len();
            !group.is_empty()
        });
        self.offset_count -= deleted;
        Answer::OffsetsDeleted(deleted as u32)
    }

    fn configure(&mut self, Configure { resource, settings }: Configure) -> Result<Answer, Refusal> {
        if matches!(&resource, Configured::Group(name) if !(1..=GROUP_NAME_BYTES_MAX).contains(&name.len())) {
            return Err(Refusal::InvalidGroup);
        }
        let had_settings = self.settings.remove(&resource).is_some();
        if !settings.is_empty() {
            if self.settings.len() >= self.limits.groups_max {
                return Err(Refusal::TooManyGroups);
            }
            self.settings.insert(resource, settings);
        }
        Ok(Answer::Configured(had_settings))
    }

    fn choose(&mut self, Choose { resource, name, expected, value }: Choose) -> Result<Answer, Refusal> {
        let mut settings = self.settings.get(&resource).cloned().unwrap_or_default();
        let current = settings.extract_if(.., |(other, _)| *other == name).last().map(|(_, value)| value);
        if current != expected {
            return Err(Refusal::ChoiceChanged);
        }
        settings.extend(value.map(|value| (name, value)));
        self.configure(Configure { resource, settings })
    }

    fn txn(&mut self, command: TxnCommand) -> Result<ProducerEpoch, TxnError> {
        // Check the limits when offsets are added to a transaction. It would be too late at the commit, whose offsets
        // must be stored once it is decided.
        if let TxnStep::Add(AddToTxn { offsets: Some(commit), .. }) = &command.step
            && !self.has_room_for(commit)
        {
            return Err(TxnError::Full);
        }
        let mut new_id = || {
            allocate_producer_ids(self.prefix, &mut self.producer_ids_used, 1)
                .map(|ids| ids.first)
                .map_err(|_| TxnError::Full)
        };
        let (producer, committed) = self.txns.apply(command, &mut new_id)?;
        self.store_offsets(committed);
        Ok(producer)
    }

    /// Stores the offsets of a committed transaction.
    pub(super) fn store_offsets(&mut self, committed: TxnOffsets) {
        for (group, offsets) in committed {
            let stored = &mut self.groups.entry(group).or_default().offsets;
            for (ledger, offset) in offsets {
                self.offset_count += usize::from(stored.insert((ledger.topic, ledger.partition), offset).is_none());
            }
        }
    }

    fn has_room_for(&self, commit: &CommitOffsets) -> bool {
        let group = self.groups.get(&commit.group);
        let is_new = |entry: &&OffsetCommit| {
            group.is_none_or(|group| !group.offsets.contains_key(&(entry.topic, entry.partition)))
        };
        (group.is_some() || self.groups.len() < self.limits.groups_max)
            && commit.entries.iter().filter(is_new).count() <= self.offsets_left()
    }

    pub(super) fn offsets_left(&self) -> usize {
        self.limits.offsets_max.saturating_sub(self.offset_count)
    }

    fn group_mut(&mut self, name: &str) -> Result<&mut Group, Refusal> {
        if !(1..=GROUP_NAME_BYTES_MAX).contains(&name.len()) {
            return Err(Refusal::InvalidGroup);
        }
        if !self.groups.contains_key(name) && self.groups.len() >= self.limits.groups_max {
            return Err(Refusal::TooManyGroups);
        }
        Ok(self.groups.entry(name.to_owned()).or_default())
    }
}

/// Returns a count of used producer ids that is derived from the clock, at 16 ids per millisecond.
///
/// If `used` is already ahead of the clock, as after a wrong clock, the count moves on to the next value that agrees
/// with the clock in its low 32 bits. Those bits repeat every three days, so histories that begin at different times
/// still get different ids.
fn producer_ids_by(time_ms: u64, used: u64) -> u64 {
    let by_clock = time_ms.saturating_mul(16).min(PRODUCER_IDS_MAX / 2);
    if by_clock >= used {
        by_clock
    } else {
        (used + u64::from(by_clock.wrapping_sub(used) as u32)).min(PRODUCER_IDS_MAX)
    }
}

fn allocate_producer_ids(prefix: u16, used: &mut u64, count: u32) -> Result<ProducerIds, Refusal> {
    if !(1..=PRODUCER_IDS_PER_COMMAND_MAX).contains(&count) || u64::from(count) > PRODUCER_IDS_MAX - *used {
        return Err(Refusal::NoProducerIds);
    }
    let first = (i64::from(prefix) << 48) | *used as i64;
    *used += u64::from(count);
    Ok(ProducerIds { first, count })
}

impl Codec for State {
    fn encode(&self, out: &mut Vec<u8>) {
        let version = self.snapshot_version();
        (MAGIC, version).encode(out);
        self.prefix.encode(out);
        self.producer_ids_used.encode(out);
        self.groups.encode(out);
        self.users.encode(out);
        StoredGateways::from(&self.gateways).encode(out);
        if version >= WITH_QUOTAS {
            self.quotas.encode(out);
        }
        if version >= WITH_NAMES_AND_ACLS {
            self.names.encode(out);
            self.acls.encode(out);
        }
        if version >= WITH_TXNS_AND_SETTINGS {
            self.txns.encode(out);
            self.settings.encode(out);
        }
        if version >= WITH_EVENTS {
            self.events.encode(out);
        }
        if version >= WITH_ALERTS {
            self.alerts.encode(out);
        }
        if version >= WITH_LEADERS {
            self.leaders.encode(out);
        }
        if version >= WITH_HOME {
            self.home.encode(out);
        }
        if version >= WITH_ARRIVING {
            Bytes::copy_from_slice(&self.arriving).encode(out);
        }
        if version >= WITH_ACCESS_KEYS {
            self.access_keys.encode(out);
        }
        if version >= WITH_PARTNERS {
            self.partners.encode(out);
        }
        if version >= WITH_GROUP_TOPICS {
            self.groups.values().for_each(|group| group.topics.encode(out));
        }
        if version >= WITH_SINKS {
            self.sinks.encode(out);
        }
        if version >= WITH_OWN_ERASURES {
            self.own_erasures.encode(out);
        }
        if version >= WITH_RECEIPT_ARCHIVES {
            self.receipt_archives.encode(out);
        }
        if version >= WITH_SHARES {
            self.groups.values().for_each(|group| group.shares.encode(out));
        }
        if version >= WITH_DECISIONS {
            self.home.decisions.encode(out);
        }
        if version >= WITH_ALERT_COURSES {
            self.alerts.encode_courses(out);
        }
        if version >= WITH_CLERKS_AND_TERMS {
            self.clerks.encode(out);
            self.terms.encode(out);
        }
    }

    /// Snapshots do not include the limits. The node that installs one keeps its own.
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (magic, version) = <([u8; 7], u8)>::decode(input)?;
        if magic != MAGIC || !(1..=WITH_CLERKS_AND_TERMS).contains(&version) {
            return Err(DecodeError::Invalid("not a snapshot of an organisation ledger, or an unsupported version"));
        }
        let mut state = State::new(u16::decode(input)?, Limits::default());
        state.producer_ids_used = u64::decode(input)?;
        if state.producer_ids_used > PRODUCER_IDS_MAX {
            return Err(DecodeError::Invalid("the next producer id is out of range"));
        }
        state.groups = Codec::decode(input)?;
        for group in state.groups.values_mut() {
            state.offset_count += group.offsets.len();
            // Copied, so that a group does not keep the whole snapshot in memory.
            group.metadata = group.metadata.as_deref().map(Bytes::copy_from_slice);
        }
        if version >= WITH_USERS {
            state.users = Users::decode(input)?;
        }
        if version >= WITH_GATEWAYS {
            state.gateways = StoredGateways::decode(input)?.into();
        }
        if version >= WITH_QUOTAS {
            state.quotas = Quotas::decode(input)?;
        }
        if version >= WITH_NAMES_AND_ACLS {
            state.names = Names::decode(input)?;
            state.acls = Acls::decode(input)?;
        }
        if version >= WITH_TXNS_AND_SETTINGS {
            (state.txns, state.settings) = Codec::decode(input)?;
        }
        if version >= WITH_EVENTS {
            state.events = EventLog::decode(input)?;
        }
        if version >= WITH_ALERTS {
            state.alerts = AlertList::decode(input)?;
        }
        if version >= WITH_LEADERS {
            state.leaders = Leaders::decode(input)?;
        }
        if version >= WITH_HOME {
            state.home = Codec::decode(input)?;
        }
        if version >= WITH_ARRIVING {
            state.arriving = Bytes::decode(input)?.to_vec();
        }
        if version >= WITH_ACCESS_KEYS {
            state.access_keys = Codec::decode(input)?;
            Arc::make_mut(&mut state.access_keys).detach();
        }
        if version >= WITH_PARTNERS {
            state.partners = Codec::decode(input)?;
        }
        if version >= WITH_GROUP_TOPICS {
            for group in state.groups.values_mut() {
                group.topics = Codec::decode(input)?;
            }
        }
        if version >= WITH_SINKS {
            state.sinks = Codec::decode(input)?;
        }
        if version >= WITH_OWN_ERASURES {
            state.own_erasures = Codec::decode(input)?;
        }
        if version >= WITH_RECEIPT_ARCHIVES {
            state.receipt_archives = Codec::decode(input)?;
        }
        if version >= WITH_SHARES {
            for group in state.groups.values_mut() {
                group.shares = Codec::decode(input)?;
            }
        }
        if version >= WITH_DECISIONS {
            Arc::make_mut(&mut state.home).decisions = Codec::decode(input)?;
        }
        if version >= WITH_ALERT_COURSES {
            state.alerts.decode_courses(input)?;
        }
        if version >= WITH_CLERKS_AND_TERMS {
            (state.clerks, state.terms) = Codec::decode(input)?;
        }
        Ok(state)
    }
}

#[cfg(test)]
mod tests {
    use super::producer_ids_by;

    #[test]
    fn two_histories_from_one_snapshot_get_different_producer_ids_also_after_a_wrong_clock() {
        let now_ms = 1_800_000_000_000;
        for used in [0, producer_ids_by(now_ms + 365 * 86_400_000, 0)] {
            let [first, second] = [now_ms, now_ms + 60_000].map(|time_ms| producer_ids_by(time_ms, used));
            assert!(first.min(second) >= used && first.abs_diff(second) >= 960_000, "{used}: {first}, {second}");
        }
    }
}
