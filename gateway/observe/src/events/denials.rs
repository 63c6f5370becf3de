//! This module records events for the batches that a contract's `transform` or `check` has denied. No ledger has those
//! batches, so each node appends the events for its own denials.

use super::describe::Subject;
use super::{Events, RETRY_PAUSE, wait_for, write};
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;
use waybill_ledger::organisation::events::{Append, Event, EventCommand, EventLog};
use waybill_node::contracts::denials::{Denial, Denials};

/// How long denials accumulate after an append. Each append costs every node a sync, and may make the collector repeat
/// a round.
const PAUSE: Duration = Duration::from_secs(5);

/// Appends this node's denials to the event log as they occur. It never returns.
pub(super) async fn run(events: &Events, denials: &Denials) {
    wait_for(&events.naming.ledgers, EventLog::started_ms).await;
    loop {
        let new: Vec<_> = denials.take().await.into_iter().map(|denial| describe(events, denial)).collect();
        append(events, &new).await;
        sleep(PAUSE).await;
    }
}

fn describe(events: &Events, Denial { topic, partition, hook, reason, time_ms, count }: Denial) -> Event {
    let full_name = topic.full_name().to_string();
    let org = events.naming.ledgers.org.as_str();
    let subject = Subject { topic: events.naming.names().last_name_of(&topic), full_name, partition: Some(partition) };
    subject.event(
        "denied",
        time_ms,
        json!({ "organisation": org, "reason": reason, "hook": hook.name(), "count": count }),
    )
}

/// Retries until the log has the events, because the log ignores an append if another append came first.
async fn append(events: &Events, new: &[Event]) {
    let ledgers = &events.naming.ledgers;
    let from = ledgers.organisation().events(EventLog::end);
    let next_attempt = |log: &EventLog| {
        // An attempt whose answer was lost may have succeeded.
        let is_missing = !log.read(from).any(|(_, event)| Some(event) == new.first());
        is_missing.then(|| Append {
            revision: log.revision(),
            events: new.to_vec(),
            last_alert: log.last_alert(),
            retention_bytes: events.settings.retention_bytes,
            ..Append::default()
        })
    };
    while let Some(append) = wait_for(ledgers, |log| (!log.is_full()).then(|| next_attempt(log))).await {
        match write(ledgers, EventCommand::Append(append)).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}
