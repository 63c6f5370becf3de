//! This module reads a few records for a person to look at. It reads as a `read_committed` consumer would fetch, and
//! passes the same checks.

use super::Exchange;
use super::deliver::{self, Isolation, Wanted, internal, served_bytes};
use crate::access::Session;
use crate::audit::Change;
use crate::quotas::Quotas;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::Topic;
use waybill_node::ledgers::Partition;
use waybill_node::payloads::{with_records, with_records_at_length};
use waybill_observe::detector::Signal;
use waybill_protocol::batch::{Canonical, HEADER_BYTES, Stamped, first_at_or_after, read_some};
use waybill_protocol::error::{Failure, Refusal};
use waybill_tasks::BoxFuture;
use waybill_types::Offset;
use waybill_types::content::Record;

/// The maximum number of records in one window.
const RECORDS_MAX: usize = 20;
/// A window ends after this many batches, even if they have no records.
const ENTRIES_MAX: usize = 2048;
/// A window also ends with the batch that takes it past this many bytes.
const BYTES_MAX: usize = 8 << 20;
const TIMEOUT: Duration = Duration::from_secs(8);

/// Where a window begins.
#[derive(Clone, Copy, Debug)]
pub enum Start {
    /// The window begins far enough back to end at this offset, or at the end of the log.
    Before(Offset),
    /// At this offset, or the nearest that exists.
    Offset(Offset),
    /// At the first record of this time or later, in milliseconds since 1970.
    Time(i64),
}

/// A part of a partition that a user may read. It is planned from the ledger alone.
pub struct Window {
    /// The partition's readable offsets, from the log start offset to the last stable offset.
    pub log: Range<Offset>,
    /// The window's offsets. The range ends at the end of a batch, so it may hold more records than are read.
    pub offsets: Range<Offset>,
    /// The number of the window's batches that are still at their senders because the topic is lazy. Reading pulls
    /// them, and signs for them.
    pub unpulled: usize,
    start: Start,
    topic_name: String,
    partition: Partition,
}

/// The records of a window.
pub struct Shown<T> {
    /// The records, in offset order.
    pub records: Vec<T>,
    /// The offsets that they cover.
    pub offsets: Range<Offset>,
    /// For how long the user's quota delays the answer.
    pub throttle_time: Duration,
}

impl Window {
    /// Plans a window from the ledger, without reading any payload. The user needs `Read` on the topic.
    pub fn plan(
        exchange: &Exchange,
        session: &Session,
        topic: &str,
        index: i32,
        start: Start,
    ) -> Result<Self, Failure> {
        let partition = exchange.partition(&session.topic(topic, AclOperation::Read)?, index)?;
        exchange.check_readable(&partition)?;
        let reader = &partition.replica.reader;
        let org = &exchange.ledgers.org;
        let log = reader.log_start_offset()..Isolation::ReadCommitted.end(reader);
        let first = match start {
            Start::Before(offset) => start_before(&partition, offset.min(log.end))?,
            Start::Offset(offset) => offset,
            Start::Time(ms) => reader.entry_for_timestamp(ms).map_err(internal)?.map_or(log.end, |it| it.base_offset),
        };
        let first = first.min(log.end).max(log.start);
        let mut end = first;
        let mut records = 0;
        let mut bytes = 0;
        let mut unpulled = 0;
        let erasures = reader.erasures();
        for entry in reader.pages(first..log.end).page_size(ENTRIES_MAX).next_page().map_err(internal)? {
            if records >= RECORDS_MAX as Offset || bytes >= BYTES_MAX {
                break;
            }
            let size = served_bytes(&entry, &erasures);
            end = entry.last_offset() + 1;
            bytes += size;
            if !shows_records(&entry, size) {
                continue;
            }
            records += end - entry.base_offset.max(first);
            if partition.topic.is_lazy() && entry.sender != *org {
                unpulled += usize::from(!reader.receives(entry.base_offset).map_err(internal)?.contains_key(org));
            }
        }
        Ok(Window { log, offsets: first..end, unpulled, start, topic_name: topic.to_owned(), partition })
    }

    /// The topic that the window is part of.
    pub fn topic(&self) -> &Topic {
        &self.partition.topic
    }

