//! Defines the name and id of the topic from which clients read the organisation's events.

use waybill_protocol::error::{Failure, Refusal};
use waybill_types::TopicId;

/// The name of the events topic.
pub const NAME: &str = "__waybill_events";
/// The id of the events topic, in every organisation. A partner can give its own topic any id, so a partner's topic
/// with this id is ignored.
pub const ID: TopicId = TopicId(*b"__waybill_events");

/// Returns the error for an attempt to create, write, change or share the events topic.
pub fn read_only(refusal: Refusal) -> Failure {
    Failure::new(
        refusal,
        format!(
            "{NAME} contains the organisation's events: it can only be read, and only by the organisation's own clients"
        ),
    )
}
