//! Where evidence is read from: a partition's own ledger, or its copy in the global ledger.

use super::{Level, SignedLeaf};
use crate::keyring::Keyring;
use crate::witness::Countersigned;
use std::ops::RangeInclusive;
use waybill_types::card::SignedCard;
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{Certificate, Digest, Epoch, LedgerId, Offset, OrgId, Rules};

/// An error from a source of evidence.
pub type SourceError = Box<dyn std::error::Error + Send + Sync>;

/// The parts of a ledger that receipts need.
pub trait LedgerSource {
    /// Which ledger it is.
    fn ledger(&self) -> LedgerId;
    /// The leaf at an index of the ledger's tree, with its actor's signature.
    fn signed_leaf(&self, index: u64) -> Result<Option<SignedLeaf>, SourceError>;
    /// The inclusion path of a leaf in the tree of `tree_size` leaves.
    fn inclusion(&self, index: u64, tree_size: u64) -> Result<Option<Vec<Digest>>, SourceError>;
    /// The first stored certificate that covers the leaf.
    fn certificate_covering(&self, index: u64) -> Result<Option<Certificate>, SourceError>;
    /// The certificate under which a receipt shows evidence up to this leaf: the first countersigned one that covers it, or else the
    /// first of all.
    fn best_covering(&self, index: u64) -> Result<Option<Countersigned>, SourceError> {
        Ok(self.certificate_covering(index)?.map(Countersigned::from))
    }
    /// The leaf that started an epoch. `None` for the first epoch, or one that has not started.
    fn leaf_of_epoch(&self, epoch: Epoch) -> Result<Option<u64>, SourceError>;
}

/// The parts of the system ledger that receipts need.
pub trait SystemSource: LedgerSource {
    /// The leaf that created, or last added partitions to, the topic that has this name now or had it last.
    fn topic_created(&self, name: &str) -> Result<Option<u64>, SourceError>;
    /// The keys that roots have certified.
    fn keyring(&self) -> Keyring;
    /// The rules in force.
    fn rules(&self) -> Rules;
    /// An organisation's [card at a time](crate::state_machine::SystemState::card_at).
    fn card_at(&self, org: &OrgId, time_ms: u64) -> Option<SignedCard>;
}

/// The parts of a partition's ledger that receipts need.
pub trait Deliveries: LedgerSource {
    /// The evidence for an offset: the index of the first leaf for each level and organisation. For retrievals and
    /// refusals, only the sender's reports count.
    fn deliveries(&self, offset: Offset) -> Result<Vec<(Level, OrgId, u64)>, SourceError>;
    /// The batches that a root should have which is signed for these offsets. Fewer if this node lacks some, or they were never
    /// rewritten that often.
    fn batches(&self, offsets: RangeInclusive<Offset>, signed: BatchesRoot) -> Result<Vec<ReceivedBatch>, SourceError>;
    /// Before this offset the ledger is cut, and only some evidence is left.
    fn cut_before(&self) -> Offset {
        0
    }
}
