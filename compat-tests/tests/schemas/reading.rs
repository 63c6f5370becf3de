//! Tests that records from Confluent's serialisers are searched, erased and shown by their topic's shared schemas.

use std::fs;

use serde_json::{Value, json};
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{Record, create_topic, produce_together};
use waybill_compat_tests::schemas::{Apicurio, Confluent, framed};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{disk, turn};

use super::{avro, record};

/// Waits for a complete search with this many matches.
#[track_caller]
fn finds(machine: &Machine, words: &str, count: usize) -> Value {
    eventually(&format!("{words} finds {count}"), LIMIT, || {
        let found: Value = serde_json::from_slice(&machine.run(&format!("find {words} --json")).stdout).ok()?;
        println!("find {words}: {found}");
        (found["complete"] == true && found["matches"].as_array()?.len() == count).then_some(found)
    })
}

#[test]
#[ignore = "needs Maven, Java and Python"]
fn records_and_keys_are_read_by_their_shared_schemas() {
    let _turn = turn::take();
    let registry = Apicurio::spawn();
    let mut acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), true);
    let [at_acme, at_globex] = [&acme, &globex].map(|machine| machine.path("node/node.toml"));
    acme.terminate();
    let url = format!("schema.registry.url = '{}'\n", registry.url());
    fs::write(&at_acme, url + &fs::read_to_string(&at_acme).unwrap()).unwrap();
    acme.start();
    let archive = "[receipt.archive]\npath = '../archive'\ncontent = true\ninterval.ms = 200\n";
    fs::write(&at_globex, fs::read_to_string(&at_globex).unwrap() + archive).unwrap();
    globex.node().reload();

    avro(&registry, "address", "Address", json!([{"name": "city", "type": "string"}]), &[]);
    avro(&registry, "orders-value", "Order", json!([{"name": "to", "type": "Address"}]), &[("Address", "address", 1)]);
    let invoice = json!({"$schema": "http://json-schema.org/draft-07/schema#", "type": "object"});
    registry.register("invoices-value", "JSON", &invoice.to_string(), &[]);
    let topics = [("orders", "avro"), ("invoices", "json"), ("parcels", "protobuf")];
    let values = topics.map(|(topic, format)| (topic, format, json!({"to": {"city": "Zürich"}})));
    let values = Confluent::serialise(&json!({"url": registry.url()}), &values);
    for (((topic, _), value), name) in topics.into_iter().zip(&values).zip(["Avro", "JSON", "Protobuf"]) {
        acme.says(&format!("access grant globex {topic}"));
        create_topic(&acme.kafka(), topic, 1, &[("waybill.schemas", "acme")]).expect("a new topic");
        produce_together(&acme.kafka(), topic, &[], &[record(value.clone())]);
        // A search can find the record before its schema has arrived, and then reads it without one.
        let reading = eventually("the record is read by its schema", LIMIT, || {
            let mut found = finds(&globex, &format!("{topic} --text ZÜRICH --ignore-case"), 1);
            let reading = found["matches"][0]["value_reading"].take();
            reading["name"].as_str().unwrap().starts_with(&format!("{name}, schema ")).then_some(reading)
        });
        assert!(reading["text"].as_str().unwrap().starts_with("{\n  \"to\": {\n    \"city\": \"Z"), "{reading}");
        finds(&globex, &format!("{topic} --text Basel"), 0);
    }

    // The key's schema has got a second field, so the same customer has other bytes under another id.
    let id = json!({"name": "id", "type": "long"});
    let old = avro(&registry, "orders-key", "Key", json!([id]), &[]);
    let new = avro(&registry, "orders-key", "Key", json!([id, {"name": "site", "type": ["null", "string"]}]), &[]);
    let keys = [framed(old, b"\xce\x49"), framed(new, b"\xce\x49\0"), framed(new, b"\xd0\x49\0")];
    produce_together(
        &acme.kafka(),
        "orders",
        &[],
        &keys.map(|key| Record { key: Some(key), ..record(values[0].clone()) }),
    );
    finds(&globex, "orders --key 4711", 2);

    // The archive's index has the decoded key, and its receipts of the schemas decode the records offline.
    let (receipt, schemas) = eventually("the archive has the orders and their schemas", LIMIT, || {
        let files = disk::files(&globex.path("archive"));
        let with = |text: &str| {
            let indexes = files.iter().filter(|it| it.extension() == Some("csv".as_ref()));
            let found = indexes
                .filter(|it| format!("{}{}", it.display(), fs::read_to_string(it).unwrap_or_default()).contains(text));
            Vec::from_iter(found.map(|index| index.with_extension("receipt").display().to_string()))
        };
        let receipt = with(r#"""id"": 4711"#).pop()?;
        let schemas = String::from_iter(with("__waybill_schemas_").iter().map(|path| format!(" --schemas {path}")));
        let shown = globex.says(&format!("receipt verify {receipt}{schemas}"));
        (shown.contains(&format!("key [Avro, schema {new}]")) && shown.contains("Zürich")).then_some((receipt, schemas))
    });
    assert!(globex.says(&format!("receipt verify {receipt}")).contains("is missing"));
    assert!(globex.says(&format!("receipt verify {receipt}{schemas} --json")).contains("\"value_reading\""));
    globex.refuses(&format!("receipt verify {receipt} --schemas {receipt}"), "not a receipt of a schema topic");

    let erase = format!("payload erase orders --reason asked --yes --key-hex 00{old:08x}ce49");
    acme.refuses(&erase, &format!("--reading avro-schema-{new} matches 1 record"));
    acme.says(&format!("{erase} --reading exact --reading avro-schema-{new}"));
    finds(&globex, "orders --key 4711", 0);

    // Our own copies of the schemas outlive the grant.
    acme.revoke("globex", &globex, "parcels");
    finds(&globex, "parcels --text city", 1);
}
