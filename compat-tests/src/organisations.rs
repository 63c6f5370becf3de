//! Sets four organisations up as in production, with operators' commands. Each has its own root, keys, configuration
//! and process. Their nodes run on this machine, or on separate machines of an [`Internet`].

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use waybill_test_servers::HeldPort;
pub use waybill_test_servers::free_port;

use crate::harness::{Harness, Process, Readiness};
use crate::internet::{self, Internet};
use crate::network::ORGANISATIONS;
use crate::wait::{LIMIT, eventually};
use crate::{binary, command};

/// Acme's nodes in [`Organisations::with_three_nodes_at_acme`].
pub const ACME_NODES: [&str; 3] = ["acme", "acme-2", "acme-3"];

/// Organisations of these names have no connector, and nobody shares topics with them.
pub const WITNESSES: [&str; 3] = ["notary", "observer", "registrar"];

/// In each node's directory.
const LOG: &str = "node.log";

/// The organisations' directories, which outlive their processes.
#[derive(Debug)]
pub struct Organisations {
    harness: Harness,
    places: Vec<Place>,
    /// Whether each node has a machine of its own.
    apart: bool,
    /// The organisations that are in the network now.
    members: Mutex<BTreeSet<&'static str>>,
    /// What their operators' commands run.
    program: PathBuf,
}

/// A node and its organisation.
#[derive(Debug)]
struct Place {
    /// The organisation's name, or one of its own for a further node.
    name: &'static str,
    organisation: &'static str,
    host: String,
    /// A connector beside the storage, which the organisation's other nodes use.
    is_connector: bool,
    /// A node without a connector uses this one's.
    uses: Option<&'static str>,
    addresses: Addresses,
    /// For Kafka clients, other nodes, connectors and operators.
    ports: [u16; 4],
    /// Keep other tests off the ports while the node is down.
    _held: Vec<HeldPort>,
}

/// Which addresses a node has in the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addresses {
    /// One for links and one for pulls.
    Two,
    /// One for both.
    One,
    /// One that only its own organisation dials.
    Internal,
    /// It only dials out.
    None,
}

impl Default for Organisations {
    fn default() -> Self {
        Self::new()
    }
}

impl Organisations {
    /// Goes from nothing to a network whose genesis all have signed. Acme and globex trade, and let each other read.
    pub fn new() -> Self {
        Self::with_nodes(&ORGANISATIONS.map(|name| (name, name)))
    }

    /// The same, and acme can lose any one of its nodes.
    pub fn with_three_nodes_at_acme() -> Self {
        Self::with_nodes(&three_at_acme())
    }

    /// A network with these nodes, each paired with its organisation. An organisation's first node has the
    /// organisation's name.
    pub fn with_nodes(nodes: &[(&'static str, &'static str)]) -> Self {
        Self::with_connectors(nodes, &[])
    }

    /// Like `with_nodes`, with some nodes as separate connectors, at most one per organisation.
    pub fn with_connectors(nodes: &[(&'static str, &'static str)], connectors: &[&str]) -> Self {
        Self::at(free_ports(nodes, connectors), false)
    }

    /// The usual four, plus nodes that join later: see [`Self::join`]. A latecomer of an existing organisation gets
    /// that organisation's ports, since it replaces its node.
    pub fn with_latecomers(latecomers: &[(&'static str, &'static str)]) -> Self {
        let successors: Vec<_> =
            latecomers.iter().map(|&(name, organisation)| (name, organisation, organisation)).collect();
        Self::with_successors(&ORGANISATIONS.map(|name| (name, name)), &successors)
    }

    /// The same with any founders. Each successor comes with its organisation, and with the node whose ports it gets.
    pub fn with_successors(
        founders: &[(&'static str, &'static str)],
        successors: &[(&'static str, &'static str, &str)],
    ) -> Self {
        let later: Vec<_> = successors.iter().map(|&(name, organisation, _)| (name, organisation)).collect();
        let mut places = free_ports(&[founders, &later].concat(), &[]);
        for (at, (_, _, predecessor)) in (founders.len()..).zip(successors) {
            places[at].ports = places.iter().find(|place| place.name == *predecessor).expect("a predecessor").ports;
        }
        Self::founded(places, false, founders.len())
    }

