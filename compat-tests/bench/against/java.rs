//! Kafka's Java programs: installed by Maven, and run as Kafka's own scripts run them.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use tempfile::NamedTempFile;
use waybill_compat_tests::client::{Installed, Toolchain};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{internet, process};

use crate::load::{Target, Timing};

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

/// A running Java program. Killed when dropped; its output is shown after a panic.
pub struct Jvm {
    child: Child,
    log: NamedTempFile,
}

impl Jvm {
    /// Starts it.
    pub fn spawn(command: &mut Command) -> Self {
        let log = NamedTempFile::new().expect("a log file");
        let handle = || log.as_file().try_clone().expect("a second handle");
        let child = command.stdin(Stdio::null()).stdout(handle()).stderr(handle()).spawn().expect("java starts");
        Self { child, log }
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Panics if it has ended.
    pub fn expect_running(&mut self) {
        if let Some(status) = self.child.try_wait().expect("a child of ours") {
            panic!("java has ended, {status}\n{}", self.output());
        }
    }

    fn output(&self) -> String {
        fs::read_to_string(self.log.path()).expect("a log file")
    }
}

impl Drop for Jvm {
    fn drop(&mut self) {
        process::clean_up(&mut self.child, self.log.path());
    }
}

/// MB/s of `kafka-producer-perf-test.sh` with records of 1 KiB and no setting of the producer, by its own periodic reports.
pub fn producer_performance(target: Target, timing: Timing) -> f64 {
    const RECORD_BYTES: u32 = 1_024;
    /// Each turn has a new JVM, which needs a longer warm-up than librdkafka.
    const WARM_UP_FACTOR: u32 = 6;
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
    let mut producer = Jvm::spawn(&mut command);
    let mut reports_after = |time, known: usize| {
        thread::sleep(time);
        eventually("a report of ProducerPerformance", LIMIT, || {
            producer.expect_running();
            let reports: Vec<_> = producer.output().lines().filter_map(records_and_seconds).skip(known).collect();
            (!reports.is_empty()).then_some(reports)
        })
    };
    reports_after(Duration::ZERO, 0);
    let skipped = reports_after(timing.warm_up * WARM_UP_FACTOR, 0).len();
    // Up to the first report after the end: a producer that stalls reports nothing meanwhile.
    let known = reports_after(timing.length, 0).len();
    reports_after(Duration::ZERO, known);
    let (records, seconds): (Vec<_>, Vec<_>) = reports_after(Duration::ZERO, skipped).into_iter().unzip();
    records.iter().sum::<f64>() * f64::from(RECORD_BYTES) / 1e6 / seconds.iter().sum::<f64>()
}

/// Reads `4000 records sent, 20000.0 records/sec (...`.
fn records_and_seconds(line: &str) -> Option<(f64, f64)> {
    let (records, rest) = line.split_once(" records sent, ")?;
    let (records, rate): (f64, f64) = (records.parse().ok()?, rest.split_once(" records/sec")?.0.parse().ok()?);
    (rate > 0.0).then(|| (records, records / rate))
}
