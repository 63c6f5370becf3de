//! This module serves CreatePartitions, versions 0 to 3 (KIP-195).
//!
//! For each topic, one entry on the system ledger sets the new partition count. Only the topic's owner may add
//! partitions.

use crate::api::together::{distinct, together};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::topics;
use waybill_broker::topics::Topics;
use waybill_ledger::organisation::AclOperation;
use waybill_node::policy::placement;
use waybill_protocol::error::{Failure, Refusal};

/// Adds partitions, or only validates the request. A topic that is named more than once gets a single error.
pub async fn handle(session: &Session, topics: &Topics, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
    let timeout = topics::clamp_timeout(request.timeout_ms);
    let wanted = distinct(request.topics, |topic| topic.name.clone());
    let total = &topics::check_total(wanted.iter().map(|(topic, _)| topic.count));
    let results = together(wanted, |(topic, is_repeated)| async move {
        let outcome = if is_repeated {
            Err(Failure::new(Refusal::InvalidRequest, "Duplicate topic name."))
        } else if total.is_err() {
            total.clone()
        } else {
            Box::pin(add_partitions(session, topics, &topic, request.validate_only, timeout)).await
        };
        let result = CreatePartitionsTopicResult::default().with_name(topic.name).with_error_message(None);
        match outcome {
            Ok(()) => result,
            Err(Failure { refusal, reason }) => {
                result.with_error_code(refusal.code()).with_error_message(reason.map(Into::into))
            }
        }
    });
    CreatePartitionsResponse::default().with_results(results.await)
}

/// Brings a topic to the wanted number of partitions.
///
/// The ledger's entry repeats the present partitions, so it is refused if this node has missed a change of them. The
/// entry is then planned again, because clients take that refusal to mean that the topic has enough partitions.
pub(super) async fn add_partitions(
    session: &Session,
    topics: &Topics,
    wanted: &CreatePartitionsTopic,
    validate_only: bool,
    timeout: Duration,
) -> Result<(), Failure> {
    let deadline = Instant::now() + timeout;
    let topic = session.topic(&wanted.name, AclOperation::Alter)?;
    let mut topic = if validate_only { topic } else { topics.created(session, topic, AclOperation::Alter).await? };
    loop {
        let first = topic.topic.partitions.len();
        let assigned = wanted.assignments.as_ref().map(|assignments| {
            let replicas = assignments.iter().map(|assignment| assignment.broker_ids.iter().map(|id| id.0).collect());
            placement::assigned(&topics.ledgers, first, (first as i32..).zip(replicas))
        });
        let planned = topics.plan_partitions(&topic, wanted.count, assigned.transpose()?)?;
        if validate_only {
            return Ok(());
        }
        let change = Change::new("topic", "add-partitions", &topic.name).with("partitions", wanted.count);
        let time_left = deadline.saturating_duration_since(Instant::now());
        let added = session.begin(change).end(topics.add_partitions(planned, time_left).await);
        if !matches!(added, Err(Failure { refusal: Refusal::InvalidPartitions, .. })) {
            return added;
        }
        let present = session.topic(&wanted.name, AclOperation::Alter)?;
        if present.topic.partitions == topic.topic.partitions {
            return added;
        }
        topic = present;
    }
}
