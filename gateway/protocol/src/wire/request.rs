//! Decodes a frame's body into a typed request, without trusting its lengths.
//!
//! [`Request::decode`] is the only place where `kafka-protocol` sees a client's bytes, and they have passed
//! `shape::check` by then. The request structs come from that crate, and the records in them are slices of the frame.

mod old_produce;
mod oversized;
mod shape;
mod shapes;
#[cfg(feature = "fuzzing")]
pub mod swollen;

use bytes::Bytes;
use kafka_protocol::messages;
use kafka_protocol::protocol::Decodable;
use thiserror::Error;

use crate::wire::frame::RequestHeader;
use crate::wire::versions::{self, Api};

pub use old_produce::{FIRST_SERVED as PRODUCE_FIRST_SERVED, encode_response as encode_old_produce_response};
pub use oversized::without_records;
pub use shape::{ELEMENTS_MAX, ShapeError, TAGS_MAX, TEXT_BYTES_MAX};

/// Why a body was not decoded.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum DecodeError {
    /// The key is not advertised. Kafka closes the connection.
    #[error("API key {0} is not served")]
    UnknownApi(i16),
    /// The version is not advertised. For ApiVersions the answer is error 35 in a version 0 body with the list of
    /// versions; for every other API Kafka closes the connection.
    #[error("{api:?} version {version} is not served")]
    UnsupportedVersion {
        /// Which API.
        api: Api,
        /// The version asked for.
        version: i16,
    },
    /// A length in the body is impossible. The connection must be closed.
    #[error("{api:?} version {version}: {reason}")]
    Malformed {
        /// Which API.
        api: Api,
        /// The version of the body.
        version: i16,
        /// What was wrong where.
        reason: ShapeError,
    },
    /// The lengths are valid but the content is not: an unexpected null, or text that is not UTF-8.
    #[error("{api:?} version {version}: {reason}")]
    Invalid {
        /// Which API.
        api: Api,
        /// The version of the body.
        version: i16,
        /// The decoder's message.
        reason: String,
    },
}

macro_rules! requests {
    ($($api:ident($message:ident) = $shape:ident,)*) => {
        /// A decoded request of an API in [`versions::TABLE`].
        #[derive(Clone, PartialEq, Debug)]
        pub enum Request {
            $(
                #[doc = concat!("A request of [`Api::", stringify!($api), "`].")]
                $api(messages::$message),
            )*
        }

        impl Request {
            /// Which API this is a request of.
            pub const fn api(&self) -> Api {
                match self {
                    $(Self::$api(_) => Api::$api,)*
                }
            }

            fn decode_checked(api: Api, version: i16, body: &mut Bytes) -> Result<Self, String> {
                if api == Api::Produce && version < old_produce::FIRST_SERVED {
                    return old_produce::decode(body).map(Self::Produce);
                }
                match api {
                    $(Api::$api => messages::$message::decode(body, version).map(Self::$api),)*
                }
                .map_err(|error| error.to_string())
            }
        }

        /// Decodes and encodes with nothing but `kafka-protocol`.
        #[cfg(test)]
        fn reencode(api: Api, version: i16, body: &mut Bytes) -> Vec<u8> {
            use kafka_protocol::protocol::{Encodable};
            let mut out = bytes::BytesMut::new();
            match api {
                $(Api::$api => messages::$message::decode(body, version).expect("decodes").encode(&mut out, version),)*
            }
            .expect("encodes");
            out.to_vec()
        }

        const fn shape_of(api: Api) -> &'static [shape::Field] {
            match api {
                $(Api::$api => shapes::$shape,)*
            }
        }
    };
}

