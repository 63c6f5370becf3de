//! This module asks the connector to read ahead for a consumer that is behind. The next payloads are then read while
//! the current response is being sent.

use super::{Exchange, has_records, prepare};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use waybill_ledger::partition::BatchEntry;
use waybill_node::ledgers::Partition;
use waybill_storage::hint::Hint;
use waybill_types::{LedgerId, Offset};

/// How many responses are read ahead. With only one, a quick consumer would ask for that response before it had been
/// read.
const RESPONSES: usize = 2;
/// The limit on cursors, which departed consumers leave behind. At the limit all are forgotten, which costs each
/// remaining consumer one repeated read.
const CURSORS_MAX: usize = 4096;

/// How far the connector has read ahead for each consumer, keyed by the offset of the consumer's next fetch. This
/// avoids asking for a payload twice: it could be read again after its consumer has taken it, and would then only waste
/// memory.
#[derive(Debug, Default)]
pub struct Cursors(Mutex<HashMap<(LedgerId, Offset), Offset>>);

impl Cursors {
    /// Moves a consumer's cursor past `served`, and returns the further offsets that should now be read ahead.
    fn advance(&self, ledger: LedgerId, served: Range<Offset>, end: Offset) -> Range<Offset> {
        let mut cursors = self.0.lock();
        let from = cursors.remove(&(ledger, served.start)).unwrap_or(0).max(served.end);
        let to = (served.end + RESPONSES as Offset * (served.end - served.start)).min(end).max(from);
        if cursors.len() >= CURSORS_MAX {
            cursors.clear();
        }
        if to > served.end {
            cursors.insert((ledger, served.end), to);
        }
        from..to
    }
}

/// Starts reading ahead of a response, without delaying it. `served` holds the response's batches, `bytes_max` is its
/// size limit, and the log ends at `end`.
pub(super) fn read_after(
    exchange: &Exchange,
    partition: &Partition,
    served: &[Arc<BatchEntry>],
    end: Offset,
    bytes_max: usize,
) {
    let (Some(first), Some(last)) = (served.first(), served.last()) else { return };
    let offsets = exchange.cursors.advance(first.ledger, first.base_offset..last.last_offset() + 1, end);
    let Some(connector) = exchange.connector.clone().filter(|_| !offsets.is_empty()) else { return };
    let reader = partition.replica.reader.clone();
    let org = exchange.ledgers.org.clone();
    let count = RESPONSES * served.len() + 1;
    exchange.tasks.job("read-ahead", async move {
        // A failure is left for the fetch that needs these entries to report.
        let Some(mut entries) =
            reader.pages(offsets.clone()).page_size(count).next_page().or_log("nothing is read ahead")
        else {
            return;
        };
        let erasures = reader.erasures();
        entries.retain(|entry| offsets.contains(&entry.base_offset) && has_records(entry, &erasures));
        let mut bytes = 0;
        entries.retain(|entry| {
            let has_room = bytes < RESPONSES * bytes_max;
            bytes += entry.send.size_bytes as usize;
            has_room
        });
        prepare(&*connector, &reader, &org, &entries);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_offset_is_read_ahead_once_for_each_consumer() {
        let cursors = Cursors::default();
        let advance = |served| cursors.advance(LedgerId::SYSTEM, served, 50);
        assert_eq!([0..10, 10..20].map(advance), [10..30, 30..40]);
        assert_eq!(advance(0..5), 5..15);
        assert_eq!([20..21, 21..41, 41..50].map(advance), [40..40, 41..50, 50..50]);
        assert_eq!(cursors.0.lock().len(), 1, "a consumer at the end has no cursor");
    }
}
