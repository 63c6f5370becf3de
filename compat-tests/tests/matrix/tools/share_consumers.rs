//! Tests the share consumers of Java, franz-go and confluent-kafka, each with explicit acknowledgements.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde::Deserialize;
use waybill_compat_tests::client::Client;
use waybill_compat_tests::command;
use waybill_compat_tests::harness::{BackgroundProcess, Harness};
use waybill_compat_tests::librdkafka::{create_topic, produce_texts, read_all};
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::wait::LIMIT;

use super::share_groups::{ShareGroup, file_name, send_files};
use super::{Tools, installed_tools, results, shared};

/// What the programs of franz-go and confluent-kafka do with a record, by its value or its file's name.
const VERDICTS: [&str; 4] = ["accept", "poison", "reject", "release"];

#[test]
#[ignore = "needs Go, a JDK and Maven"]
fn franz_go_acknowledges_records_and_files() {
    acknowledges_records_and_files("franz-go", |client| {
        client.installed().go(&["build", "-o", "share-consumer", "./share"]);
        Command::new(client.installed().folder().join("share-consumer"))
    });
}

#[test]
#[ignore = "needs Python, a JDK and Maven"]
fn confluent_kafka_acknowledges_records_and_files() {
    acknowledges_records_and_files("confluent-kafka", |client| {
        let folder = client.installed().folder();
        let mut python = Command::new(folder.join("venv/bin/python"));
        python.arg(folder.join("share.py")).env_remove("LD_LIBRARY_PATH");
        python
    });
}

fn acknowledges_records_and_files(name: &str, program: fn(&Client) -> Command) {
    let client = Client::named(name);
    let story = "accepts_releases_and_rejects_own_and_partners_records_and_files";
    results::record(&format!("{name}-share-consumer"), client.version(), story, || {
        let tools = installed_tools();
        shared::with_partners(shared::Setup::Dev, |partners| {
            let network = partners.dev();
            let records = format!("share-{name}-records");
            create_topic(network.kafka("acme"), &records, 1, &[]).expect("a new topic");
            produce_texts(network.kafka("acme"), &records, &VERDICTS);
            let files = format!("share-{name}-files");
            send_files(network, &files, &VERDICTS);

            for broker in [network.kafka("acme"), network.kafka("globex")] {
                let group = |topic| ShareGroup { tools, broker, name: topic, topic };
                works_through(program(client), &group(&records), str::to_owned);
                works_through(program(client), &group(&files), file_name);
            }
        });
    });
}

fn works_through(mut program: Command, group: &ShareGroup<'_>, verdict_of: fn(&str) -> String) {
    #[derive(Deserialize)]
    struct Delivery {
        value: String,
        delivery_count: u8,
    }

    group.begin_at_the_start("share.delivery.count.limit=3");
    let expected = ["accept:1", "poison:1", "poison:2", "poison:3", "reject:1", "release:1", "release:2"];
    program.args([group.broker, group.topic, group.name, &expected.len().to_string()]);
    let printed = command::run(&mut program, b"", LIMIT).expect_success("the share consumer").text();
    let deliveries = printed.lines().map(|line| serde_json::from_str::<Delivery>(line).expect("a delivery"));
    let mut seen: Vec<String> =
        deliveries.map(|delivery| format!("{}:{}", verdict_of(&delivery.value), delivery.delivery_count)).collect();
    seen.sort();
    assert_eq!(seen, expected, "{} at {}", group.topic, group.broker);
    let records = read_all(group.broker, group.topic, &[0], VERDICTS.len());
    group.wait_for_position(records.last().expect("a record").offset + 1, 0);
}

/// The worker is at globex, whose only node is killed while two records are locked.
pub fn java_keeps_its_acknowledgements_through_a_kill(tools: &Tools, _: &Network) {
    const NAME: &str = "jobs";
    const LOCK: Duration = Duration::from_secs(15);
    let data = Data::new();
    let mut nodes = data.start_apart();
    let acme = nodes[0].kafka("acme").to_owned();
    let globex = nodes[1].kafka("globex").to_owned();
    create_topic(&acme, NAME, 1, &[]).expect("a new topic");
    produce_texts(&acme, NAME, &["a", "b", "c", "d", "e"]);
    let group = ShareGroup { tools, broker: &globex, name: NAME, topic: NAME };
    group.begin_at_the_start(&format!("share.record.lock.duration.ms={}", LOCK.as_millis()));
    let mut worker = Worker::start(&group, data.harness());

    assert_eq!(worker.ask("poll"), "a:1 b:1 c:1 d:1 e:1");
    let locked = Instant::now();
    assert_eq!(worker.ask("accept=a renew=b reject=c renew=d accept=e"), "ok");
    while locked.elapsed() < LOCK + LOCK / 3 {
        // Java's consumer returns a renewed record from its next poll.
        assert_eq!(worker.ask("poll"), "b:1 d:1");
        assert_eq!(worker.ask("renew=b renew=d"), "ok", "{:?} after the first lock", locked.elapsed());
    }
    assert_eq!(worker.ask("poll"), "b:1 d:1");
    assert_eq!(worker.ask("release=b release=d"), "ok");
    assert_eq!(worker.ask("poll"), "b:2 d:2");

    nodes.remove(1).kill();
    nodes.push(data.start_only("globex"));
    assert_ne!(worker.ask("accept=b accept=d"), "ok", "the locks were lost");
    // The releases were stored, and the second deliveries were not. What was accepted or rejected after `b` stays so.
    assert_eq!(worker.ask("poll"), "b:2 d:2");
    assert_eq!(worker.ask("accept=b reject=d"), "ok");
    produce_texts(&acme, NAME, &["f"]);
    assert_eq!(worker.ask("poll"), "f:1");
    assert_eq!(worker.ask("accept=f"), "ok");
    worker.close();
    group.wait_for_position(6, 0);
    nodes.into_iter().for_each(Network::terminate);
}

/// `java-tools/ShareWorker.java`, which says what it can be asked.
struct Worker {
    running: BackgroundProcess,
    asked: usize,
}

impl Worker {
    fn start(group: &ShareGroup<'_>, harness: &Harness) -> Self {
        let mut java = group.tools.java();
        java.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/java-tools/ShareWorker.java"));
        java.args([group.broker, group.topic, group.name]).env_remove("LD_LIBRARY_PATH");
        let running = harness.start_redirected("worker.log", &mut java, |java| _ = java.stdin(Stdio::piped()));
        Self { running, asked: 0 }
    }

    fn ask(&mut self, line: &str) -> String {
        writeln!(self.running.stdin().as_mut().expect("a pipe"), "{line}").expect("the worker reads");
        self.asked += 1;
        let start = format!("answer {}: ", self.asked);
        self.running.wait_for(&format!("the worker answers {line:?}"), |worker| {
            Some(worker.log().split_once(&start)?.1.split_once(".\n")?.0.to_owned())
        })
    }

    fn close(mut self) {
        self.running.stdin().take();
        assert!(self.running.wait_for_end().success(), "{}", self.running.log());
    }
}
