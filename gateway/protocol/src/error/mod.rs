//! Lists the reasons for which the gateway refuses a request, and the default Kafka code for each.
//!
//! Other modules have their own error types, and convert them to a [`Refusal`] when they respond. Only this module
//! knows Kafka's codes. A code determines what a client does next, so wherever our choice differs from Kafka's, its
//! comment says what clients do. [`codes`] has the exceptions for particular APIs and versions.

#[cfg(test)]
mod clients;
pub mod codes;
mod group;

pub use group::GroupError;

use kafka_protocol::ResponseError;
use waybill_ledger::organisation::TxnError;

use crate::batch::BatchError;
use group::of_group;

/// Why a client's request is refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Refusal {
    /// The topic or the partition does not exist, or is not yet known at this node.
    UnknownTopicOrPartition,
    /// The topic id does not exist.
    UnknownTopicId,
    /// The topic name is empty, too long or has characters that Kafka does not allow.
    InvalidTopic,
    /// The topic to be created exists.
    TopicExists,
    /// The number of partitions is not one the network can place.
    InvalidPartitions,
    /// The replication factor is not -1, 1 or of the form 3f+1.
    InvalidReplicationFactor,
    /// The client's choice of replicas is not valid.
    InvalidReplicaAssignment,
    /// There is no reassignment to cancel.
    NoReassignmentInProgress,
    /// A configuration key or value that is not known.
    InvalidConfig,
    /// A well-formed request that contradicts itself.
    InvalidRequest,
    /// The version of this request is advertised for old clients' sake and not served.
    UnsupportedVersion,

    /// The organisation may not read, write or see this topic.
    TopicDenied,
    /// The client may not use this group.
    GroupDenied,
    /// The client may not administer the network.
    ClusterDenied,
    /// The topic's owner has placed a hold on the organisation. Clients try again until it is released or revoked.
    PartnerHeld,
    /// The topic's contract or a built-in check of the ledger rejects the batch. The producer is not to retry it.
    ContractRejected,

    /// The topic's policy is to compact: no records can be deleted from it.
    OnlyCompacted,

    /// The batch was changed between producer and gateway. Producers send it again.
    CorruptBatch,
    /// The batch breaks one of Kafka's rules, so resending it is pointless.
    InvalidRecord,
    /// The batch claims a time that only brokers may set, or one out of bounds.
    InvalidTimestamp,
    /// The batch is compressed in a way that does not exist.
    UnsupportedCompression,
    /// The batch is larger than the topic's `max.message.bytes`.
    BatchTooLarge,
    /// `acks` is none of -1, 0, 1.
    InvalidRequiredAcks,
    /// The sequence number is not the one after the producer's last.
    OutOfOrderSequence,
    /// The batch is older than the duplicates that are remembered.
    DuplicateSequence,
    /// A newer instance of the producer has taken over (idempotent producers).
    InvalidProducerEpoch,
    /// A newer instance of the producer has taken over (transactional producers).
    ProducerFenced,
    /// The producer id is unknown, and its sequence does not start at zero.
    UnknownProducerId,

    /// The batch was not submitted, and is safe to send again. Too few replicas answer, too few nodes can take a copy,
    /// or the gateway could not queue the batch in time.
    QuorumUnavailable,
    /// The batch was submitted, but its outcome is not known in time. An idempotent producer can safely resend it.
    RequestTimedOut,
    /// The organisation's own store cannot write or read.
    StoreUnavailable,
    /// The stored bytes do not match their commitment, and are never served. Consumers retry, since the sender may
    /// repair or mirror them. CORRUPT_MESSAGE would stop a Java consumer permanently.
    PayloadDamaged,
    /// No node has the key of a sealed batch. Clients would silently retry a storage error, and the topic would look
    /// empty.
    KeyLost,
    /// The sending organisation's connector does not answer. Consumers try again.
    PayloadUnreachable,
    /// A chunk was sent in place, and its original has changed or gone. Consumers never ask for chunks.
    OriginalGone,
    /// This gateway's node has not executed as far as the requested offset. This is never reported as out of range,
    /// which would make consumers reset their position.
    GatewayBehind,
    /// The node was restored while the core was off, and serves no shared topic until it has rejoined.
    NotRejoined,
    /// The offset is below the first or beyond the last one.
    OffsetOutOfRange,
    /// This node is no longer a gateway for the partition.
    NotLeader,
    /// The client knows an older configuration of the partition.
    FencedLeaderEpoch,
    /// The client knows a newer configuration of the partition than this node.
    UnknownLeaderEpoch,
    /// The connection has no such fetch session: the client begins a new one.
    FetchSessionUnknown,

    /// The coordinator is being loaded after a restart.
    CoordinatorLoading,
    /// The organisation's ledger has no leader at present.
    CoordinatorUnavailable,
    /// Another node of the organisation coordinates this group.
    NotCoordinator,
    /// The group id is empty or not text.
    InvalidGroupId,
    /// The group does not exist.
    UnknownGroup,
    /// An error from a consumer group's state machine.
    Group(GroupError),
    /// Members of the group subscribe to the topic: its positions are in use.
    TopicSubscribed,
    /// The offset's metadata string is too long.
    OffsetMetadataTooLarge,
    /// The member of a share group has no lock on a record that it acknowledges.
    NotAcquired,
    /// The gateway has no such share session: the client begins a new one.
    UnknownShareSession,
    /// The request is not the next one of its share session.
    ShareSessionEpoch,
    /// The gateway has reached its limit of share sessions.
    TooManyShareSessions,

    /// The client may not use this transactional id.
    TxnIdDenied,
    /// No producer has used this transactional id.
    UnknownTxnId,
    /// The transactional id has another producer id, or has expired.
    OtherProducerId,
    /// The request does not fit the state of the transaction.
    InvalidTxnState,
    /// The time-out is beyond `transaction.max.timeout.ms`.
    InvalidTxnTimeout,
    /// The producer's last transaction is still being ended.
    TxnEnding,
    /// A transaction may still change the committed offset.
    UnstableOffset,
    /// Not attempted, because another part of the request was refused.
    NotAttempted,
    /// A regular expression does not compile.
    InvalidPattern,
    /// The assignor is neither `uniform` nor `range`.
    UnknownAssignor,
    /// The fetch is not the next one of its session.
    FetchSessionEpoch,
    /// The directory is not this node's.
    UnknownLogDir,
    /// The partition has the leader that an election would give it.
    ElectionNotNeeded,
    /// The partition's preferred leader does not serve clients now.
    PreferredLeaderAway,
    /// The client meant to connect to another cluster or broker, so its metadata is out of date (KIP-1242).
    OtherBroker,
    /// A feature cannot have this level.
    FeatureLevel,
    /// Delegation tokens are not supported, as in a Kafka cluster without a key for them.
    TokensDisabled,

    /// The network does not follow rules 0.2 yet. librdkafka retries forever after any code except a few about
    /// authorisation. [`codes`] has the one that carries a message.
    TransactionsNotServed,
    /// ACLs for users and partners cannot be changed yet.
    AclsNotServed,
    /// Controllers were asked for, and this is a broker.
    MismatchedEndpointType,
    /// An endpoint that does not exist was asked for.
    UnsupportedEndpointType,

    /// The user name, password or proof is wrong.
    AuthenticationFailed,
    /// A mechanism that is not offered.
    UnsupportedMechanism,
    /// A step of SASL where none is expected.
    IllegalSaslState,
    /// The user has no such credential.
    UnknownCredential,
    /// The user is named twice in one request.
    DuplicateUser,
    /// The credential breaks a limit.
    UnacceptableCredential,

    /// The organisation has reached a limit, and must delete something first.
    LimitReached,
    /// A fault of this node, logged where it was found.
    Internal,
}

