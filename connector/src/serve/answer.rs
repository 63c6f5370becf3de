//! This module handles one request: it identifies the caller, checks permission and sends the bytes.

use super::body::{AnswerBody, ChunkSender, ReceiverGone};
use super::gate::{AccessCheck, Gate};
use super::limits::{Share, try_take};
use super::outgoing::Outgoing;
use super::range::{self, Wanted};
use super::{Server, handover, keys, open};
use crate::evidence::Event;
use crate::model::{BatchRef, DeliverError, Fate, OutboxError, PullError, Refusal, Verified};
use crate::request::{HeaderEncoding, PULL_HEADER, RequestError, SignedPullRequest};
use crate::wire::{ERROR_HEADER, ErrorCode, FRAME_HEAD_BYTES, REVISIONS_HEADER, Route, SALT_BYTES, etag};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{
    ACCEPT_RANGES, CONTENT_RANGE, CONTENT_TYPE, ETAG, HeaderMap, HeaderValue, IF_RANGE, RANGE, RETRY_AFTER,
};
use hyper::{Method, Request, Response, StatusCode};
use metrics::counter;
use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};
use waybill_identity::Peer;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::state_machine::RefuseReason;
use waybill_types::{Height, LedgerId, Offset};

/// The peer of one connection.
#[derive(Clone)]
pub(super) struct Caller {
    pub peer: Arc<Peer>,
    pub share: Arc<Share>,
    /// Guards writes to the connection's socket.
    pub gate: Arc<Gate>,
}

impl Caller {
    /// Raises an alert about an invalid request. The alert names no topic, because the caller can name any topic and
    /// each would raise a separate alert.
    pub fn blame(&self, server: &Server, check: Check, reason: &impl std::fmt::Display) {
        let Peer { org, node } = &*self.peer;
        tracing::info!(%org, %node, %reason, "refused a pull request");
        let finding = Finding::failed(check, Subject::Node(*node)).with("reason", reason);
        server.delivery.ledgers.findings().raise(finding);
    }
}

/// Handles one request. Every error becomes a response.
pub(super) async fn answer(server: Arc<Server>, caller: Caller, request: Request<Incoming>) -> Response<AnswerBody> {
    let peer = caller.peer.clone();
    let answered = try_answer(server, caller, request).await;
    answered.unwrap_or_else(|error| {
        counter!("waybill_connector_pulls_refused_total", "code" => error.code()).increment(1);
        tracing::debug!(org = %peer.org, node = %peer.node, code = error.code(), "refused a pull");
        error_answer(error)
    })
}

/// Routes a request. Only pulls of batches need a signed request, since only they leave a `Retrieve` on the ledger.
async fn try_answer(
    server: Arc<Server>,
    caller: Caller,
    request: Request<Incoming>,
) -> Result<Response<AnswerBody>, ErrorCode> {
    let (head, body) = request.into_parts();
    let route = Route::parse(head.uri.path()).ok_or(ErrorCode::BadRequest)?;
    let peer = &caller.peer;
    let ledger = match route {
        Route::Batch(ledger, _) | Route::Batches(ledger) => ledger,
        // Only our own nodes may hand over batches and keys, or ask for batches to be sequenced.
        Route::Parcels | Route::Copies | Route::Outbox | Route::OutboxKeys | Route::Sends(_)
            if peer.org != server.identity.org =>
        {
            return Err(ErrorCode::Refused(Refusal::Denied));
        }
        _ if head.method != Method::POST => return Err(ErrorCode::BadRequest),
        Route::Parcels | Route::Copies | Route::Outbox => return handover::keep(&server, peer, route, body).await,
        Route::OpenPulls => return Ok(open::answer(server, caller, body)),
        Route::OutboxKeys => return keys::keep(&server, body).await,
        #[cfg(feature = "misbehave")]
        Route::Keys(_) if crate::misbehave::withholds_key() => return Err(ErrorCode::Refused(Refusal::Denied)),
        #[cfg(feature = "misbehave")]
        Route::Keys(_) if crate::misbehave::delays_key() => return Err(ErrorCode::Refused(Refusal::NotReached)),
        Route::Keys(ledger) => return keys::release(&server, &caller, ledger, body).await,
        Route::Sends(ledger) => return handover::order(&server, &caller, ledger, body).await,
    };
    let signed = signed_request(&server, peer, &head.headers).map_err(|error| {
        caller.blame(&server, error.check(), &error);
        ErrorCode::BadPullRequest
    })?;
    // Refuse an open request here. With one, a caller could get batches whose `Retrieve` the state machine would
    // reject.
    if signed.request.ledger != ledger || signed.request.is_open() {
        return Err(ErrorCode::BadPullRequest);
    }
    #[cfg(feature = "misbehave")]
    crate::misbehave::refuse()?;
    let turn = try_take(&caller.share.pulls).ok_or(ErrorCode::Busy)?;
    let mut pull = Pull::new(server, caller, Arc::new(signed), Some(turn));
    match (head.method, route) {
        (Method::GET, Route::Batch(_, offset)) => {
            pull.revisions = revisions(&head.headers, &[offset]).ok_or(ErrorCode::BadRequest)?;
            pull.answer_one(offset, &head.headers).await
        }
        (Method::POST, Route::Batches(_)) => {
            let offsets = pull.read_offsets(body).await?;
            pull.revisions = revisions(&head.headers, &offsets).ok_or(ErrorCode::BadRequest)?;
            pull.answer_many(offsets).await
        }
        _ => Err(ErrorCode::BadRequest),
    }
}

