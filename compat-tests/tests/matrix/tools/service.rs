//! Java programs that run until they are stopped, such as Connect's worker, MirrorMaker and Kafka itself.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer};
use waybill_compat_tests::librdkafka::config;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, process};

use super::{Tools, free_port};

/// A running program. Killed when dropped; its log is shown if the story fails.
#[derive(Debug)]
pub struct Service {
    child: Child,
    log: PathBuf,
}

impl Service {
    /// Starts the program of this class with a file of settings. Its files lie in the folder and begin with the name.
    pub fn start(tools: &Tools, class: &str, folder: &Path, name: &str, settings: &str) -> Self {
        let file = folder.join(format!("{name}.properties"));
        fs::write(&file, settings).expect("a file of settings");
        let mut command = tools.java();
        // There it tells on which port it listens.
        command.arg("-Dorg.slf4j.simpleLogger.log.org.apache.kafka.connect.runtime.rest.RestServer=info");
        Self::spawn(command, &[class, file.to_str().expect("a plain path")], folder, name)
    }

    /// The same with any JVM; the arguments begin with the class.
    pub fn spawn(mut java: Command, arguments: &[&str], folder: &Path, name: &str) -> Self {
        let log = folder.join(format!("{name}.log"));
        let output = File::create(&log).expect("a log file");
        // A killed JVM leaves the native libraries that it has unpacked.
        java.arg(format!("-Djava.io.tmpdir={}", folder.display())).args(arguments).env_remove("LD_LIBRARY_PATH");
        java.stdin(Stdio::null()).stdout(output.try_clone().expect("a second handle")).stderr(output);
        Self { child: java.spawn().expect("Java"), log }
    }

    /// Waits for an answer, while the program must run.
    pub fn wait_for<T>(&mut self, what: &str, mut ask: impl FnMut(&Self) -> Option<T>) -> T {
        eventually(what, LIMIT, || {
            self.expect_running();
            ask(self)
        })
    }

    /// SIGTERM, and waits for the end.
    pub fn terminate(mut self) {
        process::terminate(&self.child);
        process::wait_for_end(&mut self.child, LIMIT).expect("an end after the signal");
    }

    /// SIGSTOP.
    pub fn hold(&self) {
        process::hold(&self.child);
    }

    /// SIGCONT.
    pub fn release(&self) {
        process::release(&self.child);
    }

    /// What it has written so far.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Panics if the program has ended by itself.
    pub fn expect_running(&mut self) {
        let ended = self.child.try_wait().expect("a child of ours");
        assert!(ended.is_none(), "it ended by itself: {ended:?}");
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        process::clean_up(&mut self.child, &self.log);
    }
}

/// A single broker of Apache Kafka, and its listener.
pub fn start_kafka(tools: &Tools, folder: &Path) -> (Service, String) {
    let [listener, controller] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let settings = format!(
        "process.roles=broker,controller\n\
         node.id=1\n\
         controller.quorum.voters=1@{controller}\n\
         controller.listener.names=CONTROLLER\n\
         listeners=PLAINTEXT://{listener},CONTROLLER://{controller}\n\
         log.dirs={}\n\
         transaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\n\
         transaction.state.log.num.partitions=1\n\
         offsets.topic.replication.factor=1\n\
         offsets.topic.num.partitions=1\n",
        folder.join("kafka").display()
    );
    let file = folder.join("format.properties");
    fs::write(&file, &settings).expect("a file of settings");
    let format = ["kafka.tools.StorageTool", "format", "--cluster-id", "d2F5YmlsbC1taXJyb3ItMQ", "--config"];
    command::run(tools.java().args(format).arg(file), b"", LIMIT).expect_success("formatting Kafka's storage");
    let mut broker = Service::start(tools, "kafka.Kafka", folder, "kafka", &settings);
    broker.wait_for("Kafka listens", |_| TcpStream::connect(&listener).ok());
    let consumer: BaseConsumer = config(&listener, &[("group.id", "probe")]).create().expect("a consumer");
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition("probe", 0);
    broker.wait_for("Kafka's group coordinator has loaded", |_| {
        consumer.committed_offsets(partitions.clone(), LIMIT).ok()
    });
    (broker, listener)
}