    /// The same four, and a further node of one of them, which is not there at first and has no connector: it uses that
    /// of the organisation's first node.
    pub fn with_gateway(name: &'static str, organisation: &'static str) -> Self {
        let founders = ORGANISATIONS.map(|name| (name, name));
        let mut places = free_ports(&[&founders[..], &[(name, organisation)]].concat(), &[]);
        places[founders.len()].uses = Some(organisation);
        Self::founded(places, false, founders.len())
    }

    /// A node becomes a connector beside the storage, with all that it has, when it is started again.
    pub fn make_connector(&self, name: &str) {
        let config = fs::read_to_string(self.config(name)).expect("its configuration");
        let for_both = ["genesis", "peer.listener", "connector.listener", "http.listener"];
        let kept = config.lines().filter(|line| for_both.iter().any(|setting| line.starts_with(setting)));
        let config: String = kept.flat_map(|line| [line, "\n"]).collect();
        fs::write(self.path().join(name).join("connector.toml"), config).expect("a file of ours");
    }

    /// The same four, whose keys and network a program of another release has made.
    pub fn made_by(program: &Path) -> Self {
        Self::with_nodes_made_by(&ORGANISATIONS.map(|name| (name, name)), program)
    }

    /// The same with these nodes.
    pub fn with_nodes_made_by(nodes: &[(&'static str, &'static str)], program: &Path) -> Self {
        let mut organisations = Self::apart(free_ports(nodes, &[]), false, program);
        organisations.found(nodes.len());
        organisations.program = binary::waybill().to_owned();
        organisations
    }

    /// On machines of their own.
    pub fn on(_: &Internet) -> Self {
        Self::at(ORGANISATIONS.map(|name| on_its_machine(name, name)).into(), true)
    }

    /// Nodes, each with its organisation and its addresses. The first creates the network alone, and the others
    /// [join](Self::join) later. With an internet they are on its machines of their names.
    pub fn with_addresses(nodes: &[(&'static str, &'static str, Addresses)], internet: Option<&Internet>) -> Self {
        let place = |&(name, organisation, addresses): &(&'static str, &'static str, Addresses)| match internet {
            Some(_) => Place { addresses, ..on_its_machine(name, organisation) },
            None => Place { addresses, ..free_ports(&[(name, organisation)], &[]).remove(0) },
        };
        Self::founded(nodes.iter().map(place).collect(), internet.is_some(), 1)
    }

    fn at(places: Vec<Place>, apart: bool) -> Self {
        let founders = places.len();
        Self::founded(places, apart, founders)
    }

    fn founded(places: Vec<Place>, apart: bool, founders: usize) -> Self {
        let organisations = Self::apart(places, apart, binary::waybill());
        organisations.found(founders);
        organisations
    }

    /// The organisations before they have formed a network.
    fn apart(places: Vec<Place>, apart: bool, program: &Path) -> Self {
        Organisations { harness: Harness::new(), places, apart, members: Mutex::default(), program: program.to_owned() }
    }

    /// The first `founders` places create the network.
    fn found(&self, founders: usize) {
        let founding = self.places[..founders].iter().map(|place| place.organisation);
        *self.members.lock().expect("no panic under this lock") = founding.collect();
        for (index, place) in self.places[..founders].iter().enumerate() {
            self.admit(place, index + 1);
        }
        let places = self.places[..founders].iter();
        let names: Vec<_> = places.filter(|place| place.name == place.organisation).map(|place| place.name).collect();
        let parts: Vec<String> = names.iter().map(|name| format!("{name}/root/organisation.json")).collect();
        let mut create = vec!["network", "create", "--name", "trade", "-o", "genesis.json"];
        create.extend(parts.iter().map(String::as_str));
        if names.len() < 4 {
            create.push("--allow-shared-trust");
        }
        self.waybill(&create);
        for name in names {
            self.waybill(&["network", "sign", "genesis.json", "--root", &format!("{name}/root")]);
        }
    }

