//! Passes the blocks of a deleted topic between the nodes of one organisation.
//!
//! No replica supplies these blocks any more, so they come from the global ledger.

use super::{ANSWER_TIMEOUT, Answer, Request, cut_off};
use bytes::Bytes;
use waybill_ledger::global::{Anchor, GlobalLedger};
use waybill_ledger::partition::Cut;
use waybill_links::{Peers, Service};
use waybill_storage::hint::Hint;
use waybill_types::{Codec, Height, LedgerId, NodeId};

/// The answer of a node whose copy of the ledger ends before the requested height. It must not be empty, because an
/// empty answer refuses the call. It is no valid [`Answer`] either, so a replica that still asks for blocks ignores it.
const NO_MORE: Bytes = Bytes::from_static(b"end");

/// What another of our nodes has of a deleted topic's ledger, from some height on.
pub(crate) enum Rest {
    /// The next blocks, up to a certificate. Nothing has verified them yet.
    Blocks(Box<Anchor>),
    /// The node has cut off or skipped the next blocks, and may have later ones.
    CutOff,
    /// The node has no further blocks.
    Nothing,
}

/// Answers [`ask`]. A node that cannot read its blocks refuses.
pub(crate) fn serve(request: &Request, global: &GlobalLedger) -> Option<Bytes> {
    let Request { ledger, from, .. } = *request;
    if from > global.whole_height(ledger) {
        return Some(NO_MORE);
    }
    match global.blocks_after(ledger, from.checked_sub(1)?).or_log("a request for blocks is refused")? {
        Some(Anchor { blocks, certificate, .. }) => Some(Answer { blocks, certificate: Some(certificate) }.to_bytes()),
        None => (from <= global.cut_at(ledger).height).then(cut_off),
    }
}

/// Asks one of our nodes for its blocks from a height on. `None` if it gives no valid answer.
pub(crate) async fn ask(peers: &Peers, sibling: NodeId, ledger: LedgerId, from: Height) -> Option<Rest> {
    let request = Request { ledger, from, to: None }.to_bytes();
    let answer = peers.call(sibling, Service::Blocks, request, ANSWER_TIMEOUT).await.ok()?;
    if answer == NO_MORE {
        return Some(Rest::Nothing);
    }
    if answer == cut_off() {
        return Some(Rest::CutOff);
    }
    let Answer { blocks, certificate } = Answer::from_bytes(&answer).ok()?;
    Some(Rest::Blocks(Box::new(Anchor { ledger, blocks, certificate: certificate? })))
}

/// Asks one of our nodes for the cut after which it has the blocks. The cut is returned unverified.
pub(crate) async fn ask_for_cut(peers: &Peers, sibling: NodeId, ledger: LedgerId) -> Option<Cut> {
    let answer = peers.call(sibling, Service::Cut, ledger.to_bytes(), ANSWER_TIMEOUT).await.ok()?;
    Cut::from_bytes(&answer).ok()
}
