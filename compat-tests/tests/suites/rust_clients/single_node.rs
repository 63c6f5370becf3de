//! Provides the cluster that some of rust-rdkafka's tests hard-code: one broker, with id 0, at `localhost:9092`.
//!
//! It runs in a network namespace with only a loopback device, so its fixed ports cannot collide with the machine's.

use std::fs;
use std::process::Command;

use waybill_compat_tests::harness::{Harness, Process, Readiness};
use waybill_compat_tests::wait::LIMIT;
use waybill_compat_tests::{binary, command};

const COMMANDS: [&str; 5] = [
    "org init acme --root root",
    "node init --org acme --id 0 --keys keys -o request.json \
     --peer-address 127.0.0.1:9094 --connector-address 127.0.0.1:9095",
    "org admit request.json --root root -o keys/tls.crt.der",
    "network create --name single --allow-shared-trust root/organisation.json -o genesis.json",
    "network sign genesis.json --root root",
];

const CONFIG: &str = r#"
listeners = "PLAINTEXT://127.0.0.1:9092"
peer.listener = "127.0.0.1:9094"
connector.listener = "127.0.0.1:9095"
num.partitions = 3
"#;

/// A running `waybill node`. Killed when dropped.
#[derive(Debug)]
pub struct SingleNode {
    process: Process,
}

impl SingleNode {
    /// Returns when the node accepts Kafka clients.
    pub fn start() -> Self {
        let directory = Harness::new();
        let waybill = std::path::absolute(binary::waybill()).expect("the binary's path");
        for arguments in COMMANDS {
            let mut command = Command::new(&waybill);
            command.args(arguments.split(' ')).current_dir(directory.path());
            command::run(&mut command, b"", LIMIT).expect_success(&format!("waybill {arguments}"));
        }
        fs::write(directory.path().join("node.toml"), CONFIG).expect("a configuration file");
        let mut command = Command::new("unshare");
        command
            .args(["--map-root-user", "--net", "sh", "-c", r#"ip link set lo up && exec "$0" node --config node.toml"#])
            .arg(waybill)
            // Readiness is read from the log, which a filter could hide.
            .env_remove("RUST_LOG")
            .current_dir(directory.path());
        let readiness = Readiness::Line(|line| line.contains("accepting Kafka clients"));
        let process = directory.start_node("the single node", "node.log", &mut command, readiness);
        process.wait_until_ready();
        Self { process }
    }

    /// A command that runs `program` in the node's namespace.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args([
            "--target",
            &self.process.pid().to_string(),
            "--user",
            "--net",
            "--preserve-credentials",
            program,
        ]);
        command
    }

    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Panics unless the node exits with 0.
    pub fn terminate(self) {
        self.process.terminate();
    }
}
