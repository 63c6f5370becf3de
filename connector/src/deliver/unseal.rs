//! This module opens sealed payloads, with keys from the keyring or from other nodes.

use super::Delivery;
use crate::model::{BatchRef, DeliverError, PullError, Verified};
use crate::sealing::Slot;
use crate::sealing::cipher::{self, DataKey};
use metrics::counter;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::state_machine::ReadPermit;
use waybill_types::{Commitment, Digest, LedgerId, NodeId, OrgId, Salt};

/// What is needed to find and check the key of one payload, without holding the payload in memory.
#[derive(Clone, Debug)]
pub(crate) struct Seal {
    pub(super) batch: BatchRef,
    /// The commitment of this payload. A rewritten batch has had several payloads.
    pub(super) commitment: Commitment,
    pub(super) slot: Slot,
    /// The hash of the right key, as the sealed payload states it. It is `None` if the payload is too short.
    pub(super) key_hash: Option<Digest>,
    pub(super) salt: Salt,
}

impl Seal {
    /// Describes the seal of a payload. `sender` must be the sender that the ledger names, because in a gateway with a
    /// separate connector `batch` names that connector instead.
    pub fn new(sender: &OrgId, batch: &BatchRef, payload: &Verified) -> Self {
        let commitment = payload.commitment();
        let key_hash = cipher::key_hash(payload.parts());
        Seal { batch: batch.clone(), commitment, slot: Slot::new(sender, commitment), key_hash, salt: payload.salt() }
    }
}

impl Delivery {
    /// Decrypts the payloads that are sealed. `locate` says which node to ask for a missing key.
    pub(crate) async fn unseal(
        self: &Arc<Self>,
        permits: &[ReadPermit],
        mut payloads: Vec<Result<Verified, DeliverError>>,
        locate: impl Fn(&ReadPermit) -> BatchRef,
        deadline: Instant,
    ) -> Vec<Result<Verified, DeliverError>> {
        let mut sealed = Vec::new();
        let mut seals = Vec::new();
        for (place, (permit, payload)) in permits.iter().zip(&payloads).enumerate() {
            if let (Some(_), Ok(payload)) = (permit.entry().send.sealing(), payload) {
                seals.push(Seal::new(&permit.entry().sender, &locate(permit), payload));
                sealed.push((place, payload.clone()));
            }
        }
        if seals.is_empty() {
            return payloads;
        }
        let keys = self.keys(&seals, deadline).await;
        for (((place, payload), key), seal) in sealed.into_iter().zip(keys).zip(seals) {
            payloads[place] = async {
                let key = key?;
                let plain =
                    cipher::open(key, payload.parts().to_vec()).await.map_err(|_| DeliverError::ShuttingDown)?;
                let plain = plain.ok_or_else(|| self.wrong_key(seal.batch.connector, seal.batch.ledger))?;
                Ok(payload.with_plaintext(plain, key.bytes))
            }
            .await;
        }
        payloads
    }

    /// Gets the key for each seal, from the keyring or from other nodes. Fetching continues in the background after the
    /// deadline.
    pub(crate) async fn keys(
        self: &Arc<Self>,
        seals: &[Seal],
        deadline: Instant,
    ) -> Vec<Result<DataKey, DeliverError>> {
        let stored = self.storage.keyring.read(seals.iter().map(|seal| seal.slot).collect()).await;
        // All are queued before the first is awaited, so that they share a request.
        let queued: Vec<_> = (seals.iter().zip(stored))
            .map(|(seal, key)| key.map(|key| key.ok_or_else(|| self.fetch_key(seal.clone(), None))))
            .collect();
        let mut keys = Vec::with_capacity(seals.len());
        for key in queued {
            keys.push(match key {
                Ok(Ok(key)) => Ok(key),
                Ok(Err(fetching)) => fetching.until(deadline).await,
                Err(error) => Err(DeliverError::InboxUnavailable(error)),
            });
        }
        keys
    }

    /// Reports a key from `node` that does not open its payload. Consumers see the same error as for a lost key.
    pub(super) fn wrong_key(&self, node: NodeId, ledger: LedgerId) -> DeliverError {
        self.ledgers.findings().raise(Finding::failed(Check::WrongKey, Subject::Node(node)).on(ledger));
        counter!("waybill_connector_wrong_keys_total", "node" => node.to_string()).increment(1);
        PullError::KeyLost { node }.into()
    }
}
