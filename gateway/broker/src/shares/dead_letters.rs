//! This module writes the records that share groups reject or give up to their dead-letter topics (KIP-1191).
//!
//! A dead letter is first recorded on the organisation's ledger, and is removed from there once the topic has it. So no
//! letter is lost, but one can be written twice after a crash. Kafka drops a letter after five attempts, whereas here
//! it waits for the operator.

use super::reading::{self, Source};
use crate::exchange::Exchange;
use crate::exchange::deliver::Isolation;
use crate::exchange::publish::{Batch, acknowledge};
use crate::groups::coordinator::Coordinator;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_connector::Acks;
use waybill_groups::settings::DeadLetters;
use waybill_groups::share::{Acquired, ShareGroup};
use waybill_ledger::findings::{Check, Finding, Subject, Watch};
use waybill_ledger::organisation::{Configured, DeadLetter, Outstanding};
use waybill_node::coordination::CoordinatorState;
use waybill_node::ledgers::Partition;
use waybill_node::log_limiter::LogLimiter;
use waybill_node::names::{NamedTopic, Naming, events_topic};
use waybill_node::payloads::with_records;
use waybill_node::policy::settings::{DEAD_LETTERS, min_insync};
use waybill_node::registry::member_limits;
use waybill_protocol::batch::build::Builder;
use waybill_protocol::batch::{self, Canonical, HEADER_BYTES, read_each};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::access::PartnerOperation;
use waybill_types::{LedgerId, Offset};

/// How long letters collect between two rounds.
const LINGER: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long letters may fail before an alert, and the interval at which it is repeated.
const ALERT_EVERY: Duration = Duration::from_secs(60);
/// For reading the records, and again for writing the letters.
const TIMEOUT: Duration = Duration::from_secs(10);
const PARTITIONS_AT_ONCE: usize = 16;
/// The most letters of one partition in a round.
const LETTERS_MAX: usize = 1000;
/// The lower limit on letters that applies if their records are copied, because each record may have to be read from a
/// different batch.
const COPIES_MAX: usize = 64;
/// What a record takes besides its key, value and headers, and a header besides its name and value.
const OVERHEAD_BYTES: usize = 32;

/// A record's key and value.
type Content = [Option<Bytes>; 2];

/// One record that waits.
struct Letter {
    offset: Offset,
    deliveries: u16,
    cause: DeadLetter,
}

/// Writes letters whenever this node is the coordinator, until it stops.
pub async fn run(groups: &Coordinator, exchange: &Exchange, naming: &Naming) {
    let mut state = groups.state();
    let logged = LogLimiter::default();
    // For each group whose letters have failed in the last round, when its next alert is due.
    let mut alerts_at = BTreeMap::new();
    let mut _watch;
    loop {
        let is_active = matches!(*state.borrow_and_update(), CoordinatorState::Active(_));
        let waiting = if is_active { groups.ledger().dead_letters() } else { Vec::new() };
        let writes = waiting.into_iter().map(|(group, ledger, records)| async move {
            let written = write(groups, exchange, naming, &group, ledger, &records).await;
            (group, written)
        });
        let results: Vec<_> = stream::iter(Vec::from_iter(writes)).buffer_unordered(PARTITIONS_AT_ONCE).collect().await;
        for (group, written) in &results {
            if let Err(Failure { refusal, reason }) = written
                && logged.due(group.clone(), Instant::now()).is_some()
            {
                tracing::warn!(group, ?refusal, reason, "a share group's dead letters are not written yet");
            }
        }
        alerts_at = raise_due_alerts(exchange, &results, &alerts_at);
        let written = results.iter().map(|(group, _)| group).filter(|group| !alerts_at.contains_key(*group));
        _watch = watch(exchange, written.cloned().collect());
        sleep(LINGER).await;
        tokio::select! {
            () = groups.dead_letters.notified() => {}
            Ok(()) = state.changed() => {}
            () = sleep(RETRY_PAUSE), if !results.is_empty() => {}
        }
    }
}

