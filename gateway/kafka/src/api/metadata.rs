//! This module serves Metadata, versions 0 to 13.
//!
//! Any gateway can submit to any partition, so every address and leader that a client is given is a gateway of its own
//! organisation.
//!
//! Kafka's exporters warn about a partition that is not led by its first replica. A partner's node never leads for our
//! clients, so the leader is listed first. The exception is a leader that stands in for one of our replicas that is
//! away: then that replica is listed first.
//!
//! A partition that cannot be written is reported without in-sync replicas, and the replicas that it waits for are
//! reported as offline. It keeps its leader and has no error code, because clients would otherwise stop reading it too.
//!
//! If both the client and the node allow automatic creation, an unknown topic is *awaited*: it appears as an empty
//! topic. It is not created yet, because consumers and producers send the same Metadata request. The first Produce
//! request creates it, unless its name is the full name of a partner's topic.
//!
//! Writes under such a name wait for the grant, and a producer would meanwhile give all keys to the placeholder's one
//! partition. So a client that can wait for the real partitions gets `LEADER_NOT_AVAILABLE` instead, as it does from
//! Kafka while a topic is being created. [`MisledClients`](waybill_broker::topics::MisledClients) watches the others.

use crate::api::together::once;
use crate::api::{brokers, operations};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;
use waybill_broker::access::{Authorised, Session};
use waybill_broker::leaders;
use waybill_broker::session::Context;
use waybill_broker::topics::Topics;
use waybill_ledger::organisation::{AclOperation, Registration};
use waybill_node::health::{InSync, Monitor};
use waybill_node::ledgers::Ledgers;
use waybill_node::listener::Address;
use waybill_node::names::{NamedTopic, UnresolvedName, Use};
use waybill_node::policy::{self, NewTopic, by_hand, placement};
use waybill_protocol::error::codes::ANY_VERSION;
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::wire::versions::Api;
use waybill_types::{LedgerId, NodeId};

/// How long a request waits for a topic that it creates.
const CREATE_TIMEOUT: Duration = Duration::from_secs(10);
/// The versions that can ask for the authorised operations on the cluster; DescribeCluster took that over.
const CLUSTER_OPERATIONS: RangeInclusive<i16> = 8..=10;
/// The first version that can ask for the authorised operations on topics (KIP-430).
const TOPIC_OPERATIONS_SINCE: i16 = 8;
/// The first version that can ask by id (KIP-516); versions 10 and 11 only show ids.
const BY_ID_SINCE: i16 = 12;

/// Answers with brokers and topics.
pub async fn handle(
    session: &Session,
    topics: &Topics,
    health: &Monitor,
    request: MetadataRequest,
) -> MetadataResponse {
    let context = &session.context;
    let ledgers = &topics.ledgers;
    let gateways = Gateways::now(ledgers, context);
    let in_sync = health.in_sync();
    let asks_operations = request.include_topic_authorized_operations && context.version >= TOPIC_OPERATIONS_SINCE;
    let describe = |topic: &Authorised<NamedTopic>, is_named| {
        topics.misled.note_shown(context, topic, is_named);
        let operations = if asks_operations { operations::on_topic(session, topic) } else { operations::NOT_ASKED };
        described(ledgers, context, &gateways, &in_sync, topic).with_topic_authorized_operations(operations)
    };
    let all = || {
        session.note_listing();
        session.topics(AclOperation::Describe).iter().map(|topic| describe(topic, false)).collect()
    };
    let described = match request.topics {
        // A null list means all topics. Version 0 cannot encode null, and uses an empty list instead.
        None => all(),
        Some(wanted) if wanted.is_empty() && context.version == 0 => all(),
        Some(wanted) => {
            let may_create = request.allow_auto_topic_creation && topics.settings.auto_create_topics;
            let names_several = wanted.len() > 1;
            let mut answers = Vec::with_capacity(wanted.len());
            for topic in once(wanted, |topic| (topic.name.clone().unwrap_or_default(), topic.topic_id)) {
                answers.push(match (topic.name, topic.topic_id) {
                    (Some(name), id) if id.is_nil() => match named(session, topics, &name, may_create).await {
                        Ok(topic) if may_create && is_withheld(session, &topic) => {
                            refused(Refusal::NotLeader).with_name(Some(name))
                        }
                        Ok(topic) => describe(&topic, true),
                        Err(failure) => {
                            // Some clients fail the whole request for one topic, and then read none of the others.
                            if names_several {
                                session.note_stopped(&name);
                            }
                            refused(failure.refusal).with_name(Some(name))
                        }
                    },
                    // Some clients send an empty name beside the id.
                    (name, id)
                        if context.version >= BY_ID_SINCE && name.as_ref().is_none_or(|name| name.is_empty()) =>
                    {
                        match session.topic_by_id(id, AclOperation::Describe) {
                            Ok(topic) => describe(&topic, true),
                            // Kafka sends a null name. Java's consumer throws on that and never asks for metadata
                            // again, so after one partner's topic has gone, its pattern would find no new one.
                            Err(failure) => refused(failure.refusal)
                                .with_topic_id(id)
                                .with_name(context.software.is_java().then(TopicName::default)),
                        }
                    }
                    (name, id) => {
                        refused(Refusal::InvalidRequest).with_name(Some(name.unwrap_or_default())).with_topic_id(id)
                    }
                });
            }
            answers
        }
    };
    let cluster_operations =
        if request.include_cluster_authorized_operations && CLUSTER_OPERATIONS.contains(&context.version) {
            operations::on_cluster(session)
        } else {
            operations::NOT_ASKED
        };
    let brokers = brokers::listed(ledgers, context, ledgers.brokers(&context.listener)).map(|(node, address, rack)| {
        MetadataResponseBroker::default()
            .with_node_id(BrokerId(node.0 as i32))
            .with_host(StrBytes::from_string(address.host))
            .with_port(i32::from(address.port))
            .with_rack(Some(rack))
    });
    MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(StrBytes::from_string(ledgers.cluster_id())))
        .with_controller_id(BrokerId(ledgers.node.0 as i32))
        .with_cluster_authorized_operations(cluster_operations)
        .with_topics(described)
}

