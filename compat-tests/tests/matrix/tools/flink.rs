//! Tests Flink's Kafka source and its exactly-once sink, in a job that fails and resumes from a checkpoint.

use std::process::Command;

use waybill_compat_tests::client::{Installed, JAVA_OPTIONS, Toolchain};
use waybill_compat_tests::librdkafka::{committed, create_topic, read_all, texts};
use waybill_compat_tests::network::Network;

use super::service;
use super::{Tools, numbers, produce_numbers};

const INPUT: &str = "flink-input";
const OUTPUT: &str = "flink-output";

pub fn copies_exactly_once_across_a_failure(_: &Tools, network: &Network) {
    let flink = Installed::new("flink", "flink", Toolchain::Java, None).expect("Flink is installed");
    let acme = network.kafka("acme");
    let globex = network.kafka("globex");
    for topic in [INPUT, OUTPUT] {
        create_topic(acme, topic, 1, &[]).expect("a new topic");
    }
    let files = tempfile::tempdir().expect("a temporary directory");
    let mut java = Command::new("java");
    java.args(JAVA_OPTIONS).args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp"]).arg(flink.class_path());
    let mut job = service::spawn(java, &["Copy", acme, INPUT, OUTPUT, "9999"], files.path(), "flink");
    // Enough for batches to be sent before the failure at the last record.
    for range in [0..100, 100..10_000] {
        produce_numbers(acme, INPUT, 1, range.clone());
        job.wait_for("a checkpoint commits the offset", |_| {
            (committed(acme, INPUT, INPUT, 1) == [i64::try_from(range.end).ok()]).then_some(())
        });
        assert!(texts(&read_all(globex, OUTPUT, &[0], range.end)) == numbers(0..range.end), "each once, in order");
    }
    assert!(job.log().contains("failing on purpose"));
}
