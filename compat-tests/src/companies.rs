//! Sets nodes up with `waybill init`, `invite` and `join`. Each node has a directory that stands for its machine.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use waybill_test_servers::HeldPort;

use crate::command::{self, Finished};
use crate::harness::{BackgroundProcess, Harness, Process, Readiness};
use crate::installed::Service;
use crate::librdkafka::{produce_texts, read_all, texts, topics};
use crate::wait::{LIMIT, eventually};
use crate::{binary, http};

/// The variable and the command from which a test's node gets the secret for its keys.
pub const KEY_COMMAND: (&str, &str) = ("WAYBILL_KEY_COMMAND", "echo 0123456789abcdef0123456789abcdef");

/// A machine with at most one node, in its directory `node`. Commands find that node without flags.
///
/// Where [services are wanted](Service::is_wanted), its first start installs the node. It then has no [`Process`].
#[derive(Debug, Default)]
pub struct Machine {
    node: Option<Process>,
    service: Option<Service>,
    home: Harness,
    /// For other nodes, Kafka clients and operators.
    ports: [HeldPort; 3],
    /// The build that is installed here, unless it is the one under test.
    program: Option<PathBuf>,
    /// The environment of its commands.
    pub variables: Vec<(&'static str, String)>,
}

impl Machine {
    /// One without a node, on which this build is installed.
    pub fn run_by(program: &Path) -> Self {
        Machine { program: Some(program.into()), ..Machine::default() }
    }

    /// One whose node has founded a network, and runs.
    pub fn founder(name: &str) -> Self {
        let mut machine = Machine::default();
        machine.says(&format!("init {name} {}", machine.flags(true)));
        machine.start();
        machine
    }

    /// One whose node has joined with a code that needs no approval, and runs.
    pub fn guest(code: &str, has_address: bool) -> Self {
        let mut machine = Machine::default();
        machine.says(&format!("join {code} {}", machine.flags(has_address)));
        machine.start();
        machine
    }

    /// What `init` and `join` need to make the node here.
    pub fn flags(&self, has_address: bool) -> String {
        let address = if has_address { format!(" --address {}", self.address()) } else { String::new() };
        format!("--dir node --kafka-port {} --http-port {}{address}", self.port(1), self.port(2))
    }

    /// A file on the machine.
    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// What starts the processes here, and has their logs.
    pub fn harness(&self) -> &Harness {
        &self.home
    }

    /// Where other nodes connect.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port(0))
    }

    /// Where Kafka clients connect.
    pub fn kafka(&self) -> String {
        format!("127.0.0.1:{}", self.port(1))
    }

    /// The HTTP port.
    pub fn http(&self) -> String {
        format!("127.0.0.1:{}", self.port(2))
    }

    fn port(&self, index: usize) -> u16 {
        self.ports[index].number()
    }

    /// `waybill` with these words, which are split at white space.
    pub fn command(&self, words: &str) -> Command {
        self.command_of(self.program(), words)
    }

    /// Makes later commands use this build. A node that is running keeps its program.
    pub fn install(&mut self, program: &Path) {
        self.program = Some(program.into());
    }

    fn program(&self) -> &Path {
        self.program.as_deref().unwrap_or_else(|| binary::waybill())
    }

    /// Another program with these words, in the machine's home and with its variables.
    pub fn command_of(&self, program: &Path, words: &str) -> Command {
        let mut command = Command::new(program);
        command.args(words.split_whitespace());
        at_home(&mut command, self.home.path());
        command.envs(self.variables.iter().cloned());
        command
    }

    /// Runs a command to its end.
    pub fn run(&self, words: &str) -> Finished {
        command::run(&mut self.command(words), b"", LIMIT)
    }

    /// What a command prints on both streams. It must succeed.
    #[track_caller]
    pub fn says(&self, words: &str) -> String {
        let finished = self.run(words).expect_success(words);
        finished.text() + &finished.stderr
    }

    /// Runs a command that must fail with this reason.
    #[track_caller]
    pub fn refuses(&self, words: &str, reason: &str) {
        let finished = self.run(words);
        assert!(!finished.status.success() && finished.stderr.contains(reason), "{words}: {reason}? {finished:?}");
    }

    /// The code that `waybill invite` prints.
    #[track_caller]
    pub fn invite(&self, words: &str) -> String {
        self.run(&format!("invite {words}")).expect_success("invite").text().trim().to_owned()
    }

    /// Waits until this organisation is asked about another one's change, and agrees.
    pub fn approve(&self, name: &str) {
        let is_asked = || self.run("status").text().contains(&format!("waybill approve {name} ")).then_some(());
        eventually(&format!("a change of {name} waits for approval"), LIMIT, is_asked);
        self.says(&format!("approve {name}"));
    }

