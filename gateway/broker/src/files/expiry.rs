//! This module raises an alert for each file that this node has sent and that expires before every reader has it.

use super::log::{AT_ONCE, FileTopicState};
use super::{Delivery, FileError, delivery};
use waybill_connector::Connector;
use waybill_connector::store::StoreError;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::partition::BatchEntry;
use waybill_node::ledgers::Partition;
use waybill_node::names::Naming;
use waybill_observe::alerts;
use waybill_types::files::DropReason;

/// Reports the undelivered files that the log start offset has passed since the last call. The cursor is durable,
/// because the owner also expires files while their sender is down.
pub(super) async fn report(log: &FileTopicState, connector: &Connector, naming: &Naming) -> Result<(), FileError> {
    let unavailable = |error: StoreError| FileError::Unavailable(error.to_string());
    let partition = log.partition()?;
    let reader = &partition.replica.reader;
    // Stop at the global ledger's own log start, because only up to there is it sure to have the readers' signatures.
    let end = log.ledgers().consensus.global().deleted_before(log.ledger).min(reader.log_start_offset());
    let notes = &connector.progress().expired;
    let Some(first) = notes.read(log.ledger).map_err(unavailable)? else {
        return notes.write(log.ledger, &end).map_err(unavailable);
    };
    let mut pages = reader.pages(first..end).page_size(AT_ONCE);
    while !pages.is_finished() {
        let mut entries = pages.next_page()?;
        entries.retain(|it| it.is_manifest() && it.dropped == Some(DropReason::Expired) && connector.holds(it));
        let mut undelivered = Vec::new();
        for manifest in entries {
            undelivered.extend(lack(log, &partition, &manifest)?.map(|reason| (manifest.base_offset, reason)));
        }
        if let Some((offset, reason)) = undelivered.last() {
            let finding = Finding::failed(Check::FileExpired, Subject::Topic).on(log.ledger);
            alerts::record(naming, finding.with("offset", offset).with("reason", reason), undelivered.len() as u64)
                .await;
        }
        notes.write(log.ledger, &pages.searched_until()).map_err(unavailable)?;
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Says which readers lack a file, or returns `None` if there is nothing to report. On a lazy topic, a reader that has
/// not read the file does not count, because readers there pull only what they want.
fn lack(log: &FileTopicState, partition: &Partition, manifest: &BatchEntry) -> Result<Option<String>, FileError> {
    let deliveries = delivery::deliveries(log.ledgers(), partition, manifest.base_offset, &manifest.sender)?;
    if deliveries.is_empty() {
        let is_from_source = manifest.send.piece.as_ref().is_some_and(|piece| piece.kind.is_in_place());
        return Ok(is_from_source.then(|| "no partner may read the topic".into()));
    }
    let lacking = deliveries.iter().filter(|(_, it)| !matches!(it, Delivery::Checked(_) | Delivery::Unread));
    let names = Vec::from_iter(lacking.map(|(org, _)| org.as_str())).join(", ");
    Ok((!names.is_empty()).then(|| format!("not received by {names}")))
}
