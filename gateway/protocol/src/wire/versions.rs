//! Lists the Kafka APIs that this gateway speaks, and their versions.
//!
//! Each row ends at the newest version that Kafka 4.4 advertises. The table is written by hand, so that upgrading
//! `kafka-protocol` does not advertise anything new: everything in the table is served and tested.
//!
//! Some rows need a reason:
//! - Produce starts at 0, because librdkafka 2.0 otherwise believes that the broker knows no gzip, snappy or lz4 and
//!   silently sends uncompressed. Versions 0 to 2 are decoded and refused partition by partition.
//! - Fetch 17 and 18 only add fields for Kafka's followers, which are ignored. AddPartitionsToTxn 4 and 5 are only for
//!   Kafka's brokers, and are refused as Kafka refuses them to a client.
//! - InitProducerId ends at 5: Kafka 4.4 marks version 6, for two-phase commit (KIP-939), as unstable.
//! - Client telemetry (KIP-714) is not listed, as in a Kafka without a plugin for it. If it were, every librdkafka
//!   client would log a line.
//! - JoinGroup starts at 0, because librdkafka takes a higher minimum to mean that the broker has no consumer groups.
//! - ApiVersions answers with a version 0 header whatever the version (KIP-511), so that a client can always read it.

macro_rules! apis {
    ($(#[$doc:meta] $api:ident = $key:literal, $min:literal..=$max:literal, $flexible_since:expr;)*) => {
        /// A Kafka API, by its key.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
        #[repr(i16)]
        pub enum Api {
            $(#[$doc] $api = $key,)*
        }

        /// Every API that is served, ordered by key: the content of an ApiVersions response.
        pub const TABLE: [Row; [$($key),*].len()] =
            [$(Row { api: Api::$api, min: $min, max: $max, flexible_since: $flexible_since },)*];

        impl Api {
            /// Returns the API's name as it appears in metrics and logs.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Api::$api => stringify!($api),)*
                }
            }
        }
    };
}

