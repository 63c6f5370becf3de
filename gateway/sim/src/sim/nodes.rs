//! Starting and stopping nodes.

use super::{Sim, organisation_of};
use crate::kafka;
use crate::system::Machine;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use waybill_gateway::config::{NodeConfig, with_settings};
use waybill_gateway::node::{Node, NodeError};

/// The time that `waybill node` takes to stop, at most.
const SHUTDOWN_MAX: Duration = Duration::from_secs(8);

/// A node that has been started.
pub(super) struct Process {
    /// Dropping it is SIGTERM.
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl Sim {
    /// Adds a setting to `node.toml`, from the next start on: of a machine, of an organisation's machines, or with `*` of all.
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
        let (config, machine, (stop, stopped)) = (self.write_config(name), self.machine(name), oneshot::channel());
        let task = machine.spawn(async move {
            if let Err(error) = run_node(machine, config, stopped).await {
                tracing::error!(%error, "the node does not start");
            }
        });
        self.host(name).node = Some(Process { stop: Some(stop), task });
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

    /// SIGTERM.
    #[track_caller]
    pub fn stop(&mut self, name: &str) {
        self.note(format_args!("{name} stops"));
        self.host(name).node.as_mut().unwrap_or_else(|| panic!("{name} does not run")).stop = None;
        let deadline = self.now() + SHUTDOWN_MAX;
        while self.is_running(name) {
            assert!(self.now() < deadline, "{name} does not stop in time");
            self.step();
        }
    }

    /// SIGKILL. What the node has written stays, synced or not.
    pub fn kill(&mut self, name: &str) {
        self.note(format_args!("{name} is killed"));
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
                || host.node.as_ref().is_some_and(|it| it.task.is_finished())
        }) {
            let name = host.machine.name;
            self.note(format_args!("{name} has exited"));
            self.end_process(name);
        }
    }

    /// Opens the Kafka port to the clients' machine, and adds the scenario's settings.
    fn write_config(&self, name: &str) -> PathBuf {
        let organisation = organisation_of(name);
        let mut wanted = BTreeMap::from([
            ("listeners".to_owned(), format!("PLAINTEXT://0.0.0.0:{}", kafka::PORT)),
            ("advertised.listeners".to_owned(), format!("PLAINTEXT://{name}:{}", kafka::PORT)),
            ("root.dir".to_owned(), format!("../{organisation}.root")),
        ]);
        let own = self.settings.iter().filter(|(whose, ..)| ["*", name, organisation].contains(&whose.as_str()));
        wanted.extend(own.map(|(_, name, value)| (name.clone(), value.clone())));
        let path = PathBuf::from(name).join("node.toml");
        let text = fs::read_to_string(&path).expect("a node's directory");
        fs::write(&path, with_settings(&text, &wanted, |_| true)).expect("a node's directory");
        path
    }
}

/// What `waybill node` does, without signals.
async fn run_node(machine: &Machine, config: PathBuf, mut stopped: oneshot::Receiver<()>) -> Result<(), NodeError> {
    let mut node = Node::start(&NodeConfig::load(&config)?, machine.metrics()).await?;
    tokio::select! {
        () = node.open() => drop(stopped.await),
        _ = &mut stopped => {}
    }
    node.shutdown().await;
    Ok(())
}
