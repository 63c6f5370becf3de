//! This module plans a Fetch response without reading any payload.
//!
//! This node's ledgers know the size of every batch, so they suffice to decide which batches fit and whether
//! `min_bytes` is reached. Payloads are read only once the plan is worth sending. The plan gives each partition its
//! share of the bytes, so the partitions can then be read independently.

use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::{FetchRequest, TopicName};
use std::cell::OnceCell;
use uuid::Uuid;
use waybill_broker::access::Session;
use waybill_broker::exchange::Exchange;
use waybill_broker::exchange::deliver::{Isolation, Wanted, served_bytes};
use waybill_broker::leaders::Traffic;
use waybill_broker::session::Watched;
use waybill_ledger::organisation::AclOperation;
use waybill_node::delivery::awaiting::FAR;
use waybill_node::holds;
use waybill_node::ledgers::Partition;
use waybill_node::names::NamedTopic;
use waybill_observe::events;
use waybill_protocol::batch::Stamped;
use waybill_protocol::error::Refusal;
use waybill_protocol::fetch::encode::Ends;
use waybill_types::{Offset, TopicId};

/// The first version of Fetch whose clients are sure to support zstd.
const ZSTD_SINCE: i16 = 10;
/// The maximum size in bytes of the batches in one response, whatever the client asks for. Only an oversized first
/// batch may exceed it.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// How many ledger entries are looked up at a time. One look-up usually fills a fetch, since clients fetch 1 MiB by
/// default and the Java producer's batches are a little under 16 KiB.
const ENTRIES_AT_ONCE: usize = 80;

/// What one response will contain: for each partition, either the batches to read or an error.
pub(super) struct Plan {
    pub(super) topics: Vec<PlannedTopic>,
    pub(super) isolation: Isolation,
    /// The total size of the planned batches, in bytes.
    pub(super) bytes: usize,
    /// Whether any partition has an error that waiting cannot cure, in which case the response is sent at once.
    pub(super) refused: bool,
}

pub(super) struct PlannedTopic {
    pub(super) name: TopicName,
    pub(super) id: Uuid,
    /// The topic's id on the ledger, which can differ from the `id` that the client uses. It is `None` if the topic was
    /// refused, or was not resolved because all its partitions are idle.
    pub(super) real_id: Option<TopicId>,
    pub(super) partitions: Vec<PlannedPartition>,
}

/// One requested partition, with either what was found in it or the reason why it cannot be read.
pub(super) struct PlannedPartition {
    pub(super) index: i32,
    pub(super) found: Result<Found, Refusal>,
}

#[derive(Default)]
pub(super) struct Found {
    pub(super) ends: Ends,
    /// The partition and the range of whole batches to read from it. It is `None` for an awaited topic, for the event
    /// log, and for a partition that is known to be idle.
    pub(super) batches: Option<(Partition, Wanted)>,
    /// The batch to return if the topic is the event log. That log is in memory, so its batch is built during planning.
    pub(super) events: Option<Stamped>,
}

impl Found {
    /// Returns whether later fetches at this offset may skip the partition until its ledger changes.
    ///
    /// That is so if the offset is at the high watermark. The exception is a lazy topic when some node is distant:
    /// there the open pull lapses soon after a fetch, so every fetch must renew it.
    fn stays_empty(&self, exchange: &Exchange, offset: Offset) -> bool {
        let node = &exchange.ledgers.consensus;
        self.batches.as_ref().is_some_and(|(Partition { replica, .. }, _)| {
            offset == self.ends.high_watermark
                && (node.longest_round_trip() < FAR || !holds::pulls_lazily(node, replica.ledger))
        })
    }
}

/// Returns the response's size limit in bytes. Only the response's first batch may exceed it.
pub(super) fn bytes_max(request: &FetchRequest) -> usize {
    limit(request.max_bytes).min(RESPONSE_BYTES_MAX)
}

