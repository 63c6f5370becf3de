//! This module runs the organisation's detector of unusual behaviour. The model is in `waybill-detector`, and
//! `docs/concepts/detector.md` is the manual.
//!
//! ```text
//! every node:  requests, pulls -> counters --+
//!                                            +--> the detector, on one node -> alerts
//! that node:   its ledgers ------------------+          |
//!                                                       +--> its state, to a file on every node
//! ```
//!
//! # Invariants
//! - **No request waits for the detector.** Requests only add to counters, whose memory is bounded even if nothing
//!   collects them.
//! - **Nothing leaves the organisation.** Links answer the detector's calls only between nodes of one organisation.
//! - **A failure is logged and counted, and the detector restarts** from its stored state.

mod findings;
mod import;
mod ledgers;
mod round;
mod siblings;
mod store;

pub use waybill_detector::{Series, Signal, Subject, Tally};

use parking_lot::Mutex;
use round::{Active, Rounds};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::Store;
use tokio::time::sleep;
use waybill_auth::Principal;
use waybill_connector::Connector;
use waybill_detector::{Counters, SeriesStatus};
use waybill_node::names::Naming;
use waybill_tasks::Tasks;
use waybill_types::TopicId;

/// How often amounts are gathered and judged.
const ROUND_EVERY: Duration = Duration::from_secs(2);
/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// Amounts older than this are dropped, because what has piled up while no detector ran would look like a burst.
const STALE_AFTER: Duration = Duration::from_secs(120);

/// What a node's configuration says about the detector.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Whether the node counts, keeps the state, and detects when it is its turn.
    pub enabled: bool,
    /// See [`waybill_detector::THRESHOLD`].
    pub threshold: f64,
}

impl Default for Settings {
    fn default() -> Self {
        Settings { enabled: true, threshold: waybill_detector::THRESHOLD }
    }
}

/// One node's part in detection.
pub struct Detection {
    naming: Naming,
    settings: Settings,
    counters: Counters,
    taken_at: Mutex<Instant>,
    store: Store,
    /// The detector's state, while this node is the organisation's detector. It is locked only on blocking threads.
    active: Mutex<Option<Active>>,
}

impl Detection {
    /// For the node with this data directory. Reads nothing yet.
    pub fn new(dir: &Path, settings: Settings, naming: Naming) -> Arc<Self> {
        Arc::new(Detection {
            naming,
            settings,
            counters: Counters::default(),
            taken_at: Mutex::new(Instant::now()),
            store: Store::new(dir.join("detector"), settings.threshold),
            active: Mutex::default(),
        })
    }

    /// Adds amounts to a series.
    pub fn add(&self, series: Series, tally: Tally) {
        if self.settings.enabled {
            self.counters.add(series, tally);
        }
    }

    /// Adds an amount to what one of our users has done.
    pub fn count(&self, principal: &Principal, topic: Option<TopicId>, signal: Signal, amount: u64) {
        self.add(Series { subject: Subject::User(principal.shared_name()), topic, signal }, Tally::of(amount));
    }

    /// Counts what partners pull from this node's connector.
    pub fn count_pulls(self: &Arc<Self>, connector: &Connector) {
        let detection = self.clone();
        connector.observe_pulls(move |org, ledger, bytes| {
            let subject = Subject::Partner(org.clone());
            let topic = Some(ledger.topic);
            detection.add(Series { subject, topic, signal: Signal::PulledBytes }, Tally::of(bytes));
        });
    }

    /// Every series, if this node is the organisation's detector. Blocks while a round is judged.
    pub fn statuses(&self) -> Option<Vec<SeriesStatus>> {
        self.active.lock().as_ref().map(|active| active.detector.statuses().collect())
    }

    /// This node's amounts since the last call.
    fn take(&self) -> Vec<(Series, Tally)> {
        let since = std::mem::replace(&mut *self.taken_at.lock(), Instant::now());
        metrics::counter!("waybill_detector_dropped_total").increment(self.counters.take_dropped());
        let counted = self.counters.take();
        if since.elapsed() < STALE_AFTER { counted } else { Default::default() }
    }
}

/// Answers the organisation's detector, and is the detector whenever it is this node's turn, until `tasks` stop.
pub fn start(detection: Arc<Detection>, tasks: &Tasks) {
    if !detection.settings.enabled {
        return;
    }
    metrics::counter!("waybill_detector_failures_total").increment(0);
    siblings::register(&detection.naming.ledgers.consensus, detection.clone());
    let stop = tasks.clone();
    let last = Rounds::new(detection.clone());
    tasks.restarting("detector", detection, |detection| run(Rounds::new(detection)));
    tasks.graceful_job("detector-saving", async move {
        stop.stopping().await;
        if let Err(error) = last.step_down().await {
            failed("the detector failed during shutdown", error);
        }
    });
}

async fn run(mut rounds: Rounds) {
    loop {
        waybill_tasks::tick(ROUND_EVERY).await;
        if let Err(error) = rounds.run().await {
            failed("the detector failed, and is restarting", error);
            sleep(RETRY_PAUSE).await;
        }
    }
}

fn failed(what: &str, error: impl std::fmt::Display) {
    metrics::counter!("waybill_detector_failures_total").increment(1);
    tracing::warn!(%error, "{what}; the exchange is not affected");
}
