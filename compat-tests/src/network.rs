//! Runs `waybill dev`, which is a network of four organisations, on ports that the system chooses.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use waybill_test_servers::HeldPort;

use crate::clock::WrongClock;
use crate::harness::{Harness, Process, Readiness};
use crate::wait::LIMIT;
use crate::{binary, command};

/// The four organisations of `waybill dev`, those that trade first.
pub const ORGANISATIONS: [&str; 4] = ["acme", "globex", "notary", "observer"];

/// The harness knows the process of `waybill dev` by this name.
const NAME: &str = "dev";

/// A node's ports, as `ports.json` names them.
const PORTS: [&str; 8] = ["kafka", "http", "peers", "connector", "ssl", "sasl_plaintext", "sasl_ssl", "web"];

/// A data directory that outlives the processes that use it, and their logs.
#[derive(Debug)]
pub struct Data {
    harness: Harness,
    starts: AtomicUsize,
    ports: OnceLock<[[HeldPort; PORTS.len()]; ORGANISATIONS.len()]>,
    clock: Option<WrongClock>,
    /// The build that runs here, if it is not the one under test.
    binary: Option<PathBuf>,
}

impl Default for Data {
    fn default() -> Self {
        Self::new()
    }
}

impl Data {
    /// An empty directory, deleted in the end.
    pub fn new() -> Self {
        Self { harness: Harness::new(), starts: AtomicUsize::new(0), ports: OnceLock::new(), clock: None, binary: None }
    }

    /// An empty directory whose nodes are run by this build of `waybill`.
    pub fn run_by(binary: &Path) -> Self {
        Self { binary: Some(binary.to_owned()), ..Self::new() }
    }

    /// The build of `waybill` that runs the nodes.
    pub fn binary(&self) -> &Path {
        self.binary.as_deref().unwrap_or_else(|| binary::waybill())
    }

    /// A command that runs that build, with this directory's clock.
    pub fn command(&self) -> Command {
        let mut command = Command::new(self.binary());
        command.envs(self.clock.iter().flat_map(WrongClock::environment));
        command
    }

    /// Sets the clock of the processes on this directory. It keeps running from there.
    pub fn set_clock(&mut self, now: SystemTime) {
        self.clock = Some(WrongClock::showing(now, &self.beside("clock.so")));
    }

    /// Tells a test build which misdeeds to commit. Only processes that start after the first call listen.
    pub fn misbehave(&self, misdeeds: &str) {
        self.harness.misdeeds(NAME).set(misdeeds);
    }

    /// What starts the processes here, and has their logs.
    pub fn harness(&self) -> &Harness {
        &self.harness
    }

    /// What is given to `--data-dir`.
    pub fn path(&self) -> PathBuf {
        self.harness.path().join("data")
    }

    /// A place beside the data, for files of the test itself.
    pub fn beside(&self, name: &str) -> PathBuf {
        self.harness.path().join(name)
    }

    /// The genesis file of the network.
    pub fn genesis(&self) -> PathBuf {
        self.path().join("genesis.json")
    }

