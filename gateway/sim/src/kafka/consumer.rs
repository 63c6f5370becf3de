//! Reads partitions with `read_committed`, and commits a group's offsets. This consumer stays with one node, whereas a
//! real client would go to the partition's leader.

use super::{Client, KafkaError, check, retrying};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest};
use kafka_protocol::records::Record;
use waybill_test_wire::batches;
use waybill_test_wire::requests::{
    EARLIEST, READ_COMMITTED, fetch_partition, fetch_request, group_id, list_offsets_request, topic_name,
};

/// The way in which a kind of consumer fetches.
#[derive(Clone, Copy)]
struct Dialect {
    version: i16,
    isolation_level: i8,
}

const MODERN_READ_COMMITTED: Dialect = Dialect { version: 12, isolation_level: READ_COMMITTED };
/// As a consumer of Kafka 2.2 fetches, which knows fewer error codes.
const OLD_READ_UNCOMMITTED: Dialect = Dialect { version: 10, isolation_level: 0 };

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
            let answer = self.fetch(topic, partition, fetched.next_offset, MODERN_READ_COMMITTED).await?;
            match check(answer.error_code) {
                Err(error @ KafkaError::Refused(ResponseError::OffsetOutOfRange)) => {
                    let log_start = self.offset_at(topic, partition, EARLIEST).await?;
                    fetched.next_offset = Some(log_start).filter(|start| *start > fetched.next_offset).ok_or(error)?;
                }
                checked => return checked.map(|()| fetched.take(&answer)),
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
        let request = OffsetCommitRequest::default().with_group_id(group_id(group)).with_topics(vec![topic]);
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
        let request = OffsetFetchRequest::default().with_group_id(group_id(group)).with_topics(Some(vec![topic]));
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
        dialect: Dialect,
    ) -> Result<PartitionData, KafkaError> {
        let request = fetch_request(topic, vec![fetch_partition(partition, offset)])
            .with_max_wait_ms(500)
            .with_isolation_level(dialect.isolation_level);
        let mut response = self.ask_any(dialect.version, &request).await?;
        check(response.error_code).map(|()| response.responses.remove(0).partitions.remove(0))
    }

    /// The first offset whose record has this timestamp or a later one.
    pub async fn offset_at(&mut self, topic: &str, partition: i32, timestamp_ms: i64) -> Result<i64, KafkaError> {
        let response = self.ask_any(6, &list_offsets_request(topic, partition, timestamp_ms)).await?;
        let answer = &response.topics[0].partitions[0];
        check(answer.error_code).map(|()| answer.offset)
    }
}

impl Fetched {
    /// Adds the committed records of a response.
    fn take(&mut self, answer: &PartitionData) {
        self.log_start = answer.log_start_offset;
        self.high_watermark = answer.high_watermark;
        let committed = batches::committed(answer, self.next_offset);
        self.next_offset = committed.next_offset;
        self.records.extend(committed.records.into_iter().map(Consumed::from));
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
