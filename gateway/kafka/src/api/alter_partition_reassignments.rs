//! This module serves AlterPartitionReassignments, versions 0 and 1 (KIP-455).
//!
//! With this request a topic's owner chooses the nodes that run its partitions' replicas. The new nodes copy the
//! ledger, the current replicas vote for them, and they take over in the next epoch.
//!
//! A request without replicas cancels a pending reassignment. Version 1 can forbid a change of the replication factor
//! (KIP-860).

use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
use std::time::Duration;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::topics;
use waybill_broker::topics::Topics;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::state_machine::Topic;
use waybill_node::ledgers::Ledgers;
use waybill_node::policy::placement::{self, Moving};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::NodeId;

/// Submits the moves, grouped by topic. A partition that cannot be moved does not block the others.
pub async fn handle(
    session: &Session,
    topics: &Topics,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let timeout = topics::clamp_timeout(request.timeout_ms);
    let may_resize = request.allow_replication_factor_change;
    let mut responses = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        responses.push(of_topic(session, topics, topic, may_resize, timeout).await);
    }
    AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(may_resize)
        .with_error_message(None)
        .with_responses(responses)
}

async fn of_topic(
    session: &Session,
    topics: &Topics,
    wanted: ReassignableTopic,
    may_resize: bool,
    timeout: Duration,
) -> ReassignableTopicResponse {
    let permitted = session.cluster(AclOperation::Alter);
    let topic = permitted.and_then(|()| session.topic(&wanted.name, AclOperation::Alter));
    let placed = |partition: &ReassignablePartition| {
        topic
            .as_ref()
            .map_err(Clone::clone)
            .and_then(|topic| placement(&topics.ledgers, &topic.topic, partition, may_resize))
    };
    let mut outcomes: Vec<_> = wanted.partitions.iter().map(|one| (one.partition_index, placed(one))).collect();
    let moves = outcomes.iter().filter_map(|(index, placed)| Some((*index as u32, placed.as_ref().ok()?.clone())));
    let moves: Vec<(u32, Vec<NodeId>)> = moves.collect();
    if let Ok(topic) = &topic
        && !moves.is_empty()
        && let Err(failure) =
            session.begin(change(&topic.name, &moves)).end(topics.relocate(topic, moves, timeout).await)
    {
        outcomes.iter_mut().filter(|(_, placed)| placed.is_ok()).for_each(|(_, placed)| *placed = Err(failure.clone()));
    }
    let partitions = outcomes.into_iter().map(|(index, placed)| {
        let response = ReassignablePartitionResponse::default().with_partition_index(index).with_error_message(None);
        match placed {
            Ok(_) => response,
            Err(Failure { refusal, reason }) => {
                response.with_error_code(refusal.code()).with_error_message(reason.map(Into::into))
            }
        }
    });
    ReassignableTopicResponse::default().with_name(wanted.name).with_partitions(partitions.collect())
}

fn change(topic: &str, moves: &[(u32, Vec<NodeId>)]) -> Change {
    let nodes = moves.iter().map(|(index, nodes)| (index.to_string(), nodes.iter().map(|it| it.0).collect::<Vec<_>>()));
    Change::new("topic", "reassign", topic).with("replicas", nodes.collect::<serde_json::Value>())
}

/// Returns the replicas that a partition should move to, or its current replicas if the request cancels a move.
fn placement(
    ledgers: &Ledgers,
    topic: &Topic,
    wanted: &ReassignablePartition,
    may_resize: bool,
) -> Result<Vec<NodeId>, Failure> {
    let index = usize::try_from(wanted.partition_index).ok().filter(|index| *index < topic.partitions.len());
    let index = index.ok_or(Refusal::UnknownTopicOrPartition)?;
    match &wanted.replicas {
        Some(replicas) => {
            let nodes = placement::assigned_to(ledgers, index, replicas.iter().map(|id| id.0))?;
            // As in Kafka, if a reassignment is pending, its target defines the current replication factor.
            let target = Moving::of(ledgers, topic, index).map(|moving| moving.wanted);
            let factor = target.unwrap_or_else(|| placement::replicas(ledgers, topic, index)).len();
            if nodes.len() != factor && !may_resize {
                let reason = format!("the replication factor would change from {factor} to {}", nodes.len());
                return Err(Failure::new(Refusal::InvalidReplicationFactor, reason));
            }
            Ok(nodes)
        }
        None => {
            let moving = Moving::of(ledgers, topic, index).ok_or(Refusal::NoReassignmentInProgress)?;
            Ok(moving.now)
        }
    }
}