    /// Every file below `organisation/part`, the largest first.
    pub fn files(&self, organisation: &str, part: &str) -> Vec<PathBuf> {
        let mut found = Vec::new();
        let mut folders = vec![self.path().join(organisation).join(part)];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display())) {
                let entry = entry.expect("a directory entry");
                let kind = entry.file_type().expect("a file type");
                if kind.is_dir() { &mut folders } else { &mut found }.push(entry.path());
            }
        }
        found.sort_by_key(|file| std::cmp::Reverse(fs::metadata(file).map_or(0, |metadata| metadata.len())));
        found
    }

    /// Deletes `organisation/part`, which must be there.
    pub fn delete(&self, organisation: &str, part: &str) {
        let folder = self.path().join(organisation).join(part);
        fs::remove_dir_all(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    }

    /// Starts all four organisations and waits until they are ready.
    pub fn start(&self) -> Network {
        self.start_without(&[])
    }

    /// Starts the network without the nodes of some organisations.
    pub fn start_without(&self, stopped: &[&str]) -> Network {
        let options: Vec<&str> = stopped.iter().flat_map(|organisation| ["--without", organisation]).collect();
        self.start_with(&options)
    }

    /// Starts the network with further options of `waybill dev`.
    pub fn start_with(&self, options: &[&str]) -> Network {
        let mut network = self.spawn(options);
        network.wait_until_ready();
        network
    }

    /// Starts all four organisations with listeners for TLS and log-in besides the plain ones, and these users:
    /// organisation, name, password.
    pub fn start_secured(&self, users: &[(&str, &str, &str)]) -> Network {
        let users: Vec<String> = users.iter().map(|(org, name, password)| format!("{org}:{name}:{password}")).collect();
        let mut options = vec!["--secure"];
        options.extend(users.iter().flat_map(|user| ["--user", user]));
        self.start_with(&options)
    }

    /// Starts all four organisations, each node as a process of its own, in the order of [`ORGANISATIONS`].
    pub fn start_apart(&self) -> Vec<Network> {
        let mut nodes = Vec::from(ORGANISATIONS.map(|organisation| self.spawn(&["--only", organisation])));
        for node in &mut nodes {
            node.wait_until_ready();
        }
        // Now dev.json names them all.
        for node in &mut nodes {
            node.wait_until_ready();
        }
        nodes
    }

    /// Starts one organisation's node, the others being run by other processes, and waits until it is ready.
    pub fn start_only(&self, organisation: &str) -> Network {
        let mut node = self.spawn(&["--only", organisation]);
        node.wait_until_ready();
        node
    }

    /// Starts a network that is expected to refuse, and returns its status and what it wrote.
    pub fn start_refused(&self) -> (ExitStatus, String) {
        let mut network = self.spawn(&[]);
        let status = network.process.wait_for_end();
        (status, network.log())
    }

    /// Starts the network and kills it after `time`, however far it has got.
    pub fn start_and_kill_after(&self, time: Duration) {
        let network = self.spawn(&[]);
        thread::sleep(time);
        network.kill();
    }

    /// `waybill dev` asks by number for the ports that it had before. Unless they are held while it is down, they may
    /// be another test's by then.
    fn hold_ports(&self) {
        self.ports.get_or_init(|| {
            let held: [[HeldPort; PORTS.len()]; ORGANISATIONS.len()] = Default::default();
            let named = |node: &[HeldPort; PORTS.len()]| {
                Value::from_iter(PORTS.into_iter().zip(node.iter().map(HeldPort::number)))
            };
            fs::create_dir_all(self.path()).expect("a directory of ours");
            let ports = Value::from_iter(held.iter().map(named));
            fs::write(self.path().join("ports.json"), ports.to_string()).expect("a file of ours");
            held
        });
    }

    fn spawn(&self, options: &[&str]) -> Network {
        self.hold_ports();
        let number = self.starts.fetch_add(1, Ordering::Relaxed) + 1;
        let mut command = self.command();
        command.args(["dev", "--port", "0", "--data-dir"]);
        command.arg(self.path()).args(options);
        // The default filter. Unless it is given, `dev` leaves out what happens while it starts and stops.
        let filter = "info,openraft=error,openraft::replication=off,sled=warn";
        command.env("RUST_LOG", env::var_os("RUST_LOG").unwrap_or(filter.into()));
        // Earlier releases lack the option.
        let may_choose = self.binary.is_none() && !options.contains(&"--default-ordering");
        if let Some(ordering) = env::var_os("WAYBILL_COMPAT_ORDERING").filter(|_| may_choose) {
            command.arg("--default-ordering").arg(ordering);
        }
        let misdeeds = self.harness.misdeeds(NAME);
        if misdeeds.exists() {
            misdeeds.pass_to(&mut command);
        }
        // The file dev.json is no sign of readiness, since one from an earlier start may still be there.
        let readiness = Readiness::Line(|line| line.starts_with("ready"));
        let process = self.harness.start_node(NAME, &format!("{NAME}-{number}.log"), &mut command, readiness);
        Network { process, data: self.path(), organisations: Vec::new() }
    }
}

