//! Decides what it means that the key of a batch's current payload is lost.
//!
//! A rewrite has a key of its own. Losing that key is no real loss while one of the sender's nodes can still open an
//! earlier payload, because that node rewrites the batch again.

use super::Delivery;
use crate::model::BatchRef;
use crate::storage::Holding;
use waybill_storage::hint::Hint;

/// What can still be done for a batch whose current key nobody has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyLoss {
    /// This node can open an earlier payload, and will rewrite the batch from that.
    RewrittenHere,
    /// Another of our nodes may have an earlier payload. If none has, the reconciler reports the loss.
    LeftToSiblings,
    /// The batch can never be opened.
    Final,
}

impl Delivery {
    /// Judges the loss by what our stores have now.
    pub(crate) async fn key_loss(&self, batch: &BatchRef) -> KeyLoss {
        let mut holding = None;
        if self.is_ours(batch) && !batch.former.is_empty() {
            let holdings = self.storage.holdings(std::slice::from_ref(batch)).await;
            holding = holdings.or_log("no earlier payload stands in for one whose key is lost").map(|all| all[0]);
        }
        self.key_loss_with(batch, holding)
    }

    /// Judges the loss for a caller that has already asked the stores. `holding` is `None` if their answer is unknown.
    pub(super) fn key_loss_with(&self, batch: &BatchRef, holding: Option<Holding>) -> KeyLoss {
        if batch.former.is_empty() {
            KeyLoss::Final
        } else if self.is_ours(batch) && holding.is_some_and(|holding| holding.can_read_former) {
            KeyLoss::RewrittenHere
        } else if self.siblings(batch).is_empty() {
            KeyLoss::Final
        } else {
            KeyLoss::LeftToSiblings
        }
    }
}
