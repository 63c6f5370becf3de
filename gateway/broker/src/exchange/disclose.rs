//! This module hands out batches for use as evidence. The caller must have authorised the user with
//! [`evidence_topic`](crate::access::Session::evidence_topic).
//!
//! | the batch | what it needs | where it comes from |
//! |---|---|---|
//! | one that we have [sent or signed for](waybill_node::own_batches) | only that none of it is erased | our nodes |
//! | any other, or one that we have lost | as for a fetch: the grant, no hold, the contract's consent | its sender |

use super::Exchange;
use super::deliver::{internal, may_fetch, servable, without_padding};
use crate::spelling;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::{DeliverError, Verified};
use waybill_ledger::manifest::Manifest;
use waybill_ledger::partition::{BatchEntry, Reader};
use waybill_ledger::state_machine::{Topic, authorise_sender};
use waybill_node::holds;
use waybill_node::ledgers::Partition;
use waybill_node::own_batches::{self, Erased};
use waybill_node::payloads::{at_once, canonical};
use waybill_protocol::batch::Canonical;
use waybill_protocol::error::Refusal;
use waybill_types::access::PartnerOperation;
use waybill_types::content::Opening;
use waybill_types::{LedgerId, NodeId, Offset};

/// How long to wait for batches whose senders are all unreachable. The read is still tried, because we may have such a
/// batch without having signed for it.
const WITHOUT_SENDER: Duration = Duration::from_secs(2);

/// Our own copy of a batch, whole and free of erased records.
pub struct OwnBatch {
    /// The batch's records. A file's manifest still has its padding.
    pub batch: Canonical,
    payload: Verified,
}

impl OwnBatch {
    /// What a receipt needs to show its records.
    pub fn opening(&self) -> Opening {
        self.payload.opening()
    }
}

/// Returns the batches that begin at these ascending offsets, with their salts. The result covers the first offset, and
/// as many more as fit into memory. A batch that we do not have is pulled, if a consumer could get it now.
///
/// A payload can only be proved as a whole, so its item is `None` if any part of it is erased or must not be shown.
pub async fn openings(
    exchange: &Exchange,
    ledger: LedgerId,
    offsets: &[Offset],
    deadline: Instant,
) -> Result<Vec<Option<Opening>>, Refusal> {
    let mut openings = own_openings(exchange, ledger, offsets, deadline).await?;
    let lacking = offsets.iter().zip(&openings).filter(|(_, opening)| opening.is_none());
    let lacking: Vec<_> = lacking.map(|(offset, _)| *offset).collect();
    if let Some(topic) = readable(exchange, ledger).filter(|_| !lacking.is_empty()) {
        exchange.uses.note(&exchange.ledgers, &topic);
        let partition = exchange.ledgers.partition(&topic, ledger.partition as i32)?;
        let mut fetched = fetch(exchange, &partition, &lacking, deadline).await?;
        for (offset, opening) in offsets.iter().zip(&mut openings).filter(|(_, opening)| opening.is_none()) {
            *opening = fetched.remove(offset);
        }
    }
    Ok(openings)
}

/// Like [`openings`], with only the batches that we have sent or signed for. It asks no partner, and signs for nothing.
pub async fn own_openings(
    exchange: &Exchange,
    ledger: LedgerId,
    offsets: &[Offset],
    deadline: Instant,
) -> Result<Vec<Option<Opening>>, Refusal> {
    let mut entries = Vec::with_capacity(offsets.len());
    for offset in offsets {
        entries.extend(own_batches::entry_at(&exchange.ledgers.consensus, ledger, *offset).map_err(internal)?);
    }
    let end = entries.split_off(at_once(&entries)).first().map_or(Offset::MAX, |later| later.base_offset);
    let copies = entries.iter().zip(own_copies(exchange, &entries, deadline).await?);
    let mut openings: BTreeMap<_, _> =
        copies.filter_map(|(entry, copy)| Some((entry.base_offset, copy?.opening()))).collect();
    Ok(offsets.iter().take_while(|offset| **offset < end).map(|offset| openings.remove(offset)).collect())
}

