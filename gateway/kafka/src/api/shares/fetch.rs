//! This module serves ShareFetch, versions 1 and 2.
//!
//! A request first applies its acknowledgements, and then waits up to `max_wait_ms` for records to acquire.
//!
//! - Permission is checked before records are acquired, and again for every batch, as in Fetch.
//! - Acquired records that cannot be read now are given back to the coordinator, which does not count that as a
//!   delivery. If waiting may help, the partition is reported without an error, because an error would only make
//!   members refresh their metadata.

use super::acknowledge::{self, Results, Sent};
use super::{error, member};
use crate::api::direct::records::why_unread;
use crate::api::fetch::{PULL_WAIT_MIN, READ_AT_ONCE, RESPONSE_BYTES_MAX, WAIT_MAX, is_transient};
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use kafka_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, PartitionData, ShareFetchableTopicResponse,
};
use kafka_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use waybill_broker::access::{Authorised, Session};
use waybill_broker::broker::Broker;
use waybill_broker::exchange::deliver::Isolation;
use waybill_broker::leaders::Traffic;
use waybill_broker::quotas::answer_bytes_max;
use waybill_broker::shares::reading::{Delivery, Source};
use waybill_broker::shares::sessions::{CLOSING, Key, OPENING};
use waybill_broker::shares::{Demand, Member, Wanted, reading};
use waybill_groups::share::{Acquired, Budget, Unserved};
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_node::ledgers::Changes;
use waybill_node::names::NamedTopic;
use waybill_observe::detector::Signal;
use waybill_observe::events;
use waybill_protocol::batch::Stamped;
use waybill_protocol::error::codes::ANY_VERSION;
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::wire::response::{EncodeError, Response, throttle_time_ms};
use waybill_protocol::wire::versions::Api;
use waybill_tasks::{BoxFuture, Tasks};
use waybill_types::LedgerId;

/// The value on the wire of `share.acquire.mode=record_limit`.
const RECORD_LIMIT: i8 = 1;
/// How often a waiting fetch asks the coordinator again. It has to poll, because no ledger shows the records that
/// another fetch has given back.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The first pause while the coordinator's node is behind this one. Each further one is twice as long.
const BEHIND_PAUSE: Duration = Duration::from_millis(2);

/// Serves a ShareFetch request. If the client is over its quota, the response carries a throttle time, which mutes the
/// connection.
pub async fn handle(
    session: &Session,
    broker: &Broker,
    request: ShareFetchRequest,
    stop: &Tasks,
) -> Result<Response, EncodeError> {
    let context = &session.context;
    let (body, bytes) = answer(session, broker, &request, stop).await.unwrap_or_else(|failure| {
        let (code, message) = error(Some(&failure));
        (ShareFetchResponse::default().with_error_code(code).with_error_message(message), 0)
    });
    let throttle_time = broker.quotas.charge(context, QuotaKey::ConsumerByteRate, bytes);
    let mut response = context.answer(Api::ShareFetch, &body.with_throttle_time_ms(throttle_time_ms(throttle_time)))?;
    response.throttle_time = throttle_time;
    Ok(response)
}

/// Builds the response, and returns it with the total size of its batches in bytes.
async fn answer(
    session: &Session,
    broker: &Broker,
    request: &ShareFetchRequest,
    stop: &Tasks,
) -> Result<(ShareFetchResponse, usize), Failure> {
    let shares = &broker.shares;
    let epoch = request.share_session_epoch;
    let member = member(session, request.group_id.as_ref(), request.member_id.as_ref())?;
    let deadline = Instant::now() + Duration::from_millis(request.max_wait_ms.max(0) as u64).min(WAIT_MAX);
    let sent = acknowledgements(request);
    check(request, !sent.is_empty()).map_err(|reason| Failure::new(Refusal::InvalidRequest, reason))?;
    if epoch == OPENING
        && let Err(refusal) = shares.open_session(&member, &session.context.lifetime)
    {
        // Wait out `max_wait_ms` before refusing, as Kafka does. Otherwise the client would ask again at once.
        tokio::select! {
            () = sleep_until(deadline) => {}
            () = stop.stopping() => {}
        }
        return Err(Failure::new(refusal, "this gateway has reached its group.share.max.share.sessions"));
    }
    let added = request.topics.iter().flat_map(|it| it.partitions.iter().map(|one| (it.topic_id, one.partition_index)));
    let forgotten =
        request.forgotten_topics_data.iter().flat_map(|it| it.partitions.iter().map(|one| (it.topic_id, *one)));
    let mut keys = shares.continue_session(&member, epoch, added, forgotten)?;
    let acknowledged = acknowledge::apply(session, shares, &member, sent, request.is_renew_ack).await?;
    if epoch == CLOSING {
        shares.close_session(&member).await;
    }
    let mut delivered = BTreeMap::new();
    if !keys.is_empty() && !request.is_renew_ack {
        // Rotate the partitions with each request, so that they take turns at having the first claim on the response's
        // budget.
        let first = epoch as usize % keys.len();
        keys.rotate_left(first);
        let fetch = Fetch { session, broker, member: &member, request, deadline, delivered: BTreeMap::new() };
        delivered = fetch.run(&keys, stop).await;
    }
    if epoch == OPENING {
        keys.into_iter().for_each(|key| _ = delivered.entry(key).or_default());
    }
    let bytes = delivered.values().flat_map(|delivery| &delivery.batches).map(Stamped::size_bytes).sum();
    let lock_duration_ms = broker.groups.share_settings(&member.group).lock_duration_ms;
    let response = response(delivered, &acknowledged, session.context.software.is_java());
    Ok((response.with_acquisition_lock_timeout_ms(lock_duration_ms as i32), bytes))
}

