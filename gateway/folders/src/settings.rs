//! What the configuration says of sources and sinks.

use crate::medium::Medium;
use std::time::Duration;

/// A node's sources and sinks.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// At most one for each topic.
    pub sources: Vec<SourceSettings>,
    /// Any number for each topic.
    pub sinks: Vec<SinkSettings>,
}

/// A folder or a bucket's prefix whose files are sent.
#[derive(Clone, Debug)]
pub struct SourceSettings {
    /// As the organisation's clients call it.
    pub topic: String,
    /// Where the originals are.
    pub medium: Medium,
    /// How long a file must stay unchanged before it is sent.
    pub settle: Duration,
    /// The pause between two scans, unless the system reports a change.
    pub scan_every: Duration,
    /// What becomes of an original.
    pub after: AfterDelivery,
}

/// What becomes of an original when every reader has signed for it.
#[derive(Clone, Debug)]
pub enum AfterDelivery {
    /// Nothing.
    Keep,
    /// It is moved to another folder, or to another prefix of its bucket.
    Move(Medium),
    /// It is deleted.
    Delete,
}

/// A folder or a bucket's prefix that gets a topic's files.
#[derive(Clone, Debug)]
pub struct SinkSettings {
    /// As the organisation's clients call it.
    pub topic: String,
    /// The path as it is written in the configuration. With the topic, it identifies the sink.
    pub path: String,
    /// Where the files go.
    pub medium: Medium,
}
