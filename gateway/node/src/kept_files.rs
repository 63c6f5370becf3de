//! Keeps dropped and expired files until they have been written out.
//!
//! Such files stay at the organisation's nodes until its sinks and its [receipt archives](crate::unarchived) have
//! written them.

use crate::unarchived;
use std::sync::Arc;
use std::time::Duration;
use waybill_consensus::node::Node;
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::organisation::Command;
use waybill_ledger::organisation::sinks::{Mark, Unwritten};
use waybill_ledger::partition::{BatchEntry, ReadError, Reader};
use waybill_storage::hint::Hint;
use waybill_types::files::DropReason;
use waybill_types::{Codec, LedgerId, NodeId, Offset, TopicId};

const LEDGER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What the sinks of one topic and the receipt archives have yet to write, at one moment.
pub(crate) struct KeptFiles {
    sinks: Vec<Unwritten>,
    archived: Option<(Arc<GlobalLedger>, LedgerId, Mark)>,
}

impl KeptFiles {
    pub fn of(node: &Node, topic: TopicId) -> Self {
        let roster = node.roster();
        let is_ours = |id| roster.nodes_of(node.org()).iter().any(|ours| ours.id == id);
        let sinks = node.organisation().sinks();
        let of_topic = sinks.iter().filter(|((at, _), unwritten)| unwritten.topic == topic && is_ours(*at));
        let ledger = LedgerId::new(topic, 0);
        KeptFiles {
            sinks: of_topic.map(|(_, unwritten)| unwritten.clone()).collect(),
            archived: unarchived::content_mark(node, ledger).map(|mark| (node.global().clone(), ledger, mark)),
        }
    }

    /// Keeps every file of a topic. This is for a node that does not know yet what the sinks have written.
    pub fn all(topic: TopicId) -> Self {
        KeptFiles { sinks: vec![Unwritten::new(topic, [].into(), 0)], archived: None }
    }

    pub fn has_file(&self, file: Offset) -> bool {
        let is_archived = |(global, ledger, mark): &(Arc<GlobalLedger>, LedgerId, Mark)| {
            let dropped_at = || global.dropped_at(*ledger, file).or_log("a dropped file stays").flatten();
            file < mark.deleted_before || dropped_at().is_some_and(|leaf_index| leaf_index < mark.tree_size)
        };
        self.sinks.iter().any(|unwritten| unwritten.contains(file)) || !self.archived.iter().all(is_archived)
    }

    /// Whether a batch stays although its file is dropped.
    pub fn has(&self, entry: &BatchEntry) -> bool {
        entry.dropped.is_some_and(waits_for_sinks) && entry.file().is_some_and(|file| self.has_file(file))
    }

    /// Returns the lowest offset that may stay for a sink.
    pub fn first(&self) -> Offset {
        self.sinks.iter().map(Unwritten::first).min().unwrap_or(Offset::MAX)
    }
}

/// Whether a file that is dropped for this reason is still written to sinks.
pub fn waits_for_sinks(reason: DropReason) -> bool {
    match reason {
        DropReason::Deleted | DropReason::Replaced | DropReason::Expired | DropReason::Withdrawn => true,
        DropReason::Abandoned | DropReason::Refused | DropReason::Erased => false,
    }
}

/// If a dropped file's batch is kept, returns its entry in a form that the ledger checks allow to be read.
pub fn readable(node: &Node, reader: &Reader, entry: &BatchEntry) -> Option<Arc<BatchEntry>> {
    let is_kept = entry.dropped.is_some()
        && KeptFiles::of(node, entry.ledger.topic).has(entry)
        && !reader.erasures().touch(entry.base_offset, entry.last_offset());
    is_kept.then(|| Arc::new(BatchEntry { withheld: None, ..entry.clone() }))
}

/// The log start, extended back to the expired files that are kept.
pub fn first_readable(node: &Node, reader: &Reader) -> Result<Offset, ReadError> {
    extended_log_start(reader, KeptFiles::of(node, reader.ledger().topic).first())
}

/// The log start, extended back towards `offset` as far as the ledger still has entries.
pub(crate) fn extended_log_start(reader: &Reader, offset: Offset) -> Result<Offset, ReadError> {
    let log_start = reader.log_start_offset();
    let oldest = reader.pages(offset..).page_size(1).next_page()?;
    Ok(oldest.first().map_or(log_start, |first| first.base_offset.min(log_start)))
}

/// What the same sink had yet to write at another node, such as the one whose backup was restored.
pub fn left_by_predecessor(node: &Node, sink: u64, topic: TopicId) -> Option<Unwritten> {
    let sinks = node.organisation().sinks();
    let earlier =
        sinks.iter().filter(|((at, id), unwritten)| *at != node.id() && *id == sink && unwritten.topic == topic);
    earlier.map(|(_, unwritten)| unwritten).max_by_key(|unwritten| unwritten.first()).cloned()
}

/// Copies the reports of a lost node's sinks to this node, so that the restored files stay until its own sinks have
/// started. Returns false on failure.
///
/// The reports of sinks that this node does not have are withdrawn when its sinks start.
pub async fn inherit(node: &Node, predecessor: NodeId) -> bool {
    let sinks = node.organisation().sinks();
    let mut is_done = true;
    for ((_, sink), unwritten) in sinks.iter().filter(|((at, _), _)| *at == predecessor) {
        is_done &= report(node, *sink, Some(unwritten.clone())).await;
    }
    is_done
}

/// Records what one of this node's sinks has yet to write, or that it is gone. False if that must be repeated.
pub async fn report(node: &Node, sink: u64, unwritten: Option<Unwritten>) -> bool {
    let id = (node.id(), sink);
    if node.organisation().sinks().get(&id) == unwritten.as_ref() {
        return true;
    }
    node.global().system().rules().keep_files_for_sinks()
        && node.write_organisation(Command::Sink((id, unwritten)).to_bytes(), LEDGER_TIMEOUT).await.is_ok()
}

/// Resolves when this node has all that sinks and receipt archives have reported so far.
pub async fn await_reports(node: &Node) {
    while node.organisation_barrier(LEDGER_TIMEOUT).await.is_err() {
        waybill_tasks::tick(RETRY_PAUSE).await;
    }
}