// Key, versions, and the first flexible version.
apis! {
    /// Write record batches.
    Produce = 0, 0..=13, 9;
    /// Read record batches, waiting for new ones.
    Fetch = 1, 4..=18, 12;
    /// Offsets by timestamp, and the first and last ones.
    ListOffsets = 2, 1..=11, 6;
    /// Brokers, topics, partitions, leaders.
    Metadata = 3, 0..=13, 9;
    /// Store a consumer group's positions.
    OffsetCommit = 8, 2..=10, 8;
    /// Read a consumer group's positions.
    OffsetFetch = 9, 1..=10, 6;
    /// Which broker coordinates a group.
    FindCoordinator = 10, 0..=6, 3;
    /// Enter a group's next generation.
    JoinGroup = 11, 0..=9, 6;
    /// Keep a member's session alive.
    Heartbeat = 12, 0..=4, 4;
    /// Leave a group at once.
    LeaveGroup = 13, 0..=5, 4;
    /// Hand in or receive the generation's assignments.
    SyncGroup = 14, 0..=5, 4;
    /// State and members of groups.
    DescribeGroups = 15, 0..=6, 5;
    /// The groups this broker coordinates.
    ListGroups = 16, 0..=5, 3;
    /// Choose how to log in.
    SaslHandshake = 17, 0..=1, NEVER;
    /// This table.
    ApiVersions = 18, 0..=5, 3;
    /// Create topics.
    CreateTopics = 19, 2..=7, 5;
    /// Delete topics.
    DeleteTopics = 20, 1..=6, 4;
    /// Delete a partition's first records.
    DeleteRecords = 21, 0..=2, 2;
    /// An id and epoch for an idempotent producer.
    InitProducerId = 22, 0..=5, 2;
    /// The end offset of a leader epoch.
    OffsetForLeaderEpoch = 23, 2..=4, 4;
    /// Name the partitions of a transaction.
    AddPartitionsToTxn = 24, 0..=5, 3;
    /// Announce that a transaction commits offsets.
    AddOffsetsToTxn = 25, 0..=4, 3;
    /// Commit or abort a transaction.
    EndTxn = 26, 0..=5, 3;
    /// Abort a hanging transaction.
    WriteTxnMarkers = 27, 1..=2, 1;
    /// Store a group's positions with a transaction.
    TxnOffsetCommit = 28, 0..=6, 3;
    /// What users and partners may do.
    DescribeAcls = 29, 1..=3, 2;
    /// Allow or deny users and partners something.
    CreateAcls = 30, 1..=3, 2;
    /// Take back what was allowed or denied.
    DeleteAcls = 31, 1..=3, 2;
    /// Configuration of topics and brokers.
    DescribeConfigs = 32, 1..=4, 4;
    /// Replace the configuration of topics.
    AlterConfigs = 33, 0..=2, 2;
    /// Move partitions to another directory.
    AlterReplicaLogDirs = 34, 1..=2, 2;
    /// The size of each partition, and the free disk space.
    DescribeLogDirs = 35, 1..=5, 2;
    /// Log in.
    SaslAuthenticate = 36, 0..=2, 2;
    /// Add partitions to topics.
    CreatePartitions = 37, 0..=3, 2;
    /// Delegation tokens, which are switched off.
    DescribeDelegationToken = 41, 1..=3, 2;
    /// Delete empty groups.
    DeleteGroups = 42, 0..=3, 2;
    /// Give partitions their preferred leaders.
    ElectLeaders = 43, 0..=2, 2;
    /// Change settings of topics.
    IncrementalAlterConfigs = 44, 0..=1, 1;
    /// Move partitions to other nodes.
    AlterPartitionReassignments = 45, 0..=1, 0;
    /// The partitions that are being moved.
    ListPartitionReassignments = 46, 0..=0, 0;
    /// Delete some of a group's positions.
    OffsetDelete = 47, 0..=0, NEVER;
    /// The quotas of users and clients.
    DescribeClientQuotas = 48, 0..=1, 1;
    /// Set the quotas of users and clients.
    AlterClientQuotas = 49, 0..=1, 1;
    /// The users who can log in.
    DescribeUserScramCredentials = 50, 0..=0, 0;
    /// Create, change and delete users.
    AlterUserScramCredentials = 51, 0..=0, 0;
    /// The Raft group of the global ledger.
    DescribeQuorum = 55, 0..=2, 0;
    /// Set the levels of features.
    UpdateFeatures = 57, 0..=2, 0;
    /// The cluster's id and brokers.
    DescribeCluster = 60, 0..=2, 0;
    /// The idempotent producers of partitions.
    DescribeProducers = 61, 0..=0, 0;
    /// The state of transactional ids.
    DescribeTransactions = 65, 0..=0, 0;
    /// All transactional ids.
    ListTransactions = 66, 0..=2, 0;
    /// Join, stay in or leave a group of the consumer protocol.
    ConsumerGroupHeartbeat = 68, 0..=1, 0;
    /// State and members of such groups.
    ConsumerGroupDescribe = 69, 0..=1, 0;
    /// Everything that has settings.
    ListConfigResources = 74, 0..=1, 0;
    /// Topics and partitions, in pages.
    DescribeTopicPartitions = 75, 0..=0, 0;
    /// Join, stay in or leave a share group.
    ShareGroupHeartbeat = 76, 1..=1, 0;
    /// State and members of share groups.
    ShareGroupDescribe = 77, 1..=1, 0;
    /// Acknowledge records, and acquire further ones.
    ShareFetch = 78, 1..=2, 0;
    /// Acknowledge records.
    ShareAcknowledge = 79, 1..=2, 0;
    /// The start offsets and the lag of share groups.
    DescribeShareGroupOffsets = 90, 0..=1, 0;
    /// Move an empty share group to other offsets.
    AlterShareGroupOffsets = 91, 0..=0, 0;
    /// Delete an empty share group's positions in some topics.
    DeleteShareGroupOffsets = 92, 0..=0, 0;
}

/// One API's row in the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Row {
    /// Which API.
    pub api: Api,
    /// The lowest version advertised.
    pub min: i16,
    /// The highest version advertised.
    pub max: i16,
    /// The first version with compact lengths and tagged fields (KIP-482).
    flexible_since: i16,
}

