//! Plans a Fetch response from this node's ledgers, which know every batch's size. Payloads are read only once the plan
//! is worth sending, and partitions are then read independently.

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

/// The first version whose clients are sure to know zstd.
const ZSTD_SINCE: i16 = 10;
/// The most that one response carries, whatever the client asks for.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// How many entries are looked up at a time. Clients fetch 1 MiB by default, and Java's batches have a little less than 16 KiB.
const ENTRIES_AT_ONCE: usize = 80;

/// The contents of one response.
pub(super) struct Plan {
    pub(super) topics: Vec<PlannedTopic>,
    pub(super) isolation: Isolation,
    /// The total size of the planned batches.
    pub(super) bytes: usize,
    /// Whether a partition has a permanent error, which is returned without waiting.
    pub(super) refused: bool,
}

pub(super) struct PlannedTopic {
    pub(super) name: TopicName,
    pub(super) id: Uuid,
    /// `None` if it is refused, or all its partitions are idle.
    pub(super) real_id: Option<TopicId>,
    pub(super) partitions: Vec<PlannedPartition>,
}

/// A partition that may be read, or why it may not.
pub(super) struct PlannedPartition {
    pub(super) index: i32,
    pub(super) found: Result<Found, Refusal>,
}

#[derive(Default)]
pub(super) struct Found {
    pub(super) ends: Ends,
    /// The whole batches that fit. `None` for an awaited topic, and for a partition that is known to be idle.
    pub(super) batches: Option<(Partition, Wanted)>,
    /// For the event log, which is in memory, the batch itself.
    pub(super) events: Option<Stamped>,
}

impl Found {
    /// Whether a further fetch at this offset has nothing to do until the ledger changes. One at a distant sender of a lazy topic must
    /// keep its pull open.
    fn stays_empty(&self, exchange: &Exchange, offset: Offset) -> bool {
        let node = &exchange.ledgers.consensus;
        self.batches.as_ref().is_some_and(|(Partition { replica, .. }, _)| {
            offset == self.ends.high_watermark
                && (node.longest_round_trip() < FAR || !holds::pulls_lazily(node, replica.ledger))
        })
    }
}

/// The response's size limit. Only its first batch may exceed it.
pub(super) fn bytes_max(request: &FetchRequest) -> usize {
    limit(request.max_bytes).min(RESPONSE_BYTES_MAX)
}

impl Plan {
    /// Goes through the partitions in the client's order until the response is full.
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
                // After this error every client renews its metadata, and so finds the other partitions.
                if is_outdated { Err(Refusal::NotLeader) } else { known.map_err(|failure| failure.refusal) }
            };
            let partitions = topic.partitions.iter().map(|wanted| {
                if let Some(ends) = watched.idle(topic, wanted) {
                    return PlannedPartition { index: wanted.partition, found: Ok(Found { ends, ..Found::default() }) };
                }
                let left = limit(wanted.partition_max_bytes).min(bytes_max.saturating_sub(plan.bytes));
                let found = match resolved.get_or_init(resolve) {
                    Ok(named) if named.is_awaited() => nothing_yet(named, wanted),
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
                        let found = find(session, exchange, partition, wanted, isolation, (left, plan.bytes == 0))?;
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

    /// Whether no partition was asked for at all.
    pub(super) fn is_empty(&self) -> bool {
        self.topics.iter().all(|topic| topic.partitions.is_empty())
    }
}

/// Whether waiting may help. Such an error is returned only when the wait is over, or the client would retry in a tight
/// loop.
pub fn is_transient(refusal: Refusal) -> bool {
    matches!(
        refusal,
        Refusal::GatewayBehind | Refusal::PartnerHeld | Refusal::PayloadDamaged | Refusal::StoreUnavailable
    )
}

/// A client's byte limit. A negative one counts as zero.
fn limit(bytes: i32) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}

/// The result for an awaited topic, which is empty.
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
    (bytes_max, first_whole): (usize, bool),
) -> Result<Found, Refusal> {
    exchange.check_readable(&partition)?;
    partition.check_leader_epoch(wanted.current_leader_epoch)?;
    let reader = &partition.replica.reader;
    // Read before the high watermark, which they must not pass.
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
        // Nothing more will come from this node.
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

/// The bytes and the number of the batches from an offset on that fit; the first one is always included if `first_whole` says so.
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
