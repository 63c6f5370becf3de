//! This module pulls payloads from other connectors, with batching, retries, resumption and limits.
//!
//! A pull asks one connector for some batches of one ledger. Bytes are hashed as they arrive. A transfer that breaks
//! off inside a batch resumes with a ranged `GET`. Payloads count against the in-flight limits until they are stored.

use crate::model::{BatchRef, Incoming, NetworkContext, NodeLedgers, Payload, Refusal, Verified, cut};
use crate::options::PullOptions;
use crate::request::{HeaderEncoding, PULL_HEADER, Runs, SignedPullRequest};
use crate::wire::{ERROR_HEADER, ErrorCode, REVISIONS_HEADER, Route, SALT_BYTES, etag};
use bytes::{BufMut, BytesMut};
use http_body_util::BodyExt;
use hyper::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HOST, IF_RANGE, RANGE};
use hyper::{Method, Request, Response, StatusCode};
use metrics::counter;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use waybill_identity::complaint;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_types::NodeId;

pub(crate) mod allowance;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub(crate) mod handover;
mod keys;
pub(crate) mod open;
mod pieces;
mod pool;
pub(crate) mod reach;
pub(crate) mod replicator;
pub(crate) mod unpack;

pub use crate::model::PullError;

use allowance::{ByteBudget, Hold, Pace};
use pieces::Pieces;
use pool::{PeerPool, Pools};
use unpack::Unpacker;
use waybill_tasks::Backoff;

/// The fewest bytes that are worth another connection to a distant connector.
const SPREAD_BYTES_MIN: usize = 256 << 10;

/// A payload that has arrived. It counts against the limits until `hold` is dropped.
#[derive(Debug)]
pub(crate) struct Pulled {
    pub payload: Verified,
    pub hold: Arc<Hold>,
}

/// Pulls payloads.
#[derive(Debug)]
pub(crate) struct Puller {
    pub context: NetworkContext,

    ledgers: Arc<dyn NodeLedgers>,
    options: PullOptions,
    pools: Pools,
    reach: OnceLock<reach::Reach>,
    /// The open pulls from each node, which share one connection.
    open: dashmap::DashMap<NodeId, Arc<open::OpenPulls>>,
    runs: Runs,
    in_flight: ByteBudget,
    pace: Option<Pace>,
}

/// Why an attempt stopped before the end of a pull.
#[derive(Debug)]
enum Setback {
    /// Transient: retry.
    Transient(PullError),
    /// Only the next batch fails.
    Next(PullError),
    /// All remaining batches fail.
    All(PullError),
}

/// How far a pull has come.
#[derive(Debug, Default)]
struct Progress {
    done: usize,
    partial: Option<Incoming>,
}

impl Progress {
    fn measure(&self) -> (usize, usize) {
        (self.done, self.partial.as_ref().map_or(0, Incoming::received_bytes))
    }
}

impl Puller {
    /// Creates a puller. All its connections are closed when the context's tasks stop.
    pub fn new(context: NetworkContext, ledgers: Arc<dyn NodeLedgers>, options: PullOptions) -> Self {
        let in_flight = ByteBudget::new(options.in_flight_bytes_limit);
        let pace = options.bytes_per_second_limit.map(Pace::new);
        Puller {
            context,

            ledgers,
            options,
            pools: Pools::default(),
            reach: OnceLock::new(),
            open: Default::default(),
            runs: Runs::default(),
            in_flight,
            pace,
        }
    }

    /// Splits the wanted batches into requests within the limits. The batches must be of one connector and one ledger,
    /// in ascending order.
    ///
    /// If the connector is far away, the batches are spread over all connections. Each connection carries at most one
    /// TCP window per round trip, and a lost packet shrinks only one window.
    pub fn requests<T>(&self, wanted: Vec<T>, size_bytes: impl Fn(&T) -> u32, is_far: bool) -> Vec<Vec<T>> {
        let PullOptions { mut request_bytes_limit, requests_per_peer_limit, batches_per_request_limit, .. } =
            self.options;
        if is_far {
            let sizes = wanted.iter().map(|batch| size_bytes(batch) as usize);
            // Add the largest batch's size. Batches cannot be split, so with an exactly even share some would be left
            // for a further round trip.
            let share = sizes.clone().sum::<usize>() / requests_per_peer_limit.max(1) + sizes.max().unwrap_or(0);
            request_bytes_limit = request_bytes_limit.min(share.saturating_sub(1).max(SPREAD_BYTES_MIN));
        }
        cut(wanted, size_bytes, request_bytes_limit, batches_per_request_limit)
    }

