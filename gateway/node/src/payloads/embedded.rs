//! Implements `Payloads` for a connector in this process, whose batches our own replica submits.

use super::{Payloads, Submitted, Submitter};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::{Awaited, Connector, DeliverError, KeepError, Keeping, OwnCopy, Stored, Verified};
use waybill_consensus::replica::{ReplicaHandle, SubmitError};
use waybill_ledger::state_machine::ReadPermit;
use waybill_protocol::error::Refusal;
use waybill_tasks::BoxFuture;
use waybill_types::entry::SendEntry;
use waybill_types::{LedgerEntry, LedgerId, NodeId, Outcome};

/// A connector in this process.
pub struct Embedded(pub Arc<Connector>);

impl Payloads for Embedded {
    fn keep(&self, parts: Vec<Bytes>, keeping: Keeping) -> BoxFuture<'_, Result<Stored, KeepError>> {
        self.0.keep(parts, keeping)
    }

    fn submitter(&self, replica: ReplicaHandle) -> Submitter {
        Box::new(move |send, stored| submit(&replica, send, stored))
    }

    fn read<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Verified, DeliverError>>> {
        Box::pin(self.0.payloads(permits, deadline))
    }

    fn read_ahead(&self, permits: &mut dyn Iterator<Item = ReadPermit>) {
        let permits: Vec<_> = permits.collect();
        if !permits.is_empty() {
            self.0.read_ahead(&permits);
        }
    }

    fn await_batches(&self, ledger: LedgerId, connector: NodeId, linger: Duration) -> Option<Awaited> {
        self.0.await_batches(ledger, connector, linger)
    }

    fn embedded(&self) -> Option<&Connector> {
        Some(&self.0)
    }

    fn own_copies<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        only_at: Option<NodeId>,
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<OwnCopy>> {
        self.0.own_copies(permits, only_at, deadline)
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.shutdown())
    }
}

fn submit(replica: &ReplicaHandle, send: SendEntry, stored: Stored) -> Result<Submitted, Refusal> {
    let ledger = replica.ledger;
    let executed = replica.submit(LedgerEntry::Send(send)).map_err(|error| refusal(ledger, error))?;
    Ok(Box::pin(async move {
        let executed = executed.await.map_err(|_| refusal(ledger, SubmitError::Abandoned))?;
        stored.executed(matches!(executed.outcome, Outcome::Appended { .. }));
        Ok(executed)
    }))
}

/// Converts a failed submission into the error for the producer. Kafka's codes cannot tell all causes apart, so the
/// cause is logged.
fn refusal(ledger: LedgerId, error: SubmitError) -> Refusal {
    tracing::debug!(%ledger, %error, "a batch has no outcome");
    match error {
        SubmitError::Busy => Refusal::QuorumUnavailable,
        SubmitError::TimedOut => Refusal::RequestTimedOut,
        SubmitError::NotAMember | SubmitError::Stopped | SubmitError::TooLarge(_) | SubmitError::Abandoned => {
            Refusal::NotLeader
        }
    }
}
