//! A consumer with `read_committed` that stays with one node, and a group's offsets. A real client would go to the leader.

use super::{Client, KafkaError, check, retrying, text, topic_name};
use bytes::{Buf, Bytes};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{FetchRequest, GroupId, ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest};
use kafka_protocol::records::{Compression, Record, RecordBatchDecoder};
use lz4_flex::frame::FrameDecoder;
use std::collections::BTreeSet;
use std::io::Read;

/// A version of Fetch, and an isolation level.
type Dialect = (i16, i8);

const READ_COMMITTED: Dialect = (12, 1);
/// As a consumer of Kafka 2.2 fetches, which knows fewer error codes.
const OLD_READ_UNCOMMITTED: Dialect = (10, 0);
const EARLIEST: i64 = -2;
const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;

/// A record that a consumer has got.
#[derive(Clone, Debug)]
pub struct Consumed {
    pub offset: i64,
    pub key: String,
    pub value: Option<String>,
    pub number: usize,
}

/// What a consumer has of a partition so far.
#[derive(Clone, Debug, Default)]
pub struct Fetched {
    pub records: Vec<Consumed>,
    pub next_offset: i64,
    pub log_start: i64,
    pub high_watermark: i64,
}

impl Client {
    /// Fetches until the end of the partition, or until the node gives no more.
    pub async fn read(&mut self, topic: &str, partition: i32, fetched: &mut Fetched) -> Result<(), KafkaError> {
        loop {
            let before = fetched.next_offset;
            self.read_once(topic, partition, fetched).await?;
            if fetched.next_offset == before || fetched.next_offset >= fetched.high_watermark {
                return Ok(());
            }
        }
    }

    /// One fetch. If its offset is before the log start, it is repeated from there.
    pub(super) async fn read_once(
        &mut self,
        topic: &str,
        partition: i32,
        fetched: &mut Fetched,
    ) -> Result<(), KafkaError> {
        loop {
            let answer = self.fetch(topic, partition, fetched.next_offset, READ_COMMITTED).await?;
            match check(answer.error_code) {
                Err(error @ KafkaError::Refused(ResponseError::OffsetOutOfRange)) => {
                    let log_start = self.offset_at(topic, partition, EARLIEST).await?;
                    fetched.next_offset = Some(log_start).filter(|start| *start > fetched.next_offset).ok_or(error)?;
                }
                checked => return checked.map(|()| fetched.take(answer)),
            }
        }
    }

    /// One fetch of partition 0, in version 10 and with `read_uncommitted`. Returns the size of the batches.
    pub async fn try_fetch(&mut self, topic: &str, offset: i64) -> Result<usize, KafkaError> {
        let answer = self.fetch(topic, 0, offset, OLD_READ_UNCOMMITTED).await?;
        check(answer.error_code).map(|()| answer.records.map_or(0, |batches| batches.len()))
    }

    /// Commits an offset of partition 0, as a consumer that assigns partitions itself does.
    pub async fn commit(&mut self, group: &str, topic: &str, offset: i64) -> Result<(), KafkaError> {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(vec![topic]);
        retrying!(self, async {
            let coordinator = self.coordinator(group, 0).await?;
            check(self.ask(&coordinator, 8, &request).await?.topics[0].partitions[0].error_code)
        })
    }

    /// What a group has committed for partition 0.
    pub async fn committed(&mut self, group: &str, topic: &str) -> Result<Option<i64>, KafkaError> {
        retrying!(self, self.try_committed(group, topic, 0))
    }

    /// One attempt to learn that for any partition.
    pub(super) async fn try_committed(
        &mut self,
        group: &str,
        topic: &str,
        partition: i32,
    ) -> Result<Option<i64>, KafkaError> {
        let topic =
            OffsetFetchRequestTopic::default().with_name(topic_name(topic)).with_partition_indexes(vec![partition]);
        let request = OffsetFetchRequest::default().with_group_id(GroupId(text(group))).with_topics(Some(vec![topic]));
        let coordinator = self.coordinator(group, 0).await?;
        let response = self.ask(&coordinator, 7, &request).await?;
        check(response.error_code)?;
        let answer = &response.topics[0].partitions[0];
        check(answer.error_code).map(|()| Some(answer.committed_offset).filter(|offset| *offset >= 0))
    }

    async fn fetch(
        &mut self,
        topic: &str,
        partition: i32,
        offset: i64,
        (version, isolation): Dialect,
    ) -> Result<PartitionData, KafkaError> {
        let partition = FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20);
        let request = FetchRequest::default()
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_isolation_level(isolation)
            .with_topics(vec![FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![partition])]);
        let mut response = self.ask_any(version, &request).await?;
        check(response.error_code).map(|()| response.responses.remove(0).partitions.remove(0))
    }

    /// The first offset whose record has this timestamp or a later one.
    pub async fn offset_at(&mut self, topic: &str, partition: i32, timestamp_ms: i64) -> Result<i64, KafkaError> {
        let partition = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp_ms);
        let topic = ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
        let response = self.ask_any(6, &request).await?;
        let answer = &response.topics[0].partitions[0];
        check(answer.error_code).map(|()| answer.offset)
    }
}

impl Fetched {
    /// Adds the committed records of a response.
    fn take(&mut self, answer: PartitionData) {
        self.log_start = answer.log_start_offset;
        self.high_watermark = answer.high_watermark;
        let mut aborted = answer.aborted_transactions.unwrap_or_default();
        let mut aborting = BTreeSet::new();
        let from = self.next_offset;
        let mut batches = answer.records.unwrap_or_default();
        while !batches.is_empty() {
            // Compaction may have taken any of a batch's records, so only its header says where it ends.
            let batch = batches.split_to(12 + (&batches[8..]).get_i32() as usize);
            let attributes = (&batch[21..]).get_i16();
            let producer = (&batch[43..]).get_i64();
            self.next_offset = (&batch[..]).get_i64() + i64::from((&batch[23..]).get_i32()) + 1;
            let begun = aborted.extract_if(.., |transaction| transaction.first_offset < self.next_offset);
            aborting.extend(begun.map(|transaction| transaction.producer_id.0));
            if attributes & CONTROL != 0 {
                aborting.remove(&producer);
            } else if attributes & TRANSACTIONAL == 0 || !aborting.contains(&producer) {
                self.records
                    .extend(decode(batch).into_iter().filter(|record| record.offset >= from).map(Consumed::from));
            }
        }
    }
}

impl From<Record> for Consumed {
    fn from(Record { offset, key, value, headers, .. }: Record) -> Self {
        let string = |bytes: Bytes| String::from_utf8(bytes.to_vec()).expect("the text that was sent");
        let number = headers.into_values().flatten().next().and_then(|number| string(number).parse().ok());
        let key = key.map(string).expect("the key that was sent");
        let value = value.map(string);
        Consumed { offset, key, value, number: number.expect("the header that was sent") }
    }
}

pub(super) fn decode(mut batch: Bytes) -> Vec<Record> {
    let decompress = |bytes: &mut Bytes, compression| {
        if compression == Compression::None {
            return Ok(bytes.clone());
        }
        let mut plain = Vec::new();
        FrameDecoder::new(&bytes[..]).read_to_end(&mut plain).expect("an LZ4 frame");
        Ok(Bytes::from(plain))
    };
    RecordBatchDecoder::decode_with_custom_compression(&mut batch, Some(decompress)).expect("a valid batch").records
}
