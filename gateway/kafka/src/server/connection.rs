//! This module serves one client's connection: it reads frames, and writes the responses in the order of the requests.
//!
//! Like Kafka, we handle one request per connection at a time, except that Produce requests overlap. Each Produce
//! request is *begun* in order, which fixes the order of its batches, and is answered in order once its batches are on
//! the ledger.

use bytes::Bytes;
use metrics::Histogram;
use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OwnedSemaphorePermit;
use waybill_broker::session::{Caller, ConnectionError, Context};
use waybill_tasks::{BoxFuture, Tasks};

use crate::api::{self, Begun};
use crate::server::{authenticate, handover};
use waybill_auth::sasl::{AuthenticationError, Dialogue};
use waybill_broker::broker::Broker;
use waybill_ledger::organisation::QuotaKey;
use waybill_protocol::wire::frame::{FrameError, REQUEST_BYTES_MAX, RequestHeader, Share};
use waybill_protocol::wire::request::{DecodeError, Request};
use waybill_protocol::wire::response::Response;
use waybill_protocol::wire::versions::Api;

mod admit;
mod incoming;

pub(crate) use admit::run;
pub(crate) use incoming::Incoming;

/// The name of the histogram of request latencies, which corresponds to Kafka's `TotalTimeMs`.
pub const REQUEST_SECONDS: &str = "waybill_kafka_request_total_time_seconds";
/// How many Produce requests a connection may have in flight before we stop reading its socket. It may exceed this
/// while the node has spare capacity, since more batches in flight make fuller blocks.
const IN_FLIGHT_MAX: usize = 64;
/// A connection stops using spare capacity once its oldest request has waited this long, since further requests could
/// time out in its queue.
const BACKLOG_MAX: Duration = Duration::from_secs(5);
/// The most array elements that a request may have without first waiting for a share of the node's memory for decoding.
const FREE_ELEMENTS_MAX: usize = 4096;
/// The memory in bytes that is reserved for each array element of a request that exceeds `FREE_ELEMENTS_MAX`.
const ELEMENT_BYTES: usize = 512;

type Answer = Result<Option<Response>, ConnectionError>;