/// Parses the rewrite counts in [`REVISIONS_HEADER`] for these offsets. `None` if it is malformed.
fn revisions(headers: &HeaderMap, offsets: &[Offset]) -> Option<HashMap<Offset, usize>> {
    let Some(listed) = headers.get(REVISIONS_HEADER) else { return Some(HashMap::new()) };
    let listed = listed.to_str().ok()?.split(',');
    offsets.iter().zip(listed).map(|(offset, revision)| Some((*offset, revision.parse().ok()?))).collect()
}

fn signed_request(server: &Server, peer: &Peer, headers: &HeaderMap) -> Result<SignedPullRequest, RequestError> {
    let mut values = headers.get_all(PULL_HEADER).iter();
    let (Some(value), None) = (values.next(), values.next()) else { return Err(RequestError::Missing) };
    let signed = SignedPullRequest::from_header(value.as_bytes())?;
    let limit = server.options.clock_skew_limit;
    signed.check(peer, &server.directory, server.network, server.identity.node, limit)?;
    Ok(signed)
}

impl Server {
    /// Whether the peer is restoring a batch: it is either a connector that asks for its own organisation's batch, or a
    /// connector of ours that asks for any batch. It gets our copy if we have one, and no evidence is recorded. We do
    /// not fetch a missing copy, because two connectors could then wait for each other.
    pub(super) fn is_restoring(&self, peer: &Peer, batch: &BatchRef) -> bool {
        // Only our own nodes, including gateways, get a permit for our own copy.
        if batch.is_own_copy {
            return true;
        }
        (batch.sender == peer.org || peer.org == self.identity.org)
            && self.directory.connector_address(peer.node).is_some()
    }

    /// A request's whole body, if it comes in time and within the limit.
    pub(super) async fn read(&self, body: Incoming, bytes_limit: usize) -> Result<Bytes, ErrorCode> {
        let body = timeout(self.options.request_timeout, Limited::new(body, bytes_limit).collect()).await;
        Ok(body.ok().and_then(Result::ok).ok_or(ErrorCode::BadRequest)?.to_bytes())
    }
}

/// A pull request that has passed its checks.
pub(super) struct Pull {
    server: Arc<Server>,
    caller: Caller,
    ledger: LedgerId,
    signed: Arc<SignedPullRequest>,
    /// How many rewrites of each batch the caller knows of.
    revisions: HashMap<Offset, usize>,
    newest_erasure: Height,
    /// The request's slot in its organisation's limit on pulls. Open pulls take no slot, because the limit on
    /// connections bounds them.
    _turn: Option<OwnedSemaphorePermit>,
}

/// A batch that may be served.
pub(super) struct Fetched {
    pub batch: BatchRef,
    payload: Verified,
    /// The share of the memory budget that covers all the batches that were fetched together.
    _memory: Arc<Option<OwnedSemaphorePermit>>,
}

