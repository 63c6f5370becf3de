//! Provides a transactional producer that a test drives one request at a time.

use crate::requests::*;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest,
    InitProducerIdRequest, InitProducerIdResponse, ProducerId, TransactionalId, TxnOffsetCommitRequest,
};
use std::collections::BTreeMap;
use waybill_test_wire::Client;

pub const COMMIT: bool = true;
pub const ABORT: bool = false;

#[derive(Clone)]
pub struct Producer {
    pub name: TransactionalId,
    pub id: ProducerId,
    pub epoch: i16,
    /// 1, or 2 for KIP-890.
    protocol: u8,
    /// By topic: only partition 0 is written.
    sequences: BTreeMap<String, i32>,
}

pub fn init_request(name: &str) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text(name))))
        .with_transaction_timeout_ms(600_000)
}

impl Producer {
    pub fn start(client: &mut Client, name: &str, protocol: u8) -> Self {
        Self::start_with(client, &init_request(name), protocol)
    }

    pub fn start_with(client: &mut Client, request: &InitProducerIdRequest, protocol: u8) -> Self {
        let mut response = InitProducerIdResponse::default();
        eventually("the last transaction has its markers", || {
            response = client.ask(5, request);
            response.error_code != code::CONCURRENT_TRANSACTIONS
        });
        assert_eq!(response.error_code, 0);
        let name = request.transactional_id.clone().expect("a transactional id");
        Producer {
            name,
            id: response.producer_id,
            epoch: response.producer_epoch,
            protocol,
            sequences: BTreeMap::new(),
        }
    }

    /// The code of each topic.
    pub fn add_partitions(&self, client: &mut Client, version: i16, names: &[&str]) -> Vec<i16> {
        let topics = names
            .iter()
            .map(|name| AddPartitionsToTxnTopic::default().with_name(topic_name(name)).with_partitions(vec![0]));
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.name.clone())
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(topics.collect());
        let results = client.ask(version, &request).results_by_topic_v3_and_below;
        results.iter().map(|topic| topic.results_by_partition[0].partition_error_code).collect()
    }

    pub fn add_offsets(&self, client: &mut Client, version: i16, group_name: &str) -> i16 {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(group_id(group_name));
        client.ask(version, &request).error_code
    }

    /// Sends one record without adding its partition first.
    pub fn produce(&mut self, client: &mut Client, name: &str) -> Result<i64, i16> {
        const TRANSACTIONAL: i16 = 1 << 4;
        let sequence = self.sequences.entry(name.to_string()).or_default();
        let records = batch_from(1_000, &["value"]).producer(self.id.0, self.epoch, *sequence);
        let records = records.header(|header| header.attributes |= TRANSACTIONAL).build();
        let request = produce_request(name, 0, records).with_transactional_id(Some(self.name.clone()));
        let response = client.ask(if self.protocol == 1 { 11 } else { 12 }, &request);
        let produced = &response.responses[0].partition_responses[0];
        if produced.error_code != 0 {
            return Err(produced.error_code);
        }
        *sequence += 1;
        Ok(produced.base_offset)
    }

    /// Appends one record and gives its offset.
    pub fn append(&mut self, client: &mut Client, name: &str) -> i64 {
        if self.protocol == 1 {
            assert_eq!(self.add_partitions(client, 3, &[name]), [0]);
        }
        self.produce(client, name).expect("an offset")
    }

    pub fn offset_request(&self, group_name: &str, name: &str, offset: i64) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        TxnOffsetCommitRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(group_id(group_name))
            .with_topics(vec![
                TxnOffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(vec![partition]),
            ])
    }

    pub fn send_offset(&self, client: &mut Client, request: &TxnOffsetCommitRequest) -> i16 {
        if self.protocol == 1 {
            assert_eq!(self.add_offsets(client, 4, request.group_id.as_str()), 0);
        }
        client.ask(if self.protocol == 1 { 4 } else { 5 }, request).topics[0].partitions[0].error_code
    }

    pub fn end_request(&self, ending: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(ending)
    }

    /// After a success it waits for the markers, so that the offsets that follow are known.
    pub fn end(&mut self, client: &mut Client, ending: bool) -> i16 {
        let response = client.ask(if self.protocol == 1 { 4 } else { 5 }, &self.end_request(ending));
        if response.error_code != 0 {
            return response.error_code;
        }
        if self.protocol == 2 {
            self.id = response.producer_id;
            self.epoch = response.producer_epoch;
            self.sequences.clear();
        }
        self.wait_until(client, if ending { "CompleteCommit" } else { "CompleteAbort" });
        0
    }

    pub fn described(&self, client: &mut Client) -> TransactionState {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![self.name.clone()]);
        client.ask(0, &request).transaction_states.remove(0)
    }

    pub fn wait_until(&self, client: &mut Client, state: &str) {
        eventually(state, || self.described(client).transaction_state.as_str() == state);
    }
}
