//! Flushes deferred evidence when it must not wait any longer.
//!
//! That is before somebody reads the evidence, and before a party loses the means to put it on the ledger. Each
//! occasion goes through [the barrier](Node::await_evidence) with its own ledgers and time limit. Evidence that is
//! still missing afterwards is reported to the reader, or to the log if there is no reader.

mod warnings;

pub use warnings::{descriptions, warnings};

use std::time::Duration;
use tokio::time::Instant;
use waybill_consensus::node::{Awaited, Lack, Node, Outstanding};
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_types::access::AlterAccess;
use waybill_types::entry::SystemChange;
use waybill_types::{Height, LedgerId, OrgId, TopicId};

/// How long a reader of evidence waits. A countersignature that another node asks for takes up to a second.
const READER_WAITS: Duration = Duration::from_secs(4);
/// How long a slow partner can delay a revocation, a deletion or this node's stop.
const CHANGE_WAITS: Duration = Duration::from_secs(1);

/// Which evidence somebody is about to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The evidence of all ledgers that this node keeps.
    All,
    /// The evidence of one topic.
    Topic(TopicId),
    /// What we and this partner have signed on the ledgers that concern it.
    Partner(OrgId),
}

/// Waits until this node's global ledger shows what has happened so far.
pub async fn before_reading(node: &Node, scope: &Scope, awaited: Awaited) -> Outstanding {
    let system = node.global().system();
    let ledgers = match scope {
        Scope::All => all(node),
        Scope::Topic(id) => system.topic(*id).into_iter().flat_map(|topic| topic.ledgers()).collect(),
        Scope::Partner(partner) => concerning(node, partner),
    };
    let mut outstanding = node.await_evidence(ledgers, awaited, Instant::now() + READER_WAITS).await;
    if let Scope::Partner(partner) = scope {
        outstanding.retain(|lack, _| lack.party().is_none_or(|party| party == partner || party == node.org()));
    }
    outstanding
}

/// Waits until the global ledger has our own evidence and the certified blocks of these ledgers.
///
/// The wait goes on for as long as the global ledger keeps taking blocks, because after a restore it has to take all of
/// them.
pub async fn before_copying(node: &Node, ledgers: Vec<LedgerId>) -> Outstanding {
    let stored_blocks = |ledgers: &[LedgerId]| ledgers.iter().map(|it| node.global().whole_height(*it)).sum::<Height>();
    let certified: Vec<_> =
        ledgers.iter().filter_map(|it| Some((*it, node.replica(*it)?.progress().borrow().stable))).collect();
    loop {
        // Only the blocks that were certified at first count, or a busy ledger could keep this going.
        let lagging = certified.iter().filter(|(ledger, height)| node.global().whole_height(*ledger) < *height);
        let lagging: Vec<_> = lagging.map(|(ledger, _)| *ledger).collect();
        let stored_before = stored_blocks(&lagging);
        let outstanding =
            node.await_evidence(ledgers.clone(), Awaited::OwnEvidence, Instant::now() + READER_WAITS).await;
        if !outstanding.lacks.contains_key(&Lack::Behind) || stored_blocks(&lagging) == stored_before {
            return outstanding;
        }
    }
}

/// Puts this node's own evidence on the ledgers.
pub async fn before_stop(node: &Node) {
    let outstanding = node.await_evidence(all(node), Awaited::OwnEvidence, Instant::now() + CHANGE_WAITS).await;
    log(node, &outstanding, "the node stops");
}

/// Asks all parties to flush their evidence on ledgers that some of them are about to leave, and waits briefly until it
/// is countersigned.
pub(crate) async fn before_leaving(node: &Node, ledgers: Vec<LedgerId>) {
    let outstanding = node.await_evidence(ledgers, Awaited::Countersignature, Instant::now() + CHANGE_WAITS).await;
    log(node, &outstanding, "a change of access goes ahead");
}

/// Logs what is missing, for work that goes on regardless and has no reader to tell.
pub(crate) fn log(node: &Node, outstanding: &Outstanding, consequence: &str) {
    for what in descriptions(node, outstanding) {
        tracing::info!("{consequence} although {what}");
    }
}

/// Calls `before_leaving` for the ledgers to which some party loses access through a change of ours.
pub(crate) async fn before_change(node: &Node, change: &SystemChange) {
    let ledgers = match change {
        SystemChange::ChangeNetwork(_) => all(node),
        _ => left_by(&node.global().system(), node.org(), change).iter().flat_map(|topic| topic.ledgers()).collect(),
    };
    before_leaving(node, ledgers).await;
}

fn left_by<'a>(system: &'a SystemState, org: &'a OrgId, change: &'a SystemChange) -> Vec<&'a std::sync::Arc<Topic>> {
    match change.unnumbered() {
        SystemChange::DeleteTopic(id) => Vec::from_iter(system.topic(*id)),
        SystemChange::EndPartnerHold(end) if end.revoked => Vec::from_iter(system.topic(end.topic)),
        SystemChange::AlterAccess(AlterAccess { removed, added }) => {
            // An added grant may replace one that lasts longer.
            let ending = removed.iter().chain(added.iter().filter(|grant| !grant.allow || grant.until_ms.is_some()));
            ending.flat_map(|grant| system.topics_matching(org, &grant.topics)).collect()
        }
        SystemChange::Respond(respond) if !respond.response.accepts() => match &respond.topic {
            Some(name) => Vec::from_iter(system.topic_of(&respond.owner, name)),
            None => system.topics_owned_by(&respond.owner).collect(),
        },
        _ => Vec::new(),
    }
}

fn all(node: &Node) -> Vec<LedgerId> {
    node.replicas().iter().map(|replica| replica.ledger).collect()
}

/// The ledgers on which a partner may send or read, or could earlier.
fn concerning(node: &Node, partner: &OrgId) -> Vec<LedgerId> {
    let system = node.global().system();
    let mut replicas = node.replicas();
    replicas.retain(|replica| {
        let involved = replica.reader.involved();
        system.topic(replica.ledger.topic).is_some_and(|topic| topic.parties().any(|party| party == partner))
            || involved.senders.contains(partner)
            || involved.former_readers.contains_key(partner)
    });
    replicas.iter().map(|replica| replica.ledger).collect()
}