    /// Pulls batches of one ledger from one connector, in ascending order. Each batch is reported exactly once, as soon
    /// as it is verified or has failed permanently.
    pub async fn pull(
        &self,
        wanted: &[BatchRef],
        deadline: Instant,
        mut hand_over: impl FnMut(usize, Result<Pulled, PullError>),
    ) {
        let Some(first) = wanted.first() else { return };
        debug_assert!(
            wanted.iter().all(|batch| (batch.ledger, batch.connector) == (first.ledger, first.connector)),
            "a pull is for one ledger and one connector"
        );
        debug_assert!(wanted.is_sorted_by_key(|batch| batch.first), "the batches of a pull are not ascending");
        let pool = self.pools.of(first.connector, &self.options);
        let mut progress = Progress::default();
        let outcome = self.pull_all(&pool, wanted, deadline, &mut progress, &mut hand_over).await;
        debug_assert!(progress.done <= wanted.len(), "a batch was reported twice");
        if let Err(error) = outcome {
            let node = pool.node.to_string();
            counter!("waybill_connector_pull_failures_total", "kind" => error.kind(), "node" => node).increment(1);
            let left = wanted.len() - progress.done;
            if matches!(error, PullError::PeerBehind { .. }) {
                // The sender's node may execute a block a moment after ours. That is normal, so it is not logged as a
                // warning.
                tracing::debug!(node = %pool.node, ledger = %first.ledger, left, "the sender's node has not reached the batch yet");
            } else {
                tracing::warn!(parent: &self.ledgers.span_of(first.ledger), node = %pool.node, ledger = %first.ledger, left, %error,
                    "failed to pull payloads");
            }
            for index in progress.done..wanted.len() {
                hand_over(index, Err(error.clone()));
            }
        }
    }

    /// Retries until every batch is done or the deadline passes. A returned error applies to every batch that is not
    /// done yet.
    async fn pull_all(
        &self,
        pool: &PeerPool,
        wanted: &[BatchRef],
        deadline: Instant,
        progress: &mut Progress,
        hand_over: &mut impl FnMut(usize, Result<Pulled, PullError>),
    ) -> Result<(), PullError> {
        let node = pool.node;
        let bytes = wanted.iter().map(|batch| u64::from(batch.size_bytes)).sum();
        let too_late = || PullError::PeerUnavailable { node, reason: "no answer before the deadline".into() };
        let turn = timeout_at(deadline, async {
            let turn = pool.requests.acquire().await.map_err(|_| too_late())?;
            Ok((turn, Hold::take(&pool.bytes, &self.in_flight, bytes, node).await?))
        });
        let (_turn, hold) = turn.await.map_err(|_| too_late())??;
        let hold = Arc::new(hold);
        let mut backoff = Backoff::new(self.options.backoff_first, self.options.backoff_max);
        let mut last_setback = None;
        while progress.done < wanted.len() {
            let before = progress.measure();
            let attempt = self.attempt(pool, wanted, progress, |index, payload| {
                hand_over(index, payload.map(|payload| Pulled { payload, hold: hold.clone() }));
            });
            let Ok(outcome) = timeout_at(deadline, attempt).await else {
                return Err(last_setback.unwrap_or_else(too_late));
            };
            if progress.measure() != before {
                backoff.reset();
            }
            match outcome {
                Ok(()) if progress.measure() != before => {}
                Ok(()) => {
                    let reason = "its response lacks the first requested batch".into();
                    return Err(PullError::PeerMisbehaved { node, reason });
                }
                Err(Setback::Next(error)) => {
                    hand_over(progress.done, Err(error));
                    *progress = Progress { done: progress.done + 1, partial: None };
                }
                Err(Setback::All(error)) => return Err(error),
                Err(Setback::Transient(error)) => {
                    let again = Instant::now() + backoff.pause();
                    if again >= deadline {
                        return Err(error);
                    }
                    counter!("waybill_connector_pull_retries_total").increment(1);
                    tracing::debug!(%node, %error, "retrying a pull");
                    last_setback = Some(error);
                    sleep_until(again).await;
                }
            }
        }
        Ok(())
    }

