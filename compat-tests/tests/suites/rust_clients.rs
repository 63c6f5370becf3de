//! Runs the integration tests of the two Rust clients, from the packages that the client matrix pins.
//!
//! The tests are built unmodified. Each package's sources are copied below `target/compat/`, with the package's own
//! lock file as far as the current compiler accepts it. Each test runs in a process of its own, so that a hang or a
//! crash affects only that test. It has passed if the process reports that one test was run and passed.
//!
//! Some of these tests pass without doing anything if their environment lacks something, so this module provides
//! everything that they need.

mod build;
mod single_node;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use waybill_compat_tests::client::Toolchain;
use waybill_compat_tests::command;
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::suite::{Expectations, Form, Results};

use build::{Package, Suite, Test};
use single_node::SingleNode;

/// How many tests run at a time: most wait most of the time.
const AT_A_TIME: usize = 3;

/// The slowest test takes half a minute; one that hangs is ended here.
const TEST_LIMIT: Duration = Duration::from_secs(120);

/// This test races with librdkafka's main thread, which puts a barrier into the partition's queue after it has answered
/// `assign()`. On one CPU under `SCHED_BATCH`, the woken test does not preempt that thread.
const ON_ONE_CPU: &str = "test_low_consumers::test_produce_consume_message_queue_nonempty_callback";

const RDKAFKA: Package = Package { name: "rdkafka", lock: None };
/// Its lock file names a version of a dependency (rsasl 2.2.0) that Rust has refused since 1.95; ours has a newer one.
const RSKAFKA: Package = Package { name: "rskafka", lock: Some(include_str!("rust_clients/rskafka.lock")) };

/// Each suite takes minutes to build. `just full` runs them, and `.ci/full` does not.
mod full_run {
    use super::*;

    #[test]
    #[ignore = "needs root or user namespaces, iproute2 and zlib1g-dev; slow: builds the suite"]
    fn rust_rdkafkas_own_tests_pass_as_listed() {
        let plan = Plan {
            package: RDKAFKA,
            list: include_str!("rust_clients/rdkafka.txt"),
            // Their broker creates topics with three partitions.
            options: &["--num-partitions", "3"],
            environment: |network| vec![("KAFKA_HOST", network.kafka("acme").to_owned())],
            needs_java: |_| false,
            on_single_node: &[
                "test_admin::test_configs",
                "test_admin::test_topics",
                "test_high_producers::test_future_producer_send",
                "test_high_producers::test_future_producer_send_fail",
                "test_metadata::test_metadata",
                // These two need an address to be unreachable, which only the namespace guarantees.
                "test_admin::test_event_errors",
                "test_high_producers::test_future_undelivered",
            ],
        };
        story(&plan);
    }

    #[test]
    #[ignore = "needs a JDK and Maven; slow: builds the suite"]
    fn rskafkas_own_tests_pass_as_listed() {
        Toolchain::Java.require();
        let plan = Plan {
            package: RSKAFKA,
            list: include_str!("rust_clients/rskafka.txt"),
            options: &["--no-auto-create-topics", "--secure", "--user", "acme:admin:admin-secret"],
            environment: |network| {
                let set = |name, value: &str| (name, value.to_owned());
                // They load Java's client from Maven Central into their own process.
                vec![
                    set("TEST_INTEGRATION", "1"),
                    set("TEST_BROKER_IMPL", "kafka"),
                    set("KAFKA_CONNECT", network.kafka("acme")),
                    set("KAFKA_SASL_CONNECT", &network.secured("acme").sasl_plaintext),
                    set("TEST_JAVA_INTEROPT", "1"),
                ]
            },
            // One that does not is behind the same switch.
            needs_java: |test| test.contains("_java_") || test.ends_with("_rdkafka_consume_rdkafka_nocompression"),
            on_single_node: &[],
        };
        story(&plan);
    }
}

/// What one suite is run with.
struct Plan {
    package: Package,
    list: &'static str,
    /// Of the network.
    options: &'static [&'static str],
    /// What the tests are told of the broker.
    environment: fn(&Network) -> Environment,
    needs_java: fn(&str) -> bool,
    /// Tests with a hard-coded address or broker id.
    on_single_node: &'static [&'static str],
}