    /// Reads the window, and returns the result of `keep` for each record. The read is written to the audit log.
    pub fn read<'a, T: Send + 'static>(
        &'a self,
        exchange: &'a Exchange,
        quotas: &'a Quotas,
        session: &'a Session,
        keep: impl Fn(Record) -> T + Clone + Send + Sync + 'static,
    ) -> BoxFuture<'a, Result<Shown<T>, Failure>> {
        Box::pin(async move {
            if self.offsets.is_empty() {
                return Ok(Shown { records: Vec::new(), offsets: self.offsets.clone(), throttle_time: Duration::ZERO });
            }
            let change = Change::export("topic", "browse", &self.topic_name).with("first", self.offsets.start);
            let mut begun = session.begin(change.with("partition", self.partition.replica.ledger.partition));
            let reading = async {
                let batches = self.fetch(exchange).await?;
                let bytes = batches.iter().map(Stamped::size_bytes).sum();
                session.count(Some(self.partition.topic.id), Signal::ReadBytes, bytes as u64);
                let throttle_time = quotas.charge(&session.context, QuotaKey::ConsumerByteRate, bytes);
                let (records, offsets) = self.decode(batches, keep).await?;
                begun.add("first", offsets.start);
                begun.add("last", offsets.end - 1);
                Ok(Shown { records, offsets, throttle_time })
            };
            let shown = reading.await;
            begun.end(shown)
        })
    }

    async fn fetch(&self, exchange: &Exchange) -> Result<Vec<Stamped>, Refusal> {
        let wanted = Wanted {
            offsets: self.offsets.clone(),
            isolation: Isolation::ReadCommitted,
            bytes_max: 2 * BYTES_MAX,
            batch_count: RECORDS_MAX,
            first_whole: true,
        };
        deliver::read(exchange, &self.partition, wanted, Instant::now() + TIMEOUT).await
    }

    async fn decode<T: Send + 'static>(
        &self,
        batches: Vec<Stamped>,
        keep: impl Fn(Record) -> T + Clone + Send + Sync + 'static,
    ) -> Result<(Vec<T>, Range<Offset>), Failure> {
        let mut kept = Vec::new();
        let mut first = self.offsets.start;
        let mut next = self.offsets.start;
        for batch in batches {
            let header = batch.header();
            if batch.has_records() && !header.is_control() && batch.aborted_from.is_none() {
                let keep = keep.clone();
                let place = move |mut record: Record| {
                    record.offset += header.base_offset;
                    if header.is_log_append_time() {
                        record.timestamp_ms = header.max_timestamp_ms;
                    }
                    (record.offset, keep(record))
                };
                let (head, records) = batch.into_parts();
                let batch = Canonical::from_parts(&head, records).map_err(Refusal::from)?;
                if let (Start::Time(ms), true, false) = (self.start, kept.is_empty(), header.is_log_append_time())
                    && let Ok(Some(found)) = with_records(&batch, move |batch| first_at_or_after(batch, ms, 0)).await?
                {
                    first = next.max(header.base_offset + Offset::from(found.offset_delta));
                }
                let from = first - header.base_offset;
                let count = RECORDS_MAX - kept.len();
                let read = with_records_at_length(&batch, move |batch| read_some(batch, from, count, place)).await?;
                let unreadable = |error| format!("the batch at offset {} cannot be shown: {error}", header.base_offset);
                for (offset, record) in read.map_err(|error| Failure::new(Refusal::InvalidRecord, unreadable(error)))? {
                    kept.push(record);
                    next = offset + 1;
                }
            }
            if kept.len() == RECORDS_MAX {
                break;
            }
            next = header.base_offset + Offset::from(header.last_offset_delta) + 1;
        }
        Ok((kept, first..next))
    }
}

/// Returns the offset at which a window must begin to end at `end`, going back as far as a window's limits allow.
fn start_before(partition: &Partition, end: Offset) -> Result<Offset, Refusal> {
    let reader = &partition.replica.reader;
    let mut first = end;
    let mut wanted = RECORDS_MAX as Offset;
    let mut bytes = 0;
    let erasures = reader.erasures();
    for entry in reader.retained_pages_before(end).batches().take(ENTRIES_MAX) {
        let entry = entry.map_err(internal)?;
        let size = served_bytes(&entry, &erasures);
        bytes += size;
        if bytes > BYTES_MAX && wanted < RECORDS_MAX as Offset {
            break;
        }
        let taken = if shows_records(&entry, size) { wanted.min(first - entry.base_offset) } else { 0 };
        first = if taken > 0 { first - taken } else { entry.base_offset };
        wanted -= taken;
        if wanted == 0 {
            break;
        }
    }
    Ok(first)
}

fn shows_records(entry: &BatchEntry, served_bytes: usize) -> bool {
    !entry.is_marker() && !entry.is_aborted() && served_bytes > HEADER_BYTES
}
