//! Tests that an organisation's second and third nodes join by invitation too, without its root being moved.

use rdkafka::producer::Producer;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{create_topic_on, produce_texts, producer, read_all, send, text, texts};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

#[test]
fn an_organisation_grows_to_three_nodes_and_removes_one() {
    let _turn = turn::take();
    let first = Machine::founder("acme");
    let globex = Machine::guest(&first.invite("globex"), false);
    first.trade("globex", &globex, "orders");
    first.refuses("invite acme --core", "an additional node has the role of acme");
    let mut second = Machine::guest(&first.invite("acme"), true);

    // One of two is no majority. A command waits for a node that is being started.
    second.kill();
    first.shows("no majority of our own nodes is connected");
    let listing = second.spawn("access");
    second.start();
    listing.ends(0, "");

    // The second invites, and the first has the root.
    let mut third = Machine::default();
    let joining = third.spawn(&format!("join {} {}", second.invite("acme"), third.flags(true)));
    first.shows("acme adds node");
    second.refuses("approve acme", "needs the root of acme, which is not here");
    assert!(first.says("approve acme").contains("It is in force."));
    joining.ends(0, "acme is in the core");
    third.start();
    assert!(!second.path("node/root").exists() && !third.path("node/root").exists());
    produce_texts(&third.kafka(), "orders", &["two books"]);
    assert_eq!(texts(&read_all(&globex.kafka(), "orders", &[0], 2)), ["one book", "two books"]);

    // What the offline way starts from has all three.
    let named =
        || std::fs::read_to_string(first.path("node/root/organisation.json")).unwrap().matches("peer_address").count();
    assert_eq!(named(), 3);
    let number = second.status()["node"].clone();
    globex.refuses(&format!("remove acme {number}"), "only acme itself removes");
    assert!(first.says(&format!("remove acme {number}")).contains("It is in force."));
    assert_eq!(named(), 2);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_producer_goes_on_while_a_killed_node_and_then_its_running_leader_are_replaced() {
    let _turn = turn::take();
    let first = Machine::founder("acme");
    let [second, mut third] = [(); 2].map(|()| Machine::guest(&first.invite("acme"), true));
    let [running, killed] = [&second, &third].map(|machine| machine.status()["node"].as_i64().expect("a number"));
    create_topic_on(&first.kafka(), "orders", &[running as i32], &[]).expect("a new topic");
    // The producer knows of the other nodes only from the one that is dismissed in the end.
    let producer = producer(&second.kafka(), &[("enable.idempotence", "true")]);
    let mut sent = Vec::new();
    let mut write = || {
        let value = format!("order {}", sent.len());
        send(&producer, "orders", sent.len(), &text(&value));
        producer.flush(LIMIT).expect("an acknowledgement");
        sent.push(value);
    };
    write();

    eventually("the system ledger can lose a replica", LIMIT, || {
        let rules: serde_json::Value = serde_json::from_str(&first.says("network rules --json")).expect("JSON");
        let mut nodes = rules["nodes"].as_array().expect("a list of nodes").iter();
        nodes.all(|node| node["orders_system_ledger"] == true).then_some(())
    });
    third.kill();
    let code = first.invite(&format!("acme --replace {killed}"));
    let mut fourth = Machine::default();
    fourth.says(&format!("join {code} {}", fourth.flags(true)));
    write();
    fourth.start();

    let fifth = Machine::guest(&first.invite(&format!("acme --replace {running}")), true);
    eventually("both old nodes are dismissed", LIMIT, || {
        write();
        let status = first.status();
        let mut links = status["links"].as_array().expect("a list of links").iter();
        links.all(|link| link["node"] != running && link["node"] != killed).then_some(())
    });
    write();
    assert_eq!(producer.context().failures(), []);
    assert_eq!(texts(&read_all(&fifth.kafka(), "orders", &[0], sent.len())), sent);
}

#[test]
fn a_member_behind_a_firewall_gets_a_second_node() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let mut globex = Machine::guest(&acme.invite("globex"), false);
    globex.refuses("invite globex", "waybill address internal:HOST:PORT");
    let said = globex.says(&format!("address internal:{}", globex.address()));
    assert!(said.contains("It is in force.") && said.contains("restart the node"), "{said}");
    let file = std::fs::read_to_string(globex.path("node/genesis.json")).unwrap();
    assert!(file.contains(&format!("internal:{}", globex.address())), "a restart would open no port: {file}");
    let config = std::fs::read_to_string(globex.path("node/node.toml")).unwrap();
    std::fs::write(globex.path("node/node.toml"), format!("{config}peer.listener = \"{}\"\n", globex.address()))
        .unwrap();
    globex.kill();
    globex.start();
    let second = Machine::guest(&globex.invite("globex"), false);
    second.trade("acme", &acme, "invoices");

    // Where the file does not follow the network, a restart alone changes nothing.
    let config = std::fs::read_to_string(second.path("node/node.toml")).unwrap();
    std::fs::write(second.path("node/node.toml"), config.replace("follow.genesis = true", "")).unwrap();
    let root = globex.path("node/root");
    let said = second.says(&format!("address internal:{} --root {}", second.address(), root.display()));
    assert!(said.contains("run `waybill network sync` on that file"), "{said}");
}
