//! This module serves DeleteTopics, versions 1 to 6.
//!
//! A topic is identified by its name or, from version 6, by its id. Only the owner may delete a topic. Deleting a
//! partner's topic merely removes the name that our organisation has bound to it.

use crate::api::together::{distinct, together};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::time::Duration;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::topics;
use waybill_broker::topics::Topics;
use waybill_ledger::organisation::AclOperation;
use waybill_protocol::error::{Failure, Refusal};

/// Deletes the topics. A topic that is named more than once gets a single error.
pub async fn handle(session: &Session, topics: &Topics, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let timeout = topics::clamp_timeout(request.timeout_ms);
    let by_name = request.topic_names.into_iter().map(|name| DeleteTopicState::default().with_name(Some(name)));
    let wanted: Vec<_> = request.topics.into_iter().chain(by_name).collect();
    let results = together(distinct(wanted, key), |(topic, is_repeated)| async move {
        let result = DeletableTopicResult::default().with_name(topic.name.clone()).with_topic_id(topic.topic_id);
        if is_repeated {
            return refused(result, Refusal::InvalidRequest, Some("Duplicate topic.".to_string()));
        }
        delete(session, topics, &topic, result, timeout).await
    });
    DeleteTopicsResponse::default().with_responses(results.await)
}

fn key(topic: &DeleteTopicState) -> (Option<String>, uuid::Uuid) {
    (topic.name.as_ref().map(|name| name.to_string()), topic.topic_id)
}

fn refused(result: DeletableTopicResult, refusal: Refusal, reason: Option<String>) -> DeletableTopicResult {
    result.with_error_code(refusal.code()).with_error_message(reason.map(Into::into))
}

async fn delete(
    session: &Session,
    topics: &Topics,
    wanted: &DeleteTopicState,
    result: DeletableTopicResult,
    timeout: Duration,
) -> DeletableTopicResult {
    let topic = match &wanted.name {
        Some(_) if !wanted.topic_id.is_nil() => {
            let reason = "a topic is deleted by name or by id, not by both".to_string();
            return refused(result, Refusal::InvalidRequest, Some(reason));
        }
        Some(name) => session.topic(name, AclOperation::Delete),
        None => session.topic_by_id(wanted.topic_id, AclOperation::Delete),
    };
    let topic = match topic {
        Ok(topic) => topic,
        Err(Failure { refusal, reason }) => {
            let name = wanted.name.as_ref().filter(|name| session.may_free(name));
            return match name {
                Some(name) => match session
                    .begin(Change::new("name", "free", name.as_str()))
                    .end(topics.naming.free_name(name).await)
                {
                    Ok(()) => result,
                    Err(refusal) => refused(result, refusal, None),
                },
                None => refused(result, refusal, reason),
            };
        }
    };
    let result = result
        .with_name(Some(TopicName(StrBytes::from_string(topic.name.clone()))))
        .with_topic_id(uuid::Uuid::from_bytes(topic.id().0));
    match topics.delete(session, &topic, timeout).await {
        Ok(()) => result,
        Err(Failure { refusal, reason }) => refused(result, refusal, reason),
    }
}
