//! Kafka's transactions through librdkafka, plus the transaction requests that it does not offer.

use std::time::Duration;

use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::producer::{BaseProducer, Producer};

use crate::librdkafka::{self, Deliveries, Record};
use crate::wait::{LIMIT, eventually};
use crate::wire::{Fields, Wire, api, put_string, request};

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
    let mut body = Vec::new();
    put_string(&mut body, id);
    body.push(1); // a transactional id, not a group
    let response = Wire::ask(broker, &request(api::FIND_COORDINATOR, 1, 1, &body));
    let mut fields = Fields(&response);
    fields.take(4 + 4); // correlation id, throttle time
    (fields.i16() == 0).then(|| {
        let message_bytes = usize::try_from(fields.i16()).unwrap_or(0);
        fields.take(message_bytes + 4); // and the node id
        format!("{}:{}", fields.string(), fields.i32())
    })
}

/// The state that DescribeTransactions gives, such as `Ongoing`. `None` for an error. The id has at most 126 bytes.
pub fn state(coordinator: &str, id: &str) -> Option<String> {
    // Even version 0 is flexible: lengths count from 1, and header and body end with tagged fields.
    let body = [&[0, 2, u8::try_from(id.len() + 1).expect("a short id")], id.as_bytes(), &[0]].concat();
    let response = Wire::ask(coordinator, &request(api::DESCRIBE_TRANSACTIONS, 0, 1, &body));
    let mut fields = Fields(&response);
    fields.take(4 + 1 + 4 + 1); // correlation id, tagged fields, throttle time, count
    (fields.i16() == 0).then(|| {
        fields.take(1 + id.len());
        let length = usize::from(fields.take(1)[0]) - 1;
        String::from_utf8_lossy(fields.take(length)).into_owned()
    })
}
