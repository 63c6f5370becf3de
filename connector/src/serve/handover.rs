//! This module handles the batches that our own nodes hand over.
//!
//! The batches are hashed as they arrive, and the response is sent once each is durable or has failed. A gateway that
//! has no connector of its own then asks this connector's node to put its batches on their ledger.

use super::Server;
use super::answer::{Caller, insert};
use super::body::AnswerBody;
use crate::model::{Incoming as Arriving, KeepError, Origin, Payload, Submitted, Verified};
use crate::proposals::Proposal;
use crate::pull::unpack::Fixed;
use crate::store::{Presence, StoreError};
use crate::wire::{ErrorCode, HANDOVER_HEAD_BYTES, Parcel, Route, SALT_BYTES, SUBMITTED_HEADER};
use bytes::{Buf, Bytes};
use futures_util::{TryStreamExt, stream};
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::{Body, Incoming};
use hyper::header::HeaderName;
use std::time::Duration;
use tokio::time::timeout;
use waybill_identity::Peer;
use waybill_types::entry::SendEntry;
use waybill_types::{Codec, Commitment, Digest, LedgerId, Outcome, Salt};

/// The size limit of a request to sequence batches. At about 100 bytes per ledger entry, it has room for more entries
/// than can be in flight.
const SENDS_BYTES_MAX: usize = 1 << 20;

/// Stores the batches in a request. While the memory budget is used up, requests wait here unread.
///
/// On the routes `Parcels` and `Copies`, the response has a status for each batch. On the older route `Outbox`, one
/// failure fails the whole request, although its other batches may have been stored.
pub(super) async fn keep(
    server: &Server,
    peer: &Peer,
    route: Route,
    body: Incoming,
) -> Result<Response<AnswerBody>, ErrorCode> {
    let left_bytes = body.size_hint().exact().ok_or(ErrorCode::BadRequest)?;
    let budget = if route == Route::Copies { &server.limits.copies } else { &server.limits.handed_over };
    let _memory = budget.take(left_bytes).await;
    let batches = Batches { body, left_bytes, chunk: Bytes::new(), wait_limit: server.options.request_timeout };
    let batches = stream::try_unfold(batches, |mut batches| async move {
        Ok::<_, ErrorCode>(batches.next(route != Route::Outbox).await?.map(|batch| (batch, batches)))
    });
    // Store the batches concurrently, so that they share syncs. The body is read to its end even if a batch cannot be
    // stored, because the caller might otherwise see a broken connection instead of the reason. Only a malformed or
    // stalled request ends early.
    let keeping = batches.map_ok(|(payload, terms)| keep_one(server, peer, route, payload, terms));
    let kept: Vec<_> = keeping.try_buffered(usize::MAX).try_collect().await?;
    let failure = kept.iter().find_map(|kept| kept.as_ref().err());
    if let Some(error) = failure {
        // Log only at the debug level, because a failing store logs its own warning.
        tracing::debug!(%error, node = %peer.node, "failed to store a batch from another of our nodes");
    }
    let statuses = match failure {
        _ if route != Route::Outbox => kept.iter().map(Parcel::status).collect(),
        Some(KeepError::ClientSent { .. } | KeepError::Store(StoreError::TooLarge { .. })) => {
            return Err(ErrorCode::BadRequest);
        }
        Some(_) => return Err(ErrorCode::Unavailable),
        None => Bytes::new(),
    };
    Ok(Response::new(AnswerBody::Whole(statuses)))
}

/// Stores one batch. The outer error ends the request at once, and the inner result is this batch's status.
async fn keep_one(
    server: &Server,
    peer: &Peer,
    route: Route,
    payload: Verified,
    terms: Option<Terms>,
) -> Result<Result<(), KeepError>, ErrorCode> {
    let storage = &server.delivery.storage;
    let Some(terms) = terms else { return Ok(storage.outbox.keep(payload, None).await) };
    let Parcel { payload, key, label, acks } = Parcel::new(payload, &terms).ok_or(ErrorCode::BadRequest)?;
    if route == Route::Parcels {
        let commitment = payload.commitment();
        let kept = server.intake.keep(label.ledger, payload, key, acks).await;
        return Ok(kept.map(|proposal| server.intake.proposals.park(commitment, proposal)));
    }
    // The route is `Copies`. A node may send only copies of the batches that it has proposed itself.
    match label.origin {
        Origin::Proposed { node, .. } if node == peer.node => {
            Ok(storage.keep_proposed(payload, None, key, label).await)
        }
        _ => Err(ErrorCode::BadRequest),
    }
}

