//! A `BatchRef` has what the ledger says about one batch: enough to find its payload, verify it and choose the node to
//! ask for it.

use super::label::{Label, Origin};
use super::node::BatchCopy;
use super::payload::{Mismatch, Payload, Verified};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::ReadPermit;
use waybill_ledger::versions::Version;
use waybill_types::conditions::Sealing;
use waybill_types::{Commitment, LedgerId, NodeId, Offset, OrgId};

/// One batch as its ledger describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BatchRef {
    /// The ledger it is on.
    pub ledger: LedgerId,
    /// The offset of its first record.
    pub first: Offset,
    /// The offset of its last record.
    pub last: Offset,
    /// Who sent it.
    pub sender: OrgId,
    /// The node that stored the payload first, or the node that has taken over its payloads.
    pub holder: NodeId,
    /// The node to ask for it.
    pub connector: NodeId,
    /// The commitment that the payload must match.
    pub commitment: Commitment,
    /// The canonical batch's size in bytes.
    pub size_bytes: u32,
    /// How it is sealed, if it is.
    pub sealing: Option<Sealing>,
    /// Whether its holder reads it from an original, so that the sender's other nodes have no copy.
    pub in_place: bool,
    /// Whether its file is dropped, so that it may be left only at nodes that keep it for a sink.
    pub is_dropped: bool,
    /// Whether it is wanted, or [permitted](ReadPermit::is_for_own_copy), only as our own copy. No partner is asked for
    /// it then, and a node that lacks it has lost nothing.
    pub is_own_copy: bool,
    /// The payloads that the sender has replaced by rewrites, oldest first. A connector that has not replaced its copy
    /// yet serves one of these.
    pub former: Vec<Version>,
}

impl BatchRef {
    /// How often the batch was rewritten.
    pub fn revision(&self) -> usize {
        self.former.len()
    }

    /// The commitments of all its payloads, oldest first.
    pub fn payloads(&self) -> impl DoubleEndedIterator<Item = Commitment> {
        self.former.iter().map(|version| version.commitment).chain([self.commitment])
    }

    /// The label of its payloads.
    pub fn label(&self) -> Label {
        Label { ledger: self.ledger, origin: Origin::Ordered { first: self.first, last: self.last } }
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
    pub fn copy(&self, commitment: Commitment) -> BatchCopy {
        BatchCopy { ledger: self.ledger, first: self.first, last: self.last, revision: self.revision(), commitment }
    }
}

impl From<&ReadPermit> for BatchRef {
    fn from(permit: &ReadPermit) -> Self {
        BatchRef { is_own_copy: permit.is_for_own_copy(), ..BatchRef::from(&**permit.entry()) }
    }
}

impl From<&BatchEntry> for BatchRef {
    fn from(entry: &BatchEntry) -> Self {
        BatchRef {
            ledger: entry.ledger,
            first: entry.base_offset,
            last: entry.last_offset(),
            sender: entry.sender.clone(),
            holder: entry.send.connector,
            connector: entry.send.connector,
            commitment: entry.send.commitment,
            size_bytes: entry.send.size_bytes,
            sealing: entry.send.sealing(),
            in_place: entry.is_in_place(),
            is_dropped: entry.dropped.is_some(),
            is_own_copy: false,
            former: entry.former().to_vec(),
        }
    }
}

/// A payload to remove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    /// Who sent its batch.
    pub sender: OrgId,
    /// The ledger's commitment to it.
    pub commitment: Commitment,
}

impl Removal {
    /// Every payload that a batch has had.
    pub fn all_of(entry: &BatchEntry) -> impl Iterator<Item = Removal> {
        Removal::former_of(entry).chain([Removal::of(entry, &entry.version())])
    }

    /// The batch's replaced payloads.
    pub fn former_of(entry: &BatchEntry) -> impl Iterator<Item = Removal> {
        // A dishonest sender can name an earlier payload as the current one.
        let replaced = entry.former().iter().filter(|version| version.commitment != entry.send.commitment);
        replaced.map(|version| Removal::of(entry, version))
    }

    /// One particular payload of the batch.
    pub fn of(entry: &BatchEntry, version: &Version) -> Removal {
        Removal { sender: entry.sender.clone(), commitment: version.commitment }
    }
}
