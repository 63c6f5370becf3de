//! What the node's sources and sinks tell of their files.

use super::FileTopic;
use std::sync::{Arc, Weak};
use waybill_ledger::partition::BatchEntry;
use waybill_tasks::BoxFuture;
use waybill_types::{Offset, codec_enum, codec_struct};

/// How far a file has come. Sinks store the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It will be tried again.
    Waiting,
    /// It is left out.
    Skipped,
    /// It is in its topic.
    Sent,
    /// It has appeared in a sink.
    Written,
    /// A topic or a sink does not take it.
    Refused,
}
codec_enum!(Stage { 1 => Waiting, 2 => Skipped, 3 => Sent, 4 => Written, 5 => Refused });

/// What has last happened to a file at one source or sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// In milliseconds since 1970.
    pub time_ms: u64,
    /// The result.
    pub stage: Stage,
    /// Why, as in "it is open for writing". It may be empty, and has no file's name.
    pub reason: String,
}
codec_struct!(Event { time_ms, stage, reason });

/// A running source.
pub trait SourceView: Send + Sync {
    /// Its folder or bucket.
    fn path(&self) -> String;

    /// The first `limit` names with this prefix that sort after `after`, and that it has seen and not sent.
    fn unsent(&self, prefix: &str, after: &str, limit: usize) -> Vec<(String, Event)>;
}

/// A running sink.
pub trait SinkView: Send + Sync {
    /// Its folder or bucket.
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
    /// Shows a source's files to users, for as long as it lives.
    pub fn attach_source(&self, source: Arc<dyn SourceView>) {
        self.log.folders.lock().source = Some(Arc::downgrade(&source));
    }

    /// While a sink lives, this node leaves partners' files to it. It must read or [check](super::File::check) each until the
    /// organisation has signed for it.
    pub fn attach_sink(&self, sink: Arc<dyn SinkView>) {
        let sinks = &mut self.log.folders.lock().sinks;
        sinks.retain(|sink| sink.strong_count() > 0);
        sinks.push(Arc::downgrade(&sink));
    }
}
