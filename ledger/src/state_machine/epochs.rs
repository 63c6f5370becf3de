//! Changes a ledger's replicas by vote, in the same way on every ledger.
//!
//! The current replicas vote on the next epoch's replicas, and the epoch ends with the block in which a quorum's votes
//! match. They vote in the same way on [admissions](super::admissions), which do not end the epoch.
//!
//! The organisations that sequence a ledger are responsible for it, so only they vote, and none of them decides alone.
//! The new nodes and keys need not be known elsewhere: the quorum's approval is what makes them members and origins.
//!
//! The state is bounded: one vote per current member, and one membership per epoch.

use super::admissions::{Admissions, Submitters};
use crate::epochs::{Term, Terms, may_follow_under};
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::codec::{Codec, DecodeError, Reader, decode_items};
use waybill_types::digest::Hasher;
use waybill_types::{
    Admission, Digest, Height, Member, Membership, NodeId, Outcome, Reconfiguration, Rejection, Rules, Takeover,
};

/// The epochs of a ledger, and the votes for its next one.
#[derive(Clone, Debug)]
pub(crate) struct Epochs {
    terms: Terms,
    /// The votes of the current members.
    votes: BTreeMap<NodeId, Arc<Reconfiguration>>,
    /// The reconfiguration that reached a quorum in this block. `None` between blocks.
    next: Option<Arc<Reconfiguration>>,
    admissions: Admissions,
    /// The cached digest of the state. Cleared by any change.
    root: Option<Digest>,
}

impl Epochs {
    /// A ledger in its first epoch.
    pub fn new(first: Arc<Membership>) -> Self {
        Epochs {
            terms: Terms::new(first),
            votes: BTreeMap::new(),
            next: None,
            admissions: Admissions::default(),
            root: None,
        }
    }

    /// Restores from a snapshot. Returns `None` if its epochs do not follow from `first`.
    pub fn restore(first: Arc<Membership>, snapshot: Snapshot) -> Option<Self> {
        let terms = Terms::with_later(first, snapshot.later)?;
        Some(Epochs { terms, votes: snapshot.votes, next: None, admissions: snapshot.admissions, root: None })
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
        self.root = None;
        self.votes.insert(origin, wanted.clone());
        if !is_decided(&current, &self.votes, &wanted) {
            return Ok(Outcome::Recorded);
        }
        self.next = Some(wanted);
        Ok(Outcome::Reconfigured)
    }

    /// Who may submit, given the origins of the first block.
    pub fn submitters(&self, first: &[Member]) -> Submitters {
        Submitters::new(first, &self.terms, &self.admissions)
    }

    /// Records a vote on who may submit, replacing any earlier vote by `origin`. `now` holds the current
    /// [`submitters`](Self::submitters).
    pub fn admit(&mut self, origin: NodeId, wanted: &Admission, now: &Submitters) -> Result<Outcome, Rejection> {
        let current = &self.terms.current().membership;
        if current.index_of(origin).is_none() {
            return Err(Rejection::NotAuthorised);
        }
        if wanted.number != now.next_admission() {
            return Err(Rejection::StaleVersion);
        }
        // An admission must not name a current replica, because a replica's key is part of its epoch.
        let mut named = wanted.origins.iter().map(|member| member.node).chain(wanted.left.iter().copied());
        if named.any(|node| current.index_of(node).is_some()) {
            return Err(Rejection::Invalid);
        }
        self.root = None;
        self.admissions.votes.insert(origin, Arc::new(wanted.clone()));
        if !is_decided(current, &self.admissions.votes, wanted) {
            return Ok(Outcome::Recorded);
        }
        self.admissions.decide(wanted, now);
        Ok(Outcome::Reconfigured)
    }

    /// Begins a successor's epoch at once. The caller must have checked that the takeover follows the current epoch.
    pub fn take_over(&mut self, takeover: &Takeover) -> Result<(), Rejection> {
        if self.next.is_some() || takeover.certified < self.terms.current().base {
            return Err(Rejection::Invalid);
        }
        self.begin(Term::after(takeover));
        Ok(())
    }

    fn begin(&mut self, term: Term) {
        self.root = None;
        self.votes.clear();
        self.admissions.on_epoch(&term);
        self.terms.push(term);
    }

    /// Called once after a block's entries. Returns the next membership if the epoch ends with this block.
    pub fn end_block(&mut self, height: Height) -> Option<Arc<Membership>> {
        let next = self.next.take()?;
        self.begin(Term::new(height, &next));
        Some(self.terms.current().membership.clone())
    }

    /// Whether the ledger is in its first epoch with no admission and no pending votes.
    pub fn is_untouched(&self) -> bool {
        self.votes.is_empty() && self.terms.later().is_empty() && self.admissions.is_empty()
    }

    /// The digest of the state.
    pub fn root(&mut self) -> Digest {
        let root = self.root.unwrap_or_else(|| Hasher::digest(b"waybill-epochs-v1", &self.snapshot().to_bytes()));
        *self.root.insert(root)
    }

    /// The state between two blocks.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot { later: self.terms.later().to_vec(), votes: self.votes.clone(), admissions: self.admissions.clone() }
    }
}

fn is_decided<T: PartialEq>(current: &Membership, votes: &BTreeMap<NodeId, Arc<T>>, wanted: &T) -> bool {
    current.has_quorum(|member| votes.get(&member.node).is_some_and(|vote| **vote == *wanted))
}

/// The state apart from the first membership, which is known from the ledger's creation.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    later: Vec<Term>,
    votes: BTreeMap<NodeId, Arc<Reconfiguration>>,
    admissions: Admissions,
}

/// A flag in the encoded number of epochs, which says that admissions follow. Without admissions, the state is encoded
/// as under rules 0.1.
const ADMISSIONS_FOLLOW: u32 = 0x8000_0000;

impl Codec for Snapshot {
    fn encode(&self, out: &mut Vec<u8>) {
        let mark = if self.admissions.is_empty() { 0 } else { ADMISSIONS_FOLLOW };
        (self.later.len() as u32 | mark).encode(out);
        self.later.iter().for_each(|term| term.encode(out));
        self.votes.encode(out);
        if mark != 0 {
            self.admissions.encode(out);
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let length = u32::decode(input)?;
        let later = decode_items(input, length & !ADMISSIONS_FOLLOW, Term::decode)?;
        let votes = Codec::decode(input)?;
        let admissions = if length & ADMISSIONS_FOLLOW == 0 { Admissions::default() } else { Codec::decode(input)? };
        if length & ADMISSIONS_FOLLOW != 0 && admissions.is_empty() {
            return Err(DecodeError::Invalid("empty admissions must be left out"));
        }
        Ok(Snapshot { later, votes, admissions })
    }
}
