//! Acts as an idempotent producer, with or without transactions.

use super::{BROKER_TIMEOUT_MS, Client, KafkaError, check, retrying};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest, InitProducerIdRequest, ProduceRequest,
    ProducerId, TransactionalId,
};
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};
use waybill_test_wire::batches::{self, NewRecord};
use waybill_test_wire::requests::{produce_request, text, topic_name};

/// Longer than any fault, so that only a producer ends its transaction.
const TRANSACTION_TIMEOUT_MS: i32 = 600_000;
/// What real producers allow a broker. This client gives up sooner, so a broker must refuse a batch before its time is
/// up.
const USUAL_TIMEOUT_MS: i32 = 30_000;

/// Records for one partition.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The topic, as the sender's clients call it.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Each record's key, its value unless it is a tombstone, and a number for its only header.
    pub records: Vec<(String, Option<String>, usize)>,
    /// The first record's timestamp, unless it is the time of sending.
    pub timestamp_ms: Option<i64>,
}

impl Batch {
    /// For partition 0, from records like `tea=1 rye=2`. A key alone is a tombstone.
    pub fn parse(topic: &str, records: &str) -> Self {
        let record = |text: &str| match text.split_once('=') {
            Some((key, value)) => (key.to_owned(), Some(value.to_owned()), 0),
            None => (text.to_owned(), None, 0),
        };
        Batch {
            topic: topic.to_owned(),
            partition: 0,
            records: records.split(' ').map(record).collect(),
            timestamp_ms: None,
        }
    }

    /// The same records for another partition.
    pub fn to_partition(self, partition: i32) -> Self {
        Batch { partition, ..self }
    }
}

/// A producer with its id. After an error it is of no further use.
pub struct Producer {
    client: Client,
    transactional_id: Option<TransactionalId>,
    id: ProducerId,
    epoch: i16,
    /// The next sequence number of each topic and partition.
    sequences: BTreeMap<(String, i32), i32>,
}

impl Producer {
    /// Gets a producer id. With a transactional id, that aborts what an earlier producer has left open.
    pub(crate) async fn new(mut client: Client, transactional_id: Option<&str>) -> Result<Self, KafkaError> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(transactional_id.map(|id| TransactionalId(text(id))))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        let (id, epoch) = retrying!(&mut client, async {
            let response = match transactional_id {
                Some(id) => {
                    let coordinator = client.coordinator(id, 1).await?;
                    client.ask(&coordinator, 3, &request).await?
                }
                None => client.ask_any(3, &request).await?,
            };
            check(response.error_code).map(|()| (response.producer_id, response.producer_epoch))
        })?;
        Ok(Producer { client, transactional_id: request.transactional_id, id, epoch, sequences: BTreeMap::new() })
    }

    /// Its producer id.
    pub fn id(&self) -> i64 {
        self.id.0
    }

    pub(crate) fn numbering(&self, first_sequence: i32) -> batches::Producer {
        batches::Producer { id: self.id.0, epoch: self.epoch, sequence: first_sequence }
    }

    /// Returns the first offset, unless the broker only knows that it has the batch already.
    pub(crate) async fn send(&mut self, batch: &Batch) -> Result<Option<i64>, KafkaError> {
        if self.transactional_id.is_some() {
            self.add_to_transaction(batch).await?;
        }
        let sequence = self.sequences.entry((batch.topic.clone(), batch.partition)).or_default();
        let first_sequence = std::mem::replace(sequence, *sequence + batch.records.len() as i32);
        let records = encode(batch, self.numbering(first_sequence), self.transactional_id.is_some());
        let request = request(batch, records, -1).with_transactional_id(self.transactional_id.clone());
        match retrying!(&mut self.client, self.client.produce(batch, &request)) {
            Err(KafkaError::Refused(ResponseError::DuplicateSequenceNumber)) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Commits or aborts.
    pub(crate) async fn end_transaction(&mut self, commits: bool) -> Result<(), KafkaError> {
        retrying!(&mut self.client, self.try_end_transaction(commits))
    }

    /// One attempt at that.
    pub(crate) async fn try_end_transaction(&mut self, commits: bool) -> Result<(), KafkaError> {
        let id = self.transactional_id.clone().expect("a transactional producer");
        let request = EndTxnRequest::default()
            .with_transactional_id(id.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(commits);
        let coordinator = self.client.coordinator(&id, 1).await?;
        check(self.client.ask(&coordinator, 3, &request).await?.error_code)
    }

    async fn add_to_transaction(&mut self, batch: &Batch) -> Result<(), KafkaError> {
        let id = self.transactional_id.clone().expect("a transactional producer");
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topic_name(&batch.topic))
            .with_partitions(vec![batch.partition]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id.clone())
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        retrying!(&mut self.client, async {
            let coordinator = self.client.coordinator(&id, 1).await?;
            let response = self.client.ask(&coordinator, 3, &request).await?;
            check(response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)
        })
    }
}

impl Client {
    /// One attempt at the next broker, whether it is the leader or not. Returns the first offset.
    pub async fn try_send(
        &mut self,
        batch: &Batch,
        acks: i16,
        numbering: Option<batches::Producer>,
    ) -> Result<i64, KafkaError> {
        let records = encode(batch, numbering.unwrap_or(batches::Producer::NONE), false);
        let response = self.ask_any(9, &request(batch, records, acks).with_timeout_ms(USUAL_TIMEOUT_MS)).await?;
        let answer = &response.responses[0].partition_responses[0];
        check(answer.error_code).map(|()| answer.base_offset)
    }

    /// One attempt to learn the address of a transaction's coordinator, and the state that it has there.
    pub async fn try_describe_transaction(&mut self, id: &str) -> Result<(String, String), KafkaError> {
        let coordinator = self.coordinator(id, 1).await?;
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![TransactionalId(text(id))]);
        let response = self.ask(&coordinator, 0, &request).await?;
        let answer = &response.transaction_states[0];
        check(answer.error_code).map(|()| (coordinator, answer.transaction_state.to_string()))
    }

    async fn produce(&mut self, batch: &Batch, request: &ProduceRequest) -> Result<i64, KafkaError> {
        let leader = self.leader(&batch.topic, batch.partition).await?;
        let response = self.ask(&leader, 9, request).await?;
        let answer = &response.responses[0].partition_responses[0];
        check(answer.error_code).map(|()| answer.base_offset)
    }
}

fn request(batch: &Batch, records: Bytes, acks: i16) -> ProduceRequest {
    produce_request(&batch.topic, batch.partition, records).with_acks(acks).with_timeout_ms(BROKER_TIMEOUT_MS)
}

fn encode(batch: &Batch, numbering: batches::Producer, is_transactional: bool) -> Bytes {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_millis() as i64;
    // Each record has another timestamp, so that a search by time can end within a batch.
    let timestamps = batch.timestamp_ms.unwrap_or(now_ms)..;
    let records = timestamps.zip(&batch.records).map(|(timestamp_ms, (key, value, number))| NewRecord {
        timestamp_ms,
        key: Some(key.clone()),
        value: value.clone(),
        headers: vec![("number", number.to_string())],
    });
    batches::encode(numbering, is_transactional, records.collect())
}
