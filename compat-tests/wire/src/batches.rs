//! Writes and reads Kafka's record batches (magic 2), without any of the product's code.

use std::collections::BTreeSet;
use std::io::Read;

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use lz4_flex::frame::FrameDecoder;

use crate::requests::text;

// These are the positions of the fields in a batch's header. Its length counts the bytes after the length field.
const LENGTH_AT: usize = 8;
const LENGTH_END: usize = 12;
const ATTRIBUTES_AT: usize = 21;
const LAST_OFFSET_DELTA_AT: usize = 23;
const PRODUCER_ID_AT: usize = 43;
const RECORD_COUNT_AT: usize = 57;

// These are the bits of a batch's attributes.
const CODEC: i16 = 0b111;
const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;

/// Who sends a batch, for the broker to recognise a repetition.
#[derive(Clone, Copy, Debug)]
pub struct Producer {
    /// The producer's id; -1 for none.
    pub id: i64,
    /// Its epoch; -1 for none.
    pub epoch: i16,
    /// The sequence number of the batch's first record; -1 for none.
    pub sequence: i32,
}

impl Producer {
    /// A producer that is not idempotent.
    pub const NONE: Self = Self { id: -1, epoch: -1, sequence: -1 };
}

/// A record that is to be sent.
#[derive(Clone, Debug, Default)]
pub struct NewRecord {
    /// The time of its creation, in milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The key, if it has one.
    pub key: Option<String>,
    /// The value, or `None` for a tombstone.
    pub value: Option<String>,
    /// The name and the value of each header.
    pub headers: Vec<(&'static str, String)>,
}

/// Returns one uncompressed batch of these records.
pub fn encode(producer: Producer, is_transactional: bool, records: Vec<NewRecord>) -> Bytes {
    let records = (0..).zip(records).map(|(index, record): (i32, NewRecord)| Record {
        transactional: is_transactional,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        timestamp_type: TimestampType::Creation,
        offset: index.into(),
        sequence: producer.sequence + index,
        timestamp: record.timestamp_ms,
        key: record.key.map(Bytes::from),
        value: record.value.map(Bytes::from),
        headers: record.headers.into_iter().map(|(name, value)| (text(name), Some(value.into()))).collect(),
    });
    let mut bytes = BytesMut::new();
    let options = RecordEncodeOptions { version: 2, compression: Compression::None };
    RecordBatchEncoder::encode(&mut bytes, &Vec::from_iter(records), &options).expect("records of one batch");
    bytes.freeze()
}

/// One record batch as a broker has served it.
#[derive(Clone, Debug)]
pub struct Batch(Bytes);

/// Splits the records of a fetch response into batches. Panics if the last one is cut off, which Waybill never does.
pub fn split(records: &Bytes) -> Vec<Batch> {
    let mut rest = records.clone();
    let mut batches = Vec::new();
    while !rest.is_empty() {
        let length = usize::try_from((&rest[LENGTH_AT..]).get_i32()).expect("a batch length");
        batches.push(Batch(rest.split_to(LENGTH_END + length)));
    }
    batches
}

impl Batch {
    /// Returns the offset that the batch's first record had when it was appended.
    pub fn base_offset(&self) -> i64 {
        (&self.0[..]).get_i64()
    }

    /// Returns the offset after the batch. Compaction may have removed its last records, so only the header knows it.
    pub fn next_offset(&self) -> i64 {
        self.base_offset() + i64::from((&self.0[LAST_OFFSET_DELTA_AT..]).get_i32()) + 1
    }

    /// Returns how many records the batch holds now.
    pub fn record_count(&self) -> i32 {
        (&self.0[RECORD_COUNT_AT..]).get_i32()
    }

    /// Returns Kafka's number for the batch's codec: 0 for none, then gzip, Snappy, LZ4 and zstd.
    pub fn codec(&self) -> u8 {
        (self.attributes() & CODEC) as u8
    }

    /// Decodes the records, after checking the checksum. The batch must be uncompressed, or compressed with LZ4.
    pub fn records(&self) -> Vec<Record> {
        let decompress = |bytes: &mut Bytes, compression| match compression {
            Compression::None => Ok(bytes.clone()),
            Compression::Lz4 => {
                let mut plain = Vec::new();
                FrameDecoder::new(&bytes[..]).read_to_end(&mut plain).expect("an LZ4 frame");
                Ok(Bytes::from(plain))
            }
            other => panic!("this client cannot decompress {other:?}"),
        };
        let decoded = RecordBatchDecoder::decode_with_custom_compression(&mut self.0.clone(), Some(decompress));
        decoded.expect("a valid batch").records
    }

    fn attributes(&self) -> i16 {
        (&self.0[ATTRIBUTES_AT..]).get_i16()
    }

    fn producer_id(&self) -> i64 {
        (&self.0[PRODUCER_ID_AT..]).get_i64()
    }
}

/// What a `read_committed` consumer takes from one fetch response.
#[derive(Clone, Debug)]
pub struct Committed {
    /// The records that the consumer hands to its application.
    pub records: Vec<Record>,
    /// The offset after the last batch, or the offset of the fetch if the response has no batch.
    pub next_offset: i64,
}

/// Picks the committed records out of the response to a fetch from the offset `from`, as in KIP-98.
///
/// A producer's batches are skipped from the first offset of its aborted transaction up to its next control batch.
pub fn committed(partition: &PartitionData, from: i64) -> Committed {
    let mut aborted = partition.aborted_transactions.clone().unwrap_or_default();
    let mut aborting_producers = BTreeSet::new();
    let mut committed = Committed { records: Vec::new(), next_offset: from };
    for batch in partition.records.iter().flat_map(split) {
        committed.next_offset = batch.next_offset();
        let begun = aborted.extract_if(.., |transaction| transaction.first_offset < batch.next_offset());
        aborting_producers.extend(begun.map(|transaction| transaction.producer_id.0));
        if batch.attributes() & CONTROL != 0 {
            aborting_producers.remove(&batch.producer_id());
        } else if batch.attributes() & TRANSACTIONAL == 0 || !aborting_producers.contains(&batch.producer_id()) {
            committed.records.extend(batch.records().into_iter().filter(|record| record.offset >= from));
        }
    }
    committed
}