/// Raises an alert for each group whose letters keep failing, and returns when the next ones are due.
fn raise_due_alerts(
    exchange: &Exchange,
    results: &[(String, Result<(), Failure>)],
    alerts_at: &BTreeMap<String, Instant>,
) -> BTreeMap<String, Instant> {
    let now = Instant::now();
    let failures = results.iter().filter_map(|(group, written)| Some((group, written.as_ref().err()?)));
    let mut next = BTreeMap::new();
    for (group, failure) in BTreeMap::from_iter(failures) {
        // A topic that is unfit stays so until an operator acts, whereas most other failures pass.
        let first_at = if failure.refusal == Refusal::InvalidConfig { now } else { now + ALERT_EVERY };
        let mut alert_at = alerts_at.get(group).copied().unwrap_or(first_at);
        if alert_at <= now {
            let finding = Finding::failed(Check::DeadLettersWait, Subject::Node(exchange.ledgers.node));
            let reason = failure.reason.clone().unwrap_or_else(|| format!("{:?}", failure.refusal));
            exchange.ledgers.consensus.findings().raise(finding.with("group", group).with("reason", reason));
            alert_at = now + ALERT_EVERY;
        }
        next.insert(group.clone(), alert_at);
    }
    next
}

/// Ends the alerts about the groups that have no letters left, or whose letters were `written` in the last round.
fn watch(exchange: &Exchange, written: BTreeSet<String>) -> Watch {
    let ledgers = exchange.ledgers.clone();
    exchange.ledgers.consensus.findings().watch(&[Check::DeadLettersWait], move |finding| {
        written.iter().any(|group| finding.has("group", group))
            || !ledgers.organisation().dead_letters().iter().any(|(group, ..)| finding.has("group", group))
    })
}

/// Writes the first of a partition's letters, as one batch.
async fn write(
    groups: &Coordinator,
    exchange: &Exchange,
    naming: &Naming,
    group: &str,
    ledger: LedgerId,
    records: &[Outstanding],
) -> Result<(), Failure> {
    let settings = groups.ledger().settings(&Configured::Group(group.to_owned()));
    let letters = records.iter().flat_map(|it| {
        let offsets = it.first..it.first + Offset::from(it.count);
        offsets.filter_map(|offset| Some(Letter { offset, deliveries: it.deliveries, cause: it.dead_letter? }))
    });
    let mut end = Offset::MAX;
    // The letters are discarded if the group has no dead-letter topic any more, since the operator no longer wants
    // them. They are also discarded if they come from that topic itself, because the group would loop.
    let is_source = |name| naming.names().find(name).is_ok_and(|named| named.topic.id == ledger.topic);
    if let Some(DeadLetters { topic, copies_records }) = DeadLetters::of(&settings).filter(|it| !is_source(it.topic)) {
        let destination = destination(exchange, naming, topic, ledger.partition)?;
        let source = naming.names().find_by_id(ledger.topic);
        let letters: Vec<_> = letters.take(if copies_records { COPIES_MAX } else { LETTERS_MAX }).collect();
        let contents = match source.as_ref().filter(|_| copies_records) {
            Some(source) => contents(exchange, source, ledger.partition, &letters).await?,
            None => BTreeMap::new(),
        };
        let used_name = groups.ledger().group_topics(group).committed_as.get(&ledger.topic).cloned();
        let name = used_name.or(source.map(|named| named.name)).unwrap_or_else(|| ledger.topic.to_string());
        let bytes_max = destination.config()?.batch_bytes_limit as usize;
        let origin = Origin { group, topic: &name, partition: ledger.partition };
        let (batch, count) = origin.batch(&letters, contents, exchange.ledgers.now_ms() as i64, bytes_max);
        publish(exchange, &destination, batch).await?;
        metrics::counter!("waybill_share_dead_letters_total").increment(count as u64);
        end = letters[count - 1].offset + 1;
    }
    // Remove each run separately, because a record between two runs may have become a dead letter in the meantime.
    let done: Vec<_> = records.iter().map(|it| it.first..end.min(it.first + Offset::from(it.count))).collect();
    let remove = move |group: &mut ShareGroup, _| {
        done.into_iter().for_each(|offsets| group.remove_dead_letters(ledger, offsets))
    };
    Ok(groups.change_shares(group, remove).await?)
}

