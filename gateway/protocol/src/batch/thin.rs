//! Removes records from a batch. The remaining records keep their bytes, their offsets and their codec.

use std::io::{self, Read};
use std::ops::Range;

use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};

use super::build::Builder;
use super::compress::compress;
use super::decompress::{Plain, reader};
use super::header::{CHECKED_FROM, Codec, HEADER_BYTES, Header, LENGTH_END};
use super::records::{HELD_BYTES_MAX, RecordsError, put_varlong, read_varlong};
use super::{BatchError, Canonical};

/// The most memory that is reserved for a record on the word of its length, which may be false.
const RESERVED_BYTES_MAX: u64 = 64 << 10;

/// A record with all its bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WholeRecord {
    /// The record's offset minus the batch's base offset.
    pub offset_delta: i32,
    /// Whether it has a value. A record without one is a tombstone.
    pub has_value: bool,
    /// The record's bytes after its length prefix.
    pub(super) bytes: Vec<u8>,
    key: Option<Range<usize>>,
}

impl WholeRecord {
    /// Returns the record's key, which may be empty, or `None` if the key is null.
    pub fn key(&self) -> Option<&[u8]> {
        self.bytes.get(self.key.clone()?)
    }

    fn parse(bytes: Vec<u8>) -> io::Result<Self> {
        let mut rest = &bytes[..];
        rest.read_exact(&mut [0])?;
        read_varlong(&mut rest)?;
        let offset_delta = i32::try_from(read_varlong(&mut rest)?).map_err(io::Error::other)?;
        let key_bytes = read_varlong(&mut rest)?;
        let key = match usize::try_from(key_bytes) {
            Ok(length) => {
                let start = bytes.len() - rest.len();
                rest = rest.get(length..).ok_or(io::ErrorKind::UnexpectedEof)?;
                Some(start..start + length)
            }
            Err(_) => None,
        };
        let has_value = read_varlong(&mut rest)? >= 0;
        Ok(WholeRecord { offset_delta, has_value, key, bytes })
    }
}

/// The records of a batch with all their bytes, one after the other. Ends after the first error.
pub struct WholeRecords<'a> {
    from: Plain<'a>,
    codec: Codec,
    left: i32,
}

impl<'a> WholeRecords<'a> {
    /// Decompresses as it goes.
    pub fn of(batch: &'a Canonical) -> Result<Self, RecordsError> {
        Self::up_to(batch, HELD_BYTES_MAX)
    }

    /// Like [`of`](Self::of), but fails once more than `bytes_max` have been decompressed.
    pub(super) fn up_to(batch: &'a Canonical, bytes_max: u64) -> Result<Self, RecordsError> {
        let header = batch.header();
        let codec = header.codec()?;
        let codec = if batch.records.is_empty() { Codec::None } else { codec };
        Ok(Self { from: reader(codec, &batch.records, bytes_max), codec, left: header.record_count })
    }

    /// Whether nothing follows what has been read.
    pub(super) fn is_at_end(&mut self) -> bool {
        matches!(self.from.read(&mut [0]), Ok(0))
    }

    /// Whether more than this many bytes can be read. None of them is kept.
    pub(super) fn exceed(self, bytes: u64) -> bool {
        io::copy(&mut self.from.take(bytes + 1), &mut io::sink()).is_ok_and(|read| read > bytes)
    }

    fn read(&mut self) -> io::Result<WholeRecord> {
        let length = read_varlong(&mut self.from)?;
        let length = u64::try_from(length).map_err(io::Error::other)?;
        let mut bytes = Vec::with_capacity(length.min(RESERVED_BYTES_MAX) as usize);
        (&mut self.from).take(length).read_to_end(&mut bytes)?;
        if (bytes.len() as u64) < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        WholeRecord::parse(bytes)
    }
}

impl Iterator for WholeRecords<'_> {
    type Item = Result<WholeRecord, RecordsError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left <= 0 {
            return None;
        }
        self.left -= 1;
        let record = self.read().map_err(|reason| RecordsError::Unreadable { codec: self.codec, reason });
        if record.is_err() {
            self.left = 0;
        }
        Some(record)
    }
}

/// The batch without the selected records. `None` if no record is selected.
pub fn without(
    batch: &Canonical,
    mut goes: impl FnMut(&WholeRecord) -> bool,
) -> Result<Option<Canonical>, RecordsError> {
    let mut plain = Vec::new();
    let mut count = 0;
    for record in WholeRecords::of(batch)? {
        let record = record?;
        if !goes(&record) {
            put_varlong(&mut plain, record.bytes.len() as i64);
            plain.extend_from_slice(&record.bytes);
            count += 1;
        }
    }
    let old = batch.header();
    if count == old.record_count {
        return Ok(None);
    }
    let codec = old.codec()?;
    // An empty batch is its header alone.
    let records = if count == 0 { Ok(Vec::new()) } else { compress(codec, &plain) };
    let records = Bytes::from(records.map_err(|reason| RecordsError::Unreadable { codec, reason })?);
    Ok(Some(sealed(Header { record_count: count, ..*old }, records)?))
}

