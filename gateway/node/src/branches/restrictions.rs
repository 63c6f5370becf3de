//! Keeps the erasures, revocations and holds of a branch in force: each organisation submits its own again.
//!
//! A successor learns of its predecessor's restrictions from the followers that still have them. It takes only blocks
//! that its lost replicas have certified and that its own history lacks, and each block only once, so nobody can replay
//! an old revocation.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use waybill_consensus::node::{Node, Stretch};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::global::Anchor;
use waybill_ledger::partition::decode_body;
use waybill_ledger::state_machine::SystemState;
use waybill_links::Service;
use waybill_protocol::error::Refusal;
use waybill_storage::hint::Hint;
use waybill_types::entry::SystemChange;
use waybill_types::{Body, Digest, Header, Height, LedgerEntry, LedgerId, Membership, NodeId, codec_struct};

use super::branch::restriction;
use super::{Branch, Failure};
use crate::backup::takeovers_since;
use crate::ledgers::{Ledgers, is_executed};
use crate::policy::sparing::keeping_more;
use crate::registry;

const TIMEOUT: Duration = Duration::from_secs(10);

/// What a follower shows to a successor.
pub(super) struct ShownBranch {
    /// The branch's first blocks. They prove up to which offset both histories have the same records.
    pub start: Anchor,
    restricting: Anchor,
}
codec_struct!(ShownBranch { start, restricting });

/// The certified blocks of a branch in which others have restricted anything.
pub(super) fn to_show(branch: &Branch) -> Result<Vec<ShownBranch>, Failure> {
    let from = |height: Height| -> Result<Option<Anchor>, Failure> {
        let Some(certificate) = branch.reader.certificate_covering(height)? else { return Ok(None) };
        let (_, stretch) = Stretch::blocks(&branch.reader, height - 1, certificate.checkpoint.height)?;
        Ok(if let Stretch::Blocks(range) = stretch { Some(*range) } else { None })
    };
    let mut shown = Vec::<ShownBranch>::new();
    for height in &branch.restricting {
        if shown.last().is_none_or(|last| last.restricting.certificate.checkpoint.height < *height)
            && let (Some(start), Some(restricting)) = (from(branch.shared + 1)?, from(*height)?)
        {
            shown.push(ShownBranch { start, restricting });
        }
    }
    Ok(shown)
}

/// Shows a branch's blocks to the successor. Returns false if the call must be tried again.
pub(super) async fn tell(node: &Node, successor: NodeId, shown: Bytes) -> bool {
    node.call(successor, Service::Branch, shown, TIMEOUT).await.is_ok()
}

/// Returns our organisation's restrictions in the shown blocks, with the hash of each block. The result is empty unless
/// a takeover has left those blocks out.
pub(super) fn ours_in(node: &Node, shown: &ShownBranch) -> Result<Vec<(Digest, Vec<LedgerEntry>)>, Failure> {
    let Some(shared) = last_shared(node, shown)? else { return Ok(Vec::new()) };
    let roster = node.roster();
    let mut found = Vec::new();
    for block in &shown.restricting.blocks {
        let Ok(body) = decode_body(&block.body) else { return Ok(Vec::new()) };
        let envelopes = body.envelopes.into_iter();
        let ours = envelopes.filter(|envelope| roster.owner(envelope.header.origin) == Some(node.org()));
        let entries: Vec<_> = ours
            .flat_map(|envelope| envelope.entries)
            .filter_map(|entry| restriction(entry, shared.next_offset))
            .collect();
        found.extend((!entries.is_empty()).then(|| (block.header.hash(), entries)));
    }
    Ok(found)
}

