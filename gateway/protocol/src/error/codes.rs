//! Chooses the error code for each refusal, by API and version.
//!
//! A client's reaction to a code depends on its handler for that API: a code that a producer retries may be fatal to a
//! consumer. A client also knows only the codes that existed when it was released, which its request version indicates,
//! and treats any other code as a server fault. Each refusal therefore has a default code ([`Refusal::kafka`]), and
//! [`Refusal::code_for`] has the exceptions.
//!
//! The rule is that a transient cause gets a code that both the Java client and librdkafka retry, and a permanent cause
//! gets one that both report to the application. The tests record what the two clients do with each code, and check
//! every choice against this rule.

use kafka_protocol::ResponseError as Kafka;

use super::Refusal;
use crate::error::GroupError;
use crate::wire::versions::Api;

/// The version to pass for an API whose codes are the same in every version.
pub const ANY_VERSION: i16 = 0;

/// How a client should react to a refusal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retriability {
    /// The cause is transient, or the client can work around it, so it should retry.
    Retriable,
    /// The cause is permanent, so the client should report it to the application.
    Fatal,
    /// The protocol defines the reaction to this code, or we know no more than the code says.
    Defined,
}

impl Refusal {
    /// Whether a batch is there, but cannot be given to a consumer until an operator acts.
    pub const fn is_of_unreadable_batch(self) -> bool {
        matches!(self, Self::KeyLost | Self::BatchTooLarge)
    }

    /// The numeric code for this refusal in this API and version.
    pub const fn code_for(self, api: Api, version: i16) -> i16 {
        self.kafka_for(api, version).code()
    }

    /// The error for this refusal in this API and version.
    pub const fn kafka_for(self, api: Api, version: i16) -> Kafka {
        let usual = self.kafka();
        match (api, usual) {
            // Clients know KAFKA_STORAGE_ERROR only from the next version on, and Kafka makes the same substitution.
            // This code makes them look up the leader and retry.
            (Api::Produce, Kafka::KafkaStorageError) if version <= 3 => Kafka::NotLeaderOrFollower,
            (Api::Fetch, Kafka::KafkaStorageError) if version <= 5 => Kafka::NotLeaderOrFollower,
            (Api::ListOffsets, Kafka::KafkaStorageError) if version <= 2 => Kafka::NotLeaderOrFollower,
            // KIP-207 brought OFFSET_NOT_AVAILABLE with version 5.
            (Api::ListOffsets, Kafka::OffsetNotAvailable) if version <= 4 => Kafka::LeaderNotAvailable,
            // A Java consumer of Kafka 2.2, which fetches with version 10, would throw an IllegalStateException on
            // OFFSET_NOT_AVAILABLE.
            (Api::Fetch, Kafka::OffsetNotAvailable) if version <= 10 => Kafka::NotLeaderOrFollower,

            // For a code that it does not expect, Java's share consumer before Kafka 4.4 drops the records of other
            // partitions that it has collected in the same poll. It reports this code, and keeps them. Other clients
            // must get the usual code, because franz-go retries this one in silence.
            (Api::ShareFetch, _) if self.is_of_unreadable_batch() => Kafka::CorruptMessage,

            // Kafka substitutes the same code, because not every producer resends a batch after a coordinator's error.
            (
                Api::Produce,
                Kafka::CoordinatorNotAvailable | Kafka::CoordinatorLoadInProgress | Kafka::ConcurrentTransactions,
            ) => Kafka::NotEnoughReplicas,
            // librdkafka's producer gives up after OFFSET_NOT_AVAILABLE, which consumers get. After NOT_ENOUGH_REPLICAS
            // it knows that nothing was appended.
            (Api::Produce, _) if matches!(self, Self::PartnerHeld) => Kafka::NotEnoughReplicas,
            // PRODUCER_FENCED came with KIP-588, and only for the coordinator's own APIs.
            (Api::Produce | Api::TxnOffsetCommit, Kafka::ProducerFenced) => Kafka::InvalidProducerEpoch,
            (Api::InitProducerId, Kafka::ProducerFenced) if version <= 3 => Kafka::InvalidProducerEpoch,
            (Api::AddPartitionsToTxn | Api::AddOffsetsToTxn | Api::EndTxn, Kafka::ProducerFenced) if version <= 1 => {
                Kafka::InvalidProducerEpoch
            }
            // KIP-1319 brought STALE_MEMBER_EPOCH with version 6.
            (Api::TxnOffsetCommit, Kafka::StaleMemberEpoch) if version <= 5 => Kafka::IllegalGeneration,
            (Api::TxnOffsetCommit, Kafka::ConcurrentTransactions) => Kafka::CoordinatorLoadInProgress,

            // Java's producer would look for the coordinator of its transactional id, and throw a NullPointerException
            // if it has no such id.
            (Api::InitProducerId, Kafka::CoordinatorNotAvailable | Kafka::NotCoordinator) => {
                Kafka::CoordinatorLoadInProgress
            }
            // After COORDINATOR_NOT_AVAILABLE, Java's consumers before Kafka 3.9 throw, and librdkafka ignores the
            // partition until the next rebalance.
            (Api::OffsetFetch, Kafka::CoordinatorNotAvailable) => Kafka::CoordinatorLoadInProgress,
            // Kafka substitutes the same code. Java's consumer does not expect COORDINATOR_LOAD_IN_PROGRESS here and
            // throws, whereas REBALANCE_IN_PROGRESS makes it join again.
            (Api::SyncGroup, Kafka::CoordinatorLoadInProgress) => Kafka::RebalanceInProgress,

            // Both clients give up at once after either authorisation code, but Java's client only shows our message
            // with this one.
            (Api::FindCoordinator, _) if matches!(self, Self::TransactionsNotServed) => {
                Kafka::ClusterAuthorizationFailed
            }

            // Kafka also returns this code for a topic that the client may not create. Any other code leaves the client
            // waiting for the topic.
            (Api::Metadata, Kafka::ClusterAuthorizationFailed) => Kafka::TopicAuthorizationFailed,
            // The topic is being created, or will be when the client retries, as with Kafka.
            (Api::Metadata, _) if matches!(self.retriability(), Retriability::Retriable) => Kafka::LeaderNotAvailable,
            _ => usual,
        }
    }

    /// How a client should react to this refusal.
    pub const fn retriability(self) -> Retriability {
        match self {
            // A resent batch may arrive intact.
            Self::CorruptBatch
            | Self::QuorumUnavailable
            | Self::RequestTimedOut
            | Self::StoreUnavailable
            | Self::PayloadDamaged
            | Self::PayloadUnreachable
            | Self::OriginalGone
            | Self::GatewayBehind
            | Self::NotRejoined
            | Self::PartnerHeld
            | Self::NotLeader
            | Self::FencedLeaderEpoch
            | Self::UnknownLeaderEpoch
            | Self::CoordinatorLoading
            | Self::CoordinatorUnavailable
            | Self::TxnEnding
            | Self::UnstableOffset
            | Self::Group(GroupError::Unavailable | GroupError::Gone) => Retriability::Retriable,

            // The name may be wrong, or not known here yet. Java's clients retry, and librdkafka reports it to the
            // application.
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
            | Self::UnknownShareSession
            | Self::ShareSessionEpoch
            | Self::TooManyShareSessions
            | Self::PreferredLeaderAway
            | Self::NotCoordinator
            | Self::OtherBroker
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
                | GroupError::IsShareGroup
                | GroupError::NotEmpty,
            )
            | Self::TopicSubscribed
            | Self::NotAcquired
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
