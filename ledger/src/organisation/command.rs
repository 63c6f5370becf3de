//! This module defines the commands of the organisation ledger and the answers to them.

use super::access_keys::{KeyChange, KeyOutcome};
use super::acls::AlterAcls;
use super::alerts::AlertCommand;
use super::events::EventCommand;
use super::gateways::Registration;
use super::group_topics::NoteTopics;
use super::leaders::LeaderChange;
use super::names::NameChange;
use super::own_erasures::OwnErasure;
use super::partners::PartnerChange;
use super::quotas::QuotaChange;
use super::restoring::RestorePart;
use super::shares::SaveShareGroup;
use super::sinks::{Archived, SinkId, Unwritten};
use super::terms::TermsCommand;
use super::txns::{ProducerEpoch, TxnCommand, TxnError};
use super::users::{UserChange, UserOutcome};
use crate::full_name::FullName;
use crate::state_machine::home::{HomeAnswer, HomeCommand};
use bytes::Bytes;
use std::collections::BTreeSet;
use waybill_types::ids::{NodeId, Offset, OrgId, TopicId};
use waybill_types::{Codec, codec_enum, codec_struct};

/// One change of the organisation's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// A group commits offsets.
    CommitOffsets(CommitOffsets),
    /// Deletes a group's offsets for some partitions.
    DeleteOffsets(DeleteOffsets),
    /// The group coordinator saves a group's state.
    SaveGroup(SaveGroup),
    /// The group coordinator saves the changes of a share group. Needs rules 0.4.
    SaveShareGroup(SaveShareGroup),
    /// Records the names that a group uses for its topics. Needs rules 0.4.
    NoteTopics(NoteTopics),
    /// Deletes a group and its offsets.
    DeleteGroup(String),
    /// Deletes every group's offsets for a deleted topic.
    ForgetTopic(TopicId),
    /// Reserves this many producer ids for a gateway to hand out.
    AllocateProducerIds(u32),
    /// Skips the producer ids that a forgotten history may have given out before this time, in milliseconds since 1970.
    SkipProducerIds(u64),
    /// Adds, changes or removes users.
    AlterUsers(Vec<UserChange>),
    /// Makes a node the group coordinator, in a new epoch.
    Appoint(NodeId),
    /// A command from a coordinator. Refused if a later epoch has begun.
    AsCoordinator(AsCoordinator),
    /// Registers the addresses at which clients reach a node.
    RegisterGateway(Registration),
    /// Proposes a 32-byte secret. The answer is the secret that all nodes share.
    ShareSecret(Bytes),
    /// Adds, changes or removes quotas.
    AlterQuotas(Vec<QuotaChange>),
    /// Replaces the shared secret.
    ReplaceSecret(Bytes),
    /// Changes what topic names refer to.
    AlterNames(Vec<NameChange>),
    /// Adds and removes ACLs.
    AlterAcls(AlterAcls),
    /// A step of a transactional producer.
    Txn(TxnCommand),
    /// Replaces the settings of a group or broker.
    Configure(Configure),
    /// Changes the event log.
    Events(EventCommand),
    /// Raises alerts, or marks them as expected or as over.
    Alerts(AlertCommand),
    /// Changes which gateways lead partitions.
    Leaders(Vec<LeaderChange>),
    /// Changes a private topic, or partners' access to our topics.
    Home(HomeCommand),
    /// Carries one part of a snapshot that is restored from a backup. Needs rules 0.3.
    Restore(RestorePart),
    /// Changes the S3 access keys. Needs rules 0.3.
    AccessKeys(KeyChange),
    /// Changes a partner's budget, or which of its topics we keep. Needs rules 0.4.
    Partners(PartnerChange),
    /// A sink reports what it has yet to write, or has been removed. Needs rules 0.4.
    Sink((SinkId, Option<Unwritten>)),
    /// Erases the organisation's own copies of some batches. Needs rules 0.4, unless the organisation has been removed
    /// from the network.
    EraseOwn(OwnErasure),
    /// A receipt archive reports how far it has come, or has been removed. Needs rules 0.4.
    ReceiptArchive((SinkId, Option<Archived>)),
    /// Changes one of our choices as the reader of a topic, and keeps the others. Needs rules 0.5.
    Choose(Choose),
    /// Makes a user the clerk for these partners, or takes that role away. Needs rules 0.5.
    Clerk((String, Option<BTreeSet<OrgId>>)),
    /// Changes or applies what an invited partner gets when it joins. Needs rules 0.5.
    Terms(TermsCommand),
}
codec_enum!(Command {
    1 => CommitOffsets(it),
    2 => DeleteOffsets(it),
    3 => SaveGroup(it),
    4 => DeleteGroup(it),
    5 => ForgetTopic(it),
    6 => AllocateProducerIds(it),
    7 => AlterUsers(it),
    8 => Appoint(it),
    9 => AsCoordinator(it),
    10 => RegisterGateway(it),
    11 => ShareSecret(it),
    12 => AlterQuotas(it),
    13 => ReplaceSecret(it),
    14 => AlterNames(it),
    15 => AlterAcls(it),
    16 => Txn(it),
    17 => Configure(it),
    18 => Events(it),
    19 => Alerts(it),
    24 => Leaders(it),
    25 => Home(it),
    30 => Restore(it),
    31 => AccessKeys(it),
    40 => Partners(it),
    42 => NoteTopics(it),
    43 => SkipProducerIds(it),
    44 => Sink(it),
    45 => ReceiptArchive(it),
    46 => SaveShareGroup(it),
    50 => EraseOwn(it),
    51 => Choose(it),
    52 => Clerk(it),
    53 => Terms(it),
});