    /// Makes one request: for the rest of an interrupted batch, or else for all remaining batches.
    async fn attempt(
        &self,
        pool: &PeerPool,
        wanted: &[BatchRef],
        progress: &mut Progress,
        mut hand_over: impl FnMut(usize, Result<Verified, PullError>),
    ) -> Result<(), Setback> {
        let left = &wanted[progress.done..];
        let Some(next) = left.first() else { return Ok(()) };
        // Only the current payload can be resumed: its commitment is the `If-Range`.
        let partial = progress.partial.take().filter(|partial| partial.size_bytes() == next.size_bytes as usize);
        let single = partial.is_some() || left.len() == 1;
        let request = if single { self.get_one(pool.node, next, &partial)? } else { self.get_many(pool.node, left)? };
        let (connection, mut response) = match self.send(pool, request, self.options.silence_timeout).await {
            Ok(sent) => sent,
            Err(setback) => {
                progress.partial = partial;
                return Err(setback);
            }
        };
        if let Some(setback) = setback_of(pool.node, &response) {
            // The connection is dropped instead of drained, because errors are rare.
            if matches!(setback, Setback::Transient(_)) {
                progress.partial = partial;
            }
            return Err(setback);
        }
        let mut unpacker = if single {
            let begun = resumed(pool.node, &response, partial)?
                .unwrap_or_else(|| Incoming::new(announced_size(&response, next)));
            Unpacker::single(next, begun)
        } else {
            Unpacker::multi(left)
        };
        let ended =
            self.read(pool.node, &mut response, wanted, &mut progress.done, &mut unpacker, &mut hand_over).await;
        match ended {
            Ok(()) if unpacker.at_boundary() => {
                pool.give_back(connection);
                Ok(())
            }
            Err(Setback::Transient(_)) | Ok(()) => {
                progress.partial = unpacker.into_partial().filter(|partial| partial.received_bytes() > 0);
                ended.and(Err(Setback::Transient(broken_off(pool.node, "in the middle of a batch"))))
            }
            Err(setback) => Err(setback),
        }
    }

    /// Reads a response body to its end.
    async fn read(
        &self,
        node: NodeId,
        response: &mut Response<hyper::body::Incoming>,
        wanted: &[BatchRef],
        done: &mut usize,
        unpacker: &mut Unpacker<'_>,
        hand_over: &mut impl FnMut(usize, Result<Verified, PullError>),
    ) -> Result<(), Setback> {
        loop {
            let frame = match timeout(self.options.silence_timeout, response.body_mut().frame()).await {
                Ok(None) => return Ok(()),
                Ok(Some(Ok(frame))) => frame,
                Ok(Some(Err(error))) => return Err(Setback::Transient(broken_off(node, error))),
                Err(_) => return Err(Setback::Transient(broken_off(node, "it stopped responding"))),
            };
            let Ok(mut chunk) = frame.into_data() else { continue };
            self.count_pulled(chunk.len()).await;
            while !chunk.is_empty() {
                let misbehaved = |reason: String| PullError::PeerMisbehaved { node, reason };
                let fed = unpacker.feed(&mut chunk).map_err(|error| Setback::All(misbehaved(error.to_string())))?;
                let (Some(payload), Some(expected)) = (fed, wanted.get(*done)) else { continue };
                hand_over(*done, self.verify(node, expected, payload));
                *done += 1;
            }
        }
    }

    /// Waits until the rate allows these bytes.
    async fn count_pulled(&self, bytes: usize) {
        if let Some(pace) = &self.pace {
            pace.take(bytes).await;
        }
        counter!("waybill_connector_pulled_bytes_total").increment(bytes as u64);
    }

