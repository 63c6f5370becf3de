//! This module creates the spans that say which node and which partition a log line is about.
//!
//! Both spans have the level `ERROR`, so that no log level can show a line while hiding its span. They also share one
//! target, which a filter by module can let through. Each span is created once, when its node or replica starts, and
//! after that is only entered.

use std::fmt::Display;
use tracing::{Span, error_span};

/// The target of these spans. No log line uses it.
pub const TARGET: &str = "waybill::span";

/// Creates the span for everything that a node does. It has no parent, so entering two spans of one node names that
/// node only once.
pub fn node(id: impl Display, org: impl Display) -> Span {
    error_span!(target: TARGET, parent: None, "node", %id, %org)
}

/// The span of a node's work on one partition.
pub fn partition(node: &Span, topic: impl Display, partition: u32) -> Span {
    error_span!(target: TARGET, parent: node, "partition", %topic, partition)
}
