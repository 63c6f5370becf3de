//! An organisation loses the nodes that ordered its topics, and a successor continues them.

use serde_json::json;
use std::fs;
use waybill_compat_tests::audit_log;
use waybill_compat_tests::command::Finished;
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{create_topic, produce_texts, read_all, texts};
use waybill_compat_tests::organisations::{ACME_NODES, Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire;

const GAP: i64 = 2_000_000_000;
const BY_OWNER: (&str, &str) = ("waybill.ordering", "owner");

fn waybill(organisations: &Organisations, line: &str) -> Finished {
    organisations.try_waybill(&line.split_whitespace().collect::<Vec<_>>())
}

fn take_over(organisations: &Organisations, node: &str, options: &str) -> Finished {
    waybill(organisations, &format!("network take-over --node {} {options}", organisations.http(node)))
}

/// Repeats the command until its output has this, since a node needs a moment to hear of the others.
fn take_over_says(organisations: &Organisations, node: &str, options: &str, said: &str) -> Finished {
    eventually(said, LIMIT, || {
        let ended = take_over(organisations, node, options);
        println!("{}{}", ended.text(), ended.stderr);
        ended.text().contains(said).then_some(ended)
    })
}

fn offsets(organisations: &Organisations, node: &str, topic: &str, count: usize) -> Vec<i64> {
    read_all(&organisations.kafka(node), topic, &[0], count).iter().map(|read| read.offset).collect()
}

#[test]
fn the_last_of_three_nodes_continues_shared_and_private_topics() {
    let organisations = Organisations::with_three_nodes_at_acme();
    for config in ACME_NODES.map(|name| organisations.config(name)) {
        let text = fs::read_to_string(&config).expect("a configuration");
        fs::write(config, text.replace("default.readers", "# default.readers")).expect("a file of ours");
    }
    organisations.configure("acme", "super.users = 'User:ANONYMOUS'");
    let (mut nodes, acme) = (organisations.start(), organisations.kafka("acme"));
    for topic in ["orders", "notes"] {
        create_topic(&acme, topic, 1, &[BY_OWNER]).expect("a new topic");
    }
    wire::set_read_acl(&acme, "Org:globex", "orders", true);
    for topic in ["orders", "notes"] {
        produce_texts(&acme, topic, &["before"]);
        assert_eq!(offsets(&organisations, "acme", topic, 1), [0]);
    }
    assert_eq!(offsets(&organisations, "globex", "orders", 1), [0]);

    for lost in ["acme-2", "acme-3"] {
        take(&mut nodes, lost).kill();
        organisations.dismiss(lost);
    }
    take_over_says(&organisations, "acme", "--root acme/root", "Nothing to take over");
    for line in ["join genesis.json acme/root/organisation.json", "sign genesis.json --root acme/root"] {
        waybill(&organisations, &format!("network {line}")).expect_success(line);
    }
    let sync = format!("network sync genesis.json --force --node {}", organisations.http("acme"));
    eventually("the nodes are dismissed", LIMIT, || waybill(&organisations, &sync).status.success().then_some(()));

    take_over_says(&organisations, "acme", "", "orders, partition 0, can be taken over by node 1");
    assert!(take_over(&organisations, "acme", "--root globex/root").stderr.contains("not the current root of acme"));
    let said = take_over(&organisations, "acme", "--root acme/root").expect_success("the takeover").text();
    audit_log::expect(
        &organisations.data("acme"),
        &json!({"action": "take-over", "name": "orders", "outcome": "done"}),
    );
    assert!(
        said.contains(&format!("notes, partition 0, is taken over by node 1: offsets 1 to {GAP} are skipped")),
        "{said}"
    );
    produce_texts(&acme, "orders", &["after"]);
    organisations.kill_and_restart(&mut nodes, &["acme"]);
    produce_texts(&acme, "notes", &["after"]);
    for (node, topic) in [("acme", "notes"), ("acme", "orders"), ("globex", "orders")] {
        assert_eq!(offsets(&organisations, node, topic, 2), [0, GAP + 1], "{topic} at {node}");
    }
    create_topic(&acme, "later", 1, &[BY_OWNER]).expect("the organisation's ledger goes on too");

    let export = format!("receipt export --topic orders -o r.receipt --node {}", organisations.http("globex"));
    eventually("a receipt that shows the takeover", LIMIT, || {
        waybill(&organisations, &export).expect_success("the export");
        let verified = waybill(&organisations, "receipt verify r.receipt --genesis genesis.json");
        verified.expect_success("the receipt").text().contains("TAKEN OVER").then_some(())
    });
    nodes.into_iter().for_each(Process::terminate);
}

#[test]
fn a_new_node_continues_from_partners_and_a_longer_history_raises_alerts() {
    // The last by name has no replica of the system ledger, which therefore goes on without it and acme.
    let names = ["acme", "globex", "notary", "observer", "umbrella"];
    let organisations = Organisations::with_successors(&names.map(|name| (name, name)), &[("acme-2", "acme", "acme")]);
    let (mut nodes, acme) = (organisations.start(), organisations.kafka("acme"));
    create_topic(&acme, "orders", 1, &[BY_OWNER]).expect("a new topic");
    produce_texts(&acme, "orders", &["for all"]);
    for reader in ["globex", "umbrella"] {
        assert_eq!(offsets(&organisations, reader, "orders", 1), [0]);
    }

    // Without a majority, the global ledger does not learn of the next batch. Only umbrella does.
    let others = ["globex", "notary", "observer"];
    others.into_iter().for_each(|name| take(&mut nodes, name).terminate());
    produce_texts(&acme, "orders", &["for umbrella"]);
    assert_eq!(offsets(&organisations, "umbrella", "orders", 2), [0, 1]);
    ["acme", "umbrella"].into_iter().for_each(|name| take(&mut nodes, name).kill());
    fs::remove_dir_all(organisations.data("acme")).expect("the old disk");
    nodes.extend(others.map(|name| organisations.spawn(name)));
    nodes.iter().for_each(Process::wait_until_open);
    organisations.dismiss("acme");
    organisations.join("acme-2", &[]);
    nodes.push(organisations.spawn("acme-2"));
    nodes[3].wait_until_open();

    let refused = take_over_says(&organisations, "acme-2", "--root acme/root", "use --without umbrella");
    assert!(!refused.status.success());
    take_over_says(
        &organisations,
        "acme-2",
        "--root acme/root --without umbrella",
        "is taken over by node 6, without umbrella",
    );
    produce_texts(&acme, "orders", &["after"]);
    let read = read_all(&organisations.kafka("globex"), "orders", &[0], 2);
    assert_eq!((texts(&read), read[1].offset), (vec!["for all".to_owned(), "after".to_owned()], GAP + 1));

    nodes.push(organisations.spawn("umbrella"));
    for node in ["umbrella", "acme-2"] {
        eventually(&format!("the alert at {node}"), LIMIT, || {
            let (_, alerts) = http::get(&organisations.http(node), "/v1/alerts?format=json")?;
            (alerts.contains("longer-history") && alerts.contains("1 to 1")).then_some(())
        });
    }
    eventually("umbrella is ready, and names the partition as stopped", LIMIT, || {
        let (status, said) = http::get(&organisations.http("umbrella"), "/readyz")?;
        (status == 200 && said.contains("1 partition(s) have stopped on this node")).then_some(())
    });
    let export = format!(
        "receipt export --topic orders --partition 0 --offset 1 -o r.receipt --node {}",
        organisations.http("umbrella")
    );
    waybill(&organisations, &export).expect_success("what was left out");
    waybill(&organisations, "receipt verify r.receipt --genesis genesis.json").expect_success("it stays evidence");
    nodes.into_iter().for_each(Process::terminate);
}
