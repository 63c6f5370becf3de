//! One client's connection: frames in, responses out in the order of the requests.
//!
//! Kafka handles one request of a connection at a time. So do we, except that Produce requests overlap: each is
//! *begun* in order, which fixes the order of its batches, and answered in order when its batches are on the ledger.

use crate::api::fetch::FetchSession;
use bytes::Bytes;
use futures_util::stream::{FuturesOrdered, StreamExt};
use metrics::Histogram;
use std::collections::VecDeque;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::api::{self, Begun, Context};
use crate::broker::Broker;
use crate::security::authenticate;
use crate::security::sasl::{AuthenticationError, Dialogue};
use crate::security::{Listener, Principal};
use crate::server::stopped;
use crate::telemetry;
use crate::wire::frame::RequestHeader;
use crate::wire::request::{DecodeError, Request};
use crate::wire::response::Response;
use crate::wire::versions::Api;
use waybill_ledger::organisation::QuotaKey;

mod admit;
mod error;
mod incoming;

pub(crate) use admit::drive;
pub use error::ConnectionError;
pub(crate) use incoming::Incoming;

/// Produce requests that each connection may have under way. Beyond it the client's socket waits, unless the node has room to spare: the
/// more batches are under way, the more share a block.
const IN_FLIGHT_MAX: usize = 64;
/// Spare room is not used while the oldest request has waited so long: the next ones could run out of time here.
const BACKLOG_MAX: Duration = Duration::from_secs(5);

/// Who is at the other end, and where they came in.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Where the client is.
    pub address: SocketAddr,
    /// The listener it came through.
    pub listener: Arc<Listener>,
    /// Who it has proved to be.
    pub principal: Principal,
    /// What it fetches.
    pub fetch_session: FetchSession,
    /// Which client library it uses.
    pub software: api::brokers::Software,
}

impl Caller {
    /// What clients are told apart by where they share something before they are known: the address without its port. Whoever has
    /// one address of IPv6 has a whole network of them (/64), which counts as one.
    pub(crate) fn host(&self) -> IpAddr {
        crate::security::host_of(self.address.ip())
    }
}

type InFlight = FuturesOrdered<Pin<Box<dyn Future<Output = Result<Option<Response>, ConnectionError>> + Send>>>;

struct Connection<R, W> {
    broker: Arc<Broker>,
    incoming: Incoming<R>,
    writer: W,
    caller: Caller,
    /// Where users log in: they may do so again.
    dialogue: Option<Dialogue>,
    stop: watch::Receiver<bool>,
    times: Times,
    /// The client has used up its quota: until then it is not heard.
    muted_until: Option<tokio::time::Instant>,
}

/// How long the requests take that carry records.
struct Times {
    /// When the Produce requests came that are under way, in their order, and their places in the node's pipeline.
    produce_since: VecDeque<(Instant, Option<OwnedSemaphorePermit>)>,
    produce_seconds: Histogram,
    fetch_seconds: Histogram,
}

impl Default for Times {
    fn default() -> Self {
        Times {
            produce_since: VecDeque::new(),
            produce_seconds: telemetry::request_seconds(Api::Produce),
            fetch_seconds: telemetry::request_seconds(Api::Fetch),
        }
    }
}

impl Times {
    /// The oldest Produce requests have their answers.
    fn produced(&mut self, count: usize) {
        for (since, _) in self.produce_since.drain(..count) {
            self.produce_seconds.record(since.elapsed());
        }
    }
}

impl<R: AsyncRead + Unpin, W: AsyncWrite + Unpin> Connection<R, W> {
    async fn serve(&mut self) -> Result<(), ConnectionError> {
        let mut in_flight = InFlight::new();
        let mut stop = self.stop.clone();
        let idle_max = self.broker.settings.connection_idle_max;
        loop {
            let muted_until = self.muted_until;
            let has_room = self.has_room();
            tokio::select! {
                biased;
                Some(response) = in_flight.next(), if !in_flight.is_empty() => {
                    self.answer(response?, &mut in_flight).await?;
                }
                () = stopped(&mut stop) => {
                    return self.drain(&mut in_flight).await;
                }
                () = tokio::time::sleep_until(muted_until.unwrap_or_else(tokio::time::Instant::now)),
                    if muted_until.is_some() =>
                {
                    self.muted_until = None;
                }
                frame = unless_idle(idle_max, self.incoming.next()),
                    if has_room && muted_until.is_none() =>
                {
                    // The frame has its place until the request is answered, or its batches have room of their own.
                    let Some((frame, _place)) = frame? else { return self.drain(&mut in_flight).await };
                    self.request(frame, &mut in_flight).await?;
                }
            }
        }
    }

    /// Whether to read another request.
    fn has_room(&self) -> bool {
        let ours = &self.times.produce_since;
        let keeps_up = || ours.front().is_some_and(|(since, _)| since.elapsed() < BACKLOG_MAX);
        ours.len() < IN_FLIGHT_MAX || self.broker.exchange.has_spare_room() && keeps_up()
    }

    async fn request(&mut self, frame: Bytes, in_flight: &mut InFlight) -> Result<(), ConnectionError> {
        let since = Instant::now();
        let (header, body) = RequestHeader::read(&frame)?;
        let mut context = Context::new(&header, &self.caller);
        let request = match Request::decode(&header, body) {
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
            let user = dialogue.claimed_user();
            self.drain(in_flight).await?;
            self.write(vec![stepped.response]).await?;
            return match stepped.outcome {
                // A token that nobody asked for says nothing about who sends it.
                Ok(_) | Err(AuthenticationError::OutOfTurn) => Ok(()),
                Err(error) => Err(ConnectionError::Authentication { error, user }),
            };
        }
        let api = request.api();
        if api == Api::Produce {
            context.throttle_time = self.broker.quotas.charge(&context, QuotaKey::ProducerByteRate, frame.len());
            self.mute(context.throttle_time);
        }
        match api::begin(&self.broker, context, request).await {
            Begun::Produce(answer) => {
                in_flight.push_back(answer);
                self.times.produce_since.push_back((since, self.broker.exchange.count_request()));
            }
            Begun::Other(answer) => {
                // One after the other, as in Kafka: what was asked before is answered before.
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

    fn mute(&mut self, throttle_time: Duration) {
        if !throttle_time.is_zero() {
            self.muted_until = self.muted_until.max(Some(tokio::time::Instant::now() + throttle_time));
        }
    }

    /// Writes a response together with those behind it that are ready too.
    async fn answer(&mut self, first: Option<Response>, in_flight: &mut InFlight) -> Result<(), ConnectionError> {
        let (mut responses, mut count): (Vec<Response>, usize) = (first.into_iter().collect(), 1);
        while let Some(next) = futures_util::FutureExt::now_or_never(in_flight.next()).flatten() {
            match next {
                Ok(response) => {
                    responses.extend(response);
                    count += 1;
                }
                Err(error) => {
                    // It ends the connection, but what came before it has its answer.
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

/// A step that waits for the client; one that is gone without a word must not hold its connection for ever.
async fn unless_idle<T, E>(limit: Duration, step: impl Future<Output = Result<T, E>>) -> Result<T, ConnectionError>
where
    ConnectionError: From<E>,
{
    Ok(tokio::time::timeout(limit, step).await.map_err(|_| ConnectionError::Idle)??)
}
