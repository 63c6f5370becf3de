//! Finds all erasures that concern the batches in a partition's log.
//!
//! The state machine drops an erasure once the log start has passed it. But if the log starts in the middle of a batch,
//! the batch stays, and one of its payloads may still have the erased record.

use std::ops::RangeInclusive;
use waybill_consensus::node::Node;
use waybill_ledger::evidence::SourceError;
use waybill_ledger::partition::{ReadError, Reader};
use waybill_ledger::state_machine::Erasures;
use waybill_types::{Offset, Rules};

/// Returns the erasures in all batches of the log. Any code that keeps or copies a payload must use these, and not only
/// the state machine's.
pub fn erasures_in_log(node: &Node, reader: &Reader) -> Result<Erasures, SourceError> {
    let in_force = reader.erasures();
    let deleted =
        deleted_of_first_batch(reader)?.filter(|_| reader.rules().is_some_and(Rules::erasures_outlive_the_log));
    let dropped = deleted.map(|offsets| node.global().erasures(reader.ledger(), offsets)).transpose()?;
    Ok(in_force.with(dropped.into_iter().flatten().filter(|erasure| erasure.sender.is_some())))
}

/// Returns the deleted offsets of the log's first batch, if the log starts in the middle of it.
pub(super) fn deleted_of_first_batch(reader: &Reader) -> Result<Option<RangeInclusive<Offset>>, ReadError> {
    let log_start = reader.log_start_offset();
    let first = if log_start > 0 { reader.entry_at(log_start)? } else { None };
    Ok(first.map(|first| first.base_offset..=log_start - 1).filter(|deleted| !deleted.is_empty()))
}