/// The partition for the letters of the source's partition with this index.
fn destination(exchange: &Exchange, naming: &Naming, name: &str, index: u32) -> Result<Partition, Failure> {
    let unfit =
        |wanted: &str| Failure::new(Refusal::InvalidConfig, format!("the dead-letter topic '{name}' must {wanted}"));
    let found = naming.names().find(name).ok().filter(NamedTopic::has_ledgers);
    let topic = found.ok_or_else(|| unfit("exist"))?.topic;
    if topic.owner != exchange.ledgers.org {
        return Err(unfit("be one of your own"));
    }
    // No user's ACLs are checked for this write, so the topic's own settings must allow it.
    if !topic.policy.settings.iter().any(|(name, value)| name == DEAD_LETTERS && value.eq_ignore_ascii_case("true")) {
        return Err(unfit(&format!("have {DEAD_LETTERS}=true")));
    }
    let partition = exchange.ledgers.partition(&topic, (index as usize % topic.partitions.len()) as i32)?;
    let config = partition.config()?;
    if config.has_files || config.compacted || config.conditions.contract.is_some() {
        return Err(unfit("have no files, compaction or contract"));
    }
    Ok(partition)
}

/// Reads the keys and values of the letters' records, as far as we still have them and may read them. It fails if a
/// later attempt might find more.
async fn contents(
    exchange: &Exchange,
    named: &NamedTopic,
    index: u32,
    letters: &[Letter],
) -> Result<BTreeMap<Offset, Content>, Refusal> {
    let ledgers = &exchange.ledgers;
    let mut contents = BTreeMap::new();
    let (source, log_start) = if named.topic.id == events_topic::ID {
        (Source::Events, ledgers.organisation().events(|log| log.start()))
    } else if named.topic.allows(&ledgers.org, PartnerOperation::Read, ledgers.access_ms()) {
        let partition = ledgers.partition(&named.topic, index as i32)?;
        exchange.check_readable(&partition)?;
        let log_start = partition.replica.reader.log_start_offset();
        (Source::Partition(partition), log_start)
    } else {
        return Ok(contents);
    };
    let kept = letters.iter().filter(|letter| letter.offset >= log_start);
    let wanted: Vec<_> = kept.map(|it| Acquired { start: it.offset, end: it.offset + 1, delivery_count: 0 }).collect();
    let delivery =
        reading::read(exchange, &source, Isolation::ReadUncommitted, &wanted, Instant::now() + TIMEOUT).await;
    if let Some(refusal) =
        delivery.refusal.filter(|refusal| !matches!(refusal, Refusal::TopicDenied | Refusal::KeyLost))
    {
        return Err(refusal);
    }
    for stamped in delivery.batches {
        let base_offset = stamped.header().base_offset;
        let wanted = wanted.clone();
        let (header, records) = stamped.into_parts();
        let select = move |batch: &Canonical| {
            let mut found = Vec::new();
            // Ignore a batch that cannot be decoded: that may well be why the record has failed. Its letter then has no
            // content.
            let _ = read_each(batch, |record| {
                let offset = base_offset + record.offset;
                if wanted.binary_search_by_key(&offset, |it| it.start).is_ok() {
                    found.push((offset, [record.key, record.value]));
                }
            });
            found
        };
        contents.extend(with_records(&Canonical::from_parts(&header, records)?, select).await?);
    }
    Ok(contents)
}

