//! Tests an organisation whose connector is a separate process beside the storage.
//!
//! The connector is killed while the gateway's clients produce and a partner pulls. Nothing that was acknowledged may
//! be lost, and nothing may arrive twice.

use std::fs;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::Duration;

use rdkafka::producer::Producer;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{self, read_all, texts};
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::failures::exchange::under_load;
use crate::failures::load::{PARTITIONS, StopOnDrop, acknowledges_more, assert_all_there, numbered, send_until};
use crate::failures::organisations::MISCONFIGURED;

pub const STORAGE: &str = "acme-storage";
/// Acme's connector is the last one.
pub const NODES: [(&str, &str); 5] =
    [("acme", "acme"), ("globex", "globex"), ("notary", "notary"), ("observer", "observer"), (STORAGE, "acme")];

/// What the receipt of a topic, a partition and an offset says that a node exports; none if there is nothing certified
/// yet.
fn receipt(organisations: &Organisations, node: &str, [topic, partition, offset]: [&str; 3]) -> Option<String> {
    let http = organisations.http(node);
    let export = ["receipt", "export", "--topic", topic, "--partition", partition, "--offset", offset];
    let exported = organisations.try_waybill(&[&export[..], &["-o", "r.receipt", "--node", &http]].concat());
    let verify = || organisations.waybill(&["receipt", "verify", "r.receipt", "--genesis", "genesis.json"]).text();
    exported.status.success().then(verify)
}

#[test]
#[ignore = "slow: kills under load"]
fn a_connector_beside_the_storage_is_killed_while_it_keeps_and_serves() {
    let _turn = turn::take();
    let organisations = Organisations::with_connectors(&NODES, &[STORAGE]);
    let checked = organisations.waybill(&["config", "check", "--connector", "acme-storage/connector.toml"]);
    assert_eq!(checked.text(), "connector 5 of acme in network trade\n");
    // A gateway's file is none for a connector.
    let refused = organisations.try_waybill(&["connector", "--config", "acme/node.toml"]);
    assert_eq!(refused.status.code(), Some(MISCONFIGURED));
    assert!(refused.stderr.contains("node.toml:2: listeners is not a setting"), "{}", refused.stderr);
    let mut nodes = organisations.start();
    under_load(&organisations, "orders", 3, |exchange| {
        exchange.during("the connector is killed while it keeps what acme's clients send", || {
            take(&mut nodes, STORAGE).kill();
            nodes.push(organisations.spawn(STORAGE));
        });
        exchange.during("it is killed while globex pulls", || {
            let globex = take(&mut nodes, "globex");
            globex.hang();
            (0..5).for_each(|_| exchange.goes_on("while globex hangs"));
            // What it lacks by now it can pull from nobody else.
            globex.wake();
            take(&mut nodes, STORAGE).kill();
            nodes.extend([globex, organisations.spawn(STORAGE)]);
            exchange.is_read("from the connector that is back");
        });
    });
    for partition in ["0", "1", "2"] {
        let told = receipt(&organisations, "globex", ["orders", partition, "100"]).expect("it was certified long ago");
        assert!(told.contains("in network trade") && told.contains("by acme (node 5)"), "{told}");
        assert!(told.contains("by globex (node 2)"), "{told}");
    }

    let acme = organisations.kafka("acme");
    // The other way: acme's gateway gets what globex sends through its connector, which signs for it.
    let theirs = organisations.kafka("globex");
    assert!(librdkafka::create_topic(&theirs, "returns", 1, &[]).is_ok());
    librdkafka::produce(&theirs, "returns", &[], &[numbered(0)]);
    assert_eq!(texts(&read_all(&acme, "returns", &[0], 1)), ["0"]);
    eventually("acme's connector signs for what it got", LIMIT, || {
        receipt(&organisations, "acme", ["returns", "0", "0"]).filter(|told| told.contains("by acme (node 5)"))
    });
    // Whichever of acme's two nodes leads, groups are coordinated by the one that clients reach.
    let consumer = librdkafka::group_consumer(&acme, "audit", "returns");
    eventually("a group reads", LIMIT, || consumer.poll(Duration::from_millis(100))?.ok().map(drop));
    nodes.into_iter().for_each(Process::terminate);
}

/// A node that has payloads already becomes the connector of a new gateway, while clients go on.
#[test]
#[ignore = "slow: under load"]
fn a_node_with_data_becomes_the_connector_and_all_that_it_has_sent_is_served() {
    let _turn = turn::take();
    let organisations = Organisations::with_gateway("acme-gate", "acme");
    let mut nodes = organisations.start();
    assert!(librdkafka::create_topic(&organisations.kafka("acme"), "orders", PARTITIONS.len() as i32, &[]).is_ok());
    let brokers = ["acme", "acme-gate"].map(|name| organisations.kafka(name)).join(",");
    let producer = librdkafka::producer(&brokers, &[("enable.idempotence", "true"), ("message.timeout.ms", "300000")]);
    let stop = &AtomicBool::new(false);
    let sent = thread::scope(|scope| {
        let stopping = StopOnDrop(stop);
        let sending = scope.spawn(|| send_until(stop, &producer, 0));
        acknowledges_more(&producer, 500, "through the node that has the data");
        organisations.join("acme-gate", &["globex", "notary"]);
        nodes.push(organisations.spawn("acme-gate"));
        nodes[4].wait_until_ready();
        acknowledges_more(&producer, 500, "through both");
        take(&mut nodes, "acme").terminate();
        organisations.make_connector("acme");
        nodes.push(organisations.spawn("acme"));
        nodes[4].wait_until_ready();
        acknowledges_more(&producer, 500, "through the gateway");
        drop(stopping);
        sending.join().expect("the sender")
    });
    producer.flush(LIMIT).expect("all records delivered");
    assert_eq!((producer.context().failures(), producer.context().acknowledged_count()), (vec![], sent));
    // What globex had pulled before does not count.
    take(&mut nodes, "globex").terminate();
    fs::remove_dir_all(organisations.data("globex").join("inbox")).expect("what it has pulled");
    nodes.push(organisations.spawn("globex"));
    nodes[4].wait_until_ready();
    for name in ["globex", "acme-gate"] {
        assert_all_there(&organisations.kafka(name), sent, name);
    }
    nodes.into_iter().for_each(Process::terminate);
}
