//! Sends single Kafka requests that librdkafka's Rust client does not offer, or whose answers it hides.
//!
//! A function that takes a broker's address asks exactly that broker, on a new connection of the raw client
//! ([`waybill_test_wire`]). The requests have old versions, which every release of Waybill serves.

use std::num::NonZeroU32;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest, FetchRequest,
    FetchResponse, InitProducerIdRequest, ProduceResponse,
};
use kafka_protocol::protocol::Request;
use ring::{pbkdf2, rand};
pub use waybill_test_wire::batches::Producer;
use waybill_test_wire::batches::{self, NewRecord};
use waybill_test_wire::requests::{self, fetch_partition, produce_request, text};
use waybill_test_wire::{CLIENT_ID, Client};

/// The oldest version of Produce that carries record batches.
pub const PRODUCE_VERSION: i16 = 3;

/// The version of Fetch that a consumer of Kafka 2.2 sends. It gets fewer error codes than later versions do.
pub const FETCH_VERSION: i16 = 10;

/// Returns the response to one request, which is sent on a connection of its own.
pub fn ask<R: Request>(broker: &str, version: i16, request: &R) -> R::Response {
    Client::connect(broker).ask(version, request)
}

/// Asks the broker to let this connection carry HTTP, as Waybill's commands do. Returns the error code.
///
/// The request is Waybill's own. It has no body, and its response is only the code.
pub fn hand_over(client: &mut Client, version: i16) -> i16 {
    const HANDOVER: i16 = 0x5742;
    let sent = client.send_body(HANDOVER, version, 1, &[]);
    let mut response = client.frame().expect("a response to the handover");
    assert_eq!((response.get_i32(), response.len()), (sent, 2), "the correlation id, and the length of the body");
    response.get_i16()
}

/// An id and an epoch for a producer without transactions.
pub fn new_producer(broker: &str) -> (i64, i16) {
    let request = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
    let response = ask(broker, 0, &request);
    assert_eq!((response.throttle_time_ms, response.error_code), (0, 0), "throttle time, error");
    (response.producer_id.0, response.producer_epoch)
}

/// Returns a record batch of these values, without keys, headers or compression.
///
/// All records have the same fixed timestamp, so a repeated batch has the same bytes.
pub fn record_batch(producer: Producer, values: &[&str]) -> Bytes {
    let records = values.iter().map(|value| NewRecord {
        timestamp_ms: 1_700_000_000_000,
        value: Some((*value).to_owned()),
        ..NewRecord::default()
    });
    batches::encode(producer, false, records.collect())
}

/// Produces one record batch, and returns the error code and the base offset.
pub fn produce_batch(broker: &str, topic: &str, partition: i32, batch: &[u8]) -> (i16, i64) {
    let request = produce_request(topic, partition, Bytes::copy_from_slice(batch)).with_timeout_ms(30_000);
    produced(&ask(broker, PRODUCE_VERSION, &request), topic, partition)
}

/// The error code and the base offset in a response to a Produce of one partition.
pub fn produced(response: &ProduceResponse, topic: &str, partition: i32) -> (i16, i64) {
    let answered_topic = only(&response.responses);
    let answer = only(&answered_topic.partition_responses);
    assert_eq!((answered_topic.name.as_str(), answer.index), (topic, partition));
    (answer.error_code, answer.base_offset)
}

/// Returns a Fetch of one partition that waits up to `wait_ms_max` for a record, and accepts 50 MB.
pub fn fetch_request(topic: &str, partition: i32, offset: i64, wait_ms_max: i32) -> FetchRequest {
    limited_fetch_request(topic, partition, offset, wait_ms_max, 50_000_000)
}

/// Returns a Fetch of one partition in which `bytes_max` limits both the partition and the whole response.
pub fn limited_fetch_request(
    topic: &str,
    partition: i32,
    offset: i64,
    wait_ms_max: i32,
    bytes_max: i32,
) -> FetchRequest {
    let partition = fetch_partition(partition, offset).with_partition_max_bytes(bytes_max);
    requests::fetch_request(topic, vec![partition]).with_max_wait_ms(wait_ms_max).with_max_bytes(bytes_max)
}

