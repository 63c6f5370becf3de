//! Records evidence of equivocation, in the same way on every ledger.
//!
//! A replica that has signed conflicting votes is recorded in the state machine's state, at most once per epoch. Any
//! origin may submit a proof, since the signatures can be verified on their own. The state grows by at most one pair of
//! numbers per epoch and replica, whatever is submitted.

use super::Cluster;
use std::collections::BTreeSet;
use waybill_types::codec::Codec;
use waybill_types::digest::Hasher;
use waybill_types::{Digest, Epoch, Equivocation, NodeId, PublicKey, Rejection, codec_struct};

/// The replicas that are proven to have signed conflicting votes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    /// Pairs of epoch and replica index.
    recorded: BTreeSet<(Epoch, u8)>,
    /// The origins that submitted an invalid proof in this block. Verifying two signatures is expensive, so each origin
    /// gets one failed attempt per block. Empty between blocks.
    failed_origins: BTreeSet<NodeId>,
}
codec_struct!(Evidence { recorded; ..Evidence::default() });

impl Evidence {
    /// Called once before a block's entries.
    pub fn begin_block(&mut self) {
        self.failed_origins.clear();
    }

    /// Verifies and records a proof from `origin`. `key` is the accused replica's key in that epoch, if the replica
    /// existed.
    pub fn record(
        &mut self,
        origin: NodeId,
        cluster: &Cluster,
        key: Option<&PublicKey>,
        proof: &Equivocation,
    ) -> Result<(), Rejection> {
        let place = (proof.epoch, proof.replica);
        if self.recorded.contains(&place) {
            return Err(Rejection::AlreadyRecorded);
        }
        let key = key.filter(|_| !self.failed_origins.contains(&origin)).ok_or(Rejection::Invalid)?;
        if !proof.verifies(cluster.network, cluster.id, key) {
            self.failed_origins.insert(origin);
            return Err(Rejection::Invalid);
        }
        self.recorded.insert(place);
        Ok(())
    }

    /// Whether no proof has been recorded.
    pub fn is_empty(&self) -> bool {
        self.recorded.is_empty()
    }

    /// The digest of the state.
    pub fn root(&self) -> Digest {
        Hasher::digest(b"waybill-evidence-v1", &self.to_bytes())
    }
}