/// Returns our last block before the shown ones, or `None` unless they belong to a branch that our own lost replicas
/// have certified.
fn last_shared(node: &Node, ShownBranch { start, restricting }: &ShownBranch) -> Result<Option<Header>, Failure> {
    let epoch = start.certificate.checkpoint.epoch;
    let Some((replica, first)) = node.replica(start.ledger).zip(start.blocks.first()) else { return Ok(None) };
    let Some(lost) = replica.reader.terms().of(epoch).map(|term| term.membership.clone()) else { return Ok(None) };
    let Some(shared) = replica.reader.header(first.header.height.saturating_sub(1))? else { return Ok(None) };
    let is_branch = first.header.previous == shared.hash()
        && takeovers_since(&replica.reader, 0)?.iter().any(|takeover| takeover.epoch > epoch)
        // If only partners had sequenced the blocks, they could have put any old envelope of ours into them.
        && lost.members.iter().any(|member| member.org == *node.org())
        && is_left_out(&replica, &lost, start)?
        && is_left_out(&replica, &lost, restricting)?;
    Ok(is_branch.then_some(shared))
}

/// Whether the lost replicas have certified these blocks, and our ledger has none of them.
fn is_left_out(replica: &ReplicaHandle, lost: &Membership, range: &Anchor) -> Result<bool, Failure> {
    let reader = &replica.reader;
    let checkpoint = &range.certificate.checkpoint;
    // The lost replicas may have begun further epochs in the branch.
    let signers = Membership { epoch: checkpoint.epoch, ..lost.clone() };
    if checkpoint.cluster != replica.cluster || range.certificate.verify(&signers).is_err() {
        return Ok(false);
    }
    let mut head = checkpoint.head;
    for block in range.blocks.iter().rev() {
        let header = &block.header;
        let is_unknown = header.height > reader.executed_height()
            || reader.header(header.height)?.is_some_and(|ours| ours != *header);
        if header.hash() != head || header.body != Body::digest(&block.body) || !is_unknown {
            return Ok(false);
        }
        head = header.previous;
    }
    Ok(true)
}

/// Returns what we take back of a restriction that a partner has shown. Of a change of settings, that is the part which
/// keeps more records than the topic will once the `queued` entries are submitted.
pub(super) fn to_take_back(
    system: &SystemState,
    queued: &[(LedgerId, LedgerEntry)],
    shown: LedgerEntry,
) -> Option<LedgerEntry> {
    let LedgerEntry::System(SystemChange::AlterSettings(lost)) = &shown else { return Some(shown) };
    let mut settings = system.topic(lost.topic)?.policy.settings.clone();
    for (_, entry) in queued {
        if let LedgerEntry::System(SystemChange::AlterSettings(change)) = entry
            && change.topic == lost.topic
        {
            settings = change.applied_to(&settings);
        }
    }
    keeping_more(lost, &settings).map(|change| LedgerEntry::System(SystemChange::AlterSettings(change)))
}

/// Submits an entry from a branch again. Returns false if that must be retried.
///
/// A rejection counts as done, because the ledger may well have the entry already.
pub(super) async fn submit(ledgers: &Ledgers, ledger: LedgerId, entry: LedgerEntry) -> bool {
    let node = &ledgers.consensus;
    let LedgerEntry::System(change) = entry else {
        let Some(replica) = node.replica(ledger) else { return ledgers.system().is_deleted(ledger.topic) };
        if node.roster().has_lost(&replica.reader.membership()) {
            return false;
        }
        return match is_recorded(node, ledger, &entry).or_log("an erasure from a branch is submitted later") {
            Some(true) => true,
            Some(false) => is_executed(&replica, "an erasure from a branch", entry).await,
            None => false,
        };
    };
    if node.roster().has_lost(&node.system_replicas()) || !registry::reaches_system(ledgers) {
        return false;
    }
    let ordered = registry::order(ledgers, change, Instant::now() + TIMEOUT).await;
    !ordered.is_err_and(|failure| matches!(failure.refusal, Refusal::QuorumUnavailable | Refusal::RequestTimedOut))
}

/// Whether the ledger has already recorded this erasure. The state machine forgets an erasure when the log start passes
/// it, and would then accept it a second time.
fn is_recorded(node: &Node, ledger: LedgerId, entry: &LedgerEntry) -> Result<bool, Failure> {
    let LedgerEntry::Erase(erase) = entry else { return Ok(false) };
    let ours = (erase.records_only.then(|| node.org()), erase.first, erase.last);
    let known = node.global().erasures(ledger, erase.first..=erase.last)?;
    Ok(known.iter().any(|it| (it.sender.as_ref(), it.first, it.last) == ours))
}
