//! Compares every quota, for every kind of entity.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use waybill_test_wire::Client;
use waybill_test_wire::requests::text;

use super::Both;

type Entity = &'static [(&'static str, Option<&'static str>)];

/// No default for all, which would throttle other stories.
const ENTITIES: [Entity; 10] = [
    &[("user", Some("compared"))],
    &[("client-id", Some("compared"))],
    &[("user", Some("compared")), ("client-id", Some("compared"))],
    &[("client-id", None), ("user", Some("compared"))],
    &[("ip", Some("127.0.0.77"))],
    &[("user", Some("127.0.0.77"))],
    &[("ip", Some("127.0.0.77")), ("user", Some("compared"))],
    &[("user", Some(""))],
    &[("team", Some("compared"))],
    &[],
];
const KEYS: [&str; 6] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
    "no_such_rate",
];
const VALUES: [f64; 10] = [1.0, 55.0, 1_048_576.0, 0.5, 12.25, 0.0, -1.0, 3e9, 9.223_372_036_854_776e18, 1e19];

pub fn compare(both: &mut Both) {
    for _ in 0..200 {
        let entity = both.one_of(&ENTITIES);
        let mut op = |_| {
            let op = OpData::default().with_key(text(both.one_of(&KEYS))).with_value(both.one_of(&VALUES));
            op.with_remove(both.one_of(&[false, false, true]))
        };
        let ops: Vec<_> = (0..1 + entity.len() % 2).map(&mut op).collect();
        // Kafka answers an error for a key that is named twice, and may still apply it.
        if ops.len() == 1 || ops[0].key != ops[1].key {
            alter(both, entity, ops);
        }
    }
    for entity in &ENTITIES[..6] {
        alter(both, entity, KEYS.map(|key| OpData::default().with_key(text(key)).with_remove(true)).into());
    }
}

fn alter(both: &mut Both, entity: Entity, ops: Vec<OpData>) {
    let told: Vec<_> = ops.iter().map(|op| (op.key.as_str(), (!op.remove).then_some(op.value))).collect();
    let what = format!("quotas {told:?} of {entity:?}");
    let parts = entity
        .iter()
        .map(|(kind, name)| EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text)));
    let entry = EntryData::default().with_entity(parts.collect()).with_ops(ops.clone());
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    both.agree(&what, |broker| broker.ask(1, &request).entries[0].error_code);
    let is_strict = both.one_of(&[false, true]);
    both.settle(&format!("after {what}, strict: {is_strict}"), |broker| described(broker, entity, is_strict));
}

/// The code, and a line for each quota that the entity finds as a filter.
fn described(broker: &mut Client, filter: Entity, is_strict: bool) -> (i16, Vec<String>) {
    let components = filter.iter().map(|(kind, name)| {
        ComponentData::default()
            .with_entity_type(text(kind))
            .with_match_type(name.is_none().into())
            .with_match(name.map(text))
    });
    let found = broker
        .ask(1, &DescribeClientQuotasRequest::default().with_components(components.collect()).with_strict(is_strict));
    let mut lines = Vec::new();
    for entry in found.entries.into_iter().flatten() {
        let mut parts: Vec<_> =
            entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref())).collect();
        parts.sort_unstable();
        lines.extend(entry.values.iter().map(|value| format!("{parts:?} {} {}", value.key.as_str(), value.value)));
    }
    lines.sort();
    (found.error_code, lines)
}
