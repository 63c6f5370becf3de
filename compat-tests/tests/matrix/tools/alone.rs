//! Tests that Kafka Streams and Connect run at an organisation whose partners are off.

use std::path::Path;
use std::time::{Duration, SystemTime};

use waybill_compat_tests::librdkafka::{create_topic, produce_texts, read_all, texts};
use waybill_compat_tests::network::{Data, Network};

use super::connect::{self, Worker};
use super::{Tools, streams};

/// `default.readers` shares most of these topics, so they are published when the others are back.
pub fn streams_and_connect_run(tools: &Tools, _: &Network) {
    let mut data = Data::new();
    let network = data.start_with(&["--default-ordering", "owner"]);
    create_topic(network.kafka("acme"), "lines", 1, &[]).expect("a new topic");
    network.terminate();

    let alone = ["--default-ordering", "auto", "--only", "acme"];
    let network = data.start_with(&alone);
    produce_texts(network.kafka("acme"), "lines", &["to be or not to be"]);
    create_topic(network.kafka("acme"), "counts", 1, &[]).expect("a new topic");
    network.kill();

    data.set_clock(SystemTime::now() + Duration::from_secs(25 * 3600));
    let network = data.start_with(&alone);
    let acme = network.kafka("acme");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("java-tools/WordCount.java");
    tools.run_source(&source, &["words", "lines", "counts", "6", acme]);
    let files = tempfile::tempdir().expect("a temporary directory");
    let mut worker = Worker::start(tools, files.path(), "acme", acme, "connect", "");
    connect::connect(&worker.wait_until_ready(), files.path(), "acme");
    assert_eq!(texts(&read_all(acme, connect::LINES, &[0], 2)), ["acme 1", "acme 2"]);
    drop(worker);
    network.terminate();

    let network = data.start();
    let globex = network.kafka("globex");
    assert_eq!(texts(&read_all(globex, "acme.lines", &[0], 1)), ["to be or not to be"]);
    assert_eq!(streams::counts(globex, "acme.counts"), "be=2 not=1 or=1 to=2");
    assert_eq!(texts(&read_all(globex, &format!("acme.{}", connect::LINES), &[0], 2)), ["acme 1", "acme 2"]);
    network.terminate();
}
