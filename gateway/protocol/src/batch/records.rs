//! Streams a batch's records, within bounds, for checks that need more than the header.

use std::io::{self, Read};

use bytes::BufMut;
use thiserror::Error;

use super::decompress::{BeyondLimit, Limited, reader};
use super::header::Codec;
use super::{BatchError, Canonical};

/// The most that is decompressed of one batch: as much as the largest request can hold without compression.
pub const DECOMPRESSED_BYTES_LIMIT: u64 = 128 * 1024 * 1024;

/// The parsed part of a record. Its key, value and headers are skipped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Record {
    /// Its offset less the batch's base offset.
    pub(super) offset_delta: i32,
    /// As the producer gave it, in milliseconds since 1970.
    pub(super) timestamp_ms: i64,
    /// Whether it has a key, even an empty one.
    pub(super) has_key: bool,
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
    Compressed(Limited<Box<dyn Read + 'a>>),
}

impl<'a> Records<'a> {
    pub(super) fn of(batch: &'a Canonical) -> Result<Self, RecordsError> {
        let header = batch.header();
        let codec = header.codec()?;
        let from = if codec == Codec::None {
            Source::Plain(&batch.records)
        } else {
            let plain = reader(codec, &batch.records).map_err(|reason| RecordsError::Unreadable { codec, reason })?;
            Source::Compressed(Limited::new(plain, DECOMPRESSED_BYTES_LIMIT))
        };
        Ok(Self { from, codec, base_timestamp_ms: header.base_timestamp_ms, left: header.record_count })
    }

    /// Checks that nothing follows the last record.
    pub(super) fn check_end(mut self) -> Result<(), RecordsError> {
        let behind = match &mut self.from {
            Source::Plain(rest) => Ok(rest.len()),
            Source::Compressed(from) => from.read(&mut [0]),
        };
        match behind {
            Ok(0) => Ok(()),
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
        match self {
            Source::Plain(rest) => {
                let length = usize::try_from(read_length(rest)?).unwrap_or(usize::MAX);
                read_head(&mut rest.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?, base_timestamp_ms)
            }
            Source::Compressed(from) => {
                let length = read_length(from)?;
                let mut rest = from.take(length);
                let record = read_head(&mut rest, base_timestamp_ms)?;
                io::copy(&mut rest, &mut io::sink())?;
                if rest.limit() > 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(record) }
            }
        }
    }
}

fn read_length(from: &mut impl Read) -> io::Result<u64> {
    let length = read_varlong(from)?;
    u64::try_from(length).map_err(|_| io::Error::other(format!("record of {length} bytes")))
}

/// Reads the fields between a record's length and its key.
fn read_head(record: &mut impl Read, base_timestamp_ms: i64) -> io::Result<Record> {
    let mut attributes = [0];
    record.read_exact(&mut attributes)?;
    let timestamp_delta = read_varlong(record)?;
    let offset_delta = read_varlong(record)?;
    let key_bytes = read_varlong(record)?;
    Ok(Record {
        offset_delta: i32::try_from(offset_delta)
            .map_err(|_| io::Error::other(format!("record with offset delta {offset_delta}")))?,
        timestamp_ms: base_timestamp_ms.saturating_add(timestamp_delta),
        has_key: key_bytes >= 0,
    })
}

pub(super) fn put_varlong(out: &mut impl BufMut, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.put_u8(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

pub(super) fn read_varlong(from: &mut impl Read) -> io::Result<i64> {
    let mut value: u64 = 0;
    for shift in (0..64).step_by(7) {
        let mut byte = [0];
        from.read_exact(&mut byte)?;
        value |= u64::from(byte[0] & 0x7f) << shift;
        if byte[0] < 0x80 {
            return Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
        }
    }
    Err(io::Error::other("variable-length integer without an end"))
}
