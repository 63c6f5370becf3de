//! Tests each client's consumer group: one member reads, a second joins and shares the work, and one takes over.

use std::collections::BTreeSet;
use std::{fs, thread};

use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::{Value, json};
use waybill_compat_tests::client::Client;
use waybill_compat_tests::librdkafka::{committed, config, create_topic};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{self, set_read_acl};
use waybill_test_wire::requests::metadata_request;

use crate::matrix::shared::Partners;

const PARTITIONS: i64 = 4;
const COUNT: i64 = 40;

pub fn two_members_share_and_one_takes_over(client: &Client, partners: &Partners) {
    let topic = format!("{}-shared", client.name);
    let group = format!("{}-members", client.name);
    partners.share(&topic, 4, &[]);
    let told =
        run_group(client, partners, json!({"produce_topic": topic, "topic": topic, "group": group, "alone": false}));

    let all: BTreeSet<i64> = (0..PARTITIONS).collect();
    assert_eq!(partitions(&told["first"]), all, "the only member has everything: {told}");
    let [first, second] = [&told["shared"][0], &told["shared"][1]].map(partitions);
    assert!(!first.is_empty() && !second.is_empty() && first.is_disjoint(&second), "the two share: {told}");
    assert_eq!(&first | &second, all, "nothing is left over: {told}");
    assert_eq!(partitions(&told["after"]), all, "the one that stays takes over: {told}");

    let read: Vec<Vec<i64>> = (0..4).map(|step| numbers(&told["read"][step])).collect();
    assert_eq!(sorted(&read[0]), (0..COUNT).collect::<Vec<_>>(), "alone");
    assert_eq!(
        sorted(&[&read[1][..], &read[2]].concat()),
        (COUNT..2 * COUNT).collect::<Vec<_>>(),
        "together: once each"
    );
    assert_eq!(sorted(&read[3]), (2 * COUNT..3 * COUNT).collect::<Vec<_>>(), "after the other has left");
    for (numbers, own) in [(&read[1], &first), (&read[2], &second)] {
        assert!(numbers.iter().all(|number| own.contains(&(number % PARTITIONS))), "each reads its own: {told}");
    }
    for numbers in &read {
        for partition in 0..PARTITIONS {
            let of_partition = numbers.iter().filter(|&number| number % PARTITIONS == partition);
            assert!(of_partition.is_sorted(), "the order of partition {partition}: {told}");
        }
    }
    let end = 3 * COUNT / PARTITIONS;
    assert_eq!(committed(partners.kafka("globex"), &group, &topic, 4), vec![Some(end); 4], "commits of all members");
}

/// The placeholder that it sees first has one partition. The topic has four, and another id.
pub fn a_group_that_starts_before_the_grant_gets_every_record(client: &Client, partners: &Partners) {
    let acme = partners.kafka("acme");
    let globex = partners.kafka("globex");
    let observer: BaseConsumer = config(globex, &[]).create().expect("a client");
    let is_stable = |group: &str| {
        let listed = observer.fetch_group_list(Some(group), LIMIT).ok()?;
        listed.groups().iter().any(|group| group.state() == "Stable").then_some(())
    };
    thread::scope(|scope| {
        for (kind, prefix) in [("plain", ""), ("full", "acme.")] {
            // On `waybill dev`, `default.readers` leaves out a name with this ending.
            let topic = format!("{}-{kind}-repartition", client.name);
            let name = format!("{prefix}{topic}");
            create_topic(acme, &topic, 4, &[]).expect("a new topic");
            // Not every consumer asks for a missing topic to be created, but any other client may have.
            wire::ask(globex, 1, &metadata_request(&name));
            let at_acme = topic.clone();
            scope.spawn(move || {
                let told = run_group(
                    client,
                    partners,
                    json!({"produce_topic": at_acme, "topic": name, "group": at_acme, "alone": true}),
                );
                // It has committed nothing, so it may read the first partition again after the rebalance.
                assert_eq!(BTreeSet::from_iter(numbers(&told["read"][0])), BTreeSet::from_iter(0..COUNT), "{name}");
            });
            eventually("the group has the placeholder", LIMIT, || is_stable(&topic));
            set_read_acl(acme, "Org:globex", &topic, true);
        }
    });
}

/// Completes the task, and returns what the program wrote.
fn run_group(client: &Client, partners: &Partners, mut task: Value) -> Value {
    let files = tempfile::tempdir().expect("a temporary directory");
    let out = files.path().join("out");
    task["do"] = json!("group");
    task["bootstrap"] = json!(partners.kafka("globex"));
    task["produce_bootstrap"] = json!(partners.kafka("acme"));
    task["partitions"] = json!(PARTITIONS);
    task["count"] = json!(COUNT);
    task["out"] = json!(out);
    client.task(&task);
    serde_json::from_slice(&fs::read(&out).expect("what the program wrote")).expect("JSON")
}

fn partitions(told: &Value) -> BTreeSet<i64> {
    numbers(told).into_iter().collect()
}

fn numbers(told: &Value) -> Vec<i64> {
    let numbers = told.as_array().unwrap_or_else(|| panic!("no list: {told}"));
    numbers.iter().map(|number| number.as_i64().unwrap_or_else(|| panic!("no number: {told}"))).collect()
}

fn sorted(numbers: &[i64]) -> Vec<i64> {
    let mut numbers = numbers.to_vec();
    numbers.sort_unstable();
    numbers
}