impl Plan {
    /// Plans a response by going through the partitions in the client's order, giving each the bytes that are still
    /// left.
    ///
    /// Partitions that `watched` knows to be idle are answered from there, without resolving or authorising their
    /// topic. Every other partition of an ordinary topic is added to `watched`, so that the fetch wakes up when it
    /// changes.
    pub(super) fn make(
        session: &Session,
        exchange: &Exchange,
        request: &FetchRequest,
        events_opened: Result<(), Refusal>,
        watched: &mut Watched,
    ) -> Self {
        let bytes_max = bytes_max(request);
        let isolation = Isolation::of(request.isolation_level);
        let mut plan = Plan { topics: Vec::with_capacity(request.topics.len()), isolation, bytes: 0, refused: false };
        for topic in &request.topics {
            let resolved = OnceCell::new();
            let resolve = || {
                let known = session.topic_by_name_or_id(&topic.topic, topic.topic_id, AclOperation::Read);
                let is_outdated = known.as_ref().is_ok_and(|it| session.context.placeholders.is_outdated(it, topic));
                // The client still fetches with the metadata of an awaited topic, which a real topic has replaced.
                // NOT_LEADER_OR_FOLLOWER makes every client refresh its metadata, and thus find the other partitions.
                if is_outdated { Err(Refusal::NotLeader) } else { known.map_err(|failure| failure.refusal) }
            };
            let partitions = topic.partitions.iter().map(|wanted| {
                if let Some(ends) = watched.idle(topic, wanted) {
                    return PlannedPartition { index: wanted.partition, found: Ok(Found { ends, ..Found::default() }) };
                }
                let left = limit(wanted.partition_max_bytes).min(bytes_max.saturating_sub(plan.bytes));
                let found = match resolved.get_or_init(resolve) {
                    Ok(named) if named.is_awaited() => nothing_yet(named, wanted),
                    Ok(named)
                        if named
                            .ledger(wanted.partition)
                            .is_ok_and(|it| exchange.probes.holds_up(&session.context, it)) =>
                    {
                        Err(Refusal::GatewayBehind)
                    }
                    Ok(named) if named.is_events() => named
                        .ledger(wanted.partition)
                        .and(events_opened)
                        .and_then(|()| find_events(exchange, wanted, left, plan.bytes == 0)),
                    Ok(named) => exchange.partition(named, wanted.partition).and_then(|partition| {
                        watched.watch(topic, wanted, &partition.replica);
                        if session.follows_leaders() {
                            let listener = &session.context.listener;
                            exchange.redirects.check(partition.replica.ledger, listener, Traffic::Fetch)?;
                        }
                        let found = find(session, exchange, partition, wanted, isolation, left, plan.bytes == 0)?;
                        if !named.is_unbound() && found.stays_empty(exchange, wanted.fetch_offset) {
                            watched.note_idle(topic, wanted, found.ends);
                        }
                        Ok(found)
                    }),
                    Err(refusal) => Err(*refusal),
                };
                match &found {
                    Ok(Found { events: Some(batch), .. }) => plan.bytes += batch.size_bytes(),
                    Ok(found) => plan.bytes += found.batches.as_ref().map_or(0, |(_, wanted)| wanted.bytes_max),
                    Err(refusal) => plan.refused |= !is_transient(*refusal),
                }
                PlannedPartition { index: wanted.partition, found }
            });
            let partitions = partitions.collect();
            let real_id = resolved.get().and_then(|named| Some(named.as_ref().ok()?.topic.id));
            plan.topics.push(PlannedTopic { name: topic.topic.clone(), id: topic.topic_id, real_id, partitions });
        }
        plan
    }

    /// Returns whether the request names no partition at all.
    pub(super) fn is_empty(&self) -> bool {
        self.topics.iter().all(|topic| topic.partitions.is_empty())
    }
}

/// Returns whether waiting may cure this error. Such an error does not end a fetch's wait, because the client would
/// otherwise retry in a tight loop.
pub fn is_transient(refusal: Refusal) -> bool {
    matches!(
        refusal,
        Refusal::GatewayBehind
            | Refusal::NotRejoined
            | Refusal::PartnerHeld
            | Refusal::PayloadDamaged
            | Refusal::StoreUnavailable
    )
}

/// Converts a client's byte limit. A negative limit counts as zero.
fn limit(bytes: i32) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}

