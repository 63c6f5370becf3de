//! This module implements the Kafka APIs, with one file for each API or family of APIs.
//!
//! A connection passes every decoded request to `begin`, which dispatches it. Each file's header states the versions
//! that it serves and their peculiarities.

mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_user_scram_credentials;
pub mod brokers;
mod consumer_groups;
mod create_acls;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
pub mod direct;
mod elect_leaders;
pub mod fetch;
mod find_coordinator;
mod groups;
mod init_producer_id;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod metadata;
mod offset_delete;
mod offset_for_leader_epoch;
mod offsets;
mod operations;
pub mod produce;
pub(crate) mod sasl_authenticate;
pub(crate) mod sasl_handshake;
mod shares;
mod together;
mod txns;
mod update_features;
pub mod versions;
mod write_txn_markers;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use waybill_broker::session::{ConnectionError, Context};
use waybill_tasks::Tasks;

use kafka_protocol::messages::DescribeDelegationTokenResponse;
use ring::rand::SystemRandom;
use uuid::Uuid;
use waybill_broker::access::Session;
use waybill_broker::audit::Door;
use waybill_broker::broker::Broker;
use waybill_observe::detector::Signal;
use waybill_protocol::error::Refusal;
use waybill_protocol::wire::request::Request;
use waybill_protocol::wire::response::Response;

/// Generates a random id for a group member.
fn random_id() -> Result<Uuid, Refusal> {
    let random = ring::rand::generate(&SystemRandom::new()).map_err(|_| Refusal::Internal)?;
    Ok(Uuid::from_bytes(random.expose()))
}

/// A pending response.
pub type Answer = Pin<Box<dyn Future<Output = Result<Response, ConnectionError>> + Send>>;

/// A request that has been accepted for processing. The connection completes it when it is the request's turn to
/// respond.
pub enum Begun {
    /// A Produce request whose batches are already queued. The future yields the response once the batches are on the
    /// ledger, or `None` for acks=0.
    Produce(Pin<Box<dyn Future<Output = Result<Option<Response>, ConnectionError>> + Send>>),
    /// Any other request. Its handler starts only when the closure is called, and is cut short when the node stops.
    Other(Box<dyn FnOnce(Tasks) -> Answer + Send>),
}

/// Accepts a request and counts it for the detector.
///
/// A Produce request starts work at once: its batches are checked and queued before this function returns, so a
/// connection can have several in flight. Every other request does nothing until it is its turn to respond.
pub async fn begin(broker: &Arc<Broker>, context: Context, request: Request) -> Begun {
    let mut session = Session::new(broker.gate.clone(), context, Door::Kafka, request.api().name());
    if broker.settings.auto_create_topics && needs_deleted_topics(&session.context, &request) {
        session = session.showing_deleted();
    }
    if matches!(request, Request::Fetch(_) | Request::ShareFetch(_)) {
        session = session.reading();
    }
    session.count(None, Signal::Requests, 1);
    match request {
        Request::CreateAcls(_) | Request::DeleteAcls(_) => session.count(None, Signal::PermissionChanges, 1),
        Request::AlterUserScramCredentials(_) => session.count(None, Signal::KeyChanges, 1),
        _ => {}
    }
    if let Request::Produce(request) = request {
        return Begun::Produce(produce::begin(session, &produce::ProducePath::of(broker), request).await);
    }
    let broker = broker.clone();
    Begun::Other(Box::new(move |stop| Box::pin(async move { handle(&broker, &session, request, &stop).await })))
}

/// Whether this may be the request of a consumer that reads nothing while one of its topics is unknown. On Kafka, its
/// Metadata request would create the topic again. All other requests see that the topic is gone.
fn needs_deleted_topics(context: &Context, request: &Request) -> bool {
    let is_consumers = match request {
        Request::Metadata(request) => request.allow_auto_topic_creation,
        Request::Fetch(_) | Request::ListOffsets(_) | Request::OffsetFetch(_) => true,
        _ => false,
    };
    is_consumers && !context.software.outlasts_unknown_topics()
}

