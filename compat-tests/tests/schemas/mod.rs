//! Tests that schemas travel with records, from Apicurio at the sender to the registry API of the reader's gateway.

mod deserialisers;
mod hidden;
mod reading;
mod topics;

use serde_json::{Value, json};
use waybill_compat_tests::librdkafka::{Record, produce};
use waybill_compat_tests::schemas::Apicurio;

/// Registers an Avro record with these fields, and returns its id.
#[track_caller]
fn avro(registry: &Apicurio, subject: &str, name: &str, fields: Value, references: &[(&str, &str, u32)]) -> u32 {
    registry.register(
        subject,
        "AVRO",
        &json!({"type": "record", "name": name, "fields": fields}).to_string(),
        references,
    )
}

fn record(value: Vec<u8>) -> Record {
    Record { value: Some(value), ..Record::default() }
}

#[track_caller]
fn send(broker: &str, topic: &str, value: Vec<u8>) {
    produce(broker, topic, &[("enable.idempotence", "true"), ("compression.type", "lz4")], &[record(value)]);
}