/// A coordinator's command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AsCoordinator {
    /// The epoch in which the coordinator was appointed.
    pub epoch: u64,
    /// An encoded [`Command`] that has no epoch of its own.
    pub command: Bytes,
}
codec_struct!(AsCoordinator { epoch, command });

impl Command {
    /// Returns whether the command may change what a client may read, or at which node. It is false only for the
    /// frequent commands that cannot.
    pub(super) fn may_change_access(&self) -> bool {
        let is_routine = |command: &Command| {
            matches!(
                command,
                Command::CommitOffsets(_)
                    | Command::SaveGroup(_)
                    | Command::SaveShareGroup(_)
                    | Command::Txn(_)
                    | Command::Events(_)
            )
        };
        match self {
            Command::AsCoordinator(it) => !Command::from_bytes(&it.command).is_ok_and(|inner| is_routine(&inner)),
            other => !is_routine(other),
        }
    }
}

/// Offsets that a group commits together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitOffsets {
    /// The name of the group that commits.
    pub group: String,
    /// The offsets. One that exceeds a limit is skipped without affecting the others.
    pub entries: Vec<OffsetCommit>,
}
codec_struct!(CommitOffsets { group, entries });

/// One partition's part of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommit {
    /// The id of the partition's topic.
    pub topic: TopicId,
    /// The partition's index.
    pub partition: u32,
    /// What is committed.
    pub committed: CommittedOffset,
}
codec_struct!(OffsetCommit { topic, partition, committed });

/// A committed offset with what Kafka keeps beside it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset the group will read.
    pub offset: Offset,
    /// The leader epoch of the last record read, -1 if the client did not say.
    pub leader_epoch: i32,
    /// The client's own note, up to [`OFFSET_METADATA_BYTES_MAX`](super::OFFSET_METADATA_BYTES_MAX).
    pub metadata: String,
    /// When it was committed, in milliseconds since 1970, by the coordinator's clock.
    pub time_ms: i64,
}
codec_struct!(CommittedOffset { offset, leader_epoch, metadata, time_ms });

/// Offsets to delete from a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteOffsets {
    /// The name of the group whose offsets are deleted.
    pub group: String,
    /// The topic and partition of each offset to delete.
    pub partitions: Vec<(TopicId, u32)>,
}
codec_struct!(DeleteOffsets { group, partitions });

