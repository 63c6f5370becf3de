//! Runs Kafka's transactions through librdkafka, and sends the transaction requests that librdkafka does not offer.

use std::time::Duration;

use kafka_protocol::messages::{DescribeTransactionsRequest, FindCoordinatorRequest, TransactionalId};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::producer::{BaseProducer, Producer};
use waybill_test_wire::requests::text;

use crate::librdkafka::{self, Deliveries, Record};
use crate::wait::{LIMIT, eventually};
use crate::wire;

/// A producer that has fenced its predecessors. Its transactions do not time out during a test.
pub fn producer(brokers: &str, id: &str) -> BaseProducer<Deliveries> {
    let producer = librdkafka::producer(brokers, &[("transactional.id", id), ("transaction.timeout.ms", "600000")]);
    retrying(|limit| producer.init_transactions(limit)).expect("a producer id");
    producer
}

/// Begins a transaction, and waits until partition 0 of each topic has acknowledged the value.
pub fn begin_with(producer: &BaseProducer<Deliveries>, topics: &[&str], value: &str) {
    begin_with_record(producer, topics, &librdkafka::text(value));
}

/// Like [`begin_with`], for any record.
#[track_caller]
pub fn begin_with_record(producer: &BaseProducer<Deliveries>, topics: &[&str], record: &Record) {
    producer.begin_transaction().expect("no open transaction");
    for (number, topic) in (producer.context().acknowledged_count()..).zip(topics) {
        librdkafka::send(producer, topic, number, record);
    }
    producer.flush(LIMIT).expect("all records delivered");
    assert_eq!(producer.context().failures(), []);
}

/// Commits the open transaction.
#[track_caller]
pub fn commit(producer: &BaseProducer<Deliveries>) {
    retrying(|limit| producer.commit_transaction(limit)).expect("a commit");
}

/// Aborts the open transaction.
#[track_caller]
pub fn abort(producer: &BaseProducer<Deliveries>) {
    retrying(|limit| producer.abort_transaction(limit)).expect("an abort");
}

/// Repeats a call, which is given its time limit, while librdkafka says that its error is retriable.
pub fn retrying(mut call: impl FnMut(Duration) -> KafkaResult<()>) -> KafkaResult<()> {
    eventually("the transaction coordinator answers", LIMIT, || match call(LIMIT) {
        Err(KafkaError::Transaction(error)) if error.is_retriable() => None,
        ended => Some(ended),
    })
}

/// The Kafka listener of a transactional id's coordinator, if this broker knows one.
pub fn coordinator(broker: &str, id: &str) -> Option<String> {
    const TRANSACTIONAL_ID: i8 = 1;
    let request = FindCoordinatorRequest::default().with_key(text(id)).with_key_type(TRANSACTIONAL_ID);
    let found = wire::ask(broker, 1, &request);
    (found.error_code == 0).then(|| format!("{}:{}", found.host, found.port))
}

/// Returns the state that DescribeTransactions gives, such as `Ongoing`, or `None` if it answers with an error.
pub fn state(coordinator: &str, id: &str) -> Option<String> {
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![TransactionalId(text(id))]);
    let described = wire::ask(coordinator, 0, &request).transaction_states.remove(0);
    (described.error_code == 0).then(|| described.transaction_state.to_string())
}