fn acknowledgements(request: &ShareFetchRequest) -> BTreeMap<Key, Vec<Sent<'_>>> {
    let mut sent = BTreeMap::<Key, Vec<Sent>>::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            for it in &partition.acknowledgement_batches {
                let batch = Sent { first: it.first_offset, last: it.last_offset, types: &it.acknowledge_types };
                sent.entry((topic.topic_id, partition.partition_index)).or_default().push(batch);
            }
        }
    }
    sent
}

fn check(request: &ShareFetchRequest, acknowledges: bool) -> Result<(), &'static str> {
    if request.is_renew_ack
        && [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms] != [0; 4]
    {
        Err("a request that renews locks must have 0 as its limits and its wait")
    } else if request.share_session_epoch == OPENING && acknowledges {
        Err("a request that opens a session cannot acknowledge records")
    } else {
        Ok(())
    }
}

/// One request's wait for records.
struct Fetch<'a> {
    session: &'a Session,
    broker: &'a Broker,
    member: &'a Member,
    request: &'a ShareFetchRequest,
    deadline: Instant,
    /// The partitions that have records or have failed. They are not tried again.
    delivered: BTreeMap<Key, Delivery>,
}

/// A partition that the member may read now.
struct Readable {
    key: Key,
    source: Source,
    wanted: Wanted,
}

