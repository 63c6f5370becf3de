//! Reconfiguration, which works the same on every ledger. The current replicas vote on the next epoch's replicas and
//! origins. The epoch ends with the block in which a quorum's votes match.
//!
//! The organisations that order a ledger are responsible for it, so only they vote, and none of them decides alone. The
//! new nodes and keys need not be known elsewhere: the quorum's approval is what makes them members and origins.
//!
//! The state is bounded: one vote per current member, and one membership per epoch.

use crate::epochs::{Term, Terms, may_follow_under};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::codec::Codec;
use waybill_types::digest::Hasher;
use waybill_types::membership::quorum;
use waybill_types::{
    Digest, Height, Membership, NodeId, Outcome, Reconfiguration, Rejection, Rules, Takeover, codec_struct,
};

/// The epochs of a ledger, and the votes for its next one.
#[derive(Clone, Debug)]
pub(crate) struct Epochs {
    terms: Terms,
    /// The votes of the current members.
    votes: BTreeMap<NodeId, Arc<Reconfiguration>>,
    /// The reconfiguration that reached a quorum in this block. `None` between blocks.
    next: Option<Arc<Reconfiguration>>,
}

impl Epochs {
    /// A ledger in its first epoch.
    pub fn new(first: Arc<Membership>) -> Self {
        Epochs { terms: Terms::new(first), votes: BTreeMap::new(), next: None }
    }

    /// Restores from a snapshot. Returns `None` if its epochs do not follow from `first`.
    pub fn restore(first: Arc<Membership>, snapshot: Snapshot) -> Option<Self> {
        let terms = Terms::with_later(first, snapshot.later)?;
        Some(Epochs { terms, votes: snapshot.votes, next: None })
    }

    /// Every epoch so far.
    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    /// Records the vote of `origin`, replacing any earlier one.
    pub fn vote(&mut self, origin: NodeId, wanted: &Reconfiguration, rules: Rules) -> Result<Outcome, Rejection> {
        let current = self.terms.current().membership.clone();
        if current.index_of(origin).is_none() {
            return Err(Rejection::NotAuthorised);
        }
        if current.epoch.checked_add(1) != Some(wanted.membership.epoch) {
            return Err(Rejection::StaleVersion);
        }
        // Once the next epoch is decided, further votes in the same block are rejected.
        if self.next.is_some() || !may_follow_under(rules, &current, &wanted.membership) {
            return Err(Rejection::Invalid);
        }
        let wanted = Arc::new(wanted.clone());
        self.votes.insert(origin, wanted.clone());
        if !self.is_decided(&current, &wanted) {
            return Ok(Outcome::Recorded);
        }
        self.next = Some(wanted);
        Ok(Outcome::Reconfigured)
    }

    /// Begins a successor's epoch at once. The caller has checked that it follows the current one.
    pub fn take_over(&mut self, takeover: &Takeover) -> Result<(), Rejection> {
        if self.next.is_some() || takeover.certified < self.terms.current().base {
            return Err(Rejection::Invalid);
        }
        self.votes.clear();
        self.terms.push(Term::after(takeover));
        Ok(())
    }

    /// The same condition as for a certificate: a quorum of the replicas, from a quorum of their organisations.
    fn is_decided(&self, current: &Membership, wanted: &Reconfiguration) -> bool {
        let agrees = |node: &NodeId| self.votes.get(node).is_some_and(|vote| **vote == *wanted);
        let agreeing: Vec<_> = current.members.iter().filter(|member| agrees(&member.node)).collect();
        let organisations: BTreeSet<_> = agreeing.iter().map(|member| &member.org).collect();
        agreeing.len() >= current.quorum() && organisations.len() >= quorum(current.organisations())
    }

    /// Called once after a block's transactions: the next membership, if the epoch ends with this block.
    pub fn end_block(&mut self, height: Height) -> Option<Arc<Membership>> {
        let next = self.next.take()?;
        self.votes.clear();
        self.terms.push(Term::new(height, &next));
        Some(self.terms.current().membership.clone())
    }

    /// Whether the ledger is in its first epoch with no pending votes.
    pub fn is_untouched(&self) -> bool {
        self.votes.is_empty() && self.terms.later().is_empty()
    }

    /// The digest of the state.
    pub fn root(&self) -> Digest {
        Hasher::digest(b"waybill-epochs-v1", &self.snapshot().to_bytes())
    }

    /// The state between two blocks.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot { later: self.terms.later().to_vec(), votes: self.votes.clone() }
    }
}

/// The state apart from the first membership, which is known from the ledger's creation.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    later: Vec<Term>,
    votes: BTreeMap<NodeId, Arc<Reconfiguration>>,
}
codec_struct!(Snapshot { later, votes });