/// What the letters of one batch have in common.
struct Origin<'a> {
    group: &'a str,
    topic: &'a str,
    partition: u32,
}

impl Origin<'_> {
    /// Builds a batch of the first letters that fit, and returns it with their number. A letter whose record could
    /// never fit is written without that record's key and value.
    fn batch(
        &self,
        letters: &[Letter],
        mut contents: BTreeMap<Offset, Content>,
        now_ms: i64,
        bytes_max: usize,
    ) -> (Bytes, usize) {
        let mut builder = Builder::new(now_ms);
        let mut bytes = HEADER_BYTES;
        let mut count = 0;
        for letter in letters {
            let headers = self.headers(letter);
            let bare = OVERHEAD_BYTES
                + headers.iter().map(|(name, value)| OVERHEAD_BYTES + name.len() + value.len()).sum::<usize>();
            let size = |content: &Content| bare + content.iter().flatten().map(Bytes::len).sum::<usize>();
            let content = contents.remove(&letter.offset).filter(|content| HEADER_BYTES + size(content) <= bytes_max);
            let content = content.unwrap_or_default();
            bytes += size(&content);
            if bytes > bytes_max && count > 0 {
                break;
            }
            let [key, value] = content;
            builder = builder.record_with_headers(now_ms, key.as_deref(), value.as_deref(), &headers);
            count += 1;
        }
        (builder.build(), count)
    }

    /// Kafka's names and messages.
    fn headers(&self, letter: &Letter) -> [(&'static str, String); 6] {
        let message = match letter.cause {
            DeadLetter::Rejected => "Offset rejected by client.",
            DeadLetter::Exhausted => "Offset delivery count exceeded the threshold.",
        };
        [
            ("__dlq.errors.topic", self.topic.into()),
            ("__dlq.errors.partition", self.partition.to_string()),
            ("__dlq.errors.offset", letter.offset.to_string()),
            ("__dlq.errors.group", self.group.into()),
            ("__dlq.errors.delivery.count", letter.deliveries.to_string()),
            ("__dlq.errors.message", message.into()),
        ]
    }
}

async fn publish(exchange: &Exchange, partition: &Partition, bytes: Bytes) -> Result<(), Failure> {
    let canonical = batch::produced(bytes).map_err(Refusal::from)?;
    let since = Instant::now();
    member_limits::check_room(&exchange.ledgers, &partition.topic)?;
    exchange.check_writable(partition, &*partition.config()?, since).await?;
    let room = exchange.room_for_batch(canonical.facts().size_bytes).await?;
    let acks = Acks::All(min_insync(&partition.topic.policy.settings));
    let batch = Batch { canonical, acks, txn_number: None, declaration: None, piece: None, in_place: None };
    let ordering = exchange.publisher(partition)?.publish(batch, room)?.executed();
    let executed = exchange.quorums.wait(partition, since, since + TIMEOUT, ordering).await;
    let (executed, _) = executed.map_err(|reason| Failure::new(Refusal::QuorumUnavailable, reason))??;
    Ok(acknowledge(executed.outcome).map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_keeps_to_the_topics_limit_and_a_record_that_cannot_is_left_out() {
        let origin = Origin { group: "packers", topic: "orders", partition: 0 };
        let letters = [0, 1, 2].map(|offset| Letter { offset, deliveries: 1, cause: DeadLetter::Rejected });
        let contents =
            [(0, 5000), (1, 1000), (2, 1000)].map(|(offset, size)| (offset, [None, Some(vec![0; size].into())]));
        let (bytes, count) = origin.batch(&letters, contents.into(), 1, 2500);
        let records = batch::read_for_receipt(&bytes).unwrap();
        let sizes: Vec<_> = records.iter().map(|record| record.value.as_ref().map(Bytes::len)).collect();
        assert_eq!((count, sizes, records[1].headers[2].1.as_deref()), (2, vec![None, Some(1000)], Some(&b"1"[..])));
        assert!(bytes.len() <= 2500);
    }
}
