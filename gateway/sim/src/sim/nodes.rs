//! Lets a scenario start and stop nodes.

use super::{Sim, TASK_LIMIT, organisation_of};
use crate::kafka;
use crate::system::Machine;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use waybill_checker::lapses::Cause;
use waybill_gateway::node::{Node, NodeError, Stop};
use waybill_setup::config::{ConnectorConfig, NodeConfig, with_settings};

/// The time that `waybill node` takes to stop, at most.
const SHUTDOWN_MAX: Duration = Duration::from_secs(8);
/// How long a command that has made its node restart usually runs on.
const COMMAND_ENDS_WITHIN: Duration = Duration::from_secs(1);
const NOT_STARTED: &str = "the node does not start";
const CONNECTOR_CONFIG: &str = "connector.toml";

/// A node that has been started.
pub(super) struct Process {
    /// A message is SIGHUP, and dropping it is SIGTERM.
    signals: Option<mpsc::UnboundedSender<()>>,
    task: JoinHandle<()>,
    /// Set when it ends to start again.
    restarts: Arc<AtomicBool>,
}

impl Sim {
    /// Adds a setting to `node.toml`, from the next start on: of a machine, of an organisation's machines, or with `*`
    /// of all.
    pub fn configure(&mut self, whose: &str, name: &str, value: &str) {
        self.settings.push((whose.into(), name.into(), value.into()));
    }

    /// Starts nodes, and waits until they are ready.
    #[track_caller]
    pub fn start(&mut self, machines: &[&str]) {
        machines.iter().for_each(|name| self.spawn(name));
        machines.iter().for_each(|name| self.wait_until_ready(name));
    }

    /// Starts a node unless it runs, and does not wait. If it cannot start, its log says why.
    #[track_caller]
    pub fn spawn(&mut self, name: &str) {
        if self.is_running(name) {
            return;
        }
        self.note(format_args!("{name} starts"));
        self.switch_on(name);
        let config = self.write_config(name);
        let machine = self.machine(name);
        let (signals, received) = mpsc::unbounded_channel();
        let restarts = Arc::new(AtomicBool::new(false));
        let asks_for_restart = restarts.clone();
        let task = machine.spawn(async move {
            match run_node(machine, config, received).await {
                Ok(stop) => asks_for_restart.store(stop == Some(Stop::Restart), Ordering::Relaxed),
                Err(error) => tracing::error!(%error, "{NOT_STARTED}"),
            }
        });
        self.host(name).node = Some(Process { signals: Some(signals), task, restarts });
    }

    /// Starts a node that must end by itself, and give this reason. Returns the line of its log that does.
    #[track_caller]
    pub fn fails_to_start(&mut self, name: &str, reason: &str) -> String {
        let before = self.log(name).len();
        self.spawn(name);
        self.eventually(
            &format!("{name} ends"),
            |sim| if sim.is_running(name) { Err("it runs".into()) } else { Ok(()) },
        );
        let log = self.log(name).split_off(before);
        let line = log.lines().find(|line| line.contains(NOT_STARTED) && line.contains(reason));
        line.unwrap_or_else(|| panic!("not {reason:?}: {log}")).to_owned()
    }

    /// Waits until `/readyz` answers 200.
    #[track_caller]
    pub fn wait_until_ready(&mut self, name: &str) {
        self.eventually(&format!("{name} is ready"), |sim| {
            assert!(sim.is_running(name), "{name} does not run");
            match sim.try_get(name, "/readyz") {
                Some((200, _)) => Ok(()),
                answer => Err(format!("{answer:?}")),
            }
        });
    }

    /// False once a node has been stopped, has failed to start, or has aborted.
    pub fn is_running(&mut self, name: &str) -> bool {
        self.host(name).node.is_some()
    }

    /// SIGHUP, which has a node read its keys and certificates again.
    #[track_caller]
    pub fn reload(&mut self, name: &str) {
        self.note(format_args!("{name} reloads"));
        let signals = self.host(name).node.as_ref().and_then(|node| node.signals.as_ref());
        signals.and_then(|signals| signals.send(()).ok()).unwrap_or_else(|| panic!("{name} does not run"));
    }

    /// SIGTERM.
    #[track_caller]
    pub fn stop(&mut self, name: &str) {
        self.note(format_args!("{name} stops"));
        self.host(name).node.as_mut().unwrap_or_else(|| panic!("{name} does not run")).signals = None;
        let deadline = self.now() + SHUTDOWN_MAX;
        while self.is_running(name) {
            assert!(self.now() < deadline, "{name} does not stop in time");
            self.step();
        }
    }

    /// Stops every node that runs, one after the other.
    #[track_caller]
    pub fn stop_all(&mut self) {
        for name in self.machines() {
            if self.is_running(name) {
                self.stop(name);
            }
        }
    }

