//! This module defines how the node's sources and sinks report on their files.

use super::FileTopic;
use std::sync::{Arc, Weak};
use waybill_ledger::partition::BatchEntry;
use waybill_tasks::BoxFuture;
use waybill_types::{Offset, codec_enum, codec_struct};

/// How far a file has come. Sinks store the variants' codes on disk, so the codes must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The file will be tried again.
    Waiting,
    /// The file is left out.
    Skipped,
    /// The file is in its topic.
    Sent,
    /// The file has appeared in a sink.
    Written,
    /// A topic or a sink has refused the file.
    Refused,
}
codec_enum!(Stage { 1 => Waiting, 2 => Skipped, 3 => Sent, 4 => Written, 5 => Refused });

/// What has last happened to a file at one source or sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// In milliseconds since 1970.
    pub time_ms: u64,
    /// The stage that the file has reached.
    pub stage: Stage,
    /// The reason, such as "it is open for writing". It may be empty, and never contains a file's name.
    pub reason: String,
}
codec_struct!(Event { time_ms, stage, reason });

/// A running source.
pub trait SourceView: Send + Sync {
    /// Returns the path of the source's folder or bucket.
    fn path(&self) -> String;

    /// Returns the first `limit` names that the source has seen but not sent, among those that have this prefix and
    /// sort after `after`.
    fn unsent(&self, prefix: &str, after: &str, limit: usize) -> Vec<(String, Event)>;
}

/// A running sink.
pub trait SinkView: Send + Sync {
    /// Returns the path of the sink's folder or bucket.
    fn path(&self) -> String;

    /// What has become of the file whose manifest is at this offset, if the sink knows.
    fn event(&self, manifest: Offset) -> Option<Event>;

    /// Resolves when a file is durably queued to be written once more. The error is a message.
    fn write_again<'a>(&'a self, manifest: &'a BatchEntry) -> BoxFuture<'a, Result<(), String>>;
}

/// The source and the sinks of one topic at this node.
#[derive(Default)]
pub(super) struct Folders {
    pub source: Option<Weak<dyn SourceView>>,
    pub sinks: Vec<Weak<dyn SinkView>>,
}

impl Folders {
    pub fn has_sinks(&self) -> bool {
        self.sinks.iter().any(|sink| sink.strong_count() > 0)
    }
}

impl FileTopic {
    /// Makes a source's files visible to users, for as long as the source lives.
    pub fn attach_source(&self, source: Arc<dyn SourceView>) {
        self.log.folders.lock().source = Some(Arc::downgrade(&source));
    }

    /// Registers a sink. While the sink lives, this node does not check partners' files itself, so the sink must read
    /// or [check](super::File::check) each file until the organisation has signed for it.
    pub fn attach_sink(&self, sink: Arc<dyn SinkView>) {
        let sinks = &mut self.log.folders.lock().sinks;
        sinks.retain(|sink| sink.strong_count() > 0);
        sinks.push(Arc::downgrade(&sink));
    }
}
