//! Tests share groups through `kafka-console-share-consumer`, `kafka-share-groups`, `kafka-groups` and `kafka-configs`.

use std::fs;
use std::thread;

use serde_json::Value;
use waybill_compat_tests::harness::Harness;
use waybill_compat_tests::librdkafka::{create_topic, produce_texts, read_all, topics};
use waybill_compat_tests::network::Network;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command};

use super::{Tools, rows};

const CONSOLE: &str = "kafka-console-share-consumer";
const FROM_THE_START: &str = "share.auto.offset.reset=earliest";

/// A share group that reads one topic, with the tools that operators use for it.
pub struct ShareGroup<'a> {
    pub tools: &'a Tools,
    pub broker: &'a str,
    pub name: &'a str,
    pub topic: &'a str,
}

pub fn are_watched_reset_and_deleted_at_a_partner(tools: &Tools, network: &Network) {
    const NAME: &str = "tools-share";
    let acme = network.kafka("acme");
    let globex = network.kafka("globex");
    create_topic(acme, NAME, 1, &[]).expect("a new topic");
    produce_texts(acme, NAME, &["a", "b", "c", "d"]);
    let group = ShareGroup { tools, broker: globex, name: NAME, topic: NAME };
    group.begin_at_the_start("");

    // Closing releases the rest of the batch.
    assert_eq!(group.consume(2, ""), ["1 a", "1 b"]);
    group.wait_for_position(2, 2);
    assert!(group.list("").lines().any(|line| line == NAME));
    assert_eq!(rows(&group.list("--state"), &[NAME]), [[NAME, "Empty"]]);
    assert_eq!(rows(&tools.run("kafka-groups", globex, "--list --share"), &[NAME]), [[NAME, "Share", "share"]]);
    assert!(!tools.run("kafka-consumer-groups", globex, "--list").lines().any(|line| line == NAME));
    let at_owner = tools.run("kafka-groups", acme, "--list");
    assert!(rows(&at_owner, &[NAME]).is_empty(), "the topic's owner does not see the group: {at_owner}");

    // For its third record the consumer waits, as a member of the group.
    let mut consumer =
        Harness::new().start("consumer.log", &mut tools.command(CONSOLE, globex, &group.console_options(3)));
    let members = consumer.wait_for("the consumer is a member with the partition", |_| {
        Some(group.run("--describe --members")).filter(|members| members.contains(&format!("{NAME}:0")))
    });
    assert_eq!(rows(&members, &[NAME])[0][2..5], ["/127.0.0.1", "console-share-consumer", "1"], "{members}");
    // The coordinator's address and its node's id are two words.
    assert_eq!(rows(&group.run("--describe --state"), &[NAME]), [[NAME, globex, "(2)", "Stable", "1"]]);
    for (change, refusal) in [
        (format!("--reset-offsets --topic {NAME} --to-earliest --execute"), "is not empty"),
        (format!("--delete-offsets --topic {NAME}"), "has members"),
        ("--delete".to_owned(), "not EMPTY"),
    ] {
        let said = group.try_run(&change);
        assert!(said.contains(refusal), "{change} in a group with a member: {said}");
    }
    produce_texts(acme, NAME, &["e"]);
    assert!(consumer.wait_for_end().success(), "{}", consumer.log());
    assert_eq!(deliveries(&consumer.log()), ["2 c", "2 d", "1 e"]);
    group.wait_for_position(5, 0);

    assert_eq!(group.reset("--to-earliest --dry-run"), "0");
    group.wait_for_position(5, 0);
    assert_eq!(group.reset("--to-earliest --execute"), "0");
    group.wait_for_position(0, 5);
    assert_eq!(group.consume(1, ""), ["1 a"], "a reset also forgets the delivery counts");
    assert_eq!(group.reset("--to-latest --execute"), "5");
    group.wait_for_position(5, 0);

    assert_eq!(rows(&group.run(&format!("--delete-offsets --topic {NAME}")), &[NAME]), [[NAME, "Successful"]]);
    assert!(group.run("--describe").contains("has no offset information"));
    assert!(group.run("--delete").contains("was successful"));
    assert!(!group.list("").lines().any(|line| line == NAME));
    assert!(group.try_run("--delete").contains("is not a share group"));
}

pub fn follow_their_settings(tools: &Tools, network: &Network) {
    const NAME: &str = "tools-share-settings";
    let acme = network.kafka("acme");
    create_topic(acme, NAME, 1, &[]).expect("a new topic");
    produce_texts(acme, NAME, &["poison"]);
    let group = ShareGroup { tools, broker: acme, name: NAME, topic: NAME };
    let entity = format!("--entity-type groups --entity-name {NAME}");

    group.begin_at_the_start("share.delivery.count.limit=3");
    for invalid in ["share.delivery.count.limit=1", "share.record.lock.duration.ms=1", "share.isolation.level=none"] {
        tools.run_refused("kafka-configs", acme, &format!("{entity} --alter --add-config {invalid}"));
    }
    let described = tools.run("kafka-configs", acme, &format!("{entity} --describe --all"));
    for setting in [FROM_THE_START, "share.delivery.count.limit=3", "share.record.lock.duration.ms=30000"] {
        assert!(described.contains(&format!("  {setting} ")), "{setting}: {described}");
    }

    assert_eq!(group.consume(3, "--release"), ["1 poison", "2 poison", "3 poison"]);
    group.wait_for_position(1, 0);
    produce_texts(acme, NAME, &["unwanted"]);
    assert_eq!(group.consume(1, "--reject"), ["1 unwanted"]);
    group.wait_for_position(2, 0);
}