requests! {
    Produce(ProduceRequest) = PRODUCE,
    Fetch(FetchRequest) = FETCH,
    ListOffsets(ListOffsetsRequest) = LIST_OFFSETS,
    Metadata(MetadataRequest) = METADATA,
    OffsetCommit(OffsetCommitRequest) = OFFSET_COMMIT,
    OffsetFetch(OffsetFetchRequest) = OFFSET_FETCH,
    FindCoordinator(FindCoordinatorRequest) = FIND_COORDINATOR,
    JoinGroup(JoinGroupRequest) = JOIN_GROUP,
    Heartbeat(HeartbeatRequest) = HEARTBEAT,
    LeaveGroup(LeaveGroupRequest) = LEAVE_GROUP,
    SyncGroup(SyncGroupRequest) = SYNC_GROUP,
    DescribeGroups(DescribeGroupsRequest) = DESCRIBE_GROUPS,
    ListGroups(ListGroupsRequest) = LIST_GROUPS,
    SaslHandshake(SaslHandshakeRequest) = SASL_HANDSHAKE,
    ApiVersions(ApiVersionsRequest) = API_VERSIONS,
    CreateTopics(CreateTopicsRequest) = CREATE_TOPICS,
    DeleteTopics(DeleteTopicsRequest) = DELETE_TOPICS,
    DeleteRecords(DeleteRecordsRequest) = DELETE_RECORDS,
    InitProducerId(InitProducerIdRequest) = INIT_PRODUCER_ID,
    OffsetForLeaderEpoch(OffsetForLeaderEpochRequest) = OFFSET_FOR_LEADER_EPOCH,
    DescribeAcls(DescribeAclsRequest) = DESCRIBE_ACLS,
    CreateAcls(CreateAclsRequest) = CREATE_ACLS,
    DeleteAcls(DeleteAclsRequest) = DELETE_ACLS,
    DescribeConfigs(DescribeConfigsRequest) = DESCRIBE_CONFIGS,
    AlterConfigs(AlterConfigsRequest) = ALTER_CONFIGS,
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest) = INCREMENTAL_ALTER_CONFIGS,
    DescribeLogDirs(DescribeLogDirsRequest) = DESCRIBE_LOG_DIRS,
    SaslAuthenticate(SaslAuthenticateRequest) = SASL_AUTHENTICATE,
    CreatePartitions(CreatePartitionsRequest) = CREATE_PARTITIONS,
    DeleteGroups(DeleteGroupsRequest) = DELETE_GROUPS,
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest) = ALTER_PARTITION_REASSIGNMENTS,
    ListPartitionReassignments(ListPartitionReassignmentsRequest) = LIST_PARTITION_REASSIGNMENTS,
    OffsetDelete(OffsetDeleteRequest) = OFFSET_DELETE,
    DescribeClientQuotas(DescribeClientQuotasRequest) = DESCRIBE_CLIENT_QUOTAS,
    AlterClientQuotas(AlterClientQuotasRequest) = ALTER_CLIENT_QUOTAS,
    DescribeUserScramCredentials(DescribeUserScramCredentialsRequest) = DESCRIBE_USER_SCRAM_CREDENTIALS,
    AlterUserScramCredentials(AlterUserScramCredentialsRequest) = ALTER_USER_SCRAM_CREDENTIALS,
    DescribeCluster(DescribeClusterRequest) = DESCRIBE_CLUSTER,
    AddPartitionsToTxn(AddPartitionsToTxnRequest) = ADD_PARTITIONS_TO_TXN,
    AddOffsetsToTxn(AddOffsetsToTxnRequest) = ADD_OFFSETS_TO_TXN,
    EndTxn(EndTxnRequest) = END_TXN,
    WriteTxnMarkers(WriteTxnMarkersRequest) = WRITE_TXN_MARKERS,
    TxnOffsetCommit(TxnOffsetCommitRequest) = TXN_OFFSET_COMMIT,
    AlterReplicaLogDirs(AlterReplicaLogDirsRequest) = ALTER_REPLICA_LOG_DIRS,
    ElectLeaders(ElectLeadersRequest) = ELECT_LEADERS,
    DescribeQuorum(DescribeQuorumRequest) = DESCRIBE_QUORUM,
    DescribeProducers(DescribeProducersRequest) = DESCRIBE_PRODUCERS,
    DescribeTransactions(DescribeTransactionsRequest) = DESCRIBE_TRANSACTIONS,
    ListTransactions(ListTransactionsRequest) = LIST_TRANSACTIONS,
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest) = CONSUMER_GROUP_HEARTBEAT,
    ConsumerGroupDescribe(ConsumerGroupDescribeRequest) = CONSUMER_GROUP_DESCRIBE,
    DescribeDelegationToken(DescribeDelegationTokenRequest) = DESCRIBE_DELEGATION_TOKEN,
    UpdateFeatures(UpdateFeaturesRequest) = UPDATE_FEATURES,
    ListConfigResources(ListConfigResourcesRequest) = LIST_CONFIG_RESOURCES,
    DescribeTopicPartitions(DescribeTopicPartitionsRequest) = DESCRIBE_TOPIC_PARTITIONS,
    ShareGroupHeartbeat(ShareGroupHeartbeatRequest) = SHARE_GROUP_HEARTBEAT,
    ShareGroupDescribe(ShareGroupDescribeRequest) = CONSUMER_GROUP_DESCRIBE,
    ShareFetch(ShareFetchRequest) = SHARE_FETCH,
    ShareAcknowledge(ShareAcknowledgeRequest) = SHARE_ACKNOWLEDGE,
    DescribeShareGroupOffsets(DescribeShareGroupOffsetsRequest) = DESCRIBE_SHARE_GROUP_OFFSETS,
    AlterShareGroupOffsets(AlterShareGroupOffsetsRequest) = ALTER_SHARE_GROUP_OFFSETS,
    DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest) = DELETE_SHARE_GROUP_OFFSETS,
}

