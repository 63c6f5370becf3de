//! Lets a hidden member follow and change the system ledger without a replica.
//!
//! | service | request | answer |
//! |---|---|---|
//! | `Listing` | a `ListingWanted`, and whether to wait for news | a `Listing`, which the node signs as complete |
//! | `Leaves` | indices of leaves | the proofs of as many of these leaves as fit, from the first on |
//! | `Complete` | the size of a tree | the node's signature that the caller's list for that tree is complete |
//!
//! Each member of any network keeps one `Listing` call open at each organisation of the core. It therefore learns of a
//! change at once even if one of them withholds it, and learns of the decision to hide members even if it was away at
//! the time.
//!
//! | module | job |
//! |---|---|
//! | `serving` | answers these calls, in the core |
//! | `following` | keeps the member's extract up to date |
//! | `submitting` | submits the member's changes, and finds their outcomes in the extract |

mod following;
mod serving;
mod submitting;

pub(crate) use following::Follower;
pub(crate) use serving::register;
pub(crate) use submitting::Submitter;

use crate::node::Node;
use crate::replica::{Executed, SubmitError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use waybill_types::entry::SystemChange;
use waybill_types::{Height, LedgerEntry, LedgerId, Membership};

/// How long the core keeps a `Listing` call open without news. The answer then renews its assurance that nothing is
/// left out.
const RENEW_EVERY: Duration = Duration::from_secs(30);
/// How long the core keeps a `Listing` call open while the network does not hide its members.
const UNHIDDEN_WAIT: Duration = Duration::from_secs(600);

impl Node {
    /// Whether this node has only an extract of the system ledger.
    pub fn is_hidden(&self) -> bool {
        self.0.network.is_hidden()
    }

    /// Submits a change to the system ledger, as [`ReplicaHandle::submit`](crate::replica::ReplicaHandle::submit) does.
    pub fn submit_change(&self, change: SystemChange) -> Result<oneshot::Receiver<Executed>, SubmitError> {
        let entry = LedgerEntry::System(change);
        match self.replica(LedgerId::SYSTEM) {
            Some(replica) if replica.progress.borrow().member => replica.submit(entry),
            _ if self.global().system().is_hidden(self.org()) => self.0.submitter.submit(entry),
            replica => replica.ok_or(SubmitError::Stopped)?.submit(entry),
        }
    }

    /// The replicas of the system ledger, as far as this node knows.
    pub fn system_replicas(&self) -> Arc<Membership> {
        self.0.network.system_replicas()
    }

    /// The last block of the system ledger that this node knows to be certified. `None` before the first, and if its
    /// replica has stopped.
    pub fn system_height(&self) -> Option<Height> {
        if self.is_hidden() {
            return Some(self.global().height(LedgerId::SYSTEM));
        }
        let progress = *self.replica(LedgerId::SYSTEM)?.progress.borrow();
        (progress.executed > 0 && !progress.halted).then_some(progress.stable)
    }

    /// Makes a hidden member ask the core for its newest checkpoint. Without this, the member learns only of
    /// checkpoints that concern it.
    pub fn renew_extract(&self) {
        self.0.network.renew_extract();
    }
}
