//! Tests Confluent's deserialisers with two partners whose schema ids collide.
//!
//! Acme and initech each have a registry with the same ids and subjects. Globex reads from both partners, and gets the
//! schemas over HTTPS.

use std::fs;

use rdkafka::producer::Producer;
use serde_json::{Value, json};
use waybill_compat_tests::librdkafka::{self, create_topic, read_all, try_produce_record};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::schemas::{self, Apicurio, Confluent, framed};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, turn, wire};

use super::{avro, record, send};

const NODES: [(&str, &str); 4] = [("acme", "acme"), ("globex", "globex"), ("initech", "initech"), ("notary", "notary")];
const CLIENTS: [Confluent; 2] = [Confluent::Python, Confluent::JavaScript];
/// Acme's topics, with their formats.
const TOPICS: [(&str, &str); 3] = [("orders", "avro"), ("invoices", "json"), ("parcels", "protobuf")];

/// The next version of acme's Avro and JSON schemas. Each refers to an address, and that to something else.
fn register_at_acme(registry: &Apicurio, has_note: bool) -> u32 {
    avro(registry, "country", "Country", json!([{"name": "code", "type": "string"}]), &[]);
    let address = json!([{"name": "city", "type": "string"}, {"name": "in", "type": "Country"}]);
    avro(registry, "address", "Address", address, &[("Country", "country", 1)]);
    let mut fields = vec![json!({"name": "to", "type": "Address"})];
    fields.extend(has_note.then(|| json!({"name": "note", "type": "string", "default": ""})));
    // JavaScript's library parses Avro's references in the order in which it meets them.
    let references = [("Country", "country", 1), ("Address", "address", 1)];
    let id = avro(registry, "orders-value", "Order", fields.into(), &references);
    // Without `$schema`, Apicurio takes it for Avro.
    let city = json!({"$schema": "http://json-schema.org/draft-07/schema#", "type": "string"});
    registry.register("city.json", "JSON", &city.to_string(), &[]);
    let address = json!({"type": "object", "properties": {"city": {"$ref": "city.json"}}, "required": ["city"]});
    registry.register("address.json", "JSON", &address.to_string(), &[("city.json", "city.json", 1)]);
    let mut invoice =
        json!({"type": "object", "properties": {"to": {"$ref": "address.json"}}, "additionalProperties": false});
    if has_note {
        invoice["properties"]["note"] = json!({"type": "string"});
    }
    registry.register("invoices-value", "JSON", &invoice.to_string(), &[("address.json", "address.json", 1)]);
    id
}

fn value(format: &str, has_note: bool) -> Value {
    let mut value = json!({"to": {"city": "Zürich"}});
    if format == "avro" {
        value["to"]["in"] = json!({"code": "CH"});
    }
    if has_note {
        value["note"] = "fragile".into();
    }
    value
}

#[track_caller]
fn all_say(registry: &Value, record: &(&str, &str, Vec<u8>), words: &str) {
    for client in CLIENTS {
        let answer = client.deserialise(registry, std::slice::from_ref(record)).remove(0);
        assert!(answer.as_ref().is_err_and(|error| error.contains(words)), "{client:?}: {answer:?}");
    }
}

