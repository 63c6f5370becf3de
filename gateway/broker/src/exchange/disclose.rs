//! Gives out batches with their salts, for receipts with content. That is a fetch, and passes the same checks.

use super::Exchange;
use super::deliver::{internal, may_fetch, servable, without_padding};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_ledger::partition::{BatchEntry, Reader};
use waybill_ledger::receipt::Opening;
use waybill_ledger::state_machine::authorise_sender;
use waybill_node::holds;
use waybill_node::ledgers::Partition;
use waybill_node::payloads::{at_once, canonical};
use waybill_protocol::error::Refusal;
use waybill_types::Offset;
use waybill_types::access::PartnerOperation;

/// The batches that begin at these offsets: the first, and as many more as fit into memory. The caller has authorised the user.
///
/// A payload can only be proved whole, so it is `None` if a consumer would get less than all of it.
pub async fn openings(
    exchange: &Exchange,
    partition: &Partition,
    offsets: &[Offset],
    deadline: Instant,
) -> Result<Vec<Option<Opening>>, Refusal> {
    let (reader, config, org) = (&partition.replica.reader, partition.config()?, &exchange.ledgers.org);
    if offsets.last().is_some_and(|last| *last >= reader.log_end_offset()) {
        return Err(Refusal::GatewayBehind);
    }
    let mut entries = Vec::with_capacity(offsets.len());
    for offset in offsets {
        entries.extend(shown_at(reader, *offset)?);
    }
    let end = entries.split_off(at_once(&entries)).first().map_or(Offset::MAX, |later| later.base_offset);
    let mut permits = Vec::with_capacity(entries.len());
    for entry in &entries {
        // An organisation that may only write gets the manifests of its own files.
        if !entry.is_manifest() || entry.sender != *org {
            if holds::pauses(&partition.topic, &config, org, PartnerOperation::Read) {
                return Err(Refusal::PartnerHeld);
            }
            may_fetch(exchange, partition, entry)?;
        }
        permits.push(authorise_sender(&config, org, entry).map_err(|_| Refusal::TopicDenied)?);
    }
    let payloads = exchange.connector.as_ref().ok_or(Refusal::TopicDenied)?.read(&permits, deadline).await;
    let batches = servable(exchange, partition, &entries, payloads.clone(), deadline).await?;
    let mut openings = BTreeMap::new();
    for ((entry, payload), batch) in entries.iter().zip(payloads).zip(batches) {
        // It may have gone while it was read.
        if shown_at(reader, entry.base_offset)?.is_some()
            && let (batch, Ok(payload)) = (batch?, payload)
            && canonical(&payload).is_ok_and(|whole| whole == batch)
            && (!entry.is_manifest() || without_padding(&batch).is_some())
        {
            openings.insert(entry.base_offset, payload.opening());
        }
    }
    Ok(offsets.iter().take_while(|offset| **offset < end).map(|offset| openings.remove(offset)).collect())
}

/// The batch that begins at an offset, if the ledger lets it be shown. Of a file that is only the manifest, also after a drop.
fn shown_at(reader: &Reader, offset: Offset) -> Result<Option<Arc<BatchEntry>>, Refusal> {
    if offset < reader.log_start_offset() {
        return Ok(None);
    }
    Ok(reader.entry_at(offset).map_err(internal)?.filter(|entry| {
        let is_reached = if entry.file().is_some() { entry.is_manifest() } else { offset < reader.high_watermark() };
        is_reached && entry.base_offset == offset && entry.withheld.is_none() && reader.is_live(entry)
    }))
}
