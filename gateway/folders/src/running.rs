//! Keeps the sources and sinks running that the configuration has.

use crate::originals::{Origin, Sources};
use crate::settings::{Settings, SinkSettings};
use crate::{sink, source};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use waybill_broker::broker::Broker;
use waybill_node::kept_files;
use waybill_tasks::{Tasks, tick};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A node's sources and sinks.
#[derive(Clone)]
pub struct Folders(watch::Sender<Settings>);

impl Folders {
    /// Starts them. Sources need a connector in this process.
    pub fn start(broker: &Arc<Broker>, settings: &Settings, tasks: &Tasks) -> Self {
        let folders = Folders(watch::Sender::new(settings.clone()));
        let running = Running {
            broker: broker.clone(),
            tasks: tasks.clone(),
            originals: Arc::default(),
            sources: Vec::new(),
            sinks: Vec::new(),
        };
        tasks.essential("folders", running.follow(folders.clone()));
        folders
    }

    /// Stops those that have changed or gone, and starts the new ones. The others go on undisturbed.
    pub fn reload(&self, settings: Settings) {
        self.0.send_replace(settings);
    }
}

struct Running {
    broker: Arc<Broker>,
    tasks: Tasks,
    originals: Arc<Sources>,
    sources: Vec<(Arc<Origin>, Tasks)>,
    sinks: Vec<(SinkSettings, Tasks)>,
}

impl Running {
    async fn follow(mut self, folders: Folders) {
        let mut changes = folders.0.subscribe();
        loop {
            let settings = changes.borrow_and_update().clone();
            self.apply_sources(&settings).await;
            self.apply_sinks(&settings).await;
            tokio::select! {
                _ = changes.changed() => {}
                () = self.report_removed_sinks() => {
                    let _ = changes.changed().await;
                }
            }
        }
    }

    async fn apply_sources(&mut self, settings: &Settings) {
        let Some(connector) = &self.broker.connector else { return };
        let origins = self.originals.replace(&settings.sources);
        connector.use_originals(self.originals.clone());
        for (_, tasks) in self.sources.extract_if(.., |(origin, _)| !settings.sources.contains(&origin.settings)) {
            tasks.shutdown().await;
        }
        for origin in origins {
            let tasks = self.tasks.group();
            let state = (self.broker.clone(), origin.clone(), tasks.clone());
            tasks.restarting("source", state, |(broker, origin, tasks)| source::drive(broker, origin, tasks));
            self.sources.push((origin, tasks));
        }
    }

    async fn apply_sinks(&mut self, settings: &Settings) {
        for (_, tasks) in self.sinks.extract_if(.., |(sink, _)| !settings.sinks.contains(sink)) {
            tasks.shutdown().await;
        }
        for sink in &settings.sinks {
            if !self.sinks.iter().any(|(running, _)| running == sink) {
                let tasks = self.tasks.group();
                tasks.restarting("sink", (self.broker.clone(), sink.clone()), |(broker, sink)| {
                    sink::drive(broker, sink)
                });
                self.sinks.push((sink.clone(), tasks));
            }
        }
    }

    /// Our nodes would otherwise keep files for them.
    async fn report_removed_sinks(&self) {
        let node = &self.broker.ledgers.consensus;
        kept_files::await_reports(node).await;
        for &(at, id) in node.organisation().sinks().keys() {
            let is_removed = at == node.id() && !self.sinks.iter().any(|(sink, _)| sink.id() == id);
            while is_removed && !kept_files::report(node, id, None).await {
                tick(RETRY_PAUSE).await;
            }
        }
    }
}