/// A refusal, with an optional readable reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Determines Kafka's error code.
    pub refusal: Refusal,
    /// The error message.
    pub reason: Option<String>,
}

impl Failure {
    /// A refusal with its reason in words.
    pub fn new(refusal: Refusal, reason: impl ToString) -> Self {
        Failure { refusal, reason: Some(reason.to_string()) }
    }

    /// The refusal and a message, for responses that always carry one.
    pub fn into_parts(self) -> (Refusal, String) {
        (self.refusal, self.reason.unwrap_or_default())
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Failure { refusal, reason: None }
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        failure.refusal
    }
}

impl Refusal {
    /// The default Kafka error for this refusal.
    pub const fn kafka(self) -> ResponseError {
        use ResponseError as Kafka;
        match self {
            Self::UnknownTopicOrPartition => Kafka::UnknownTopicOrPartition,
            Self::UnknownTopicId => Kafka::UnknownTopicId,
            Self::InvalidTopic => Kafka::InvalidTopicException,
            Self::TopicExists => Kafka::TopicAlreadyExists,
            Self::InvalidPartitions => Kafka::InvalidPartitions,
            Self::InvalidReplicationFactor => Kafka::InvalidReplicationFactor,
            Self::InvalidReplicaAssignment => Kafka::InvalidReplicaAssignment,
            Self::NoReassignmentInProgress => Kafka::NoReassignmentInProgress,
            Self::InvalidConfig => Kafka::InvalidConfig,
            Self::InvalidRequest => Kafka::InvalidRequest,
            Self::UnsupportedVersion => Kafka::UnsupportedVersion,

            Self::TopicDenied => Kafka::TopicAuthorizationFailed,
            Self::GroupDenied => Kafka::GroupAuthorizationFailed,
            Self::ClusterDenied => Kafka::ClusterAuthorizationFailed,
            Self::ContractRejected | Self::OnlyCompacted => Kafka::PolicyViolation,

            Self::CorruptBatch => Kafka::CorruptMessage,
            Self::InvalidRecord => Kafka::InvalidRecord,
            Self::InvalidTimestamp => Kafka::InvalidTimestamp,
            Self::UnsupportedCompression => Kafka::UnsupportedCompressionType,
            Self::BatchTooLarge => Kafka::MessageTooLarge,
            Self::InvalidRequiredAcks => Kafka::InvalidRequiredAcks,
            Self::OutOfOrderSequence => Kafka::OutOfOrderSequenceNumber,
            Self::DuplicateSequence => Kafka::DuplicateSequenceNumber,
            Self::InvalidProducerEpoch => Kafka::InvalidProducerEpoch,
            Self::ProducerFenced => Kafka::ProducerFenced,
            Self::UnknownProducerId => Kafka::UnknownProducerId,

            Self::QuorumUnavailable => Kafka::NotEnoughReplicas,
            Self::RequestTimedOut => Kafka::RequestTimedOut,
            Self::StoreUnavailable | Self::PayloadDamaged | Self::PayloadUnreachable | Self::OriginalGone => {
                Kafka::KafkaStorageError
            }
            Self::KeyLost => Kafka::ResourceNotFound,
            Self::GatewayBehind | Self::NotRejoined | Self::PartnerHeld => Kafka::OffsetNotAvailable,
            Self::OffsetOutOfRange => Kafka::OffsetOutOfRange,
            Self::NotLeader => Kafka::NotLeaderOrFollower,
            Self::FencedLeaderEpoch => Kafka::FencedLeaderEpoch,
            Self::UnknownLeaderEpoch => Kafka::UnknownLeaderEpoch,
            Self::FetchSessionUnknown => Kafka::FetchSessionIdNotFound,

            Self::CoordinatorLoading => Kafka::CoordinatorLoadInProgress,
            Self::CoordinatorUnavailable => Kafka::CoordinatorNotAvailable,
            Self::NotCoordinator => Kafka::NotCoordinator,
            Self::InvalidGroupId => Kafka::InvalidGroupId,
            Self::UnknownGroup => Kafka::GroupIdNotFound,
            Self::Group(error) => of_group(error),
            Self::TopicSubscribed => Kafka::GroupSubscribedToTopic,
            Self::OffsetMetadataTooLarge => Kafka::OffsetMetadataTooLarge,
            Self::NotAcquired => Kafka::InvalidRecordState,
            Self::UnknownShareSession => Kafka::ShareSessionNotFound,
            Self::ShareSessionEpoch => Kafka::InvalidShareSessionEpoch,
            Self::TooManyShareSessions => Kafka::ShareSessionLimitReached,

            Self::TxnIdDenied => Kafka::TransactionalIdAuthorizationFailed,
            Self::UnknownTxnId => Kafka::TransactionalIdNotFound,
            Self::OtherProducerId => Kafka::InvalidProducerIdMapping,
            Self::InvalidTxnState => Kafka::InvalidTxnState,
            Self::InvalidTxnTimeout => Kafka::InvalidTransactionTimeout,
            Self::TxnEnding => Kafka::ConcurrentTransactions,
            Self::UnstableOffset => Kafka::UnstableOffsetCommit,
            Self::NotAttempted => Kafka::OperationNotAttempted,
            Self::InvalidPattern => Kafka::InvalidRegularExpression,
            Self::UnknownAssignor => Kafka::UnsupportedAssignor,
            Self::FetchSessionEpoch => Kafka::InvalidFetchSessionEpoch,
            Self::UnknownLogDir => Kafka::LogDirNotFound,
            Self::ElectionNotNeeded => Kafka::ElectionNotNeeded,
            Self::PreferredLeaderAway => Kafka::PreferredLeaderNotAvailable,
            Self::OtherBroker => Kafka::RebootstrapRequired,
            Self::FeatureLevel => Kafka::InvalidUpdateVersion,
            Self::TokensDisabled => Kafka::DelegationTokenAuthDisabled,

            Self::TransactionsNotServed => Kafka::TransactionalIdAuthorizationFailed,
            Self::AclsNotServed => Kafka::SecurityDisabled,
            Self::MismatchedEndpointType => Kafka::MismatchedEndpointType,
            Self::UnsupportedEndpointType => Kafka::UnsupportedEndpointType,

            Self::AuthenticationFailed => Kafka::SaslAuthenticationFailed,
            Self::UnsupportedMechanism => Kafka::UnsupportedSaslMechanism,
            Self::IllegalSaslState => Kafka::IllegalSaslState,
            Self::UnknownCredential => Kafka::ResourceNotFound,
            Self::DuplicateUser => Kafka::DuplicateResource,
            Self::UnacceptableCredential => Kafka::UnacceptableCredential,

            Self::LimitReached => Kafka::PolicyViolation,
            Self::Internal => Kafka::UnknownServerError,
        }
    }