/// Dispatches a request, passing each API the parts of the node that it needs.
async fn handle(
    broker: &Broker,
    session: &Session,
    request: Request,
    stop: &Tasks,
) -> Result<Response, ConnectionError> {
    let Broker { dir, settings, ledgers, topics, exchange, groups, txns, commits, quotas, producer_ids, .. } = broker;
    let context = &session.context;
    let api = request.api();
    #[cfg(feature = "misbehave")]
    waybill_node::misbehave::handle_request(context.correlation_id);
    let response = match request {
        // On a listener with SASL, the connection handles these two requests itself. If one arrives here, no login is
        // in progress.
        Request::SaslHandshake(_) => context.answer(api, &sasl_handshake::out_of_place()),
        Request::SaslAuthenticate(_) => context.answer(api, &sasl_authenticate::out_of_place()),
        Request::DescribeUserScramCredentials(request) => {
            context.answer(api, &describe_user_scram_credentials::handle(session, ledgers, request).await)
        }
        Request::DescribeClientQuotas(request) => {
            context.answer(api, &describe_client_quotas::handle(session, ledgers, &request))
        }
        Request::AlterClientQuotas(request) => {
            context.answer(api, &alter_client_quotas::handle(session, ledgers, request).await)
        }
        Request::AlterUserScramCredentials(request) => {
            context.answer(api, &alter_user_scram_credentials::handle(session, broker, request).await)
        }
        Request::ApiVersions(request) => context.answer(api, &versions::handle(ledgers, context, &request)),
        Request::Metadata(request) => {
            context.answer(api, &metadata::handle(session, topics, &broker.health, request).await)
        }
        Request::CreateTopics(request) => create_topics::handle(session, topics, request).await,
        Request::CreatePartitions(request) => {
            context.answer(api, &create_partitions::handle(session, topics, request).await)
        }
        Request::AlterPartitionReassignments(request) => {
            context.answer(api, &alter_partition_reassignments::handle(session, topics, request).await)
        }
        Request::ListPartitionReassignments(request) => {
            context.answer(api, &list_partition_reassignments::handle(session, ledgers, &request))
        }
        Request::DeleteTopics(request) => context.answer(api, &delete_topics::handle(session, topics, request).await),
        Request::DeleteRecords(request) => {
            context.answer(api, &delete_records::handle(session, exchange, request).await)
        }
        Request::DescribeLogDirs(request) => {
            context.answer(api, &describe_log_dirs::handle(session, ledgers, dir, &request))
        }
        Request::Fetch(request) => {
            return fetch::handle(session, &broker.events, exchange, quotas, request, stop).await;
        }
        Request::ListOffsets(request) => {
            context.answer(api, &list_offsets::handle(session, &broker.events, exchange, request).await)
        }
        Request::FindCoordinator(request) => {
            context.answer(api, &find_coordinator::handle(session, ledgers, groups, request).await)
        }
        Request::InitProducerId(request) => {
            context.answer(api, &init_producer_id::handle(session, producer_ids, txns, request).await)
        }
        Request::OffsetCommit(request) => {
            context.answer(api, &offsets::commit(session, groups, commits, request).await)
        }
        Request::OffsetFetch(request) => {
            context.answer(api, &offsets::fetch(session, ledgers, groups, &exchange.probes, request).await)
        }
        Request::OffsetForLeaderEpoch(request) => {
            context.answer(api, &offset_for_leader_epoch::handle(session, exchange, request))
        }
        Request::DescribeGroups(request) => {
            context.answer(api, &describe_groups::handle(session, groups, request).await)
        }
        Request::ListGroups(request) => context.answer(api, &list_groups::handle(session, groups, &request).await),
        Request::DeleteGroups(request) => context.answer(api, &delete_groups::handle(session, groups, request).await),
        Request::OffsetDelete(request) => context.answer(api, &offset_delete::handle(session, groups, request).await),
        Request::DescribeAcls(request) => context.answer(api, &describe_acls::handle(session, request)),
        Request::CreateAcls(request) => context.answer(api, &create_acls::handle(session, request).await),
        Request::DeleteAcls(request) => context.answer(api, &delete_acls::handle(session, request).await),
        Request::DescribeConfigs(request) => describe_configs::handle(session, ledgers, settings, request),
        Request::AlterConfigs(request) => context.answer(api, &alter_configs::replace(session, topics, request).await),
        Request::IncrementalAlterConfigs(request) => {
            context.answer(api, &alter_configs::change(session, topics, request).await)
        }
        Request::DescribeCluster(request) => context.answer(api, &describe_cluster::handle(session, ledgers, &request)),
        Request::AddPartitionsToTxn(request) => {
            context.answer(api, &txns::add_partitions(session, topics, txns, request).await)
        }
        Request::AddOffsetsToTxn(request) => context.answer(api, &txns::add_offsets(session, txns, request).await),
        Request::TxnOffsetCommit(request) => {
            context.answer(api, &txns::commit_offsets(session, groups, txns, request).await)
        }
        Request::EndTxn(request) => context.answer(api, &txns::end(session, txns, request).await),
        Request::WriteTxnMarkers(request) => {
            context.answer(api, &write_txn_markers::handle(session, exchange, request).await)
        }
        Request::DescribeProducers(request) => {
            context.answer(api, &describe_producers::handle(session, exchange, request))
        }
        Request::DescribeTransactions(request) => {
            context.answer(api, &describe_transactions::describe(session, txns, request).await)
        }
        Request::ListTransactions(request) => {
            context.answer(api, &describe_transactions::list(session, groups, request).await)
        }
        Request::ConsumerGroupHeartbeat(request) => {
            exchange.probes.delay_heartbeat(context, &request.group_id).await;
            context.answer(api, &consumer_groups::heartbeat(session, groups, request).await)
        }
        Request::ConsumerGroupDescribe(request) => {
            context.answer(api, &consumer_groups::describe(session, groups, request).await)
        }
        Request::ShareGroupHeartbeat(request) => {
            context.answer(api, &shares::members::heartbeat(session, groups, request).await)
        }
        Request::ShareGroupDescribe(request) => {
            context.answer(api, &shares::members::describe(session, groups, request).await)
        }
        Request::ShareFetch(request) => Box::pin(shares::fetch::handle(session, broker, request, stop)).await,
        Request::ShareAcknowledge(request) => {
            context.answer(api, &shares::acknowledge::handle(session, groups, &broker.shares, request).await)
        }
        Request::DescribeShareGroupOffsets(request) => {
            context.answer(api, &shares::offsets::describe(session, ledgers, groups, request).await)
        }
        Request::AlterShareGroupOffsets(request) => {
            context.answer(api, &shares::offsets::alter(session, groups, request).await)
        }
        Request::DeleteShareGroupOffsets(request) => {
            context.answer(api, &shares::offsets::delete(session, groups, request).await)
        }
        Request::DescribeTopicPartitions(request) => {
            context.answer(api, &describe_topic_partitions::handle(session, topics, &broker.health, request).await)
        }
        Request::ListConfigResources(request) => {
            context.answer(api, &list_config_resources::handle(session, ledgers, &request))
        }
        Request::DescribeQuorum(request) => context.answer(api, &describe_quorum::handle(session, ledgers, request)),
        Request::ElectLeaders(request) => context.answer(api, &elect_leaders::handle(session, ledgers, request).await),
        Request::AlterReplicaLogDirs(request) => {
            context.answer(api, &alter_replica_log_dirs::handle(session, dir, &request))
        }
        Request::UpdateFeatures(request) => context.answer(api, &update_features::handle(session, request)),
        Request::DescribeDelegationToken(_) => context
            .answer(api, &DescribeDelegationTokenResponse::default().with_error_code(Refusal::TokensDisabled.code())),
        request => return groups::handle(session, groups, &exchange.probes, request, stop).await,
    };
    Ok(response?)
}
