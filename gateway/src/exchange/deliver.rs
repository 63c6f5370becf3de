//! The second walk: entries of the ledger, permission, payload, and the batch as a consumer is to see it.

use super::{Exchange, records};
use crate::batch::{BatchError, Canonical, HEADER_BYTES, Stamped, without};
use crate::broker::Partition;
use crate::error::Refusal;
use crate::telemetry::Seldom;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_connector::outbox::OutboxError;
use waybill_connector::pull::PullError;
use waybill_connector::{DeliverError, Verified};
use waybill_ledger::contract::{Erasures, authorise};
use waybill_ledger::partition::Entry;
use waybill_types::{Offset, OrgId};

/// How many entries are looked up, and asked of the connector, at a time.
const ENTRIES_AT_ONCE: usize = 256;
/// How many bytes are asked of the connector at a time, unless the first batch alone is larger.
const BYTES_AT_ONCE: usize = 16 << 20;

/// Reads batches from the one that holds `offset` on, up to `bytes_max` in all; the first is always included. What was read before a
/// batch that cannot be had is returned without it.
///
/// With `first_whole`, batches without records at the beginning do not count, and are passed until the deadline.
pub async fn read(
    exchange: &Exchange,
    partition: &Partition,
    offset: Offset,
    (bytes_max, first_whole): (usize, bool),
    deadline: Instant,
) -> Result<Vec<Stamped>, Refusal> {
    let reader = &partition.replica.reader;
    let (mut batches, mut bytes, mut next): (Vec<Stamped>, usize, Offset) = (Vec::new(), 0, offset);
    // Where the last batch begins, if it is an empty one.
    let mut empty_from = None;
    loop {
        if first_whole && !batches.iter().any(Stamped::has_records) && Instant::now() < deadline {
            bytes = 0;
            tokio::task::coop::consume_budget().await;
        }
        if bytes >= bytes_max.max(1) {
            return Ok(batches);
        }
        let mut entries = reader.entries(next, ENTRIES_AT_ONCE).map_err(internal)?;
        let (terms, erasures) = (reader.terms(), reader.erasures());
        let mut asked_bytes = bytes;
        let fitting = entries.iter().take_while(|entry| {
            let is_first = asked_bytes == 0;
            asked_bytes += served_bytes(entry, &erasures);
            is_first || asked_bytes <= bytes_max
        });
        entries.truncate(fitting.count().min(at_once(&entries)));
        let Some(last) = entries.last() else { return Ok(batches) };
        next = last.last_offset() + 1;
        let is_erased = |entry: &Entry| erasures.touch(entry.base_offset, entry.last_offset());
        let kept: Vec<_> = entries.iter().filter(|entry| !is_erased(entry)).cloned().collect();
        let mut payloads = payloads(exchange, partition, &kept, deadline).await?.into_iter();
        for entry in &entries {
            let payload = (!is_erased(entry)).then(|| payloads.next().unwrap_or(Err(Refusal::Internal)));
            let payload = match payload.transpose() {
                Ok(payload) => payload.filter(|batch| !batch.is_empty()),
                Err(refusal) if batches.is_empty() => return Err(refusal),
                Err(_) => return Ok(batches),
            };
            // A copy that is not replaced yet is larger than the ledger says.
            bytes += payload.as_ref().map_or(HEADER_BYTES, |batch| batch.facts().size_bytes as usize);
            if bytes > bytes_max && batches.len() > usize::from(empty_from.is_some()) {
                return Ok(batches);
            }
            let leader_epoch = terms.at(entry.height).membership.epoch as i32;
            if let Some(batch) = payload {
                batches.push(batch.stamp_for(entry, leader_epoch));
                empty_from = None;
                continue;
            }
            // One empty batch stands for a whole range without records.
            let joined = empty_from.filter(|first| entry.last_offset() - first < i32::MAX.into());
            batches.truncate(batches.len() - usize::from(joined.is_some()));
            let first = *empty_from.insert(joined.unwrap_or(entry.base_offset));
            batches.push(Stamped::without_records(
                first,
                (entry.last_offset() - first) as i32,
                entry.max_timestamp_ms(),
                leader_epoch,
            ));
        }
    }
}

/// How many bytes a batch takes in an answer, by the ledger.
pub fn served_bytes(entry: &Entry, erasures: &Erasures) -> usize {
    if erasures.touch(entry.base_offset, entry.last_offset()) { HEADER_BYTES } else { entry.send.size_bytes as usize }
}

/// How many of these batches are asked of the connector together: at least one, if there is one.
pub fn at_once(entries: &[Arc<Entry>]) -> usize {
    let mut bytes = 0;
    let fitting = entries.iter().take_while(|entry| {
        let is_first = bytes == 0;
        bytes += entry.size_bytes_max() as usize;
        is_first || bytes <= BYTES_AT_ONCE
    });
    fitting.count()
}

/// The batch of one entry, verified against the ledger, after the contract has allowed it.
pub async fn payload(
    exchange: &Exchange,
    partition: &Partition,
    entry: &Arc<Entry>,
    deadline: Instant,
) -> Result<Canonical, Refusal> {
    let mut payloads = payloads(exchange, partition, std::slice::from_ref(entry), deadline).await?;
    payloads.pop().unwrap_or(Err(Refusal::Internal))
}

