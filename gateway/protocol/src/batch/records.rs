//! Streams a batch's records, within bounds, for checks that need more than the header.

use std::io::{self, BufRead, Read};

use bytes::BufMut;
use thiserror::Error;

use super::decompress::{BeyondLimit, Plain, beyond_limit, reader};
use super::header::Codec;
use super::{BatchError, Canonical};

/// The most bytes that are decompressed to check or search one batch. The records are streamed, so this limits time
/// rather than memory.
pub const DECOMPRESSED_BYTES_MAX: u64 = 1 << 30;
/// The most bytes that are decompressed of one batch whose records are held in memory, as for compaction, erasure and
/// contracts.
pub const HELD_BYTES_MAX: u64 = 128 << 20;

/// The parsed part of a record. Its key, value and headers are skipped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Record {
    /// The record's offset minus the batch's base offset.
    pub(super) offset_delta: i32,
    /// The timestamp that the producer gave the record, in milliseconds since 1970.
    pub(super) timestamp_ms: i64,
    /// Whether it has a key, even an empty one.
    pub(super) has_key: bool,
    /// The size of all that follows its length, without compression.
    pub(super) body_bytes: usize,
}

/// Why records could not be read. The checksum was verified earlier, so the fault is the producer's.
#[derive(Debug, Error)]
pub enum RecordsError {
    /// The codec does not exist.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The records do not decompress, or are not records.
    #[error("records of a {codec:?} batch: {reason}")]
    Unreadable {
        /// How they are compressed.
        codec: Codec,
        /// What went wrong.
        reason: io::Error,
    },
}

impl RecordsError {
    /// Whether reading only hit one of our limits, and found nothing malformed.
    pub fn is_beyond_limit(&self) -> bool {
        match self {
            RecordsError::Batch(_) => false,
            RecordsError::Unreadable { reason, .. } => {
                reason.get_ref().is_some_and(|reason| reason.is::<BeyondLimit>())
            }
        }
    }
}

/// Each record's offset less the batch's base offset. Fails unless they ascend within the batch's offsets.
pub fn offset_deltas(batch: &Canonical) -> Result<Vec<i32>, RecordsError> {
    let deltas =
        Records::of(batch)?.map(|record| Ok(record?.offset_delta)).collect::<Result<Vec<_>, RecordsError>>()?;
    let allowed = 0..=batch.header().last_offset_delta;
    if deltas.is_sorted_by(|one, next| one < next) && deltas.iter().all(|delta| allowed.contains(delta)) {
        return Ok(deltas);
    }
    Err(RecordsError::Unreadable { codec: batch.header().codec()?, reason: io::Error::other("offsets out of order") })
}

/// The records of a batch. Decompresses as it goes, and ends after the first error.
pub(super) struct Records<'a> {
    from: Source<'a>,
    codec: Codec,
    base_timestamp_ms: i64,
    left: i32,
}