impl Fetch<'_> {
    async fn run(mut self, keys: &[Key], stop: &Tasks) -> BTreeMap<Key, Delivery> {
        let ledgers = &self.broker.ledgers;
        let group = self.member.group.as_str();
        let mut changes = Changes::of(ledgers);
        let mut behind_pause = BEHIND_PAUSE;
        loop {
            // Read the revisions before looking at the partitions, so that a change during the look is not missed.
            let revisions = || (ledgers.organisation().share_version(group), ledgers.organisation().access_revision());
            let seen = revisions();
            let isolation = Isolation::of(self.broker.groups.share_settings(group).reads_committed.into());
            let (readable, mut grown) = self.look(keys, isolation).await;
            let has_events = readable.iter().any(|it| matches!(it.source, Source::Events));
            let is_behind = self.acquire(readable, isolation).await;
            let has_records = self.delivered.values().any(|delivery| !delivery.acquired.is_empty());
            let errors = self.delivered.values().filter(|delivery| delivery.refusal.is_some_and(is_reported)).count();
            if has_records || errors == keys.len() || Instant::now() >= self.deadline || stop.is_stopping() {
                return self.delivered;
            }
            let pause = if is_behind { behind_pause } else { LOOK_EVERY };
            behind_pause = LOOK_EVERY.min(2 * behind_pause);
            let changed = async {
                while revisions() == seen {
                    changes.next().await;
                    if has_events {
                        break;
                    }
                }
            };
            tokio::select! {
                Some(()) = grown.next() => {}
                () = changed => {}
                () = sleep_until(self.deadline.min(Instant::now() + pause)) => {}
                () = stop.stopping() => return self.delivered,
            }
        }
    }

    /// Returns the partitions that can be read, and futures that each complete when one of those partitions executes a
    /// block. The errors of the other partitions are recorded in `delivered`.
    async fn look(
        &mut self,
        keys: &[Key],
        isolation: Isolation,
    ) -> (Vec<Readable>, FuturesUnordered<BoxFuture<'static, ()>>) {
        let mut readable = Vec::new();
        let grown = FuturesUnordered::new();
        let early = self.broker.groups.ledger().group_topics(&self.member.group);
        for of_topic in keys.chunk_by(|(one, _), (next, _)| one == next) {
            let named = super::topic(self.session, of_topic[0].0, AclOperation::Read);
            if let Ok(named) = &named {
                self.broker.naming.bind_names([&**named].into_iter()).await;
            }
            for &key in of_topic {
                if self.delivered.contains_key(&key) {
                    continue;
                }
                let opened = match &named {
                    Ok(named) if named.is_awaited() && named.has(key.1) => continue,
                    Ok(named) => self.open(named, key.1).await.map(|source| (named, source)),
                    Err(failure) => Err(failure.refusal),
                };
                let (named, source) = match opened {
                    Ok(opened) => opened,
                    Err(refusal) => {
                        self.delivered.insert(key, Delivery::refused(&[], refusal));
                        continue;
                    }
                };
                let offsets = match &source {
                    Source::Partition(partition) => {
                        let mut progress = partition.replica.progress();
                        let before = progress.borrow().executed;
                        grown.push(Box::pin(async move {
                            if progress.wait_for(|now| now.executed != before).await.is_err() {
                                std::future::pending().await
                            }
                        }) as BoxFuture<_>);
                        isolation.readable_offsets(&partition.replica.reader)
                    }
                    Source::Events => self.broker.ledgers.organisation().events(|log| log.offsets()),
                };
                let wanted = Wanted {
                    ledger: LedgerId::new(named.topic.id, key.1 as u32),
                    partition_count: named.topic.partitions.len() as u32,
                    start: offsets.start,
                    end: offsets.end,
                    is_early: early.early.contains_key(&named.name),
                };
                readable.push(Readable { key, source, wanted });
            }
        }
        (readable, grown)
    }

    async fn open(&self, named: &Authorised<NamedTopic>, index: i32) -> Result<Source, Refusal> {
        if named.is_events() {
            named.ledger(index)?;
            return events::topic::open_at(&self.broker.events, 0).await.map(|()| Source::Events);
        }
        let exchange = &self.broker.exchange;
        let partition = exchange.partition(named, index)?;
        exchange.redirects.check(partition.replica.ledger, &self.session.context.listener, Traffic::Fetch)?;
        exchange.check_readable(&partition)?;
        Ok(Source::Partition(partition))
    }

    /// Acquires records and reads them. Returns whether the coordinator is behind.
    async fn acquire(&mut self, mut readable: Vec<Readable>, isolation: Isolation) -> bool {
        let Broker { shares, exchange, groups, .. } = self.broker;
        // Do not ask the coordinator about partitions in which the group has finished every record. A new session
        // always asks, so that a group whose offsets an operator has set still records its topics' partition counts.
        let is_opening = self.request.share_session_epoch == OPENING;
        readable.retain(|Readable { wanted, .. }| {
            let committed = groups.ledger().committed(&self.member.group, wanted.ledger.topic, wanted.ledger.partition);
            is_opening || committed.is_none_or(|committed| committed.offset < wanted.end)
        });
        if readable.is_empty() {
            return false;
        }
        // Without a coordinator, or before the member's first heartbeat, there is nothing to get.
        let Ok(acquisition) = shares.acquire(self.member, self.demand(&readable, isolation)).await else {
            return false;
        };
        // Limit the read to a quarter of the lock duration, so that the member receives the records with most of their
        // locks' time left.
        let patience = Duration::from_millis(groups.share_settings(&self.member.group).lock_duration_ms / 4);
        let deadline = self.deadline.min(Instant::now() + patience).max(Instant::now() + PULL_WAIT_MIN);
        let acquired = readable.into_iter().zip(acquisition.partitions).filter(|(_, acquired)| !acquired.is_empty());
        let reads = acquired.map(|(readable, acquired): (Readable, Vec<Acquired>)| async move {
            let delivery = reading::read(exchange, &readable.source, isolation, &acquired, deadline).await;
            (readable, delivery)
        });
        let deliveries: Vec<_> = stream::iter(Vec::from_iter(reads)).buffered(READ_AT_ONCE).collect().await;
        let mut unserved = Vec::new();
        for (Readable { key, wanted, .. }, mut delivery) in deliveries {
            if delivery.unserved != Unserved::default() {
                unserved.push((wanted.ledger, std::mem::take(&mut delivery.unserved)));
            }
            if !delivery.acquired.is_empty() {
                let bytes = delivery.batches.iter().map(Stamped::size_bytes).sum::<usize>();
                self.session.count(Some(wanted.ledger.topic), Signal::ReadBytes, bytes as u64);
                // Deliver what was read without the error. The next fetch will meet the error again.
                self.delivered.insert(key, Delivery { refusal: None, ..delivery });
            } else if delivery.refusal.is_some() {
                self.delivered.insert(key, delivery);
            }
        }
        if !unserved.is_empty() {
            shares.report(self.member, unserved).await;
        }
        acquisition.is_behind
    }

    fn demand(&self, readable: &[Readable], isolation: Isolation) -> Demand {
        let request = self.request;
        let quota = self.broker.quotas.of(&self.session.context, QuotaKey::ConsumerByteRate);
        let limit = |number: i32| u64::try_from(number).unwrap_or(0);
        let bytes = request.max_bytes.min(quota.map_or(i32::MAX, |quota| answer_bytes_max(&quota)));
        let bytes = limit(bytes).min(RESPONSE_BYTES_MAX as u64);
        let is_exact = request.share_acquire_mode == RECORD_LIMIT;
        Demand {
            partitions: readable.iter().map(|it| it.wanted).collect(),
            budget: Budget { records: limit(request.max_records), bytes, is_exact, is_unused: true },
            bytes_min: if Instant::now() < self.deadline { limit(request.min_bytes).min(bytes) } else { 0 },
            reads_committed: isolation == Isolation::ReadCommitted,
        }
    }
}

