//! This module copies events from the ledgers to the event log.
//!
//! Only one node of the organisation does this. If two nodes both believe that it is their turn, the log accepts the
//! [`Append`] of only one.

use super::source::{LOOK_BACK_MS, Source};
use super::{Events, RETRY_PAUSE, alerts, wait_for, write};
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeSet, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use waybill_consensus::replica::Progress;
use waybill_ledger::organisation::events::{Append, EventCommand, EventLog};
use waybill_ledger::state_machine::SystemState;
use waybill_node::coordination::CoordinatorState;
use waybill_node::ledgers::Changes;
use waybill_protocol::error::Refusal;
use waybill_tasks::blocking;
use waybill_types::LedgerId;

/// How long events collect after a round, since each round costs every node of the organisation a sync.
const LINGER: Duration = Duration::from_millis(25);
/// The byte limit of one round. Its last event may exceed it.
const ROUND_BYTES_MAX: u64 = 512 << 10;
/// When to recheck ledgers that send no notification: those that could not be read, and those of deleted topics, whose
/// last blocks may reach the global ledger late.
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(15);
/// The last blocks of a deleted topic reach the global ledger within this time.
const DELETED_SETTLE: Duration = Duration::from_secs(60);

/// Collects whenever it is this node's turn. Never returns.
pub(super) async fn run(events: &Arc<Events>, mut coordinator_state: watch::Receiver<CoordinatorState>) {
    let started_ms = wait_for(&events.naming.ledgers, EventLog::started_ms).await;
    loop {
        wait_for_turn(events, &mut coordinator_state, true).await;
        tokio::select! {
            () = wait_for_turn(events, &mut coordinator_state, false) => {}
            outcome = collect(events, started_ms) => {
                tracing::debug!(?outcome, "restarting event collection from the log's cursors");
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Waits until it is this node's turn to collect or, if `wanted` is false, until its turn has ended. The group
/// coordinator collects, because its settings determine clients' topic names. If there is no gateway, the Raft leader
/// collects.
async fn wait_for_turn(events: &Events, coordinator_state: &mut watch::Receiver<CoordinatorState>, wanted: bool) {
    let ledgers = &events.naming.ledgers;
    let mut changes = Changes::of(&events.naming.ledgers);
    loop {
        let coordinates = matches!(*coordinator_state.borrow_and_update(), CoordinatorState::Active(_));
        let leads = ledgers.consensus.organisation_status().current().leads();
        if wanted == (coordinates || leads && ledgers.organisation().coordinator().is_none()) {
            return;
        }
        tokio::select! {
            Ok(()) = coordinator_state.changed() => {}
            () = changes.next() => {}
        }
    }
}

/// Collects until the log rejects a round.
async fn collect(events: &Arc<Events>, started_ms: u64) -> Result<(), Refusal> {
    let ledgers = &events.naming.ledgers;
    let node = &events.naming.ledgers.consensus;
    ledgers.organisation_loaded().await?;
    let mut changes = node.topic_events();
    let mut watched = HashSet::new();
    let mut blocks = FuturesUnordered::new();
    let mut due = Due::default();
    let mut look_again_at = None;
    // Two earlier states of the system ledger. The topics that were deleted before the older one have no more blocks to
    // come.
    let mut settled = None::<Arc<SystemState>>;
    let mut recent = (Instant::now(), ledgers.system());
    loop {
        let mut woken = None;
        tokio::select! {
            biased;
            changed = changes.next() => {
                for replica in changed.replicas(node) {
                    if Source::of(node, replica.ledger).is_some() && watched.insert(replica.ledger) {
                        blocks.push(next_block(replica.ledger, replica.progress()));
                        due.push(replica.ledger);
                    }
                }
                if changed.concerns(LedgerId::SYSTEM) {
                    due.push(LedgerId::SYSTEM);
                    due.later.extend(node.global().deleted_ledgers(settled.as_deref()));
                    if recent.0.elapsed() > DELETED_SETTLE {
                        settled = Some(std::mem::replace(&mut recent, (Instant::now(), ledgers.system())).1);
                    }
                    due.later.clone().into_iter().for_each(|ledger| due.push(ledger));
                    look_again_at = None;
                }
            }
            () = sleep_until(look_again_at.unwrap_or_else(Instant::now)), if look_again_at.is_some() => {
                std::mem::take(&mut due.later).into_iter().for_each(|ledger| due.push(ledger));
                look_again_at = None;
            }
            Some(next) = blocks.next() => woken = Some(next),
            () = wait_for_alerts(events) => {}
            () = std::future::ready(()), if !due.queue.is_empty() => {}
        }
        wait_for_room(events).await?;
        let woken: Vec<_> =
            woken.into_iter().chain(std::iter::from_fn(|| blocks.next().now_or_never().flatten())).collect();
        for (ledger, progress) in woken {
            due.push(ledger);
            match progress {
                Some(progress) => blocks.push(next_block(ledger, progress)),
                None => drop(watched.remove(&ledger)),
            }
        }
        let events = events.clone();
        let reading = blocking(move || (read_round(&events, started_ms, &mut due), due));
        let (append, left) = reading.await;
        due = left;
        if let Some(append) = append
            && !write(ledgers, EventCommand::Append(append)).await?
        {
            return Ok(());
        }
        if !due.later.is_empty() {
            look_again_at.get_or_insert(Instant::now() + LOOK_AGAIN_AFTER);
        }
        if due.queue.is_empty() {
            sleep(LINGER).await;
        }
    }
}

async fn wait_for_alerts(events: &Events) {
    let mut changes = Changes::of(&events.naming.ledgers);
    while !alerts::are_due(&events.naming.ledgers) {
        changes.next().await;
    }
}

/// Waits until a ledger makes progress. Returns the receiver for further waits, or `None` if the replica has stopped.
async fn next_block(
    ledger: LedgerId,
    mut progress: watch::Receiver<Progress>,
) -> (LedgerId, Option<watch::Receiver<Progress>>) {
    (ledger, progress.changed().await.ok().map(|()| progress))
}

/// Waits while slow webhooks keep the log full. Webhooks of nodes that have left the network are dropped.
async fn wait_for_room(events: &Events) -> Result<(), Refusal> {
    let ledgers = &events.naming.ledgers;
    let mut changes = Changes::of(ledgers);
    let mut system_changes = ledgers.consensus.system_changed();
    // The setting may have been raised since the last round.
    while ledgers.organisation().events(|log| log.is_full() && log.size_bytes() > events.settings.retention_bytes) {
        let system = ledgers.system();
        let gone = ledgers.organisation().events(|log| {
            let mut nodes = log.webhooks().values().flat_map(|webhook| &webhook.nodes).copied();
            nodes.find(|node| system.node(*node).is_none() && system.org_of(*node).is_some())
        });
        if let Some(node) = gone {
            tracing::warn!(%node, "events no longer wait for the webhooks of a node that has left");
            write(ledgers, EventCommand::SetWebhooks((node, BTreeSet::new()))).await?;
        }
        tokio::select! {
            () = changes.next() => {}
            Ok(()) = system_changes.changed() => {}
        }
    }
    Ok(())
}

/// Reads ledgers in turn until the budget is spent. `None` if there is nothing to append.
fn read_round(events: &Events, started_ms: u64, due: &mut Due) -> Option<Append> {
    let organisation = events.naming.ledgers.organisation();
    let names = events.naming.names();
    let (revision, has_caught_up) = organisation.events(|log| (log.revision(), log.has_caught_up()));
    let retention_bytes = events.settings.retention_bytes;
    // Keep rounds small, so that readers have several rounds' time before an event is evicted.
    let mut budget_bytes = ROUND_BYTES_MAX.min(retention_bytes / 8);
    let has_alerts = alerts::are_due(&events.naming.ledgers);
    let (of_alerts, last_alert) =
        alerts::read(&events.naming.ledgers, &names, started_ms.saturating_sub(LOOK_BACK_MS), &mut budget_bytes);
    let mut append = Append { revision, events: of_alerts, last_alert, retention_bytes, ..Append::default() };
    while budget_bytes > 0
        && let Some(ledger) = due.pop()
    {
        let Some(source) = Source::of(&events.naming.ledgers.consensus, ledger) else { continue };
        if source.has_untold_blocks() {
            due.later.insert(ledger);
        }
        let cursor = organisation.events(|log| log.cursor(ledger));
        if cursor.map_or(0, |cursor| cursor.height) >= source.height() {
            continue;
        }
        let cursor = cursor.map_or_else(|| source.first_cursor(started_ms), Ok);
        match cursor.and_then(|cursor| source.read(&names, cursor, &mut budget_bytes)) {
            Ok((read, cursor)) => {
                append.events.extend(read);
                append.cursors.insert(ledger, cursor);
                budget_bytes = budget_bytes.saturating_sub(size_of_val(&(ledger, cursor)) as u64);
                if budget_bytes == 0 {
                    due.push(ledger);
                }
            }
            Err(error) => {
                tracing::warn!(%ledger, %error, "a ledger's events cannot be read now");
                due.later.insert(ledger);
            }
        }
    }
    append.is_complete = due.queue.is_empty();
    (has_alerts || !append.cursors.is_empty() || !has_caught_up).then_some(append)
}

/// A FIFO queue, without duplicates, of the ledgers that may have unread blocks.
#[derive(Default)]
struct Due {
    queue: VecDeque<LedgerId>,
    queued: HashSet<LedgerId>,
    /// See [`LOOK_AGAIN_AFTER`].
    later: BTreeSet<LedgerId>,
}

impl Due {
    fn push(&mut self, ledger: LedgerId) {
        if self.queued.insert(ledger) {
            self.queue.push_back(ledger);
        }
    }

    fn pop(&mut self) -> Option<LedgerId> {
        self.queued.take(&self.queue.pop_front()?)
    }
}
