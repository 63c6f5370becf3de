//! Tells the connector of new batches, which it then pulls or copies.

use super::{Deleted, claims};
use crate::holds;
use std::ops::Range;
use std::sync::Arc;
use waybill_connector::Connector;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::contract::authorise_sender;
use waybill_ledger::partition::{Entry, Reader};
use waybill_tasks::Tasks;
use waybill_types::{LedgerId, Offset};

/// How far back a restarted node looks for batches that it has not acknowledged.
const UNACKNOWLEDGED_ENTRIES_MAX: usize = 10_000;
const ENTRIES_PER_LOOKUP: usize = 256;

/// Announces new batches to the connector and monitors deliveries, on every partition of this node.
pub async fn follow(node: Node, connector: Arc<Connector>, tasks: Tasks) {
    let (mut events, mut followed) = (node.topic_events(), std::collections::HashSet::new());
    loop {
        for replica in events.next().await.replicas(&node) {
            if replica.ledger != LedgerId::SYSTEM && followed.insert(replica.cluster) {
                let state = (node.clone(), connector.clone(), replica);
                tasks.restarting_job("claims", state.clone(), |(node, ours, replica)| {
                    claims::follow(node, ours, replica)
                });
                tasks.restarting_job("announcing", state, |(node, ours, replica)| announce(node, ours, replica));
            }
        }
    }
}

async fn announce(node: Node, connector: Arc<Connector>, replica: ReplicaHandle) {
    let (mut progress, mut siblings) = (replica.progress(), node.siblings());
    let (reader, org) = (&replica.reader, node.org());
    // Each of our nodes keeps a copy of our own batches, including held ones. One node pulls partners' batches, up to
    // the high watermark.
    let mut next_own = first_unacknowledged(&node, &replica);
    let mut next_foreign = None;
    let mut system = node.system_changed();
    if !holds::pulls_ahead(&node, &replica) {
        Box::pin(acknowledge_stored(&node, &connector, &replica, next_own)).await;
    }
    loop {
        if progress.borrow_and_update().halted {
            return;
        }
        siblings.mark_unchanged();
        system.mark_unchanged();
        let pulls_ahead = holds::pulls_ahead(&node, &replica);
        let pulls = pulls_ahead && node.looks_after(replica.ledger);
        // The node that pulled before us may have stopped before it had everything.
        let first = pulls.then(|| next_foreign.unwrap_or_else(|| first_unacknowledged(&node, &replica)));
        let foreign = first.map(|first| first..if reader.awaits_contract() { first } else { reader.high_watermark() });
        let own = next_own..reader.log_end_offset();
        (next_own, next_foreign) = (own.end, foreign.as_ref().map(|foreign| foreign.end));
        let announce = |entry: Arc<Entry>| {
            if let Some(Ok(grant)) = reader.config().map(|config| authorise_sender(&config, org, &entry)) {
                connector.announce(&grant);
            }
        };
        kept(reader, own).filter(|entry| entry.sender == *org).for_each(announce);
        let may_pull =
            |entry: &Arc<Entry>| entry.sender != *org && reader.may_fetch(org, entry, node.clock().now_ms()).is_ok();
        kept(reader, foreign.unwrap_or_default()).filter(may_pull).for_each(announce);
        tokio::select! {
            changed = progress.changed() => if changed.is_err() { return },
            Ok(()) = siblings.changed() => {}
            Ok(()) = system.changed(), if !pulls_ahead => {}
        }
    }
}

/// Has the connector sign for what it stored just before a crash, without pulling anything. Where consumers decide what is pulled, that
/// is among the newest batches, from `recent` on, or directly behind our highest receipt.
async fn acknowledge_stored(node: &Node, connector: &Connector, replica: &ReplicaHandle, recent: Offset) {
    let (reader, org) = (&replica.reader, node.org());
    let Some(config) = reader.config() else { return };
    let behind = node.global().last_received(replica.ledger, org).ok().flatten().map_or(0, |last| last + 1);
    for (offsets, is_run) in [(behind..recent, true), (recent..reader.high_watermark(), false)] {
        for entry in kept(reader, offsets).take(UNACKNOWLEDGED_ENTRIES_MAX) {
            let Some(grant) = authorise_sender(&config, org, &entry).ok().filter(|_| entry.sender != *org) else {
                continue;
            };
            if connector.has(&entry.sender, entry.send.commitment).await == Ok(true) {
                connector.announce(&grant);
            } else if is_run {
                break;
            }
        }
    }
}

/// The entries with these offsets that are neither deleted nor erased, as far as they can be read.
fn kept(reader: &Reader, mut offsets: Range<Offset>) -> impl Iterator<Item = Arc<Entry>> {
    let lookup = move || {
        let deleted = (!offsets.is_empty()).then(|| Deleted::of(reader))?;
        let mut entries = reader.entries(offsets.start.max(deleted.before), ENTRIES_PER_LOOKUP).ok()?;
        offsets.start = entries.last()?.last_offset() + 1;
        entries.retain(|entry| entry.base_offset < offsets.end && !deleted.has(entry.base_offset, entry.last_offset()));
        Some(entries)
    };
    std::iter::from_fn(lookup).flatten()
}

/// The offset after this organisation's last receipt, searching back from the newest batch. Later batches may have been
/// stored just before a crash, so they are announced again and then acknowledged.
pub(crate) fn first_unacknowledged(node: &Node, replica: &ReplicaHandle) -> Offset {
    let reader = &replica.reader;
    let mut offset = reader.high_watermark();
    for _ in 0..UNACKNOWLEDGED_ENTRIES_MAX {
        let Some(before) = (offset > reader.log_start_offset()).then_some(offset - 1) else { break };
        let Ok(Some(entry)) = reader.entry_at(before) else { break };
        // Our own batches need no receipt, and looking for one is expensive.
        let is_acknowledged = || reader.receives(before).is_ok_and(|orgs| orgs.contains_key(node.org()));
        if entry.sender != *node.org() && is_acknowledged() {
            break;
        }
        offset = entry.base_offset;
    }
    offset
}
