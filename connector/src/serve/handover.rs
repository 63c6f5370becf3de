//! Handles batches that our own gateways hand over. They are hashed as they arrive, and the response is sent once all
//! are durable. The gateway then asks our node to put them on their ledger.

use super::Server;
use super::answer::{Caller, insert};
use super::body::AnswerBody;
use crate::model::{Incoming as Arriving, KeepError, Payload, Submitted, Verified};
use crate::pull::unpack::Fixed;
use crate::store::StoreError;
use crate::wire::{ErrorCode, HANDOVER_HEAD_BYTES, SALT_BYTES, SUBMITTED_HEADER};
use bytes::{Buf, Bytes};
use futures_util::{FutureExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::{Body, Incoming};
use hyper::header::HeaderName;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use waybill_ledger::identity::Peer;
use waybill_types::transaction::Send;
use waybill_types::{Codec, Commitment, Digest, LedgerId, Salt};

/// The limit on an order request. At about 100 bytes per transaction, it holds more than can be in flight.
const SENDS_BYTES_MAX: usize = 1 << 20;

/// Stores the batches in a request. While the memory budget is used up, requests wait here unread.
pub(super) async fn keep(
    server: Arc<Server>,
    gateway: &Peer,
    body: Incoming,
) -> Result<Response<AnswerBody>, ErrorCode> {
    let left_bytes = body.size_hint().exact().ok_or(ErrorCode::BadRequest)?;
    let _memory = server.limits.handed_over.take(left_bytes).await;
    let batches = Batches { body, left_bytes, chunk: Bytes::new(), wait_limit: server.options.request_timeout };
    let batches = stream::try_unfold(batches, |mut batches| async move {
        Ok::<_, ErrorCode>(batches.next().await?.map(|batch| (batch, batches)))
    });
    // Concurrently, so that they share syncs. The body is read to its end also after a failure, or the gateway might
    // see a broken connection instead of the reason.
    let keeping = batches.map_ok(|batch| server.delivery.storage.outbox.keep_committed(batch).map(Ok));
    let kept: Vec<_> = keeping.try_buffer_unordered(usize::MAX).try_collect().await?;
    kept.into_iter().collect::<Result<(), _>>().map_err(|error| {
        tracing::error!(%error, node = %gateway.node, "failed to store a batch from a gateway");
        match error {
            KeepError::ClientSent { .. } | KeepError::Store(StoreError::TooLarge { .. }) => ErrorCode::BadRequest,
            KeepError::NoRandomness | KeepError::Store(_) => ErrorCode::Unavailable,
        }
    })?;
    Ok(Response::new(AnswerBody::Whole(Bytes::new())))
}

/// Asks our node to order batches that were handed over earlier.
pub(super) async fn order(
    server: &Server,
    caller: &Caller,
    ledger: LedgerId,
    body: Incoming,
) -> Result<Response<AnswerBody>, ErrorCode> {
    let body = server.read(body, SENDS_BYTES_MAX).await?;
    let sends = Vec::<Send>::from_bytes(&body).map_err(|_| ErrorCode::BadRequest)?;
    if sends.iter().any(|send| send.connector != server.identity.node) {
        return Err(ErrorCode::Elsewhere);
    }
    let Submitted { count, outcomes } = server.permissions.order(ledger, sends).map_err(ErrorCode::Refused)?;
    let (chunks, body) = AnswerBody::stream(None, server.options.chunk_timeout, caller.gate.clone());
    // The send fails if the gateway has disconnected, which is fine.
    server
        .delivery
        .tasks
        .job("order-response", async move { chunks.send(outcomes.await.to_bytes(), None).await.is_ok() });
    let mut answer = Response::new(body);
    insert(&mut answer, HeaderName::from_static(SUBMITTED_HEADER), &count.to_string());
    Ok(answer)
}

/// The batches in a request's body.
struct Batches {
    body: Incoming,
    /// Remaining body bytes, including those in `chunk`.
    left_bytes: u64,
    chunk: Bytes,
    wait_limit: Duration,
}

impl Batches {
    async fn next(&mut self) -> Result<Option<Verified>, ErrorCode> {
        if self.left_bytes == 0 {
            return Ok(None);
        }
        let head: [u8; HANDOVER_HEAD_BYTES] = self.fixed().await?;
        let (mut commitment, mut length) = ([0; 32], &head[32..]);
        commitment.copy_from_slice(&head[..32]);
        let size_bytes = length.get_u32();
        // Never allocate more than the rest of the request can fill.
        if u64::from(size_bytes) + SALT_BYTES as u64 > self.left_bytes {
            return Err(ErrorCode::BadRequest);
        }
        let mut arriving = Arriving::new(size_bytes);
        while arriving.missing_bytes() > 0 {
            self.read(|chunk| arriving.take_from(chunk)).await?;
        }
        let payload = arriving.finish(Salt(self.fixed().await?));
        let verified = payload.map(|payload: Payload| payload.verify(&Commitment(Digest(commitment))));
        verified.transpose().map_err(|mismatch| {
            tracing::error!(%mismatch, "a batch from a gateway does not match its commitment");
            ErrorCode::BadRequest
        })
    }

    async fn fixed<const N: usize>(&mut self) -> Result<[u8; N], ErrorCode> {
        let mut field = Fixed::new();
        loop {
            if let Some(bytes) = self.read(|chunk| field.fill(chunk)).await? {
                return Ok(bytes);
            }
        }
    }

    /// Passes the buffered bytes to `take`, first waiting for more if there are none.
    async fn read<T>(&mut self, take: impl FnOnce(&mut Bytes) -> T) -> Result<T, ErrorCode> {
        while self.chunk.is_empty() {
            let frame = timeout(self.wait_limit, self.body.frame()).await.map_err(|_| ErrorCode::BadRequest)?;
            let frame = frame.and_then(Result::ok).ok_or(ErrorCode::BadRequest)?;
            self.chunk = frame.into_data().unwrap_or_default();
        }
        let before = self.chunk.len();
        let taken = take(&mut self.chunk);
        self.left_bytes = self.left_bytes.saturating_sub((before - self.chunk.len()) as u64);
        Ok(taken)
    }
}
