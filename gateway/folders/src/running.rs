//! Starts and stops the sources, the sinks and the receipt archive, to match the configuration.

use crate::originals::{Origin, Sources};
use crate::session::is_about;
use crate::settings::{ReceiptArchiveSettings, Settings, SinkSettings};
use crate::sink::Pattern;
use crate::{receipts, sink, source};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use waybill_broker::broker::Broker;
use waybill_ledger::findings::{Check, Finding};
use waybill_ledger::full_name::FullName;
use waybill_node::{kept_files, unarchived};
use waybill_tasks::{Tasks, tick};

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The checks whose conditions a change of the configuration can end.
const ENDED_BY_SETTINGS: [Check; 9] = [
    Check::ReloadRefused,
    Check::SinkPaused,
    Check::ReceiptArchivePaused,
    Check::TimeStampDelayed,
    Check::SourcePaused,
    Check::SourceSkipped,
    Check::SourceDeclined,
    Check::SourceUnread,
    Check::FileOpen,
];

/// A node's sources and sinks.
#[derive(Clone)]
pub struct Folders {
    settings: watch::Sender<Settings>,
    /// Whether the configuration had a mistake when it was last read.
    is_reload_refused: Arc<AtomicBool>,
}

impl Folders {
    /// Starts the configured sources, sinks and receipt archive. Sources need a connector in this process.
    pub fn start(broker: &Arc<Broker>, settings: &Settings, tasks: &Tasks) -> Self {
        let folders = Folders { settings: watch::Sender::new(settings.clone()), is_reload_refused: Arc::default() };
        let running = FolderTasks {
            broker: broker.clone(),
            tasks: tasks.clone(),
            originals: Arc::default(),
            sources: Vec::new(),
            sinks: Vec::new(),
            receipt_archive: None,
        };
        tasks.essential("folders", running.run(folders.clone()));
        folders
    }

    /// Applies new settings. Stops whatever has changed or been removed, and starts what is new. Everything else keeps
    /// running.
    pub fn reload(&self, settings: Settings) {
        self.is_reload_refused.store(false, Ordering::Relaxed);
        self.settings.send_replace(settings);
    }

    /// Notes that the configuration has a mistake, so that the alert about it lasts until the next reload or start.
    pub fn note_refused_reload(&self) {
        self.is_reload_refused.store(true, Ordering::Relaxed);
    }

    /// Whether the configuration has ended an alert's condition: it is correct again, or no longer has the source, the
    /// sink or the archive that the alert is about.
    fn has_ended(&self, finding: &Finding) -> bool {
        let Settings { sources, sinks, receipt_archive } = &*self.settings.borrow();
        let is = |check: Check| finding.kind == check.kind();
        if is(Check::ReloadRefused) {
            !self.is_reload_refused.load(Ordering::Relaxed)
        } else if is(Check::SinkPaused) {
            let partner = finding.value_of("topic name").and_then(FullName::parse).map(|topic| topic.owner);
            let of_patterns = Vec::from_iter(sinks.iter().filter_map(|sink| sink.for_partner(partner.as_ref()?)));
            !sinks.iter().chain(&of_patterns).any(|sink| is_about(finding, &sink.topic, &sink.medium.to_string()))
        } else if is(Check::ReceiptArchivePaused) || is(Check::TimeStampDelayed) {
            let archive = receipt_archive.as_ref().filter(|it| is_about(finding, "", &it.medium.to_string()));
            archive.is_none_or(|archive| is(Check::TimeStampDelayed) && archive.time_stamps.is_none())
        } else {
            !sources.iter().any(|source| is_about(finding, &source.topic, &source.medium.to_string()))
        }
    }
}

struct FolderTasks {
    broker: Arc<Broker>,
    tasks: Tasks,
    originals: Arc<Sources>,
    sources: Vec<(Arc<Origin>, Tasks)>,
    sinks: Vec<(SinkSettings, Tasks)>,
    receipt_archive: Option<(ReceiptArchiveSettings, Tasks)>,
}

impl FolderTasks {
    async fn run(mut self, folders: Folders) {
        let mut changes = folders.settings.subscribe();
        let findings = self.broker.ledgers.consensus.findings();
        let _watch = findings.watch(&ENDED_BY_SETTINGS, move |finding| folders.has_ended(finding));
        loop {
            let settings = changes.borrow_and_update().clone();
            self.apply_sources(&settings).await;
            self.apply_sinks(&settings).await;
            self.apply_receipt_archive(settings.receipt_archive).await;
            tokio::select! {
                _ = changes.changed() => {}
                () = self.report_removed() => {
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
            tasks.restarting("source", state, |(broker, origin, tasks)| source::run(broker, origin, tasks));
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
                let broker = self.broker.clone();
                match sink.pattern() {
                    Some(_) => {
                        tasks.restarting("sink", Pattern::new(broker, sink.clone(), tasks.clone()), Pattern::run)
                    }
                    None => tasks.restarting("sink", (broker, sink.clone()), |(broker, sink)| sink::run(broker, sink)),
                };
                self.sinks.push((sink.clone(), tasks));
            }
        }
    }

    async fn apply_receipt_archive(&mut self, settings: Option<ReceiptArchiveSettings>) {
        if let Some((_, tasks)) = self.receipt_archive.take_if(|(running, _)| Some(&*running) != settings.as_ref()) {
            tasks.shutdown().await;
        }
        if let Some(settings) = settings.filter(|_| self.receipt_archive.is_none()) {
            let tasks = self.tasks.group();
            let state = (self.broker.clone(), settings.clone());
            tasks.restarting("receipt-archive", state, |(broker, settings)| receipts::run(broker, settings));
            self.receipt_archive = Some((settings, tasks));
        }
    }

    /// Returns the ids of the configured sinks, including those that a pattern has for any past or present partner.
    async fn sink_ids(&self) -> BTreeSet<u64> {
        let mut ids = BTreeSet::new();
        for (sink, _) in &self.sinks {
            ids.insert(sink.id());
            if sink.pattern().is_some() {
                // Until then, the node may not know all partners.
                self.broker.health.serves_reads().await;
                let roster = self.broker.ledgers.consensus.roster();
                ids.extend(roster.organisations_ever().filter_map(|org| sink.for_partner(org)).map(|it| it.id()));
            }
        }
        ids
    }

    /// Reports the sinks and archives that this node no longer has. Our nodes would otherwise keep payloads for them.
    async fn report_removed(&self) {
        let node = &self.broker.ledgers.consensus;
        kept_files::await_reports(node).await;
        let reported = node.organisation().sinks();
        let configured = self.sink_ids().await;
        for &(at, id) in reported.keys() {
            let is_removed = at == node.id() && !configured.contains(&id);
            while is_removed && !kept_files::report(node, id, None).await {
                tick(RETRY_PAUSE).await;
            }
        }
        let running = self.receipt_archive.as_ref().map(|(settings, _)| (node.id(), settings.id()));
        // If the archive has moved, wait until the new one is reported before withdrawing the old one, so that no
        // payload is released in between.
        while running.is_some_and(|id| !node.organisation().receipt_archives().contains_key(&id)) {
            tick(RETRY_PAUSE).await;
        }
        for &id in node.organisation().receipt_archives().keys() {
            while id.0 == node.id() && Some(id) != running && !unarchived::report(node, id, None).await {
                tick(RETRY_PAUSE).await;
            }
        }
    }
}