/// Plans a partition of an awaited topic. Such a topic has not been created or shared yet, so it is empty and only
/// offset 0 is valid.
fn nothing_yet(topic: &NamedTopic, wanted: &FetchPartition) -> Result<Found, Refusal> {
    match wanted.fetch_offset {
        _ if !topic.has(wanted.partition) => Err(Refusal::UnknownTopicOrPartition),
        0 => Ok(Found::default()),
        _ => Err(Refusal::OffsetOutOfRange),
    }
}

fn find_events(
    exchange: &Exchange,
    wanted: &FetchPartition,
    bytes_max: usize,
    first_whole: bool,
) -> Result<Found, Refusal> {
    exchange.ledgers.organisation().events(|log| {
        Ok(Found {
            ends: Ends { log_start_offset: log.start(), last_stable_offset: log.end(), high_watermark: log.end() },
            batches: None,
            events: events::topic::batch(log, wanted.fetch_offset, bytes_max, first_whole)?,
        })
    })
}

fn find(
    session: &Session,
    exchange: &Exchange,
    partition: Partition,
    wanted: &FetchPartition,
    isolation: Isolation,
    bytes_max: usize,
    first_whole: bool,
) -> Result<Found, Refusal> {
    exchange.check_readable(&partition)?;
    partition.check_leader_epoch(wanted.current_leader_epoch)?;
    let reader = &partition.replica.reader;
    // The ledger advances while we read it. Read these offsets before the high watermark, so that none of them can
    // exceed it.
    let end = isolation.end(reader);
    let last_stable_offset = reader.last_stable_offset();
    let log_start_offset = reader.log_start_offset();
    let high_watermark = reader.high_watermark();
    if wanted.fetch_offset < log_start_offset {
        return Err(Refusal::OffsetOutOfRange);
    }
    if wanted.fetch_offset > reader.log_end_offset() {
        let is_mistaken =
            exchange.is_settled(&partition) && exchange.redirects.is_out_of_range(&partition, wanted.fetch_offset);
        return Err(if is_mistaken { Refusal::OffsetOutOfRange } else { Refusal::GatewayBehind });
    }
    if wanted.fetch_offset == high_watermark && partition.has_halted() {
        // Our replica has halted and the consumer has read all that it executed, so nothing more will come from this
        // node.
        return Err(Refusal::StoreUnavailable);
    }
    if session.context.version < ZSTD_SINCE && is_zstd(&partition) {
        return Err(Refusal::UnsupportedCompression);
    }
    let mut wanted = Wanted { offsets: wanted.fetch_offset..end, isolation, bytes_max, batch_count: 0, first_whole };
    (wanted.bytes_max, wanted.batch_count) = fitting(&partition, wanted.clone())?;
    Ok(Found {
        ends: Ends { log_start_offset, last_stable_offset, high_watermark },
        batches: Some((partition, wanted)),
        events: None,
    })
}

/// Returns the total size in bytes and the number of the batches in `offsets` that fit into `bytes_max`. With
/// `first_whole`, the first batch is included even if it does not fit.
fn fitting(
    partition: &Partition,
    Wanted { offsets, bytes_max, first_whole, .. }: Wanted,
) -> Result<(usize, usize), Refusal> {
    let mut bytes = 0;
    let mut count = 0;
    let erasures = partition.replica.reader.erasures();
    for page in partition.replica.reader.pages(offsets).page_size(ENTRIES_AT_ONCE) {
        let entries = page.map_err(|error| {
            tracing::error!(parent: &partition.replica.span(), %error, "the ledger cannot be read");
            Refusal::Internal
        })?;
        for entry in &entries {
            let with_this = bytes + served_bytes(entry, &erasures);
            let is_included = bytes == 0 && first_whole;
            if with_this > bytes_max && !is_included {
                return Ok((bytes, count));
            }
            bytes = with_this;
            count += 1;
        }
    }
    Ok((bytes, count))
}

/// Whether the topic is configured for zstd, which old clients cannot read (KIP-110). As in Kafka, only the setting
/// counts and batches are not inspected: some clients support zstd but fetch with version 4 (rskafka).
fn is_zstd(partition: &Partition) -> bool {
    partition.topic.policy.settings.iter().any(|(name, value)| name == "compression.type" && value == "zstd")
}