    /// The organisations that are in the network now, in order.
    pub fn members(&self) -> Vec<&'static str> {
        self.members.lock().expect("no panic under this lock").iter().copied().collect()
    }

    /// A latecomer makes its keys, and comes into the running network. The roots of these organisations approve that.
    pub fn join(&self, name: &'static str, approving: &[&str]) {
        self.join_together(&[name], approving);
    }

    /// The same for several nodes of one organisation, in one change.
    pub fn join_together(&self, names: &[&'static str], approving: &[&str]) {
        let organisation = self.place(names[0]).organisation;
        self.members.lock().expect("no panic under this lock").insert(organisation);
        names.iter().for_each(|name| self.admit(self.place(name), self.number(name)));
        self.tell_network(organisation, approving);
    }

    /// An organisation gets another role. The roots of these sign that.
    pub fn set_role(&self, organisation: &str, role: &str, signers: &[&str]) {
        self.change(&["role", "genesis.json", organisation, role], signers);
    }

    /// An organisation's root dismisses a node. The next change removes it from the network.
    pub fn dismiss(&self, name: &str) {
        let at = self.index_of(name);
        let root = format!("{}/root", self.places[at].organisation);
        self.waybill(&["org", "dismiss", &(at + 1).to_string(), "--root", &root]);
    }

    /// A node gets other keys, which the network knows when this returns. It must be started again to use them.
    pub fn renew(&self, name: &'static str) {
        let at = self.index_of(name);
        let organisation = self.places[at].organisation;
        fs::rename(self.path().join(name).join("keys"), self.path().join(name).join("keys.old")).expect("its keys");
        self.admit(&self.places[at], at + 1);
        self.tell_network(organisation, &[]);
    }

    /// The same while the node runs: it has its next keys before the network knows it by them, and goes on.
    pub fn renew_running(&self, node: &Process) {
        let name = node.name;
        let at = self.index_of(node.name);
        self.make_keys(&self.places[at], at + 1, &format!("{name}/keys/next"));
        node.reload();
        eventually("the next keys are ready", LIMIT, || {
            let log = fs::read_to_string(self.log(name)).expect("a log");
            log.contains("next signing key is ready").then_some(())
        });
        self.tell_network(self.places[at].organisation, &[]);
    }

    /// An organisation gets another root, with another CA. Its nodes must be told of their new certificates.
    pub fn replace_root(&self, organisation: &str) {
        let root = format!("{organisation}/root");
        let next = format!("{organisation}/root.next");
        self.waybill(&["org", "init", organisation, "--root", &next]);
        let request = format!("{organisation}/request.json");
        let certificate = format!("{organisation}/keys/tls.crt.der");
        self.waybill(&["org", "admit", &request, "--root", &next, "-o", &certificate]);
        self.waybill(&["network", "join", "genesis.json", &format!("{next}/organisation.json")]);
        self.waybill(&["network", "sign", "genesis.json", "--root", &root, "--hand-over"]);
        self.sync();
        for (from, to) in [(&root, format!("{root}.old")), (&next, root.clone())] {
            fs::rename(self.path().join(from), self.path().join(to)).expect("a root's directory");
        }
    }

    /// The others go on without an organisation.
    pub fn leave(&self, organisation: &'static str, approving: &[&str]) {
        self.members.lock().expect("no panic under this lock").remove(organisation);
        self.change(&["leave", "genesis.json", organisation], approving);
    }

    /// Brings the signed changes into force. A busy node may ask for another try.
    fn sync(&self) {
        eventually("the network has changed", LIMIT, || {
            // The first of them may be the one that is lost.
            let synced = ["acme", "globex"].into_iter().find(|name| {
                let sync = ["network", "sync", "genesis.json", "--node", &self.http(name)];
                let synced = self.try_waybill(&sync);
                if !synced.status.success() {
                    println!("{name} has not taken the change: {}", synced.stderr.trim_end());
                }
                synced.status.success()
            });
            synced.map(drop)
        });
    }

    /// Publishes an organisation's current nodes and keys to the network.
    fn tell_network(&self, organisation: &str, approving: &[&str]) {
        let part = format!("{organisation}/root/organisation.json");
        self.change(&["join", "genesis.json", &part], &[&[organisation], approving].concat());
    }

    fn change(&self, proposal: &[&str], signers: &[&str]) {
        self.waybill(&[&["network"], proposal].concat());
        for signer in signers {
            self.waybill(&["network", "sign", "genesis.json", "--root", &format!("{signer}/root")]);
        }
        self.sync();
    }

    /// An organisation makes its root, if it has none, and a node, and writes its configuration.
    fn admit(&self, place: &Place, id: usize) {
        let Place { name, organisation, is_connector, .. } = place;
        let root = format!("{organisation}/root");
        let [kafka, peers, connector, http] = [0, 1, 2, 3].map(|port| place.address(port));
        if name == organisation && !self.path().join(&root).exists() {
            self.waybill(&["org", "init", name, "--root", &root]);
        }
        self.make_keys(place, id, &format!("{name}/keys"));
        let trades = place.trades();
        let separate = self.connector_of(place);
        let members = self.members();
        let traders: Vec<String> = self
            .places
            .iter()
            .filter(|place| place.trades() && place.name == place.organisation && members.contains(&place.name))
            .map(Place::quoted)
            .collect();
        let for_clients = |line: String| if *is_connector { String::new() } else { line };
        let listeners = for_clients(format!("listeners = \"PLAINTEXT://{kafka}\"\n"));
        let delay = for_clients("group.initial.rebalance.delay.ms = 0\n".into());
        let readers = if trades { format!("default.readers = [{}]\n", traders.join(", ")) } else { String::new() };
        let readers = for_clients(readers);
        let separate = separate.map(|at| format!("connector.node = {}\n", at + 1)).unwrap_or_default();
        let separate = for_clients(separate);
        let config = format!(
            "genesis = \"../genesis.json\"\n\
             {listeners}\
             peer.listener = \"{peers}\"\n\
             connector.listener = \"{connector}\"\n\
             http.listener = \"{http}\"\n\
             {delay}{readers}{separate}"
        );
        fs::write(self.config(name), config).expect("a file of ours");
    }

    /// A node makes its keys in a directory, and its organisation's root admits it.
    fn make_keys(&self, place: &Place, id: usize, keys: &str) {
        let Place { name, organisation, is_connector, .. } = place;
        let root = format!("{organisation}/root");
        let request = format!("{name}/request.json");
        let id = id.to_string();
        let peers = place.address(1);
        let connector = place.address(2);
        let internal = format!("internal:{peers}");
        let mut init = vec!["node", "init", "--org", organisation, "--id", &id, "--keys", keys];
        let has_connector = place.trades() && (*is_connector || self.connector_of(place).is_none());
        match place.addresses {
            Addresses::Two if has_connector => {
                init.extend(["--peer-address", &peers, "--connector-address", &connector])
            }
            Addresses::Two => init.extend(["--peer-address", &peers]),
            Addresses::One => init.extend(["--address", &peers]),
            Addresses::Internal => init.extend(["--address", &internal]),
            Addresses::None => {}
        }
        init.extend(["-o", &request]);
        self.waybill(&init);
        self.waybill(&["org", "admit", &request, "--root", &root, "-o", &format!("{keys}/tls.crt.der")]);
    }

    /// Which of the places has the connector that a node uses instead of one of its own.
    fn connector_of(&self, place: &Place) -> Option<usize> {
        let beside = |other: &Place| other.is_connector && other.organisation == place.organisation;
        self.places.iter().position(|other| place.uses == Some(other.name) || beside(other))
    }

    /// What `waybill` is to run.
    fn command(&self, place: &Place) -> &'static str {
        let is_connector = place.is_connector || self.path().join(place.name).join("connector.toml").exists();
        if is_connector { "connector" } else { "node" }
    }

    /// Runs a subcommand of `waybill` that must succeed, where all organisations' directories are.
    pub fn waybill(&self, arguments: &[&str]) -> command::Finished {
        self.try_waybill(arguments).expect_success(&format!("waybill {}", arguments.join(" ")))
    }

    /// The same, however it ends.
    pub fn try_waybill(&self, arguments: &[&str]) -> command::Finished {
        let mut command = Command::new(&self.program);
        command.args(arguments).current_dir(self.path()).env("XDG_STATE_HOME", self.path().join("state"));
        command::run(&mut command, b"", LIMIT)
    }

    /// Where the organisations' directories are, and `genesis.json`.
    pub fn path(&self) -> &Path {
        self.harness.path()
    }

    /// What starts the nodes, and has their logs.
    pub fn harness(&self) -> &Harness {
        &self.harness
    }

    /// An organisation's `node.toml`, or `connector.toml`.
    pub fn config(&self, organisation: &str) -> PathBuf {
        let name = format!("{}.toml", self.command(self.place(organisation)));
        self.path().join(organisation).join(name)
    }

    /// Adds lines to a node's configuration, for its next start.
    pub fn configure(&self, name: &str, lines: &str) {
        let config = fs::read_to_string(self.config(name)).expect("its configuration");
        fs::write(self.config(name), format!("{config}{lines}\n")).expect("a file of ours");
    }

    /// Where an organisation's node keeps its ledgers and payloads.
    pub fn data(&self, organisation: &str) -> PathBuf {
        self.path().join(organisation).join("data")
    }

    /// An organisation's Kafka listener, `host:port`.
    pub fn kafka(&self, organisation: &str) -> String {
        self.place(organisation).address(0)
    }

    /// The Kafka listeners of all nodes of an organisation, for `bootstrap.servers`.
    pub fn brokers(&self, organisation: &str) -> String {
        let own = self.places.iter().filter(|place| place.organisation == organisation && !place.is_connector);
        own.map(|place| place.address(0)).collect::<Vec<_>>().join(",")
    }

    /// An organisation's operators' port, `host:port`.
    pub fn http(&self, organisation: &str) -> String {
        self.place(organisation).address(3)
    }

    /// Where a node is reached: by Kafka clients, other nodes, other connectors and its operators.
    pub fn addresses(&self, name: &str) -> [String; 4] {
        [0, 1, 2, 3].map(|port| self.place(name).address(port))
    }

    /// Starts every node, and waits until all take part.
    pub fn start(&self) -> Vec<Process> {
        let there = |place: &&Place| self.path().join(place.name).join("keys").exists();
        let nodes: Vec<Process> = self.places.iter().filter(there).map(|place| self.spawn(place.name)).collect();
        nodes.iter().for_each(Process::wait_until_ready);
        nodes
    }

    /// Kills these nodes together, starts them again, and waits until all take part.
    pub fn kill_and_restart(&self, nodes: &mut Vec<Process>, names: &[&'static str]) {
        names.iter().for_each(|name| take(nodes, name).kill());
        nodes.extend(names.iter().map(|name| self.spawn(name)));
        nodes.iter().for_each(Process::wait_until_ready);
    }

    /// Starts one node.
    pub fn spawn(&self, organisation: &'static str) -> Process {
        self.spawn_with(organisation, &[])
    }

    /// Starts one node from the binary of another release.
    pub fn spawn_release(&self, organisation: &'static str, binary: &Path) -> Process {
        self.launch(organisation, &mut self.node_command(organisation, binary))
    }

    /// Starts one node with more in its environment.
    pub fn spawn_with(&self, organisation: &'static str, environment: &[(&str, &str)]) -> Process {
        let mut command = self.node_command(organisation, binary::waybill());
        self.launch(organisation, command.envs(environment.iter().copied()))
    }

    /// Starts one node that is honest until it is told to [misbehave](Self::misbehave).
    pub fn spawn_corruptible(&self, organisation: &'static str) -> Process {
        let mut command = self.node_command(organisation, binary::built());
        self.harness.misdeeds(organisation).pass_to(&mut command);
        self.launch(organisation, &mut command)
    }

    /// Has a corruptible node do these misdeeds from now on (`gateway/node/src/misbehave.rs` lists them), and no
    /// others.
    pub fn misbehave(&self, organisation: &str, misdeeds: &str) {
        self.harness.misdeeds(organisation).set(misdeeds);
    }

    /// Returns the command that runs a node with this program, on the node's own machine if it has one.
    fn node_command(&self, name: &str, program: &Path) -> Command {
        let mut command = if self.apart { internet::on_machine(name, program) } else { Command::new(program) };
        command.args([self.command(self.place(name)), "--config"]).arg(self.config(name));
        command
    }

    fn launch(&self, name: &'static str, command: &mut Command) -> Process {
        // A connector has no Kafka listener.
        let kafka = (self.command(self.place(name)) == "node").then(|| self.kafka(name));
        let readiness = Readiness::Probe { http: self.http(name), kafka };
        self.harness.start_node(name, &format!("{name}/{LOG}"), command, readiness)
    }

    /// What an organisation's node writes, over all its starts.
    pub fn log(&self, organisation: &str) -> PathBuf {
        self.path().join(organisation).join(LOG)
    }

    fn place(&self, organisation: &str) -> &Place {
        &self.places[self.index_of(organisation)]
    }

    /// The number that the network knows a node by.
    pub fn number(&self, name: &str) -> usize {
        self.index_of(name) + 1
    }

    /// The node's index, which is its number minus one.
    fn index_of(&self, name: &str) -> usize {
        self.places.iter().position(|place| place.name == name).unwrap_or_else(|| panic!("no {name}"))
    }
}

