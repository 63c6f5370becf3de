//! A store in a bucket or a database *adopts* the payloads that a dismissed node has left there: it moves them from
//! that node's part into its own.
//!
//! Each kind of store guarantees the following, and the suite tests it:
//! - A payload leaves the dismissed node's part only once the bucket or database has it in the part of another node.
//! - An adoption may be interrupted anywhere and repeated. Several nodes may run it at once, and each payload then goes
//!   to at least one of them.
//! - Payloads keep their labels.
//!
//! A store cannot know which nodes are dismissed, or which payloads the ledgers still want. Its caller decides the
//! first, and must afterwards remove the adopted payloads that should be gone.

use super::{Pending, StoreError};
use std::collections::BTreeSet;
use std::ops::Add;
use waybill_types::{Commitment, LedgerId, NodeId};

/// A store that shares its bucket or database with the stores of other nodes.
pub trait Adopter: Send + Sync {
    /// The node number under which this store has its own part.
    fn part(&self) -> NodeId;

    /// Whether a node's part may have anything to adopt. It changes nothing, so it may be asked about any node.
    fn has_leftovers(&self, node: NodeId) -> Pending<'_, Result<bool, StoreError>>;

    /// Moves the payloads in a dismissed node's part to this store. No running node may use that part as its own.
    fn adopt<'a>(&'a self, node: NodeId, heir: &'a dyn Heir) -> Pending<'a, Result<Adopted, StoreError>>;

    /// Moves those of these payloads that are in a dismissed node's part, and returns how many were new here. It is
    /// needed only for a part that [has doubtful payloads](Adopted::has_doubtful).
    fn adopt_named<'a>(
        &'a self,
        _node: NodeId,
        _keys: Vec<Commitment>,
        _heir: &'a dyn Heir,
    ) -> Pending<'a, Result<u64, StoreError>> {
        Box::pin(async { Ok(0) })
    }
}

/// What an adopting store needs from its node.
pub trait Heir: Send + Sync {
    /// Whether a ledger is or was one of this network's.
    fn knows(&self, ledger: LedgerId) -> bool;

    /// Called before the store changes anything, and again before it takes in labelled payloads of these ledgers.
    /// Resolves when the node would remember that after a crash.
    fn prepare(&self, ledgers: BTreeSet<LedgerId>) -> Pending<'_, Result<(), StoreError>>;
}

/// What an adoption has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Adopted {
    /// How many payloads were new to the adopting store.
    pub payloads: u64,
    /// Whether payloads without a label were left in the part, because they may belong to another network. Only a
    /// ledger that names them shows that they are ours.
    pub has_doubtful: bool,
}

impl Add for Adopted {
    type Output = Adopted;

    fn add(self, more: Adopted) -> Adopted {
        Adopted { payloads: self.payloads + more.payloads, has_doubtful: self.has_doubtful || more.has_doubtful }
    }
}