/// The record batches of one partition from `offset` on, or the error code.
pub fn fetch_batches(broker: &str, topic: &str, partition: i32, offset: i64) -> Result<Bytes, i16> {
    fetch(broker, &fetch_request(topic, partition, offset, 5_000))
}

/// Sends a Fetch of one partition, and returns the record batches or the partition's error code.
pub fn fetch(broker: &str, request: &FetchRequest) -> Result<Bytes, i16> {
    fetched(&ask(broker, FETCH_VERSION, request))
}

/// The record batches in a response to a Fetch of one partition, or the partition's error code.
pub fn fetched(response: &FetchResponse) -> Result<Bytes, i16> {
    let partition = fetched_partition(response);
    match partition.error_code {
        0 => Ok(partition.records.clone().unwrap_or_default()),
        code => Err(code),
    }
}

/// Returns the only partition in a response to a Fetch.
pub fn fetched_partition(response: &FetchResponse) -> &PartitionData {
    assert_eq!((response.error_code, response.session_id), (0, 0), "no error of the whole, no session");
    only(&only(&response.responses).partitions)
}

/// The base offset and the record count of each batch.
pub fn extents(records: &Bytes) -> Vec<(i64, i32)> {
    batches::split(records).iter().map(|batch| (batch.base_offset(), batch.record_count())).collect()
}

/// The codec (attributes, low three bits) of each batch.
pub fn codecs(records: &Bytes) -> Vec<u8> {
    batches::split(records).iter().map(batches::Batch::codec).collect()
}

/// Creates or deletes the ACL that lets a principal write to a topic: librdkafka's Rust client has no call for it.
pub fn set_write_acl(broker: &str, principal: &str, topic: &str, allowed: bool) {
    set_acl(broker, acl(principal, Resource::Topic(topic), Operation::Write), allowed);
}

/// Creates or deletes the ACL that lets a principal read a topic.
pub fn set_read_acl(broker: &str, principal: &str, topic: &str, allowed: bool) {
    set_acl(broker, acl(principal, Resource::Topic(topic), Operation::Read), allowed);
}

/// Lets a principal read as a member of a group.
pub fn allow_reading_in_group(broker: &str, principal: &str, group: &str) {
    set_acl(broker, acl(principal, Resource::Group(group), Operation::Read), true);
}

/// Lets a principal describe the cluster. As the cluster's first ACL, it shuts out everybody else but super users.
pub fn allow_describing_the_cluster(broker: &str, principal: &str) {
    set_acl(broker, acl(principal, Resource::Cluster, Operation::Describe), true);
}

/// Lets a principal alter the cluster.
pub fn allow_altering_the_cluster(broker: &str, principal: &str) {
    set_acl(broker, acl(principal, Resource::Cluster, Operation::Alter), true);
}

/// Why a broker refuses to let a principal read a topic. The test fails if it does not.
pub fn refusal_of_read_acl(broker: &str, principal: &str, topic: &str) -> String {
    let acl = acl(principal, Resource::Topic(topic), Operation::Read);
    let response = ask(broker, 1, &CreateAclsRequest::default().with_creations(vec![acl]));
    let result = only(&response.results);
    assert_ne!(result.error_code, 0, "a refusal");
    result.error_message.as_ref().expect("a reason").to_string()
}

/// What an ACL protects.
enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    Cluster,
}

/// The operations that the stories allow, with Kafka's numbers for them.
enum Operation {
    Read = 3,
    Write = 4,
    Alter = 7,
    Describe = 8,
}

/// Returns the ACL that allows a principal one operation, from any host.
fn acl(principal: &str, resource: Resource<'_>, operation: Operation) -> AclCreation {
    const LITERAL_NAME: i8 = 3;
    const ALLOW: i8 = 3;
    let (resource_type, name) = match resource {
        Resource::Topic(name) => (2, name),
        Resource::Group(id) => (3, id),
        Resource::Cluster => (4, "kafka-cluster"),
    };
    AclCreation::default()
        .with_resource_type(resource_type)
        .with_resource_name(text(name))
        .with_resource_pattern_type(LITERAL_NAME)
        .with_principal(text(principal))
        .with_host(text("*"))
        .with_operation(operation as i8)
        .with_permission_type(ALLOW)
}

