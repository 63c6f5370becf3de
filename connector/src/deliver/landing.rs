//! This module hands a pulled payload to its waiters, stores it, and signs for it, in that order.
//!
//! Consumers do not wait for the disk. The check that the ledger still wants the payload therefore comes before they
//! get it, and a later erasure or deletion waits until the payload is stored. Otherwise consumers could get a record
//! that is never signed for.

use super::flights::FlightGuard;
use super::{Cause, Delivery, Seal};
use crate::evidence::Receipt;
use crate::model::{BatchRef, DeliverError, Fate, StoreError, Verified, Write};
use crate::possession::Possession;
use crate::pull::Pulled;
use metrics::counter;
use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use waybill_ledger::findings::{Check, Finding, Findings, Subject, Watch};
use waybill_ledger::partition::BatchEntry;
use waybill_types::Salt;
use waybill_types::conditions::Sealing;

/// While their receipts are deferred, small batches are stored at this interval, so that they share a sync.
pub const STORE_EVERY: Duration = Duration::from_millis(200);
/// The size up to which a batch may wait to share a sync. A larger batch takes longer to write than to sync.
const SMALL_BATCH_BYTES: u32 = 16 << 10;
/// The time after which a write that has not finished raises an alert. The write is not cancelled.
const STORE_HANGS_AFTER: Duration = Duration::from_secs(15);

/// Ends the alert `not-stored` once the store has taken a partner's batch again.
#[derive(Debug)]
pub(super) struct StoreOutcomes {
    /// Whether the last write has succeeded. It is false before the first one.
    has_succeeded: Arc<AtomicBool>,
    _watch: Watch,
}

impl StoreOutcomes {
    pub fn watch(findings: &Findings) -> Self {
        let has_succeeded = Arc::new(AtomicBool::new(false));
        let watched = has_succeeded.clone();
        let _watch = findings.watch(&[Check::NotStored], move |_| watched.load(Ordering::Relaxed));
        StoreOutcomes { has_succeeded, _watch }
    }

    fn note(&self, has_succeeded: bool) {
        self.has_succeeded.store(has_succeeded, Ordering::Relaxed);
    }
}

impl Delivery {
    /// Gives a pulled payload to its waiters, and starts to store it if its sender's budget allows.
    pub(super) fn land(self: &Arc<Self>, batch: BatchRef, pulled: Pulled, flight: FlightGuard, cause: Cause) {
        let (write, fate) = self.storage.begin_write(&batch, pulled.payload.commitment());
        // A dropped file needs no receipt, because it comes from another of our nodes, which keeps it for a sink.
        let needs_receipt = self.evidence.is_signed_here() && batch.sender != self.org && !batch.is_dropped;
        if fate != Fate::Kept {
            let outcome = if needs_receipt { Err(DeliverError::Overtaken) } else { Ok(pulled.payload) };
            return flight.resolve(outcome);
        }
        let is_admitted = self.storage.admit(&batch, &pulled.payload);
        flight.resolve(Ok(pulled.payload.clone()));
        if is_admitted {
            self.tasks.job("inbox-write", self.clone().keep(write, batch, pulled, flight, cause));
        } else if let Some(waived) = Possession::waived(&batch, &pulled.payload).filter(|_| cause == Cause::Asked) {
            let this = self.clone();
            self.tasks.job("inbox-write", async move {
                this.acknowledge(&batch, &pulled.payload, waived).await;
                drop(pulled.hold);
            });
        }
    }