/// Payload bytes fetched in one go, before sending starts.
const FETCH_BYTES_LIMIT: u64 = 1 << 20;

/// Batches fetched in one go, before sending starts.
const FETCH_COUNT_LIMIT: usize = 256;

/// How long one of our own gateways waits for a payload that another connector holds.
const SENDER_TIMEOUT: Duration = Duration::from_secs(2);

impl Pull {
    pub fn new(
        server: Arc<Server>,
        caller: Caller,
        signed: Arc<SignedPullRequest>,
        turn: Option<OwnedSemaphorePermit>,
    ) -> Self {
        let ledger = signed.request.ledger;
        let newest_erasure = server.permissions.newest_erasure(ledger);
        Pull { server, caller, ledger, signed, revisions: HashMap::new(), newest_erasure, _turn: turn }
    }

    /// Authorises the first batches of `offsets` with our own node, then reads them from the outbox together. Stops
    /// before the first batch that cannot be served, and returns the error only if that is the very first.
    pub async fn fetch(&self, offsets: &[Offset]) -> Result<Vec<Fetched>, ErrorCode> {
        let mut batches: Vec<BatchRef> = Vec::new();
        let mut bytes: u64 = 0;
        let goes_with = |last: &BatchRef, next: &BatchRef, bytes: u64| {
            bytes + u64::from(next.size_bytes) <= FETCH_BYTES_LIMIT
                && self.was_sent_by_caller(last) == self.was_sent_by_caller(next)
        };
        for offset in offsets.iter().take(FETCH_COUNT_LIMIT) {
            match self.permitted(*offset) {
                Ok(batch) if batches.last().is_none_or(|last| goes_with(last, &batch, bytes)) => {
                    bytes += u64::from(batch.size_bytes);
                    batches.push(batch);
                }
                Err(error) if batches.is_empty() => return Err(error),
                Ok(_) | Err(_) => break,
            }
        }
        let memory = Arc::new(self.caller.share.bytes.take(bytes).await);
        let payloads = self.payloads(&batches).await;
        let mut fetched = Vec::with_capacity(batches.len());
        for (batch, payload) in batches.into_iter().zip(payloads) {
            match payload.and_then(|payload| self.unless_erased(&batch, payload)) {
                Ok(payload) => fetched.push(Fetched { batch, payload, _memory: memory.clone() }),
                Err(error) if fetched.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        let org = &self.caller.peer.org;
        if *org != self.server.identity.org {
            let read = fetched.iter().filter(|fetched| !self.was_sent_by_caller(&fetched.batch));
            let bytes = read.map(|fetched| fetched.payload.size_bytes() as u64).sum();
            self.server.observer.tell(org, self.ledger, bytes);
        }
        Ok(fetched)
    }

    /// An earlier payload with erased records is served only to our own gateways, which filter those records out.
    fn unless_erased(&self, batch: &BatchRef, payload: Verified) -> Result<Verified, ErrorCode> {
        let is_erased = payload.commitment() != batch.commitment
            && self.caller.peer.org != self.server.identity.org
            && self.server.delivery.ledgers.fate(batch.copy(payload.commitment())) == Fate::Erased;
        if is_erased { Err(ErrorCode::Missing) } else { Ok(payload) }
    }

    /// Reads the payloads to serve. The caller must have sent either all of these batches or none of them.
    async fn payloads(&self, batches: &[BatchRef]) -> Vec<Result<Verified, ErrorCode>> {
        let delivery = &self.server.delivery;
        if batches.iter().any(|batch| self.was_sent_by_caller(batch)) {
            let copies = delivery.copies(batches).await;
            let outcome = |(batch, copy): (_, Result<Option<_>, _>)| {
                copy.map_err(|_| ErrorCode::Unavailable)?.ok_or_else(|| self.why_absent(batch))
            };
            return batches.iter().zip(copies).map(outcome).collect();
        }
        let payloads = delivery.payloads(batches.to_vec(), Instant::now() + SENDER_TIMEOUT).await;
        let outcome = |(batch, payload): (&BatchRef, Result<_, _>)| {
            payload.map_err(|error| self.not_delivered(batch.first, error))
        };
        batches.iter().zip(payloads).map(outcome).collect()
    }

    /// Why we have no copy of a batch that the caller has sent.
    fn why_absent(&self, batch: &BatchRef) -> ErrorCode {
        // The batch may have been deleted or rewritten while it was being read.
        if let Err(refusal) = self.permitted(batch.first) {
            return refusal;
        }
        // Our own nodes may ask for deleted batches too. Answer `Gone`, because a node that has not learnt of the
        // deletion yet would otherwise report a loss.
        match self.server.delivery.ledgers.fate(batch.copy(batch.commitment)) {
            Fate::Deleted | Fate::Erased if batch.is_own_copy => ErrorCode::Refused(Refusal::Gone),
            _ => ErrorCode::Missing,
        }
    }

    /// The batch at this offset, if our own node allows it to the caller and it is ours to serve.
    fn permitted(&self, offset: Offset) -> Result<BatchRef, ErrorCode> {
        let signed = &self.signed.request;
        if !(signed.first..=signed.last).contains(&offset) {
            return Err(ErrorCode::BadPullRequest);
        }
        let org = &self.caller.peer.org;
        let permit = self.server.permissions.authorise(org, self.ledger, offset).map_err(|refusal| {
            match refusal {
                Refusal::Denied => self.note_refusal(offset, RefuseReason::NotAReader),
                Refusal::ContractDenied => self.note_refusal(offset, RefuseReason::ContractDenied),
                _ => {}
            }
            ErrorCode::Refused(refusal)
        })?;
        let batch = self.server.delivery.batch_ref(&permit);
        if permit.reader() != org || batch.ledger != self.ledger || batch.first != offset {
            return Err(ErrorCode::Refused(Refusal::NoBatch));
        }
        match batch.revision().cmp(self.revisions.get(&offset).unwrap_or(&0)) {
            Ordering::Less => return Err(ErrorCode::Refused(Refusal::NotReached)),
            Ordering::Greater => return Err(ErrorCode::Refused(Refusal::Rewritten)),
            Ordering::Equal => {}
        }
        self.server.delivery.check_not_withheld(&batch).map_err(|_| ErrorCode::Unavailable)?;
        // For our own gateways we also fetch batches that other connectors hold.
        let ours = batch.connector == self.server.identity.node || *org == self.server.identity.org;
        if ours || self.was_sent_by_caller(&batch) { Ok(batch) } else { Err(ErrorCode::Elsewhere) }
    }

    fn was_sent_by_caller(&self, batch: &BatchRef) -> bool {
        self.server.is_restoring(&self.caller.peer, batch)
    }

    fn not_delivered(&self, offset: Offset, error: DeliverError) -> ErrorCode {
        match error {
            // The batch may have been deleted or rewritten while it was being read.
            DeliverError::Outbox(error) => {
                self.permitted(offset).err().unwrap_or_else(|| self.outbox_failed(offset, error))
            }
            DeliverError::InboxUnavailable(_) | DeliverError::ShuttingDown => ErrorCode::Unavailable,
            DeliverError::Late { .. } | DeliverError::Overtaken => ErrorCode::Late,
            DeliverError::Pull(error) if error.is_retriable() => ErrorCode::Late,
            DeliverError::Pull(PullError::PeerRefused { .. }) => ErrorCode::Refused(Refusal::Denied),
            DeliverError::Pull(PullError::PeerMisbehaved { .. }) => ErrorCode::Corrupt,
            DeliverError::Pull(_) | DeliverError::TooLarge { .. } | DeliverError::KeyLost => ErrorCode::Missing,
        }
    }

    fn outbox_failed(&self, offset: Offset, error: OutboxError) -> ErrorCode {
        match error {
            OutboxError::Corrupt { .. } => {
                self.note_refusal(offset, RefuseReason::PayloadCorrupt);
                ErrorCode::Corrupt
            }
            OutboxError::Missing { .. } => {
                self.note_refusal(offset, RefuseReason::PayloadMissing);
                ErrorCode::Missing
            }
            OutboxError::StoreUnavailable(_) => ErrorCode::Unavailable,
        }
    }

    fn note_refusal(&self, offset: Offset, reason: RefuseReason) {
        // An open pull was signed before its reader knew of the batch, so a refusal is not held against either side.
        if self.signed.request.is_open() {
            return;
        }
        let ledger = self.ledger;
        let to = self.caller.peer.org.clone();
        self.server.delivery.evidence.note_if_room(Event::Refused { ledger, to, offset, reason });
    }

    async fn answer_one(self, offset: Offset, headers: &HeaderMap) -> Result<Response<AnswerBody>, ErrorCode> {
        let fetched = self.fetch(&[offset]).await?.pop().ok_or(ErrorCode::Missing)?;
        let length = fetched.payload.size_bytes() + SALT_BYTES;
        let tag = etag(&fetched.payload.commitment());
        let unchanged = headers.get(IF_RANGE).is_none_or(|known| known.as_bytes() == tag.as_bytes());
        let asked = headers.get(RANGE).filter(|_| unchanged).map(HeaderValue::as_bytes);
        let (first, last, status) = match range::parse(asked, length) {
            Wanted::All => (0, length - 1, StatusCode::OK),
            Wanted::Range(first, last) => (first, last, StatusCode::PARTIAL_CONTENT),
            Wanted::Unsatisfiable => return Err(ErrorCode::Range),
        };
        let (chunks, body) = self.stream(Some((last - first + 1) as u64));
        let mut answer = payload_answer(status, body);
        insert(&mut answer, ETAG, &tag);
        insert(&mut answer, ACCEPT_RANGES, "bytes");
        if status == StatusCode::PARTIAL_CONTENT {
            insert(&mut answer, CONTENT_RANGE, &format!("bytes {first}-{last}/{length}"));
        }
        self.server.clone().respond(self.send_one(fetched, first, last, chunks));
        Ok(answer)
    }

    fn stream(&self, length: Option<u64>) -> (ChunkSender, AnswerBody) {
        AnswerBody::stream(length, self.server.options.chunk_timeout, self.caller.gate.clone())
    }

    fn outgoing(&self, chunks: ChunkSender, offset: Offset) -> Outgoing {
        Outgoing::new(chunks, self.server.options.chunk_bytes, Some(self.access_check(offset)))
    }

    pub fn access_check(&self, offset: Offset) -> AccessCheck {
        let permissions = self.server.permissions.clone();
        let org = self.caller.peer.org.clone();
        AccessCheck { permissions, org, ledger: self.ledger, offset, newest_erasure: self.newest_erasure }
    }

    /// Sends bytes `first..=last` of batch and salt.
    async fn send_one(self, fetched: Fetched, first: usize, last: usize, chunks: ChunkSender) {
        let offset = fetched.batch.first;
        let mut outgoing = self.outgoing(chunks, offset);
        let whole_end = fetched.payload.size_bytes() + SALT_BYTES - 1;
        let salt = Bytes::copy_from_slice(&fetched.payload.salt().0);
        let mut skip = first;
        let mut left = last - first + 1;
        let mut sent = Ok(());
        for piece in fetched.payload.parts().iter().chain([&salt]) {
            let from = skip.min(piece.len());
            let to = piece.len().min(from + left);
            skip -= from;
            left -= to - from;
            sent = outgoing.push(piece.slice(from..to), offset).await;
            if sent.is_err() {
                break;
            }
        }
        if sent.is_ok() {
            sent = outgoing.flush().await;
        }
        // The batch counts as served once the salt is sent, even if that took several requests.
        if sent.is_ok() && last == whole_end && !self.was_sent_by_caller(&fetched.batch) {
            outgoing.note_end(&fetched.batch);
        }
        self.report(&mut outgoing).await;
    }

    /// Reads the body's ascending first offsets, within the limits on count and time.
    async fn read_offsets(&self, body: Incoming) -> Result<Vec<Offset>, ErrorCode> {
        let mut bytes = self.server.read(body, 8 * self.server.options.batches_per_request_limit).await?;
        if bytes.is_empty() || bytes.len() % 8 != 0 {
            return Err(ErrorCode::BadRequest);
        }
        let offsets: Vec<_> = (0..bytes.len() / 8).map(|_| bytes.get_i64()).collect();
        if offsets.is_sorted_by(|left, right| left < right) { Ok(offsets) } else { Err(ErrorCode::BadRequest) }
    }

    /// The first batch determines the status. If a later one cannot be served, the response ends before it.
    async fn answer_many(self, offsets: Vec<Offset>) -> Result<Response<AnswerBody>, ErrorCode> {
        let fetched = self.fetch(&offsets).await?;
        let (chunks, body) = self.stream(None);
        self.server.clone().respond(self.send_many(fetched, offsets, chunks));
        Ok(payload_answer(StatusCode::OK, body))
    }

    async fn send_many(self, mut fetched: Vec<Fetched>, offsets: Vec<Offset>, chunks: ChunkSender) {
        let mut outgoing = self.outgoing(chunks, self.signed.request.first);
        let mut left = offsets.as_slice();
        let mut sent = Ok(());
        while sent.is_ok() && !fetched.is_empty() {
            left = left.get(fetched.len()..).unwrap_or_default();
            sent = self.send_all(&mut outgoing, fetched, frame_head).await;
            fetched = if left.is_empty() { Vec::new() } else { self.fetch(left).await.unwrap_or_default() };
        }
        self.report(&mut outgoing).await;
    }

    /// Sends each batch after the `head` for its offset and size.
    pub async fn send_all(
        &self,
        outgoing: &mut Outgoing,
        fetched: Vec<Fetched>,
        head: impl Fn(Offset, u32) -> Bytes,
    ) -> Result<(), ReceiverGone> {
        for fetched in fetched {
            let head = head(fetched.batch.first, fetched.payload.size_bytes() as u32);
            self.send_framed(outgoing, head, fetched).await?;
        }
        outgoing.flush().await
    }

    async fn send_framed(&self, outgoing: &mut Outgoing, head: Bytes, fetched: Fetched) -> Result<(), ReceiverGone> {
        let salt = Bytes::copy_from_slice(&fetched.payload.salt().0);
        for piece in [&head].into_iter().chain(fetched.payload.parts()).chain([&salt]) {
            outgoing.push(piece.clone(), fetched.batch.first).await?;
        }
        if !self.was_sent_by_caller(&fetched.batch) {
            outgoing.note_end(&fetched.batch);
        }
        Ok(())
    }

    /// Reports what was served, once it is written.
    pub async fn report(&self, outgoing: &mut Outgoing) {
        let served = outgoing.served().await;
        // No evidence is needed between nodes of one organisation.
        let foreign = self.caller.peer.org != self.server.identity.org;
        for (first, last) in served.into_iter().filter(|_| foreign) {
            let request = self.signed.clone();
            self.server.delivery.evidence.note(Event::Retrieved { first, last, request }).await;
        }
    }
}

/// What precedes a batch in the response to a multi-get.
fn frame_head(offset: Offset, size_bytes: u32) -> Bytes {
    let mut head = BytesMut::with_capacity(FRAME_HEAD_BYTES);
    head.put_i64(offset);
    head.put_u32(size_bytes);
    head.freeze()
}

pub(super) fn payload_answer(status: StatusCode, body: AnswerBody) -> Response<AnswerBody> {
    counter!("waybill_connector_pulls_served_total").increment(1);
    let mut answer = Response::new(body);
    *answer.status_mut() = status;
    insert(&mut answer, CONTENT_TYPE, "application/octet-stream");
    answer
}

/// An error response, with a code for connectors and a sentence for people.
fn error_answer(error: ErrorCode) -> Response<AnswerBody> {
    let json = format!("{{\"error\":\"{}\",\"message\":\"{}\"}}\n", error.code(), error.sentence());
    let mut answer = Response::new(AnswerBody::Whole(Bytes::from(json)));
    *answer.status_mut() = error.status();
    insert(&mut answer, CONTENT_TYPE, "application/json");
    insert(&mut answer, ERROR_HEADER, error.code());
    if matches!(error, ErrorCode::Busy | ErrorCode::Unavailable | ErrorCode::Refused(Refusal::NotReached)) {
        insert(&mut answer, RETRY_AFTER, "1");
    }
    answer
}

/// Inserts a header. Our values are all visible ASCII; an invalid one would be omitted.
pub(super) fn insert(answer: &mut Response<AnswerBody>, name: impl hyper::header::IntoHeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        answer.headers_mut().insert(name, value);
    }
}
