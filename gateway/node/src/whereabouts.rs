//! Finds out which of the organisation's nodes have a batch in their stores.
//!
//! It asks the stores themselves, regardless of what the ledgers say about signatures.

use crate::{own_batches, siblings};
use std::sync::Arc;
use std::time::Duration;
use waybill_connector::store::StoreError;
use waybill_connector::{Connector, Holding};
use waybill_consensus::node::Node;
use waybill_ledger::evidence::SourceError;
use waybill_ledger::partition::BatchEntry;
use waybill_links::Service;
use waybill_types::{Codec, LedgerId, NodeId, Offset};

const SIBLING_TIMEOUT: Duration = Duration::from_secs(10);
/// Background work asks again later, so it does not wait as long for another node.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a batch is stored, with its key if it is sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whereabouts {
    /// This node has it.
    Here,
    /// Another of our nodes has it.
    At(NodeId),
    /// No node of ours is known to have it, but this one did not answer.
    PerhapsAt(NodeId),
    /// None of our nodes has it.
    Nowhere,
}

/// Why this node cannot say what it has.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    /// This node's copy of the ledger cannot be read.
    #[error(transparent)]
    Ledger(#[from] SourceError),
    /// This node's store cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Finds where each of the batches that begin at these offsets is stored. `connector` is the embedded connector, if
/// this process has one.
pub async fn find(
    node: &Node,
    connector: Option<&Connector>,
    ledger: LedgerId,
    offsets: &[Offset],
) -> Result<Vec<Whereabouts>, LookupError> {
    let mut found = vec![Whereabouts::Nowhere; offsets.len()];
    if let Some(connector) = connector {
        let here = found.iter_mut().zip(stored_here(node, connector, ledger, offsets).await?);
        here.filter(|(_, is_here)| *is_here).for_each(|(found, _)| *found = Whereabouts::Here);
    }
    for sibling in siblings::upgraded_connectors(node) {
        let is_open = |found: Whereabouts| matches!(found, Whereabouts::Nowhere | Whereabouts::PerhapsAt(_));
        let open: Vec<_> = (0..offsets.len()).filter(|place| is_open(found[*place])).collect();
        if open.is_empty() {
            break;
        }
        let mut answer = None;
        if node.responds(sibling) {
            answer =
                ask(node, sibling, ledger, open.iter().map(|place| offsets[*place]).collect(), SIBLING_TIMEOUT).await;
        }
        for (asked, place) in open.into_iter().enumerate() {
            match answer.as_ref().map(|answer| answer.get(asked)) {
                Some(Some(true)) => found[place] = Whereabouts::At(sibling),
                Some(_) => {}
                None => found[place] = Whereabouts::PerhapsAt(sibling),
            }
        }
    }
    Ok(found)
}

/// Asks another of our nodes whether it can read each of these batches. The list is empty if that node does not answer.
/// Releases up to 0.2 cannot be asked, and are assumed to have their copies.
pub(crate) async fn held_by(node: &Node, sibling: NodeId, ledger: LedgerId, entries: &[Arc<BatchEntry>]) -> Vec<bool> {
    if entries.is_empty() || siblings::is_outdated(node, sibling) {
        return vec![true; entries.len()];
    }
    let offsets = entries.iter().map(|entry| entry.base_offset).collect();
    ask(node, sibling, ledger, offsets, BACKGROUND_TIMEOUT).await.unwrap_or_default()
}

/// `None` if the node is down, or cannot read its store.
async fn ask(
    node: &Node,
    sibling: NodeId,
    ledger: LedgerId,
    offsets: Vec<Offset>,
    timeout: Duration,
) -> Option<Vec<bool>> {
    let request = (ledger, offsets).to_bytes();
    let answer = node.call(sibling, Service::Holdings, request, timeout).await;
    Vec::from_bytes(&answer.ok()?).ok()
}

/// Whether each of the batches that begin at these offsets can be read at this node. What a consumer has just got
/// counts too.
pub(crate) async fn stored_here(
    node: &Node,
    connector: &Connector,
    ledger: LedgerId,
    offsets: &[Offset],
) -> Result<Vec<bool>, LookupError> {
    connector.await_writes().await;
    let entries = offsets.iter().map(|offset| own_batches::entry_at(node, ledger, *offset));
    let entries = entries.collect::<Result<Vec<_>, _>>()?;
    let known: Vec<Arc<_>> = entries.iter().flatten().cloned().collect();
    let mut holdings = connector.holdings(&known).await?.into_iter();
    let is_stored = |entry: &Option<_>| entry.is_some() && holdings.next().as_ref().is_some_and(Holding::is_readable);
    Ok(entries.iter().map(is_stored).collect())
}
