//! This module serves open pulls: it sends each of our batches as soon as our own ledger has it and allows it.
//!
//! Open pulls are meant for readers at the end of a log. A batch that cannot be served at once is skipped, and the
//! reader gets the batch, or the reason, from an ordinary pull. Permission is checked as for ordinary pulls: for each
//! batch, and before each write.

use super::Server;
use super::answer::{Caller, Pull, payload_answer};
use super::body::{AnswerBody, ReceiverGone};
use super::outgoing::Outgoing;
use crate::request::{HeaderEncoding, PullRequest, SignedPullRequest, now_ms};
use crate::wire::open::{BATCH_BYTES_MAX, CLOSED, Frame, LEDGERS_MAX, Opening, Order};
use bytes::BytesMut;
use futures_util::StreamExt;
use futures_util::future::{AbortHandle, Abortable, abortable};
use futures_util::stream::FuturesUnordered;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::{Response, StatusCode};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::time::{Instant, sleep_until};
use waybill_ledger::findings::Check;
use waybill_ledger::partition::BatchEntry;
use waybill_tasks::BoxFuture;
use waybill_types::{LedgerId, Offset};

/// How long before or after its signed time a request is honoured. The state machine knows a batch's time only to the
/// second, so this leaves a margin.
const USED_FOR_MS: u64 = PullRequest::OPEN_FOR_MS - 2_000;
/// The connection counts as behind when this many batches, or more than `BEHIND_BYTES`, are waiting. Ordinary pulls are
/// then quicker, because they use several connections.
const BEHIND_BATCHES: usize = 1024;
const BEHIND_BYTES: u64 = 4 << 20;

/// A ledger and its next entries, or `None` if its pull has to end.
type Appended = (LedgerId, Option<Vec<Arc<BatchEntry>>>);

/// Answers at once. The body follows for as long as the caller keeps sending orders.
pub(super) fn answer(server: Arc<Server>, caller: Caller, orders: Incoming) -> Response<AnswerBody> {
    let (chunks, body) = AnswerBody::stream(None, server.options.chunk_timeout, caller.gate.clone());
    let outgoing = Outgoing::new(chunks, server.options.chunk_bytes, None);
    let pulls =
        OpenPulls { server: server.clone(), caller, outgoing, open: HashMap::new(), waits: FuturesUnordered::new() };
    server.respond(pulls.run(orders));
    payload_answer(StatusCode::OK, body)
}

/// The open pulls of one connection.
struct OpenPulls {
    server: Arc<Server>,
    caller: Caller,
    outgoing: Outgoing,
    /// The newest request for each ledger, and the handle of its one wait.
    open: HashMap<LedgerId, (Arc<SignedPullRequest>, AbortHandle)>,
    waits: FuturesUnordered<Abortable<BoxFuture<'static, Appended>>>,
}

impl OpenPulls {
    async fn run(mut self, mut orders: Incoming) {
        let server = self.server.clone();
        let known_as_of = server.directory.version();
        let mut buffer = BytesMut::new();
        let mut heard_at = Instant::now();
        loop {
            let goes_on = tokio::select! {
                frame = orders.frame() => {
                    let Some(Ok(Ok(bytes))) = frame.map(|frame| frame.map(|frame| frame.into_data())) else { return };
                    buffer.extend_from_slice(&bytes);
                    heard_at = Instant::now();
                    self.on_orders(&mut buffer).inspect_err(|(check, reason)| self.caller.blame(&server, *check, reason)).is_ok()
                }
                Some(appended) = self.waits.next() => match appended {
                    // The directory has changed, so the caller may have been removed from the network. If it has not,
                    // it connects again.
                    _ if server.directory.version() != known_as_of => false,
                    Ok((ledger, entries)) => self.on_appended(ledger, entries).await.is_ok(),
                    Err(_withdrawn) => true,
                },
                () = sleep_until(heard_at + server.options.request_timeout) => false,
                () = server.tasks.stopping() => false,
            };
            if !goes_on {
                return;
            }
        }
    }

    fn on_orders(&mut self, buffer: &mut BytesMut) -> Result<(), (Check, String)> {
        while let Some(order) =
            Order::cut(buffer).map_err(|error| (Check::BadRequest, format!("an open pull is malformed: {error}")))?
        {
            match order {
                Order::Open(opening) => self.open(*opening)?,
                Order::Withdraw(ledger) => self.open.remove(&ledger).into_iter().for_each(|(_, wait)| wait.abort()),
            }
        }
        Ok(())
    }

