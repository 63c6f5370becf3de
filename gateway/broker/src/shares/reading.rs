//! This module reads the batches of acquired records, and works out which of those records the member really gets.

use crate::exchange::Exchange;
use crate::exchange::deliver::{self, Isolation};
use std::ops::Range;
use tokio::time::Instant;
use waybill_groups::share::{Acquired, Unserved};
use waybill_node::ledgers::Partition;
use waybill_node::payloads::with_records;
use waybill_observe::events;
use waybill_protocol::batch::{Canonical, Stamped, offset_deltas};
use waybill_protocol::error::Refusal;
use waybill_types::Offset;

/// Acquired records with at most this many offsets between them, such as a transaction's marker, are read in one go.
const BETWEEN_MAX: Offset = 1;
/// About how many batches one read has.
const BATCHES: usize = 8;
/// The most gaps that are reported beyond the acquired records.
const LATER_GAPS_MAX: usize = 4096;
/// The size of one batch of events.
const EVENTS_BYTES_MAX: usize = 64 << 10;

/// Where a partition's batches come from.
#[derive(Clone)]
pub enum Source {
    /// A partition, whose entries come from its ledger and whose payloads come from the connectors.
    Partition(Partition),
    /// The organisation's event log.
    Events,
}

/// What a member gets of one partition.
#[derive(Default)]
pub struct Delivery {
    /// The batches. They can have further records, which clients skip.
    pub batches: Vec<Stamped>,
    /// The acquired records among them.
    pub acquired: Vec<Acquired>,
    /// What the coordinator must be told.
    pub unserved: Unserved,
    /// Why the rest cannot be read.
    pub refusal: Option<Refusal>,
}

impl Delivery {
    /// Returns a delivery in which none of the acquired records is delivered.
    pub fn refused(acquired: &[Acquired], refusal: Refusal) -> Self {
        Delivery { refusal: Some(refusal), ..divide(acquired, &[], Offset::MIN) }
    }
}

/// Reads as many of the records as can be had by the deadline.
pub async fn read(
    exchange: &Exchange,
    source: &Source,
    isolation: Isolation,
    acquired: &[Acquired],
    deadline: Instant,
) -> Delivery {
    let mut batches = Vec::new();
    let mut gaps = Vec::new();
    let mut refusal = None;
    let mut read_until = Offset::MIN;
    'reading: for near in acquired.chunk_by(|one, next| next.start - one.end <= BETWEEN_MAX) {
        let start = near[0].start;
        let end = near[near.len() - 1].end;
        while read_until < end {
            let from = read_until.max(start);
            let found = match source.read(exchange, from..end, isolation, deadline).await {
                Ok(found) => found,
                Err(error) => {
                    refusal = Some(error);
                    break 'reading;
                }
            };
            read_until = from;
            for batch in found {
                let header = batch.header();
                let batch_end = header.base_offset + Offset::from(header.last_offset_delta) + 1;
                let records = records_of(&batch, header.base_offset..batch_end).await;
                for some in records.iter().cloned().chain(std::iter::once(batch_end..batch_end)) {
                    if some.start > read_until {
                        gaps.push((read_until, some.start));
                    }
                    read_until = read_until.max(some.end);
                }
                if records.iter().any(|some| overlaps(acquired, some)) {
                    batches.push(batch);
                }
            }
        }
    }
    let last = acquired.last().map_or(0, |last| last.end);
    gaps.truncate(gaps.partition_point(|(start, _)| *start < last) + LATER_GAPS_MAX);
    Delivery { batches, refusal, ..divide(acquired, &gaps, read_until) }
}

impl Source {
    /// At least one batch that ends after the first of these offsets.
    async fn read(
        &self,
        exchange: &Exchange,
        offsets: Range<Offset>,
        isolation: Isolation,
        deadline: Instant,
    ) -> Result<Vec<Stamped>, Refusal> {
        let batches = match self {
            Source::Partition(partition) => {
                exchange.ledgers.consensus.load().note_use(partition.replica.ledger, None);
                let wanted = deliver::Wanted {
                    offsets,
                    isolation,
                    bytes_max: i32::MAX as usize,
                    batch_count: BATCHES,
                    first_whole: false,
                };
                deliver::read(exchange, partition, wanted, deadline).await?
            }
            Source::Events => {
                let ledger = exchange.ledgers.organisation();
                Vec::from_iter(ledger.events(|log| events::topic::batch(log, offsets.start, EVENTS_BYTES_MAX, true))?)
            }
        };
        if batches.is_empty() { Err(Refusal::PayloadUnreachable) } else { Ok(batches) }
    }
}

/// Returns the ranges of a batch's offsets that have a record. The batch is decoded only if compaction or an erasure
/// has removed some of its records.
async fn records_of(batch: &Stamped, offsets: Range<Offset>) -> Vec<Range<Offset>> {
    let header = batch.header();
    if header.is_control() || !batch.has_records() {
        return Vec::new();
    }
    if header.record_count > header.last_offset_delta {
        return vec![offsets];
    }
    let (header, records) = batch.clone().into_parts();
    let deltas = match Canonical::from_parts(&header, records) {
        Ok(thinned) => with_records(&thinned, offset_deltas).await.ok().and_then(Result::ok),
        Err(_) => None,
    };
    // The client reports what it cannot read, and acknowledges the gaps that it finds.
    let Some(deltas) = deltas else { return vec![offsets] };
    let offset = |delta: i32| offsets.start + Offset::from(delta);
    let runs = deltas.chunk_by(|one, next| next - one == 1);
    runs.map(|run| offset(run[0])..offset(run[run.len() - 1]) + 1).collect()
}

fn overlaps(acquired: &[Acquired], offsets: &Range<Offset>) -> bool {
    acquired.get(acquired.partition_point(|it| it.end <= offsets.start)).is_some_and(|it| it.start < offsets.end)
}

/// Divides acquired records into those that are delivered, gaps, and those from `read_until` on.
fn divide(acquired: &[Acquired], gaps: &[(Offset, Offset)], read_until: Offset) -> Delivery {
    let mut delivery = Delivery::default();
    delivery.unserved.gaps = gaps.to_vec();
    for records in acquired {
        let mut start = records.start;
        let end = records.end.min(read_until);
        let among = gaps[gaps.partition_point(|(_, end)| *end <= start)..].iter().take_while(|(start, _)| *start < end);
        for (gap_start, gap_end) in among.copied().chain([(end, end)]) {
            if start < gap_start {
                delivery.acquired.push(Acquired { start, end: gap_start, ..*records });
            }
            start = gap_end;
        }
        if end < records.end {
            delivery.unserved.unsent.push((records.start.max(end), records.end));
        }
    }
    delivery
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_told_neither_gaps_nor_what_was_not_read() {
        let acquired = |(start, end, delivery_count)| Acquired { start, end, delivery_count };
        let locked = [(0, 10, 2), (12, 20, 1), (30, 40, 1)].map(acquired);
        let delivery = divide(&locked, &[(0, 2), (5, 6), (9, 13)], 15);
        assert_eq!(delivery.acquired, [(2, 5, 2), (6, 9, 2), (13, 15, 1)].map(acquired));
        assert_eq!(delivery.unserved.unsent, [(15, 20), (30, 40)]);
        assert_eq!(Delivery::refused(&locked, Refusal::PartnerHeld).unserved.unsent, [(0, 10), (12, 20), (30, 40)]);
    }
}