pub fn divide_a_partners_files(tools: &Tools, network: &Network) {
    const NAME: &str = "tools-share-files";
    const ONE_AT_A_TIME: &str =
        "--command-property share.acquire.mode=record_limit --command-property max.poll.records=1";
    let globex = network.kafka("globex");
    send_files(network, NAME, &["a", "b", "c"]);
    let group = ShareGroup { tools, broker: globex, name: NAME, topic: NAME };
    group.begin_at_the_start("");
    let manifests = read_all(globex, NAME, &[0], 3);
    let end = manifests[2].offset + 1;
    assert!(end > 3, "chunks have offsets too");
    let take = |count: usize| -> Vec<String> {
        let lines = group.consume(count, ONE_AT_A_TIME);
        lines.iter().map(|line| file_name(line.split_once(' ').expect("a count and a value").1)).collect()
    };

    assert_eq!(take(1), ["a"]);
    let (start, lag) = group.position();
    assert!(manifests[0].offset < start && start <= manifests[1].offset, "the group starts at {start}");
    assert!(lag >= 2, "two files are left, and the lag is {lag}");

    let mut taken = thread::scope(|scope| {
        let workers = [scope.spawn(|| take(1)), scope.spawn(|| take(1))];
        workers.map(|worker| worker.join().expect("a worker ends after its file")).concat()
    });
    taken.sort();
    assert_eq!(taken, ["b", "c"]);
    group.wait_for_position(end, 0);

    assert_eq!(group.reset("--to-earliest --execute"), "0");
    assert_eq!(take(3), ["a", "b", "c"]);
    assert_eq!(rows(&group.run(&format!("--delete-offsets --topic {NAME}")), &[NAME]), [[NAME, "Successful"]]);
    assert!(group.run("--delete").contains("was successful"));
}

/// Acme sends files of several chunks each, in this order.
pub fn send_files(network: &Network, topic: &str, names: &[&str]) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    for name in names {
        let file = folder.path().join(name);
        fs::write(&file, vec![7; 2_500_000]).expect("a file of ours");
        let mut send = binary::command(&["file", "send", topic]);
        send.arg(file).args(["--bootstrap-server", network.kafka("acme")]);
        command::run(&mut send, b"", LIMIT).expect_success("waybill file send");
    }
}

pub fn file_name(manifest: &str) -> String {
    let manifest: Value = serde_json::from_str(manifest).unwrap_or_else(|error| panic!("{error}: {manifest}"));
    manifest["name"].as_str().expect("a file's name").to_owned()
}

/// The delivery count and the value of each record that the console consumer has printed.
fn deliveries(printed: &str) -> Vec<String> {
    printed.lines().filter_map(|line| Some(line.strip_prefix("Delivery:")?.replacen('\t', " ", 1))).collect()
}

impl ShareGroup<'_> {
    /// Waits until the broker knows the topic, and configures the group. Further settings are separated by commas.
    pub fn begin_at_the_start(&self, further: &str) {
        eventually("the broker knows the topic", LIMIT, || topics(self.broker).remove(self.topic));
        let settings = format!("{FROM_THE_START},{further}");
        let settings = settings.trim_end_matches(',');
        let options = format!("--entity-type groups --entity-name {} --alter --add-config {settings}", self.name);
        self.tools.run("kafka-configs", self.broker, &options);
    }

    /// A consumer may end before its last acknowledgements show.
    #[track_caller]
    pub fn wait_for_position(&self, start_offset: i64, lag: i64) {
        eventually(&format!("{} starts at {start_offset} with a lag of {lag}", self.name), LIMIT, || {
            (self.position() == (start_offset, lag)).then_some(())
        });
    }

    /// The start offset and the lag in the topic's only partition. Each is -1 while the tool shows none.
    fn position(&self) -> (i64, i64) {
        let described = self.run("--describe --offsets");
        println!("{described}");
        let rows = rows(&described, &[self.name, self.topic, "0"]);
        let number = |column: usize| rows.first().and_then(|row| row[column].parse().ok()).unwrap_or(-1);
        (number(3), number(4))
    }

    fn consume(&self, count: usize, options: &str) -> Vec<String> {
        deliveries(&self.tools.run(CONSOLE, self.broker, &format!("{} {options}", self.console_options(count))))
    }

    fn console_options(&self, count: usize) -> String {
        let Self { name, topic, .. } = self;
        format!("--group {name} --topic {topic} --max-messages {count} --formatter-property print.delivery=true")
    }

    /// The new offset that the tool reports.
    fn reset(&self, options: &str) -> String {
        let told = self.run(&format!("--reset-offsets --topic {} {options}", self.topic));
        rows(&told, &[self.name, self.topic, "0"]).first().unwrap_or_else(|| panic!("no row: {told}"))[3].to_owned()
    }

    fn list(&self, options: &str) -> String {
        self.tools.run("kafka-share-groups", self.broker, &format!("--list {options}"))
    }

    #[track_caller]
    fn run(&self, options: &str) -> String {
        self.tools.run("kafka-share-groups", self.broker, &format!("--group {} {options}", self.name))
    }

    /// Both streams, whatever the exit code is.
    fn try_run(&self, options: &str) -> String {
        let options = format!("--group {} {options}", self.name);
        let finished = self.tools.try_run("kafka-share-groups", self.broker, &options, "");
        finished.text() + &finished.stderr
    }
}
