//! Holds a batch as a consumer gets it, with the offset that the ledger assigned.
//!
//! The stored, canonical batch has no offset, because the sender commits to it before it is sequenced. This module also
//! builds the batches that nobody stores: transactions' markers, and empty batches in place of removed records.

use bytes::{Bytes, BytesMut};
use crc32c::{crc32c, crc32c_combine};
use waybill_types::entry::{Producer, SendEntry};
use waybill_types::txn::TxnOutcome;

use super::build::Builder;
use super::header::{CHECKED_FROM, HEADER_BYTES, Header, LENGTH_END};

/// A batch with its final header in front of records that are still a slice of where they were stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stamped {
    header: [u8; HEADER_BYTES],
    records: Bytes,
    /// The first offset of its transaction, if that was aborted.
    pub aborted_from: Option<i64>,
}

impl Stamped {
    pub(super) fn new(header: &Header, records: Bytes) -> Self {
        Self { header: header.write(), records, aborted_from: None }
    }

    /// An empty batch in place of removed records, so that consumers advance past their offsets. Kafka's log cleaner
    /// does the same.
    pub fn without_records(base_offset: i64, last_offset_delta: i32, max_timestamp_ms: i64, leader_epoch: i32) -> Self {
        let mut header = Header {
            base_offset,
            batch_length: (HEADER_BYTES - LENGTH_END) as i32,
            leader_epoch,
            crc: 0,
            attributes: 0,
            last_offset_delta,
            base_timestamp_ms: -1,
            max_timestamp_ms,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: 0,
        };
        header.crc = crc32c(&header.write()[CHECKED_FROM..]);
        Self::new(&header, Bytes::new())
    }

    /// The size of a [marker](Self::marker).
    pub const MARKER_BYTES: usize = HEADER_BYTES + 17;

    /// Kafka's control batch that ends a producer's transaction.
    pub fn marker(offset: i64, producer: Producer, ending: TxnOutcome, time_ms: i64, leader_epoch: i32) -> Self {
        // Key and value both begin with their version, 0. The key holds the kind of marker, and the value holds the
        // coordinator's epoch.
        let key = [0, 0, 0, u8::from(ending == TxnOutcome::Commit)];
        let value = [0; 6];
        let builder =
            Builder::new(time_ms).record(time_ms, Some(&key), Some(&value)).producer(producer.id, producer.epoch, -1);
        let attributes = SendEntry::TRANSACTIONAL | SendEntry::CONTROL;
        let bytes = builder
            .header(|header| *header = Header { base_offset: offset, leader_epoch, attributes, ..*header })
            .build();
        Self { header: std::array::from_fn(|at| bytes[at]), records: bytes.slice(HEADER_BYTES..), aborted_from: None }
    }

    /// A batch whose timestamps are the broker's: `message.timestamp.type=LogAppendTime`. Consumers then use the
    /// header's maximum as every record's timestamp.
    pub(super) fn with_log_append_time(old: &Header, time_ms: i64, records: Bytes) -> Self {
        let mut stamped = Self::new(old, records);
        let mut new = *old;
        new.set_log_append_time(time_ms);
        stamped.replace_header(new);
        stamped
    }

    /// Marks the batch as transactional, under this producer id. Consumers skip aborted batches by their producer id,
    /// so a fetch response must give each aborted transaction an id that no other batch in its range has.
    pub(crate) fn move_to_txn_of(&mut self, producer_id: i64) {
        let old = self.header();
        if !old.is_transactional() || old.producer_id != producer_id {
            self.replace_header(old.in_txn_of(producer_id));
        }
    }

    /// Replaces the header without reading the records. The new checksum is derived from the old one (CRCs are linear),
    /// so a damaged batch still fails its check. `new.crc` must therefore still be the old checksum.
    fn replace_header(&mut self, mut new: Header) {
        let checked = |header: &[u8]| crc32c(&header[CHECKED_FROM..]);
        new.crc ^= crc32c_combine(checked(&self.header) ^ checked(&new.write()), 0, self.records.len());
        self.header = new.write();
    }

    /// Returns the header as the consumer will see it.
    pub fn header(&self) -> Header {
        Header::read(&self.header).expect("it was written from a header")
    }

    /// The batch in two pieces, for a vectored write.
    pub fn chunks(&self) -> [&[u8]; 2] {
        [&self.header, &self.records]
    }

    /// Returns the header and the records, without copying the records.
    pub fn into_parts(self) -> ([u8; HEADER_BYTES], Bytes) {
        (self.header, self.records)
    }

    /// Whether there is more than a header.
    pub fn has_records(&self) -> bool {
        !self.records.is_empty()
    }

    /// How many bytes the two pieces have.
    pub fn size_bytes(&self) -> usize {
        HEADER_BYTES + self.records.len()
    }

    /// The batch in one piece. Copies the records.
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(self.size_bytes());
        self.chunks().into_iter().for_each(|chunk| bytes.extend_from_slice(chunk));
        bytes.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_without_records_is_whole_and_ends_where_it_did() {
        let bytes = Stamped::without_records(17, 4, 1000, 3).to_bytes();
        let header = Header::read(&bytes).unwrap();
        assert_eq!((header.base_offset, header.last_offset_delta, header.record_count), (17, 4, 0));
        assert_eq!(header.batch_length as usize + LENGTH_END, bytes.len());
        assert_eq!(header.crc, crc32c(&bytes[CHECKED_FROM..]));
    }
}
