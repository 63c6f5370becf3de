//! Tests Kafka Connect in distributed mode, with its connectors for files.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use serde_json::{Value, json};
use waybill_compat_tests::harness::BackgroundProcess;
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{create_topic, read_all, texts};
use waybill_compat_tests::network::Network;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::service;
use super::{Tools, numbers};

/// The topic to which both connectors write, each organisation having its own, and the connectors' own name.
pub const LINES: &str = "tools-connect-lines";

/// What a worker says while its group takes in a change: it is to be asked again.
const BUSY: u16 = 409;

/// The setting by which a worker's sources write in transactions (KIP-618).
pub const EXACTLY_ONCE: &str = "exactly.once.source.support=enabled\n";

/// The workers have the same group and the same names of internal topics: those that everybody takes from the manual.
/// Each has connectors of its own, and their settings, in which passwords stand, stay with it.
pub fn two_organisations_run_it_with_the_same_names(tools: &Tools, network: &Network) {
    let files = tempfile::tempdir().expect("a temporary directory");
    let brokers = ["acme", "globex"].map(|organisation| network.kafka(organisation));
    for broker in brokers {
        create_topic(broker, LINES, 1, &[]).expect("a new topic");
    }
    // They start at the same time: the slowest part of it.
    let mut workers =
        ["acme", "globex"].map(|name| Worker::start(tools, files.path(), name, network.kafka(name), "connect", ""));
    let [acme, globex] = workers.each_mut().map(Worker::wait_until_ready);

    connect(&acme, files.path(), "acme");
    assert_eq!(ask(&acme, "/connectors"), json!([LINES]));
    assert_eq!(ask(&globex, "/connectors"), json!([]), "a partner's connectors are none of its business");
    connect(&globex, files.path(), "globex");
    for (broker, organisation) in brokers.into_iter().zip(["acme", "globex"]) {
        assert_eq!(
            texts(&read_all(broker, LINES, &[0], 2)),
            [format!("{organisation} 1"), format!("{organisation} 2")]
        );
    }
    for (worker, organisation) in [(&acme, "acme"), (&globex, "globex")] {
        let settings = ask(worker, &format!("/connectors/{LINES}/config"));
        assert_eq!(settings["database.password"], format!("{organisation}'s secret"));
    }
    let partners = read_all(brokers[1], &format!("acme.{LINES}"), &[0], 2);
    assert_eq!(texts(&partners), ["acme 1", "acme 2"], "the lines themselves are shared");
}

pub fn is_scaled_killed_and_restarted(tools: &Tools, network: &Network) {
    const TOPIC: &str = "tools-connect-scaled";
    let acme = network.kafka("acme");
    create_topic(acme, TOPIC, 1, &[]).expect("a new topic");
    let files = tempfile::tempdir().expect("a temporary directory");
    let [input, output] = ["input", "output"].map(|name| files.path().join(name));
    let mut lines = File::create(&input).expect("a file of lines");
    let mut count = 0;
    let mut copies_more = |worker: &mut Worker, when: &str| {
        writeln!(lines, "{}", numbers(count..count + 10).join("\n")).expect("a file of ours");
        count += 10;
        // The file sink delivers at least once.
        worker.service.wait_for(&format!("the sink has every line {when}"), |_| {
            let written: BTreeSet<_> = fs::read_to_string(&output).ok()?.lines().map(str::to_owned).collect();
            (written == numbers(0..count).into_iter().collect()).then_some(())
        });
        assert_eq!(texts(&read_all(network.kafka("globex"), TOPIC, &[0], count)), numbers(0..count), "{when}");
    };
    // By default a lost worker's tasks wait five minutes for it, and its sink's partitions 45 seconds.
    let settings = format!("{EXACTLY_ONCE}scheduled.rebalance.max.delay.ms=0\nconsumer.session.timeout.ms=10000\n");
    let start = |name| Worker::start(tools, files.path(), name, acme, "scaled", &settings);

    let mut first = start("first");
    let address = first.wait_until_ready();
    add_connector(&address, "source", &json!({"connector.class": "FileStreamSource", "file": input, "topic": TOPIC}));
    add_connector(&address, "sink", &json!({"connector.class": "FileStreamSink", "file": output, "topics": TOPIC}));
    copies_more(&mut first, "with one worker");

    let mut second = start("second");
    second.wait_until_ready();
    second.service.wait_for("each worker runs a task", |_| {
        let [source, sink] =
            ["source", "sink"].map(|name| ask(&address, &format!("/connectors/{name}/status"))["tasks"][0].clone());
        let running = source["state"] == "RUNNING" && sink["state"] == "RUNNING";
        (running && source["worker_id"] != sink["worker_id"]).then_some(())
    });
    copies_more(&mut second, "with two workers");
    drop(first);
    copies_more(&mut second, "after the leader was killed");
    service::stop(second.service);
    copies_more(&mut start("third"), "after a restart");
}

pub struct Worker {
    service: BackgroundProcess,
}

impl Worker {
    /// The names of the group and of the internal topics begin with `cluster`.
    pub fn start(tools: &Tools, folder: &Path, name: &str, broker: &str, cluster: &str, more_settings: &str) -> Self {
        let settings = format!(
            "bootstrap.servers={broker}\n\
             group.id={cluster}-cluster\n\
             config.storage.topic={cluster}-configs\n\
             offset.storage.topic={cluster}-offsets\n\
             offset.storage.partitions=1\n\
             status.storage.topic={cluster}-status\n\
             status.storage.partitions=1\n\
             key.converter=org.apache.kafka.connect.storage.StringConverter\n\
             value.converter=org.apache.kafka.connect.storage.StringConverter\n\
             listeners=http://127.0.0.1:0\n\
             plugin.discovery=service_load\n\
             {more_settings}"
        );
        let class = "org.apache.kafka.connect.cli.ConnectDistributed";
        Self { service: service::start(&tools.connect(), class, folder, name, &settings) }
    }

    /// Where the worker takes requests, once it does.
    pub fn wait_until_ready(&mut self) -> String {
        self.service.wait_for("Connect's worker is ready", |service| {
            let log = service.log();
            log.find("REST resources initialized")?;
            let address = log.split_once("REST server listening at http://")?.1.split_once('/')?.0.to_owned();
            http::get(&address, "/connectors").filter(|(status, _)| *status == 200).map(|_| address)
        })
    }
}

/// Has a worker copy an organisation's file of two lines to the topic.
pub fn connect(worker: &str, folder: &Path, organisation: &str) {
    let file = folder.join(format!("{organisation}.txt"));
    fs::write(&file, format!("{organisation} 1\n{organisation} 2\n")).expect("a file of lines");
    let settings = json!({
        "connector.class": "FileStreamSource",
        "file": file,
        "topic": LINES,
        "database.password": format!("{organisation}'s secret"),
    });
    add_connector(worker, LINES, &settings);
}

pub fn add_connector(worker: &str, name: &str, settings: &Value) {
    eventually("the worker takes the connector", LIMIT, || {
        http::put(worker, &format!("/connectors/{name}/config"), &settings.to_string()).filter(|(status, answer)| {
            assert!([201, BUSY].contains(status), "{answer}");
            *status == 201
        })
    });
}

fn ask(worker: &str, path: &str) -> Value {
    let answer = eventually("the worker answers", LIMIT, || {
        let (status, answer) = http::get(worker, path)?;
        assert!([200, BUSY].contains(&status), "{path}: {answer}");
        (status == 200).then_some(answer)
    });
    serde_json::from_str(&answer).unwrap_or_else(|error| panic!("{error} in {answer}"))
}