/// Returns our own copy of each of these [entries](own_batches::pages), which must be of one ledger and fit into memory
/// [together](at_once). It asks no partner, and signs for nothing.
///
/// An item is `None` for a batch that we have neither sent nor signed for, that our nodes no longer have, that has
/// erased records, or that is a piece of a file other than its manifest.
pub async fn own_copies(
    exchange: &Exchange,
    entries: &[Arc<BatchEntry>],
    deadline: Instant,
) -> Result<Vec<Option<OwnBatch>>, Refusal> {
    copies_of(exchange, entries, |entry| entry.file().is_none() || entry.is_manifest(), None, deadline).await
}

/// Like [`own_copies`], but returns the earliest form of a partner's rewritten batch that our node `holder` has.
pub async fn earliest_copy_at(
    exchange: &Exchange,
    holder: NodeId,
    entry: &Arc<BatchEntry>,
    deadline: Instant,
) -> Result<Option<OwnBatch>, Refusal> {
    Ok(copies_of(exchange, std::slice::from_ref(entry), |_| true, Some(holder), deadline).await?.pop().flatten())
}

/// Like [`own_copies`], with the chunks and notes of files too.
pub(crate) async fn own_pieces(
    exchange: &Exchange,
    entries: &[Arc<BatchEntry>],
    deadline: Instant,
) -> Result<Vec<Option<OwnBatch>>, Refusal> {
    copies_of(exchange, entries, |_| true, None, deadline).await
}

async fn copies_of(
    exchange: &Exchange,
    entries: &[Arc<BatchEntry>],
    is_wanted: fn(&BatchEntry) -> bool,
    only_at: Option<NodeId>,
    deadline: Instant,
) -> Result<Vec<Option<OwnBatch>>, Refusal> {
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(Vec::new()) };
    let node = &exchange.ledgers.consensus;
    let connector = exchange.connector.as_ref().ok_or(Refusal::TopicDenied)?;
    let erased = || Erased::within(node, first.ledger, first.base_offset..=last.last_offset()).map_err(internal);

    let before = erased()?;
    let mut permits = Vec::new();
    for entry in entries.iter().filter(|entry| is_wanted(entry)) {
        permits.extend(own_batches::permit(node, entry, &before).map_err(internal)?);
    }
    let payloads = connector.own_copies(&permits, only_at, deadline).await;
    // Look up the erasures again, because records may have been erased while the copies were being read.
    let after = erased()?;
    let mut copies = BTreeMap::new();
    for (entry, payload) in permits.iter().map(|permit| permit.entry()).zip(payloads) {
        if let Some(payload) = payload.map_err(|error| unavailable(entry, &error))?
            && after.spares(entry, payload.commitment())
            && let Ok(batch) = canonical(&payload)
            && batch.facts().record_count == entry.send.record_count
            && (!entry.is_manifest() || without_padding(&batch).is_some())
        {
            copies.insert(entry.base_offset, OwnBatch { batch, payload });
        }
    }
    Ok(entries.iter().map(|entry| copies.remove(&entry.base_offset)).collect())
}

