//! This module waits for the parties' roots over a batch's records before an export needs them, and says why a root is
//! missing.

use crate::missing_evidence::MissingEvidence;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_consensus::node::{Awaited, Node};
use waybill_ledger::evidence::SourceError;
use waybill_node::record_roots::why_never_signed;
use waybill_receipts::receipt::{ExportError, Obstacle, Selection, first_without_roots};
use waybill_storage::hint::Hint;
use waybill_tasks::blocking;
use waybill_types::{LedgerId, Offset, TopicId};

/// How long an export waits for a root. A receiver signs it only after its receipt, and each needs a certificate.
const SIGNED_WITHIN: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);

/// Waits until every party has signed for the single records of the batches that the selection cuts, unless that
/// cannot happen. The export that follows reports a root that is still missing, and any other error.
pub(crate) async fn await_roots(node: &Node, topic: TopicId, selection: &Selection) {
    let deadline = Instant::now() + SIGNED_WITHIN;
    let is_expected = async || {
        let node = node.clone();
        let selection = selection.clone();
        let lacking = blocking(move || first_lacking_a_root(&node, topic, &selection).map(|found| (node, found)));
        let Some((node, Some((ledger, offset)))) = lacking.await.or_log("an export does not wait for roots") else {
            return false;
        };
        why_never_signed(&node, ledger, offset).or_log("an export does not wait for roots") == Some(None)
    };
    let mut has_waited = false;
    while Instant::now() < deadline && is_expected().await {
        has_waited = true;
        // This asks the parties to sign what they have deferred. The caller has been warned of missing evidence.
        let _ = MissingEvidence::await_topic(node, topic, Awaited::Evidence).await;
        sleep(PAUSE).await;
    }
    if has_waited {
        let _ = MissingEvidence::await_topic(node, topic, Awaited::Countersignature).await;
    }
}

/// Returns the first batch that the selection cuts, and whose newest payload lacks a party's root.
fn first_lacking_a_root(
    node: &Node,
    topic: TopicId,
    selection: &Selection,
) -> Result<Option<(LedgerId, Offset)>, ExportError> {
    first_without_roots(node.global(), topic, selection, |ledger, offset| {
        let Some(replica) = node.replica(ledger) else { return Ok(0) };
        Ok(replica.reader.entry_at(offset)?.map_or(0, |entry| entry.former().len()))
    })
}

/// Says why the record at an offset can only be proved with its whole batch now, if that is so. It does not wait.
pub fn why_only_whole(node: &Node, ledger: LedgerId, offset: Offset) -> Result<Option<String>, ExportError> {
    let topic = ledger.topic.to_string();
    let selection =
        Selection { topic, partition: Some(ledger.partition), offsets: offset..=offset, receiver: None, only: None };
    if first_lacking_a_root(node, ledger.topic, &selection)?.is_none() {
        return Ok(None);
    }
    let reason = why_never_signed(node, ledger, offset).map_err(SourceError::from)?;
    Ok(Some(reason.unwrap_or_else(|| "a party has not signed for its single records so far".to_owned())))
}

/// Keeps an export's error from blaming a party for a root that nobody was to sign.
pub(crate) fn with_reason(node: &Node, topic: TopicId, mut error: ExportError) -> ExportError {
    if let ExportError::PartOfBatch { partition, first, obstacle: obstacle @ Obstacle::Unsigned(_), .. } = &mut error
        && let Some(Some(reason)) =
            why_never_signed(node, LedgerId::new(topic, *partition), *first).or_log("the party is named instead")
    {
        *obstacle = Obstacle::NeverSigned(reason);
    }
    error
}
