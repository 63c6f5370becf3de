//! This module is the organisation ledger, which holds one organisation's private state.
//!
//! That state includes consumer groups, committed offsets, producer ids, transactions, users, ACLs, quotas, topic
//! names, private topics, events and the list of gateways.
//!
//! The ledger is a deterministic state machine, replicated by a Raft group of the organisation's own nodes. Commands
//! and answers are [`Codec`] values. The state lives in memory and is small, so a snapshot is a single encoded value.
//!
//! A group's metadata is opaque here, because the group protocol's state machine belongs to the gateway.

pub mod access_keys;
mod acls;
mod address_range;
pub mod alerts;
pub mod clerks;
mod command;
pub mod events;
mod gateways;
mod group_topics;
mod leaders;
mod names;
pub mod own_erasures;
pub mod partners;
mod quotas;
mod restoring;
mod shares;
pub mod sinks;
mod state;
pub mod terms;
mod txns;
mod users;

pub use acls::{
    ACL_NAME_BYTES_MAX, ACL_WILDCARD, ACLS_MAX, Acl, AclOperation, Actor, AlterAcls, PatternKind, ResourceKind, Verdict,
};
pub use address_range::AddressRange;
pub use command::{
    Answer, AsCoordinator, Choose, Command, CommitOffsets, CommittedOffset, Configure, Configured, DeleteOffsets,
    OffsetCommit, OffsetOutcome, ProducerIds, Refusal, SaveGroup,
};
pub use gateways::{AdvertisedListener, Coordination, Registration, SECRET_BYTES};
pub use group_topics::{EarlyStart, FULL_NAME_BYTES_MAX, GROUP_TOPICS_MAX, GroupTopics, NoteTopics};
pub use leaders::{Assignment, LeaderChange};
pub use names::{AwaitName, AwaitedTopic, BindName, Binding, BoundBy, NAMES_MAX, NameChange, NameTarget, ReplaceName};
pub use quotas::{QUOTA_NAME_BYTES_MAX, QUOTAS_MAX, Quota, QuotaChange, QuotaEntity, QuotaKey};
pub use restoring::{Inheritance, RestorePart};
pub use shares::{DeadLetter, Outstanding, SaveShareGroup, SharePosition};
pub use state::Limits;
pub use txns::{
    AddToTxn, EndTxn, InitTxn, ProducerEpoch, TRANSACTIONAL_ID_BYTES_MAX, TRANSACTIONAL_ID_EXPIRATION_MS, Txn,
    TxnCommand, TxnError, TxnOffsets, TxnPhase, TxnStep, Txns,
};
pub use users::{
    DeleteCredential, SALT_BYTES_MAX, SCRAM_ITERATIONS_MAX, SCRAM_ITERATIONS_MIN, ScramCredential, ScramMechanism,
    SetCredential, USER_NAME_BYTES_MAX, USERS_PER_COMMAND_MAX, UserChange, UserOutcome,
};

use crate::full_name::FullName;
use crate::state_machine::home::Home;
use bytes::Bytes;
use parking_lot::RwLock;
use state::State;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use waybill_types::codec::{Codec, DecodeError};
use waybill_types::ids::{LedgerId, TopicId};

/// The longest metadata string of a committed offset, in bytes (Kafka's `offset.metadata.max.bytes`).
pub const OFFSET_METADATA_BYTES_MAX: usize = 4096;
/// The longest group name, in bytes.
pub const GROUP_NAME_BYTES_MAX: usize = 1024;
/// The largest saved state of one group, in bytes.
pub const GROUP_METADATA_BYTES_MAX: usize = 4 << 20;
/// How many producer ids one command can take.
pub const PRODUCER_IDS_PER_COMMAND_MAX: u32 = 10_000;
/// How many producer ids an organisation has: the low 48 bits.
pub const PRODUCER_IDS_MAX: u64 = 1 << 48;
/// The largest organisation prefix: 15 bits, so that a producer id stays a positive `i64`.
pub const PRODUCER_PREFIX_MAX: u16 = 0x7fff;

/// The organisation ledger's state machine. All methods take `&self`; readers see whole commands only.
#[derive(Debug)]
pub struct Organisation {
    state: RwLock<State>,
    assignments_revision: AtomicU64,
    access_revision: AtomicU64,
}

impl Organisation {
    /// Creates an empty ledger for an organisation that has lost all its nodes. `times` is the number of such total
    /// losses. The ledger skips the producer ids that may have been handed out before, because partitions still
    /// remember their sequence numbers.
    pub fn after_total_loss(prefix: u16, times: u16) -> Result<Self, DecodeError> {
        let ledger = Self::new(prefix)?;
        ledger.state.write().skip_producer_ids(u64::from(times) << 32);
        Ok(ledger)
    }

    /// An empty ledger. `prefix` is the organisation's index in the network and forms the high bits of its producer
    /// ids. It must differ between organisations and never change.
    pub fn new(prefix: u16) -> Result<Self, DecodeError> {
        Self::with_limits(prefix, Limits::default())
    }