/// The coordinator's state of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaveGroup {
    /// The name of the group that is saved.
    pub group: String,
    /// The group's state, as the coordinator encodes it.
    pub metadata: Bytes,
}
codec_struct!(SaveGroup { group, metadata });

/// A resource that clients can configure, other than a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Configured {
    /// A group. As in Kafka, it need not exist.
    Group(String),
    /// One of our nodes, or all of them.
    Broker(Option<NodeId>),
    /// Our organisation's own choices for reading a topic, whoever owns it.
    Reading(TopicId),
    /// Such choices about a partner's topic that were made before the topic came. Needs rules 0.5.
    ReadingByName(FullName),
}
codec_enum!(Configured { 1 => Group(it), 2 => Broker(it), 3 => Reading(it), 4 => ReadingByName(it) });

impl From<TopicId> for Configured {
    fn from(topic: TopicId) -> Self {
        Configured::Reading(topic)
    }
}

/// Replaces all settings of a group or broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configure {
    /// The resource whose settings are replaced.
    pub resource: Configured,
    /// Names and values.
    pub settings: Vec<(String, String)>,
}
codec_struct!(Configure { resource, settings });

/// Changes one of our choices as the reader of a topic, provided that it still has the value which the proposer has
/// seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choose {
    /// The topic that the choice is about, by its id or its name.
    pub resource: Configured,
    /// The name of the setting.
    pub name: String,
    /// The value that the setting must have now, or `None` if it must be absent.
    pub expected: Option<String>,
    /// The new value, or `None` to remove the setting.
    pub value: Option<String>,
}
codec_struct!(Choose { resource, name, expected, value });

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// One outcome for each offset, in the order of the commit.
    OffsetsCommitted(Vec<OffsetOutcome>),
    /// How many offsets were deleted.
    OffsetsDeleted(u32),
    /// Whether the group existed before.
    GroupSaved(bool),
    /// Whether there was such a group.
    GroupDeleted(bool),
    /// The ids that now belong to the caller.
    ProducerIds(ProducerIds),
    /// Nothing was changed.
    Refused(Refusal),
    /// One outcome for each change of a user, in the order of the command.
    UsersAltered(Vec<UserOutcome>),
    /// The epoch that has begun.
    Appointed(u64),
    /// Whether the registration changed.
    Registered(bool),
    /// The shared secret.
    Secret(Bytes),
    /// The number of changes, all of which were applied.
    QuotasAltered(u32),
    /// How many names have changed.
    NamesAltered(u32),
    /// How many ACLs were removed.
    AclsAltered(u32),
    /// The producer that now holds the transactional id.
    Txn(ProducerEpoch),
    /// Why the step was refused.
    TxnRefused(TxnError),
    /// Whether the resource had settings before.
    Configured(bool),
    /// False if the command was outdated.
    Events(bool),
    /// The alerts that were started or marked.
    Alerts(Vec<u64>),
    /// For each change of a leader, whether it is in force.
    Leaders(Vec<bool>),
    /// The result of a change to private topics or to partners' access.
    Home(HomeAnswer),
    /// Whether the state is now that of the backup. Otherwise more parts must follow.
    Restored(bool),
    /// What became of a change of access keys.
    AccessKeys(KeyOutcome),
    /// The change about partners is in force.
    Partners,
    /// The report of a sink or a receipt archive is in force.
    Sink,
    /// Whether the erasure was recorded. It is not if it is invalid, or the partition has too many erasures.
    ErasedOwn(bool),
    /// Whether the user was a clerk before.
    Clerk(bool),
    /// How many terms were added or cancelled.
    Terms(u32),
}
codec_enum!(Answer {
    1 => OffsetsCommitted(it),
    2 => OffsetsDeleted(it),
    3 => GroupSaved(it),
    4 => GroupDeleted(it),
    5 => ProducerIds(it),
    6 => Refused(it),
    7 => UsersAltered(it),
    8 => Appointed(it),
    9 => Registered(it),
    10 => Secret(it),
    11 => QuotasAltered(it),
    12 => NamesAltered(it),
    13 => AclsAltered(it),
    14 => Txn(it),
    15 => TxnRefused(it),
    16 => Configured(it),
    18 => Events(it),
    19 => Alerts(it),
    24 => Leaders(it),
    25 => Home(it),
    30 => Restored(it),
    31 => AccessKeys(it),
    40 => Partners,
    44 => Sink,
    50 => ErasedOwn(it),
    52 => Clerk(it),
    53 => Terms(it),
});