/// One node as `dev.json` describes it.
#[derive(Clone, Debug)]
pub struct Node {
    /// The organisation's name.
    pub organisation: String,
    /// Its Kafka listener, `host:port`.
    pub kafka: String,
    /// Its operators' port, `host:port`.
    pub http: String,
    /// Its S3 endpoint, `host:port`, if it has one.
    pub s3: Option<String>,
    /// Its listeners with TLS and log-in, if the network was started with them.
    pub secured: Option<Secured>,
}

/// The listeners of a node with TLS and log-in, `host:port` each.
#[derive(Clone, Debug)]
pub struct Secured {
    /// `SSL`.
    pub ssl: String,
    /// `SASL_PLAINTEXT`.
    pub sasl_plaintext: String,
    /// `SASL_SSL`.
    pub sasl_ssl: String,
    /// The web page over HTTPS; empty if the node has none.
    pub web: String,
    /// The certificate of the authority that clients are to trust, a PEM file.
    pub ca: PathBuf,
}

impl Secured {
    /// The listener with this security protocol of Kafka's.
    pub fn listener(&self, protocol: &str) -> &str {
        match protocol {
            "SSL" => &self.ssl,
            "SASL_PLAINTEXT" => &self.sasl_plaintext,
            "SASL_SSL" => &self.sasl_ssl,
            other => panic!("no listener for {other}"),
        }
    }
}

/// A running `waybill dev`. Killed when dropped.
#[derive(Debug)]
pub struct Network {
    process: Process,
    data: PathBuf,
    organisations: Vec<Node>,
}

impl Network {
    /// The Kafka listener of an organisation.
    pub fn kafka(&self, organisation: &str) -> &str {
        &self.node(organisation).kafka
    }

    /// The listeners with TLS and log-in of an organisation; the network must have been started with them.
    pub fn secured(&self, organisation: &str) -> &Secured {
        let node = self.node(organisation);
        node.secured.as_ref().unwrap_or_else(|| panic!("{organisation} was started without secured listeners"))
    }

    /// The operators' port of an organisation's node.
    pub fn http(&self, organisation: &str) -> &str {
        &self.node(organisation).http
    }

    /// The nodes that run.
    pub fn nodes(&self) -> &[Node] {
        &self.organisations
    }

    /// The process id of the network, or of the node that runs apart.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Everything the process has written so far.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Runs a subcommand of `waybill` that asks this network, and waits for its end.
    pub fn ask(&self, arguments: &[&str]) -> command::Finished {
        let mut asking: Command = binary::command(arguments);
        asking.arg("--data-dir").arg(&self.data);
        command::run(&mut asking, b"", LIMIT)
    }

    /// Sends SIGKILL. Unlike a power cut, this keeps writes that were not synced.
    pub fn kill(self) {
        self.process.kill();
    }

    /// SIGTERM; must end with exit code 0.
    pub fn terminate(self) {
        self.process.terminate();
    }

    /// SIGINT; must end with exit code 0.
    pub fn interrupt(self) {
        self.process.interrupt();
    }

    fn wait_until_ready(&mut self) {
        self.process.wait_until_ready();
        self.organisations = described(&self.data.join("dev.json"));
    }

    fn node(&self, organisation: &str) -> &Node {
        let found = self.organisations.iter().find(|node| node.organisation == organisation);
        found.unwrap_or_else(|| panic!("{organisation} has no running node"))
    }
}

fn described(file: &Path) -> Vec<Node> {
    let text = fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let described: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error} in {text}"));
    let text_of = |value: &Value| value.as_str().unwrap_or_else(|| panic!("no text: {described}")).to_owned();
    let nodes = described["organisations"].as_array().unwrap_or_else(|| panic!("no organisations: {described}"));
    nodes
        .iter()
        .map(|node| Node {
            organisation: text_of(&node["name"]),
            kafka: text_of(&node["kafka"]),
            http: text_of(&node["http"]),
            s3: node.get("s3").map(text_of),
            secured: node.get("secured").map(|secured| Secured {
                ssl: text_of(&secured["ssl"]),
                sasl_plaintext: text_of(&secured["sasl_plaintext"]),
                sasl_ssl: text_of(&secured["sasl_ssl"]),
                web: secured["web"].as_str().unwrap_or_default().to_owned(),
                ca: text_of(&secured["ca"]).into(),
            }),
        })
        .collect()
}