    /// The default numeric code, for APIs where [`Refusal::code_for`] makes no exception.
    pub const fn code(self) -> i16 {
        self.kafka().code()
    }
}

impl From<GroupError> for Refusal {
    fn from(error: GroupError) -> Self {
        Self::Group(error)
    }
}

impl From<TxnError> for Refusal {
    fn from(error: TxnError) -> Self {
        match error {
            TxnError::UnknownProducer => Self::OtherProducerId,
            TxnError::Fenced => Self::ProducerFenced,
            TxnError::Prepared => Self::TxnEnding,
            TxnError::InvalidState => Self::InvalidTxnState,
            TxnError::Full => Self::LimitReached,
        }
    }
}

impl From<BatchError> for Refusal {
    fn from(error: BatchError) -> Self {
        match error {
            BatchError::Checksum { .. } | BatchError::Truncated | BatchError::Length(_) => Self::CorruptBatch,
            BatchError::Codec(_) => Self::UnsupportedCompression,
            BatchError::Empty
            | BatchError::Several
            | BatchError::Magic(_)
            | BatchError::Count { .. }
            | BatchError::Control
            | BatchError::Sequence { .. } => Self::InvalidRecord,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_those_of_the_protocol() {
        assert_eq!(Refusal::UnsupportedVersion.code(), 35);
        assert_eq!(Refusal::PayloadDamaged.code(), 56);
        assert_eq!(Refusal::GatewayBehind.code(), 78);
        assert_eq!(Refusal::from(BatchError::Magic(1)).code(), 87);
        assert_eq!(Refusal::from(BatchError::Truncated).code(), 2);
        assert_eq!(Refusal::from(GroupError::MemberIdRequired).code(), 79);
        assert_eq!(Refusal::from(GroupError::UnknownMember).code(), 25);
    }
}
