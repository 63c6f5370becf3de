//! A connector in this process. Our own replica submits its batches.

use super::{Payloads, Submitted, Submitter};
use bytes::Bytes;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_connector::{Connector, DeliverError, KeepError, Stored, Verified};
use waybill_consensus::replica::{ReplicaHandle, SubmitError};
use waybill_ledger::contract::Grant;
use waybill_ledger::partition::Reader;
use waybill_protocol::error::Refusal;
use waybill_tasks::{BoxFuture, Tasks};
use waybill_types::transaction::Send;
use waybill_types::{Commitment, Outcome, Transaction};

/// A connector in this process.
#[derive(Clone)]
pub struct Embedded {
    /// The connector.
    pub connector: Arc<Connector>,
    /// Where unused payloads are removed.
    pub tasks: Tasks,
}

impl Payloads for Embedded {
    fn keep(&self, parts: Vec<Bytes>, sealed: bool) -> BoxFuture<'_, Result<Stored, KeepError>> {
        if sealed { Box::pin(self.connector.keep_sealed(parts)) } else { Box::pin(self.connector.outbox().keep(parts)) }
    }

    fn submitter(&self, replica: ReplicaHandle) -> Submitter {
        let this = self.clone();
        Box::new(move |send| this.submit(&replica, send))
    }

    fn read<'a>(
        &'a self,
        grants: &'a [Grant],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Verified, DeliverError>>> {
        Box::pin(self.connector.payloads(grants, deadline))
    }

    fn read_ahead(&self, grants: &mut dyn Iterator<Item = Grant>) {
        let grants: Vec<_> = grants.collect();
        if !grants.is_empty() {
            self.connector.read_ahead(&grants);
        }
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.connector.shutdown())
    }
}

impl Embedded {
    fn submit(&self, replica: &ReplicaHandle, send: Send) -> Result<Submitted, Refusal> {
        let commitment = send.commitment;
        let executed = replica.submit(Transaction::Send(send)).map_err(|error| match error {
            SubmitError::Busy => Refusal::QuorumUnavailable,
            SubmitError::NotAMember | SubmitError::Stopped | SubmitError::TooLarge(_) => Refusal::NotLeader,
        })?;
        let (Embedded { connector, tasks }, reader) = (self.clone(), replica.reader.clone());
        Ok(Box::pin(async move {
            let executed = executed.await.map_err(|_| Refusal::NotLeader)?;
            if !is_referenced(&reader, commitment, executed.outcome) {
                tasks.job("discard", async move {
                    if let Err(error) = connector.discard(commitment).await {
                        tracing::debug!(%error, "failed to remove an unused payload from the outbox");
                    }
                });
            }
            Ok(executed)
        }))
    }
}

/// Whether the ledger names a payload whose batch had this outcome. It does not if that was refused, or a duplicate of another.
fn is_referenced(reader: &Reader, commitment: Commitment, outcome: Outcome) -> bool {
    match outcome {
        Outcome::Appended { .. } => true,
        Outcome::Duplicate { base_offset } => reader
            .entry_at(base_offset)
            .is_ok_and(|entry| entry.is_none_or(|entry| entry.send.commitment == commitment)),
        _ => false,
    }
}