/// No version of this API is flexible.
const NEVER: i16 = i16::MAX;

/// The row of an API, or `None` for a key that is unknown or not served.
pub fn served(api_key: i16) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.api.key() == api_key)
}

/// Whether this version of the API's messages has compact lengths and tagged fields.
pub fn is_flexible(api: Api, version: i16) -> bool {
    TABLE.iter().any(|row| row.api == api && version >= row.flexible_since)
}

/// Whether the header of such a request ends with tagged fields (request header version 2).
///
/// False for an unsupported request, of which nothing after the client id is read.
pub fn request_header_has_tags(api_key: i16, version: i16) -> bool {
    served(api_key).is_some_and(|row| row.supports(version) && version >= row.flexible_since)
}

/// The version of the header to answer with: 1 (with tagged fields) for a flexible version, else 0.
///
/// Always 0 for ApiVersions.
pub fn response_header_version(api: Api, version: i16) -> i16 {
    i16::from(api != Api::ApiVersions && is_flexible(api, version))
}

impl Api {
    /// The API key in request headers.
    pub const fn key(self) -> i16 {
        self as i16
    }
}

impl Row {
    /// Whether this version is served.
    pub const fn supports(&self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }
}

#[cfg(test)]
mod tests {
    //! The table against `kafka-protocol`'s own tables where those can be trusted: header versions, and the range
    //! that its decoders accept.

    use super::*;
    use kafka_protocol::messages::{ApiKey, InitProducerIdRequest};
    use kafka_protocol::protocol::Message;

    #[test]
    fn keys_ascend_so_none_is_listed_twice() {
        assert!(TABLE.windows(2).all(|pair| pair[0].api.key() < pair[1].api.key()));
    }

    #[test]
    fn header_versions_agree_with_the_specification() {
        for row in TABLE {
            let key = ApiKey::try_from(row.api.key()).expect("a key of Kafka's");
            for version in row.min..=row.max {
                let flexible = is_flexible(row.api, version);
                // kafka-protocol knows no Produce below 3; there as everywhere below 9 the header has no tags.
                assert_eq!(key.request_header_version(version), 1 + i16::from(flexible), "{row:?} {version}");
                assert_eq!(
                    key.response_header_version(version),
                    response_header_version(row.api, version),
                    "{row:?} {version}"
                );
            }
        }
    }

    #[test]
    fn every_api_is_served_up_to_the_newest_version_that_the_decoders_take() {
        for row in TABLE {
            let key = ApiKey::try_from(row.api.key()).expect("a key of Kafka's");
            let taken = key.valid_versions();
            // The key's range includes a version that Kafka marks as unstable, and the request's does not.
            let newest = if row.api == Api::InitProducerId { InitProducerIdRequest::VERSIONS.max } else { taken.max };
            assert_eq!(row.max, newest, "{row:?}");
            assert!(row.min >= taken.min || row.api == Api::Produce, "{row:?}");
        }
    }

    #[test]
    fn old_clients_find_the_minima_they_need() {
        let minimum = |api: Api| served(api.key()).map(|row| row.min);
        assert_eq!(minimum(Api::Produce), Some(0), "else librdkafka 2.0 does not compress");
        assert_eq!(minimum(Api::JoinGroup), Some(0));
        assert!(minimum(Api::OffsetCommit) <= Some(3), "aiokafka");
        assert!(minimum(Api::OffsetFetch) <= Some(4), "kafkajs");
    }

    #[test]
    fn api_versions_is_always_answered_with_header_0() {
        assert!((0..=5).all(|version| response_header_version(Api::ApiVersions, version) == 0));
    }

    #[test]
    fn nothing_is_read_behind_the_client_id_of_an_unserved_request() {
        assert!(!request_header_has_tags(Api::ApiVersions.key(), 99));
        assert!(!request_header_has_tags(Api::ApiVersions.key(), -1));
        assert!(!request_header_has_tags(i16::MAX, 0));
        assert!(request_header_has_tags(Api::ApiVersions.key(), 3));
    }
}