    /// Like [`Organisation::new`], with other limits. They affect answers, so all nodes of the group must use the same
    /// ones.
    pub fn with_limits(prefix: u16, limits: Limits) -> Result<Self, DecodeError> {
        if prefix > PRODUCER_PREFIX_MAX {
            return Err(DecodeError::Invalid("an organisation's prefix has at most 15 bits"));
        }
        Ok(Organisation {
            state: RwLock::new(State::new(prefix, limits)),
            assignments_revision: AtomicU64::default(),
            access_revision: AtomicU64::default(),
        })
    }

    /// Applies an encoded [`Command`] and returns the encoded [`Answer`]. Bytes that do not decode change nothing.
    pub fn apply(&self, command: &Bytes) -> Bytes {
        let command = Command::from_bytes(command);
        let may_change_access = command.as_ref().is_ok_and(Command::may_change_access);
        let answer = match command {
            Ok(command) => self.state.write().apply(command),
            Err(_) => Answer::Refused(Refusal::Malformed),
        };
        if matches!(answer, Answer::Leaders(_) | Answer::Restored(true)) {
            self.assignments_revision.fetch_add(1, Ordering::Release);
        }
        self.access_revision.fetch_add(may_change_access.into(), Ordering::Release);
        answer.to_bytes()
    }

    /// The offset that a group committed for a partition.
    pub fn committed(&self, group: &str, topic: TopicId, partition: u32) -> Option<CommittedOffset> {
        self.state.read().groups.get(group)?.offsets.get(&(topic, partition)).cloned()
    }

    /// All offsets that a group committed, in the order of topic id and partition.
    pub fn committed_all(&self, group: &str) -> Vec<(TopicId, u32, CommittedOffset)> {
        let state = self.state.read();
        let offsets = state.groups.get(group).map(|group| &group.offsets);
        offsets
            .into_iter()
            .flatten()
            .map(|((topic, partition), committed)| (*topic, *partition, committed.clone()))
            .collect()
    }

    /// The names of all groups, in order: those that were saved, and those that have committed offsets only.
    pub fn groups(&self) -> Vec<String> {
        self.state.read().groups.keys().cloned().collect()
    }

    /// A group's metadata as it was last saved; none if it never was.
    pub fn group(&self, name: &str) -> Option<Bytes> {
        self.state.read().groups.get(name)?.metadata.clone()
    }

    /// Returns the names that a group uses for its topics, and the names that it used before they meant a topic.
    pub fn group_topics(&self, name: &str) -> Arc<GroupTopics> {
        self.state.read().groups.get(name).map(|group| group.topics.clone()).unwrap_or_default()
    }

    /// The settings that a group or broker was given.
    pub fn settings(&self, resource: &Configured) -> Vec<(String, String)> {
        self.state.read().settings.get(resource).cloned().unwrap_or_default()
    }

    /// Returns the value of one of our organisation's own settings for reading a topic.
    pub fn reading(&self, topic: impl Into<Configured>, name: &str) -> Option<String> {
        let state = self.state.read();
        state.settings.get(&topic.into())?.iter().find(|(it, _)| it == name).map(|(_, value)| value.clone())
    }

    /// Returns the partners' topics about which we have made choices by name, sorted.
    pub fn topics_read_by_name(&self) -> Vec<FullName> {
        let state = self.state.read();
        // These resources sort last.
        let names = state.settings.keys().rev().map_while(|resource| match resource {
            Configured::ReadingByName(name) => Some(name.clone()),
            _ => None,
        });
        let mut names = Vec::from_iter(names);
        names.reverse();
        names
    }

    /// Returns the value of one reading setting for every topic that has it, in the order of the topics' ids.
    pub fn readings(&self, name: &str) -> Vec<(TopicId, String)> {
        let state = self.state.read();
        let of_topic = |(resource, settings): (&Configured, &Vec<(String, String)>)| match resource {
            Configured::Reading(topic) => Some((*topic, settings.iter().find(|(it, _)| it == name)?.1.clone())),
            _ => None,
        };
        state.settings.iter().filter_map(of_topic).collect()
    }

    /// The groups that were given settings, in order.
    pub fn configured_groups(&self) -> Vec<String> {
        let group =
            |resource: &Configured| if let Configured::Group(name) = resource { Some(name.clone()) } else { None };
        self.state.read().settings.keys().filter_map(group).collect()
    }

    /// Reads the transactional ids. `read` runs under the ledger's lock, and must not call back into the ledger.
    pub fn txns<T>(&self, read: impl FnOnce(&Txns) -> T) -> T {
        read(&self.state.read().txns)
    }

    /// Reads the event log. `read` runs under the ledger's lock, and must not call back into the ledger.
    pub fn events<T>(&self, read: impl FnOnce(&events::EventLog) -> T) -> T {
        read(&self.state.read().events)
    }

    /// Reads the alerts. `read` runs under the ledger's lock, and must not ask the ledger anything else.
    pub fn alerts<T>(&self, read: impl FnOnce(&alerts::AlertList) -> T) -> T {
        read(&self.state.read().alerts)
    }

    /// The organisation's nodes with their listeners, in the order of their ids.
    pub fn gateways(&self) -> Vec<Registration> {
        self.state.read().gateways.registered().cloned().collect()
    }

