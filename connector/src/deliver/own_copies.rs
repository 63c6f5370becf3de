//! This module reads our own nodes' copies of batches, for use as evidence. It asks no partner, and signs for nothing.

use super::{Delivery, Seal};
use crate::model::{BatchRef, DeliverError, PullError, Verified};
use crate::sealing::cipher;
use crate::wire::ErrorCode;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_ledger::state_machine::ReadPermit;
use waybill_types::NodeId;

/// Our copy of a batch, opened if it is sealed. It is `None` if none of our nodes that answered has the batch with its
/// key.
pub type OwnCopy = Result<Option<Verified>, DeliverError>;

impl Delivery {
    /// Reads each batch from this node's stores or, failing that, from our other connectors. The batches must be of one
    /// ledger, in ascending order.
    pub async fn own_copies(self: &Arc<Self>, permits: &[ReadPermit], deadline: Instant) -> Vec<OwnCopy> {
        let batches: Vec<_> = permits.iter().map(|permit| self.batch_ref(permit)).collect();
        let stored = self.copies(&batches).await.into_iter().map(|copy| copy.map_err(DeliverError::InboxUnavailable));
        let mut copies = self.open_all_here(&batches, stored.collect()).await;
        // Ask for deleted batches too, because our other nodes may keep them for a receipt archive.
        let mut missing: Vec<_> = (0..batches.len()).filter(|place| !matches!(copies[*place], Ok(Some(_)))).collect();
        for node in batches.first().map(|batch| self.siblings(batch)).unwrap_or_default() {
            let asked: Vec<_> = missing.iter().map(|place| permits[*place].clone()).collect();
            for (place, copy) in missing.iter().zip(self.own_copies_at(node, &asked, deadline).await) {
                match copy {
                    // `Late` means that the node is down or does not know the batch.
                    Ok(None) | Err(DeliverError::Late { .. }) => {}
                    Err(_) if !self.ledgers.is_reachable(node) => {}
                    Ok(Some(_)) | Err(_) => copies[*place] = copy,
                }
            }
            missing.retain(|place| !matches!(copies[*place], Ok(Some(_))));
        }
        copies
    }

    /// Returns, for each of a partner's batches, the earliest replaced payload that this node still has.
    pub async fn replaced_copies_here(&self, permits: &[ReadPermit]) -> Vec<OwnCopy> {
        let batches: Vec<_> = permits.iter().map(|permit| self.batch_ref(permit)).collect();
        self.open_all_here(&batches, self.former_payloads(&batches, |_| true).await).await
    }

    /// Reads the batches from one of our other connectors. An error means that the connector has not answered.
    pub async fn own_copies_at(
        self: &Arc<Self>,
        node: NodeId,
        permits: &[ReadPermit],
        deadline: Instant,
    ) -> Vec<OwnCopy> {
        // A key from our own connector is not fetched ahead, and needs no receipt.
        let at_node = |permit: &ReadPermit| BatchRef {
            connector: node,
            sealing: None,
            in_place: false,
            is_dropped: false,
            is_own_copy: true,
            ..BatchRef::from(permit)
        };
        let mut payloads = Vec::with_capacity(permits.len());
        for request in self.puller.requests(permits.iter().map(at_node).collect(), |batch| batch.size_bytes, false) {
            let answers = self.pull_while_it_delivers(node, &request).await.into_iter();
            payloads.extend(answers.map(|answer| Ok(answer.ok_or(DeliverError::Late { node })??.payload)));
        }
        let copy = |opened| match opened {
            Ok(payload) => Ok(Some(payload)),
            // The node has not looked for the batch, as when its clock and ours differ.
            Err(DeliverError::Pull(PullError::PeerRefused { node, reason })) if is_bad_request(reason) => {
                Err(PullError::PeerUnavailable { node, reason: format!("it refuses our request: {reason}") }.into())
            }
            Err(DeliverError::Pull(
                PullError::PeerLost { .. } | PullError::PeerRefused { .. } | PullError::KeyLost { .. },
            )) => Ok(None),
            Err(error) => Err(error),
        };
        self.unseal(permits, payloads, at_node, deadline).await.into_iter().map(copy).collect()
    }

    /// Opens the stored copies of these batches. A batch that is withheld after a restore yields an error.
    async fn open_all_here(&self, batches: &[BatchRef], stored: Vec<OwnCopy>) -> Vec<OwnCopy> {
        let mut copies = Vec::with_capacity(batches.len());
        for (batch, copy) in batches.iter().zip(stored) {
            copies.push(match self.check_not_withheld(batch).and(copy) {
                Ok(Some(payload)) => self.open_here(batch, payload).await,
                other => other,
            });
        }
        copies
    }

    /// Opens a payload with the key that is here, if it is sealed.
    async fn open_here(&self, batch: &BatchRef, payload: Verified) -> OwnCopy {
        if batch.sealing.is_none() {
            return Ok(Some(payload));
        }
        let slot = Seal::new(&batch.sender, batch, &payload).slot;
        let key = self.storage.keyring.read(vec![slot]).await.pop().transpose();
        let Some(key) = key.map_err(DeliverError::InboxUnavailable)?.flatten() else { return Ok(None) };
        let plain = cipher::open(key, payload.parts().to_vec()).await.map_err(|_| DeliverError::ShuttingDown)?;
        Ok(plain.map(|plain| payload.with_plaintext(plain, key.bytes)))
    }
}

fn is_bad_request(reason: &str) -> bool {
    [ErrorCode::BadRequest, ErrorCode::BadPullRequest].into_iter().any(|code| code.code() == reason)
}
