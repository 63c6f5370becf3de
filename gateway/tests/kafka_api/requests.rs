//! Sends the requests that these tests need most often. The builders of the raw client are re-exported here.

use crate::network::acme;
use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ApiVersionsRequest, FetchRequest, ListOffsetsRequest};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uuid::Uuid;
use waybill_protocol::batch::build::Builder;
use waybill_test_wire::Client;
pub use waybill_test_wire::requests::*;

/// Kafka's codes, as they stand in answers.
pub mod code {
    pub const OFFSET_OUT_OF_RANGE: i16 = 1;
    pub const CORRUPT_MESSAGE: i16 = 2;
    pub const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    pub const LEADER_NOT_AVAILABLE: i16 = 5;
    pub const NOT_LEADER_OR_FOLLOWER: i16 = 6;
    pub const MESSAGE_TOO_LARGE: i16 = 10;
    pub const OFFSET_METADATA_TOO_LARGE: i16 = 12;
    pub const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
    pub const INVALID_TOPIC: i16 = 17;
    pub const INVALID_REQUIRED_ACKS: i16 = 21;
    pub const ILLEGAL_GENERATION: i16 = 22;
    pub const INCONSISTENT_GROUP_PROTOCOL: i16 = 23;
    pub const INVALID_GROUP_ID: i16 = 24;
    pub const UNKNOWN_MEMBER_ID: i16 = 25;
    pub const INVALID_SESSION_TIMEOUT: i16 = 26;
    pub const REBALANCE_IN_PROGRESS: i16 = 27;
    pub const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
    pub const GROUP_AUTHORIZATION_FAILED: i16 = 30;
    pub const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
    pub const INVALID_TIMESTAMP: i16 = 32;
    pub const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
    pub const ILLEGAL_SASL_STATE: i16 = 34;
    pub const UNSUPPORTED_VERSION: i16 = 35;
    pub const TOPIC_ALREADY_EXISTS: i16 = 36;
    pub const INVALID_PARTITIONS: i16 = 37;
    pub const INVALID_REPLICATION_FACTOR: i16 = 38;
    pub const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
    pub const INVALID_CONFIG: i16 = 40;
    pub const INVALID_REQUEST: i16 = 42;
    pub const POLICY_VIOLATION: i16 = 44;
    pub const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
    pub const INVALID_PRODUCER_EPOCH: i16 = 47;
    pub const INVALID_TXN_STATE: i16 = 48;
    pub const INVALID_PRODUCER_ID_MAPPING: i16 = 49;
    pub const INVALID_TRANSACTION_TIMEOUT: i16 = 50;
    pub const CONCURRENT_TRANSACTIONS: i16 = 51;
    pub const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: i16 = 53;
    pub const OPERATION_NOT_ATTEMPTED: i16 = 55;
    pub const LOG_DIR_NOT_FOUND: i16 = 57;
    pub const SASL_AUTHENTICATION_FAILED: i16 = 58;
    pub const NON_EMPTY_GROUP: i16 = 68;
    pub const GROUP_ID_NOT_FOUND: i16 = 69;
    pub const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;
    pub const INVALID_FETCH_SESSION_EPOCH: i16 = 71;
    pub const FENCED_LEADER_EPOCH: i16 = 74;
    pub const UNKNOWN_LEADER_EPOCH: i16 = 75;
    pub const UNSUPPORTED_COMPRESSION_TYPE: i16 = 76;
    pub const OFFSET_NOT_AVAILABLE: i16 = 78;
    pub const MEMBER_ID_REQUIRED: i16 = 79;
    pub const FENCED_INSTANCE_ID: i16 = 82;
    pub const ELECTION_NOT_NEEDED: i16 = 84;
    pub const NO_REASSIGNMENT_IN_PROGRESS: i16 = 85;
    pub const GROUP_SUBSCRIBED_TO_TOPIC: i16 = 86;
    pub const INVALID_RECORD: i16 = 87;
    pub const UNSTABLE_OFFSET_COMMIT: i16 = 88;
    pub const PRODUCER_FENCED: i16 = 90;
    pub const RESOURCE_NOT_FOUND: i16 = 91;
    pub const DUPLICATE_RESOURCE: i16 = 92;
    pub const UNACCEPTABLE_CREDENTIAL: i16 = 93;
    pub const UNKNOWN_TOPIC_ID: i16 = 100;
    pub const TRANSACTIONAL_ID_NOT_FOUND: i16 = 105;
    pub const FENCED_MEMBER_EPOCH: i16 = 110;
    pub const UNRELEASED_INSTANCE_ID: i16 = 111;
    pub const UNSUPPORTED_ASSIGNOR: i16 = 112;
    pub const STALE_MEMBER_EPOCH: i16 = 113;
    pub const DELEGATION_TOKEN_AUTH_DISABLED: i16 = 61;
    pub const INVALID_UPDATE_VERSION: i16 = 95;
    pub const MISMATCHED_ENDPOINT_TYPE: i16 = 114;
    pub const UNSUPPORTED_ENDPOINT_TYPE: i16 = 115;
    pub const INVALID_RECORD_STATE: i16 = 121;
    pub const SHARE_SESSION_NOT_FOUND: i16 = 122;
    pub const INVALID_SHARE_SESSION_EPOCH: i16 = 123;
    pub const INVALID_REGULAR_EXPRESSION: i16 = 128;
    pub const REBOOTSTRAP_REQUIRED: i16 = 129;
}

