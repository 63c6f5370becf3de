//! This module is the fetch path. It finds the ledger's entries, checks permission, gets the payloads, and stamps the
//! batches with their offsets for the consumer.

mod ahead;

use super::Exchange;
pub(super) use ahead::Cursors;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};
use waybill_connector::outbox::OutboxError;
use waybill_connector::pull::PullError;
use waybill_connector::{Awaited, DeliverError, Verified};
use waybill_ledger::manifest::Manifest;
use waybill_ledger::partition::{BatchEntry, Reader};
use waybill_ledger::state_machine::{Erasures, FetchDenied, ReadPermit, authorise, authorise_sender};
use waybill_node::delivery::awaiting;
use waybill_node::delivery::claims::skip;
use waybill_node::health::ConsumerWait;
use waybill_node::kept_files;
use waybill_node::ledgers::Partition;
use waybill_node::log_limiter::LogLimiter;
use waybill_node::payloads::{Payloads, at_once, canonical, with_records};
use waybill_node::{feeds, holds};
use waybill_protocol::batch::{Canonical, HEADER_BYTES, Stamped, empty, with_header, without};
use waybill_protocol::error::Refusal;
use waybill_storage::hint::Hint;
use waybill_types::access::PartnerOperation;
use waybill_types::{Commitment, Offset, OrgId};

/// How many entries are looked up, and asked of the connector, at a time.
const ENTRIES_AT_ONCE: usize = 256;

/// Kafka's `isolation.level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The consumer gets all batches.
    ReadUncommitted,
    /// The consumer gets no batches of open transactions, and gets a [list](waybill_protocol::fetch::aborted) of the
    /// aborted transactions.
    ReadCommitted,
}

impl Isolation {
    /// Parses the level in a request.
    pub fn of(level: i8) -> Self {
        if level == 0 { Isolation::ReadUncommitted } else { Isolation::ReadCommitted }
    }

    /// Returns the offset at which a partition ends for a consumer with this isolation level.
    pub fn end(self, reader: &Reader) -> Offset {
        match self {
            Isolation::ReadUncommitted => reader.high_watermark(),
            Isolation::ReadCommitted => reader.last_stable_offset(),
        }
    }

    /// Returns the offsets of a partition that a consumer with this isolation level can read.
    pub fn readable_offsets(self, reader: &Reader) -> Range<Offset> {
        reader.log_start_offset()..self.end(reader)
    }
}

/// An entry's size in a response, according to the ledger.
pub fn served_bytes(entry: &BatchEntry, erasures: &Erasures) -> usize {
    match entry {
        _ if entry.is_marker() => Stamped::MARKER_BYTES,
        _ if has_records(entry, erasures) => entry.send.plain_bytes() as usize,
        _ => HEADER_BYTES,
    }
}

/// Whether consumers get records of an entry, as far as the ledger tells.
pub fn has_records(entry: &BatchEntry, erasures: &Erasures) -> bool {
    !entry.is_hidden()
        && !entry.is_marker()
        && entry.withheld.is_none()
        && !erasures.touch(entry.base_offset, entry.last_offset())
}

/// The part of a partition to read for a consumer.
#[derive(Clone, Debug)]
pub struct Wanted {
    /// Every batch that overlaps this range is wanted. The range ends no later than [`Isolation::end`].
    pub offsets: Range<Offset>,
    /// The consumer's isolation level, which decides which batches it may see.
    pub isolation: Isolation,
    /// The total byte limit.
    pub bytes_max: usize,
    /// An estimate of how many batches fit into `bytes_max`.
    pub batch_count: usize,
    /// Whether these batches come first in the response. If so, one batch with records may exceed the client's limits.
    pub first_whole: bool,
}

