//! Reads the records that a receipt or the web page shows.

use super::edit::parse_up_to;
use super::records::{HELD_BYTES_MAX, read_varlong};
use super::thin::WholeRecords;
use super::{Canonical, Codec};
use bytes::Bytes;
use std::error::Error;
use waybill_types::content::Record;

/// The limit on the records and headers of one batch, counted together. Each takes far more memory than its encoding.
const ITEMS_MAX: usize = 1 << 21;
/// The limit on records and headers for the web page. It is lower because the page uses the node's memory.
const PAGE_ITEMS_MAX: usize = 100_000;
/// The largest decompressed size of a receipt's batch that the web page reads.
const PAGE_BYTES_MAX: u64 = 32 << 20;
/// The error of [`read_for_page`] for a batch that may well be valid.
pub const TOO_LARGE_FOR_PAGE: &str = "a batch is too large for this page. Use `waybill receipt verify`";

/// The `ReadBatch` for Kafka's batches, in any codec.
pub fn read_for_receipt(batch: &Bytes) -> Result<Vec<Record>, String> {
    read_within(batch, ITEMS_MAX, HELD_BYTES_MAX)
}

/// Like [`read_for_receipt`], but fails for a batch with more than `items_max` records and headers, or with more than
/// `bytes_max` when it is decompressed.
pub fn read_within(batch: &Bytes, items_max: usize, bytes_max: u64) -> Result<Vec<Record>, String> {
    read(batch, items_max, bytes_max).map_err(|error| error.to_string())
}

/// Like [`read_for_receipt`], within the web page's limits: a small receipt can hold a batch that takes a gigabyte.
pub fn read_for_page(batch: &Bytes) -> Result<Vec<Record>, String> {
    let is_too_large = Canonical::from_stored(batch.clone()).is_ok_and(|batch| {
        batch.header.record_count as usize > PAGE_ITEMS_MAX
            || WholeRecords::of(&batch).is_ok_and(|records| records.exceed(PAGE_BYTES_MAX))
    });
    if is_too_large {
        return Err(TOO_LARGE_FOR_PAGE.into());
    }
    read_within(batch, PAGE_ITEMS_MAX, HELD_BYTES_MAX)
}

/// At most `count` records from an offset on. Offsets are relative to the batch, and only one record is in memory at a
/// time.
pub fn read_some<T>(
    batch: &Canonical,
    from: i64,
    count: usize,
    keep: impl Fn(Record) -> T,
) -> Result<Vec<T>, Box<dyn Error + Send + Sync>> {
    let wanted = WholeRecords::of(batch)?.filter(|it| !it.as_ref().is_ok_and(|it| i64::from(it.offset_delta) < from));
    wanted.take(count).map(|whole| record(batch, whole?.bytes.into(), PAGE_ITEMS_MAX).map(&keep)).collect()
}

/// Passes each record to `take`, with an offset that is relative to the batch. Only one is in memory at a time.
pub fn read_each(batch: &Canonical, mut take: impl FnMut(Record)) -> Result<(), Box<dyn Error + Send + Sync>> {
    WholeRecords::of(batch)?.try_for_each(|whole| record(batch, whole?.bytes.into(), PAGE_ITEMS_MAX).map(&mut take))
}

/// Parses a record's bytes, which follow its length.
fn record(batch: &Canonical, bytes: Bytes, headers_max: usize) -> Result<Record, Box<dyn Error + Send + Sync>> {
    let (head, waybill_sandbox::Record { key, value, headers }) = parse_up_to(&bytes, headers_max, "receipts")?;
    let deltas = &mut &head[1..];
    let timestamp_ms = batch.header.base_timestamp_ms.saturating_add(read_varlong(deltas)?);
    let offset = i32::try_from(read_varlong(deltas)?)?.into();
    Ok(Record { offset, timestamp_ms, key, value, headers })
}

fn read(batch: &Bytes, items_max: usize, bytes_max: u64) -> Result<Vec<Record>, Box<dyn Error + Send + Sync>> {
    let batch = Canonical::from_stored(batch.clone())?;
    // Consumers refuse such a batch.
    batch.check_crc()?;
    let too_many = || format!("a receipt shows batches of up to {items_max} records");
    let mut headers_left = items_max.checked_sub(batch.header.record_count as usize).ok_or_else(too_many)?;
    let mut records = Vec::new();
    let mut add = |bytes: Bytes| {
        record(&batch, bytes, headers_left).map(|record| {
            headers_left -= record.headers.len();
            records.push(record);
        })
    };
    // Every shared batch is read for its record root. So uncompressed records are not copied.
    let is_at_end = if batch.header.codec()? == Codec::None && batch.records.len() as u64 <= bytes_max {
        let mut rest = &batch.records[..];
        for _ in 0..batch.header.record_count {
            let length = usize::try_from(read_varlong(&mut rest)?)?;
            add(batch.records.slice_ref(rest.split_off(..length).ok_or("the last record is cut off")?))?;
        }
        rest.is_empty()
    } else {
        let mut all = WholeRecords::up_to(&batch, bytes_max)?;
        all.try_for_each(|whole| add(whole?.bytes.into()))?;
        all.is_at_end()
    };
    if is_at_end { Ok(records) } else { Err("bytes after the last record".into()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::build::{Builder, every_codec};

    #[test]
    fn records_are_read_in_every_codec_and_none_can_hide_behind_the_count() {
        for (codec, compress) in every_codec() {
            let two = Builder::new(5).record(5, None, Some(b"v")).record(3, Some(b"k"), None).compress(codec, compress);
            let expected = [
                Record { offset: 0, timestamp_ms: 5, value: Some("v".into()), ..Record::default() },
                Record { offset: 1, timestamp_ms: 3, key: Some("k".into()), ..Record::default() },
            ];
            assert_eq!(read_for_receipt(&two.clone().build()).unwrap(), expected);
            let hiding = two.header(|header| header.record_count = 1).build();
            assert_eq!(read_for_receipt(&hiding).unwrap_err(), "bytes after the last record");
        }
    }
}
