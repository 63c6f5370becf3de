//! Tests that `kafka-transactions` shows and terminates an open transaction.

use waybill_compat_tests::librdkafka::{create_topic, read_all, texts};
use waybill_compat_tests::network::Network;
use waybill_compat_tests::transactions::{begin_with, commit, producer};

use super::{Tools, rows};

pub fn shows_and_terminates_an_open_one(tools: &Tools, network: &Network) {
    const NAME: &str = "tools-transactions";
    let acme = network.kafka("acme");
    let globex = network.kafka("globex");
    create_topic(acme, NAME, 1, &[]).expect("a new topic");
    let open = producer(acme, NAME);
    let other = producer(acme, "tools-transactions-other");
    begin_with(&open, &[NAME], "terminated");
    begin_with(&other, &[NAME], "held back");
    commit(&other);
    let run = |options: &str| tools.run("kafka-transactions", acme, options);

    let listed = run("list");
    // The tool asks every broker, and the gateway answers for partners' nodes as well.
    let [_, "1", id, "Ongoing"] = rows(&listed, &[NAME, "1"]).concat()[..] else { panic!("{listed}") };
    let described = run(&format!("describe --transactional-id {NAME}"));
    let row = rows(&described, &["1", NAME, id, "0", "Ongoing", "600000"]).concat();
    assert_eq!(row.last(), Some(&"tools-transactions-0"), "{described}");
    let producers = run(&format!("describe-producers --topic {NAME} --partition 0"));
    assert_eq!(rows(&producers, &[id, "0"]).concat().last(), Some(&"0"), "its first offset: {producers}");
    let hanging = run(&format!("find-hanging --topic {NAME} --max-transaction-timeout 0"));
    assert!(!hanging.contains(NAME), "its coordinator knows of it: {hanging}");

    assert_eq!(read_all(globex, NAME, &[0], 0), []);
    run(&format!("forceTerminateTransaction --transactionalId {NAME}"));
    assert_eq!(texts(&read_all(globex, NAME, &[0], 1)), ["held back"]);
}
