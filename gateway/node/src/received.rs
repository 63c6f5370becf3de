//! Which of its partners' batches the organisation's nodes and backups should have: those that it has signed for, until they are
//! deleted or erased. No grant is needed for that.
//!
//! An operator can give lost ones up. Unlike for our own batches, that erases nothing: the organisation's ledger notes their offsets.

use crate::ledgers::Ledgers;
use crate::{choices, holds, kept_files};
use std::ops::RangeInclusive;
use std::sync::Arc;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::global::Covered;

use waybill_ledger::partition::BatchEntry;
use waybill_ledger::receipt::SourceError;
use waybill_ledger::state_machine::Erasure;
use waybill_protocol::error::Refusal;
use waybill_types::access::PartnerOperation;
use waybill_types::{LedgerId, Offset, OrgId, TopicId};

/// How a batch has come to be the organisation's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// It has sent it.
    Sent,
    /// It has signed for it.
    Received,
}

/// Whether we should have a partner's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Want {
    /// It is our own, a marker, deleted, erased or declined.
    No,
    /// We have not signed for it yet.
    Unsigned,
    /// A copy is kept and backed up, but our nodes may have had a reason to drop it.
    IfAny,
    /// Without a copy it is missing.
    Yes,
}

/// What the ledgers say of some batches of one partition, at one moment.
pub struct Wants<'a> {
    node: &'a Node,
    replica: &'a ReplicaHandle,
    receipts: Vec<Covered>,
    given_up: Vec<RangeInclusive<Offset>>,
    /// The erasures and the log start that only the global ledger knows, since our replica no longer follows.
    unseen: Option<(Vec<Erasure>, Offset)>,
    is_dropped: bool,
    pulls_ahead: bool,
}

impl<'a> Wants<'a> {
    /// For these entries, which are in ascending order.
    pub fn of(node: &'a Node, replica: &'a ReplicaHandle, entries: &[Arc<BatchEntry>]) -> Result<Self, SourceError> {
        let global = node.global();
        let ledger = replica.ledger;
        let first = entries.first().map_or(0, |entry| entry.base_offset);
        let offsets = first..=entries.last().map_or(first, |entry| entry.last_offset());
        let mut unseen = None;
        if !node.follows(replica) {
            let mut erasures = global.erasures(ledger, offsets.clone())?;
            erasures.retain(|erasure| erasure.height > replica.reader.executed_height());
            unseen = Some((erasures, global.deleted_before(ledger)));
        }
        Ok(Wants {
            node,
            replica,
            receipts: global.received(ledger, node.org(), offsets)?,
            given_up: given_up(node, ledger),
            unseen,
            is_dropped: node.has_dropped(ledger.topic),
            pulls_ahead: holds::pulls_ahead(node, replica),
        })
    }

    /// For one of those entries.
    pub fn want(&self, entry: &BatchEntry) -> Want {
        let reader = &self.replica.reader;
        let first = entry.base_offset;
        let is_live = reader.is_live(entry);
        let is_gone = |(erasures, log_start): &(Vec<Erasure>, Offset)| {
            entry.last_offset() < *log_start || erasures.iter().any(|erasure| touches(erasure, entry))
        };
        if entry.sender == *self.node.org()
            || self.is_dropped
            || !is_live && kept_files::readable(self.node, reader, entry).is_none()
            || self.unseen.as_ref().is_some_and(is_gone)
        {
            return Want::No;
        }
        let receipt = self.receipts.get(self.receipts.partition_point(|receipt| receipt.last < first));
        if receipt.is_none_or(|receipt| receipt.first > first) {
            return Want::Unsigned;
        }
        // A former reader destroys copies on proofs that it does not store, so it cannot tell erased from lost.
        let may_be_dropped = !is_live
            || entry.withheld.is_some()
            || self.unseen.is_some()
            || !entry.former().is_empty() && !self.pulls_ahead;
        if may_be_dropped || self.given_up.iter().any(|range| range.contains(&first)) { Want::IfAny } else { Want::Yes }
    }
}

/// Whether an erasure concerns any of a batch's records.
pub(crate) fn touches(erasure: &Erasure, entry: &BatchEntry) -> bool {
    erasure.first <= entry.last_offset()
        && erasure.last >= entry.base_offset
        && erasure.sender.as_ref().is_none_or(|sender| *sender == entry.sender)
}

/// Whether a sender is still in the network, and the topic is still shared with us. It may be down, or have us on hold.
pub fn can_come_from(node: &Node, topic: TopicId, sender: &OrgId) -> bool {
    let system = node.global().system();
    let now_ms = node.time().latest_ms();
    !system.roster().nodes_of(sender).is_empty()
        && system.topic(topic).is_some_and(|topic| topic.grants(node.org(), PartnerOperation::Read, now_ms))
}

/// Whether we may ask for a batch again although no consumer has, and its sender is up.
pub(crate) fn may_pull_again(node: &Node, replica: &ReplicaHandle, entry: &BatchEntry) -> bool {
    holds::pulls_ahead(node, replica)
        && node.roster().nodes_of(&entry.sender).iter().any(|other| node.responds(other.id))
        && replica.reader.may_fetch(node.org(), entry, node.clock().now_ms()).is_ok()
}

/// The offsets at which an operator has given up lost batches.
pub fn given_up(node: &Node, ledger: LedgerId) -> Vec<RangeInclusive<Offset>> {
    parse_ranges(node.organisation().reading(ledger.topic, &setting(ledger)).as_deref())
}

fn parse_ranges(listed: Option<&str>) -> Vec<RangeInclusive<Offset>> {
    let parse = |range: &str| {
        let (first, last) = range.split_once('-')?;
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    listed.into_iter().flat_map(|list| list.split(',')).filter_map(parse).collect()
}

/// Adds to those, for all our nodes. Ranges before the log start are forgotten.
pub(crate) async fn give_up(
    ledgers: &Ledgers,
    replica: &ReplicaHandle,
    lost: Vec<RangeInclusive<Offset>>,
) -> Result<(), Refusal> {
    let ledger = replica.ledger;
    let add_lost = |listed: Option<&str>| {
        let mut all = parse_ranges(listed);
        all.retain(|range| *range.end() >= replica.reader.log_start_offset() && !lost.contains(range));
        all.extend(lost.iter().cloned());
        let listed: Vec<_> = all.iter().map(|range| format!("{}-{}", range.start(), range.end())).collect();
        Some(listed.join(","))
    };
    choices::change(ledgers, ledger.topic, &setting(ledger), add_lost).await
}

fn setting(ledger: LedgerId) -> String {
    format!("given.up.{}", ledger.partition)
}
