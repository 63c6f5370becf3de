//! Starts and stops long-running Java programs, such as Connect's worker, MirrorMaker and Kafka itself.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rustix::process::Signal;
use waybill_compat_tests::command;
use waybill_compat_tests::harness::{BackgroundProcess, Harness};
use waybill_compat_tests::librdkafka::config;
use waybill_compat_tests::wait::LIMIT;

use super::{Tools, free_port};

/// Starts the program of this class with a file of settings. Its files lie in the folder and begin with the name.
pub fn start(tools: &Tools, class: &str, folder: &Path, name: &str, settings: &str) -> BackgroundProcess {
    let file = folder.join(format!("{name}.properties"));
    fs::write(&file, settings).expect("a file of settings");
    let mut command = tools.java();
    // There it tells on which port it listens.
    command.arg("-Dorg.slf4j.simpleLogger.log.org.apache.kafka.connect.runtime.rest.RestServer=info");
    spawn(command, &[class, file.to_str().expect("a plain path")], folder, name)
}

/// The same with any JVM; the arguments begin with the class.
pub fn spawn(mut java: Command, arguments: &[&str], folder: &Path, name: &str) -> BackgroundProcess {
    // A killed JVM leaves the native libraries that it has unpacked.
    java.arg(format!("-Djava.io.tmpdir={}", folder.display())).args(arguments).env_remove("LD_LIBRARY_PATH");
    Harness::new().start(&format!("{name}.log"), &mut java)
}

/// Sends SIGTERM, and waits for the end. A JVM then does not exit with 0.
pub fn stop(mut java: BackgroundProcess) {
    java.signal(Signal::TERM);
    java.wait_for_end();
}

/// A single broker of Apache Kafka, and its listener.
pub fn start_kafka(tools: &Tools, folder: &Path) -> (BackgroundProcess, String) {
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
    let mut broker = start(tools, "kafka.Kafka", folder, "kafka", &settings);
    broker.wait_for("Kafka listens", |_| TcpStream::connect(&listener).ok());
    let consumer: BaseConsumer = config(&listener, &[("group.id", "probe")]).create().expect("a consumer");
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition("probe", 0);
    broker.wait_for("Kafka's group coordinator has loaded", |_| {
        consumer.committed_offsets(partitions.clone(), LIMIT).ok()
    });
    (broker, listener)
}
