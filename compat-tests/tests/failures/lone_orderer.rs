//! An organisation orders a topic alone. The others countersign, and say so when it signs two histories or leaves them out.

use crate::failures::misbehaving::total;
use serde_json::Value;
use std::fs;
use waybill_compat_tests::librdkafka::{create_topic_on, produce_texts, read_all, texts};
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, disk, http};

#[test]
fn witnesses_countersign_and_a_restored_node_that_writes_on_is_proved_to_have_forked() {
    let organisations = Organisations::new();
    let mut nodes = organisations.start();
    let (acme, globex, reader) =
        (organisations.kafka("acme"), organisations.kafka("globex"), organisations.http("globex"));
    let waybill = |line: &str| organisations.waybill(&line.split_whitespace().collect::<Vec<_>>()).text();
    let exchange = |topic: &str, values: &[&str], count: usize| {
        produce_texts(&acme, topic, values);
        read_all(&globex, topic, &[0], count);
        eventually("a receipt that all others have countersigned", LIMIT, || {
            waybill(&format!(
                "receipt export --topic {topic} --partition 0 --offset {} -o r --node {reader}",
                count - 1
            ));
            let verdict: Value =
                serde_json::from_str(&waybill("receipt verify r --genesis genesis.json --json")).expect("JSON");
            let story = &verdict["stories"][0];
            (story["events"][2]["level"] == "received" && story["countersigned_by"][2]["organisation"] == "observer")
                .then_some(())
        });
    };
    for topic in ["orders", "prices"] {
        create_topic_on(&acme, topic, &[1], &[]).expect("a new topic");
        exchange(topic, &["a", "b", "c"], 3);
    }
    let words = waybill("receipt explain r --genesis genesis.json");
    assert!(
        words.contains("Ordered by acme alone, on one node.") && words.contains("Countersigned by globex (node 2) at"),
        "{words}"
    );
    assert_eq!(http::get(&reader, "/v1/forks/orders/0").expect("an answer").0, 404);

    take(&mut nodes, "acme").terminate();
    let (data, backup) = (organisations.data("acme"), organisations.path().join("backup"));
    disk::copy(&data, &backup);
    nodes.push(organisations.spawn("acme"));
    nodes[3].wait_until_open();
    ["orders", "prices"].iter().for_each(|topic| exchange(topic, &["d", "e"], 5));

    // Nobody is there to tell the restored node what it has lost.
    nodes.drain(..).for_each(Process::kill);
    fs::remove_dir_all(&data).expect("the node's data");
    disk::copy(&backup, &data);
    nodes.push(organisations.spawn("acme"));
    nodes[0].wait_until_open();
    produce_texts(&acme, "orders", &["another d"]);
    nodes.extend(ORGANISATIONS[1..].iter().map(|name| organisations.spawn(name)));

    let alert = alerts::expect(&reader, "fork", Some("acme"));
    assert_eq!(
        (&alert["topic"], &alert["evidence"]["offsets in doubt"]),
        (&"orders".into(), &"3 to 4".into()),
        "{alert}"
    );
    waybill(&format!("fork export --topic orders --partition 0 -o fork --node {reader}"));
    let words = waybill("fork verify fork --genesis genesis.json");
    assert!(words.contains("Topic orders, partition 0 has FORKED") && words.contains("acme alone"), "{words}");

    // The owner stops too, and also where it has not written yet.
    let has_stopped = |name: &str, topic: &str| {
        let halted = format!("waybill_replica_halted{{topic=\"{topic}\"");
        eventually(&format!("{name} stops {topic}"), LIMIT, || {
            (total(&organisations, name, &halted) > 0.0).then_some(())
        });
    };
    has_stopped("acme", "orders");
    has_stopped("acme", "prices");
    take(&mut nodes, "globex").kill();
    nodes.push(organisations.spawn("globex"));
    has_stopped("globex", "orders");
    nodes[3].wait_until_open();
    assert_eq!(texts(&read_all(&globex, "prices", &[0], 5)), ["a", "b", "c", "d", "e"]);
    nodes.into_iter().for_each(Process::terminate);
}

#[test]
#[ignore = "slow: waits 20 s for the owner"]
fn a_reader_whose_receipts_the_owner_leaves_out_raises_an_alert() {
    let organisations = Organisations::new();
    let nodes: Vec<Process<'_>> = ORGANISATIONS.map(|name| organisations.spawn_corruptible(name)).into();
    nodes.iter().for_each(Process::wait_until_open);
    create_topic_on(&organisations.kafka("globex"), "orders", &[2], &[]).expect("a new topic");
    organisations.misbehave("globex", "censor");
    eventually("globex leaves out what acme submits", LIMIT, || {
        produce_texts(&organisations.kafka("globex"), "orders", &["a"]);
        (total(&organisations, "globex", "waybill_misdeeds_total") > 0.0).then_some(())
    });
    assert_eq!(alerts::expect(&organisations.http("acme"), "unordered", Some("globex"))["topic"], "orders");
    nodes.into_iter().for_each(Process::terminate);
}