#[test]
#[ignore = "needs Maven, Java, Python and npm"]
fn confluents_deserialisers_read_two_partners_whose_ids_collide() {
    let _turn = turn::take();
    let at_acme = Apicurio::spawn();
    let at_initech = Apicurio::spawn();
    let organisations = Organisations::with_nodes(&NODES);
    organisations.configure("acme", &format!("schema.registry.url = '{}'", at_acme.url()));
    organisations.configure("initech", &format!("schema.registry.url = '{}'", at_initech.url()));
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let keystore = organisations.path().join("keystore.pem");
    fs::write(&keystore, made.signing_key.serialize_pem() + &made.cert.pem()).expect("a file of ours");
    let api = schemas::configure(&organisations, "globex", &format!("ssl.keystore.location = {keystore:?}"));
    let _nodes = organisations.start();
    let [acme, globex, initech] = ["acme", "globex", "initech"].map(|name| organisations.kafka(name));
    wire::set_password(&globex, "anna", Some("wonderland"));
    let as_anna = |path: &str, password: &str| json!({"url": format!("https://{api}{path}"), "ssl.ca.location": keystore, "basic.auth.user.info": format!("anna:{password}")});
    let registry = as_anna("", "wonderland");

    // Three formats, each in two versions and with references.
    let mut order_ids = Vec::new();
    for (topic, _) in TOPICS {
        create_topic(&acme, topic, 1, &[("waybill.schemas", "acme")]).expect("a new topic");
    }
    for has_note in [false, true] {
        order_ids.push(register_at_acme(&at_acme, has_note));
        let values = TOPICS.map(|(topic, format)| (topic, format, value(format, has_note)));
        for ((topic, _), bytes) in TOPICS.iter().zip(Confluent::serialise(&json!({"url": at_acme.url()}), &values)) {
            send(&acme, topic, bytes);
        }
    }

    // Initech's order has the id of acme's, and its address the same subject and version.
    avro(&at_initech, "payroll-value", "Salary", json!([]), &[]);
    avro(&at_initech, "address", "Address", json!([{"name": "zip", "type": "int"}]), &[]);
    let fields = json!([{"name": "from", "type": "Address"}]);
    assert_eq!(avro(&at_initech, "orders-value", "Order", fields, &[("Address", "address", 1)]), order_ids[0]);
    create_topic(&initech, "orders", 1, &[("waybill.schemas", "initech")]).expect("a new topic");
    let theirs = json!({"from": {"zip": 8001}});
    let bytes = Confluent::serialise(&json!({"url": at_initech.url()}), &[("orders", "avro", theirs.clone())]);
    send(&initech, "orders", bytes[0].clone());

    let read = |topic, format, count| {
        let read = read_all(&globex, topic, &[0], count).into_iter();
        read.map(move |read| (topic, format, read.record.value.expect("a value")))
    };
    let mut records: Vec<_> = TOPICS.into_iter().flat_map(|(topic, format)| read(topic, format, 2)).collect();
    records.extend(read("initech.orders", "avro", 1));
    assert_eq!(records[6].2, bytes[0], "records are not rewritten");
    let values = TOPICS.iter().flat_map(|(_, format)| [false, true].map(|has_note| value(format, has_note)));
    let expected: Vec<_> = values.chain([theirs.clone()]).map(Ok).collect();
    for client in CLIENTS {
        assert_eq!(client.deserialise(&registry, &records), expected, "{client:?}");
        // An application that reads a copy of the topic under another name.
        let copy = [("copy.orders", "avro", bytes[0].clone())];
        assert_eq!(client.deserialise(&as_anna("/contexts/.initech", "wonderland"), &copy), [Ok(theirs.clone())]);
    }
    all_say(&registry, &("copy.orders", "avro", bytes[0].clone()), "several organisations' registries");
    all_say(&registry, &("initech.orders", "avro", records[1].2.clone()), "not found");
    all_say(&as_anna("", "guessed"), &records[0], "401");

    // While acme's registry hangs, known schemas flow, and a record with a new one waits.
    let new_id = avro(&at_acme, "orders-value", "Order", json!([{"name": "count", "type": "int"}]), &[]);
    at_acme.hang();
    let waiting = librdkafka::producer(&acme, &[("enable.idempotence", "true")]);
    librdkafka::send(&waiting, "orders", 0, &record(framed(new_id, &[14])));
    eventually("the new schema is refused for now", LIMIT, || {
        waiting.poll(std::time::Duration::ZERO);
        http::metric(&organisations.http("acme"), "waybill_schema_refusals_total")
    });
    assert_eq!(try_produce_record(&acme, "orders", &[("retries", "0")], &record(records[1].2.clone())), Ok(()));
    assert_eq!((waiting.context().acknowledged_count(), waiting.context().failures()), (0, Vec::new()));
    at_acme.wake();
    waiting.flush(LIMIT).expect("an answer");
    assert_eq!(waiting.context().offset(0), Some(3));
    drop(at_acme);
    let newest: Vec<_> = read("orders", "avro", 4).skip(3).collect();
    for client in CLIENTS {
        assert_eq!(client.deserialise(&registry, &newest), [Ok(json!({"count": 7}))], "{client:?}");
    }

    // Initech revokes. Its id does not fall to acme.
    organisations.waybill(&["access", "revoke", "globex", "orders", "--node", &organisations.http("initech")]);
    eventually("globex knows", LIMIT, || (!librdkafka::topics(&globex).contains_key("initech.orders")).then_some(()));
    all_say(&registry, &records[6], "no longer shares");
    all_say(&as_anna("/contexts/.initech", "wonderland"), &records[6], "not found");
}
