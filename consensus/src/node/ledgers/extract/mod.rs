//! How a hidden member follows the system ledger, and changes it, without a replica.
//!
//! | service | request | answer |
//! |---|---|---|
//! | `Listing` | a `ListingWanted`, and whether to wait for news | a `Listing`, and the node's signature that it is complete |
//! | `Leaves` | indices | the proofs of the first of them |
//! | `Complete` | the size of a tree | the node's signature that the caller's list for that tree is complete |
//!
//! Each member of any network keeps one `Listing` open at each organisation of the core. So it hears of a change at once, whichever
//! of them withholds it, and of the decision to hide members even if it was away then.
//!
//! | module | job |
//! |---|---|
//! | `serving` | answers these calls, in the core |
//! | `following` | keeps the member's extract up to date |
//! | `submitting` | has its changes ordered, and finds their outcomes in the extract |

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

/// How long the core keeps a question open without news. The answer then renews its word that nothing is left out.
const RENEW_EVERY: Duration = Duration::from_secs(30);
/// The same while the network does not hide its members.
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

    /// The last block of the system ledger that this node knows to be certified. `None` before the first, and if its replica has stopped.
    pub fn system_height(&self) -> Option<Height> {
        if self.is_hidden() {
            return Some(self.global().height(LedgerId::SYSTEM));
        }
        let progress = *self.replica(LedgerId::SYSTEM)?.progress.borrow();
        (progress.executed > 0 && !progress.halted).then_some(progress.stable)
    }

    /// Has a hidden member ask the core for its newest checkpoint. Otherwise it hears only of those that concern it.
    pub fn renew_extract(&self) {
        self.0.network.renew_extract();
    }
}
