//! Has the connector read the next payloads of a consumer that is behind, while its response is sent.

use super::{Exchange, has_records, prepare};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use waybill_ledger::partition::BatchEntry;
use waybill_node::ledgers::Partition;
use waybill_storage::hint::Hint;
use waybill_types::{LedgerId, Offset};

/// How many responses are read ahead. With one, a quick consumer would ask for it before it is there.
const RESPONSES: usize = 2;
/// Consumers that have gone leave their cursors behind. Forgetting all costs each of the others one repeated read.
const CURSORS_MAX: usize = 4096;

/// How far each consumer is read ahead for, by the offset of its next fetch. A payload that was asked for twice could be read again
/// after its consumer has taken it, and would then only take up room.
#[derive(Debug, Default)]
pub struct Cursors(Mutex<HashMap<(LedgerId, Offset), Offset>>);

impl Cursors {
    /// The offsets that come into reach when these have been served.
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

/// `served` are the batches of a response of up to `bytes_max`, which does not wait for this. The log ends at `end`.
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
        // The fetch that needs them reports a failure.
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