/// Resolves a topic's name. If there is no such topic and `may_create` is true, the topic is awaited from now on,
/// provided that the client may create it.
pub(super) async fn named(
    session: &Session,
    topics: &Topics,
    name: &str,
    may_create: bool,
) -> Result<Authorised<NamedTopic>, Failure> {
    session.accept_by_use(name).await?;
    match session.topic(name, AclOperation::Describe) {
        Err(Failure { refusal: Refusal::UnknownTopicOrPartition, .. }) if may_create => {
            session.new_topic(NewTopic::named(name))?;
            topics.ensure(session, name, CREATE_TIMEOUT).await.map_err(|failure| match failure.refusal {
                // The name is bound to a partner's topic that is not available now.
                Refusal::TopicExists => Refusal::UnknownTopicOrPartition.into(),
                _ => failure,
            })?;
            session.topic(name, AclOperation::Describe)
        }
        Err(Failure { refusal: Refusal::UnknownTopicOrPartition, .. }) => {
            policy::check_name(name)?;
            Err(Refusal::UnknownTopicOrPartition.into())
        }
        found => found,
    }
}

/// Whether a topic is the placeholder of a partner's, and this client should wait for the real partitions.
fn is_withheld(session: &Session, topic: &NamedTopic) -> bool {
    let context = &session.context;
    topic.is_awaited()
        && context.software.waits_for_partitions(&context.client_id)
        && session.may_use(topic, AclOperation::Write)
        && matches!(session.names().find_for(&topic.name, Use::Write), Err(UnresolvedName::NotGranted(_)))
}

fn refused(refusal: Refusal) -> MetadataResponseTopic {
    MetadataResponseTopic::default().with_error_code(refusal.code_for(Api::Metadata, ANY_VERSION)).with_name(None)
}

/// Our organisation's gateways, read once for all topics of a request.
pub(super) struct Gateways {
    /// The gateways that serve clients on this client's listener, with their addresses.
    reachable: Vec<(NodeId, Address)>,
    registered: Vec<Registration>,
    serving: BTreeSet<NodeId>,
}

impl Gateways {
    pub(super) fn now(ledgers: &Ledgers, context: &Context) -> Self {
        let serving = ledgers.consensus.siblings().borrow().serving.clone();
        Gateways {
            reachable: ledgers.gateways(&context.listener),
            registered: ledgers.organisation().gateways(),
            serving,
        }
    }
}

pub(super) fn described(
    ledgers: &Ledgers,
    context: &Context,
    gateways: &Gateways,
    in_sync: &InSync,
    named: &NamedTopic,
) -> MetadataResponseTopic {
    let id = |node: &NodeId| BrokerId(node.0 as i32);
    let topic = &named.topic;
    let system = ledgers.system();
    let Gateways { reachable, registered, serving } = gateways;
    let is_away = |node: &NodeId| *node != ledgers.node && !serving.contains(node);
    let are_any_away = registered.iter().any(|gateway| is_away(&gateway.node));
    // `kafka-reassign-partitions --verify` expects the replicas in the order of its plan, so they are not reordered for
    // a client that may be that tool.
    let may_verify = context.software.is_java() && topic.owner == ledgers.org;
    let partitions = (0..topic.partitions.len()).map(|index| {
        let started = ledgers.partition(topic, index as i32);
        // Always name a leader: rskafka caches a leaderless response until it gives up. A gateway that is not serving
        // yet returns NOT_LEADER_OR_FOLLOWER, which every client retries.
        let ledger = LedgerId::new(topic.id, index as u32);
        let leader = ledgers.leader(ledger, reachable);
        let mut replicas = placement::replicas(ledgers, topic, index);
        // Some clients check that the leader is among the replicas, so add it if it is only a learner.
        if !replicas.contains(&leader) {
            replicas.push(leader);
        }
        if !(may_verify && by_hand::may_be_reassigned(&system, topic, ledger)) {
            let preferred = are_any_away.then(|| leaders::eligible(ledgers, ledger, registered).first().copied());
            let first = preferred.flatten().filter(|node| is_away(node) && replicas.contains(node)).unwrap_or(leader);
            replicas.sort_by_key(|node| *node != first);
        }
        let stall = started.as_ref().ok().and_then(|partition| in_sync.stall(&partition.replica));
        let is_awaited =
            |node: &NodeId| *node != leader && stall.as_ref().is_some_and(|it| it.waits_for.0.contains_key(node));
        let synced = replicas.iter().filter(|node| stall.is_none() && in_sync.contains(ledger, **node));
        let offline = replicas.iter().filter(|node| !in_sync.is_online(**node) || is_awaited(node));
        MetadataResponsePartition::default()
            .with_partition_index(index as i32)
            .with_leader_id(id(&leader))
            .with_leader_epoch(started.map_or(-1, |partition| partition.leader_epoch()))
            .with_replica_nodes(replicas.iter().map(id).collect())
            .with_isr_nodes(synced.map(id).collect())
            .with_offline_replicas(offline.map(id).collect())
    });
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(StrBytes::from_string(named.name.clone()))))
        .with_topic_id(uuid::Uuid::from_bytes(named.id().0))
        .with_is_internal(named.is_events())
        .with_partitions(partitions.collect())
}
