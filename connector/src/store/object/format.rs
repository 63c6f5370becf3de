//! An object holds a segment as it was on disk, followed by a listing from which the index can be rebuilt.
//!
//! ```text
//! | image of the segment: positions are offsets | labels | record | record | ... | listing bytes | crc | "WAYBSEG1" |
//!                                                          stream[16] offset[4] length[4]   [4]      [4]
//! labels = the payloads of the segment's label records | crc[4]
//! ```
//!
//! The labels are repeated so that a rebuild need not download the image. Objects of releases up to 0.2 lack them.
//!
//! Integers are big-endian. The last CRC-32C covers the listing only, as records have their own checksums.

use crate::store::disk::LABELS;
use bytes::{BufMut, Bytes, BytesMut};
use std::ops::Range;
use waybill_storage::journal::{Image, Listed, Position, RECORD_HEADER_BYTES, StreamId};

const MAGIC: &[u8; 8] = b"WAYBSEG1";
const RECORD_BYTES: usize = 24;
/// The length of an object's footer.
pub(super) const FOOTER_BYTES: usize = 16;

/// The part of an object that a record takes.
pub(super) fn framed(offset: u32, length: u32) -> Range<u64> {
    let start = u64::from(offset);
    start..start + RECORD_HEADER_BYTES + u64::from(length)
}

/// The labels of a segment with their checksum, or nothing if it has none.
pub(super) fn labels(image: &Image) -> Bytes {
    let mut labels = BytesMut::new();
    for record in image.records.iter().filter(|record| record.stream == LABELS) {
        let end = framed(record.position.offset, record.length).end as usize;
        labels.put_slice(image.bytes.get(end - record.length as usize..end).unwrap_or_default());
    }
    if !labels.is_empty() {
        let crc = crc32c::crc32c(&labels);
        labels.put_u32(crc);
    }
    labels.freeze()
}

/// Where an object with these records has its labels, if it has any.
pub(super) fn labels_at(records: &[Listed], object_bytes: u64) -> Option<Range<u64>> {
    let labels = records.iter().filter(|record| record.stream == LABELS);
    let bytes = labels.map(|record| u64::from(record.length)).reduce(|sum, bytes| sum + bytes)? + 4;
    let end = object_bytes.checked_sub((records.len() * RECORD_BYTES + FOOTER_BYTES) as u64)?;
    Some(end.checked_sub(bytes)?..end)
}

/// The labels without their checksum. `None` if that does not match.
pub(super) fn checked_labels(labels: &Bytes) -> Option<Bytes> {
    let (rest, crc) = labels.split_last_chunk()?;
    (crc32c::crc32c(rest) == u32::from_be_bytes(*crc)).then(|| labels.slice(..rest.len()))
}

/// The listing and footer for a segment with these records.
pub(super) fn listing(records: &[Listed]) -> Bytes {
    let mut listing = BytesMut::with_capacity(records.len() * RECORD_BYTES + FOOTER_BYTES);
    for record in records {
        listing.put_slice(&record.stream.0);
        listing.put_u32(record.position.offset);
        listing.put_u32(record.length);
    }
    let length = listing.len() as u32;
    let crc = crc32c::crc32c(&listing);
    listing.put_u32(length);
    listing.put_u32(crc);
    listing.put_slice(MAGIC);
    listing.freeze()
}

/// The length of the listing before this footer. `None` if the footer is invalid.
pub(super) fn listing_bytes(footer: &[u8]) -> Option<usize> {
    let length = footer.get(..4)?.try_into().map(u32::from_be_bytes).ok()?;
    (footer.len() == FOOTER_BYTES && footer.ends_with(MAGIC)).then_some(length as usize)
}

/// Parses a segment's records from its listing and footer. `None` if they are damaged.
pub(super) fn records(segment: u64, listing: &[u8]) -> Option<Vec<Listed>> {
    let (listing, footer) = listing.split_at_checked(listing.len().checked_sub(FOOTER_BYTES)?)?;
    let crc = footer[4..8].try_into().map(u32::from_be_bytes).ok()?;
    if listing_bytes(footer)? != listing.len() || crc32c::crc32c(listing) != crc {
        return None;
    }
    let record = |record: &[u8; RECORD_BYTES]| {
        let offset = record[16..20].try_into().map(u32::from_be_bytes).ok()?;
        let length = record[20..].try_into().map(u32::from_be_bytes).ok()?;
        let position = Position { segment, offset };
        Some(Listed { position, stream: StreamId(record[..16].try_into().ok()?), length })
    };
    listing.as_chunks().0.iter().map(record).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_is_read_back_and_damage_is_found() {
        let record = |offset| {
            let position = Position { segment: 7, offset };
            Listed { position, stream: StreamId([offset as u8; 16]), length: 2 * offset }
        };
        let all = [record(4096), record(5000)];
        let written = listing(&all);
        assert_eq!(listing_bytes(&written[48..]), Some(48));
        assert_eq!(records(7, &written), Some(all.to_vec()));
        assert_eq!(records(7, &listing(&[])), Some(Vec::new()));
        for at in 0..written.len() {
            let mut damaged = written.to_vec();
            damaged[at] ^= 1;
            assert_eq!(records(7, &damaged), None, "byte {at}");
        }
        assert_eq!(records(7, &written[..10]), None);
    }
}
