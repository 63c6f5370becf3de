//! The ledger's description of one batch: enough to find its payload, verify it and know which node to ask for it.

use crate::evidence::BatchCopy;
use crate::payload::{Mismatch, Payload, Verified};
use waybill_ledger::contract::Grant;
use waybill_ledger::versions::Version;
use waybill_types::conditions::Sealing;
use waybill_types::{Commitment, LedgerId, NodeId, Offset, OrgId};

/// One batch as its ledger describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Consignment {
    /// The ledger it is on.
    pub ledger: LedgerId,
    /// The offset of its first record.
    pub first: Offset,
    /// The offset of its last record.
    pub last: Offset,
    /// Who sent it.
    pub sender: OrgId,
    /// The node whose connector holds the payload.
    pub connector: NodeId,
    /// The commitment that the payload must match.
    pub commitment: Commitment,
    /// The canonical batch's size in bytes.
    pub size_bytes: u32,
    /// How it is sealed, if it is.
    pub sealing: Option<Sealing>,
    /// The payloads that its sender has replaced, oldest first. A connector that has not replaced its copy yet serves one of these.
    pub former: Vec<Version>,
}

impl Consignment {
    /// How often the batch was rewritten.
    pub fn revision(&self) -> usize {
        self.former.len()
    }

    /// Whether partners can pull the batch from any of its sender's nodes. Only its holder has a sealed batch's key, and a copy of a
    /// rewritten one may be outdated.
    pub fn is_served_from_copies(&self) -> bool {
        self.sealing.is_none() && self.former.is_empty()
    }

    /// Whether one of the batch's payloads has this size.
    pub fn can_have(&self, size_bytes: u32) -> bool {
        size_bytes == self.size_bytes || self.former.iter().any(|version| version.size_bytes == size_bytes)
    }

    /// Verifies that this is the batch's current payload or one of its former ones.
    pub fn verify(&self, payload: Payload) -> Result<Verified, Mismatch> {
        let former = self.former.iter().find(|version| payload.makes(&version.commitment));
        payload.verify(&former.map_or(self.commitment, |version| version.commitment))
    }

    /// Describes a copy that was obtained for this batch.
    pub fn copy(&self, payload: &Verified) -> BatchCopy {
        let (ledger, first, last) = (self.ledger, self.first, self.last);
        BatchCopy { ledger, first, last, revision: self.revision(), commitment: payload.commitment() }
    }
}

impl From<&Grant> for Consignment {
    fn from(grant: &Grant) -> Self {
        let entry = grant.entry();
        Consignment {
            ledger: entry.ledger,
            first: entry.base_offset,
            last: entry.last_offset(),
            sender: entry.sender.clone(),
            connector: entry.send.connector,
            commitment: entry.send.commitment,
            size_bytes: entry.send.size_bytes,
            sealing: entry.send.sealing(),
            former: entry.former().to_vec(),
        }
    }
}
