//! Lets a scenario run the commands of `waybill`, and read what a node tells its operator.

use super::{Host, LIMIT, Sim, add_machine, organisation_of};
use crate::command::{self, Echo, Finished};
use crate::system::{Machine, trace};
use crate::{http, kafka};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinHandle;
use waybill_setup::credentials::NodeKeys;

pub(super) const PEER_PORT: u16 = 9094;

/// How an organisation joins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joining {
    /// As a member without an address, which only dials out.
    BehindFirewall,
    /// As a member with an address.
    AsMember,
    /// Into the core.
    IntoCore,
}

impl Sim {
    /// acme founds a network, and globex joins it from behind a firewall.
    pub fn two_companies(&mut self) {
        self.found("acme");
        self.join("globex", Joining::BehindFirewall);
    }

    /// A core of acme, globex, notary and observer.
    pub fn core_of_four(&mut self) {
        self.core(&["acme", "globex", "notary", "observer"]);
    }

    /// The first founds a network, and the others join its core. Returns when the system ledger has followed.
    pub fn core(&mut self, organisations: &[&'static str]) {
        self.found(organisations[0]);
        organisations[1..].iter().for_each(|name| self.join(name, Joining::IntoCore));
        let replicas = [7, 4, 1].into_iter().find(|count| *count <= organisations.len()).unwrap_or_default();
        self.wait_for_system_replicas(organisations[0], replicas);
    }

    /// Waits until a node says that this many nodes sequence the system ledger.
    #[track_caller]
    pub fn wait_for_system_replicas(&mut self, name: &str, count: usize) {
        self.eventually(&format!("the system ledger's replicas number {count}"), |sim| {
            let rules = sim.get(name, "/v1/rules?format=json");
            let parsed: Value = serde_json::from_str(&rules).map_err(|_| rules.clone())?;
            let nodes = parsed["nodes"].as_array().into_iter().flatten();
            if nodes.filter(|node| node["orders_system_ledger"] == true).count() == count { Ok(()) } else { Err(rules) }
        });
    }

    /// `waybill init`, and the node's start. The root is moved to `ORGANISATION.root`, and the genesis is copied to
    /// `genesis.json`.
    pub fn found(&mut self, name: &'static str) {
        self.found_with(name, "");
    }

    /// The same with `--hide-members`.
    pub fn found_hidden(&mut self, name: &'static str) {
        self.hides_members = true;
        self.found_with(name, "--hide-members");
    }

    fn found_with(&mut self, name: &'static str, options: &str) {
        self.add_host(name, Joining::IntoCore);
        let listening = self.listening(name);
        self.waybill(name, &format!("init {name} {listening} {options}"));
        fs::copy(Path::new(name).join("genesis.json"), "genesis.json").expect("the genesis");
        self.begin(name);
    }

    /// The founder invites an organisation, which joins with the approvals that it needs, and starts its node.
    pub fn join(&mut self, name: &'static str, joining: Joining) {
        let inviter = self.hosts.iter().find(|host| host.is_core && host.node.is_some());
        let inviter = inviter.expect("a node of the core runs").machine.name;
        self.add_host(name, joining);
        self.invite_and_join(inviter, name, if joining == Joining::IntoCore { "--core" } else { "" });
    }

    /// Runs `waybill apply` with a file of this text and these options, and returns what it prints on both streams.
    #[track_caller]
    pub fn apply(&mut self, name: &str, text: &str, options: &str) -> String {
        fs::write("applied.toml", text).expect("a file of the run");
        let Finished { is_success, stdout, stderr, .. } =
            self.try_waybill(name, &format!("apply applied.toml {options}"));
        assert!(is_success, "`waybill apply` has failed at {name}: {stdout}{stderr}");
        stdout + &stderr
    }

    /// A member without an address joins with the first code in `printed`, which `inviter` has issued. `meanwhile`
    /// happens as soon as the join is in force, and then the member's node starts.
    pub fn join_invited(&mut self, name: &'static str, inviter: &str, printed: &str, meanwhile: impl FnOnce(&mut Sim)) {
        let code = printed.split_whitespace().find(|word| word.starts_with("waybill1")).expect("a code");
        self.add_host(name, Joining::BehindFirewall);
        // Years may have passed for the machines that were there before.
        let offset_ms = self.machine(inviter).clock_offset_ms.load(Ordering::Relaxed);
        self.set_clock(name, offset_ms);
        self.join_with(name, code, inviter);
        meanwhile(self);
        self.begin(name);
    }

    /// Gives an organisation two further nodes, `NAME-2` and `NAME-3`.
    pub fn grow_to_three(&mut self, organisation: &'static str) {
        for number in [2, 3] {
            self.add_node(format!("{organisation}-{number}").leak());
        }
    }

    /// An organisation's first node invites a further one, such as `acme-2`.
    pub fn add_node(&mut self, name: &'static str) {
        let organisation = organisation_of(name);
        let is_core = self.host(organisation).is_core;
        self.add_host(name, if is_core { Joining::IntoCore } else { Joining::AsMember });
        self.invite_and_join(organisation, name, "");
    }

    /// `waybill backup`, into `NAME.backup`.
    #[track_caller]
    pub fn back_up(&mut self, name: &str) -> String {
        self.waybill(name, &format!("backup {name}.backup"))
    }

    /// A node loses its disk, and its successor is restored from `NAME.backup` and started. Returns what the restore
    /// has said.
    #[track_caller]
    pub fn restore(&mut self, name: &str) -> String {
        self.restore_with(name, "")
    }

    /// The same with further options.
    #[track_caller]
    pub fn restore_with(&mut self, name: &str, options: &str) -> String {
        self.lose_disk(name);
        let said =
            self.try_restore(name, options).result().unwrap_or_else(|said| panic!("the restore has failed: {said}"));
        self.start(&[name]);
        said
    }

    /// Like [`restore`](Self::restore), for a member's only node while no node of the core runs. The successor then
    /// runs alone. It has its root, so it [rejoins](Self::wait_until_rejoined) by itself once the core is back.
    #[track_caller]
    pub fn restore_alone(&mut self, name: &str) -> String {
        self.lose_disk(name);
        let said = self.try_restore(name, "--wait 5").result();
        let said = said.unwrap_or_else(|said| panic!("the restore has failed: {said}"));
        assert!(said.contains("runs ALONE"), "the core has admitted the successor: {said}");
        self.start(&[name]);
        said
    }

    /// Waits until a node that was restored alone has rejoined, and has taken over its shared partitions. Whenever the
    /// node names `waybill recover --yes`, that is run, with the options that the node names.
    #[track_caller]
    pub fn wait_until_rejoined(&mut self, name: &str) {
        self.eventually(&format!("{name} has rejoined"), |sim| {
            let (status, health) = sim.try_get(name, "/readyz").ok_or("it does not answer")?;
            let is_its = |line: &&str| line.contains("runs alone") || line.contains("has rejoined");
            let Some(problem) = health.lines().find(is_its) else {
                return if status == 200 { Ok(()) } else { Err(health) };
            };
            if problem.contains("`waybill recover --yes") {
                let advice = problem.split("try again, or use --without ").skip(1);
                let without =
                    String::from_iter(advice.flat_map(|it| it.split(' ').next()).map(|it| format!(" --without {it}")));
                sim.try_waybill(name, &format!("recover --yes --root {}.root{without}", organisation_of(name)));
            }
            Err(health)
        });
    }

    /// `waybill restore` alone.
    pub fn try_restore(&mut self, name: &str, options: &str) -> Finished {
        self.try_waybill(name, &format!("restore {name}.backup --root {}.root {options}", organisation_of(name)))
    }

    /// The number of the node on a machine.
    pub fn number(&self, name: &str) -> i32 {
        NodeKeys::owner(&Path::new(name).join("keys")).expect("a node's keys").1.0 as i32
    }

    /// Runs a command on a machine, with the `--dir` of its node. Returns its output, and panics if it fails.
    #[track_caller]
    pub fn waybill(&mut self, name: &str, line: &str) -> String {
        match self.try_waybill(name, line).result() {
            Ok(output) => output,
            Err(said) => panic!("`waybill {line}` has failed at {name}: {said}"),
        }
    }

    /// The same for a command that may fail.
    pub fn try_waybill(&mut self, name: &str, line: &str) -> Finished {
        self.switch_on(name);
        let command = command::spawn(self.machine(name), &format!("{line} --dir {name}"), Echo::Output);
        self.host(name).runs_command = true;
        self.restart_beside(name, &command);
        let finished = self.wait_for(command);
        self.host(name).runs_command = false;
        if !self.is_running(name) {
            // What the command has left running ends with its process.
            self.end_process(name);
        }
        finished
    }

    /// Starts several commands in the same step, each on a machine whose node is running. Panics unless all succeed.
    #[track_caller]
    pub fn waybill_at_once(&mut self, commands: &[(&str, &str)]) {
        let mut running = Vec::new();
        for (name, line) in commands {
            running.push(command::spawn(self.machine(name), &format!("{line} --dir {name}"), Echo::Output));
        }
        for ((name, line), command) in commands.iter().zip(running) {
            if let Err(said) = self.wait_for(command).result() {
                panic!("`waybill {line}` has failed at {name}: {said}");
            }
        }
    }

    /// Runs a command that must fail with exit code 1 and this reason.
    #[track_caller]
    pub fn refuses(&mut self, name: &str, line: &str, reason: &str) {
        self.try_waybill(name, line).expect_refusal(reason);
    }

    /// Repeats a command until it prints this text, and returns all of its output.
    #[track_caller]
    pub fn says(&mut self, name: &str, line: &str, text: &str) -> String {
        self.eventually(&format!("`waybill {line}` at {name} says {text:?}"), |sim| {
            let Finished { stdout, stderr, .. } = sim.try_waybill(name, line);
            containing(stdout + &stderr, text)
        })
    }

    /// Runs a command that needs no node, such as `receipt verify`. Panics if it fails.
    #[track_caller]
    pub fn offline(&mut self, line: &str) -> String {
        self.try_offline(line).result().unwrap_or_else(|said| panic!("`waybill {line}` has failed: {said}"))
    }

    /// The same for a command that may fail.
    pub fn try_offline(&mut self, line: &str) -> Finished {
        let command = command::spawn(self.clients, line, Echo::Output);
        self.wait_for(command)
    }

    /// Runs a user's command against a node's Kafka port, and kills it in the step in which `is_due` first holds.
    #[track_caller]
    pub fn interrupt(&mut self, name: &str, line: &str, is_due: impl Fn(&Sim) -> bool) {
        let own_name = format!("user-{}", self.now().as_millis()).leak();
        let machine = add_machine(&mut self.world, own_name);
        self.run_until(machine, &format!("{line} --bootstrap-server {name}:{}", kafka::PORT), is_due);
        self.note("the command is killed");
        machine.crash(|| self.world.bounce(machine.name));
    }

    /// Starts a command, which must still be running when `is_due` first holds.
    #[track_caller]
    pub(super) fn run_until(&mut self, machine: &Machine, line: &str, is_due: impl Fn(&Sim) -> bool) {
        let command = command::spawn(machine, line, Echo::Output);
        let deadline = self.now() + LIMIT;
        while !is_due(self) {
            assert!(!command.is_finished() && self.now() < deadline, "`waybill {line}` could not be interrupted");
            self.step();
        }
    }

    /// Exports the receipt of an offset of partition 0 to `r.receipt`, until `waybill receipt verify` says this of it.
    #[track_caller]
    pub fn receipt_says(&mut self, name: &str, topic: &str, offset: i64, text: &str) -> String {
        let export = format!("receipt export --topic {topic} --partition 0 --offset {offset} -o r.receipt");
        self.eventually(&format!("{name}'s receipt of {topic} says {text:?}"), |sim| {
            sim.try_waybill(name, &export).result()?;
            containing(sim.offline("receipt verify r.receipt --genesis genesis.json"), text)
        })
    }

    /// Waits until a node's receipt of an offset of partition 0 has a line such as `received globex`, and returns the
    /// receipt.
    #[track_caller]
    pub fn has_signed(&mut self, name: &str, topic: &str, offset: i64, line: &str) -> String {
        self.shows(name, &format!("/v1/receipts/{topic}/0/{offset}"), &format!("\n{line}\n"))
    }

    /// `waybill payload erase`, for an offset of partition 0.
    #[track_caller]
    pub fn erase(&mut self, name: &str, topic: &str, offset: i64) -> String {
        self.waybill(name, &format!("payload erase --topic {topic} --partition 0 --offsets {offset} --reason asked"))
    }

    /// The status and the body of a page of a node's HTTP port. `None` if the node does not answer.
    pub fn try_get(&mut self, name: &str, path: &str) -> Option<(u16, String)> {
        let machine = self.machine(name);
        self.run(http::get(machine, path.to_owned()))
    }

    /// The body alone, whatever its status. It is empty if the node does not answer.
    pub fn get(&mut self, name: &str, path: &str) -> String {
        self.try_get(name, path).map(|(_, body)| body).unwrap_or_default()
    }

    /// Waits until a page has this text, and returns the page.
    #[track_caller]
    pub fn shows(&mut self, name: &str, path: &str, text: &str) -> String {
        self.eventually(&format!("{path} at {name} shows {text:?}"), |sim| containing(sim.get(name, path), text))
    }

    /// The sum of a node's counters or gauges whose names and labels begin with this.
    pub fn metric(&mut self, name: &str, prefix: &str) -> f64 {
        let page = self.get(name, "/metrics");
        let values = page.lines().filter(|line| line.starts_with(prefix)).filter_map(|line| line.rsplit_once(' '));
        values.map(|(_, value)| value.parse::<f64>().expect("a sample's value")).sum()
    }

    /// Waits until that sum is above zero.
    #[track_caller]
    pub fn counts(&mut self, name: &str, prefix: &str) {
        self.eventually(&format!("{name} counts {prefix}"), |sim| match sim.metric(name, prefix) {
            0.0 => Err("it is zero".into()),
            _ => Ok(()),
        });
    }

    /// A node's alerts, the oldest first.
    pub fn alerts(&mut self, name: &str) -> Vec<Value> {
        let page = self.get(name, "/v1/alerts?format=json");
        page.lines().map(|line| serde_json::from_str(line).expect("an alert on each line")).collect()
    }

    /// Waits for an alert of this kind.
    #[track_caller]
    pub fn alert(&mut self, name: &str, kind: &str) -> Value {
        self.eventually(&format!("{name} raises {kind}"), |sim| {
            let alerts = sim.alerts(name);
            alerts.iter().find(|alert| alert["kind"] == kind).cloned().ok_or_else(|| format!("{alerts:?}"))
        })
    }

    /// Waits until there is an alert of this kind, and all of them are over.
    #[track_caller]
    pub fn alert_ends(&mut self, name: &str, kind: &str) {
        self.eventually(&format!("{kind} is over at {name}"), |sim| {
            let alerts = Vec::from_iter(sim.alerts(name).into_iter().filter(|alert| alert["kind"] == kind));
            let is_over = !alerts.is_empty() && alerts.iter().all(|alert| alert["over"].is_string());
            is_over.then_some(()).ok_or_else(|| format!("{alerts:?}"))
        });
    }

    /// Asserts that an alert of this kind is not over, after far longer than it takes to mark one.
    #[track_caller]
    pub fn alert_lasts(&mut self, name: &str, kind: &str) {
        self.sleep(std::time::Duration::from_secs(15));
        let alerts = self.alerts(name);
        assert!(alerts.iter().any(|alert| alert["kind"] == kind && alert["over"].is_null()), "{kind}: {alerts:?}");
    }

    /// Waits for the oldest event of a type about a topic, and returns its `data`.
    #[track_caller]
    pub fn event(&mut self, name: &str, topic: &str, kind: &str) -> Value {
        let machine = self.machine(name);
        let event = self.run(http::first_event(machine, format!("/events?from=start&topic={topic}&type={kind}")));
        let event = event.unwrap_or_else(|| panic!("{name} has no event {kind} about {topic}"));
        serde_json::from_str::<Value>(&event).expect("an event")["data"].take()
    }

    /// All that the nodes on a machine have logged.
    pub fn log(&self, name: &str) -> String {
        trace::log_of(name)
    }

    /// Waits until a machine's log has this text.
    #[track_caller]
    pub fn logs(&mut self, name: &str, text: &str) {
        self.eventually(&format!("{name} logs {text:?}"), |sim| {
            containing(sim.log(name), text).map_err(|_| String::new())
        });
    }

    pub(super) fn add_host(&mut self, name: &'static str, joining: Joining) {
        let is_core = joining == Joining::IntoCore;
        let has_address = joining != Joining::BehindFirewall;
        let machine = add_machine(&mut self.world, name);
        *machine.decrypted.lock() = self.records_traffic.then(Vec::new);
        self.hosts.push(Host {
            machine,
            node: None,
            is_core,
            is_connector: false,
            has_address,
            has_power: true,
            is_cut_off: false,
            full_since: None,
            runs_command: false,
        });
    }

    fn listening(&mut self, name: &str) -> String {
        let address = if self.host(name).has_address { format!("--address {name}:{PEER_PORT}") } else { String::new() };
        format!("{address} --kafka-port {} --http-port {}", kafka::PORT, http::PORT)
    }

    fn invite_and_join(&mut self, inviter: &str, name: &'static str, options: &str) {
        let code = self.waybill(inviter, &format!("invite {} {options}", organisation_of(name)));
        self.join_with(name, &code, inviter);
        self.begin(name);
    }

    /// Begins `waybill join` on a machine.
    pub(super) fn spawn_join(&mut self, name: &str, code: &str) -> JoinHandle<Finished> {
        self.switch_on(name);
        let line = format!("join {} {} --dir {name}", code.trim(), self.listening(name));
        command::spawn(self.machine(name), &line, Echo::Output)
    }

    /// `waybill join`, with the approvals of the rest of the core. The node is not started.
    pub(super) fn join_with(&mut self, name: &str, code: &str, inviter: &str) {
        let organisation = organisation_of(name);
        let joining = self.spawn_join(name, code);
        let is_other =
            |host: &&Host| ![organisation, organisation_of(inviter)].contains(&organisation_of(host.machine.name));
        let approvers = self.hosts.iter().filter(|host| host.is_core && host.node.is_some()).filter(is_other);
        let mut approvers: Vec<_> = approvers.map(|host| host.machine.name).collect();
        self.eventually(&format!("{name} has joined"), |sim| {
            sim.sleep(Duration::from_secs(1));
            if joining.is_finished() {
                return Ok(());
            }
            approvers.retain(|approver| !sim.try_waybill(approver, &format!("approve {organisation}")).is_success);
            Err(format!("{approvers:?} have not approved"))
        });
        self.wait_for(joining).result().unwrap_or_else(|said| panic!("{name} cannot join: {said}"));
        self.end_process(name);
    }

    /// The first start of a node.
    fn begin(&mut self, name: &str) {
        let root = Path::new(name).join("root");
        if root.exists() {
            fs::rename(root, format!("{name}.root")).expect("a new organisation's root");
        }
        self.start(&[name]);
    }
}

fn containing(whole: String, text: &str) -> Result<String, String> {
    if whole.contains(text) { Ok(whole) } else { Err(whole) }
}