impl Request {
    /// Decodes the body that [`RequestHeader::read`] split off, if its API and version are served.
    pub fn decode(header: &RequestHeader, body: Bytes) -> Result<Self, DecodeError> {
        let row = versions::served(header.api_key).ok_or(DecodeError::UnknownApi(header.api_key))?;
        let api = row.api;
        let version = header.api_version;
        if !row.supports(version) {
            return Err(DecodeError::UnsupportedVersion { api, version });
        }
        Self::decode_body(api, version, body)
    }

    /// How many elements the arrays of a body have, without decoding it. 0 if it would not be decoded.
    pub fn elements(header: &RequestHeader, body: &[u8]) -> usize {
        let version = header.api_version;
        let api = versions::served(header.api_key).filter(|row| row.supports(version)).map(|row| row.api);
        let walked =
            api.and_then(|api| shape::walk(shape_of(api), version, versions::is_flexible(api, version), body).ok());
        walked.map_or(0, |(_, elements)| elements)
    }

    fn decode_body(api: Api, version: i16, mut body: Bytes) -> Result<Self, DecodeError> {
        shape::check(shape_of(api), version, versions::is_flexible(api, version), &body)
            .map_err(|reason| DecodeError::Malformed { api, version, reason })?;
        Self::decode_checked(api, version, &mut body).map_err(|reason| DecodeError::Invalid { api, version, reason })
    }
}

/// Decodes a classic consumer's metadata in JoinGroup.
pub fn consumer_subscription(metadata: &Bytes) -> Option<messages::ConsumerProtocolSubscription> {
    embedded(shapes::CONSUMER_SUBSCRIPTION, metadata)
}

/// Decodes a classic consumer's assignment in SyncGroup.
pub fn consumer_assignment(assignment: &Bytes) -> Option<messages::ConsumerProtocolAssignment> {
    embedded(shapes::CONSUMER_ASSIGNMENT, assignment)
}

/// Decodes a version-prefixed message. Later versions only append fields, and some clients declare a version without
/// writing all its fields.
fn embedded<T: Decodable>(fields: &[shape::Field], bytes: &Bytes) -> Option<T> {
    let named = i16::from_be_bytes(*bytes.first_chunk()?);
    let body = bytes.slice(size_of::<i16>()..);
    let mut fitting = (0..=named.min(1)).rev().filter(|version| shape::check(fields, *version, false, &body).is_ok());
    fitting.find_map(|version| T::decode(&mut body.clone(), version).ok())
}

#[cfg(test)]
mod tests;
