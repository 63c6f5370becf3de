//! A [`ReadPermit`] is the permission to hand out one batch's payload.
//!
//! Only the permission check can create this value, so code that needs one cannot forget the check.

use super::rights::may_read;
use crate::batch_entry::{BatchEntry, Withheld};
use std::sync::Arc;
use waybill_types::OrgId;
use waybill_types::entry::Config;

/// Proof that the state machine allows `reader` to read this batch. Connectors never hand out a payload without one.
#[derive(Clone, Debug)]
pub struct ReadPermit {
    reader: OrgId,
    entry: Arc<BatchEntry>,
    is_for_own_copy: bool,
}

impl ReadPermit {
    /// Creates a permit for a batch that the reader has sent or signed for. The caller must have checked that it did.
    pub(crate) fn for_own_copy(reader: OrgId, entry: Arc<BatchEntry>) -> Self {
        ReadPermit { reader, entry, is_for_own_copy: true }
    }

    /// Whether the permit rests on no grant, and so covers only a copy that one of the reader's own nodes has.
    pub fn is_for_own_copy(&self) -> bool {
        self.is_for_own_copy
    }

    /// The organisation that may read the payload.
    pub fn reader(&self) -> &OrgId {
        &self.reader
    }

    /// Returns the entry of the batch that may be read.
    pub fn entry(&self) -> &Arc<BatchEntry> {
        &self.entry
    }
}

/// Why a reader gets no permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The organisation is neither the owner nor a reader.
    #[error("the organisation may not read this topic")]
    NotAReader,
    /// The configuration and the entry belong to different ledgers.
    #[error("the configuration and the batch belong to different ledgers")]
    OtherLedger,
    /// The entry has no payload.
    #[error("the entry is a transaction's marker")]
    Marker,
    /// The topic's contract has quarantined the batch, or the batch was rejected.
    #[error("the batch is held or rejected")]
    Withheld(Withheld),
}

/// The reasons that a [`Refuse`](waybill_types::entry::Refuse) entry can give. The numbers are stored on
/// ledgers and must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u16)]
pub enum RefuseReason {
    /// The organisation may not read this topic.
    NotAReader = 1,
    /// The request names no batch of this ledger.
    UnknownBatch = 2,
    /// The sender no longer has the batch.
    PayloadMissing = 3,
    /// The sender's copy is damaged.
    PayloadCorrupt = 4,
    /// The receiver refuses the batch: it fails the contract's `check`.
    FailedCheck = 5,
    /// The contract's `on_fetch` has denied it.
    ContractDenied = 6,
    /// The sender has lost the key of a sealed batch.
    KeyLost = 8,
}

impl From<Denied> for RefuseReason {
    fn from(denied: Denied) -> Self {
        match denied {
            Denied::NotAReader => RefuseReason::NotAReader,
            Denied::OtherLedger | Denied::Marker => RefuseReason::UnknownBatch,
            Denied::Withheld(_) => RefuseReason::ContractDenied,
        }
    }
}

/// Decides whether `org` may read the payload of `entry` now. Called on every fetch and every pull, so that a
/// revocation takes effect at once.
pub fn authorise(config: &Config, org: &OrgId, entry: &Arc<BatchEntry>) -> Result<ReadPermit, Denied> {
    if config.ledger != entry.ledger {
        return Err(Denied::OtherLedger);
    }
    if entry.is_marker() {
        return Err(Denied::Marker);
    }
    if !may_read(config, org) {
        return Err(Denied::NotAReader);
    }
    if let Some(withheld) = entry.withheld {
        return Err(Denied::Withheld(withheld));
    }
    Ok(ReadPermit { reader: org.clone(), entry: entry.clone(), is_for_own_copy: false })
}

/// Like [`authorise`], but also permits a sender its own batches when it may not read them, so that it can rewrite or
/// restore them.
pub fn authorise_sender(config: &Config, org: &OrgId, entry: &Arc<BatchEntry>) -> Result<ReadPermit, Denied> {
    match authorise(config, org, entry) {
        Err(Denied::NotAReader | Denied::Withheld(_)) if entry.sender == *org => {
            Ok(ReadPermit { reader: org.clone(), entry: entry.clone(), is_for_own_copy: false })
        }
        permitted => permitted,
    }
}
