//! Puts the receipts that our connector owes on their ledgers, even if the batches or our grant are gone.
//!
//! | our part in the topic | a receipt |
//! |---|---|
//! | we follow its ledger | is submitted by our replica |
//! | our grant is revoked, or we have declined the topic | goes to a replica in a [call](Node::submit_late_receipt) |
//! | the topic is deleted, or its owner or we have left the network | is given up, with an alert |

use crate::ledgers::submit_when_ready;
use std::error::Error;
use waybill_consensus::node::{LateReceipt, Node, has_receipt, received_offsets};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_types::{LedgerEntry, LedgerId, Outcome};

const REFUSED: &str = "the ledger has refused it";

type Failure = Box<dyn Error + Send + Sync>;

/// See [`NodeLedgers::submit_receipts`](waybill_connector::NodeLedgers::submit_receipts).
pub(crate) async fn submit(node: &Node, ledger: LedgerId, entries: Vec<LedgerEntry>) -> bool {
    attempt(node, ledger, entries).await.unwrap_or_else(|error| {
        tracing::error!(parent: &node.span_of(ledger), %ledger, %error, "the ledger cannot be read, so our receipts wait");
        false
    })
}

async fn attempt(node: &Node, ledger: LedgerId, entries: Vec<LedgerEntry>) -> Result<bool, Failure> {
    let mut owed = Vec::new();
    for entry in entries {
        if !has_receipt(node.global(), ledger, node.org(), &entry)? {
            owed.push(entry);
        }
    }
    if owed.is_empty() {
        return Ok(true);
    }
    if let Some(replica) = node.replica(ledger).filter(|replica| can_submit(node, replica)) {
        return through_replica(node, &replica, owed).await;
    }
    let system = node.global().system();
    let reason = if system.is_deleted(ledger.topic) { Some("the topic is deleted") } else { abandoned(node, ledger) };
    if let Some(reason) = reason {
        give_up(node, ledger, &owed, reason);
        return Ok(true);
    }
    // We are still a party, so try again later: our replica has yet to start, or has halted until the next start.
    if !node.global().is_closed_to(ledger, node.org()) {
        return Ok(false);
    }
    // Keep our replica, so that it gets the block with our signature, unless the topic's blocks are only for its
    // parties.
    node.keep_replica(ledger);
    for entry in owed {
        match node.submit_late_receipt(ledger, entry.clone()).await {
            LateReceipt::Recorded => {}
            LateReceipt::Refused => give_up(node, ledger, &[entry], REFUSED),
            LateReceipt::Pending => return Ok(false),
        }
    }
    Ok(true)
}

fn can_submit(node: &Node, replica: &ReplicaHandle) -> bool {
    node.follows(replica) && abandoned(node, replica.ledger).is_none()
}

/// Why nobody will sequence our entries on a ledger again, although its topic is not deleted.
fn abandoned(node: &Node, ledger: LedgerId) -> Option<&'static str> {
    let system = node.global().system();
    if system.is_left_behind(ledger.topic) {
        return Some("this organisation has been removed from the network");
    }
    let roster = system.roster();
    let has_no_owner = roster.nodes_of(&system.topic(ledger.topic)?.owner).is_empty();
    let is_abandoned = has_no_owner && node.global().membership_of(ledger).is_some_and(|it| roster.has_lost(&it));
    is_abandoned.then_some("the topic's owner has left the network")
}

/// Submits receipts through our replica, and waits for their outcomes for as long as it follows the ledger.
///
/// No retry is needed here, because the replica resends its envelopes while the other replicas are down.
async fn through_replica(node: &Node, replica: &ReplicaHandle, entries: Vec<LedgerEntry>) -> Result<bool, Failure> {
    let reader = &replica.reader;
    let was_taken_over = reader.takeovers().next().transpose()?.is_some();
    let mut owed = Vec::new();
    for entry in entries {
        if received_offsets(&entry).is_some_and(|(_, last)| last >= reader.log_end_offset()) {
            // A crash has cost our replica some blocks, which it is fetching again.
            return Ok(false);
        }
        // A takeover may have left the batches out. Their sender would then regard our signature as false.
        let is_left_out = match &entry {
            LedgerEntry::Receive(receive) if was_taken_over => reader.signs_for_content(receive)? == Some(false),
            _ => false,
        };
        owed.extend((!is_left_out).then_some(entry));
    }
    let ordering = async {
        let mut outcomes = Vec::new();
        for entry in &owed {
            outcomes.push(submit_when_ready(replica, || entry.clone()).await.ok()?);
        }
        for (entry, outcome) in owed.iter().zip(outcomes) {
            if outcome.await.ok()?.outcome != Outcome::Recorded {
                give_up(node, replica.ledger, std::slice::from_ref(entry), REFUSED);
            }
        }
        Some(())
    };
    let mut system = node.system_changed();
    let mut progress = replica.upkeep.progress();
    let losing_access = async {
        while can_submit(node, replica) {
            tokio::select! {
                Ok(()) = system.changed() => {}
                changed = progress.changed() => if changed.is_err() { return },
            }
        }
    };
    Ok(tokio::select! {
        biased;
        ordered = ordering => ordered.is_some(),
        () = losing_access => false,
    })
}

fn give_up(node: &Node, ledger: LedgerId, entries: &[LedgerEntry], reason: &str) {
    let signed = entries.iter().filter_map(received_offsets);
    let span = signed.reduce(|all, next| (all.0.min(next.0), all.1.max(next.1)));
    let Some((first, last)) = span else { return };
    tracing::warn!(parent: &node.span_of(ledger), %ledger, first, last, reason, "a receipt cannot be put on its ledger");
    let mut finding = Finding::failed(Check::ReceiptLost, Subject::Topic).on(ledger);
    if let Some(known) = node.global().topic_by_id(ledger.topic) {
        finding = finding.with("owner", &known.topic.owner);
    }
    node.findings().raise(finding.with("offsets", format!("{first}-{last}")).with("reason", reason));
}
