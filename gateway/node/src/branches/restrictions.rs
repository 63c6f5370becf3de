//! Keeps the erasures, revocations and holds of a branch in force: each organisation submits its own again.
//!
//! A successor learns of those of its predecessor from the followers that have them. It takes only blocks that its lost replicas have
//! certified after the point of the takeover, and each only once, so nobody can bring back an old revocation.

use std::time::Duration;

use tokio::time::Instant;
use waybill_consensus::node::{Node, Stretch};
use waybill_consensus::peers::Service;
use waybill_ledger::global::Anchor;
use waybill_ledger::partition::decode_body;
use waybill_protocol::error::Refusal;
use waybill_types::{Body, Codec, Digest, LedgerEntry, LedgerId, NodeId};

use super::branch::restriction;
use super::{Branch, Failure};
use crate::backup::takeovers_since;
use crate::ledgers::{Ledgers, is_executed};
use crate::registry;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Gives the successor the blocks that restrict anything.
pub(super) async fn tell(node: &Node, successor: NodeId, branch: &Branch) -> Result<(), Failure> {
    let certified = branch.reader.latest_certificate().map_or(0, |newest| newest.checkpoint.height);
    let mut told = 0;
    for height in &branch.restricting {
        if (told + 1..=certified).contains(height)
            && let (last, Stretch::Blocks(range)) = Stretch::blocks(&branch.reader, height - 1, certified)?
        {
            node.call(successor, Service::Branch, range.to_bytes(), TIMEOUT).await?;
            told = last;
        }
    }
    Ok(())
}

/// Our organisation's restrictions in blocks that a takeover has left out, by the hash of their block. `None` for any other blocks.
pub(super) fn ours_in(
    node: &Node,
    Anchor { ledger, blocks, certificate }: &Anchor,
) -> Option<Vec<(Digest, Vec<LedgerEntry>)>> {
    let (replica, checkpoint, roster) = (node.replica(*ledger)?, &certificate.checkpoint, node.roster());
    let takeovers = takeovers_since(&replica.reader, 0).ok()?;
    let last = takeovers.into_iter().find(|takeover| takeover.epoch - 1 == checkpoint.epoch)?.last;
    let lost = replica.reader.terms().of(checkpoint.epoch)?.membership.clone();
    // A partner that has ordered the blocks could have put any old envelope of ours into them.
    let is_ours = lost.members.iter().any(|member| member.org == *node.org());
    if !is_ours || checkpoint.cluster != replica.cluster || certificate.verify(&lost).is_err() {
        return None;
    }
    let (mut found, mut head) = (Vec::new(), checkpoint.head);
    for block in blocks.iter().rev() {
        if block.header.hash() != head
            || block.header.body != Body::digest(&block.body)
            || block.header.height <= last.height
        {
            return None;
        }
        let envelopes = decode_body(&block.body).ok()?.envelopes.into_iter();
        let ours = envelopes.filter(|envelope| roster.owner(envelope.header.origin) == Some(node.org()));
        let entries: Vec<_> = ours
            .flat_map(|envelope| envelope.entries)
            .filter_map(|entry| restriction(entry, last.next_offset))
            .collect();
        found.extend((!entries.is_empty()).then_some((head, entries)));
        head = block.header.previous;
    }
    found.reverse();
    Some(found)
}

/// False if it must be tried again. The ledger may well reject it, if it has it already.
pub(super) async fn submit(ledgers: &Ledgers, ledger: LedgerId, entry: LedgerEntry) -> bool {
    let node = &ledgers.consensus;
    let Some(replica) = node.replica(ledger) else { return ledgers.system().is_deleted(ledger.topic) };
    if node.roster().has_lost(&replica.reader.membership()) {
        return false;
    }
    let LedgerEntry::System(change) = entry else {
        return is_executed(&replica, "an erasure from a branch", entry).await;
    };
    if !registry::reaches_system(ledgers) {
        return false;
    }
    let ordered = registry::order(ledgers, change, Instant::now() + TIMEOUT).await;
    !ordered.is_err_and(|failure| matches!(failure.refusal, Refusal::QuorumUnavailable | Refusal::RequestTimedOut))
}