    /// Grants a topic to a partner, and sends a first record that the partner reads and signs for.
    pub fn trade(&self, name: &str, partner: &Machine, topic: &str) {
        self.says(&format!("access grant {name} {topic}"));
        produce_texts(&self.kafka(), topic, &["one book"]);
        eventually("the partner sees the topic", LIMIT, || topics(&partner.kafka()).remove(topic));
        assert_eq!(texts(&read_all(&partner.kafka(), topic, &[0], 1)), ["one book"]);
        eventually(&format!("{name} has signed for the record in {topic}"), LIMIT, || {
            let (_, receipt) = http::get(&self.http(), &format!("/v1/receipts/{topic}/0/0"))?;
            receipt.contains(&format!("\nreceived {name}\n")).then_some(())
        });
    }

    /// Revokes a partner's access, and waits until the partner knows. Returns the command's output.
    pub fn revoke(&self, name: &str, partner: &Machine, topic: &str) -> String {
        let output = self.says(&format!("access revoke {name} {topic}"));
        eventually("the partner no longer sees the topic", LIMIT, || {
            (!topics(&partner.kafka()).contains_key(topic)).then_some(())
        });
        output
    }

    /// Waits until `waybill status` has this text, and returns all of it.
    pub fn shows(&self, text: &str) -> String {
        let mut last = String::new();
        eventually(&format!("the status has {text:?}"), LIMIT, || {
            let status = self.run("status").text();
            if std::mem::replace(&mut last, status.clone()) != status && !status.contains(text) {
                println!("not yet {text:?}:\n{status}");
            }
            status.contains(text).then_some(status)
        })
    }

    /// `waybill status --json`.
    pub fn status(&self) -> Value {
        serde_json::from_slice(&self.run("status --json").stdout).expect("JSON")
    }

    /// Starts a command in the background.
    pub fn spawn(&self, words: &str) -> BackgroundProcess {
        let name = words.split(' ').next().unwrap_or_default();
        self.home.start(&format!("{name}.log"), &mut self.command(words))
    }

    /// Starts the node, and waits until it is ready.
    pub fn start(&mut self) {
        if Service::is_wanted() {
            self.home.adopt_log("node.log");
            let service = self.service.take();
            let service =
                service.unwrap_or_else(|| Service::install(self.command("install"), self.home.path(), &self.kafka()));
            self.service.insert(service).control(&["start"]);
            eventually("the node is ready", LIMIT, || http::get(&self.http(), "/readyz").filter(|it| it.0 == 200));
            return;
        }
        self.launch();
        self.wait_until_ready();
    }

    /// Starts the node.
    pub fn launch(&mut self) {
        let program = self.program().to_owned();
        self.launch_release(&program);
    }

    /// Starts the node with this program. Commands still use the one under test.
    pub fn launch_release(&mut self, program: &Path) {
        let mut command = self.command_of(program, "node --config node/node.toml");
        let readiness = Readiness::Probe { http: self.http(), kafka: None };
        self.node = Some(self.home.start_node("the node", "node.log", &mut command, readiness));
    }

    /// Waits for `/readyz`.
    pub fn wait_until_ready(&self) {
        self.node().wait_until_ready();
    }

    /// The node's process, which must be running.
    pub fn node(&self) -> &Process {
        self.node.as_ref().expect("a running node")
    }

    /// SIGHUP for the node, whether it is installed or not.
    pub fn hang_up(&self) {
        match &self.service {
            Some(service) => service.control(&["reload"]),
            None => self.node().reload(),
        }
    }

    /// SIGHUP for the node. Waits until its log has this text.
    pub fn reload(&self, text: &str) {
        self.node().reload();
        self.node().prints(text);
    }

    /// SIGTERM for the node, which must exit with 0.
    pub fn terminate(&mut self) {
        self.node.take().expect("a running node").terminate();
    }

    /// SIGKILL for the node.
    pub fn kill(&mut self) {
        self.node = None;
        if let Some(service) = &self.service {
            service.control(&["kill", "--signal", "KILL"]);
            service.control(&["stop"]);
        }
    }
}

/// Makes a command run in a user's home directory, and without the proxy and the settings of whoever runs the tests.
pub fn at_home(command: &mut Command, home: &Path) {
    command.current_dir(home).env("HOME", home);
    for name in ["XDG_STATE_HOME", "HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"] {
        command.env_remove(name);
    }
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"WAYBILL_")) {
        command.env_remove(name);
    }
}

/// The six words in the line after the one with `before`.
#[track_caller]
pub fn words_after(printed: &str, before: &str) -> String {
    let line = printed.lines().skip_while(|line| !line.contains(before)).nth(1);
    let words = line.unwrap_or_else(|| panic!("no {before:?} in {printed}")).trim();
    assert_eq!(words.split(' ').count(), 6, "{printed}");
    words.to_owned()
}