    /// Verifies a pulled payload, and raises an alert if the node has sent wrong bytes.
    fn verify(&self, node: NodeId, expected: &BatchRef, payload: Payload) -> Result<Verified, PullError> {
        expected.verify(payload).map_err(|mismatch| {
            counter!("waybill_connector_wrong_payloads_total", "node" => node.to_string()).increment(1);
            tracing::error!(parent: &self.ledgers.span_of(expected.ledger), %node, ledger = %expected.ledger, offset = expected.first,
                %mismatch, "a connector sent wrong bytes");
            let finding = Finding::failed(Check::WrongPayload, Subject::Node(node)).on(expected.ledger);
            let finding = finding.with("offset", expected.first).with("commitment", expected.commitment);
            self.ledgers.findings().raise(finding.with("mismatch", mismatch));
            PullError::PeerMisbehaved { node, reason: mismatch.to_string() }
        })
    }

    /// Sends a request on an idle connection or a new one. The response must begin within the timeout.
    async fn send(
        &self,
        pool: &PeerPool,
        request: Request<Pieces>,
        wait_limit: Duration,
    ) -> Result<(pool::Connection, Response<hyper::body::Incoming>), Setback> {
        let silent = || {
            // Whatever silently dropped this connection has probably dropped the idle connections too.
            pool.close_idle();
            Setback::Transient(broken_off(pool.node, "it stopped responding"))
        };
        if let Some(mut connection) = pool.reuse(&self.context.directory) {
            // The peer may have just closed the idle connection. In that case try a new one without a delay.
            let sent = timeout(wait_limit, connection.send(request.clone())).await;
            if let Ok(response) = sent.map_err(|_| silent())? {
                return Ok((connection, response));
            }
        }
        let connected = pool.connect(self).await;
        let mut connection = connected.map_err(|error| match error {
            PullError::PeerUnavailable { .. } => Setback::Transient(error),
            lasting => Setback::All(lasting),
        })?;
        let sent = timeout(wait_limit, connection.send(request)).await.map_err(|_| silent())?;
        // Only now do we learn whether the peer accepted our certificate.
        let response = sent.map_err(|error| match complaint(&error) {
            Some(complaint) => {
                Setback::Transient(broken_off(pool.node, format!("it refuses our certificate: {complaint}")))
            }
            None => Setback::Transient(broken_off(pool.node, error)),
        })?;
        Ok((connection, response))
    }

    fn get_one(&self, node: NodeId, batch: &BatchRef, partial: &Option<Incoming>) -> Result<Request<Pieces>, Setback> {
        let route = Route::Batch(batch.ledger, batch.first);
        let mut request = self.request(node, Method::GET, route, std::slice::from_ref(batch))?;
        if let Some(partial) = partial {
            let range = format!("bytes={}-", partial.received_bytes());
            for (name, value) in [(RANGE, range), (IF_RANGE, etag(&batch.commitment))] {
                request = request.header(name, value);
            }
        }
        request.body(Pieces::default()).map_err(|error| own_fault(node, error))
    }

    fn get_many(&self, node: NodeId, batches: &[BatchRef]) -> Result<Request<Pieces>, Setback> {
        let ledger = batches.first().map(|batch| batch.ledger).unwrap_or(waybill_types::LedgerId::SYSTEM);
        let mut offsets = BytesMut::with_capacity(8 * batches.len());
        batches.iter().for_each(|batch| offsets.put_i64(batch.first));
        let request = self.request(node, Method::POST, Route::Batches(ledger), batches)?;
        let request = request.header(CONTENT_TYPE, "application/octet-stream");
        request.body(Pieces::from_iter([offsets.freeze()])).map_err(|error| own_fault(node, error))
    }