/// A batch without records that takes this many offsets, to stand in for one that consumers skip.
pub fn empty(offsets: u32) -> Result<Canonical, BatchError> {
    let last_offset_delta = offsets.saturating_sub(1) as i32;
    Canonical::from_stored(Builder::new(0).header(|header| header.last_offset_delta = last_offset_delta).build())
}

/// Builds a batch from a header and its records, and sets the length and the checksum.
pub(super) fn sealed(mut header: Header, records: Bytes) -> Result<Canonical, BatchError> {
    let length = HEADER_BYTES - LENGTH_END + records.len();
    header.batch_length = i32::try_from(length).map_err(|_| BatchError::Length(i32::MAX))?;
    header.crc = crc32c_append(crc32c(&header.write()[CHECKED_FROM..]), &records);
    Canonical::of(header, records)
}

/// The records that were removed between two payloads of a batch. `None` if the payloads differ in any other way.
pub fn taken_out(older: &Canonical, newer: &Canonical) -> Result<Option<Vec<WholeRecord>>, RecordsError> {
    let alike = |header: &Header| Header { batch_length: 0, crc: 0, record_count: 0, ..*header };
    if alike(older.header()) != alike(newer.header()) || newer.check_crc().is_err() {
        return Ok(None);
    }
    let mut gone = Vec::new();
    let mut left = WholeRecords::of(newer)?;
    let mut next = left.next().transpose()?;
    for record in WholeRecords::of(older)? {
        let record = record?;
        if next.as_ref() == Some(&record) {
            next = left.next().transpose()?;
        } else {
            gone.push(record);
        }
    }
    // Some clients read to the end of a batch, whatever the record count in its header.
    let has_more = next.is_some() || !left.is_at_end();
    Ok((!has_more).then_some(gone))
}

#[cfg(test)]
mod tests {
    use super::super::build::{Builder, every_codec};
    use super::super::produced;
    use super::*;
    use proptest::prelude::*;

    fn batch(records: &[(u8, bool)], codec: usize) -> Canonical {
        let builder = records.iter().zip(0..).fold(Builder::new(1000), |builder, ((key, has_value), place)| {
            let value = vec![b'v'; usize::from(*key) * 7];
            builder.record(1000 + place, Some(&[*key]), has_value.then_some(&value[..]))
        });
        let (codec, compress) = every_codec()[codec];
        produced(builder.producer(7, 1, 40).compress(codec, compress).build()).expect("a batch")
    }

    fn offsets(batch: &Canonical) -> Vec<i32> {
        WholeRecords::of(batch).unwrap().map(|record| record.unwrap().offset_delta).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn what_is_left_is_as_it_was_and_what_is_gone_is_found(
            records in prop::collection::vec((any::<u8>(), any::<bool>(), any::<bool>()), 1..40),
            codec in 0..every_codec().len(),
        ) {
            let whole = batch(&records.iter().map(|(key, value, _)| (*key, *value)).collect::<Vec<_>>(), codec);
            let goes = |record: &WholeRecord| records[record.offset_delta as usize].2;
            let (gone, kept): (Vec<i32>, Vec<i32>) = (0..records.len() as i32).partition(|at| records[*at as usize].2);
            let Some(thin) = without(&whole, goes).unwrap() else {
                prop_assert!(gone.is_empty());
                return Ok(());
            };
            prop_assert_eq!(offsets(&thin), kept);
            prop_assert!(thin.check_crc().is_ok());
            prop_assert_eq!(thin.facts().record_count, whole.facts().record_count);
            let stored = Canonical::from_stored(thin.to_bytes()).unwrap();
            let found = taken_out(&whole, &stored).unwrap().unwrap();
            prop_assert_eq!(found.iter().map(|record| record.offset_delta).collect::<Vec<_>>(), gone);
            prop_assert!(found.iter().all(|record| record.key() == Some(&[records[record.offset_delta as usize].0])));
            prop_assert_eq!(taken_out(&stored, &whole).unwrap(), None, "nothing can be added");
        }
    }

    #[test]
    fn a_payload_that_differs_in_more_than_missing_records_is_not_taken_for_a_thinner_one() {
        let whole = batch(&[(1, true), (2, true)], 0);
        let other = batch(&[(1, true), (3, true)], 0);
        assert_eq!(taken_out(&whole, &other).unwrap(), None);
        let later = without(&whole, |record| record.offset_delta == 0).unwrap().unwrap();
        let header = Header { max_timestamp_ms: 5, ..*later.header() };
        assert_eq!(taken_out(&whole, &sealed(header, later.records).unwrap()).unwrap(), None);
        let uncounted = sealed(Header { record_count: 1, ..*other.header() }, other.records).unwrap();
        assert_eq!(taken_out(&whole, &uncounted).unwrap(), None, "a record hides behind the counted one");
    }
}
