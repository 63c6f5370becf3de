//! This module installs Kafka's Java programs with Maven, and runs them as Kafka's own scripts do.

use std::process::Command;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use waybill_compat_tests::client::{Installed, Toolchain};
use waybill_compat_tests::harness::{BackgroundProcess, Harness};
use waybill_compat_tests::internet;
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::load::Target;
use crate::report::{Rate, Window};
use crate::timing::Timing;

/// `KAFKA_JVM_PERFORMANCE_OPTS` of `kafka-run-class.sh`.
pub const PERFORMANCE: [&str; 7] = [
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    "-Djava.awt.headless=true",
];

/// How long share consumers may take to join, or for a backlog.
const PASS_LIMIT: Duration = Duration::from_secs(300);

/// Brings Kafka's jars below `target/compat`, unless they are there.
pub fn install() -> Result<&'static Installed, String> {
    static KAFKA: OnceLock<Result<Installed, String>> = OnceLock::new();
    let installed = KAFKA.get_or_init(|| Installed::new("kafka", "kafka", Toolchain::Java, None));
    installed.as_ref().map_err(|reason| format!("cannot install Apache Kafka, which needs a JDK and Maven: {reason}"))
}

/// `java` with these options and Kafka's jars.
pub fn command(options: &[&str]) -> Command {
    command_on(None, options)
}

/// The same, on an organisation's machine if one is named.
pub fn command_on(machine: Option<&str>, options: &[&str]) -> Command {
    let kafka = install().expect("Kafka's jars");
    let mut command = machine.map_or_else(|| Command::new("java"), |name| internet::on_machine(name, "java".as_ref()));
    command.args(options).arg("-cp").arg(kafka.class_path()).env_remove("LD_LIBRARY_PATH");
    command.arg(format!("-Dlog4j2.configurationFile={}", kafka.folder().join("log4j2.properties").display()));
    command
}

/// Starts a Java program.
pub fn spawn(command: &mut Command) -> BackgroundProcess {
    Harness::new().start("java.log", command)
}

/// The rate of `kafka-producer-perf-test.sh` with records of 1 KiB and no setting of the producer, by its own periodic
/// reports.
pub fn producer_performance(target: Target, timing: Timing) -> Rate {
    const RECORD_BYTES: u32 = 1_024;
    /// Each turn has a new JVM, which needs a longer warm-up than librdkafka.
    const WARM_UP_FACTOR: u32 = 3;
    let mut command = command(&PERFORMANCE);
    command.args(["-Xmx512M", "-Duser.language=en", "-Duser.country=US", "org.apache.kafka.tools.ProducerPerformance"]);
    command.args(["--bootstrap-server", target.broker, "--topic", target.topic, "--throughput", "-1"]);
    command.args([
        "--record-size",
        &RECORD_BYTES.to_string(),
        "--num-records",
        "2000000000",
        "--reporting-interval",
        "200",
    ]);
    let mut producer = spawn(&mut command);
    let mut counted = records_at_next_report(&mut producer);
    // From report to report: a producer that stalls reports nothing meanwhile.
    let mut run_for = |time| {
        let before = counted;
        let window = Window::open_with(target.pids, producer.pid());
        thread::sleep(time);
        counted = records_at_next_report(&mut producer);
        window.close(counted - before, (counted - before) * u64::from(RECORD_BYTES))
    };
    Timing { warm_up: timing.warm_up * WARM_UP_FACTOR, ..timing }.warm_until_level(&mut run_for);
    run_for(timing.length)
}

/// The rate of the median pass in which so many share consumers process a backlog of records of 1 KiB.
pub fn share_consumers(target: Target, backlog_records: usize, count: usize, timing: Timing) -> Rate {
    const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bench/against/Workers.java");
    let mut command = command(&PERFORMANCE);
    command.args(["-Xmx512M", PROGRAM, target.broker, target.topic, &backlog_records.to_string(), &count.to_string()]);
    let mut workers = spawn(&mut command);
    let mut passes = 0;
    let mut pass = |_| {
        await_line(&mut workers, "begun", passes);
        let window = Window::open_with(target.pids, workers.pid());
        let records: u64 = await_line(&mut workers, "ended ", passes).parse().expect("a number of records");
        passes += 1;
        window.close(records, records * 1_024)
    };
    timing.warm_until_level(&mut pass);
    let mut rates = Vec::<Rate>::new();
    while rates.iter().map(Rate::seconds).sum::<f64>() < timing.length.as_secs_f64() {
        rates.push(pass(timing.length));
    }
    rates.sort_by(|one, other| one.mb_per_second().total_cmp(&other.mb_per_second()));
    rates.swap_remove(rates.len() / 2)
}

/// The rest of one of the lines that begin like this. It looks often, since the line's arrival is timed.
fn await_line(program: &mut BackgroundProcess, beginning: &str, place: usize) -> String {
    let deadline = Instant::now() + PASS_LIMIT;
    loop {
        let log = program.log();
        let whole = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        if let Some(rest) = whole.filter_map(|line| line.strip_prefix(beginning)).nth(place) {
            return rest.to_owned();
        }
        program.expect_running();
        assert!(Instant::now() < deadline, "no line `{beginning}` within {PASS_LIMIT:?}");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Waits for another line like `4000 records sent, ...`, and adds up all of them.
fn records_at_next_report(producer: &mut BackgroundProcess) -> u64 {
    let mut records = || {
        producer.expect_running();
        producer.log().lines().filter_map(|line| line.split_once(" records sent, ")?.0.parse::<u64>().ok()).sum()
    };
    let known: u64 = records();
    eventually("a report of ProducerPerformance", LIMIT, || Some(records()).filter(|now| *now > known))
}
