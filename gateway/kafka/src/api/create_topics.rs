//! This module serves CreateTopics, versions 2 to 7.
//!
//! Each topic is created by one entry on the system ledger, or on the organisation's ledger if the topic is private.
//!
//! A replication factor below the default is raised to the default, because existing tools ask for 1 or 3 and must work
//! unchanged. The response reports the actual factor. A client may also choose the replicas itself: each partition then
//! has at most one node per organisation, or three nodes of the client's own organisation.

use crate::api::describe_configs::topic_settings;
use crate::api::together::{distinct, together};
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use std::time::Duration;
use uuid::Uuid;
use waybill_broker::access::Session;
use waybill_broker::topics;
use waybill_broker::topics::Topics;
use waybill_node::policy::{NewTopic, placement, settings};
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::wire::response::{EncodeError, Response};
use waybill_protocol::wire::versions::Api;

/// Creates the topics, or only validates the request. A topic that is named more than once gets a single error.
pub async fn handle(session: &Session, topics: &Topics, request: CreateTopicsRequest) -> Result<Response, EncodeError> {
    let timeout = topics::clamp_timeout(request.timeout_ms);
    let wanted = distinct(request.topics, |topic| topic.name.clone());
    let counts = wanted.iter().map(|(topic, _)| match topic.num_partitions {
        -1 if topic.assignments.is_empty() => topics.settings.default_partitions,
        given => given,
    });
    let total = &topics::check_total(counts);
    let outcomes = together(wanted, |(topic, is_repeated)| async move {
        let outcome = match total {
            _ if is_repeated => Err(Failure::new(Refusal::InvalidRequest, "Duplicate topic name.")),
            Err(failure) => Err(failure.clone()),
            Ok(()) => Box::pin(create(session, topics, &topic, request.validate_only, timeout)).await,
        };
        (topic.name, outcome)
    });
    let results = outcomes.await.into_iter().map(|(name, outcome)| {
        let result = CreatableTopicResult::default().with_name(name);
        match outcome {
            Ok(created) => result
                .with_error_message(None)
                .with_topic_id(created.id)
                .with_num_partitions(created.partitions as i32)
                .with_replication_factor(created.replicas as i16)
                .with_configs(Some(configs(&created.settings, topics))),
            Err(failure) => result
                .with_error_code(failure.refusal.code())
                .with_error_message(failure.reason.map(Into::into))
                .with_num_partitions(-1)
                .with_replication_factor(-1)
                .with_configs(None),
        }
    });
    session.context.answer_each(Api::CreateTopics, results)
}

/// The facts that the response reports about a created topic.
pub(super) struct Created {
    id: Uuid,
    partitions: usize,
    replicas: usize,
    settings: Vec<(String, String)>,
}

fn configs(given: &[(String, String)], topics: &Topics) -> Vec<CreatableTopicConfigs> {
    let configs = topic_settings(given, topics.ledgers.system().rules()).map(|setting| {
        CreatableTopicConfigs::default()
            .with_name(setting.name.into())
            .with_value(Some(setting.value.into()))
            .with_read_only(setting.read_only)
            .with_config_source(setting.source as i8)
    });
    configs.collect()
}

pub(super) async fn create(
    session: &Session,
    topics: &Topics,
    topic: &CreatableTopic,
    validate_only: bool,
    timeout: Duration,
) -> Result<Created, Failure> {
    let chosen = !topic.assignments.is_empty();
    if chosen && (topic.num_partitions, topic.replication_factor) != (-1, -1) {
        let reason = "an assignment says how many partitions and replicas there are: leave both numbers at -1";
        return Err(Failure { refusal: Refusal::InvalidRequest, reason: Some(reason.to_string()) });
    }
    let assignments = topic.assignments.iter();
    let assignments = assignments
        .map(|assignment| (assignment.partition_index, assignment.broker_ids.iter().map(|id| id.0).collect()));
    let given = topic.configs.iter().map(|config| (config.name.as_str(), config.value.as_deref()));
    let settings = settings::check(given, topics.ledgers.system().rules())
        .map_err(|reason| Failure { refusal: Refusal::InvalidConfig, reason: Some(reason) })?;
    let new = NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assigned: if chosen { Some(placement::assigned(&topics.ledgers, 0, assignments)?) } else { None },
        settings,
        is_implicit: false,
    };
    let new = session.new_topic(new)?;
    let (id, partitions, settings) = if validate_only {
        let planned = topics.plan(&new)?;
        (Uuid::nil(), planned.partitions, planned.settings)
    } else {
        let created = topics.create_for(session, &new, timeout).await?;
        (Uuid::from_bytes(created.id.0), created.partitions.clone(), created.policy.settings.clone())
    };
    Ok(Created { id, partitions: partitions.len(), replicas: partitions.first().map_or(0, Vec::len), settings })
}
