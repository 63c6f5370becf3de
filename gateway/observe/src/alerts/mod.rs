//! This module raises alerts, which tell the organisation's operators about failed checks and unusual behaviour.
//!
//! ```text
//! any layer -> the node's findings -> the organisation's ledger --+--> log and metric, at the node that found it
//!                                     (repeats are folded)        +--> events: stream, webhooks, topic
//!                                                                 \--> `waybill alerts`, the web page
//! ```
//!
//! An alert about a condition is marked as over once that has ended: see `ending`.
//!
//! # Invariants
//! - **Raising an alert never waits**, and a flood of findings costs a node only one command a second.
//! - **Every node of the organisation lists the same alerts**, and no other organisation sees them.

mod ending;
mod view;

pub use view::{AlertView, rounded};
pub use waybill_ledger::findings::{Check, Finding, Subject, UNUSUAL, Unusual};
pub use waybill_ledger::organisation::alerts::{Alert, Expected};

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use waybill_ledger::organisation::alerts::{AlertCommand, Raise};
use waybill_ledger::organisation::{Answer, Command};
use waybill_node::health::Monitor;
use waybill_node::ledgers::{Changes, Ledgers};
use waybill_node::names::Naming;
use waybill_protocol::error::{Failure, Refusal};
use waybill_tasks::{BoxFuture, Tasks};

/// How long findings accumulate after a command, and how long to wait before retrying a failed command.
const PAUSE: Duration = Duration::from_secs(1);
/// The longer pause after a command that had only repeats. Each command costs every node of the organisation a sync.
const REPEATS_PAUSE: Duration = Duration::from_secs(5);
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// The organisation's alerts.
#[derive(Clone)]
pub struct Alerts {
    ledgers: Ledgers,
}

impl Alerts {
    /// The alerts of the organisation that these ledgers belong to.
    pub fn new(ledgers: Ledgers) -> Self {
        Alerts { ledgers }
    }

    /// Starts an alert, or counts a repeat. Never blocks.
    pub fn raise(&self, finding: Finding) {
        self.ledgers.consensus.findings().raise(finding);
    }

    /// Returns all alerts that the ledger still keeps, newest first.
    pub fn list(&self) -> Vec<Alert> {
        self.ledgers.organisation().alerts(|alerts| alerts.iter().rev().cloned().collect())
    }

    /// Marks an alert as expected. The detector learns from that.
    pub async fn mark_expected(&self, id: u64, by: &str) -> Result<(), Failure> {
        let unavailable = |refusal| Failure::new(refusal, "too few of the organisation's nodes answer: try again");
        self.ledgers.organisation_loaded().await.map_err(unavailable)?;
        // If the alert exists, the rules in force must know alerts, so they also know the command below.
        if self.ledgers.organisation().alerts(|alerts| alerts.get(id).is_none()) {
            return Err(Failure::new(Refusal::InvalidRequest, format!("there is no alert {id}: see `waybill alerts`")));
        }
        let expected = Expected { by: by.to_owned(), at_ms: self.ledgers.now_ms() };
        write(&self.ledgers, AlertCommand::Expect((id, expected))).await.map(drop).map_err(unavailable)
    }

    /// Wakes whenever the list may have changed.
    pub fn changes(&self) -> Changes {
        Changes::of(&self.ledgers)
    }
}

/// Starts the tasks that turn this node's findings into alerts, and that mark alerts as over.
pub fn start(naming: Naming, health: Monitor, tasks: &Tasks) {
    // Prometheus sees no increase in a counter that first appears with a 1.
    for kind in Check::ALL.iter().map(|check| check.kind()).chain([UNUSUAL]) {
        counter(kind).increment(0);
    }
    let raised = Arc::new(Notify::new());
    let wake = raised.clone();
    naming.ledgers.consensus.findings().subscribe(move || wake.notify_one());
    let state = (naming.ledgers.clone(), health);
    tasks.restarting("alert-ends", state, |(ledgers, health)| ending::run(ledgers, health));
    tasks.restarting("alerts", (naming, raised), |(naming, raised)| run_findings(naming, raised));
}

/// Raises a finding `count` times, and resolves once that would survive a crash. Use it for something that happens only
/// once, and so would not be found again after a restart. If the organisation's ledger does not answer in time, the
/// finding waits in memory like any other.
pub fn record(naming: &Naming, mut finding: Finding, count: u64) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let ledgers = &naming.ledgers;
        finding.truncate();
        let command = raising(ledgers, vec![(finding.clone(), count)]);
        if ledgers.system().rules().know_alerts()
            && let Ok(Ok(started)) = timeout(RECORD_TIMEOUT, write(ledgers, command)).await
        {
            return announce(naming, &started);
        }
        (0..count).for_each(|_| ledgers.consensus.findings().raise(finding.clone()));
    })
}

async fn run_findings(naming: Naming, raised: Arc<Notify>) {
    let ledgers = &naming.ledgers;
    let mut system_changed = ledgers.consensus.system_changed();
    if system_changed.wait_for(|_| ledgers.system().rules().know_alerts()).await.is_err() {
        return;
    }
    loop {
        let findings = ledgers.consensus.findings().take();
        if findings.is_empty() {
            raised.notified().await;
            continue;
        }
        let command = raising(ledgers, findings);
        let started = loop {
            match write(ledgers, command.clone()).await {
                Ok(started) => break started,
                Err(_) => sleep(PAUSE).await,
            }
        };
        announce(&naming, &started);
        sleep(if started.is_empty() { REPEATS_PAUSE } else { PAUSE }).await;
    }
}

fn raising(ledgers: &Ledgers, findings: Vec<(Finding, u64)>) -> AlertCommand {
    let time_ms = ledgers.consensus.findings().command_time_ms(ledgers.now_ms());
    let raise = Raise { node: ledgers.node, time_ms, findings };
    if ledgers.system().rules().end_alerts() { AlertCommand::Report(raise) } else { AlertCommand::Raise(raise) }
}

fn announce(naming: &Naming, started: &[u64]) {
    let ledgers = &naming.ledgers;
    for alert in started.iter().filter_map(|id| ledgers.organisation().alerts(|alerts| alerts.get(*id).cloned())) {
        counter(&alert.finding.kind).increment(1);
        AlertView::of(&alert, &ledgers.consensus, &naming.names()).log();
    }
}

/// Sequences a command, waits until this node has applied it, and returns the alerts that it started or marked.
async fn write(ledgers: &Ledgers, command: AlertCommand) -> Result<Vec<u64>, Refusal> {
    let Answer::Alerts(ids) = ledgers.write_organisation(Command::Alerts(command)).await? else {
        return Err(Refusal::Internal);
    };
    Ok(ids)
}

fn counter(kind: &str) -> metrics::Counter {
    metrics::counter!("waybill_alerts_total", "kind" => kind.to_owned())
}