/// The leader epoch of every partition here.
pub const EPOCH: i32 = 1;

/// A batch with a record for each value, one millisecond apart.
pub fn batch(values: &[&str]) -> Bytes {
    batch_from(1_000, values).build()
}

pub fn batch_from(time_ms: i64, values: &[&str]) -> Builder {
    let builder = Builder::new(time_ms);
    let numbered = values.iter().enumerate();
    numbered.fold(builder, |builder, (index, value)| {
        builder.record(time_ms + index as i64, Some(b"key"), Some(value.as_bytes()))
    })
}

/// A connection of the client library with this name.
pub fn introduced(address: SocketAddr, software: &str) -> Client {
    let mut client = Client::connect(address);
    let request = ApiVersionsRequest::default().with_client_software_name(text(software));
    assert_eq!(client.ask(3, &request.with_client_software_version(text("1"))).error_code, 0);
    client
}

/// What became of one batch.
pub fn produce(client: &mut Client, name: &str, records: Bytes) -> PartitionProduceResponse {
    let response = client.ask(9, &produce_request(name, 0, records));
    response.responses[0].partition_responses[0].clone()
}

/// Appends a batch and gives its offset.
pub fn append(client: &mut Client, name: &str, records: Bytes) -> i64 {
    let produced = produce(client, name, records);
    assert_eq!(produced.error_code, 0, "{name}: {:?}", produced.error_message);
    produced.base_offset
}

/// Versions from 13 on send the id, earlier ones the name.
pub fn with_topic_id(mut request: FetchRequest, id: Uuid) -> FetchRequest {
    request.topics[0].topic_id = id;
    request
}

/// The only partition of an answer.
pub fn fetched(client: &mut Client, version: i16, request: &FetchRequest) -> PartitionData {
    let response = client.ask(version, request);
    assert_eq!((response.error_code, response.session_id), (0, 0));
    response.responses[0].partitions[0].clone()
}

/// The records of partition 0 from an offset on.
pub fn records_from(client: &mut Client, name: &str, offset: i64) -> Bytes {
    let partition = fetched(client, 12, &fetch_request(name, vec![fetch_partition(0, offset)]));
    assert_eq!(partition.error_code, 0, "{name} from {offset}");
    partition.records.unwrap_or_default()
}

/// As consumers see a batch that was produced so: at its offset, under the partition's epoch, else untouched.
pub fn at_offset(offset: i64, batch: &Bytes) -> Bytes {
    let mut bytes = batch.to_vec();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes[12..16].copy_from_slice(&EPOCH.to_be_bytes());
    bytes.into()
}

pub fn listed(client: &mut Client, version: i16, request: &ListOffsetsRequest) -> ListOffsetsPartitionResponse {
    client.ask(version, request).topics[0].partitions[0].clone()
}

/// Gives a topic another setting.
pub fn set_config(client: &mut Client, name: &str, setting: &str, value: &str) {
    configure(client, ConfigResource::Topic, name, setting, value);
}

/// The same for a group.
pub fn set_group_config(client: &mut Client, name: &str, setting: &str, value: &str) {
    configure(client, ConfigResource::Group, name, setting, value);
}

fn configure(client: &mut Client, kind: ConfigResource, name: &str, setting: &str, value: &str) {
    let request = set_configs_request(kind, name, &[(setting, value)]);
    let answer = &client.ask(1, &request).responses[0];
    assert_eq!(answer.error_code, 0, "{:?}", answer.error_message);
}

pub fn create(client: &mut Client, topic: CreatableTopic) -> CreatableTopicResult {
    client.ask(7, &create_request(vec![topic])).topics[0].clone()
}

/// Creates a topic of acme and gives a connection there.
pub fn acme_with(topic: CreatableTopic) -> Client {
    let mut client = Client::connect(acme());
    let created = create(&mut client, topic);
    assert_eq!(created.error_code, 0, "{:?}", created.error_message);
    client
}

/// Creates a topic of acme with one partition and gives a connection there.
pub fn acme_with_topic(name: &str) -> Client {
    acme_with(creatable(name))
}

/// The topic as it is, without creating it.
pub fn described(client: &mut Client, name: &str) -> MetadataResponseTopic {
    client.ask(12, &metadata_request(name).with_allow_auto_topic_creation(false)).topics[0].clone()
}

/// What one organisation has created reaches the others a moment later. A partition has no leader epoch until a node
/// serves it.
pub fn wait_until_known(client: &mut Client, name: &str) {
    eventually(name, || {
        let topic = described(client, name);
        topic.error_code == 0
            && topic.partitions.iter().all(|partition| partition.error_code == 0 && partition.leader_epoch >= 0)
    });
}

/// Polls for a condition that a client cannot be notified of.
pub fn eventually(what: &str, mut found: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !found() {
        assert!(Instant::now() < deadline, "in vain: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}
