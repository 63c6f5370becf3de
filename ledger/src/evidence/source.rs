//! These traits describe where evidence is read from.
//!
//! The source is either a partition's own ledger or its copy in the global ledger, and receipts are built the same way
//! from both.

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
    /// Returns the id of the ledger.
    fn ledger(&self) -> LedgerId;
    /// The leaf at an index of the ledger's tree, with its actor's signature.
    fn signed_leaf(&self, index: u64) -> Result<Option<SignedLeaf>, SourceError>;
    /// The inclusion path of a leaf in the tree of `tree_size` leaves.
    fn inclusion(&self, index: u64, tree_size: u64) -> Result<Option<Vec<Digest>>, SourceError>;
    /// The first stored certificate that covers the leaf.
    fn certificate_covering(&self, index: u64) -> Result<Option<Certificate>, SourceError>;
    /// Returns the certificate that a receipt uses for evidence up to this leaf. That is the first countersigned
    /// certificate that covers the leaf or, if there is none, the first certificate that covers it.
    fn best_covering(&self, index: u64) -> Result<Option<Countersigned>, SourceError> {
        Ok(self.certificate_covering(index)?.map(Countersigned::from))
    }
    /// The leaf that started an epoch. `None` for the first epoch, or one that has not started.
    fn leaf_of_epoch(&self, epoch: Epoch) -> Result<Option<u64>, SourceError>;
}

/// The parts of the system ledger that receipts need.
pub trait SystemSource: LedgerSource {
    /// Returns the index of the leaf that created the topic, or that last added partitions to it. `name` refers to the
    /// topic that has the name now, or had it last.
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
    /// Returns the batches at these offsets, in the revision that the root `signed` should cover. Returns fewer if this
    /// node lacks some, or if they were never rewritten that often.
    fn batches(&self, offsets: RangeInclusive<Offset>, signed: BatchesRoot) -> Result<Vec<ReceivedBatch>, SourceError>;
    /// Returns the offset before which the ledger is cut. Only some of the evidence for earlier offsets is left.
    fn cut_before(&self) -> Offset {
        0
    }
}
