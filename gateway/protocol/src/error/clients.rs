//! Records what the Java client and librdkafka do with each error code that the gateway returns, and tests that this
//! suits the refusal's cause.
//!
//! The Java behaviour is taken from Kafka 4's `clients`, and from earlier versions where they knew fewer codes.
//! librdkafka's behaviour is taken from 2.x. "Asks again" means a retry, including any lookup of the leader or
//! coordinator. A client that does not retry reports to the application, by an exception, an error event or a failed
//! delivery.

use super::codes::{ANY_VERSION, Retriability};
use super::*;
use crate::wire::versions::{Api, TABLE};
use ResponseError as Kafka;

/// The codes after which a client retries automatically.
enum AsksAgain {
    After(&'static [Kafka]),
    AfterAllBut(&'static [Kafka]),
}
use AsksAgain::{After, AfterAllBut};

/// An API's refusals, and how clients handle them.
struct Handler {
    api: Api,
    refusals: &'static [Refusal],
    java: AsksAgain,
    librdkafka: AsksAgain,
}

/// Codes whose exception is a `RetriableException`. Some of them are an `InvalidMetadataException`, too: Java's
/// producer then asks for metadata.
const RETRIABLE: &[Kafka] = &[
    Kafka::CorruptMessage,
    Kafka::UnknownTopicOrPartition,
    Kafka::LeaderNotAvailable,
    Kafka::NotLeaderOrFollower,
    Kafka::RequestTimedOut,
    Kafka::CoordinatorLoadInProgress,
    Kafka::CoordinatorNotAvailable,
    Kafka::NotCoordinator,
    Kafka::NotEnoughReplicas,
    Kafka::KafkaStorageError,
    Kafka::FetchSessionIdNotFound,
    Kafka::FencedLeaderEpoch,
    Kafka::UnknownLeaderEpoch,
    Kafka::OffsetNotAvailable,
    Kafka::ThrottlingQuotaExceeded,
    Kafka::UnknownTopicId,
];

/// Java's `ConsumerCoordinator` and `AbstractCoordinator` look for the coordinator after these.
const COORDINATOR: &[Kafka] = &[Kafka::CoordinatorNotAvailable, Kafka::NotCoordinator];

const HANDLERS: &[Handler] = &[
    Handler {
        api: Api::Produce,
        refusals: &[
            Refusal::NotLeader,
            Refusal::TopicDenied,
            Refusal::PartnerHeld,
            Refusal::ContractRejected,
            Refusal::CorruptBatch,
            Refusal::InvalidRecord,
            Refusal::InvalidTimestamp,
            Refusal::UnsupportedCompression,
            Refusal::BatchTooLarge,
            Refusal::InvalidRequest,
            Refusal::InvalidRequiredAcks,
            Refusal::TxnIdDenied,
            Refusal::InvalidTxnState,
            Refusal::CoordinatorLoading,
            Refusal::CoordinatorUnavailable,
            Refusal::UnsupportedVersion,
            Refusal::QuorumUnavailable,
            Refusal::RequestTimedOut,
            Refusal::StoreUnavailable,
        ],
        java: After(RETRIABLE),
        librdkafka: After(&[
            Kafka::CorruptMessage,
            Kafka::UnknownTopicOrPartition,
            Kafka::LeaderNotAvailable,
            Kafka::NotLeaderOrFollower,
            Kafka::RequestTimedOut,
            Kafka::NotEnoughReplicas,
            Kafka::KafkaStorageError,
        ]),
    },
    Handler {
        api: Api::Fetch,
        refusals: &[
            Refusal::NotLeader,
            Refusal::TopicDenied,
            Refusal::FencedLeaderEpoch,
            Refusal::UnknownLeaderEpoch,
            Refusal::GatewayBehind,
            Refusal::NotRejoined,
            Refusal::PartnerHeld,
            Refusal::StoreUnavailable,
            Refusal::PayloadDamaged,
            Refusal::KeyLost,
            Refusal::BatchTooLarge,
            Refusal::UnsupportedCompression,
        ],
        java: After(&[
            Kafka::UnknownServerError,
            Kafka::UnknownTopicOrPartition,
            Kafka::NotLeaderOrFollower,
            Kafka::KafkaStorageError,
            Kafka::FencedLeaderEpoch,
            Kafka::UnknownLeaderEpoch,
            Kafka::OffsetNotAvailable,
        ]),
        librdkafka: After(&[
            Kafka::UnknownTopicOrPartition,
            Kafka::LeaderNotAvailable,
            Kafka::NotLeaderOrFollower,
            Kafka::KafkaStorageError,
            Kafka::FencedLeaderEpoch,
            Kafka::UnknownLeaderEpoch,
            Kafka::OffsetNotAvailable,
        ]),
    },
    Handler {
        api: Api::ListOffsets,
        refusals: &[
            Refusal::NotLeader,
            Refusal::TopicDenied,
            Refusal::FencedLeaderEpoch,
            Refusal::UnknownLeaderEpoch,
            Refusal::StoreUnavailable,
            Refusal::PayloadDamaged,
            Refusal::PayloadUnreachable,
            Refusal::NotRejoined,
            Refusal::PartnerHeld,
        ],
        java: AfterAllBut(&[Kafka::TopicAuthorizationFailed]),
        librdkafka: After(&[
            Kafka::LeaderNotAvailable,
            Kafka::NotLeaderOrFollower,
            Kafka::RequestTimedOut,
            Kafka::KafkaStorageError,
            Kafka::FencedLeaderEpoch,
            Kafka::UnknownLeaderEpoch,
            Kafka::OffsetNotAvailable,
        ]),
    },
    Handler {
        api: Api::OffsetForLeaderEpoch,
        refusals: &[Refusal::NotLeader, Refusal::TopicDenied, Refusal::FencedLeaderEpoch, Refusal::UnknownLeaderEpoch],
        java: AfterAllBut(&[Kafka::TopicAuthorizationFailed]),
        librdkafka: After(&[Kafka::NotLeaderOrFollower, Kafka::FencedLeaderEpoch, Kafka::UnknownLeaderEpoch]),
    },
    Handler {
        api: Api::Metadata,
        refusals: &[
            Refusal::InvalidTopic,
            Refusal::TopicDenied,
            Refusal::ClusterDenied,
            Refusal::NotLeader,
            Refusal::QuorumUnavailable,
            Refusal::RequestTimedOut,
        ],
        java: AfterAllBut(&[Kafka::InvalidTopicException, Kafka::TopicAuthorizationFailed]),
        librdkafka: AfterAllBut(&[
            Kafka::InvalidTopicException,
            Kafka::UnknownTopicOrPartition,
            Kafka::UnknownTopicId,
            Kafka::TopicAuthorizationFailed,
        ]),
    },
    Handler {
        // For groups, both clients retry after any other code. The codes below are fatal to a transactional producer.
        api: Api::FindCoordinator,
        refusals: &[Refusal::CoordinatorUnavailable, Refusal::TransactionsNotServed],
        java: After(RETRIABLE),
        librdkafka: AfterAllBut(&[Kafka::TransactionalIdAuthorizationFailed, Kafka::ClusterAuthorizationFailed]),
    },
    Handler {
        api: Api::InitProducerId,
        refusals: &[Refusal::CoordinatorUnavailable, Refusal::TransactionsNotServed],
        // After a `COORDINATOR` code, Java's producer looks up the coordinator of its transactional id, which an
        // idempotent producer lacks.
        java: After(&[Kafka::CoordinatorLoadInProgress, Kafka::RequestTimedOut, Kafka::NotEnoughReplicas]),
        librdkafka: AfterAllBut(&[
            Kafka::InvalidTransactionTimeout,
            Kafka::TransactionalIdAuthorizationFailed,
            Kafka::ClusterAuthorizationFailed,
            Kafka::InvalidProducerEpoch,
            Kafka::ProducerFenced,
        ]),
    },
    Handler {
        api: Api::JoinGroup,
        refusals: &[
            Refusal::CoordinatorLoading,
            Refusal::CoordinatorUnavailable,
            Refusal::InvalidGroupId,
            Refusal::Group(GroupError::Unavailable),
            Refusal::Group(GroupError::Gone),
            Refusal::Group(GroupError::FencedInstance),
            Refusal::Group(GroupError::InconsistentProtocol),
            Refusal::Group(GroupError::InvalidSessionTimeout),
            Refusal::Group(GroupError::Full),
            Refusal::Group(GroupError::TooLarge),
        ],
        java: After(&[
            Kafka::CoordinatorLoadInProgress,
            Kafka::CoordinatorNotAvailable,
            Kafka::NotCoordinator,
            Kafka::UnknownMemberId,
            Kafka::MemberIdRequired,
            Kafka::RebalanceInProgress,
        ]),
        librdkafka: After(&[
            Kafka::CoordinatorLoadInProgress,
            Kafka::CoordinatorNotAvailable,
            Kafka::NotCoordinator,
            Kafka::UnknownMemberId,
            Kafka::MemberIdRequired,
            Kafka::IllegalGeneration,
        ]),
    },
    Handler {
        api: Api::SyncGroup,
        refusals: &[
            Refusal::CoordinatorLoading,
            Refusal::CoordinatorUnavailable,
            Refusal::Group(GroupError::Unavailable),
            Refusal::Group(GroupError::Gone),
            Refusal::Group(GroupError::FencedInstance),
        ],
        java: After(&[
            Kafka::CoordinatorNotAvailable,
            Kafka::NotCoordinator,
            Kafka::UnknownMemberId,
            Kafka::IllegalGeneration,
            Kafka::RebalanceInProgress,
        ]),
        // librdkafka joins the group again after any other error.
        librdkafka: AfterAllBut(&[Kafka::FencedInstanceId]),
    },
    Handler {
        // Loading groups is not an error here.
        api: Api::Heartbeat,
        refusals: &[Refusal::CoordinatorUnavailable, Refusal::Group(GroupError::Unavailable)],
        java: After(COORDINATOR),
        librdkafka: After(COORDINATOR),
    },
    Handler {
        api: Api::OffsetCommit,
        refusals: &[
            Refusal::CoordinatorLoading,
            Refusal::CoordinatorUnavailable,
            Refusal::TopicDenied,
            Refusal::OffsetMetadataTooLarge,
            Refusal::InvalidRequest,
            Refusal::InvalidGroupId,
        ],
        java: After(&[
            Kafka::UnknownTopicOrPartition,
            Kafka::RequestTimedOut,
            Kafka::CoordinatorLoadInProgress,
            Kafka::CoordinatorNotAvailable,
            Kafka::NotCoordinator,
        ]),
        librdkafka: After(&[Kafka::CoordinatorLoadInProgress, Kafka::CoordinatorNotAvailable, Kafka::NotCoordinator]),
    },
    Handler {
        api: Api::OffsetFetch,
        refusals: &[Refusal::CoordinatorLoading, Refusal::CoordinatorUnavailable],
        java: After(&[Kafka::CoordinatorLoadInProgress, Kafka::NotCoordinator]),
        // After a `COORDINATOR` code, librdkafka looks for the coordinator, but does not ask it for the offsets.
        librdkafka: After(&[Kafka::CoordinatorLoadInProgress]),
    },
];

/// Codes newer than the oldest version served, each with the first version whose clients are sure to know it. Older
/// clients see UNKNOWN_SERVER_ERROR.
const SINCE: &[(Api, Kafka, i16)] = &[
    (Api::Produce, Kafka::KafkaStorageError, 4),
    (Api::Fetch, Kafka::KafkaStorageError, 6),
    (Api::Fetch, Kafka::OffsetNotAvailable, 11),
    (Api::ListOffsets, Kafka::KafkaStorageError, 3),
    (Api::ListOffsets, Kafka::OffsetNotAvailable, 5),
];

impl AsksAgain {
    fn after(&self, code: Kafka) -> bool {
        match self {
            After(codes) => codes.contains(&code),
            AfterAllBut(codes) => !codes.contains(&code),
        }
    }
}

fn versions(api: Api) -> std::ops::RangeInclusive<i16> {
    let row = TABLE.iter().find(|row| row.api == api).expect("a served API");
    row.min..=row.max
}

#[test]
fn clients_ask_again_exactly_when_the_cause_passes() {
    for Handler { api, refusals, java, librdkafka } in HANDLERS {
        for (refusal, version) in
            refusals.iter().flat_map(|refusal| versions(*api).map(move |version| (refusal, version)))
        {
            let code = refusal.kafka_for(*api, version);
            let passes = match refusal.retriability() {
                Retriability::Retriable => true,
                Retriability::Fatal => false,
                Retriability::Defined => panic!("{refusal:?} has no rule to be held against"),
            };
            let known = |(of, late, since): &(Api, Kafka, i16)| (of, late) != (api, &code) || version >= *since;
            assert!(!passes || SINCE.iter().all(known), "{api:?} {version}: old clients do not know {code:?}");
            for (client, asks_again) in [("Java", java), ("librdkafka", librdkafka)] {
                assert_eq!(asks_again.after(code), passes, "{client}, {api:?} {version}, {refusal:?}: {code:?}");
            }
        }
    }
}

/// Admin clients report most errors to the application. The Java client's exception type says whether to retry.
#[test]
fn exceptions_for_administrators_are_retriable_when_the_cause_passes() {
    for refusal in [
        Refusal::TopicExists,
        Refusal::InvalidPartitions,
        Refusal::InvalidReplicationFactor,
        Refusal::InvalidReplicaAssignment,
        Refusal::NoReassignmentInProgress,
        Refusal::InvalidConfig,
        Refusal::ClusterDenied,
        Refusal::QuorumUnavailable,
        Refusal::RequestTimedOut,
        Refusal::CoordinatorLoading,
        Refusal::CoordinatorUnavailable,
        Refusal::UnknownGroup,
        Refusal::Group(GroupError::NotEmpty),
        Refusal::TopicSubscribed,
        Refusal::MismatchedEndpointType,
        Refusal::UnsupportedEndpointType,
        Refusal::AuthenticationFailed,
        Refusal::UnsupportedMechanism,
        Refusal::IllegalSaslState,
        Refusal::UnknownCredential,
        Refusal::DuplicateUser,
        Refusal::UnacceptableCredential,
        Refusal::LimitReached,
        Refusal::OnlyCompacted,
        Refusal::GatewayBehind,
        Refusal::NotRejoined,
    ] {
        let passes = refusal.retriability() == Retriability::Retriable;
        assert_eq!(RETRIABLE.contains(&refusal.kafka()), passes, "{refusal:?}: {:?}", refusal.kafka());
    }
}

/// Java's `ShareFetchCollector` reports only these two codes without losing the records that it has collected.
#[test]
fn a_share_consumer_gets_a_code_that_it_expects_for_every_lasting_failure_of_a_read() {
    for refusal in [Refusal::TopicDenied, Refusal::KeyLost, Refusal::BatchTooLarge] {
        let code = refusal.kafka_for(Api::ShareFetch, ANY_VERSION);
        assert!([Kafka::TopicAuthorizationFailed, Kafka::CorruptMessage].contains(&code), "{refusal:?}: {code:?}");
    }
}

/// Both authorisation codes are fatal to a transactional producer, but Java's producer only shows the response's
/// message with CLUSTER_AUTHORIZATION_FAILED.
#[test]
fn a_transactional_producer_that_looks_for_its_coordinator_reads_why_there_is_none() {
    let chosen = |version| Refusal::TransactionsNotServed.kafka_for(Api::FindCoordinator, version);
    assert!(versions(Api::FindCoordinator).all(|version| chosen(version) == Kafka::ClusterAuthorizationFailed));
}

#[test]
fn what_is_chosen_without_a_version_does_not_depend_on_it() {
    for api in [Api::Metadata, Api::InitProducerId, Api::SyncGroup] {
        for Handler { refusals, .. } in HANDLERS {
            for refusal in *refusals {
                let any = refusal.kafka_for(api, ANY_VERSION);
                assert!(versions(api).all(|version| refusal.kafka_for(api, version) == any), "{api:?} {refusal:?}");
            }
        }
    }
}

#[test]
fn exceptions_are_made_only_where_handlers_ask_for_them() {
    let asked = [
        Api::Produce,
        Api::Fetch,
        Api::ShareFetch,
        Api::ListOffsets,
        Api::Metadata,
        Api::OffsetFetch,
        Api::FindCoordinator,
        Api::SyncGroup,
        Api::InitProducerId,
    ];
    for row in TABLE.iter().filter(|row| !asked.contains(&row.api)) {
        for refusal in HANDLERS.iter().flat_map(|handler| handler.refusals) {
            for version in row.min..=row.max {
                assert_eq!(refusal.kafka_for(row.api, version), refusal.kafka(), "{row:?} {refusal:?}");
            }
        }
    }
}
