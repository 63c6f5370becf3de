//! This module hands batches over to another connector of our organisation, and asks that connector's node to sequence
//! them.

use super::pieces::Pieces;
use super::pool::Connection;
use super::{PeerPool, PullError, Puller, Setback, broken_off, own_fault, setback_of};
use crate::model::{KeepError, Ordered, Submitted};
use crate::sealing::messages::KEYS_MAX;
use crate::wire::{HANDOVER_HEAD_BYTES, Parcel, Route, SUBMITTED_HEADER};
use bytes::{BufMut, Bytes, BytesMut};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::HOST;
use hyper::{Method, Request, Response};
use metrics::counter;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use waybill_tasks::Backoff;
use waybill_types::entry::SendEntry;
use waybill_types::{Codec, LedgerId, NodeId};

/// Pieces below this size are coalesced, so that many small batches take one write.
const COPY_BELOW_BYTES: usize = 16 << 10;
/// The timeout for a request to sequence batches. The connector responds sooner, with whatever its node knows by then.
const ORDER_TIMEOUT: Duration = Duration::from_secs(20);

impl Puller {
    /// Sends batches to `node`, and resolves with the outcome of storing each. If a response is lost and the request is
    /// repeated, the batches are stored twice, which only costs space.
    pub(super) async fn hand_over(
        &self,
        node: NodeId,
        route: Route,
        parcels: &[&Parcel],
        deadline: Instant,
    ) -> Result<Vec<Result<(), KeepError>>, PullError> {
        let statuses = self.post(node, route, body_of(parcels, route != Route::Outbox), deadline).await?;
        if route == Route::Outbox {
            let keys: Vec<_> = parcels.iter().filter_map(|it| Some((it.payload.commitment(), it.key?))).collect();
            for keys in keys.chunks(KEYS_MAX) {
                self.post(node, Route::OutboxKeys, Pieces::from_iter([keys.to_vec().to_bytes()]), deadline).await?;
            }
            return Ok(vec![Ok(()); parcels.len()]);
        }
        if statuses.len() != parcels.len() {
            return Err(broken_off(node, "invalid response"));
        }
        Ok(parcels.iter().zip(statuses).map(|(parcel, status)| parcel.outcome(status)).collect())
    }

    async fn post(&self, node: NodeId, route: Route, body: Pieces, deadline: Instant) -> Result<Bytes, PullError> {
        let pool = self.pools.of(node, &self.options);
        let mut backoff = Backoff::new(self.options.backoff_first, self.options.backoff_max);
        let mut last = PullError::PeerUnavailable { node, reason: "no answer before the deadline".into() };
        loop {
            let Ok(tried) = timeout_at(deadline, self.try_hand_over(&pool, route, body.clone())).await else {
                return Err(last);
            };
            match tried {
                Ok(answer) => return Ok(answer),
                Err(Setback::Next(error) | Setback::All(error)) => return Err(error),
                Err(Setback::Transient(error)) => last = error,
            }
            let again = Instant::now() + backoff.pause();
            if again >= deadline {
                return Err(last);
            }
            counter!("waybill_connector_handover_retries_total").increment(1);
            tracing::debug!(%node, error = %last, "retrying a handover");
            sleep_until(again).await;
        }
    }

    async fn try_hand_over(&self, pool: &PeerPool, route: Route, body: Pieces) -> Result<Bytes, Setback> {
        let size_bytes = body.size_bytes();
        // Allow for a slow link, at one megabyte per second.
        let wait_limit = self.options.silence_timeout + Duration::from_micros(size_bytes as u64);
        let request = Request::builder().method(Method::POST).uri(route.path());
        let request = request.header(HOST, format!("node-{}", pool.node)).body(body);
        let request = request.map_err(|error| own_fault(pool.node, error))?;
        let (connection, response) = self.send(pool, request, wait_limit).await?;
        if let Some(setback) = setback_of(pool.node, &response) {
            return Err(setback);
        }
        let answer = Limited::new(response.into_body(), size_bytes).collect().await;
        let answer = answer.map_err(|error| Setback::Transient(broken_off(pool.node, error)))?;
        pool.give_back(connection);
        Ok(answer.to_bytes())
    }
}

/// Why a request to sequence batches has no outcome.
pub(crate) enum NotOrdered {
    /// None of the entries was submitted.
    Unsent(PullError),
    /// There was no valid response, so the entries may have been submitted.
    Unanswered(PullError),
}

