//! This module finds the first record that a reader lacks in one partition.

use super::{PartitionBacklog, Unknown};
use waybill_consensus::node::Node;
use waybill_ledger::global::StoreError;
use waybill_ledger::organisation::SharePosition;
use waybill_ledger::partition::{BatchEntry, Reader, Withheld};
use waybill_ledger::state_machine::FetchDenied;
use waybill_types::{LedgerId, Offset, OrgId};

/// After passing this many batches that the reader does not need, a search jumps to this many offsets before the end.
/// That bounds the work for a partner that writes nearly everything itself, at the price of missing another sender's
/// batch in between.
const PASSED_MAX: usize = 4096;
const ENTRIES_PER_LOOKUP: usize = 256;

/// What is known of one reader's backlog in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Measured {
    Known(PartitionBacklog),
    Unknown(Unknown),
}

/// Measures the backlog that a partner has not signed for. The partner is already known to need nothing before `from`.
pub(super) fn of_partner(
    node: &Node,
    reader: &Reader,
    partner: &OrgId,
    from: Offset,
) -> Result<PartitionBacklog, StoreError> {
    let may_lack = from < reader.high_watermark();
    let received = if may_lack { node.global().last_received(reader.ledger(), partner)? } else { None };
    let now_ms = node.clock().now_ms();
    first_needed(reader, from.max(received.map_or(0, |last| last.saturating_add(1))), |entry| {
        Ok(entry.sender != *partner
            && !matches!(reader.may_fetch(partner, entry, now_ms), Err(FetchDenied::Because(_)))
            && !reader.failed_checks(entry.base_offset)?.contains_key(partner))
    })
}

/// Measures a group's backlog in a partition in which it may have no position. A partition without records has no
/// backlog, wherever the group will begin.
pub(super) fn of_group_in(
    node: &Node,
    ledger: LedgerId,
    position: Option<&SharePosition>,
) -> Result<Measured, StoreError> {
    let Some(replica) = node.replica(ledger) else { return Ok(Measured::Unknown(Unknown::NotHere)) };
    if let Some(position) = position {
        return of_group(&replica.reader, position).map(Measured::Known);
    }
    Ok(match first_needed(&replica.reader, 0, |entry| Ok(!entry.is_hidden()))? {
        empty @ PartitionBacklog { records: 0, .. } => Measured::Known(empty),
        PartitionBacklog { end, records, .. } => Measured::Unknown(Unknown::NoPosition { end, records_max: records }),
    })
}

/// What a group has not read.
pub(super) fn of_group(reader: &Reader, position: &SharePosition) -> Result<PartitionBacklog, StoreError> {
    let from = |offset| first_needed(reader, offset, |entry| Ok(!entry.is_hidden()));
    let unread = from(position.next)?;
    match position.outstanding_from(reader.log_start_offset()) {
        0 => Ok(unread),
        outstanding => Ok(PartitionBacklog { records: unread.records + outstanding, ..from(position.start())? }),
    }
}

/// Finds the first batch that the reader `needs`. It skips what no reader gets: markers, and deleted, erased or
/// rejected batches. A marker at the end of a partition would otherwise be a backlog that ages for ever.
fn first_needed(
    reader: &Reader,
    from: Offset,
    needs: impl Fn(&BatchEntry) -> Result<bool, StoreError>,
) -> Result<PartitionBacklog, StoreError> {
    let partition = reader.ledger().partition;
    let end = reader.high_watermark();
    let erasures = reader.erasures();
    // Look up a single entry at first, because the first batch is nearly always the one that is needed.
    let mut pages = reader.pages(from.max(reader.log_start_offset())..end).growing(1, ENTRIES_PER_LOOKUP);
    let mut passed = 0;
    while !pages.is_finished() {
        let page_start = pages.position();
        let entries = pages.next_page()?;
        for entry in &entries {
            let is_gone =
                entry.withheld == Some(Withheld::Rejected) || erasures.touch(entry.base_offset, entry.last_offset());
            if !entry.is_marker() && !is_gone && needs(entry)? {
                let next = page_start.max(entry.base_offset);
                let oldest_ms = Some(entry.time_ms);
                let records = end.abs_diff(next).saturating_sub(reader.skipped_from(next)?);
                return Ok(PartitionBacklog { partition, next, end, records, oldest_ms });
            }
        }
        passed += entries.len();
        if passed >= PASSED_MAX {
            pages.skip_to(end - PASSED_MAX as Offset);
        }
    }
    Ok(PartitionBacklog { partition, next: end, end, records: 0, oldest_ms: None })
}
