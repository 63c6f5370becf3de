//! Tests listing, replacing and removing a topic's contract.

use super::ask;
use crate::network::network;
use crate::requests::{acme_with_topic, batch, eventually, produce};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::topics::install::{install, remove};

const TOPIC: &str = "contract-removed";

#[test]
fn a_contract_is_listed_replaced_and_removed_by_its_owner() {
    let mut client = acme_with_topic(TOPIC);
    let network = network();
    let acme = &network.brokers[0];
    let deadline = Instant::now() + Duration::from_secs(60);
    let [first, second] = ["nop", "unreachable"].map(|body| {
        let module = wat::parse_str(format!(r#"(module (func (export "check") {body}))"#)).expect("a module");
        let bound =
            network.runtime.block_on(install(&acme.topics, "gate".into(), module.into(), &[TOPIC.into()], deadline));
        bound.expect("installed").module.to_string()
    });
    let topics_of = |sha256: &str| {
        let listed = ask(network.acme.http, "GET /v1/contracts?format=json", "").body;
        let listed: Vec<Value> = serde_json::from_str(&listed).expect("JSON");
        listed.iter().find(|it| it["sha256"] == sha256 && it["name"] == "gate").expect("listed")["topics"].clone()
    };
    assert_eq!([topics_of(&first), topics_of(&second)], [json!([]), json!([TOPIC])]);
    assert_ne!(produce(&mut client, TOPIC, batch(&["denied"])).error_code, 0);

    eventually("the partner lists it", || ask(network.globex.http, "GET /v1/contracts", "").body.contains(&second));
    let refused = ask(network.globex.http, "POST /v1/contract-removals", &json!({"topic": TOPIC}).to_string());
    assert!(refused.status == 409 && refused.body.contains("only its owner"), "{refused:?}");

    let topic = acme.naming.names().find(TOPIC).ok().map(|named| named.topic).expect("the topic");
    assert!(network.runtime.block_on(remove(&acme.topics, &topic, deadline)).expect("removed").is_some());
    assert_eq!(topics_of(&second), json!([]));
    eventually("batches pass again", || produce(&mut client, TOPIC, batch(&["allowed"])).error_code == 0);
}