enum Source<'a> {
    /// Uncompressed records, which can be skipped without reading them.
    Plain(&'a [u8]),
    Compressed(Plain<'a>),
}

impl<'a> Records<'a> {
    pub(super) fn of(batch: &'a Canonical) -> Result<Self, RecordsError> {
        let header = batch.header();
        let codec = header.codec()?;
        let from = if codec == Codec::None {
            Source::Plain(&batch.records)
        } else {
            Source::Compressed(reader(codec, &batch.records, DECOMPRESSED_BYTES_MAX))
        };
        Ok(Self { from, codec, base_timestamp_ms: header.base_timestamp_ms, left: header.record_count })
    }

    /// Checks that nothing follows the last record. Returns how many bytes were decompressed, if any.
    pub(super) fn check_end(mut self) -> Result<Option<u64>, RecordsError> {
        let end = match &mut self.from {
            Source::Plain(rest) => Ok((rest.len(), None)),
            Source::Compressed(from) => from.read(&mut [0]).map(|behind| (behind, Some(from.get_ref().bytes))),
        };
        match end {
            Ok((0, bytes)) => Ok(bytes),
            Ok(_) => Err(self.unreadable(io::Error::other("bytes after the last record"))),
            Err(reason) => Err(self.unreadable(reason)),
        }
    }

    fn unreadable(&self, reason: io::Error) -> RecordsError {
        RecordsError::Unreadable { codec: self.codec, reason }
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Record, RecordsError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left <= 0 {
            return None;
        }
        self.left -= 1;
        let record = self.from.read_record(self.base_timestamp_ms).map_err(|reason| self.unreadable(reason));
        if record.is_err() {
            self.left = 0;
        }
        Some(record)
    }
}

impl Source<'_> {
    fn read_record(&mut self, base_timestamp_ms: i64) -> io::Result<Record> {
        let (record, left) = match self {
            Source::Plain(rest) => {
                let length = read_length(rest)?;
                let mut body = rest.split_off(..length).ok_or_else(too_short)?;
                (read_body(&mut body, length, base_timestamp_ms)?, body.len() as u64)
            }
            Source::Compressed(from) => {
                let length = read_length(from)? as u64;
                if length > DECOMPRESSED_BYTES_MAX {
                    return Err(beyond_limit(DECOMPRESSED_BYTES_MAX));
                }
                let mut body = from.take(length);
                (read_body(&mut body, length as usize, base_timestamp_ms)?, body.limit())
            }
        };
        if left == 0 { Ok(record) } else { Err(io::Error::other("a record is longer than its key, value and headers")) }
    }
}

/// Reads what follows a record's length, as Kafka's `DefaultRecord` does.
fn read_body(body: &mut impl BufRead, body_bytes: usize, base_timestamp_ms: i64) -> io::Result<Record> {
    let _attributes = read_byte(body)?;
    let timestamp_ms = base_timestamp_ms.saturating_add(read_varlong(body)?);
    let offset_delta = read_varint(body)?;
    let has_key = skip_part(body)?;
    skip_part(body)?;
    let headers = read_varint(body)?;
    if headers < 0 {
        return Err(io::Error::other(format!("a record with {headers} headers")));
    }
    for _ in 0..headers {
        if !skip_part(body)? {
            return Err(io::Error::other("a header without a name"));
        }
        skip_part(body)?;
    }
    Ok(Record { offset_delta, timestamp_ms, has_key, body_bytes })
}

/// Skips a key or a value. False if it is null, which any negative length means.
fn skip_part(from: &mut impl BufRead) -> io::Result<bool> {
    let Ok(mut left) = usize::try_from(read_varint(from)?) else { return Ok(false) };
    while left > 0 {
        let step = from.fill_buf()?.len().min(left);
        if step == 0 {
            return Err(too_short());
        }
        from.consume(step);
        left -= step;
    }
    Ok(true)
}

fn read_length(from: &mut impl BufRead) -> io::Result<usize> {
    let length = read_varint(from)?;
    usize::try_from(length).map_err(|_| io::Error::other(format!("a record of {length} bytes")))
}

#[cold]
fn too_short() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "a record ends before its lengths and counts say")
}

pub(super) fn put_varlong(out: &mut impl BufMut, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.put_u8(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

pub(super) fn read_varlong(from: &mut impl BufRead) -> io::Result<i64> {
    read_zigzag(from, i64::BITS)
}

/// Reads a 32-bit varint. Larger values are refused, because clients differ in how they read them.
fn read_varint(from: &mut impl BufRead) -> io::Result<i32> {
    i32::try_from(read_zigzag(from, i32::BITS)?).map_err(io::Error::other)
}

#[inline(always)]
fn read_zigzag(from: &mut impl BufRead, bits: u32) -> io::Result<i64> {
    let mut value = 0_u64;
    let mut shift = 0;
    while shift < bits {
        let byte = read_byte(from)?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
        }
        shift += 7;
    }
    Err(io::Error::other("unterminated variable-length integer"))
}

#[inline(always)]
fn read_byte(from: &mut impl BufRead) -> io::Result<u8> {
    let Some(&byte) = from.fill_buf()?.first() else { return Err(too_short()) };
    from.consume(1);
    Ok(byte)
}