    /// Which gateway is to lead a partition; none before that has been decided.
    pub fn assignment(&self, ledger: LedgerId) -> Option<Assignment> {
        self.state.read().leaders.assignments.get(&ledger).copied()
    }

    /// The partitions that have an assignment, in order.
    pub fn assigned(&self) -> Vec<LedgerId> {
        self.state.read().leaders.assignments.keys().copied().collect()
    }

    /// Returns a counter that changes whenever an assignment changes. Its value is local to this node.
    pub fn assignments_revision(&self) -> u64 {
        self.assignments_revision.load(Ordering::Acquire)
    }

    /// Returns a counter that changes whenever the meaning of a topic name, the permission to read it, or the node that
    /// serves it may have changed. Its value is local to this node.
    pub fn access_revision(&self) -> u64 {
        self.access_revision.load(Ordering::Acquire)
    }

    /// The private topics, and the changes of access on their way to the system ledger.
    pub fn home(&self) -> Arc<Home> {
        self.state.read().home.clone()
    }

    /// The batches of which the organisation has erased its own copies.
    pub fn own_erasures(&self) -> Arc<own_erasures::OwnErasures> {
        self.state.read().own_erasures.clone()
    }

    /// The group coordinator, or `None` before the first appointment.
    pub fn coordinator(&self) -> Option<Coordination> {
        self.state.read().gateways.coordinator()
    }

    /// The secret that the organisation's nodes share, or `None` if none has been proposed yet.
    pub fn secret(&self) -> Option<Bytes> {
        self.state.read().gateways.secret().cloned()
    }

    /// A user's credential for this mechanism.
    pub fn credential(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        self.state.read().users.credential(user, mechanism).cloned()
    }

    /// All users, sorted by name, each with their mechanisms and the iteration count of each.
    pub fn users(&self) -> Vec<(String, Vec<(ScramMechanism, u32)>)> {
        let state = self.state.read();
        let described = state.users.iter().map(|(user, credentials)| {
            let mechanisms = credentials.iter().map(|(mechanism, credential)| (*mechanism, credential.iterations));
            (user.clone(), mechanisms.collect())
        });
        described.collect()
    }

    /// The quota that applies to this user and client id, if any.
    pub fn quota(&self, user: &str, client_id: &str, key: QuotaKey) -> Option<Quota> {
        self.state.read().quotas.find(user, client_id, key)
    }

    /// All quotas, sorted, in bytes per second.
    pub fn quotas(&self) -> Vec<(QuotaEntity, QuotaKey, u64)> {
        self.state.read().quotas.iter().map(|(entity, key, limit)| (entity.clone(), key, limit)).collect()
    }

    /// What a topic name refers to, if it is bound, reserved or awaited.
    pub fn meaning(&self, name: &str) -> Option<NameTarget> {
        self.state.read().names.meaning(name).cloned()
    }

    /// Whether [`NameChange::Upgraded`] has been applied.
    pub fn has_upgraded_names(&self) -> bool {
        self.state.read().names.is_upgraded
    }

    /// All bound, reserved and awaited names, sorted.
    pub fn names(&self) -> Vec<(String, NameTarget)> {
        self.names_where(|_, _| true)
    }

    /// The [names](Self::names) that satisfy a condition. It runs under a lock, so it must not use this organisation.
    pub fn names_where(&self, condition: impl Fn(&str, &NameTarget) -> bool) -> Vec<(String, NameTarget)> {
        let state = self.state.read();
        let selected = state.names.iter().filter(|(name, meaning)| condition(name, meaning));
        selected.map(|(name, meaning)| (name.clone(), meaning.clone())).collect()
    }

    /// The local names bound to a partner's topic, sorted.
    pub fn names_of(&self, topic: &FullName) -> Vec<String> {
        self.state.read().names.of(topic).cloned().collect()
    }

    /// Checks one operation on one resource against the ACLs.
    pub fn decide(&self, actor: &Actor, operation: AclOperation, resource: ResourceKind, name: &str) -> Verdict {
        self.state.read().acls.decide(actor, operation, resource, name)
    }

    /// Whether the ACLs allow the operation on at least one resource of a kind.
    pub fn allows_any(&self, actor: &Actor, operation: AclOperation, resource: ResourceKind) -> bool {
        self.state.read().acls.allows_any(actor, operation, resource)
    }

    /// All ACLs, sorted.
    pub fn acls(&self) -> Vec<Acl> {
        self.state.read().acls.iter().collect()
    }

    /// The canonical encoding of the whole state. Equal states give equal bytes on every node.
    pub fn snapshot(&self) -> Bytes {
        self.state.read().to_bytes()
    }

    /// Replaces the state by a snapshot of the same organisation; on an error nothing changes.
    pub fn install(&self, snapshot: &Bytes) -> Result<(), DecodeError> {
        let installed = State::from_bytes(snapshot)?;
        self.state.write().replace(installed)?;
        self.access_revision.fetch_add(1, Ordering::Release);
        self.assignments_revision.fetch_add(1, Ordering::Release);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
