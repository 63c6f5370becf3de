//! Tests Apicurio Registry with its storage in Kafka.
//!
//! Two instances share their schemas through a topic, and rebuild them from it.

use std::path::Path;

use serde_json::{Value, json};
use waybill_compat_tests::harness::BackgroundProcess;
use waybill_compat_tests::http;
use waybill_compat_tests::network::Network;
use waybill_compat_tests::schemas::Apicurio;

use super::service;
use super::{Tools, free_port};

/// In the API that Confluent's serializers use.
const VERSIONS: &str = "/apis/ccompat/v7/subjects/books-value/versions";

pub fn keeps_its_schemas_in_a_topic(_: &Tools, network: &Network) {
    let files = tempfile::tempdir().expect("a temporary directory");
    let start = |name| Registry::start(network.kafka("acme"), files.path(), name);

    let first = start("first");
    first.register("title");
    let mut second = start("second");
    second.wait_for_versions(&[1]);
    second.register("author");

    // Both are killed, and nothing but the topic has the schemas.
    drop((first, second));
    let mut third = start("third");
    third.wait_for_versions(&[1, 2]);
    let (_, newest) = http::get(&third.address, &format!("{VERSIONS}/2")).expect("an answer");
    assert!(newest.contains("author"), "{newest}");
}

struct Registry {
    service: BackgroundProcess,
    address: String,
}

impl Registry {
    fn start(broker: &str, folder: &Path, name: &str) -> Self {
        let port = free_port();
        let (mut java, jar) = Apicurio::java(port);
        java.arg("-Dapicurio.storage.kind=kafkasql").arg(format!("-Dapicurio.kafkasql.bootstrap.servers={broker}"));
        let mut service = service::spawn(java, &["-jar", jar.to_str().expect("a plain path")], folder, name);
        let address = format!("127.0.0.1:{port}");
        service.wait_for("the registry is ready", |_| {
            http::get(&address, "/apis/ccompat/v7/subjects").filter(|(status, _)| *status == 200)
        });
        Registry { service, address }
    }

    /// Adds a version of the schema that has this one field.
    fn register(&self, field: &str) {
        let schema = json!({ "type": "record", "name": "Book", "fields": [{ "name": field, "type": "string" }] });
        let request = json!({ "schema": schema.to_string() }).to_string();
        let (status, answer) = http::post(&self.address, VERSIONS, &request).expect("an answer");
        assert_eq!(status, 200, "{answer}");
    }

    fn wait_for_versions(&mut self, expected: &[u32]) {
        self.service.wait_for("the registry has read the topic", |_| {
            let versions: Value = serde_json::from_str(&http::get(&self.address, VERSIONS)?.1).ok()?;
            (versions == json!(expected)).then_some(())
        });
    }
}
