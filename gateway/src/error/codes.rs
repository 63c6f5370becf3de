//! Which code a refusal gets in which API and version.
//!
//! What a client does after an error code is up to its handler for that API, and handlers differ: a code after which a
//! producer tries again may end a consumer. A client also knows only the codes of its time, of which the version it asks
//! in is a sign, and takes any other for a fault of the server. So a refusal has a usual code ([`Refusal::kafka`]), and
//! [`Refusal::code_for`] has the exceptions.
//!
//! The rule is: a cause that passes gets a code after which the Java client and librdkafka ask again by themselves, one
//! that stays a code after which both tell the application. The tests have what the two do with each code, and hold every
//! choice against the rule.

use kafka_protocol::ResponseError as Kafka;

use super::Refusal;
use crate::groups::group::GroupError;
use crate::wire::versions::Api;

/// For an API in which the choice is the same in every version.
pub const ANY_VERSION: i16 = 0;

/// What becomes of a refusal's cause.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retriability {
    /// It passes, or the client finds its way around it: it is to ask again.
    Retriable,
    /// It stays: the client is to give up and tell the application.
    Fatal,
    /// The code itself says what to do next, as the protocol defines it, or nobody knows more than it says.
    Defined,
}

impl Refusal {
    /// The code for this refusal in an answer of this API and version.
    pub const fn code_for(self, api: Api, version: i16) -> i16 {
        self.kafka_for(api, version).code()
    }

    /// The error for this refusal in an answer of this API and version.
    pub const fn kafka_for(self, api: Api, version: i16) -> Kafka {
        let usual = self.kafka();
        match (api, usual) {
            // Clients need to know KAFKA_STORAGE_ERROR only from the next version on, and Kafka does the same. This code
            // makes them look for the leader and ask again.
            (Api::Produce, Kafka::KafkaStorageError) if version <= 3 => Kafka::NotLeaderOrFollower,
            (Api::Fetch, Kafka::KafkaStorageError) if version <= 5 => Kafka::NotLeaderOrFollower,
            (Api::ListOffsets, Kafka::KafkaStorageError) if version <= 2 => Kafka::NotLeaderOrFollower,
            // KIP-207 brought OFFSET_NOT_AVAILABLE with version 5.
            (Api::ListOffsets, Kafka::OffsetNotAvailable) if version <= 4 => Kafka::LeaderNotAvailable,
            // A Java consumer of Kafka 2.2, which fetches with version 10, throws an IllegalStateException.
            (Api::Fetch, Kafka::OffsetNotAvailable) if version <= 10 => Kafka::NotLeaderOrFollower,

            // As in Kafka: not every producer sends a batch again after an error of the coordinator.
            (
                Api::Produce,
                Kafka::CoordinatorNotAvailable | Kafka::CoordinatorLoadInProgress | Kafka::ConcurrentTransactions,
            ) => Kafka::NotEnoughReplicas,
            // librdkafka's producer gives up after the code that consumers get. After this one it knows that nothing was appended.
            (Api::Produce, _) if matches!(self, Self::PartnerHeld) => Kafka::NotEnoughReplicas,
            // PRODUCER_FENCED came with KIP-588, and only for the coordinator's own APIs.
            (Api::Produce | Api::TxnOffsetCommit, Kafka::ProducerFenced) => Kafka::InvalidProducerEpoch,
            (Api::InitProducerId, Kafka::ProducerFenced) if version <= 3 => Kafka::InvalidProducerEpoch,
            (Api::AddPartitionsToTxn | Api::AddOffsetsToTxn | Api::EndTxn, Kafka::ProducerFenced) if version <= 1 => {
                Kafka::InvalidProducerEpoch
            }
            (Api::TxnOffsetCommit, Kafka::StaleMemberEpoch) => Kafka::IllegalGeneration,
            (Api::TxnOffsetCommit, Kafka::ConcurrentTransactions) => Kafka::CoordinatorLoadInProgress,

            // Java's producer would look for the coordinator of its transactional id, and has none: a NullPointerException.
            (Api::InitProducerId, Kafka::CoordinatorNotAvailable | Kafka::NotCoordinator) => {
                Kafka::CoordinatorLoadInProgress
            }
            // Java's consumers throw before Kafka 3.9, and librdkafka leaves the partition alone until the next rebalance.
            (Api::OffsetFetch, Kafka::CoordinatorNotAvailable) => Kafka::CoordinatorLoadInProgress,
            // As in Kafka: Java's consumer expects no such error here and throws. This one makes it join again.
            (Api::SyncGroup, Kafka::CoordinatorLoadInProgress) => Kafka::RebalanceInProgress,

            // Both clients give up at once after either code, but Java's shows our message only with this one.
            (Api::FindCoordinator, _) if matches!(self, Self::TransactionsNotServed) => {
                Kafka::ClusterAuthorizationFailed
            }

            // As in Kafka, for a topic that the client may not create. Any other code leaves it waiting for the topic.
            (Api::Metadata, Kafka::ClusterAuthorizationFailed) => Kafka::TopicAuthorizationFailed,
            // A topic that is being created, or will be when the client asks again, as it does with Kafka.
            (Api::Metadata, _) if matches!(self.retriability(), Retriability::Retriable) => Kafka::LeaderNotAvailable,
            _ => usual,
        }
    }

