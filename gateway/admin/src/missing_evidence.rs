//! Warns a caller who reads evidence that some of it may still be missing.
//!
//! The warnings go into response headers, so that receipts, audits, statements and backups keep their formats.

use axum::http::HeaderValue;
use axum::response::Response;
use waybill_consensus::node::{Awaited, Node, Outstanding};
use waybill_ledger::state_machine::Topic;
use waybill_node::hurrying::{self, Scope};
use waybill_types::TopicId;
use waybill_types::plural::count;

/// A response has this header once for each warning. Its value is a sentence for people.
pub const MISSING_EVIDENCE_HEADER: &str = "waybill-missing-evidence";

/// The warnings for one reader. There are none if the evidence is complete.
#[must_use = "the reader must be told of missing evidence"]
#[derive(Debug, Default)]
pub struct MissingEvidence(pub Vec<String>);

impl MissingEvidence {
    /// Words a warning for each piece of evidence that was still outstanding when a wait ended.
    pub fn of(node: &Node, outstanding: &Outstanding) -> Self {
        MissingEvidence(hurrying::warnings(node, outstanding))
    }

    /// Waits for a topic's evidence, and returns warnings about whatever has not arrived.
    pub async fn await_topic(node: &Node, topic: TopicId, awaited: Awaited) -> Self {
        Self::of(node, &hurrying::before_reading(node, &Scope::Topic(topic), awaited).await)
    }

    /// Warns that an answer from this node's replicas leaves out the partitions that it does not follow.
    pub fn of_unfollowed(node: &Node, topic: &Topic) -> Self {
        let elsewhere = topic.ledgers().filter(|ledger| node.replica(*ledger).is_none()).count();
        let warning = || format!("this leaves out {}, which this node does not follow", count(elsewhere, "partition"));
        MissingEvidence(Vec::from_iter((elsewhere > 0).then(warning)))
    }

    /// Adds the warnings to the response that has the evidence.
    pub fn attach(&self, mut response: Response) -> Response {
        for warning in &self.0 {
            // A warning may quote an error with any characters in it, but a header allows only printable ASCII.
            let printable = warning.replace(|character: char| !(' '..='~').contains(&character), "?");
            if let Ok(value) = HeaderValue::try_from(printable) {
                response.headers_mut().append(MISSING_EVIDENCE_HEADER, value);
            }
        }
        response
    }
}