/// The batches of several entries; those of one sender are pulled together.
async fn payloads(
    exchange: &Exchange,
    partition: &Partition,
    entries: &[Arc<Entry>],
    deadline: Instant,
) -> Result<Vec<Result<Canonical, Refusal>>, Refusal> {
    let config = partition.config()?;
    let connector = exchange.connector.as_ref().ok_or(Refusal::TopicDenied)?;
    let grants = entries.iter().map(|entry| authorise(&config, &exchange.ledgers.org, entry));
    let grants = grants.collect::<Result<Vec<_>, _>>().map_err(|_| Refusal::TopicDenied)?;
    let payloads = connector.read(&grants, deadline).await;
    let batch = |(entry, payload): (&Arc<Entry>, Result<Verified, DeliverError>)| {
        let verified = payload.map_err(|error| refusal(&exchange.undelivered, partition, entry, &error))?;
        let refused = |reason: &dyn std::fmt::Display| {
            // The commitment holds: the sender's gateway does not check what it sends.
            if let Some(count) =
                exchange.undelivered.due((entry.sender.clone(), Refusal::PayloadDamaged), Instant::now())
            {
                tracing::warn!(ledger = %entry.ledger, offset = entry.base_offset, sender = %entry.sender, %reason, count,
                    "a payload is not the batch that its sender has announced");
            }
            Refusal::PayloadDamaged
        };
        let batch = canonical(&verified).map_err(|error| refused(&error))?;
        // More records than were announced would take the offsets of the batches behind.
        if batch.facts().record_count == entry.send.record_count {
            Ok(batch)
        } else {
            Err(refused(&"the number of records differs"))
        }
    };
    let mut batches: Vec<_> = entries.iter().zip(payloads).map(batch).collect();
    // Read after the payloads, which may have taken long.
    let erasures = partition.replica.reader.erasures();
    for (entry, batch) in entries.iter().zip(&mut batches) {
        if let Ok(whole) = batch
            && (erasures.newest_in(entry) > 0 || erasures.touch(entry.base_offset, entry.last_offset()))
        {
            *batch = without_erased(entry.clone(), whole, erasures.clone()).await;
        }
    }
    Ok(batches)
}

/// Erased records are left out at once, also while our copy of the batch still has them.
async fn without_erased(entry: Arc<Entry>, batch: &Canonical, erasures: Erasures) -> Result<Canonical, Refusal> {
    let all = erasures.touch(entry.base_offset, entry.last_offset());
    let thin =
        move |batch: &Canonical| without(batch, |record| all || erasures.have_record(&entry, record.offset_delta));
    let thinned = records::look_into(batch, thin).await?.map_err(|_| Refusal::PayloadDamaged)?;
    Ok(thinned.unwrap_or_else(|| batch.clone()))
}

/// What was just kept is still in two pieces, header and records: they stay apart, and are not copied.
pub fn canonical(verified: &Verified) -> Result<Canonical, BatchError> {
    match verified.parts() {
        [header, records] if header.len() == HEADER_BYTES => Canonical::from_parts(header, records.clone()),
        _ => Canonical::from_stored(verified.to_bytes()),
    }
}

impl Canonical {
    fn stamp_for(&self, entry: &Entry, leader_epoch: i32) -> Stamped {
        if entry.log_append_time {
            self.stamp_with_log_append_time(entry.base_offset, leader_epoch, entry.max_timestamp_ms())
        } else {
            self.stamp(entry.base_offset, leader_epoch)
        }
    }
}

fn refusal(undelivered: &Undelivered, partition: &Partition, entry: &Entry, error: &DeliverError) -> Refusal {
    let now = partition.replica.reader.entry_at(entry.base_offset).ok().flatten();
    if matches!(error, DeliverError::Pull(PullError::Rewritten { .. })) || now.is_some_and(|now| now.send != entry.send)
    {
        // It was rewritten meanwhile. Nothing has failed, and the next fetch finds it.
        return Refusal::PayloadUnreachable;
    }
    let refusal = match error {
        DeliverError::Outbox(OutboxError::Corrupt { .. }) => Refusal::PayloadDamaged,
        DeliverError::Outbox(_) | DeliverError::InboxUnavailable(_) | DeliverError::ShuttingDown => {
            Refusal::StoreUnavailable
        }
        // Also where it says that we may not: by our own ledger we may, and a partner must not end our consumers.
        DeliverError::Pull(_) | DeliverError::Late { .. } => Refusal::PayloadUnreachable,
        DeliverError::TooLarge { .. } => Refusal::BatchTooLarge,
    };
    metrics::counter!("waybill_delivery_failures_total", "reason" => format!("{refusal:?}")).increment(1);
    if let Some(count) = undelivered.due((entry.sender.clone(), refusal), Instant::now()) {
        tracing::warn!(topic = %partition.topic.name, ledger = %entry.ledger, offset = entry.base_offset, sender = %entry.sender,
            %error, count, "payloads cannot be delivered now; the last one's reason");
    }
    refusal
}

/// What was said of payloads that cannot be delivered, by sender and reason: consumers ask again and again for each batch of a partner
/// that is away.
pub type Undelivered = Seldom<(OrgId, Refusal)>;

/// Logs that the ledger cannot be read.
pub fn internal(error: impl std::fmt::Display) -> Refusal {
    tracing::error!(%error, "the ledger cannot be read");
    Refusal::Internal
}
