//! Tests that librdkafka's consumers skip nothing when their own node or the topic's owner is restored while they run.

use std::fs;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{config, owned, produce_texts, texts};
use waybill_compat_tests::wait::{LIMIT, eventually};

/// An application with one consumer of `orders`.
struct Application {
    consumer: BaseConsumer,
    got: Vec<String>,
}

impl Application {
    fn new(machine: &Machine, group: &str, settings: &[(&str, &str)]) -> Self {
        let usual = [("group.id", group), ("client.id", group), ("enable.auto.commit", "false")];
        let consumer = config(&machine.kafka(), &[&usual, settings].concat()).create().expect("a consumer");
        Application { consumer, got: Vec::new() }
    }

    fn subscribed(machine: &Machine, group: &str, settings: &[(&str, &str)]) -> Self {
        let application = Application::new(machine, group, settings);
        application.consumer.subscribe(&["orders"]).expect("a subscription");
        application
    }

    /// It assigns the partition itself, and uses its group only for offsets.
    fn assigned(machine: &Machine, group: &str) -> Self {
        let application = Application::new(machine, group, &[]);
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset("orders", 0, Offset::Stored).expect("an offset");
        application.consumer.assign(&assignment).expect("an assignment");
        application
    }
}

/// Polls all applications until each has got this value, and returns what each has got since the last call.
fn poll_until(applications: &mut [Application], value: &str) -> Vec<String> {
    eventually(&format!("every consumer has {value}"), LIMIT, || {
        for application in applications.iter_mut() {
            let polled = application.consumer.poll(Duration::from_millis(20)).and_then(Result::ok);
            application.got.extend(texts(&Vec::from_iter(polled.as_ref().map(owned))));
        }
        applications.iter().all(|it| it.got.iter().any(|got| got == value)).then_some(())
    });
    applications.iter_mut().map(|application| std::mem::take(&mut application.got).join(" ")).collect()
}

fn lose_and_recover(machine: &mut Machine, options: &str) {
    fs::rename(machine.path("node/root"), machine.path("root")).expect("a root");
    fs::remove_dir_all(machine.path("node")).expect("its disk");
    machine.says(&format!("recover --backup backup --root root --dir node {options} --yes"));
    machine.start();
}

fn wait_for_receipt(machine: &Machine, offset: i64) {
    eventually("globex has signed for the record", LIMIT, || {
        let (_, receipt) = http::get(&machine.http(), &format!("/v1/receipts/orders/0/{offset}"))?;
        receipt.contains("\nreceived globex\n").then_some(())
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn consumers_skip_nothing_after_their_own_restore_and_after_the_owners_with_a_small_gap() {
    let mut acme = Machine::founder("acme");
    let mut globex = Machine::guest(&acme.invite("globex"), true);
    acme.trade("globex", &globex, "orders");
    wait_for_receipt(&globex, 0);
    globex.says("backup backup");
    globex.kill();
    produce_texts(&acme.kafka(), "orders", &["outage-1", "outage-2"]);
    lose_and_recover(&mut globex, "");
    wait_for_receipt(&globex, 2);

    // The successor knows none of these groups.
    let mut applications = [
        Application::subscribed(&globex, "classic", &[]),
        Application::subscribed(&globex, "new-protocol", &[("group.protocol", "consumer")]),
        Application::subscribed(&globex, "earliest", &[("auto.offset.reset", "earliest")]),
        Application::assigned(&globex, "only-commits"),
    ];
    let from_the_backup = "outage-1 outage-2";
    let all = "one book outage-1 outage-2";
    assert_eq!(poll_until(&mut applications, "outage-2"), [from_the_backup, from_the_backup, all, all]);
    assert_eq!(applications[0].consumer.fetch_watermarks("orders", 0, LIMIT), Ok((0, 3)));

    acme.says("backup backup");
    produce_texts(&acme.kafka(), "orders", &["lost-1", "lost-2", "lost-3"]);
    poll_until(&mut applications, "lost-3");
    applications.iter().for_each(|it| it.consumer.commit_consumer_state(CommitMode::Sync).expect("a commit"));
    wait_for_receipt(&globex, 5);
    globex.terminate();
    acme.kill();
    lose_and_recover(&mut acme, "--gap 1");
    acme.says("recover --yes");
    produce_texts(&acme.kafka(), "orders", &["new-1", "new-2", "new-3", "new-4"]);
    globex.start();
    globex.shows("with offsets 3 to 5");
    globex.says("recover --yes");

    for got in poll_until(&mut applications, "new-4") {
        assert!(got.contains("new-1 new-2 new-3 new-4"), "{got}");
    }
}