    /// Stores a pulled payload that its waiters already have. The flight ends only once the payload is in the inbox, so
    /// that it is not pulled twice. `pulled.hold` is released last, so that a backlog of receipts stops further pulls.
    async fn keep(self: Arc<Self>, write: Write, batch: BatchRef, pulled: Pulled, flight: FlightGuard, cause: Cause) {
        counter!("waybill_connector_pulled_payloads_total").increment(1);
        // A payload that arrives after a pause is stored at once. It is unlikely to find another payload to share a
        // sync with, and a crash during the wait would lose it.
        let follows_another =
            self.landed_at.lock().replace(Instant::now()).is_some_and(|at| at.elapsed() < STORE_EVERY);
        let may_wait = cause == Cause::Asked && batch.size_bytes <= SMALL_BATCH_BYTES && follows_another;
        let awaited = match may_wait.then(|| self.ledgers.defer(batch.ledger, batch.first)).flatten() {
            Some(due) => timeout_at(waybill_tasks::next_tick(STORE_EVERY), due).await.ok(),
            None => None,
        };
        let mut storing = pin!(self.store(write, &batch, &pulled.payload));
        let stored = match timeout(STORE_HANGS_AFTER, &mut storing).await {
            Ok(stored) => stored,
            Err(_) => {
                self.report_unstored(&batch, "the store does not answer");
                storing.await
            }
        };
        drop(flight);
        match stored {
            Ok(Some(possession)) => {
                self.store_outcomes.note(true);
                self.acknowledge(&batch, &pulled.payload, possession).await;
            }
            Ok(None) => self.storage.refund(&batch),
            Err(error) => {
                self.storage.refund(&batch);
                self.report_unstored(&batch, error);
            }
        }
        if let Some(guard) = awaited {
            self.evidence.hurry(batch.ledger, guard).await;
        }
        drop(pulled.hold);
    }

    /// Stores a pulled payload in the inbox. Returns `None` if there is nothing to sign for.
    async fn store(
        &self,
        write: Write,
        batch: &BatchRef,
        payload: &Verified,
    ) -> Result<Option<Possession>, StoreError> {
        // Do not sign for a rewritten batch's payload that is already stored. Otherwise a sender could get our earlier
        // copy removed without a check, by delivering the payload again.
        if !batch.former.is_empty() && self.storage.has(&batch.sender, payload.commitment()).await? {
            return Ok(None);
        }
        self.storage.store_pulled(write, batch, payload).await.map(Some)
    }

    /// Raises the alert `not-stored`. It logs only at the debug level, because a failing store fails every batch, and
    /// alerts are merged while log lines are not. The batch is pulled again later, unless its topic is lazy.
    pub(super) fn report_unstored(&self, batch: &BatchRef, reason: impl Display) {
        tracing::debug!(%reason, ledger = %batch.ledger, offset = batch.first, "failed to store a payload in the inbox");
        self.store_outcomes.note(false);
        let finding = Finding::failed(Check::NotStored, Subject::Node(self.node)).on(batch.ledger);
        self.ledgers.findings().raise(finding.with("offset", batch.first).with("reason", reason));
    }

    /// Signs for a payload, and starts to fetch its key if it is sealed. Our own batches need no receipt. With
    /// `key-on-pull`, the receipt waits until the key is stored too.
    pub(super) async fn acknowledge(self: &Arc<Self>, batch: &BatchRef, payload: &Verified, possession: Possession) {
        if batch.sealing.is_some() {
            self.fetch_key(Seal::new(&batch.sender, batch, payload), Some(possession));
        }
        if batch.sender != self.org && batch.sealing != Some(Sealing::KeyOnPull) {
            self.evidence.owe(Receipt::new(batch, possession)).await;
        }
    }

    /// See [`Connector::sign_for_stored`](crate::Connector::sign_for_stored).
    pub async fn sign_for_stored(self: &Arc<Self>, entries: &[Arc<BatchEntry>]) -> Result<(), StoreError> {
        let batches: Vec<_> = entries.iter().map(|entry| self.addressed(BatchRef::from(&**entry))).collect();
        let lookups = batches.iter().map(|batch| self.lookup(batch, batch.commitment)).collect();
        for (batch, stored) in batches.iter().zip(self.storage.read_stored(lookups).await) {
            if let Some((payload, possession)) = stored? {
                self.acknowledge(batch, &payload, possession).await;
            }
        }
        Ok(())
    }

    /// See [`Connector::sign_for_rewrites`](crate::Connector::sign_for_rewrites).
    pub async fn sign_for_rewrites(&self, checked: Vec<(Arc<BatchEntry>, Salt)>) -> Result<(), StoreError> {
        if checked.is_empty() {
            return Ok(());
        }
        for (entry, salt) in checked {
            let batch = BatchRef::from(&*entry);
            if let Some(possession) = self.storage.find_stored(&batch.sender, batch.commitment, salt).await? {
                self.evidence.owe(Receipt::for_rewrite(&batch, possession)).await;
            }
        }
        self.evidence.await_noted().await;
        Ok(())
    }
}
