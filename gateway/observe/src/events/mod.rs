//! This module keeps the event log: a single ordered log of what happens in the topics to which the organisation is a
//! party.
//!
//! ```text
//!                                                              /--> server-sent events (`http::events`)
//! ledgers -> collector -> log on the organisation's ledger ---+---> webhooks
//!                                                              \--> the topic `__waybill_events`
//! ```
//!
//! # Invariants
//! - **No ledger is read and nothing is written until someone asks for events** ([`open`]).
//! - **An event has the same offset and bytes on every node**, because the three outlets read nothing but the log. They
//!   need not know where an event came from, and an event need not be about a topic.
//! - **No loss is silent.** The log waits for webhooks, and ledger cuts wait for the collector ([`cut_limit_ms`]).
//!   Anything that is lost all the same becomes an event of type `gap`, or Kafka's OFFSET_OUT_OF_RANGE. The exception
//!   is [`denials`], which exist only in a node's memory until they are appended.

mod alerts;
mod collector;
mod denials;
mod describe;
mod endpoint;
mod format;
mod source;
pub mod topic;
mod webhooks;

pub use endpoint::{Secrets, Webhook};
pub use format::{EventId, Filter, GAP, to_json};
pub use source::cut_limit_ms;

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use waybill_ledger::organisation::events::{EventCommand, EventLog};
use waybill_ledger::organisation::{Answer, Command};
use waybill_node::contracts::denials::Denials;
use waybill_node::coordination::CoordinatorState;
use waybill_node::ledgers::{Changes, Ledgers};
use waybill_node::names::Naming;
use waybill_protocol::error::{Failure, Refusal};

/// How long the first readers wait for the events from before the log's start.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before a retry when the organisation's ledger does not respond.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A node's event settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether the node collects and serves them when asked.
    pub enabled: bool,
    /// The size of the log, which each node holds in memory.
    pub retention_bytes: u64,
    /// The webhooks that this node can call.
    pub webhooks: Vec<Webhook>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings { enabled: true, retention_bytes: 32 << 20, webhooks: Vec::new() }
    }
}

/// One node's part in the organisation's events.
pub struct Events {
    /// What the events call topics.
    pub naming: Naming,
    /// The node's settings.
    pub settings: Settings,
}

/// Collects events and calls webhooks, whenever it is this node's turn.
pub async fn run(events: Arc<Events>, denials: &Denials, coordinator_state: watch::Receiver<CoordinatorState>) {
    tokio::select! {
        () = collector::run(&events, coordinator_state), if events.settings.enabled => {}
        () = denials::run(&events, denials), if events.settings.enabled => {}
        () = webhooks::run(&events) => {}
    }
}

/// Starts the log if necessary, and waits until this node has every event that another node may have served.
pub async fn open(events: &Events) -> Result<(), Failure> {
    let ledgers = &events.naming.ledgers;
    if !events.settings.enabled {
        return Err(Failure::new(Refusal::TopicDenied, "this node's configuration has events.enable = false"));
    }
    if !ledgers.system().rules().know_events() {
        return Err(Failure::new(Refusal::GatewayBehind, "events need rules 0.2: see `waybill network rules`"));
    }
    let unavailable = |_| Failure::new(Refusal::GatewayBehind, "too few of the organisation's nodes answer: try again");
    ledgers.organisation_loaded().await.map_err(unavailable)?;
    if ledgers.organisation().events(EventLog::started_ms).is_none() {
        write(ledgers, EventCommand::Start(ledgers.now_ms())).await.map_err(unavailable)?;
    }
    let caught_up = wait_for(ledgers, |log| (log.has_caught_up() || log.is_full()).then_some(()));
    // On a time-out, the remaining events follow while the reader reads.
    let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await;
    Ok(())
}

/// Waits until `found` finds something in the log. It runs under the lock of the organisation's ledger.
pub async fn wait_for<T>(ledgers: &Ledgers, found: impl Fn(&EventLog) -> Option<T>) -> T {
    let mut changes = Changes::of(ledgers);
    loop {
        if let Some(found) = ledgers.organisation().events(&found) {
            return found;
        }
        changes.next().await;
    }
}

/// Sequences a command, and waits until this node has applied it. Returns `false` if the log ignored the command as
/// outdated.
async fn write(ledgers: &Ledgers, command: EventCommand) -> Result<bool, Refusal> {
    let answer = ledgers.write_organisation(Command::Events(command)).await?;
    Ok(answer == Answer::Events(true))
}