    /// Kills these nodes together, starts them again, and waits until they are ready.
    #[track_caller]
    pub fn kill_and_restart(&mut self, machines: &[&str]) {
        machines.iter().for_each(|name| self.kill(name));
        self.start(machines);
    }

    /// SIGKILL. What the node has written stays, synced or not.
    pub fn kill(&mut self, name: &str) {
        self.note(format_args!("{name} is killed"));
        self.note_lapse(name, Cause::Crash, self.now());
        self.end_process(name);
    }

    /// Drops all tasks of a machine.
    pub(super) fn end_process(&mut self, name: &str) {
        let machine = self.machine(name);
        machine.crash(|| self.world.bounce(name));
        self.host(name).node = None;
    }

    /// Ends the processes of nodes that have stopped by themselves.
    pub(super) fn reap_nodes(&mut self) {
        while let Some(host) = self.hosts.iter().find(|host| {
            host.machine.has_aborted.load(Ordering::Relaxed)
                || host.node.as_ref().is_some_and(|it| it.task.is_finished() && !host.runs_command)
        }) {
            let name = host.machine.name;
            let restarts =
                host.node.as_ref().is_some_and(|it| it.signals.is_some() && it.restarts.load(Ordering::Relaxed));
            if host.machine.has_aborted.load(Ordering::Relaxed) {
                self.note_lapse(name, Cause::Crash, self.now());
            }
            self.note(format_args!("{name} has exited"));
            self.end_process(name);
            if restarts {
                self.spawn(name);
            }
        }
    }

    /// Lets time pass while a command runs on a machine, and starts the node there again if it has ended to do so.
    ///
    /// Ending the node's process would end the command too, so that is left out if the command does not end first.
    pub(super) fn restart_beside<T>(&mut self, name: &str, command: &JoinHandle<T>) {
        let deadline = self.now() + TASK_LIMIT;
        let mut has_run_at = self.now();
        while !command.is_finished() && self.now() < deadline {
            self.step();
            let node = self.host(name).node.as_ref();
            if !node.is_some_and(|node| node.task.is_finished() && node.restarts.load(Ordering::Relaxed)) {
                has_run_at = self.now();
            } else if self.now() > has_run_at + COMMAND_ENDS_WITHIN {
                self.host(name).node = None;
                self.spawn(name);
            }
        }
    }

    /// Opens the Kafka port to the clients' machine, and adds the scenario's settings.
    fn write_config(&mut self, name: &str) -> PathBuf {
        let organisation = organisation_of(name);
        let is_connector = self.host(name).is_connector;
        let mut path = PathBuf::from(name).join("node.toml");
        let mut text = fs::read_to_string(&path).expect("a node's directory");
        let mut wanted = BTreeMap::new();
        if is_connector {
            path.set_file_name(CONNECTOR_CONFIG);
            let is_for_both = |line: &&str| line.starts_with("peer.") || line.starts_with("http.");
            text = text.split_inclusive('\n').filter(is_for_both).collect();
        } else {
            wanted.extend([
                ("listeners".to_owned(), format!("PLAINTEXT://0.0.0.0:{}", kafka::PORT)),
                ("advertised.listeners".to_owned(), format!("PLAINTEXT://{name}:{}", kafka::PORT)),
                ("root.dir".to_owned(), format!("../{organisation}.root")),
            ]);
        }
        let own = self.settings.iter().filter(|(whose, ..)| ["*", name, organisation].contains(&whose.as_str()));
        wanted.extend(own.map(|(_, name, value)| (name.clone(), value.clone())));
        fs::write(&path, with_settings(&text, &wanted, |_| true)).expect("a node's directory");
        path
    }
}

/// What `waybill node` and `waybill connector` do.
async fn run_node(
    machine: &Machine,
    config: PathBuf,
    mut signals: mpsc::UnboundedReceiver<()>,
) -> Result<Option<Stop>, NodeError> {
    let mut node = match config.ends_with(CONNECTOR_CONFIG) {
        true => Node::start_connector(&ConnectorConfig::load(&config)?, machine.metrics()).await?,
        false => Node::start(&NodeConfig::load(&config)?, machine.metrics()).await?,
    };
    let renewal = node.renewal();
    let consensus = node.broker().ledgers.consensus.clone();
    let signalled = async {
        while signals.recv().await.is_some() {
            renewal.start();
        }
    };
    let open = async {
        node.open().await;
        std::future::pending().await
    };
    let stop = tokio::select! {
        () = open => None,
        () = signalled => None,
        stop = consensus.must_stop() => Some(stop),
    };
    node.shutdown().await;
    Ok(stop)
}
