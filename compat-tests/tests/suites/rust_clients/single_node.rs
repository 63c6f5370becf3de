//! The cluster that some of rust-rdkafka's tests hard-code: one broker, with id 0, at `localhost:9092`.
//!
//! It runs in a network namespace with only a loopback device, so its fixed ports cannot collide with the machine's.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;
use waybill_compat_tests::network::STOP_LIMIT;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, process};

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

const LOG: &str = "log.txt";

/// A running `waybill node`. Killed when dropped.
#[derive(Debug)]
pub struct SingleNode {
    child: Child,
    directory: TempDir,
}

impl SingleNode {
    /// Returns when the node accepts Kafka clients.
    pub fn start() -> Self {
        let directory = tempfile::Builder::new().prefix("waybill-test-").tempdir().expect("a temporary directory");
        let waybill = std::path::absolute(binary::waybill()).expect("the binary's path");
        for arguments in COMMANDS {
            let mut command = Command::new(&waybill);
            command.args(arguments.split(' ')).current_dir(&directory);
            command::run(&mut command, b"", LIMIT).expect_success(&format!("waybill {arguments}"));
        }
        fs::write(directory.path().join("node.toml"), CONFIG).expect("a configuration file");
        let log = File::create(directory.path().join(LOG)).expect("a log file");
        let child = Command::new("unshare")
            .args(["--map-root-user", "--net", "sh", "-c", r#"ip link set lo up && exec "$0" node --config node.toml"#])
            .arg(waybill)
            // Readiness is read from the log, which a filter could hide.
            .env_remove("RUST_LOG")
            .current_dir(&directory)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log)
            .spawn()
            .expect("unshare");
        let mut node = Self { child, directory };
        eventually("the single node is ready", LIMIT, || {
            assert_eq!(node.child.try_wait().expect("a child of ours"), None, "the node exited before it was ready");
            node.log().contains("accepting Kafka clients").then_some(())
        });
        node
    }

    /// A command that runs `program` in the node's namespace.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.child.id().to_string(), "--user", "--net", "--preserve-credentials", program]);
        command
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join(LOG)).unwrap_or_default()
    }

    /// Panics unless the node exits with 0.
    pub fn terminate(mut self) {
        process::terminate(&self.child);
        process::expect_clean_end(&mut self.child, STOP_LIMIT);
    }
}

impl Drop for SingleNode {
    fn drop(&mut self) {
        process::clean_up(&mut self.child, &self.directory.path().join(LOG));
    }
}