impl Puller {
    /// Asks `node` to submit the ledger entries of batches that it stores, so that they are sequenced. Resolves when
    /// they are submitted, and does not retry.
    pub async fn order(&self, node: NodeId, ledger: LedgerId, sends: &[SendEntry]) -> Result<Submitted, NotOrdered> {
        let pool = self.pools.of(node, &self.options);
        let mut bytes = Vec::new();
        (sends.len() as u32).encode(&mut bytes);
        sends.iter().for_each(|send| send.encode(&mut bytes));
        let request = Request::builder().method(Method::POST).uri(Route::Sends(ledger).path());
        let request = request.header(HOST, format!("node-{node}")).body(Pieces::from_iter([Bytes::from(bytes)]));
        let request = request.map_err(|error| NotOrdered::Unsent(broken_off(node, error)))?;
        let (connection, mut answer) = self.send_once(&pool, request).await?;
        if let Some(Setback::Transient(error) | Setback::Next(error) | Setback::All(error)) = setback_of(node, &answer)
        {
            return Err(NotOrdered::Unsent(error));
        }
        let count = answer.headers().get(SUBMITTED_HEADER).and_then(|count| count.to_str().ok()?.parse().ok());
        let count = count.filter(|count| *count <= sends.len());
        let count = count.ok_or_else(|| NotOrdered::Unanswered(broken_off(node, "invalid response")))?;
        let outcomes = Box::pin(async move {
            let body = timeout(ORDER_TIMEOUT, answer.body_mut().collect()).await.ok().and_then(Result::ok);
            let ordered = body.and_then(|body| Vec::<Ordered>::from_bytes(&body.to_bytes()).ok());
            if ordered.is_some() {
                pool.give_back(connection);
            }
            ordered.unwrap_or_default()
        });
        Ok(Submitted { count, outcomes })
    }

    /// Sends a request that must not arrive twice.
    async fn send_once(
        &self,
        pool: &PeerPool,
        mut request: Request<Pieces>,
    ) -> Result<(Connection, Response<Incoming>), NotOrdered> {
        let failed = |reason: &str| broken_off(pool.node, reason);
        let mut idle = pool.reuse(&self.context.directory);
        loop {
            let reused = idle.is_some();
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => pool.connect(self).await.map_err(NotOrdered::Unsent)?,
            };
            let answered = timeout(ORDER_TIMEOUT, connection.send_once(request)).await;
            match answered.map_err(|_| NotOrdered::Unanswered(failed("it stopped responding")))? {
                Ok(answer) => return Ok((connection, answer)),
                // The peer had closed the idle connection.
                Err(Some(unsent)) if reused => request = unsent,
                Err(Some(_)) => return Err(NotOrdered::Unsent(failed("it closes connections"))),
                Err(None) => return Err(NotOrdered::Unanswered(failed("it closed the connection"))),
            }
        }
    }
}

fn body_of(parcels: &[&Parcel], with_terms: bool) -> Pieces {
    let mut pieces = Vec::new();
    let mut small = BytesMut::new();
    for parcel in parcels {
        let batch = &parcel.payload;
        small.reserve(HANDOVER_HEAD_BYTES);
        small.extend_from_slice(&batch.commitment().0.0);
        small.put_u32(batch.size_bytes() as u32);
        if with_terms {
            small.extend_from_slice(&parcel.terms());
        }
        for part in batch.parts() {
            if part.len() >= COPY_BELOW_BYTES {
                pieces.extend([small.split().freeze(), part.clone()]);
            } else {
                small.extend_from_slice(part);
            }
        }
        small.extend_from_slice(&batch.salt().0);
    }
    pieces.push(small.freeze());
    pieces.into_iter().collect::<Pieces>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Acks, Label, Origin, Payload};
    use waybill_types::Salt;

    #[tokio::test]
    async fn small_batches_go_in_one_piece_and_large_ones_are_not_copied() {
        let batch =
            |size: usize| Payload::hash_here(vec![Bytes::from(vec![7; 61]), Bytes::from(vec![1; size])], Salt([9; 32]));
        let batches = [10, 20, COPY_BELOW_BYTES, 30].map(|size| batch(size).into_own());
        let label = Label { ledger: LedgerId::SYSTEM, origin: Origin::Ordered { first: 0, last: 0 } };
        let parcels = batches.clone().map(|payload| Parcel { payload, key: None, label, acks: Acks::One });
        let body = body_of(&parcels.each_ref(), false);
        assert_eq!(body.0.len(), 3);
        assert_eq!(body.0[1].as_ptr(), batches[2].parts()[1].as_ptr());
        let sizes: usize = batches.iter().map(|batch| HANDOVER_HEAD_BYTES + batch.size_bytes() + 32).sum();
        assert_eq!((body.size_bytes(), body.collect().await.unwrap().to_bytes().len()), (sizes, sizes));
    }
}
