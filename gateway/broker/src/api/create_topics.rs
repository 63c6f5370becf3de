//! CreateTopics, versions 2 to 7: a transaction on the system ledger per topic.
//!
//! A replication factor below the default is raised to the default, because existing tools ask for 1 or 3 and must work
//! unchanged. The response reports the actual factor. A client may also choose the replicas itself, with at most one
//! node per organisation for each partition.

use crate::access::Session;
use crate::api::describe_configs::topic_settings;
use crate::api::together::{distinct, together};
use crate::topics::{self, Topics};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use std::time::Duration;
use waybill_node::policy::{NewTopic, placement, settings};
use waybill_protocol::error::{Failure, Refusal};

/// Creates the topics, or only validates the request. A topic that is named more than once gets a single error.
pub async fn handle(session: &Session, topics: &Topics, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let timeout = topics::clamp_timeout(request.timeout_ms);
    let wanted = distinct(request.topics, |topic| topic.name.clone());
    let results = together(wanted, |(topic, is_repeated)| async move {
        let outcome = if is_repeated {
            Err(Failure::new(Refusal::InvalidRequest, "Duplicate topic name."))
        } else {
            create(session, topics, &topic, request.validate_only, timeout).await
        };
        let result = outcome.unwrap_or_else(|failure| {
            CreatableTopicResult::default()
                .with_error_code(failure.refusal.code())
                .with_error_message(failure.reason.map(Into::into))
                .with_num_partitions(-1)
                .with_replication_factor(-1)
                .with_configs(None)
        });
        result.with_name(topic.name)
    });
    CreateTopicsResponse::default().with_topics(results.await)
}

async fn create(
    session: &Session,
    topics: &Topics,
    topic: &CreatableTopic,
    validate_only: bool,
    timeout: Duration,
) -> Result<CreatableTopicResult, Failure> {
    let chosen = !topic.assignments.is_empty();
    if chosen && (topic.num_partitions, topic.replication_factor) != (-1, -1) {
        let reason = "an assignment says how many partitions and replicas there are: leave both numbers at -1";
        return Err(Failure { refusal: Refusal::InvalidRequest, reason: Some(reason.to_string()) });
    }
    let assignments = topic.assignments.iter();
    let assignments = assignments
        .map(|assignment| (assignment.partition_index, assignment.broker_ids.iter().map(|id| id.0).collect()));
    let given = topic.configs.iter().map(|config| (config.name.as_str(), config.value.as_deref()));
    settings::check(given.clone())
        .map_err(|reason| Failure { refusal: Refusal::InvalidConfig, reason: Some(reason) })?;
    let new = NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assigned: if chosen { Some(placement::assigned(&topics.ledgers, 0, assignments)?) } else { None },
        settings: given.filter_map(|(name, value)| Some((name.to_string(), value?.to_string()))).collect(),
    };
    let new = session.new_topic(new)?;
    let configs = topic_settings(&new.settings).map(|setting| {
        CreatableTopicConfigs::default()
            .with_name(setting.name.into())
            .with_value(Some(setting.value.to_string().into()))
            .with_read_only(setting.read_only)
            .with_config_source(setting.source as i8)
    });
    let configs = configs.collect();
    let (id, partitions) = if validate_only {
        let planned = topics.plan(&new)?;
        (uuid::Uuid::nil(), planned.partitions)
    } else {
        let created = topics.create(&new, timeout).await?;
        (uuid::Uuid::from_bytes(created.id.0), created.partitions.clone())
    };
    Ok(CreatableTopicResult::default()
        .with_error_message(None)
        .with_topic_id(id)
        .with_num_partitions(partitions.len() as i32)
        .with_replication_factor(partitions.first().map_or(0, |replicas| replicas.len() as i16))
        .with_configs(Some(configs)))
}