/// Returns the manifest of the latest file with this name that we have sent or signed for, or of the file's version at
/// the given offset. Without a name, any file matches. If `is_senders` is set, only files that we have sent count.
pub async fn own_file(
    exchange: &Exchange,
    ledger: LedgerId,
    name: Option<&str>,
    version: Option<Offset>,
    is_senders: bool,
    timeout: Duration,
) -> Result<Option<(Arc<BatchEntry>, Manifest)>, Refusal> {
    let offsets = version.map_or(0..=Offset::MAX, |offset| offset..=offset);
    let mut found = None;
    let mut in_other_spelling = None;
    for page in own_batches::pages(&exchange.ledgers.consensus, ledger, offsets.clone()) {
        let mut entries = page.map_err(internal)?;
        entries.retain(|entry| {
            entry.is_manifest()
                && offsets.contains(&entry.base_offset)
                && (!is_senders || entry.sender == exchange.ledgers.org)
        });
        let mut left = &entries[..];
        while let Some(some) = left.split_off(..at_once(left)).filter(|some| !some.is_empty()) {
            for (entry, copy) in some.iter().zip(own_copies(exchange, some, Instant::now() + timeout).await?) {
                let manifest =
                    copy.and_then(|copy| copy.batch.as_single()).and_then(|it| Manifest::parse(&it.0, &it.1).ok());
                let Some(manifest) = manifest else { continue };
                if name.is_none_or(|name| manifest.name == name) {
                    found = Some((entry.clone(), manifest));
                } else if name.is_some_and(|name| spelling::is_same(&manifest.name, name)) {
                    in_other_spelling = Some((entry.clone(), manifest));
                }
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(found.or(in_other_spelling))
}

/// Returns a ledger's topic, if its owner lets us read it now and has placed no hold on our reads.
pub fn readable(exchange: &Exchange, ledger: LedgerId) -> Option<Arc<Topic>> {
    let ledgers = &exchange.ledgers;
    let topic = ledgers.system().topic(ledger.topic)?.clone();
    let config = ledgers.consensus.replica(ledger).and_then(|replica| replica.reader.config());
    let is_held = config.is_some_and(|config| holds::pauses(&topic, &config, &ledgers.org, PartnerOperation::Read));
    let is_left_behind = ledgers.system().is_frozen(topic.id);
    (topic.allows(&ledgers.org, PartnerOperation::Read, ledgers.access_ms()) && !is_held && !is_left_behind)
        .then_some(topic)
}

/// Fetches the batches at these offsets that a consumer would get whole now. They must fit into memory together.
///
/// A batch is left out, without an error, if the contract denies it or its sender is unreachable. Neither may keep our
/// own batches from being exported.
async fn fetch(
    exchange: &Exchange,
    partition: &Partition,
    offsets: &[Offset],
    deadline: Instant,
) -> Result<BTreeMap<Offset, Opening>, Refusal> {
    let reader = &partition.replica.reader;
    let config = partition.config()?;
    let org = &exchange.ledgers.org;
    if offsets.last().is_some_and(|last| *last >= reader.log_end_offset()) {
        return Err(Refusal::GatewayBehind);
    }
    let mut entries = Vec::new();
    let mut permits = Vec::new();
    for offset in offsets {
        let Some(entry) = shown_at(reader, *offset)? else { continue };
        match may_fetch(exchange, partition, &entry) {
            Err(Refusal::TopicDenied) => continue,
            allowed => allowed?,
        }
        permits.push(authorise_sender(&config, org, &entry).map_err(|_| Refusal::TopicDenied)?);
        entries.push(entry);
    }
    let node = &exchange.ledgers.consensus;
    let roster = exchange.ledgers.consensus.roster();
    let is_away =
        |entry: &Arc<BatchEntry>| !roster.nodes_of(&entry.sender).iter().any(|theirs| node.responds(theirs.id));
    let deadline = if entries.iter().all(is_away) { deadline.min(Instant::now() + WITHOUT_SENDER) } else { deadline };
    let payloads = exchange.connector.as_ref().ok_or(Refusal::TopicDenied)?.read(&permits, deadline).await;
    let batches = servable(exchange, partition, &entries, payloads.clone(), deadline).await?;
    let mut openings = BTreeMap::new();
    for ((entry, payload), batch) in entries.iter().zip(payloads).zip(batches) {
        if matches!(batch, Err(Refusal::PayloadUnreachable)) && is_away(entry) {
            continue;
        }
        // Check again, because the batch may have been removed while it was being read.
        if shown_at(reader, entry.base_offset)?.is_some()
            && let (batch, Ok(payload)) = (batch?, payload)
            && canonical(&payload).is_ok_and(|whole| whole == batch)
            && (!entry.is_manifest() || without_padding(&batch).is_some())
        {
            openings.insert(entry.base_offset, payload.opening());
        }
    }
    Ok(openings)
}

fn unavailable(entry: &BatchEntry, error: &DeliverError) -> Refusal {
    tracing::warn!(ledger = %entry.ledger, offset = entry.base_offset, %error, "our own copy of a batch cannot be read now");
    Refusal::StoreUnavailable
}

/// Returns the entry of the batch that begins at an offset, if the ledger allows the batch to be shown. Of a file's
/// pieces only the manifest may be shown, even after a drop.
fn shown_at(reader: &Reader, offset: Offset) -> Result<Option<Arc<BatchEntry>>, Refusal> {
    if offset < reader.log_start_offset() {
        return Ok(None);
    }
    Ok(reader.entry_at(offset).map_err(internal)?.filter(|entry| {
        let is_reached = if entry.file().is_some() { entry.is_manifest() } else { offset < reader.high_watermark() };
        is_reached && entry.base_offset == offset && entry.withheld.is_none() && reader.is_live(entry)
    }))
}
