//! Deals with partners' batches that our organisation has lost: their senders may still supply them.
//!
//! An operator can give up lost batches. Unlike giving up our own batches, that erases nothing: the organisation's
//! ledger only notes their offsets.

use crate::choices;
use crate::ledgers::Ledgers;
use std::ops::RangeInclusive;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::Erasure;
use waybill_protocol::error::Refusal;
use waybill_types::access::PartnerOperation;
use waybill_types::{LedgerId, Offset, OrgId, TopicId};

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

/// Records for all our nodes that these lost batches are given up. Ranges before the log start are forgotten.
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
        Some(list_ranges(&all))
    };
    choices::change(ledgers, ledger.topic, &setting(ledger), add_lost).await
}

/// Forgets what was given up from an offset on, where the ledger has gone on with other batches.
pub(crate) async fn forget_given_up_from(ledgers: &Ledgers, ledger: LedgerId, end: Offset) -> Result<(), Refusal> {
    if given_up(&ledgers.consensus, ledger).iter().all(|range| *range.end() < end) {
        return Ok(());
    }
    let cut = |listed: Option<&str>| {
        let earlier = parse_ranges(listed).into_iter().filter(|range| *range.start() < end);
        Some(list_ranges(&Vec::from_iter(earlier.map(|range| *range.start()..=(end - 1).min(*range.end())))))
    };
    choices::change(ledgers, ledger.topic, &setting(ledger), cut).await
}

fn list_ranges(ranges: &[RangeInclusive<Offset>]) -> String {
    Vec::from_iter(ranges.iter().map(|range| format!("{}-{}", range.start(), range.end()))).join(",")
}

fn setting(ledger: LedgerId) -> String {
    format!("given.up.{}", ledger.partition)
}
