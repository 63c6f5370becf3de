//! This module serves the requests of share groups (KIP-932). The state machine is [`waybill_groups::share`], and
//! [`waybill_broker::shares`] forwards requests to it.

pub mod acknowledge;
pub mod fetch;
pub mod members;
pub mod offsets;

use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;
use waybill_broker::access::{Authorised, Session};
use waybill_broker::shares::Member;
use waybill_ledger::organisation::{AclOperation, GROUP_NAME_BYTES_MAX};
use waybill_node::names::NamedTopic;
use waybill_protocol::error::{Failure, Refusal};

/// The maximum length of a member id, which as in Kafka is the length of a UUID in text form.
const MEMBER_ID_BYTES_MAX: usize = 36;

/// Identifies the member that sent a request, after checking its ids and that the client may read with the group.
fn member(session: &Session, group: Option<&GroupId>, id: Option<&StrBytes>) -> Result<Member, Failure> {
    let invalid = |reason| Failure::new(Refusal::InvalidRequest, reason);
    let group = group.filter(|group| (1..=GROUP_NAME_BYTES_MAX).contains(&group.len()));
    let group = group.ok_or_else(|| invalid("the group id must have 1 to 1,024 bytes"))?;
    // The name is copied, so that a share session does not keep the request's frame alive.
    let group = session.group(&GroupId(group.to_string().into()), AclOperation::Read)?;
    let id = id.filter(|id| (1..=MEMBER_ID_BYTES_MAX).contains(&id.len()));
    let id = id.ok_or_else(|| invalid("the member id must have 1 to 36 bytes"))?;
    Ok(Member { group, id: id.to_string().into() })
}

/// A topic by the id that the client knows.
fn topic(session: &Session, id: Uuid, operation: AclOperation) -> Result<Authorised<NamedTopic>, Failure> {
    if id.is_nil() { Err(Refusal::UnknownTopicId.into()) } else { session.topic_by_name_or_id("", id, operation) }
}

/// Adds the reason to a refusal of the coordinator.
fn explained(refusal: Refusal, group: &str) -> Failure {
    match refusal {
        Refusal::UnknownGroup => Failure::new(refusal, format!("Group {group} is not a share group.")),
        Refusal::UnsupportedVersion => {
            Failure::new(refusal, "share groups need rules 0.4: see `waybill network rules`")
        }
        Refusal::Group(error) => Failure::new(refusal, error),
        _ => refusal.into(),
    }
}

/// The error code and message of a response.
fn error(failure: Option<&Failure>) -> (i16, Option<StrBytes>) {
    failure.map_or((0, None), |failure| (failure.refusal.code(), failure.reason.clone().map(Into::into)))
}