    fn open(&mut self, Opening { from, signed }: Opening) -> Result<(), (Check, String)> {
        let Server { directory, network, identity, options, .. } = &*self.server;
        let checked = signed.check(&self.caller.peer, directory, *network, identity.node, options.clock_skew_limit);
        checked.map_err(|error| (error.check(), error.to_string()))?;
        if !signed.request.is_open() {
            return Err((Check::BadRequest, "the request of an open pull names a last offset".into()));
        }
        let is_full = self.open.len() == LEDGERS_MAX;
        match self.open.get_mut(&signed.request.ledger) {
            Some((newest, _)) => *newest = Arc::new(signed),
            None if is_full => return Err((Check::BadRequest, format!("more than {LEDGERS_MAX} pulls are open"))),
            None => self.await_entries(Arc::new(signed), from),
        }
        Ok(())
    }

    fn await_entries(&mut self, signed: Arc<SignedPullRequest>, from: Offset) {
        let ledger = signed.request.ledger;
        let permissions = self.server.permissions.clone();
        let peer = self.caller.peer.clone();
        let wait = async move { (ledger, permissions.await_entries(&peer.org, ledger, from, BEHIND_BATCHES).await) };
        let (wait, handle) = abortable::<BoxFuture<'static, Appended>>(Box::pin(wait));
        self.waits.push(wait);
        self.open.insert(ledger, (signed, handle));
    }

    async fn on_appended(
        &mut self,
        ledger: LedgerId,
        entries: Option<Vec<Arc<BatchEntry>>>,
    ) -> Result<(), ReceiverGone> {
        let Some((signed, _)) = self.open.remove(&ledger) else { return Ok(()) };
        let is_timely = |time_ms: u64| time_ms.abs_diff(signed.request.time_ms) <= USED_FOR_MS;
        let entries = entries.filter(|_| is_timely(now_ms())).unwrap_or_default();
        #[cfg(feature = "misbehave")]
        let entries = crate::misbehave::refuse().map_or(Vec::new(), |()| entries);
        let Some(newest) = entries.last() else { return self.pass(ledger, CLOSED).await };
        let Server { identity, directory, delivery, .. } = &*self.server;
        let is_served = |entry: &&Arc<BatchEntry>| {
            entry.sender == identity.org
                && directory.holder(entry.send.connector, &entry.sender) == identity.node
                && !entry.is_marker()
                && (1..=BATCH_BYTES_MAX).contains(&entry.send.size_bytes)
                && is_timely(entry.time_ms)
        };
        let served = entries.iter().filter(is_served);
        let bytes: u64 = served.clone().map(|entry| u64::from(entry.send.size_bytes)).sum();
        let mut offsets = served.map(|entry| entry.base_offset).collect::<Vec<_>>();
        let mut next = newest.last_offset() + 1;
        if entries.len() == BEHIND_BATCHES || bytes > BEHIND_BYTES {
            offsets.clear();
            next = next.max(delivery.ledgers.position(ledger).1);
        }
        if self.send(signed.clone(), &offsets).await? != Some(newest.base_offset) {
            self.pass(ledger, next).await?;
        }
        self.await_entries(signed, next);
        Ok(())
    }

    /// Sends those of the batches that may be served, and returns the offset of the last one.
    async fn send(
        &mut self,
        signed: Arc<SignedPullRequest>,
        mut left: &[Offset],
    ) -> Result<Option<Offset>, ReceiverGone> {
        let ledger = signed.request.ledger;
        let mut last = None;
        let pull = Pull::new(self.server.clone(), self.caller.clone(), signed, None);
        self.outgoing.check_by(Some(pull.access_check(0)));
        let sent = async {
            while !left.is_empty() {
                let fetched = pull.fetch(left).await.unwrap_or_default();
                left = &left[fetched.len().max(1)..];
                last = fetched.last().map(|fetched| fetched.batch.first).or(last);
                pull.send_all(&mut self.outgoing, fetched, |offset, size| Frame::head(ledger, offset, size)).await?;
            }
            Ok(())
        };
        let sent = sent.await;
        // Reporting waits until everything is written. The next ledger's permission check therefore cannot replace this
        // ledger's while its bytes are still buffered.
        pull.report(&mut self.outgoing).await;
        self.outgoing.check_by(None);
        sent.map(|()| last)
    }

    async fn pass(&mut self, ledger: LedgerId, offset: Offset) -> Result<(), ReceiverGone> {
        self.outgoing.push(Frame::head(ledger, offset, 0), offset).await?;
        self.outgoing.flush().await
    }
}