/// Asks our node to sequence batches that were handed over earlier.
pub(super) async fn order(
    server: &Server,
    caller: &Caller,
    ledger: LedgerId,
    body: Incoming,
) -> Result<Response<AnswerBody>, ErrorCode> {
    let body = server.read(body, SENDS_BYTES_MAX).await?;
    let mut sends = Vec::<SendEntry>::from_bytes(&body).map_err(|_| ErrorCode::BadRequest)?;
    if sends.iter().any(|send| send.connector != server.identity.node) {
        return Err(ErrorCode::Elsewhere);
    }
    let mut proposals = claim(server, &sends).await?;
    sends.truncate(proposals.len());
    let submitted = server.permissions.order(ledger, sends);
    for (payload, proposal) in proposals.split_off(submitted.as_ref().map_or(0, |submitted| submitted.count)) {
        if let Some(proposal) = proposal {
            server.intake.proposals.park(payload, proposal);
        }
    }
    let Submitted { count, outcomes } = submitted.map_err(ErrorCode::Refused)?;
    let (chunks, body) = AnswerBody::stream(None, server.options.chunk_timeout, caller.gate.clone());
    server.delivery.tasks.job("order-response", async move {
        let outcomes = outcomes.await;
        for ((_, proposal), ordered) in proposals.into_iter().zip(&outcomes) {
            if let Some((proposal, (outcome, _))) = proposal.zip(*ordered) {
                proposal.executed(matches!(outcome, Outcome::Appended { .. }));
            }
        }
        // The send fails if the gateway has disconnected, which is fine.
        chunks.send(outcomes.to_bytes(), None).await.is_ok()
    });
    let mut answer = Response::new(body);
    insert(&mut answer, HeaderName::from_static(SUBMITTED_HEADER), &count.to_string());
    Ok(answer)
}

/// Claims the batches' proposals, and stops at the first batch that may not be sequenced. A labelled payload without an
/// open proposal may be destroyed at any time, so its producer has to send it again. A payload without a label needs no
/// proposal.
async fn claim(server: &Server, sends: &[SendEntry]) -> Result<Vec<(Commitment, Option<Proposal>)>, ErrorCode> {
    let claim = |send: &SendEntry| (send.commitment, server.intake.proposals.claim(&send.commitment));
    let mut proposals: Vec<_> = sends.iter().map(claim).collect();
    if proposals.iter().any(|(_, proposal)| proposal.is_none()) {
        let found =
            server.delivery.storage.outbox.verified_store.store().find(proposals.iter().map(|it| it.0).collect()).await;
        let found = proposals.iter().zip(found.map_err(|_| ErrorCode::Unavailable)?);
        let count =
            found.take_while(|((_, proposal), found)| proposal.is_some() || *found == Presence::Unlabelled).count();
        if count == 0 {
            return Err(ErrorCode::Missing);
        }
        proposals.truncate(count);
    }
    Ok(proposals)
}

/// The encoded label, acks and data key of a parcel. The route `Outbox` does not send them.
type Terms = [u8; Parcel::TERMS_BYTES];

/// The batches in a request's body.
struct Batches {
    body: Incoming,
    /// Remaining body bytes, including those in `chunk`.
    left_bytes: u64,
    chunk: Bytes,
    wait_limit: Duration,
}

impl Batches {
    async fn next(&mut self, has_terms: bool) -> Result<Option<(Verified, Option<Terms>)>, ErrorCode> {
        if self.left_bytes == 0 {
            return Ok(None);
        }
        let head: [u8; HANDOVER_HEAD_BYTES] = self.fixed().await?;
        let mut commitment = [0; 32];
        let mut length = &head[32..];
        commitment.copy_from_slice(&head[..32]);
        let size_bytes = length.get_u32();
        let terms = if has_terms { Some(self.fixed().await?) } else { None };
        // Never allocate more than the rest of the request can fill.
        if u64::from(size_bytes) + SALT_BYTES as u64 > self.left_bytes {
            return Err(ErrorCode::BadRequest);
        }
        let mut arriving = Arriving::new(size_bytes);
        while arriving.missing_bytes() > 0 {
            self.read(|chunk| arriving.take_from(chunk)).await?;
        }
        let payload = arriving.finish(Salt(self.fixed().await?));
        let verified =
            payload.map(|payload: Payload| payload.verify(&Commitment(Digest(commitment))).map(|batch| (batch, terms)));
        verified.transpose().map_err(|mismatch| {
            tracing::error!(%mismatch, "a batch from another of our nodes does not match its commitment");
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
