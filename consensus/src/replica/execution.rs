//! Executes decided bodies on the ledger, in order.
//!
//! It also flushes derived state to the archive when enough has accumulated.
//!
//! ```text
//! apply ... certify -> begin_flush -> certificates are durable -> flush, on another thread -> on_flushed
//! ```

use super::Halt;
use super::wake::{Wake, Waker};
use bytes::Bytes;
use std::sync::Arc;
use waybill_ledger::partition::{Applied, Flushed, Partition, Reader, VerifiedCut};
use waybill_pbft::Input;
use waybill_tasks::{contain_now, spawn_blocking};
use waybill_types::{Certificate, Epoch, Height, Outcome, Rejection};

/// The only writer of the ledger. Others read it through [`Execution::ledger`] or a reader.
pub(super) struct Execution {
    partition: Partition,
    reader: Reader,
    waker: Waker,
    flushing: bool,
}

impl Execution {
    pub(super) fn new(partition: Partition, reader: Reader, waker: Waker) -> Self {
        Execution { partition, reader, waker, flushing: false }
    }

    /// How many organisations may read the ledger, including the owner.
    pub(super) fn readers(&self) -> usize {
        1 + self.reader.config().map_or(0, |config| config.readers.len())
    }

    pub(super) fn ledger(&self) -> &Partition {
        &self.partition
    }

    /// The height of the last executed block.
    pub(super) fn height(&self) -> Height {
        self.partition.executed_height()
    }

    /// Whether this epoch has ended with an executed block.
    pub(super) fn has_ended(&self, epoch: Epoch) -> bool {
        self.partition.membership().epoch > epoch
    }

    pub(super) fn newest_certificate(&self) -> Option<Arc<Certificate>> {
        self.reader.latest_certificate()
    }

    /// Executes the next body.
    pub(super) fn apply(&mut self, height: Height, body: Bytes) -> Result<Applied, Halt> {
        let applied = self.partition.apply(height, body).map_err(|error| Halt(error.to_string()))?;
        self.report_unauthorised(&applied);
        for txn in &applied.contradicted {
            tracing::error!(ledger = %self.reader.ledger(), organisation = %txn.org, producer = txn.producer_id, number = txn.number,
                "a transaction was committed after this partition had aborted it: its records here must be sent again");
            metrics::counter!("waybill_txn_contradictions_total").increment(1);
        }
        metrics::counter!("waybill_blocks_executed_total").increment(1);
        metrics::counter!("waybill_transactions_executed_total").increment(applied.outcomes.len() as u64);
        Ok(applied)
    }

    /// Reports entries of nodes whose organisation lacks the permission: their clients are misconfigured, or they are
    /// dishonest. One line per block, so that a dishonest node cannot flood the log.
    fn report_unauthorised(&self, applied: &Applied) {
        let denied = Outcome::Rejected(Rejection::NotAuthorised);
        let mut origins =
            applied.answers().filter(|(.., outcome)| *outcome == denied).map(|(header, ..)| header.origin);
        let Some(node) = origins.next() else { return };
        tracing::info!(ledger = %self.reader.ledger(), height = applied.header.height, %node, "a node submitted a ledger entry that its organisation is not allowed to");
        metrics::counter!("waybill_unauthorised_transactions_total", "node" => node.to_string())
            .increment(1 + origins.count() as u64);
    }

    /// See [`Partition::skip_to`].
    pub(super) fn skip_to(&mut self, cut: VerifiedCut) -> Result<bool, Halt> {
        self.partition.skip_to(cut).map_err(|error| Halt(error.to_string()))
    }

    /// Adds a certificate. The replica must stop if it contradicts the ledger.
    pub(super) fn certify(&mut self, certificate: &Certificate) -> Result<(), Halt> {
        self.partition.certified(certificate).map_err(|error| Halt(error.to_string()))
    }

    /// Tells a core of this epoch that fetched blocks have brought the ledger forward.
    pub(super) fn synced(&self, epoch: Epoch) -> Option<Input> {
        Some(Input::Synced {
            certificate: self.newest_certificate()?.as_ref().clone(),
            origins: self.partition.tip().origins.clone(),
            executed: self.height(),
            ends_epoch: self.has_ended(epoch),
        })
    }

    /// Begins a flush if enough derived state has accumulated, and returns whether it did. The certificates must then
    /// become durable before [`Execution::flush`], since the archive must never hold more than a durable certificate
    /// covers.
    pub(super) fn begin_flush(&mut self) -> bool {
        self.begin_flush_if(Partition::should_flush)
    }

    /// Like `begin_flush`, however little has accumulated.
    pub(super) fn begin_flush_at_once(&mut self) -> bool {
        self.begin_flush_if(|partition| partition.stable_height() > partition.flushed_height())
    }

    fn begin_flush_if(&mut self, is_due: impl FnOnce(&Partition) -> bool) -> bool {
        let begins = !self.flushing && is_due(&self.partition);
        self.flushing |= begins;
        begins
    }

    /// Writes derived state that a durable certificate covers, on another thread.
    pub(super) fn flush(&mut self) {
        debug_assert!(self.flushing, "a flush has not waited for its certificates to be durable");
        let Some(flush) = self.partition.take_flush() else {
            self.flushing = false;
            return;
        };
        let waker = self.waker.clone();
        spawn_blocking("execution", move || {
            let written = contain_now("flush", || flush.write().map_err(|error| error.to_string()));
            waker.wake(Wake::Flushed(written.unwrap_or_else(|failed| Err(failed.to_string()))));
        });
    }

    /// A flush has finished. Returns whether it succeeded.
    pub(super) fn on_flushed(&mut self, flushed: Result<Flushed, String>) -> bool {
        debug_assert!(self.flushing, "a flush has ended that had not begun");
        self.flushing = false;
        match flushed {
            Ok(flushed) => {
                self.partition.flushed(flushed);
                true
            }
            Err(reason) => {
                // Nothing is lost: the state can be derived from the journal, and the next flush includes it.
                tracing::error!(ledger = %self.reader.ledger(), %reason, "derived state cannot be written");
                false
            }
        }
    }
}