impl Place {
    fn address(&self, port: usize) -> String {
        format!("{}:{}", self.host, self.ports[port])
    }

    fn trades(&self) -> bool {
        !WITNESSES.contains(&self.organisation)
    }

    /// The organisation's name, for a configuration.
    fn quoted(&self) -> String {
        format!("\"{}\"", self.organisation)
    }
}

/// The nodes of [`Organisations::with_three_nodes_at_acme`], each with its organisation.
pub fn three_at_acme() -> Vec<(&'static str, &'static str)> {
    [&ORGANISATIONS.map(|name| (name, name))[..], &ACME_NODES.map(|name| (name, "acme"))[1..]].concat()
}

fn on_its_machine(name: &'static str, organisation: &'static str) -> Place {
    let host = internet::address(name);
    let ports = [9092, 9094, 9095, 9096];
    let addresses = Addresses::Two;
    Place { name, organisation, host, is_connector: false, uses: None, addresses, ports, _held: Vec::new() }
}

/// The ports go into the genesis, so the processes cannot choose their own.
fn free_ports(nodes: &[(&'static str, &'static str)], connectors: &[&str]) -> Vec<Place> {
    let place = |&(name, organisation): &(&'static str, &'static str)| {
        let held = <[HeldPort; 4]>::default();
        Place {
            name,
            organisation,
            host: "127.0.0.1".into(),
            is_connector: connectors.contains(&name),
            uses: None,
            addresses: Addresses::Two,
            ports: held.each_ref().map(HeldPort::number),
            _held: held.into(),
        }
    };
    nodes.iter().map(place).collect()
}

/// Takes this node out of those that run.
pub fn take(nodes: &mut Vec<Process>, name: &str) -> Process {
    let at = nodes.iter().position(|node| node.name == name);
    nodes.swap_remove(at.unwrap_or_else(|| panic!("{name} does not run")))
}