/// Returns whether this error is reported to the member. An offset out of range is not reported, since it only means
/// that retention has passed the offset during the read.
fn is_reported(refusal: Refusal) -> bool {
    !is_transient(refusal) && !matches!(refusal, Refusal::PayloadUnreachable | Refusal::OffsetOutOfRange)
}

fn response(mut delivered: BTreeMap<Key, Delivery>, acknowledged: &Results, is_java: bool) -> ShareFetchResponse {
    // Only Java's client gets the substitute codes. franz-go would retry them in silence, and the topic would look
    // empty.
    let code_of = |it: Refusal| if is_java { it.code_for(Api::ShareFetch, ANY_VERSION) } else { it.code() };
    acknowledged.keys().for_each(|key| _ = delivered.entry(*key).or_default());
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (key @ (topic, index), Delivery { batches, acquired, refusal, .. }) in delivered {
        let acquired = acquired.into_iter().map(|Acquired { start, end, delivery_count }| {
            AcquiredRecords::default()
                .with_first_offset(start)
                .with_last_offset(end - 1)
                .with_delivery_count(delivery_count as i16)
        });
        let records = Vec::from_iter(batches.iter().flat_map(Stamped::chunks)).concat();
        let (code, message) = error(acknowledged.get(&key).and_then(Option::as_ref));
        let refusal = refusal.filter(|refusal| is_reported(*refusal));
        // The code of these refusals does not say what has happened.
        let reason = refusal.filter(|it| it.is_of_unreadable_batch()).map(why_unread);
        let partition = PartitionData::default()
            .with_partition_index(index)
            .with_error_code(refusal.map_or(0, code_of))
            .with_error_message(reason.map(Into::into))
            .with_acknowledge_error_code(code)
            .with_acknowledge_error_message(message)
            .with_current_leader(LeaderIdAndEpoch::default().with_leader_id(-1).with_leader_epoch(-1))
            .with_records(Some(records.into()))
            .with_acquired_records(acquired.collect());
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics.into_iter();
    let topics = topics.map(|(id, its)| ShareFetchableTopicResponse::default().with_topic_id(id).with_partitions(its));
    ShareFetchResponse::default().with_responses(topics.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::ResponseError::{CorruptMessage, ResourceNotFound};

    #[test]
    fn a_lost_key_has_a_code_that_each_client_reports_without_losing_records() {
        for (is_java, expected) in [(true, CorruptMessage), (false, ResourceNotFound)] {
            let delivered = [(Key::default(), Delivery::refused(&[], Refusal::KeyLost))].into();
            let response = response(delivered, &Results::default(), is_java);
            let partition = &response.responses[0].partitions[0];
            assert_eq!(partition.error_code, expected.code());
            assert!(partition.error_message.as_ref().is_some_and(|message| message.contains("its key")));
        }
    }
}