/// Reads the wanted batches, always including the first. If a batch is unavailable, returns the batches before it.
///
/// With `first_whole`, leading batches without records do not count against the limit, and are skipped until the
/// deadline.
pub async fn read(
    exchange: &Exchange,
    partition: &Partition,
    wanted: Wanted,
    deadline: Instant,
) -> Result<Vec<Stamped>, Refusal> {
    let Wanted { offsets, isolation, bytes_max, batch_count, first_whole } = wanted;
    let reader = &partition.replica.reader;
    let mut batches: Vec<Stamped> = Vec::new();
    let mut bytes: usize = 0;
    // Batches without records may be skipped in any number, so the walk can outgrow `batch_count`.
    let mut pages = reader.pages(offsets.clone()).growing(batch_count, ENTRIES_AT_ONCE);
    let is_compacted = partition.config()?.compacted;
    // The first offset of the last batch in `batches`, if that batch is an empty placeholder.
    let mut empty_from = None;
    // A `read_committed` consumer drops an aborted batch. So the batch is served empty if we may not fetch it, or would
    // have to pull it only for the consumer to drop it.
    let is_unwanted = |entry: &BatchEntry| isolation == Isolation::ReadCommitted && entry.is_aborted();
    let is_left_out = |entry: &BatchEntry| {
        let org = &exchange.ledgers.org;
        is_unwanted(entry)
            && (partition.topic.is_lazy() && entry.sender != *org
                || reader.may_fetch(org, entry, exchange.ledgers.access_ms()).is_err())
    };
    loop {
        if first_whole && !batches.iter().any(Stamped::has_records) && Instant::now() < deadline {
            bytes = 0;
            tokio::task::coop::consume_budget().await;
        }
        if bytes >= bytes_max.max(1) {
            return Ok(batches);
        }
        let mut entries = pages.next_page().map_err(internal)?;
        let terms = reader.terms();
        let erasures = reader.erasures();
        let mut asked_bytes = bytes;
        let fitting = entries.iter().take_while(|entry| {
            let is_first = asked_bytes == 0;
            asked_bytes += served_bytes(entry, &erasures);
            is_first || asked_bytes <= bytes_max
        });
        entries.truncate(fitting.count().min(at_once(&entries)));
        let left_out: BTreeSet<_> =
            entries.iter().filter(|entry| is_left_out(entry)).map(|entry| entry.base_offset).collect();
        let has_payload = |entry: &BatchEntry| has_records(entry, &erasures) && !left_out.contains(&entry.base_offset);
        let mut asked = entries.iter().enumerate().filter(|(_, entry)| has_payload(entry));
        match asked.find_map(|(place, entry)| Some((place, may_fetch(exchange, partition, entry).err()?))) {
            Some((0, refusal)) if batches.is_empty() => return Err(refusal),
            Some((place, _)) => entries.truncate(place),
            None => {}
        }
        let Some(last) = entries.last() else { return Ok(batches) };
        pages.resume_at(last.last_offset() + 1);
        let kept: Vec<_> = entries.iter().filter(|entry| has_payload(entry)).cloned().collect();
        let first = kept.first().filter(|first| batches.is_empty() && !is_unwanted(first));
        let mut wait = first.map(|first| ConsumerWait::begin(&exchange.ledgers, first));
        let mut payloads = payloads(exchange, partition, &kept, deadline).await?;
        if feeds::FeedTopic::from(&partition.topic).has_sender_header(&exchange.ledgers) {
            Box::pin(name_senders(exchange, &kept, &mut payloads)).await;
        }
        if let Some(wait) = wait.take_if(|_| payloads.first().is_some_and(Result::is_ok)) {
            wait.end();
        }
        let mut payloads = payloads.into_iter();
        if !kept.is_empty() {
            ahead::read_after(exchange, partition, &entries, offsets.end, bytes_max);
        }
        for entry in &entries {
            let payload = has_payload(entry).then(|| payloads.next().unwrap_or(Err(Refusal::Internal)));
            let payload = match payload.transpose() {
                Ok(payload) if entry.is_manifest() => payload.as_ref().and_then(without_padding),
                Ok(payload) => payload.filter(|batch| !batch.is_empty()),
                Err(_) if is_unwanted(entry) => None,
                Err(refusal) if batches.is_empty() => return Err(refusal),
                Err(_) => return Ok(batches),
            };
            let leader_epoch = terms.at(entry.height).membership.epoch as i32;
            // As Kafka's cleaner does, drop the markers of emptied transactions. Otherwise a changelog would grow with
            // each commit.
            let is_dropped = is_compacted && empty_from.is_some() && entry.last_offset() + 1 < offsets.end;
            let stamped = payload
                .map(|batch| stamp(&batch, entry, leader_epoch))
                .or_else(|| marker(entry, leader_epoch).filter(|_| !is_dropped));
            // Count the real size, because a stored copy that has not yet been replaced by its rewrite is larger than
            // the ledger says.
            bytes += stamped.as_ref().map_or(HEADER_BYTES, Stamped::size_bytes);
            if bytes > bytes_max && batches.len() > usize::from(empty_from.is_some()) {
                return Ok(batches);
            }
            if let Some(mut batch) = stamped {
                batch.aborted_from = entry.txn.filter(|_| entry.is_aborted()).map(|txn| txn.first_offset);
                #[cfg(feature = "misbehave")]
                batch.aborted_from.take_if(|_| waybill_node::misbehave::hides_aborts());
                batches.push(batch);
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

/// Adds the header that names the sender to each batch. A batch that cannot get the header is not served, because a
/// header of the same name that it already contains would pass for ours.
async fn name_senders(exchange: &Exchange, entries: &[Arc<BatchEntry>], batches: &mut [Result<Canonical, Refusal>]) {
    for (entry, batch) in entries.iter().zip(batches) {
        let Some(whole) = batch.as_ref().ok().filter(|it| !it.is_empty() && !entry.is_manifest()) else { continue };
        let sender = entry.sender.clone();
        let named = with_records(whole, move |it| with_header(it, feeds::SENDER_HEADER, sender.as_str().as_bytes()));
        *batch = named.await.and_then(|named| {
            named.map_err(|error| {
                let key = (entry.sender.clone(), Refusal::PayloadDamaged);
                if let Some(count) = exchange.undelivered.due(key, Instant::now()) {
                    tracing::warn!(ledger = %entry.ledger, offset = entry.base_offset, sender = %entry.sender, %error, count,
                        "a batch cannot get the sender's header, and is not served");
                }
                Refusal::PayloadDamaged
            })
        });
    }
}

/// Keeps pulls open for a consumer that waits at this offset, for as long as the caller holds the result.
pub fn await_batches(exchange: &Exchange, partition: &Partition, offset: Offset) -> Vec<Awaited> {
    let Some(connector) = &exchange.connector else { return Vec::new() };
    let (sources, linger) = awaiting::sources(&exchange.ledgers.consensus, partition, offset);
    sources.into_iter().filter_map(|source| connector.await_batches(partition.replica.ledger, source, linger)).collect()
}

fn prepare(connector: &dyn Payloads, reader: &Reader, org: &OrgId, entries: &[Arc<BatchEntry>]) {
    if let Some(config) = reader.config() {
        connector.read_ahead(&mut entries.iter().map_while(|entry| authorise(&config, org, entry).ok()));
    }
}

/// Asks the topic's contract whether we may fetch a batch. The reason for a denial goes to the log, because a Fetch
/// response has no room for it.
pub(crate) fn may_fetch(exchange: &Exchange, partition: &Partition, entry: &BatchEntry) -> Result<(), Refusal> {
    let ledgers = &exchange.ledgers;
    partition.replica.reader.may_fetch(&ledgers.org, entry, ledgers.access_ms()).map_err(|denied| {
        let FetchDenied::Because(reason) = denied else { return Refusal::PayloadUnreachable };
        if let Some(count) = exchange.undelivered.due((entry.sender.clone(), Refusal::TopicDenied), Instant::now()) {
            tracing::warn!(topic = %partition.topic.name, offset = entry.base_offset, reason, count, "the topic's contract denies fetches");
        }
        Refusal::TopicDenied
    })
}

/// Returns a file's manifest without its padding, as consumers get it, or `None` if the batch is not a manifest.
pub(crate) fn without_padding(batch: &Canonical) -> Option<Canonical> {
    let (name, json) = batch.as_single().filter(|(name, json)| Manifest::parse(name, json).is_ok())?;
    Canonical::single(batch.facts().max_timestamp_ms, Some(&name), json.trim_ascii_end()).ok()
}

fn marker(entry: &BatchEntry, leader_epoch: i32) -> Option<Stamped> {
    let producer = entry.send.producer?;
    let ending = entry.txn?.ending?;
    entry
        .is_marker()
        .then(|| Stamped::marker(entry.base_offset, producer, ending, entry.max_timestamp_ms(), leader_epoch))
}

/// Returns the batch of one entry, verified against the ledger, if the partition's state machine allows us to read it.
pub async fn payload(
    exchange: &Exchange,
    partition: &Partition,
    entry: &Arc<BatchEntry>,
    deadline: Instant,
) -> Result<Canonical, Refusal> {
    if holds::pauses(&partition.topic, &*partition.config()?, &exchange.ledgers.org, PartnerOperation::Read) {
        return Err(Refusal::PartnerHeld);
    }
    may_fetch(exchange, partition, entry)?;
    let mut payloads = payloads(exchange, partition, std::slice::from_ref(entry), deadline).await?;
    payloads.pop().unwrap_or(Err(Refusal::Internal))
}

/// Returns the batches of several entries. Batches from the same sender are pulled together.
async fn payloads(
    exchange: &Exchange,
    partition: &Partition,
    entries: &[Arc<BatchEntry>],
    deadline: Instant,
) -> Result<Vec<Result<Canonical, Refusal>>, Refusal> {
    let config = partition.config()?;
    let permits = entries.iter().map(|entry| authorise(&config, &exchange.ledgers.org, entry));
    let permits = permits.collect::<Result<Vec<_>, _>>().map_err(|_| Refusal::TopicDenied)?;
    permitted(exchange, partition, entries, &permits, deadline).await
}

/// Reads pieces of files, and returns a separate outcome for each. The organisation gets the pieces that it has sent
/// even if it may only write to the topic, or while they are quarantined.
pub async fn pieces(
    exchange: &Exchange,
    partition: &Partition,
    entries: &[Arc<BatchEntry>],
    deadline: Instant,
) -> Result<Vec<Result<Canonical, Refusal>>, Refusal> {
    let config = partition.config()?;
    let org = &exchange.ledgers.org;
    let permit = |entry: &Arc<BatchEntry>| {
        let reader = &partition.replica.reader;
        let entry = &match reader.is_live(entry) {
            true => entry.clone(),
            false => {
                kept_files::readable(&exchange.ledgers.consensus, reader, entry).ok_or(Refusal::OffsetOutOfRange)?
            }
        };
        if entry.sender != *org {
            if !partition.topic.allows(org, PartnerOperation::Read, exchange.ledgers.access_ms()) {
                return Err(Refusal::TopicDenied);
            }
            if holds::pauses(&partition.topic, &config, org, PartnerOperation::Read) {
                return Err(Refusal::PartnerHeld);
            }
            may_fetch(exchange, partition, entry)?;
        }
        authorise_sender(&config, org, entry).map_err(|_| Refusal::GatewayBehind)
    };
    let asked: Vec<_> = entries.iter().map(permit).collect();
    let (entries, permits): (Vec<_>, Vec<_>) =
        asked.iter().flatten().map(|it| (it.entry().clone(), it.clone())).unzip();
    let mut batches = permitted(exchange, partition, &entries, &permits, deadline).await?.into_iter();
    Ok(asked.into_iter().map(|permit| permit.and_then(|_| batches.next().ok_or(Refusal::Internal)?)).collect())
}

/// Asks the connector to read ahead the pieces that will be needed next.
pub fn prepare_pieces(exchange: &Exchange, partition: &Partition, entries: &[Arc<BatchEntry>]) {
    if let Some(connector) = &exchange.connector {
        prepare(&**connector, &partition.replica.reader, &exchange.ledgers.org, entries);
    }
}

async fn permitted(
    exchange: &Exchange,
    partition: &Partition,
    entries: &[Arc<BatchEntry>],
    permits: &[ReadPermit],
    deadline: Instant,
) -> Result<Vec<Result<Canonical, Refusal>>, Refusal> {
    let payloads = exchange.connector.as_ref().ok_or(Refusal::TopicDenied)?.read(permits, deadline).await;
    servable(exchange, partition, entries, payloads, deadline).await
}

/// Turns each payload into the batch that consumers may get: it must match its entry and pass the contract's check, and
/// erased records are removed.
pub(crate) async fn servable(
    exchange: &Exchange,
    partition: &Partition,
    entries: &[Arc<BatchEntry>],
    payloads: Vec<Result<Verified, DeliverError>>,
    deadline: Instant,
) -> Result<Vec<Result<Canonical, Refusal>>, Refusal> {
    if payloads.iter().any(Result::is_err) {
        exchange.unserved.note(&exchange.ledgers, partition, entries, &payloads);
    }
    let batch = |(entry, payload): (&Arc<BatchEntry>, Result<Verified, DeliverError>)| {
        let verified = payload.map_err(|error| refusal(&exchange.undelivered, partition, entry, &error))?;
        let refused = |reason: &dyn std::fmt::Display| {
            // The commitment matches, so the sender's gateway must have skipped its checks.
            if let Some(count) =
                exchange.undelivered.due((entry.sender.clone(), Refusal::PayloadDamaged), Instant::now())
            {
                tracing::warn!(ledger = %entry.ledger, offset = entry.base_offset, sender = %entry.sender, %reason, count,
                    "a payload is not the batch that its sender has announced");
            }
            Refusal::PayloadDamaged
        };
        let batch = canonical(&verified).map_err(|error| refused(&error))?;
        // A batch with more records than were announced would overlap the offsets of later batches.
        if batch.facts().record_count == entry.send.record_count {
            Ok((batch, verified.commitment()))
        } else {
            Err(refused(&"the number of records differs"))
        }
    };
    let mut batches = Vec::with_capacity(entries.len());
    for (entry, payload) in entries.iter().zip(payloads) {
        if payload.as_ref().is_err_and(|error| skip::passes(&exchange.ledgers, &partition.replica.reader, entry, error))
        {
            batches.push(empty(1).map_err(|_| Refusal::Internal));
            continue;
        }
        batches.push(match batch((entry, payload)) {
            Ok((batch, payload)) if entry.send.declaration.is_some() => {
                Box::pin(checked(exchange, entry, payload, batch, deadline)).await
            }
            other => other.map(|(batch, _)| batch),
        });
    }
    // Look up the erasures only now, because records may have been erased while the payloads were being read.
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

/// Runs the contract's `check` on a batch. A batch that fails loses all its records, so consumers skip it.
async fn checked(
    exchange: &Exchange,
    entry: &Arc<BatchEntry>,
    payload: Commitment,
    batch: Canonical,
    deadline: Instant,
) -> Result<Canonical, Refusal> {
    let passes = timeout_at(deadline, exchange.checker.passes(entry, payload, &batch)).await;
    Ok(if passes.map_err(|_| Refusal::PayloadUnreachable)?? { batch } else { batch.emptied() })
}

/// Removes erased records from a batch, so that an erasure takes effect at once, even while our stored copy still has
/// them.
async fn without_erased(entry: Arc<BatchEntry>, batch: &Canonical, erasures: Erasures) -> Result<Canonical, Refusal> {
    let all = erasures.touch(entry.base_offset, entry.last_offset());
    let thin =
        move |batch: &Canonical| without(batch, |record| all || erasures.covers_record(&entry, record.offset_delta));
    let thinned = with_records(batch, thin).await?.map_err(|_| Refusal::PayloadDamaged)?;
    Ok(thinned.unwrap_or_else(|| batch.clone()))
}

fn refusal(undelivered: &Undelivered, partition: &Partition, entry: &BatchEntry, error: &DeliverError) -> Refusal {
    let now =
        partition.replica.reader.entry_at(entry.base_offset).or_log("the fetch fails with its first error").flatten();
    if matches!(error, DeliverError::Pull(PullError::Rewritten { .. })) || now.is_some_and(|now| now.send != entry.send)
    {
        // The batch was rewritten during this fetch. Nothing has failed, and the next fetch finds the new form.
        return Refusal::PayloadUnreachable;
    }
    let refusal = match error {
        DeliverError::KeyLost | DeliverError::Pull(PullError::KeyLost { .. }) => {
            let reader = &partition.replica.reader;
            let last = entry.last_offset();
            if last < reader.log_start_offset() || reader.erasures().touch(entry.base_offset, last) {
                // The key was removed with its batch during this fetch.
                return Refusal::PayloadUnreachable;
            }
            Refusal::KeyLost
        }
        // The batch was dropped and was only to be kept for a sink, but no node that answers still has it.
        DeliverError::Outbox(OutboxError::Missing { .. }) | DeliverError::Pull(PullError::PeerLost { .. })
            if entry.dropped.is_some() && !partition.replica.reader.is_live(entry) =>
        {
            return Refusal::OffsetOutOfRange;
        }
        DeliverError::Outbox(OutboxError::Missing { .. }) | DeliverError::Pull(PullError::PeerLost { .. })
            if entry.is_in_place() =>
        {
            Refusal::OriginalGone
        }
        DeliverError::Outbox(OutboxError::Corrupt { .. }) => Refusal::PayloadDamaged,
        DeliverError::Outbox(_) | DeliverError::InboxUnavailable(_) | DeliverError::ShuttingDown => {
            Refusal::StoreUnavailable
        }
        // Retriable even if the partner denies access: our own ledger allows it, and a partner must not be able to stop
        // our consumers.
        DeliverError::Pull(_) | DeliverError::Late { .. } | DeliverError::Overtaken => Refusal::PayloadUnreachable,
        DeliverError::TooLarge { .. } => Refusal::BatchTooLarge,
    };
    metrics::counter!("waybill_delivery_failures_total", "reason" => format!("{refusal:?}")).increment(1);
    if let Some(count) = undelivered.due((entry.sender.clone(), refusal), Instant::now()) {
        tracing::warn!(topic = %partition.topic.name, ledger = %entry.ledger, offset = entry.base_offset, sender = %entry.sender,
            %error, count, "payloads cannot be delivered now (showing the latest failure)");
    }
    refusal
}

/// Limits logging of undeliverable payloads, by sender and reason. Consumers keep retrying each batch of a partner that
/// is down.
pub type Undelivered = LogLimiter<(OrgId, Refusal)>;

/// Logs that the ledger cannot be read.
pub fn internal(error: impl std::fmt::Display) -> Refusal {
    tracing::error!(%error, "the ledger cannot be read");
    Refusal::Internal
}

fn stamp(batch: &Canonical, entry: &BatchEntry, leader_epoch: i32) -> Stamped {
    if entry.log_append_time {
        batch.stamp_with_log_append_time(entry.base_offset, leader_epoch, entry.max_timestamp_ms())
    } else {
        batch.stamp(entry.base_offset, leader_epoch)
    }
}
