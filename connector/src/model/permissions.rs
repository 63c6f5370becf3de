//! The connector asks its own node whether it may serve a batch, and to sequence the batches that gateways have handed
//! over.
//!
//! It trusts no other node's answer.

use std::sync::Arc;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::ReadPermit;
use waybill_tasks::BoxFuture;
use waybill_types::entry::SendEntry;
use waybill_types::{Height, LedgerId, Offset, OrgId, Outcome};

/// A ledger entry's outcome and its block's time, in milliseconds since 1970. `None` if not known yet.
pub type Ordered = Option<(Outcome, u64)>;

/// The connector's view of its node's ledgers. Calls must be fast, and must reflect a revocation immediately.
pub trait Permissions: Send + Sync + 'static {
    /// Whether `org` may have the batch whose first record has this offset, by the node's own copy of the ledger.
    fn authorise(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> Result<ReadPermit, Refusal>;

    /// Whether `org` may go on receiving a batch for which it was authorised. The connector asks again before every
    /// write to the socket.
    fn still_allows(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> bool {
        self.authorise(org, ledger, offset).is_ok()
    }

    /// Waits until the ledger has an entry at or after `from`, and returns up to `limit` entries for an open pull.
    /// Returns `None` if `org` may not read now, or if the ledger's rules do not allow open pulls.
    fn await_entries<'a>(
        &'a self,
        _org: &'a OrgId,
        _ledger: LedgerId,
        _from: Offset,
        _limit: usize,
    ) -> BoxFuture<'a, Option<Vec<Arc<BatchEntry>>>> {
        Box::pin(async { None })
    }

    /// Returns the height of the block with the ledger's newest erasure. A response that began before that erasure is
    /// aborted, because it may carry erased records.
    fn newest_erasure(&self, _ledger: LedgerId) -> Height {
        0
    }

    /// Submits batches that a gateway handed over, in order and in this node's name: the state machine accepts a `Send`
    /// only from the node that holds the payload.
    fn order(&self, _ledger: LedgerId, _sends: Vec<SendEntry>) -> Result<Submitted, Refusal> {
        Err(Refusal::UnknownLedger)
    }
}

/// Ledger entries that were submitted, in their order.
pub struct Submitted {
    /// How many of the requested ledger entries were submitted, counting from the first.
    pub count: usize,
    /// The outcome of each.
    pub outcomes: BoxFuture<'static, Vec<Ordered>>,
}

/// Why a batch is not served. The codes are part of the protocol between connectors: never change one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The state machine does not allow this organisation to read it.
    #[error("this organisation may not read this topic")]
    Denied,
    /// The topic's own contract does not allow it now.
    #[error("the topic's contract denies it")]
    ContractDenied,
    /// The topic's owner has paused this organisation's pulls.
    #[error("the topic's owner has placed a hold on this organisation")]
    PartnerHeld,
    /// The node does not have this ledger, at least not yet.
    #[error("this node does not know the partition")]
    UnknownLedger,
    /// The node's copy of the ledger has not reached the offset yet.
    #[error("this node has not reached the offset yet")]
    NotReached,
    /// No batch begins at this offset.
    #[error("no batch begins at this offset")]
    NoBatch,
    /// The offset lies before the log start.
    #[error("the offset lies before the log start")]
    Gone,
    /// The caller asks for a payload that the sender has replaced since.
    #[error("the batch was rewritten")]
    Rewritten,
}

impl Refusal {
    /// The name used in responses, logs and metrics.
    pub fn code(self) -> &'static str {
        match self {
            Refusal::Denied => "denied",
            Refusal::ContractDenied => "contract-denied",
            Refusal::PartnerHeld => "partner-held",
            Refusal::UnknownLedger => "unknown-ledger",
            Refusal::NotReached => "not-reached",
            Refusal::NoBatch => "no-batch",
            Refusal::Gone => "gone",
            Refusal::Rewritten => "rewritten",
        }
    }
}