/// Creates the ACL if `allowed` is true, and otherwise deletes it.
fn set_acl(broker: &str, acl: AclCreation, allowed: bool) {
    if allowed {
        let response = ask(broker, 1, &CreateAclsRequest::default().with_creations(vec![acl]));
        assert_eq!(only(&response.results).error_code, 0, "{response:?}");
    } else {
        let filter = DeleteAclsFilter::default()
            .with_resource_type_filter(acl.resource_type)
            .with_resource_name_filter(Some(acl.resource_name))
            .with_pattern_type_filter(acl.resource_pattern_type)
            .with_principal_filter(Some(acl.principal))
            .with_host_filter(Some(acl.host))
            .with_operation(acl.operation)
            .with_permission_type(acl.permission_type);
        let response = ask(broker, 1, &DeleteAclsRequest::default().with_filters(vec![filter]));
        assert_eq!(only(&response.filter_results).error_code, 0, "{response:?}");
    }
}

/// Gives a user a SCRAM-SHA-256 password under a new salt, or with `None` deletes the user.
pub fn set_password(broker: &str, user: &str, password: Option<&str>) {
    let response = ask(broker, 0, &password_request(user, password));
    assert_eq!(only(&response.results).error_code, 0, "{response:?}");
}

/// Returns the request that [`set_password`] sends, for stories that expect a refusal.
pub fn password_request(user: &str, password: Option<&str>) -> AlterUserScramCredentialsRequest {
    const SCRAM_SHA_256: i8 = 1;
    const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("not 0");
    let request = AlterUserScramCredentialsRequest::default();
    let Some(password) = password else {
        let deletion = ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(SCRAM_SHA_256);
        return request.with_deletions(vec![deletion]);
    };
    let salt: [u8; 16] = rand::generate(&rand::SystemRandom::new()).expect("random bytes").expose();
    let mut salted = vec![0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, &salt, password.as_bytes(), &mut salted);
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(SCRAM_SHA_256)
        .with_iterations(ITERATIONS.get().cast_signed())
        .with_salt(Bytes::copy_from_slice(&salt))
        .with_salted_password(salted.into());
    request.with_upsertions(vec![upsertion])
}

/// The clients to which a quota applies.
#[derive(Clone, Copy, Debug)]
pub enum QuotaOf<'a> {
    /// The clients that have logged in as this user.
    User(&'a str),
    /// The clients that send this client id.
    ClientId(&'a str),
}

impl QuotaOf<'_> {
    /// The raw client itself, and so the requests of this module.
    pub const RAW_CLIENT: Self = Self::ClientId(CLIENT_ID);
}

/// Sets a quota such as `producer_byte_rate`, or with `None` removes it.
pub fn set_quota(broker: &str, clients: QuotaOf<'_>, key: &str, bytes_per_second: Option<f64>) {
    let (kind, name) = match clients {
        QuotaOf::User(name) => ("user", name),
        QuotaOf::ClientId(id) => ("client-id", id),
    };
    let entity = EntityData::default().with_entity_type(text(kind)).with_entity_name(Some(text(name)));
    let change = OpData::default()
        .with_key(text(key))
        .with_value(bytes_per_second.unwrap_or_default())
        .with_remove(bytes_per_second.is_none());
    let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![change]);
    let response = ask(broker, 0, &AlterClientQuotasRequest::default().with_entries(vec![entry]));
    assert_eq!(only(&response.entries).error_code, 0, "{response:?}");
}

/// Returns the one result that a request about one thing must get.
#[track_caller]
fn only<T>(results: &[T]) -> &T {
    let [result] = results else { panic!("{} results instead of one", results.len()) };
    result
}
