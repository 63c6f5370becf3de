//! Keeps payloads and blocks at the organisation's nodes until its receipt archives have written them.
//!
//! As for [sinks](crate::kept_files), the organisation ledger tells all nodes how far each archive has come.
//!
//! | what | waits until the archives have |
//! |---|---|
//! | removing deleted batches, files and topics | passed the deletion |
//! | compacting our batches, and replacing our copies of partners' batches | written those batches |
//! | cutting a ledger | read its blocks |
//! | erasure | (never waits) |
//!
//! Payloads wait only for an archive that takes content. While a partner's payloads wait, they still count towards its
//! budget.

use std::time::Duration;
use waybill_connector::BatchCopy;
use waybill_consensus::node::Node;
use waybill_ledger::organisation::Command;
use waybill_ledger::organisation::sinks::{Archived, Mark, SinkId};
use waybill_ledger::state_machine::may_read;
use waybill_receipts::archiving::released_before;
use waybill_types::{Codec, LedgerId, NodeId, Offset};

const LEDGER_TIMEOUT: Duration = Duration::from_secs(5);
/// For this long after a start, the archives of dismissed nodes count too. By then a restored node has taken over its
/// predecessor's archive.
const TAKEN_OVER_WITHIN: Duration = Duration::from_secs(60);

/// How far all archives that take content have come in a ledger. `None` if there is none to wait for.
pub(crate) fn content_mark(node: &Node, ledger: LedgerId) -> Option<Mark> {
    mark(node, ledger, |archived| archived.has_content)
}

/// Whether a batch is before its log's start, and an archive has yet to take its content.
///
/// A batch that was on its way when it was deleted is still signed for, so it must be stored too.
pub(crate) fn awaits_deleted(node: &Node, copy: BatchCopy) -> bool {
    node.replica(copy.ledger).is_some_and(|replica| copy.last < replica.reader.log_start_offset())
        && content_mark(node, copy.ledger).is_some_and(|mark| mark.deleted_before <= copy.first)
}

/// Up to which time, in milliseconds since 1970, the archives let a ledger be cut.
pub(crate) fn cut_limit_ms(node: &Node, ledger: LedgerId) -> u64 {
    let Some(mark) = mark(node, ledger, |_| true) else { return u64::MAX };
    // The next block may have the same time.
    mark.time_ms.saturating_sub((mark.height < node.global().whole_height(ledger)).into())
}

fn mark(node: &Node, ledger: LedgerId, counts: impl Fn(&Archived) -> bool) -> Option<Mark> {
    let archives = node.organisation().receipt_archives();
    let is_running = |id: &SinkId| !is_dismissed(node, id.0) || node.serving_for() < TAKEN_OVER_WITHIN;
    let counted = archives.iter().filter(|(id, archived)| counts(archived) && is_running(id));
    let marks = counted.map(|(_, archived)| archived.marks.get(&ledger).copied().unwrap_or_default());
    let marks = marks.map(|mark| Mark { deleted_before: finished_before(node, ledger, mark), ..mark });
    let least = marks.reduce(|one, other| Mark {
        height: one.height.min(other.height),
        tree_size: one.tree_size.min(other.tree_size),
        next_offset: one.next_offset.min(other.next_offset),
        time_ms: one.time_ms.min(other.time_ms),
        deleted_before: one.deleted_before.min(other.deleted_before),
    });
    // A private topic has no receipts.
    least.filter(|_| node.global().topic_by_id(ledger.topic).is_none_or(|known| !known.topic.is_at_home()))
}

/// Returns the offset before which an archive that has passed `mark` has taken every batch that our nodes can have.
///
/// A mark from a revocation counts only until the next grant, even if that grant has been revoked again since. The
/// archive's alert about missed content uses [`released_before`], because this stricter value could make it false.
pub fn finished_before(node: &Node, ledger: LedgerId, mark: Mark) -> Offset {
    // A second revocation leaves two signs: a block after the mark's, and access that ended at or after the mark's
    // next offset.
    let may_be_outdated = mark.deleted_before == Mark::CLOSED
        && mark.height < node.global().whole_height(ledger)
        && end_of_access(node, ledger).is_some_and(|end| end >= mark.next_offset);
    if may_be_outdated { 0 } else { released_before(node.global(), ledger, node.org(), mark) }
}

/// Returns the ledger's end offset at the last moment at which our replica let us read, if it ever did.
pub fn end_of_access(node: &Node, ledger: LedgerId) -> Option<Offset> {
    let reader = &node.replica(ledger)?.reader;
    match reader.config().is_some_and(|config| may_read(&config, node.org())) {
        true => Some(reader.log_end_offset()),
        false => reader.involved().former_readers.get(node.org()).copied(),
    }
}

/// Whether a node that was one of ours has left the organisation.
pub fn is_dismissed(node: &Node, other: NodeId) -> bool {
    let roster = node.roster();
    let ours = roster.nodes_of(node.org());
    other != node.id() && ours.iter().all(|ours| ours.id != other)
}

/// Records how far an archive has come, or that it is gone. False if that must be repeated.
pub async fn report(node: &Node, id: SinkId, report: Option<Archived>) -> bool {
    node.global().system().rules().keep_files_for_sinks()
        && node.write_organisation(Command::ReceiptArchive((id, report)).to_bytes(), LEDGER_TIMEOUT).await.is_ok()
}
