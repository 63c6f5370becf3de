//! Tracks the nodes of a ledger: its past, current and future replicas, and the learners that keep a copy without
//! voting.

use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;
use waybill_ledger::epochs::Terms;
use waybill_types::{Membership, NodeId};

/// A ledger's replicas, past and present, and its learners.
#[derive(Clone, Debug)]
pub struct Members {
    /// The replicas of the current epoch.
    pub current: Arc<Membership>,
    /// Every node that is or was a replica.
    ever: BTreeSet<NodeId>,
    /// Nodes that keep a copy of the ledger whether or not they are replicas.
    learners: Arc<BTreeSet<NodeId>>,
    /// See [`Placement::sources`].
    sources: Arc<BTreeSet<NodeId>>,
}

/// The nodes that the system ledger names for a ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Placement {
    /// The newest replicas.
    pub(crate) members: Arc<Membership>,
    /// The nodes that also keep a copy.
    pub(crate) learners: Arc<BTreeSet<NodeId>>,
    /// Further nodes to ask for blocks. A member learns of later epochs from the blocks alone, and the replicas that it
    /// knows may be gone.
    pub(crate) sources: Arc<BTreeSet<NodeId>>,
}

impl Members {
    /// The members of a ledger that has had these epochs.
    pub(super) fn new(terms: &Terms, current: Arc<Membership>, learners: Arc<BTreeSet<NodeId>>) -> Self {
        let ever = terms.iter().flat_map(|term| term.membership.members.iter().map(|member| member.node)).collect();
        Members { current, ever, learners, sources: Arc::default() }
    }

    fn enter(&mut self, next: Arc<Membership>) {
        self.ever.extend(next.members.iter().map(|member| member.node));
        self.current = next;
    }

    /// Whether a node is or was a replica, is a learner, or may have blocks for us.
    pub fn concern(&self, node: NodeId) -> bool {
        self.ever.contains(&node) || self.learn(node) || self.sources.contains(&node)
    }

    /// The current replicas and the learners.
    pub(crate) fn keepers(&self) -> BTreeSet<NodeId> {
        self.current.members.iter().map(|member| member.node).chain(self.learners.iter().copied()).collect()
    }

    /// Whether the learners and the further sources are exactly these.
    pub(crate) fn has(&self, learners: &BTreeSet<NodeId>, sources: &BTreeSet<NodeId>) -> bool {
        *self.learners == *learners && *self.sources == *sources
    }

    /// Whether a node keeps the ledger even if it has no vote.
    pub(super) fn learn(&self, node: NodeId) -> bool {
        self.learners.contains(&node)
    }
}

/// What this node knows of the ledger's other nodes.
#[derive(Debug)]
pub(super) struct Participants {
    me: NodeId,
    members: watch::Sender<Members>,
    /// The newest replicas that the system ledger names. Their epoch may be ahead of our copy of the ledger, or behind
    /// it.
    placed: Option<Arc<Membership>>,
    /// A node that has blocks in place of lost replicas.
    other_source: Option<NodeId>,
}

impl Participants {
    pub(super) fn new(me: NodeId, members: Members) -> (Self, watch::Receiver<Members>) {
        let (members, observed) = watch::channel(members);
        (Participants { me, members, placed: None, other_source: None }, observed)
    }

    pub(super) fn me(&self) -> NodeId {
        self.me
    }

    /// The replicas of the current epoch.
    pub(super) fn current(&self) -> Arc<Membership> {
        self.members.borrow().current.clone()
    }

    /// The replicas of the current epoch without this node.
    pub(super) fn others(&self) -> Vec<NodeId> {
        let others = |node: &NodeId| *node != self.me;
        self.members.borrow().current.members.iter().map(|member| member.node).filter(others).collect()
    }

    /// Whether a node is a replica now.
    pub(super) fn is_member(&self, node: NodeId) -> bool {
        self.members.borrow().current.index_of(node).is_some()
    }

    /// Whether a node keeps the ledger even if it has no vote.
    pub(super) fn is_learner(&self, node: NodeId) -> bool {
        self.members.borrow().learn(node)
    }

    /// The learners that are not replicas.
    pub(super) fn learners_only(&self) -> Vec<NodeId> {
        let members = self.members.borrow();
        members.learners.iter().copied().filter(|node| members.current.index_of(*node).is_none()).collect()
    }

    /// Whether a node is a replica, or the system ledger names it as one.
    pub(super) fn is_member_or_placed(&self, node: NodeId) -> bool {
        self.is_member(node) || self.placed.as_ref().is_some_and(|placed| placed.index_of(node).is_some())
    }

    /// The replicas that the system ledger names, unless our copy of the ledger is already in a later epoch.
    fn upcoming(&self) -> Option<&Arc<Membership>> {
        self.placed.as_ref().filter(|placed| placed.epoch >= self.members.borrow().current.epoch)
    }

    /// Whether the newest replicas include this node.
    pub(super) fn are_to_vote(&self) -> bool {
        self.upcoming().is_some_and(|upcoming| upcoming.index_of(self.me).is_some())
    }

    /// The other nodes that may have blocks that we lack: the current and the newest replicas, and then any others.
    pub(super) fn sources(&self) -> Vec<NodeId> {
        let upcoming = self.upcoming().into_iter().flat_map(|upcoming| &upcoming.members).map(|member| member.node);
        let first: BTreeSet<NodeId> = upcoming.chain(self.others()).chain(self.other_source).collect();
        let further = self.members.borrow().sources.clone();
        first.iter().chain(further.difference(&first)).copied().filter(|node| *node != self.me).collect()
    }

    /// Adds a node to the [`sources`](Self::sources), in place of one that was added before.
    pub(super) fn add_source(&mut self, node: NodeId) {
        self.other_source = Some(node);
    }

    /// Switches to the replicas of a new epoch.
    pub(super) fn enter(&self, next: Arc<Membership>) {
        self.members.send_modify(|members| members.enter(next));
    }

    /// Records the replicas and further sources that the system ledger names.
    pub(super) fn place(&mut self, members: Arc<Membership>, sources: Arc<BTreeSet<NodeId>>) {
        self.members.send_if_modified(|known| std::mem::replace(&mut known.sources, sources.clone()) != sources);
        self.placed = Some(members);
    }

    /// Replaces the learners, and returns whether they have changed.
    pub(super) fn set_learners(&self, learners: Arc<BTreeSet<NodeId>>) -> bool {
        self.members.send_if_modified(|members| {
            let changed = members.learners != learners;
            members.learners = learners;
            changed
        })
    }
}
