//! This module delivers the event log to webhooks, one event at a time, and retries each event until it is accepted.
//!
//! A webhook's position is stored on the organisation's ledger and advances after each response, so a crash repeats one
//! event and loses none.

use super::{EventId, Events, RETRY_PAUSE, Webhook, open, to_json, wait_for, write};
use futures_util::future::{join, join_all};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;
use waybill_ledger::organisation::events::{EventCommand, EventLog};
use waybill_node::ledgers::{Changes, Ledgers};
use waybill_tasks::Backoff;
use waybill_types::Offset;

const PAUSE_FIRST: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Registers this node's webhooks and delivers events to them. It never returns.
pub(super) async fn run(events: &Events) {
    let ledgers = &events.naming.ledgers;
    let webhooks = &events.settings.webhooks;
    let mut system = ledgers.consensus.system_changed();
    while !ledgers.system().rules().know_events() && system.changed().await.is_ok() {}
    let names = webhooks.iter().map(|webhook| webhook.name.clone()).collect();
    join(register(ledgers, names), join_all(webhooks.iter().map(|webhook| deliver(events, webhook)))).await;
}

/// Keeps the log's list of this node's webhooks the same as the configuration.
async fn register(ledgers: &Ledgers, names: BTreeSet<String>) {
    let differs = |log: &EventLog| {
        let ours = log.webhooks().iter().filter(|(_, webhook)| webhook.nodes.contains(&ledgers.node));
        ours.map(|(name, _)| name).ne(&names).then_some(())
    };
    loop {
        wait_for(ledgers, differs).await;
        write_until_taken(ledgers, EventCommand::SetWebhooks((ledgers.node, names.clone()))).await;
    }
}

async fn deliver(events: &Events, webhook: &Webhook) {
    let ledgers = &events.naming.ledgers;
    let name = &webhook.name;
    // Wait for the registration before opening the log, so that a new log keeps its first events for the webhook.
    wait_for(ledgers, |log| log.webhooks().get(name).map(drop)).await;
    while open(events).await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
    let failures = metrics::counter!("waybill_webhook_failures_total", "webhook" => name.clone());
    let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
    loop {
        let next = next_due(ledgers, name).await;
        let filter = webhook.filter.resolved(&events.naming.names());
        let (found, end) = ledgers.organisation().events(|log| {
            let found = log.read(next).find(|(_, event)| filter.matches(event));
            (found.map(|(offset, event)| (EventId::new(log, offset), event.clone())), log.end())
        });
        if let Some((id, event)) = &found
            && let Err(failed) = webhook.call(&id.to_string(), to_json(*id, event)).await
        {
            let pause = backoff.pause().max(failed.retry_after.min(PAUSE_MAX));
            tracing::warn!(webhook = %name, event = %id, reason = %failed.reason, ?pause, "a webhook has failed, and will be tried again");
            failures.increment(1);
            sleep(pause).await;
            continue;
        }
        backoff.reset();
        let next = found.map_or(end, |(id, _)| id.offset + 1);
        write_until_taken(ledgers, EventCommand::Acknowledge((name.clone(), next))).await;
    }
}

/// Waits until a webhook has a pending event, and this node is the first live one that has it configured.
async fn next_due(ledgers: &Ledgers, name: &str) -> Offset {
    let mut changes = Changes::of(ledgers);
    let mut siblings = ledgers.consensus.siblings();
    loop {
        let there = siblings.borrow_and_update().there.clone();
        let due = ledgers.organisation().events(|log| {
            let webhook = log.webhooks().get(name).filter(|webhook| webhook.next < log.end())?;
            (webhook.nodes.intersection(&there).next() == Some(&ledgers.node)).then_some(webhook.next)
        });
        // A node that is cut off from the majority must not deliver, because another node has taken its place.
        if let Some(next) = due.filter(|_| ledgers.consensus.is_organisation_majority(|voter| there.contains(&voter))) {
            return next;
        }
        tokio::select! {
            () = changes.next() => {}
            Ok(()) = siblings.changed() => {}
        }
    }
}

async fn write_until_taken(ledgers: &Ledgers, command: EventCommand) {
    while write(ledgers, command.clone()).await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
}
