//! Asks what has been erased or deleted on the ledgers that this node once followed, where Raft does not tell it.
//!
//! The answers are kept in memory only: after a start it asks again.

use super::Reconciler;
use super::source::Source;
use crate::participation;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use waybill_consensus::node::{Node, Selection};
use waybill_consensus::peers::Service;
use waybill_ledger::global::{Deletions, DeletionsWanted};
use waybill_ledger::state_machine::Visibility;
use waybill_storage::hint::Hint;
use waybill_tasks::spawn_blocking;
use waybill_types::{Codec, LedgerId, NodeId};

const ASK_EVERY: Duration = Duration::from_secs(5);
/// Each question costs about 300 bytes. With more ledgers, they take turns.
const LEDGERS_PER_ROUND: usize = 8;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Answers from our global ledger. Of a parties-only topic, an organisation hears only of batches that it has sent or got.
pub(super) fn answer_others(node: &Node) {
    let ours = node.clone();
    node.services().register_blocking(Service::Deletions, move |from, request| {
        let (global, mut wanted) = (ours.global(), DeletionsWanted::from_bytes(&request).ok()?);
        let ledger = wanted.ledger;
        global.system().topic(ledger.topic).filter(|topic| !topic.is_at_home())?;
        let has_sent = || ours.replica(ledger).is_some_and(|it| it.reader.involved().senders.contains(&from.org));
        if global.visibility(ledger) == Visibility::Parties && !has_sent() {
            wanted.end = wanted
                .end
                .min(global.last_obtained(ledger, &from.org).or_log("a request for deletions is refused")?? + 1);
        }
        Some(global.prove_deletions(&wanted).or_log("a request for deletions is refused")?.to_bytes())
    });
}

pub(super) async fn follow(all: Arc<Reconciler>) {
    let (node, global, mut asked) = (&all.node, all.node.global(), 0);
    let mut followed = Selection::new(node, participation::follows);
    loop {
        waybill_tasks::tick(ASK_EVERY).await;
        let followed = followed.current();
        let mut former = all.partitions_where(|ledger| !followed.contains_key(ledger));
        former.retain(|partition| {
            let (ledger, source) = (partition.ledger, Source::of(node, partition.ledger));
            source.replica().is_none()
                && !source.is_deleted
                && (node.is_member() || global.visibility(ledger) == Visibility::Parties)
                && global.deletions_wanted(ledger, &partition.heard.lock()).is_some()
                && all.work(partition).may_have_copies().or_log("others are asked for deletions") != Some(false)
        });
        for _ in 0..former.len().min(LEDGERS_PER_ROUND) {
            let (partition, turn) = (former[asked % former.len()].clone(), asked / former.len());
            asked += 1;
            let (ledger, before) = (partition.ledger, partition.heard.lock().clone());
            let (Some(wanted), Some(other)) = (global.deletions_wanted(ledger, &before), informant(node, ledger, turn))
            else {
                continue;
            };
            let Ok(answer) = node.call(other, Service::Deletions, wanted.to_bytes(), ANSWER_TIMEOUT).await else {
                continue;
            };
            let global = global.clone();
            let hear = move || {
                let heard = global.hear(ledger, &Deletions::from_bytes(&answer).ok()?, &before);
                let heard = heard.inspect_err(
                    |error| tracing::info!(%ledger, peer = %other, %error, "an answer about erasures is not proved"),
                );
                heard.ok().filter(|heard| *heard != *before).map(Arc::new)
            };
            if let Ok(Some(heard)) = spawn_blocking("former-ledgers", hear).await {
                *partition.heard.lock() = heard;
                partition.wake.send_replace(());
            }
        }
    }
}

/// Another node each time, so that none can keep an erasure from us.
fn informant(node: &Node, ledger: LedgerId, turn: usize) -> Option<NodeId> {
    let (system, mut nodes): (_, BTreeSet<NodeId>) = (node.global().system(), node.sources(ledger));
    nodes.extend(system.roster().nodes_of(&system.topic(ledger.topic)?.owner).iter().map(|it| it.id));
    nodes.retain(|other| *other != node.id() && node.responds(*other));
    nodes.iter().nth(turn % nodes.len().max(1)).copied()
}
