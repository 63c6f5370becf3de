//! Tests that the example configuration files start a node and its connector.
//!
//! The machine's addresses come from the environment, and systemd must be notified of the start.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use waybill_compat_tests::librdkafka::{Record, create_topic, produce, read_all, texts};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::LIMIT;

use crate::failures::separate_connector::{NODES, STORAGE};

#[test]
fn the_example_files_start_a_node_and_its_connector() {
    let organisations = Organisations::with_connectors(&NODES, &[STORAGE]);
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples");
    let mut nodes = Vec::new();
    let mut told = Vec::new();
    for (name, example) in [("acme", "node.toml"), (STORAGE, "connector.toml")] {
        fs::copy(examples.join(example), organisations.config(name)).expect("an example");
        let socket = organisations.path().join(name).join("notify");
        let systemd = UnixDatagram::bind(&socket).expect("a socket");
        systemd.set_read_timeout(Some(LIMIT)).expect("a limit");
        let [kafka, peers, connector, http] = organisations.addresses(name);
        let mut environment = vec![
            ("WAYBILL_GENESIS", "../genesis.json".to_owned()),
            ("WAYBILL_PEER_LISTENER", peers),
            ("WAYBILL_CONNECTOR_LISTENER", connector),
            ("WAYBILL_HTTP_LISTENER", http),
            ("NOTIFY_SOCKET", socket.to_str().expect("a plain path").to_owned()),
        ];
        if name != STORAGE {
            environment.push(("WAYBILL_LISTENERS", format!("PLAINTEXT://{kafka}")));
            environment.push(("WAYBILL_CONNECTOR_NODE", NODES.len().to_string()));
        }
        let environment: Vec<(&str, &str)> = environment.iter().map(|(name, value)| (*name, value.as_str())).collect();
        nodes.push(organisations.spawn_with(name, &environment));
        told.push((name, systemd));
    }
    nodes.extend(["globex", "notary", "observer"].map(|name| organisations.spawn(name)));
    for (name, systemd) in told {
        let mut message = [0; 1024];
        let mut is_ready = || {
            let length =
                systemd.recv(&mut message).unwrap_or_else(|error| panic!("{name} does not get ready: {error}"));
            String::from_utf8_lossy(&message[..length]).lines().any(|line| line == "READY=1")
        };
        while !is_ready() {}
    }
    nodes.iter().for_each(|node| node.wait_until_ready());
    let acme = organisations.kafka("acme");
    create_topic(&acme, "orders", 1, &[]).expect("a new topic");
    produce(&acme, "orders", &[], &[Record { value: Some(b"hello".to_vec()), ..Record::default() }]);
    assert_eq!(texts(&read_all(&acme, "orders", &[0], 1)), ["hello"]);
    nodes.into_iter().for_each(|node| node.terminate());
}
