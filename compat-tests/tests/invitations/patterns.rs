//! Tests a buyer's consumer that reads all suppliers by a pattern, while they delete topics, leave, and revoke grants.
//!
//! It uses KafkaJS, which matches a pattern only at its start, and reads nothing while one of its topics has an error.

use std::process::Command;

use waybill_compat_tests::client::Client;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::harness::BackgroundProcess;
use waybill_compat_tests::librdkafka::{create_topic, delete_topic, produce_texts, topics};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

#[test]
#[ignore = "needs Node.js and npm"]
fn a_consumer_with_a_pattern_outlasts_its_suppliers_or_the_status_says_why_not() {
    let kafkajs = Client::named("kafkajs").installed();
    let _turn = turn::take();
    let mut acme = Machine::default();
    acme.says(&format!("init acme --hide-members {}", acme.flags(true)));
    acme.start();
    let wait_until_listed = |name: &str, is_listed: bool| {
        eventually(name, LIMIT, || (topics(&acme.kafka()).contains_key(name) == is_listed).then_some(()));
    };
    let [globex, initech, umbrella, _hooli] = ["globex", "initech", "umbrella", "hooli"].map(|name| {
        let supplier = Machine::guest(&acme.invite(name), false);
        create_topic(&supplier.kafka(), "invoices", 2, &[]).expect("a new topic");
        supplier.says("access grant acme invoices");
        acme.says(&format!("partner accept {name}"));
        produce_texts(&supplier.kafka(), "invoices", &[name]);
        wait_until_listed(&format!("{name}.invoices"), true);
        supplier
    });
    let start = |log: &str| {
        let mut command = Command::new("node");
        command.arg(kafkajs.folder().join("pattern.js")).args([&acme.kafka(), "billing", r"^.*\.invoices$"]);
        acme.harness().start(log, &mut command)
    };
    let gets = |consumer: &BackgroundProcess, supplier: &Machine, value: &str| {
        produce_texts(&supplier.kafka(), "invoices", &[value]);
        consumer.prints(&format!("got {value}"))
    };
    let consumer = start("first.log");
    for name in ["globex", "initech", "umbrella", "hooli"] {
        consumer.prints(&format!("got {name}"));
    }

    delete_topic(&initech.kafka(), "invoices").expect("a deletion");
    wait_until_listed("initech.invoices", false);
    gets(&consumer, &globex, "after the deletion");

    acme.says("remove hooli");
    gets(&consumer, &globex, "after the removal");

    create_topic(&initech.kafka(), "invoices", 2, &[]).expect("a new topic");
    initech.says("access grant acme invoices");
    let log = gets(&consumer, &initech, "from the new topic");
    assert!(!log.contains("crashed"), "{log}");

    umbrella.says("access revoke acme invoices");
    consumer.prints("crashed: Not authorized to access topics");
    let status = acme.shows("umbrella no longer lets us read umbrella.invoices");
    assert!(status.contains("'billing'") && status.contains("Restart those that subscribe by a pattern"), "{status}");

    drop(consumer);
    gets(&start("second.log"), &globex, "after the restart");
    assert!(!acme.says("status").contains("umbrella.invoices"));
}
