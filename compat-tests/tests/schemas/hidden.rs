//! Tests schemas in a network that hides its members.

use std::fs;

use serde_json::json;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::organisations::free_port;
use waybill_compat_tests::schemas::{Apicurio, OPEN, framed};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{disk, http, turn};

use super::{avro, send};

#[test]
#[ignore = "needs Maven and Java"]
fn each_supplier_gets_the_schemas_of_its_own_topics() {
    let _turn = turn::take();
    let registry = Apicurio::spawn();
    let mut acme = Machine::default();
    acme.says(&format!("init acme --hide-members {}", acme.flags(true)));
    start_with(&mut acme, &format!("schema.registry.url = '{}'", registry.url()));

    let suppliers = [("globex", "BoltOrder"), ("initech", "TurbineOrder")].map(|(name, record)| {
        let mut supplier = Machine::default();
        let api = format!("127.0.0.1:{}", free_port());
        supplier.says(&format!("join {} {}", acme.invite(name), supplier.flags(false)));
        start_with(&mut supplier, &format!("schema.listener = '{api}'\n{OPEN}"));

        let topic = format!("to-{name}");
        let subject = format!("to-{name}-value");
        let id = avro(&registry, &subject, record, json!([]), &[]);
        create_topic(&acme.kafka(), &topic, 1, &[("waybill.schemas", "acme")]).expect("a new topic");
        acme.says(&format!("access grant {name} {topic}"));
        send(&acme.kafka(), &topic, framed(id, b""));
        eventually("the supplier has the schema", LIMIT, || {
            http::get(&api, &format!("/schemas/ids/{id}?subject={subject}")).filter(|(_, text)| text.contains(record))
        });
        supplier
    });

    let words = ["BoltOrder", "TurbineOrder", "initech"].map(|word| word.as_bytes().to_vec());
    assert_eq!(disk::found(&suppliers[0].path("node"), &words), [words[0].clone()].into());
}

fn start_with(machine: &mut Machine, lines: &str) {
    let config = machine.path("node/node.toml");
    fs::write(&config, format!("{lines}\n{}", fs::read_to_string(&config).unwrap())).unwrap();
    machine.start();
}
