//! The name and id under which clients read the organisation's events.

use waybill_protocol::error::{Failure, Refusal};
use waybill_types::TopicId;

/// Its name.
pub const NAME: &str = "__waybill_events";
/// Its id, in every organisation. A partner can give a topic any id, so one that has this id is ignored.
pub const ID: TopicId = TopicId(*b"__waybill_events");

/// The error for an attempt to create, write, change or share it.
pub fn read_only(refusal: Refusal) -> Failure {
    Failure::new(
        refusal,
        format!(
            "{NAME} contains the organisation's events: it can only be read, and only by the organisation's own clients"
        ),
    )
}
