//! Tests four organisations that have generated their own keys and signed their network.
//!
//! Each node runs as a separate process.

use std::fs;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rdkafka::producer::Producer;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{self, Record, create_topic};
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::failures::exchange::{total, under_load};

/// `EX_CONFIG` of sysexits.h.
pub const MISCONFIGURED: i32 = 78;

#[test]
#[ignore = "slow: each organisation's node in turn, under load"]
fn separate_organisations_lose_and_repeat_nothing_whatever_happens_to_the_node_of_each() {
    let _turn = turn::take();
    let organisations = Organisations::new();
    let mut nodes = organisations.start();
    under_load(&organisations, "orders", 3, |exchange| {
        for name in ["notary", "observer", "globex", "acme"] {
            exchange.during(&format!("{name} is killed"), || {
                take(&mut nodes, name).kill();
                if name != "acme" {
                    exchange.goes_on(&format!("without {name}"));
                }
                nodes.push(organisations.spawn(name));
                nodes[3].wait_until_ready();
            });
        }
        for name in ["notary", "globex"] {
            exchange.during(&format!("{name} hangs"), || {
                let node = take(&mut nodes, name);
                node.hang();
                exchange.goes_on(&format!("while {name} hangs"));
                node.wake();
                nodes.push(node);
            });
        }
        let leader = global_leader(&organisations);
        exchange.during(&format!("{leader}, the global ledger's leader, is killed while topics are created"), || {
            let creating = if leader == "acme" { "globex" } else { "acme" };
            let names: Vec<String> = (0..10).map(|number| format!("new-{number}")).collect();
            thread::scope(|scope| {
                let (created, killing) = mpsc::channel();
                let names = &names;
                let kafka = organisations.kafka(creating);
                scope.spawn(move || {
                    for name in names {
                        create_topic(&kafka, name, 1, &[]).unwrap_or_else(|error| panic!("{name}: {error:?}"));
                        // Nobody listens any more once the leader is gone.
                        let _ = created.send(());
                    }
                });
                (0..3).for_each(|_| killing.recv().expect("three topics"));
                take(&mut nodes, leader).kill();
            });
            nodes.push(organisations.spawn(leader));
            nodes[3].wait_until_ready();
            for name in &names {
                let audit = ["audit", "--topic", name, "--node", &organisations.http(leader)];
                eventually(&format!("{leader} knows {name}"), LIMIT, || {
                    organisations.try_waybill(&audit).status.success().then_some(())
                });
            }
        });
        exchange.during("all are restarted in turn", || {
            for name in ORGANISATIONS {
                take(&mut nodes, name).terminate();
                nodes.push(organisations.spawn(name));
                nodes[3].wait_until_ready();
            }
        });
    });
    nodes.into_iter().for_each(|node| node.terminate());
}

#[test]
fn a_node_that_is_left_alone_with_a_waiting_client_stops_in_time() {
    let organisations = Organisations::new();
    let mut nodes = organisations.start();
    create_topic(&organisations.kafka("acme"), "orders", 1, &[]).expect("a new topic");
    let alone = take(&mut nodes, "acme");
    let producer = librdkafka::producer(&organisations.kafka("acme"), &[]);
    let record = Record { value: Some(b"one book".to_vec()), ..Record::default() };
    librdkafka::send(&producer, "orders", 0, &record);
    eventually("the first record is acknowledged", LIMIT, || {
        producer.poll(Duration::ZERO);
        producer.context().offset(0)
    });
    // Links to nodes that hang stay up for a while, so the next batch is taken.
    nodes.iter().for_each(Process::hang);
    librdkafka::send(&producer, "orders", 1, &record);
    eventually("the record is on acme's disk", LIMIT, || {
        (http::metric(&organisations.http("acme"), "waybill_connector_kept_payloads_total")? > 1.0).then_some(())
    });
    alone.terminate();
    assert_eq!(producer.context().acknowledged_count(), 1);
    nodes.into_iter().for_each(Process::kill);
}

#[test]
fn a_configuration_is_checked_as_a_whole_and_a_node_does_not_start_without_everybodys_consent() {
    let organisations = Organisations::new();
    let checked = organisations.waybill(&["config", "check", "acme/node.toml"]);
    assert_eq!(checked.text(), "node 1 of acme in network trade\n");

    let config = organisations.config("acme");
    let good = fs::read_to_string(&config).expect("a file of ours");
    fs::write(&config, good.replace("http.listener", "http.listner") + "num.partitions = 0\n").expect("a file of ours");
    for command in [["config", "check", "acme/node.toml"], ["node", "--config", "acme/node.toml"]] {
        let refused = organisations.try_waybill(&command);
        assert_eq!(refused.status.code(), Some(MISCONFIGURED), "{}", refused.stderr);
        assert!(
            refused.stderr.contains("node.toml:5: http.listner is not a setting: is it http.listener?"),
            "{}",
            refused.stderr
        );
        assert!(refused.stderr.contains("num.partitions is \"0\": not a number from 1 to 10000"), "{}", refused.stderr);
    }

    fs::write(&config, good).expect("a file of ours");

    // A witness gets a connector beside the storage. It has come since the beginning, and is one like any other.
    let witness = organisations.config("notary");
    let before = fs::read_to_string(&witness).expect("a file of ours");
    fs::write(&witness, before + "connector.node = 5\n").expect("a file of ours");
    let refused = organisations.try_waybill(&["config", "check", "notary/node.toml"]);
    assert!(refused.stderr.contains("connector.node is 5, which is not a node of notary"), "{}", refused.stderr);
    let addresses = ["--peer-address", "127.0.0.1:9094", "--connector-address", "127.0.0.1:9095", "-o", "late.json"];
    organisations
        .waybill(&[&["node", "init", "--org", "notary", "--id", "5", "--keys", "late"], &addresses[..]].concat());
    organisations.waybill(&["org", "admit", "late.json", "--root", "notary/root", "-o", "late/tls.crt.der"]);
    organisations.waybill(&["network", "join", "genesis.json", "notary/root/organisation.json"]);
    for root in ["notary/root", "acme/root", "globex/root"] {
        organisations.waybill(&["network", "sign", "genesis.json", "--root", root]);
    }
    let checked = organisations.waybill(&["config", "check", "notary/node.toml"]);
    assert_eq!(checked.text(), "node 3 of notary in network trade\n");

    // Somebody has altered what the others signed.
    let genesis = organisations.path().join("genesis.json");
    let altered = fs::read_to_string(&genesis).expect("a file of ours").replace("\"trade\"", "\"trick\"");
    fs::write(&genesis, altered).expect("a file of ours");
    let refused = organisations.try_waybill(&["node", "--config", "acme/node.toml"]);
    assert_eq!(refused.status.code(), Some(MISCONFIGURED));
    assert!(refused.stderr.contains("is not signed by acme, globex, notary, observer"), "{}", refused.stderr);
}

/// Who leads the global ledger, once somebody does.
fn global_leader(organisations: &Organisations) -> &'static str {
    let leads =
        |name: &&str| total(organisations, name, &format!("waybill_raft_leads{{group=\"global/{name}\"}}")) > 0.0;
    eventually("the global ledger has a leader", LIMIT, || ORGANISATIONS.into_iter().find(leads))
}