    /// What becomes of the cause.
    pub const fn retriability(self) -> Retriability {
        match self {
            // Sent again, the batch may arrive whole.
            Self::CorruptBatch
            | Self::QuorumUnavailable
            | Self::RequestTimedOut
            | Self::StoreUnavailable
            | Self::PayloadDamaged
            | Self::PayloadUnreachable
            | Self::GatewayBehind
            | Self::PartnerHeld
            | Self::NotLeader
            | Self::FencedLeaderEpoch
            | Self::UnknownLeaderEpoch
            | Self::CoordinatorLoading
            | Self::CoordinatorUnavailable
            | Self::TxnEnding
            | Self::UnstableOffset
            | Self::Group(GroupError::Unavailable | GroupError::Gone) => Retriability::Retriable,

            // The name may be wrong, or not known here yet: Java's clients ask again, librdkafka tells the application.
            Self::UnknownTopicOrPartition
            | Self::UnknownTopicId
            | Self::OutOfOrderSequence
            | Self::DuplicateSequence
            | Self::InvalidProducerEpoch
            | Self::UnknownProducerId
            | Self::OffsetOutOfRange
            | Self::FetchSessionUnknown
            | Self::OtherProducerId
            | Self::NotAttempted
            | Self::FetchSessionEpoch
            | Self::PreferredLeaderAway
            | Self::NotCoordinator
            | Self::Group(
                GroupError::UnknownMember
                | GroupError::IllegalGeneration
                | GroupError::RebalanceInProgress
                | GroupError::MemberIdRequired
                | GroupError::FencedEpoch
                | GroupError::StaleEpoch
                | GroupError::NotCoordinator,
            )
            | Self::Internal => Retriability::Defined,

            Self::InvalidTopic
            | Self::TopicExists
            | Self::KeyLost
            | Self::InvalidPartitions
            | Self::InvalidReplicationFactor
            | Self::InvalidReplicaAssignment
            | Self::NoReassignmentInProgress
            | Self::InvalidConfig
            | Self::InvalidRequest
            | Self::UnsupportedVersion
            | Self::TopicDenied
            | Self::GroupDenied
            | Self::AclsNotServed
            | Self::ClusterDenied
            | Self::ContractRejected
            | Self::OnlyCompacted
            | Self::InvalidRecord
            | Self::InvalidTimestamp
            | Self::UnsupportedCompression
            | Self::BatchTooLarge
            | Self::InvalidRequiredAcks
            | Self::ProducerFenced
            | Self::InvalidGroupId
            | Self::UnknownGroup
            | Self::Group(
                GroupError::FencedInstance
                | GroupError::InconsistentProtocol
                | GroupError::Full
                | GroupError::InvalidSessionTimeout
                | GroupError::TooLarge
                | GroupError::UnreleasedInstance
                | GroupError::NotEmpty,
            )
            | Self::TopicSubscribed
            | Self::OffsetMetadataTooLarge
            | Self::TransactionsNotServed
            | Self::TxnIdDenied
            | Self::UnknownTxnId
            | Self::InvalidTxnState
            | Self::InvalidTxnTimeout
            | Self::InvalidPattern
            | Self::UnknownAssignor
            | Self::UnknownLogDir
            | Self::FeatureLevel
            | Self::TokensDisabled
            | Self::ElectionNotNeeded
            | Self::MismatchedEndpointType
            | Self::UnsupportedEndpointType
            | Self::AuthenticationFailed
            | Self::UnsupportedMechanism
            | Self::IllegalSaslState
            | Self::UnknownCredential
            | Self::DuplicateUser
            | Self::UnacceptableCredential
            | Self::LimitReached => Retriability::Fatal,
        }
    }
}
