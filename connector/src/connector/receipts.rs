//! This module checks partners' receipts against our salts, and finds the signed pull requests that our own evidence
//! refers to.

use crate::deliver::Delivery;
use crate::evidence::receive_digest;
use crate::model::read_groups;
use crate::request::SignedPullRequest;
use crate::store::{Store, StoreError};
use std::sync::Arc;
use tokio::time::Instant;
use waybill_ledger::state_machine::ReadPermit;
use waybill_types::{Codec, Commitment, Digest, OrgId};

/// The stores that a sender consults to prove its deliveries and to check the receipts for them.
#[derive(Debug)]
pub(super) struct Receipts {
    delivery: Arc<Delivery>,
    requests: Arc<dyn Store>,
}

impl Receipts {
    pub fn new(delivery: Arc<Delivery>, requests: Arc<dyn Store>) -> Self {
        Receipts { delivery, requests }
    }

    /// Whether `salts` is the right digest for these batches of ours. `None` if we cannot be certain.
    pub async fn check(
        &self,
        receiver: &OrgId,
        batches: &[ReadPermit],
        salts: &Digest,
        deadline: Instant,
    ) -> Option<bool> {
        if self.proves(receiver, batches, salts).await == Ok(true) {
            return Some(true);
        }
        // A stored salt may be damaged, or be on another of our nodes. Accuse a partner only with salts that match the
        // ledger's commitments.
        let mut verified = Vec::with_capacity(batches.len());
        let batch_refs = batches.iter().map(|permit| self.delivery.batch_ref(permit)).collect();
        for group in read_groups(batch_refs, |batch| batch.size_bytes) {
            for payload in self.delivery.current_payloads(group, deadline).await {
                verified.push(payload.ok()?.salt());
            }
        }
        let matches = receive_digest(receiver, &verified) == *salts;
        // The receiver may have got an earlier payload of a rewritten batch, whose salt is gone.
        (matches || batches.iter().all(|permit| permit.entry().former().is_empty())).then_some(matches)
    }

    /// Looks up the signed pull request for a `Retrieve` that records only the request's digest.
    pub async fn pull_request(&self, request: &Digest) -> Result<Option<SignedPullRequest>, StoreError> {
        let reading = self.requests.read(vec![Commitment(*request)]).await.pop();
        let Some(kept) = reading.transpose()?.flatten() else { return Ok(None) };
        let signed = SignedPullRequest::from_bytes(&kept.batch).ok().filter(|signed| signed.digest() == *request);
        signed.map(Some).ok_or_else(|| StoreError::Corrupt("the stored pull request does not match its digest".into()))
    }

    /// Whether a `Receive` from `receiver` proves that it was served these batches. They must all be our own, in offset
    /// order.
    async fn proves(&self, receiver: &OrgId, batches: &[ReadPermit], salts: &Digest) -> Result<bool, StoreError> {
        let commitments: Vec<_> = batches.iter().map(|permit| permit.entry().send.commitment).collect();
        let known = self.delivery.storage.outbox.verified_store.salts(&commitments).await?;
        Ok(known.is_some_and(|known| receive_digest(receiver, &known) == *salts))
    }

    pub async fn close(&self) {
        self.requests.close().await;
    }
}
