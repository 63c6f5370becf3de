//! The spans that say which node and which partition a line of the log is about.
//!
//! Both have the level `ERROR`, so that no level hides a span and shows a line in it. They also share one target, which
//! a filter by module can let through. Each is made once, when its node or replica starts, and is only entered after that.

use std::fmt::Display;
use tracing::{Span, error_span};

/// The target of these spans. No line has it.
pub const TARGET: &str = "waybill::span";

/// The span of all that a node does. It is in no other span, so entering two of one node names that node once.
pub fn node(id: impl Display, org: impl Display) -> Span {
    error_span!(target: TARGET, parent: None, "node", %id, %org)
}

/// The span of a node's work on one partition.
pub fn partition(node: &Span, topic: impl Display, partition: u32) -> Span {
    error_span!(target: TARGET, parent: node, "partition", %topic, partition)
}
