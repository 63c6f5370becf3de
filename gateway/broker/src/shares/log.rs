//! This module presents a partition's ledger, or the event log, as the log that a share group's state machine reads.

use super::Wanted;
use crate::exchange::deliver::{self, Isolation};
use std::ops::Range;
use waybill_consensus::replica::ReplicaHandle;
use waybill_groups::share::{Batch, Log};
use waybill_node::branch_points::is_left_behind;
use waybill_node::ledgers::Ledgers;
use waybill_node::names::events_topic;
use waybill_storage::hint::Hint;
use waybill_types::Offset;

/// How many entries are looked up at first. Each further look-up has twice as many.
const ENTRIES_MIN: usize = 8;
const ENTRIES_MAX: usize = 256;
/// About the size of an event's record.
const EVENT_BYTES: u64 = 512;

/// The offsets that both this node and the asking gateway have. `None` if this node does not keep the partition yet, or
/// still has a branch of it that the organisation has left.
pub(super) fn open<'a>(ledgers: &'a Ledgers, wanted: &Wanted, reads_committed: bool) -> Option<Box<dyn Log + 'a>> {
    let within = |ours: Range<Offset>| ours.start.max(wanted.start)..ours.end.min(wanted.end);
    if wanted.ledger.topic == events_topic::ID {
        let offsets = ledgers.organisation().events(|log| within(log.offsets()));
        return Some(Box::new(EventLog { ledgers, offsets }));
    }
    let replica = ledgers.consensus.replica(wanted.ledger).filter(|it| !is_left_behind(&ledgers.consensus, it))?;
    let isolation = Isolation::of(reads_committed.into());
    let offsets = within(isolation.readable_offsets(&replica.reader));
    Some(Box::new(PartitionLog { replica, offsets, reads_committed, batches: Vec::new(), looked_up: 0..0 }))
}

struct PartitionLog {
    replica: ReplicaHandle,
    offsets: Range<Offset>,
    reads_committed: bool,
    /// Every batch that overlaps `looked_up`.
    batches: Vec<Batch>,
    looked_up: Range<Offset>,
}

impl Log for PartitionLog {
    fn start(&self) -> Offset {
        self.offsets.start
    }

    fn end(&self) -> Offset {
        self.offsets.end
    }

    fn batch_at(&mut self, offset: Offset) -> Option<Batch> {
        if !self.looked_up.contains(&offset) {
            let reader = &self.replica.reader;
            let count = (2 * self.batches.len()).clamp(ENTRIES_MIN, ENTRIES_MAX);
            let entries =
                reader.pages(offset..).page_size(count).next_page().or_log("a share group waits at this offset")?;
            let erasures = reader.erasures();
            let batches = entries.iter().map(|entry| {
                let is_served = deliver::has_records(entry, &erasures) && !(self.reads_committed && entry.is_aborted());
                let bytes = is_served.then(|| deliver::served_bytes(entry, &erasures) as u64);
                Batch { offsets: entry.base_offset..entry.last_offset() + 1, bytes }
            });
            self.batches = batches.collect();
            self.looked_up = offset..self.batches.last().map_or(offset, |last| last.offsets.end);
        }
        self.batches.get(self.batches.partition_point(|batch| batch.offsets.end <= offset)).cloned()
    }

    /// Returns the start of the batch that holds the first record of this time or later. Finding the record itself
    /// would mean pulling the batch.
    fn offset_at(&mut self, time_ms: u64) -> Option<Offset> {
        let found = self.replica.reader.entry_for_timestamp(time_ms as i64).or_log("a share group cannot begin yet")?;
        Some(found.map_or(self.end(), |entry| entry.base_offset.min(self.end())))
    }
}

struct EventLog<'a> {
    ledgers: &'a Ledgers,
    offsets: Range<Offset>,
}

impl Log for EventLog<'_> {
    fn start(&self) -> Offset {
        self.offsets.start
    }

    fn end(&self) -> Offset {
        self.offsets.end
    }

    fn batch_at(&mut self, offset: Offset) -> Option<Batch> {
        Some(Batch { offsets: offset..offset + 1, bytes: Some(EVENT_BYTES) })
    }

    fn offset_at(&mut self, time_ms: u64) -> Option<Offset> {
        let found = self
            .ledgers
            .organisation()
            .events(|log| log.read(log.start()).find(|(_, event)| event.time_ms >= time_ms).map(|(offset, _)| offset));
        Some(found.unwrap_or(self.end()))
    }
}