/// The pending responses to a connection's Produce requests, oldest first.
///
/// Queued batches make progress without these futures being polled. Only the first is polled, so the others need
/// neither a timer nor a wake-up.
#[derive(Default)]
struct InFlight(VecDeque<BoxFuture<'static, Answer>>);

impl InFlight {
    /// Waits for the oldest response, or returns `None` if no request is in flight. It is cancel-safe.
    async fn next(&mut self) -> Option<Answer> {
        let answer = self.0.front_mut()?.await;
        self.0.pop_front();
        Some(answer)
    }
}

struct Connection<R, W> {
    broker: Arc<Broker>,
    incoming: Incoming<R>,
    /// This client's share of the node's memory for decoded requests and their responses.
    decoding: Share,
    writer: W,
    caller: Caller,
    /// On SASL listeners, the dialogue for re-authentication.
    dialogue: Option<Dialogue>,
    stop: Tasks,
    times: Times,
    /// If the client is over its quota, the time until which its socket is not read.
    muted_until: Option<tokio::time::Instant>,
}

/// Latency metrics for the requests that carry records.
struct Times {
    /// The arrival times of in-flight Produce requests, in order, and their permits for the node's pipeline.
    produce_since: VecDeque<(Instant, Option<OwnedSemaphorePermit>)>,
    produce_seconds: Histogram,
    fetch_seconds: Histogram,
}

impl Default for Times {
    fn default() -> Self {
        Times {
            produce_since: VecDeque::new(),
            produce_seconds: request_seconds(Api::Produce),
            fetch_seconds: request_seconds(Api::Fetch),
        }
    }
}

impl Times {
    /// Records that the oldest `count` Produce requests are answered.
    fn produced(&mut self, count: usize) {
        for (since, _) in self.produce_since.drain(..count) {
            self.produce_seconds.record(since.elapsed());
        }
    }
}

impl<R: AsyncRead + Unpin, W: AsyncWrite + Unpin> Connection<R, W> {
    /// Serves requests until the connection ends. If it ends because the client asks for a [`handover`], this returns
    /// that request's context.
    async fn serve(&mut self) -> Result<Option<Context>, ConnectionError> {
        let mut in_flight = InFlight::default();
        let stop = self.stop.clone();
        let idle_max = self.broker.settings.connection_idle_max;
        loop {
            let muted_until = self.muted_until;
            let has_room = self.has_room();
            tokio::select! {
                biased;
                Some(response) = in_flight.next() => {
                    self.answer(response?, &mut in_flight).await?;
                }
                () = stop.stopping() => {
                    return self.drain(&mut in_flight).await.map(|()| None);
                }
                () = tokio::time::sleep_until(muted_until.unwrap_or_else(tokio::time::Instant::now)),
                    if muted_until.is_some() =>
                {
                    self.muted_until = None;
                }
                frame = unless_idle(idle_max, self.incoming.next()),
                    if has_room && muted_until.is_none() =>
                {
                    if let Err(ConnectionError::Frame(error @ FrameError::Oversized { claimed, .. })) = frame {
                        self.drain(&mut in_flight).await?;
                        Box::pin(self.refuse_oversized(claimed)).await?.ok_or(error)?;
                        continue;
                    }
                    // `_place` holds the frame's share of the memory budget until the request is answered or, for
                    // Produce, until its batches have reserved memory of their own.
                    let Some((frame, _place)) = frame? else { return self.drain(&mut in_flight).await.map(|()| None) };
                    if self.has_expired_for(&frame) {
                        self.drain(&mut in_flight).await?;
                        return Err(ConnectionError::Expired);
                    }
                    if frame.starts_with(&handover::API_KEY.to_be_bytes()) {
                        self.drain(&mut in_flight).await?;
                        return Box::pin(self.hand_over(&frame)).await;
                    }
                    self.request(frame, &mut in_flight).await?;
                }
            }
        }
    }

    async fn hand_over(&mut self, frame: &Bytes) -> Result<Option<Context>, ConnectionError> {
        let (header, body) = RequestHeader::read(frame)?;
        let is_known = header.api_version == handover::VERSION && body.is_empty();
        let answering = handover::answer(&mut self.writer, &header, if is_known { 0 } else { handover::UNSUPPORTED });
        unless_idle(self.broker.settings.connection_idle_max, answering).await?;
        Ok(is_known.then(|| Context::new(&header, &self.caller)))
    }

    fn session_end(&self) -> Option<tokio::time::Instant> {
        self.dialogue.as_ref()?.session_end()
    }

    /// Returns whether the SASL session has expired and this frame is not part of a new login.
    ///
    /// As in Kafka, expiry is checked only when a request arrives, so an idle connection outlasts its session. Clients
    /// log in again only when they have something to send.
    fn has_expired_for(&self, frame: &[u8]) -> bool {
        let is_login = || authenticate::SERVED.iter().any(|api| frame.starts_with(&api.key().to_be_bytes()));
        self.session_end().is_some_and(|end| end <= tokio::time::Instant::now() && !is_login())
    }

    /// Returns whether the connection may read another request, given how many Produce requests it has in flight.
    fn has_room(&self) -> bool {
        let ours = &self.times.produce_since;
        let keeps_up = || ours.front().is_some_and(|(since, _)| since.elapsed() < BACKLOG_MAX);
        ours.len() < IN_FLIGHT_MAX || self.broker.exchange.has_spare_room() && keeps_up()
    }

    async fn request(&mut self, frame: Bytes, in_flight: &mut InFlight) -> Result<(), ConnectionError> {
        let since = Instant::now();
        let (header, body) = RequestHeader::read(&frame)?;
        let mut context = Context::new(&header, &self.caller);
        let elements = if body.len() > FREE_ELEMENTS_MAX { Request::elements(&header, &body) } else { 0 };
        let _place = if elements > FREE_ELEMENTS_MAX {
            self.drain(in_flight).await?;
            Some(Box::pin(self.decoding.room_for(elements * ELEMENT_BYTES)).await)
        } else {
            None
        };
        let mut request = match Request::decode(&header, body) {
            Ok(request) => request,
            Err(DecodeError::UnsupportedVersion { api: Api::ApiVersions, .. }) => {
                self.drain(in_flight).await?;
                let response = api::versions::unsupported(&context)?;
                return self.write(vec![response]).await;
            }
            Err(error) => {
                self.drain(in_flight).await?;
                return Err(error.into());
            }
        };
        metrics::counter!("waybill_kafka_requests_total", "api" => request.api().name()).increment(1);
        if let Some(dialogue) = &mut self.dialogue
            && let Some(stepped) = authenticate::step(dialogue, &context, &request).await?
        {
            self.drain(in_flight).await?;
            self.write(vec![stepped.response]).await?;
            return match stepped.outcome {
                // An unsolicited token does not change who the client is, so the connection stays open.
                Ok(_) | Err(AuthenticationError::OutOfTurn) => Ok(()),
                Err(error) => Err(error.into()),
            };
        }
        let max_wait_ms = match &mut request {
            Request::Fetch(fetch) => Some(&mut fetch.max_wait_ms),
            Request::ShareFetch(fetch) => Some(&mut fetch.max_wait_ms),
            _ => None,
        };
        if let Some((max_wait_ms, end)) = max_wait_ms.zip(self.session_end()) {
            // End the wait with the SASL session. Otherwise the fetch could return records that arrive after the
            // session has expired.
            let left_ms = (end - tokio::time::Instant::now()).as_millis();
            *max_wait_ms = (*max_wait_ms).min(i32::try_from(left_ms).unwrap_or(i32::MAX));
        }
        let api = request.api();
        if api == Api::Produce {
            context.throttle_time = self.broker.quotas.charge(&context, QuotaKey::ProducerByteRate, frame.len());
            self.mute(context.throttle_time);
        }
        match api::begin(&self.broker, context, request).await {
            Begun::Produce(answer) => {
                in_flight.0.push_back(answer);
                self.times.produce_since.push_back((since, self.broker.exchange.count_request()));
            }
            Begun::Other(answer) => {
                // As in Kafka, earlier requests are answered first.
                self.drain(in_flight).await?;
                let stopped = self.stop.clone();
                let response = answer(stopped).await?;
                let throttle_time = response.throttle_time;
                self.write(vec![response]).await?;
                self.mute(throttle_time);
                if api == Api::Fetch {
                    self.times.fetch_seconds.record(since.elapsed());
                }
            }
        }
        Ok(())
    }

    /// Answers a Produce request that is too large. `None` if the frame is anything else.
    async fn refuse_oversized(&mut self, bytes: usize) -> Result<Option<()>, ConnectionError> {
        let reading =
            tokio::time::timeout(self.broker.settings.connection_idle_max, self.incoming.oversized_produce(bytes));
        let frame = tokio::select! {
            frame = reading => frame.map_err(|_| ConnectionError::Idle)?,
            () = self.stop.stopping() => None,
        };
        let Some(frame) = frame else { return Ok(None) };
        let (header, body) = RequestHeader::read(&frame)?;
        let Request::Produce(request) = Request::decode(&header, body)? else { return Ok(None) };
        tracing::warn!(client = %self.caller.address, bytes, limit = REQUEST_BYTES_MAX, "a Produce request is too large");
        let context = Context::new(&header, &self.caller);
        let response = api::produce::refuse_oversized(context, &self.broker.exchange, request, bytes).await?;
        self.write(Vec::from_iter(response)).await.map(Some)
    }

    fn mute(&mut self, throttle_time: Duration) {
        if !throttle_time.is_zero() {
            self.muted_until = self.muted_until.max(Some(tokio::time::Instant::now() + throttle_time));
        }
    }

    /// Writes a response together with any following ones that are ready.
    async fn answer(&mut self, first: Option<Response>, in_flight: &mut InFlight) -> Result<(), ConnectionError> {
        let mut responses: Vec<Response> = first.into_iter().collect();
        let mut count: usize = 1;
        while let Some(next) = futures_util::FutureExt::now_or_never(in_flight.next()).flatten() {
            match next {
                Ok(response) => {
                    responses.extend(response);
                    count += 1;
                }
                Err(error) => {
                    // The error closes the connection, but earlier requests still get their responses.
                    self.write(responses).await?;
                    return Err(error);
                }
            }
        }
        self.write(responses).await?;
        self.times.produced(count);
        Ok(())
    }

    async fn drain(&mut self, in_flight: &mut InFlight) -> Result<(), ConnectionError> {
        while let Some(response) = in_flight.next().await {
            self.write(response?.into_iter().collect()).await?;
            self.times.produced(1);
        }
        Ok(())
    }

    async fn write(&mut self, responses: Vec<Response>) -> Result<(), ConnectionError> {
        let written = Response::write_all(responses, &mut self.writer);
        unless_idle(self.broker.settings.connection_idle_max, written).await
    }
}

/// Waits for the client with a time limit, so that one that vanishes silently does not hold its connection forever.
async fn unless_idle<T, E>(limit: Duration, step: impl Future<Output = Result<T, E>>) -> Result<T, ConnectionError>
where
    ConnectionError: From<E>,
{
    Ok(tokio::time::timeout(limit, step).await.map_err(|_| ConnectionError::Idle)??)
}

/// The latency histogram of an API: from receiving the whole request to writing its response, including all waiting.
/// Cheap to use but not to create, so each connection keeps its own.
pub fn request_seconds(api: Api) -> Histogram {
    metrics::histogram!(REQUEST_SECONDS, "api" => api.name())
}