type Environment = Vec<(&'static str, String)>;
type Verdicts = BTreeMap<String, Verdict>;

fn story(plan: &Plan) {
    let expected = Expectations::parse(plan.list);
    let suite = Suite::built(&plan.package);
    assert_every_test_is_listed(&suite, &expected);
    let form = Form::asked_for();
    let to_run: Vec<&Test> = expected.to_run(form).iter().map(|name| &suite.tests[name]).collect();
    let verdicts = run(&suite, plan, &to_run);
    results(&suite, form, verdicts).settle(&expected);
}

/// Runs tests on new networks, which must outlive them without a panic.
fn run(suite: &Suite, plan: &Plan, tests: &[&Test]) -> Verdicts {
    let mut verdicts = Verdicts::new();
    let (on_node, on_network): (Vec<&Test>, Vec<&Test>) =
        tests.iter().partition(|test| plan.on_single_node.contains(&test.name.as_str()));
    if !on_network.is_empty() {
        let data = Data::new();
        let network = data.start_with(plan.options);
        let runner = Runner { suite, environment: (plan.environment)(&network), node: None };
        let (with_java, others): (Vec<&Test>, Vec<&Test>) =
            on_network.iter().partition(|test| (plan.needs_java)(&test.name));
        verdicts.extend(runner.run_all(&others, AT_A_TIME));
        // All of those unpack the same jars: one at a time.
        verdicts.extend(runner.run_all(&with_java, 1));
        if verdicts.values().any(|verdict| *verdict != Verdict::Passed) {
            data.harness().keep_logs();
        }
        assert_no_panic(suite, &network.log());
        network.terminate();
    }
    if !on_node.is_empty() {
        let node = SingleNode::start();
        let environment = vec![("KAFKA_HOST", "localhost:9092".to_owned())];
        verdicts.extend(Runner { suite, environment, node: Some(&node) }.run_all(&on_node, AT_A_TIME));
        assert_no_panic(suite, &node.log());
        node.terminate();
    }
    verdicts
}

#[track_caller]
fn assert_no_panic(suite: &Suite, log: &str) {
    let panics: Vec<&str> = log.lines().filter(|line| line.contains("panicked")).collect();
    assert!(panics.is_empty(), "the tests of {} made the network panic: {panics:#?}", suite.name);
}

/// A test that a new version brings must not go unnoticed, nor one that it takes away.
#[track_caller]
fn assert_every_test_is_listed(suite: &Suite, expected: &Expectations) {
    let found: BTreeSet<&str> = suite.tests.keys().map(String::as_str).collect();
    let listed: BTreeSet<&str> = expected.iter().map(|(name, _)| name).collect();
    let unknown: Vec<_> = found.symmetric_difference(&listed).collect();
    assert!(unknown.is_empty(), "in the list of {} or in the suite, but not in both: {unknown:#?}", suite.name);
}

fn results(suite: &Suite, form: Form, verdicts: Verdicts) -> Results {
    let mut passed = BTreeSet::new();
    let mut not_passed = BTreeMap::new();
    for (name, verdict) in verdicts {
        match verdict {
            Verdict::Passed => _ = passed.insert(name),
            Verdict::NotPassed(why) => _ = not_passed.insert(name, why),
        }
    }
    Results { suite: suite.name.to_owned(), version: suite.version.clone(), form, passed, not_passed }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Verdict {
    Passed,
    NotPassed(String),
}

struct Runner<'suite> {
    suite: &'suite Suite,
    environment: Environment,
    /// If set, tests run in its network namespace.
    node: Option<&'suite SingleNode>,
}

impl Runner<'_> {
    fn run_all(&self, tests: &[&Test], at_a_time: usize) -> Verdicts {
        let waiting = Mutex::new(tests.iter());
        let verdicts = Mutex::new(Verdicts::new());
        thread::scope(|scope| {
            for _ in 0..at_a_time {
                scope.spawn(|| {
                    loop {
                        let next = waiting.lock().expect("no panic under this lock").next();
                        let Some(test) = next else { break };
                        let verdict = self.run(test);
                        verdicts.lock().expect("no panic under this lock").insert(test.name.clone(), verdict);
                    }
                });
            }
        });
        verdicts.into_inner().expect("no panic under this lock")
    }

    fn run(&self, test: &Test) -> Verdict {
        let mut command = self.node.map_or_else(|| Command::new("timeout"), |node| node.command("timeout"));
        command.args(["--signal=KILL", &TEST_LIMIT.as_secs().to_string()]);
        if test.name == ON_ONE_CPU {
            command.args(["taskset", "--cpu-list", &first_allowed_cpu(), "chrt", "--batch", "0"]);
        }
        command.arg(&test.executable).args(["--exact", &test.path, "--test-threads=1"]);
        command.env_remove("RUST_LOG").env("RUST_BACKTRACE", "0").env_remove("LD_LIBRARY_PATH");
        // With ours, j4rs would search all of our target directory for its jars.
        command.env_remove("OUT_DIR");
        command.envs(self.environment.iter().map(|(key, value)| (key, value))).current_dir(&self.suite.source);
        // The limit of `run` is a failure of the whole story; that of `timeout` is one of the test.
        let done = command::run(&mut command, b"", TEST_LIMIT * 2);
        let said = done.text();
        if done.status.success() && said.contains("test result: ok. 1 passed; 0 failed; 0 ignored;") {
            println!("{} passed", test.name);
            return Verdict::Passed;
        }
        let why = complaint(&said).unwrap_or_else(|| format!("ended with {}", done.status));
        println!("{} did not pass: {why}\n{}", test.name, last_lines(&said));
        Verdict::NotPassed(why)
    }
}

/// A container may not have CPU 0.
fn first_allowed_cpu() -> String {
    let status = fs::read_to_string("/proc/self/status").expect("proc(5)");
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).expect("proc(5)");
    list.trim().chars().take_while(char::is_ascii_digit).collect()
}

/// The panic's place and message.
fn complaint(said: &str) -> Option<String> {
    let mut lines = said.lines().skip_while(|line| !line.contains("panicked at"));
    let place = lines.next()?;
    let message: Vec<&str> = lines.take_while(|line| !line.starts_with("note:")).take(3).collect();
    Some(format!("{} {}", place.split_once("panicked at ")?.1, message.join(" ")))
}

fn last_lines(said: &str) -> String {
    let lines: Vec<&str> = said.lines().collect();
    lines[lines.len().saturating_sub(30)..].join("\n")
}