/// A contiguous range of producer ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIds {
    /// The lowest id of the range.
    pub first: i64,
    /// The number of ids in the range.
    pub count: u32,
}
codec_struct!(ProducerIds { first, count });

/// The result for one offset of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u8)]
pub enum OffsetOutcome {
    /// It is committed.
    Committed = 1,
    /// The metadata string is too long (Kafka: OFFSET_METADATA_TOO_LARGE).
    MetadataTooLarge = 2,
    /// The organisation has reached its limit of committed offsets.
    TooManyOffsets = 3,
}
codec_enum!(OffsetOutcome as u8);

/// Why a command was refused. It changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr, thiserror::Error)]
#[repr(u8)]
pub enum Refusal {
    /// The bytes are not a command.
    #[error("the command is malformed")]
    Malformed = 1,
    /// The group's name is empty or too long (Kafka: INVALID_GROUP_ID).
    #[error("a group's name is empty or too long")]
    InvalidGroup = 2,
    /// The organisation has reached its limit of groups (Kafka: GROUP_MAX_SIZE_REACHED).
    #[error("the organisation has reached its limit of groups")]
    TooManyGroups = 3,
    /// The group's state exceeds the size limit.
    #[error("the group's state is too large")]
    GroupTooLarge = 4,
    /// Zero or too many ids were requested, or the organisation has run out of them.
    #[error("cannot allocate that many producer ids")]
    NoProducerIds = 5,
    /// More users than one command can change.
    #[error("too many user changes in one command")]
    TooManyChanges = 6,
    /// Another node is now the coordinator (Kafka: NOT_COORDINATOR).
    #[error("another node is now the group coordinator")]
    NotCoordinator = 7,
    /// Too many nodes or listeners, or names that are empty or too long.
    #[error("cannot register a node with these listeners")]
    InvalidRegistration = 8,
    /// A quota has no entity or a zero limit, or a name is empty or too long.
    #[error("a quota needs a user or client id and a positive limit, and its names cannot be empty or too long")]
    InvalidQuota = 9,
    /// The organisation has reached its limit of quotas.
    #[error("the organisation has reached its limit of quotas")]
    TooManyQuotas = 10,
    /// The topic name is invalid.
    #[error("invalid topic name")]
    InvalidName = 11,
    /// The organisation has reached its limit of topic names.
    #[error("the organisation has reached its limit of topic names")]
    TooManyNames = 12,
    /// A rule whose names are empty or too long.
    #[error("a name in an ACL is empty or too long")]
    InvalidAcl = 13,
    /// The organisation has reached its limit of ACLs.
    #[error("the organisation has reached its limit of ACLs")]
    TooManyAcls = 14,
    /// A later change of the share group is stored, or the group was deleted.
    #[error("the share group has changed since")]
    Outdated = 15,
    /// The organisation has reached its limit of committed offsets.
    #[error("the organisation has reached its limit of committed offsets")]
    TooManyOffsets = 16,
    /// The setting does not have the value that a [`Choose`] expects.
    #[error("the choice has changed since")]
    ChoiceChanged = 17,
    /// The organisation has reached its limit of clerks.
    #[error("the organisation has reached its limit of clerks")]
    TooManyClerks = 18,
    /// The organisation has reached its limit of terms.
    #[error("too many grants, budgets, feeds and requests wait for partners to join")]
    TooManyTerms = 19,
    /// The term that a command was to carry out does not wait any more.
    #[error("the term has been cancelled or applied")]
    TermCancelled = 20,
}
codec_enum!(Refusal as u8);