    fn request(
        &self,
        node: NodeId,
        method: Method,
        route: Route,
        batches: &[BatchRef],
    ) -> Result<hyper::http::request::Builder, Setback> {
        let range = batches.first().zip(batches.last());
        let signed = range.and_then(|(first, last)| {
            let ledger = first.ledger;
            let identity = &self.context.identity;
            let start = self.runs.extend(node, ledger, first.first, last.last);
            SignedPullRequest::sign(identity, self.context.network, node, ledger, start, last.last)
        });
        #[cfg(feature = "misbehave")]
        let signed = crate::misbehave::replayed().or(signed);
        let signed = signed.ok_or_else(|| own_fault(node, "the system's random number generator failed"))?;
        let mut builder = Request::builder().method(method).uri(route.path());
        if batches.iter().any(|batch| batch.revision() > 0) {
            let revisions: Vec<_> = batches.iter().map(|batch| batch.revision().to_string()).collect();
            builder = builder.header(REVISIONS_HEADER, revisions.join(","));
        }
        Ok(builder.header(HOST, format!("node-{node}")).header(PULL_HEADER, signed.to_header()))
    }
}

/// Interprets an error response.
fn setback_of<B>(node: NodeId, response: &Response<B>) -> Option<Setback> {
    let status = response.status();
    if matches!(status, StatusCode::OK | StatusCode::PARTIAL_CONTENT) {
        return None;
    }
    let code = response.headers().get(ERROR_HEADER).and_then(|code| ErrorCode::from_code(code.as_bytes()));
    let Some(code) = code else {
        let reason = format!("unexpected HTTP status {status}");
        return Some(Setback::Transient(PullError::PeerUnavailable { node, reason }));
    };
    let reason = code.code();
    Some(match code {
        ErrorCode::BadRequest | ErrorCode::BadPullRequest | ErrorCode::Refused(Refusal::Denied) => {
            Setback::All(PullError::PeerRefused { node, reason })
        }
        ErrorCode::Refused(Refusal::UnknownLedger | Refusal::NotReached) => {
            Setback::Transient(PullError::PeerBehind { node })
        }
        ErrorCode::Unavailable | ErrorCode::Busy => {
            Setback::Transient(PullError::PeerUnavailable { node, reason: reason.into() })
        }
        // The peer has already waited. Fail instead of retrying, to free the request slot for other pulls.
        ErrorCode::Late => Setback::All(PullError::PeerUnavailable { node, reason: reason.into() }),
        // A hold can last for days. Retrying here would use up the request slots that other topics need for their pulls
        // from this connector.
        ErrorCode::Refused(Refusal::PartnerHeld) => {
            Setback::All(PullError::PeerUnavailable { node, reason: reason.into() })
        }
        ErrorCode::Refused(Refusal::Rewritten) => Setback::Next(PullError::Rewritten { node }),
        ErrorCode::Refused(Refusal::NoBatch | Refusal::Gone | Refusal::ContractDenied)
        | ErrorCode::Elsewhere
        | ErrorCode::Corrupt
        | ErrorCode::Missing
        | ErrorCode::Range => Setback::Next(PullError::PeerLost { node, reason }),
    })
}

/// The payload size that the response announces, if it matches one of the batch's payloads.
fn announced_size<B>(response: &Response<B>, wanted: &BatchRef) -> u32 {
    let length = response.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u32>().ok());
    let size_bytes = length.and_then(|length| length.checked_sub(SALT_BYTES as u32));
    size_bytes.filter(|size_bytes| wanted.can_have(*size_bytes)).unwrap_or(wanted.size_bytes)
}

/// The partial payload that the response continues, or `None` if the peer ignored the range.
fn resumed<B>(node: NodeId, response: &Response<B>, partial: Option<Incoming>) -> Result<Option<Incoming>, Setback> {
    if response.status() != StatusCode::PARTIAL_CONTENT {
        return Ok(None);
    }
    let range = response.headers().get(CONTENT_RANGE).and_then(|range| range.to_str().ok());
    let start = range.and_then(|range| range.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok());
    match partial {
        Some(partial) if start == Some(partial.received_bytes()) => Ok(Some(partial)),
        _ => {
            let reason = "it returned a range that was not requested".into();
            Err(Setback::All(PullError::PeerMisbehaved { node, reason }))
        }
    }
}

fn broken_off(node: NodeId, reason: impl ToString) -> PullError {
    PullError::PeerUnavailable { node, reason: reason.to_string() }
}

/// A request that we cannot build. Retrying will not help.
fn own_fault(node: NodeId, reason: impl ToString) -> Setback {
    Setback::All(broken_off(node, reason))
}
