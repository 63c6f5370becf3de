//! Finds where our copy of a ledger diverges from another node's copy.

use waybill_ledger::partition::Reader;
use waybill_storage::hint::Hint;
use waybill_types::{Codec, Header, Height, LedgerId, NodeId};

use super::{ANSWER_TIMEOUT, Answer, Request};
use waybill_links::{CallError, Peers, Service};

/// Finds the last block up to `last` that both copies share, trusting the other node's headers. Blocks that either node
/// has cut off count as shared.
pub(crate) async fn last_shared(
    peers: &Peers,
    node: NodeId,
    reader: &Reader,
    last: Height,
) -> Result<Height, CallError> {
    let mut shared = 0;
    let mut differing = last + 1;
    // Try the last block first, because it is nearly always shared.
    let mut next = last;
    while shared + 1 < differing {
        let theirs = header_at(peers, node, reader.ledger(), next).await?;
        let ours = reader.header(next).map_err(|_| CallError::Refused)?;
        if theirs.zip(ours).is_none_or(|(theirs, ours)| theirs == ours) {
            shared = next;
        } else {
            differing = next;
        }
        next = shared.midpoint(differing);
    }
    Ok(shared)
}

/// Whether the node shows a block at this height that differs from ours and leads to a valid certificate.
pub(crate) async fn proves_other_block(peers: &Peers, node: NodeId, reader: &Reader, height: Height) -> bool {
    let ledger = reader.ledger();
    let Some(Some(ours)) = reader.header(height).or_log("nothing is proved against our block") else { return false };
    let Ok(Answer { mut blocks, certificate: Some(certificate) }) =
        ask(peers, node, Request { ledger, from: height, to: None }).await
    else {
        return false;
    };
    if blocks.first().is_none_or(|first| first.header == ours)
        || certificate.verify(&reader.membership_at(height)).is_err()
    {
        return false;
    }
    let mut head = ours.previous;
    let mut from = height;
    let to = certificate.checkpoint.height;
    while !blocks.is_empty() {
        for block in blocks {
            if block.header.previous != head {
                return false;
            }
            head = block.header.hash();
            from += 1;
        }
        if from > to {
            break;
        }
        blocks = ask(peers, node, Request { ledger, from, to: Some(to) })
            .await
            .map(|answer| answer.blocks)
            .unwrap_or_default();
    }
    head == certificate.checkpoint.head
}

/// Whether the node shows a valid certificate for a block after our last.
pub(crate) async fn proves_later_block(peers: &Peers, node: NodeId, reader: &Reader) -> bool {
    let from = reader.executed_height() + 1;
    let answer = ask(peers, node, Request { ledger: reader.ledger(), from, to: None }).await;
    answer.ok().and_then(|answer| answer.certificate).is_some_and(|certificate| {
        let checkpoint = &certificate.checkpoint;
        checkpoint.cluster == reader.cluster()
            && checkpoint.height >= from
            && certificate.verify(&reader.membership()).is_ok()
    })
}

/// Asks a node for the header at a height. Returns `None` if the node has cut that block off.
pub(crate) async fn header_at(
    peers: &Peers,
    node: NodeId,
    ledger: LedgerId,
    height: Height,
) -> Result<Option<Header>, CallError> {
    let answer = ask(peers, node, Request { ledger, from: height, to: Some(height) }).await?;
    Ok(answer.blocks.into_iter().map(|block| block.header).find(|header| header.height == height))
}

async fn ask(peers: &Peers, node: NodeId, request: Request) -> Result<Answer, CallError> {
    let answer = peers.call(node, Service::Blocks, request.to_bytes(), ANSWER_TIMEOUT).await?;
    Answer::from_bytes(&answer).map_err(|_| CallError::Refused)
}
