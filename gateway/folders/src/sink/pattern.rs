//! Runs a sink whose topic is a pattern such as `*.invoices`.
//!
//! Each partner gets an ordinary sink of its own, with its own folder, state and order. So a partner cannot write into
//! another's folder, and its stuck file holds up only its own.

use super::run_sessions;
use crate::session::Status;
use crate::settings::SinkSettings;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;
use waybill_broker::broker::Broker;
use waybill_ledger::findings::Check;
use waybill_node::kept_files;
use waybill_tasks::Tasks;
use waybill_types::OrgId;
use waybill_types::access::PartnerOperation;

/// The most threads that all sinks of a pattern have in their folders, so that a hanging mount cannot block more.
const THREADS_MAX: usize = 64;

/// A pattern's sinks. It outlives a restart of the task that starts them.
pub(crate) struct Pattern {
    broker: Arc<Broker>,
    settings: SinkSettings,
    tasks: Tasks,
    /// When the pattern was configured, in milliseconds since 1970.
    configured_ms: u64,
    threads: Arc<Semaphore>,
    started: Mutex<BTreeSet<OrgId>>,
}

/// What one partner's sink has from its pattern.
#[derive(Clone)]
pub(super) struct OfPattern {
    /// The partner, which must own the sink's topic.
    pub partner: OrgId,
    /// The pattern's folder, unless it is a bucket.
    pub parent: Option<PathBuf>,
    pub threads: Arc<Semaphore>,
}

impl Pattern {
    /// The sinks will run in `tasks`, and end with them.
    pub fn new(broker: Arc<Broker>, settings: SinkSettings, tasks: Tasks) -> Arc<Self> {
        let configured_ms = broker.ledgers.now_ms();
        let threads = Arc::new(Semaphore::new(THREADS_MAX));
        Arc::new(Pattern { broker, settings, tasks, configured_ms, threads, started: Mutex::default() })
    }

    /// Starts a sink for each partner as soon as we may read its topic. Never returns.
    pub async fn run(self: Arc<Self>) {
        let status = Status::new(self.broker.clone(), Check::SinkPaused, &self.settings.topic, &self.settings.medium);
        status.resume();
        let node = &self.broker.ledgers.consensus;
        let starting = async {
            self.broker.health.serves_reads().await;
            let mut changes = node.system_changed();
            // A partner that has stopped sharing keeps its sink, whose report says which of its files are written.
            kept_files::await_reports(node).await;
            let reports = node.organisation().sinks();
            let has_report = |org: &OrgId| {
                self.settings.for_partner(org).is_some_and(|it| reports.contains_key(&(node.id(), it.id())))
            };
            let roster = node.roster();
            roster.organisations_ever().filter(|org| has_report(org)).for_each(|org| self.start(org));
            loop {
                changes.mark_unchanged();
                self.start_readable();
                if changes.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
        };
        status.watching(&self.settings.medium, starting).await
    }

    /// Starts the sinks of the partners that share the topic with us, and that we accept. A sink would accept any other
    /// partner by using its topic's name.
    fn start_readable(&self) {
        let ledgers = &self.broker.ledgers;
        let system = ledgers.system();
        let topics = system.topics_named(self.settings.pattern().unwrap_or_default());
        let readable = topics.filter(|topic| topic.allows(&ledgers.org, PartnerOperation::Read, ledgers.now_ms()));
        readable.filter(|topic| topic.owner != ledgers.org).for_each(|topic| self.start(&topic.owner));
    }

    fn start(&self, partner: &OrgId) {
        if !self.started.lock().insert(partner.clone()) {
            return;
        }
        let Some(settings) = self.settings.for_partner(partner) else { return };
        let parent = self.settings.medium.path().map(Into::into);
        let of_pattern = OfPattern { partner: partner.clone(), parent, threads: self.threads.clone() };
        let configured_ms = self.configured_ms;
        self.tasks.restarting(
            "sink",
            (self.broker.clone(), settings, of_pattern),
            move |(broker, settings, of_pattern)| async move {
                let status = Status::new(broker, Check::SinkPaused, &settings.topic, &settings.medium);
                run_sessions(&status, &settings, configured_ms, Some(of_pattern)).await
            },
        );
    }
}
