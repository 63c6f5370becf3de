//! This module tracks one ledger's epochs: which replicas sequence it, and from which height.
//!
//! A ledger's first replicas come from the system ledger or the genesis. Each later set of replicas is decided by
//! entries on the ledger itself ([`LedgerEntry::Reconfigure`]). It starts after the deciding block, which the previous
//! epoch's replicas certify. If those replicas are lost, a [takeover](waybill_types::takeover) takes the place of their
//! votes.

use crate::placement::{OWN_FACTOR_MAX, REPLICATION_FACTORS, is_certifiable};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::{
    ClusterId, Epoch, Height, Leaf, LedgerEntry, Member, Membership, NodeId, Outcome, Reconfiguration, Rules, Takeover,
};

/// One epoch of a ledger. Despite its name, it is unrelated to Raft's terms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Term {
    /// The last height of the previous epoch, or 0 in the first.
    pub base: Height,
    /// The replicas that sequence and certify the heights above `base`.
    pub membership: Arc<Membership>,
    /// See [`Reconfiguration::origins`].
    pub origins: Arc<Vec<Member>>,
    /// See [`Reconfiguration::left`].
    pub left: Arc<Vec<NodeId>>,
}

/// Returns the rules that a reconfiguration switches to, if any. A version of the rules is encoded as a special node id
/// in the list of nodes that leave.
pub fn wanted_rules(left: &[NodeId]) -> Option<Rules> {
    left.iter().filter_map(|node| Rules::from_node(*node)).max()
}

impl Term {
    /// The epoch that starts after height `base`.
    pub(crate) fn new(base: Height, begins: &Reconfiguration) -> Self {
        let Reconfiguration { membership, origins, left } = begins.clone();
        Term { base, membership: Arc::new(membership), origins: Arc::new(origins), left: Arc::new(left) }
    }

    /// Returns the epoch that a takeover begins, in which the successor continues the ledger.
    pub(crate) fn after(takeover: &Takeover) -> Self {
        Term::new(takeover.certified, &takeover.membership().into())
    }

    /// The epoch that a leaf begins, if any.
    pub(crate) fn begun_by(leaf: &Leaf) -> Option<Self> {
        decided(leaf).map(|next| Term::new(leaf.height, next)).or_else(|| taken_over(leaf).map(Term::after))
    }

    /// Whether this epoch looks like one that a takeover has begun after `lost`: another node continues alone, and no
    /// vote has changed the origins or the rules.
    pub(crate) fn may_be_takeover_of(&self, lost: &Term) -> bool {
        let has_successor = self.membership.size() == 1 && self.membership.members != lost.membership.members;
        has_successor && self.origins.is_empty() && self.left.is_empty()
    }

    fn first(membership: Arc<Membership>) -> Self {
        Term { base: 0, membership, origins: Arc::default(), left: Arc::default() }
    }
}

/// Every epoch of a ledger so far, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    first: Term,
    later: Vec<Term>,
}

impl Terms {
    /// A ledger that is in its first epoch.
    pub fn new(first: Arc<Membership>) -> Self {
        Terms { first: Term::first(first), later: Vec::new() }
    }

    /// A ledger with later epochs. Returns `None` if they are not consecutive.
    pub fn with_later(first: Arc<Membership>, later: Vec<Term>) -> Option<Self> {
        let terms = Terms { first: Term::first(first), later };
        let follows = |(before, after): (&Term, &Term)| {
            // An epoch has no blocks if it was taken over before it had certified any.
            let is_later = before.base < after.base || before.base == after.base && after.membership.size() == 1;
            before.membership.epoch.checked_add(1) == Some(after.membership.epoch) && is_later
        };
        let consecutive = terms.iter().zip(&terms.later).all(follows);
        consecutive.then_some(terms)
    }

    /// All epochs, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Term> {
        std::iter::once(&self.first).chain(&self.later)
    }

    /// The epochs after the first.
    pub fn later(&self) -> &[Term] {
        &self.later
    }

    /// Returns the newest epoch, whose replicas sequence the next block.
    pub fn current(&self) -> &Term {
        self.later.last().unwrap_or(&self.first)
    }

    /// The epoch that a height belongs to. Future heights belong to the current one.
    pub fn at(&self, height: Height) -> &Term {
        self.iter().rev().find(|term| term.base < height).unwrap_or(&self.first)
    }

    /// The epoch with this number, if it has begun.
    pub fn of(&self, epoch: Epoch) -> Option<&Term> {
        self.iter().find(|term| term.membership.epoch == epoch)
    }

    /// The rules for the next block, given the rules that the ledger started with.
    pub fn rules(&self, first: Rules) -> Rules {
        self.rules_at(Height::MAX, first)
    }

    /// The rules for the block at a height. Rules never go back to an older version.
    pub fn rules_at(&self, height: Height, first: Rules) -> Rules {
        let begun = self.later.iter().take_while(|term| term.base < height);
        begun.filter_map(|term| wanted_rules(&term.left)).fold(first, Rules::max)
    }

    /// The last height of an epoch, if it is over.
    pub fn last_of(&self, epoch: Epoch) -> Option<Height> {
        let next = self.later.iter().find(|term| epoch.checked_add(1) == Some(term.membership.epoch));
        next.map(|next| next.base)
    }

    /// The last height of the epoch that `height` belongs to, if that epoch is over.
    pub fn end_of(&self, height: Height) -> Option<Height> {
        self.last_of(self.at(height).membership.epoch)
    }

    /// The origins and replicas of all epochs after the first, in order.
    pub fn later_members(&self) -> impl DoubleEndedIterator<Item = &Member> {
        self.later.iter().flat_map(|term| term.origins.iter().chain(&term.membership.members))
    }

    /// Returns the nodes that may submit entries now, given the ledger's first origins. Nodes that were added by an
    /// admission are not included. If a node has rejoined with a different key, the newest key applies.
    pub(crate) fn origins(&self, first: &[Member]) -> BTreeMap<NodeId, Member> {
        let by_node = |member: &Member| (member.node, member.clone());
        let mut origins: BTreeMap<NodeId, Member> = first.iter().map(by_node).collect();
        for term in &self.later {
            origins.retain(|node, _| !term.left.contains(node));
            origins.extend(term.origins.iter().chain(&term.membership.members).map(by_node));
        }
        origins
    }

    /// A node's most recent entry in any epoch after the first.
    pub fn later_member(&self, node: NodeId) -> Option<&Member> {
        self.later_members().rev().find(|member| member.node == node)
    }

    /// Starts the epoch that a leaf begins, and returns whether that can follow the current one in this cluster. The
    /// caller must then verify the leaf's certificate, which has the height `certified`.
    pub(crate) fn follow(&mut self, leaf: &Leaf, certified: Height, cluster: ClusterId) -> bool {
        let current = self.current();
        let is_valid = match (taken_over(leaf), decided(leaf)) {
            (Some(takeover), _) => takeover.follows(cluster, &current.membership) && takeover.certified >= current.base,
            // A later certificate would be that of the new replicas, who cannot vouch for their own election.
            (_, Some(next)) => {
                leaf.height == certified
                    && leaf.height > current.base
                    && may_follow(&current.membership, &next.membership)
            }
            (None, None) => false,
        };
        self.later.extend(Term::begun_by(leaf).filter(|_| is_valid));
        is_valid
    }

    /// Starts the next epoch.
    pub(crate) fn push(&mut self, next: Term) {
        self.later.push(next);
    }
}

/// The reconfiguration in a leaf, if it is the vote that ended its epoch.
pub fn decided(leaf: &Leaf) -> Option<&Reconfiguration> {
    match (&leaf.entry, leaf.outcome) {
        (LedgerEntry::Reconfigure(next), Outcome::Reconfigured) => Some(next),
        _ => None,
    }
}

/// Returns the nodes that a leaf admits as submitters. There are none unless the leaf is the vote that decided an
/// admission.
pub(crate) fn admitted(leaf: &Leaf) -> &[Member] {
    match (&leaf.entry, leaf.outcome) {
        (LedgerEntry::Admit(admission), Outcome::Reconfigured) => &admission.origins,
        _ => &[],
    }
}

/// The takeover in a leaf, if it has taken effect.
pub fn taken_over(leaf: &Leaf) -> Option<&Takeover> {
    takeover_in(&leaf.entry, leaf.outcome)
}

/// Like `taken_over`, for a leaf's entry and outcome that are given separately.
pub fn takeover_in(entry: &LedgerEntry, outcome: Outcome) -> Option<&Takeover> {
    match (entry, outcome) {
        (LedgerEntry::TakeOver(takeover), Outcome::Appended { .. }) => Some(takeover),
        _ => None,
    }
}

/// Returns whether `next` is a valid successor of `current` under the newest rules. This is for checking certified
/// blocks: their replicas have applied the rules of their time, which [allow no more](may_follow_under) than the newest
/// do.
pub fn may_follow(current: &Membership, next: &Membership) -> bool {
    may_follow_under(Rules::NEWEST, current, next)
}

/// Returns whether `next` is a valid successor of `current` under these rules.
///
/// It must have the next epoch number, distinct nodes and keys, and either 3f + 1 replicas or three of one
/// organisation. Among 3f + 1 replicas, an organisation may have several only if `current` already shares trust in that
/// way. From rules 0.3 on, a `current` of at most three replicas may instead be followed by any replicas whose every
/// quorum spans enough organisations for a certificate.
pub fn may_follow_under(rules: Rules, current: &Membership, next: &Membership) -> bool {
    let members = &next.members;
    let nodes: BTreeSet<_> = members.iter().map(|member| member.node).collect();
    let keys: BTreeSet<_> = members.iter().map(|member| member.key).collect();
    let is_spread_well = if members.len() == OWN_FACTOR_MAX {
        rules.know_owner_ordering() && next.is_of_one_organisation()
    } else if !REPLICATION_FACTORS.contains(&members.len()) {
        false
    } else if rules.know_owner_ordering() && current.size() <= OWN_FACTOR_MAX {
        let mut replicas = BTreeMap::<_, usize>::new();
        members.iter().for_each(|member| *replicas.entry(&member.org).or_default() += 1);
        is_certifiable(replicas.into_values())
    } else {
        next.organisations() == members.len() || current.organisations() < current.size()
    };
    current.epoch.checked_add(1) == Some(next.epoch)
        && nodes.len() == members.len()
        && keys.len() == members.len()
        && is_spread_well
}

impl Codec for Term {
    fn encode(&self, out: &mut Vec<u8>) {
        self.base.encode(out);
        self.membership.encode(out);
        self.origins.encode(out);
        self.left.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let base = Codec::decode(input)?;
        let begins = Reconfiguration::decode(input)?;
        Ok(Term::new(base, &begins))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::{OrgId, PublicKey};

    fn membership(epoch: Epoch) -> Arc<Membership> {
        let member = |node: u32| {
            let org = OrgId::new(&format!("org-{node}")).unwrap();
            Member { node: NodeId(node), org, key: PublicKey([node as u8; 32]) }
        };
        Arc::new(Membership { epoch, members: (0..4).map(|place| member(epoch + place)).collect() })
    }

    #[test]
    fn a_height_belongs_to_the_epoch_that_certifies_it() {
        let mut terms = Terms::new(membership(1));
        assert_eq!((terms.at(1_000).membership.epoch, terms.end_of(1_000)), (1, None));
        terms.push(Term { base: 10, ..Term::first(membership(2)) });
        terms.push(Term { base: 11, ..Term::first(membership(3)) });
        let epochs =
            [0, 1, 10, 11, 12, u64::MAX].map(|height| (terms.at(height).membership.epoch, terms.end_of(height)));
        assert_eq!(
            epochs,
            [(1, Some(10)), (1, Some(10)), (1, Some(10)), (2, Some(11)), (3, None), (3, None)],
            "the block that ends an epoch is of it"
        );
        assert_eq!((terms.current().base, terms.last_of(2), terms.last_of(3)), (11, Some(11), None));
        assert_eq!(terms.of(2).map(|term| term.base), Some(10));
        assert!(terms.of(4).is_none());
        assert_eq!(terms.later_member(NodeId(3)).map(|member| member.node), Some(NodeId(3)));
        assert_eq!(terms.later_member(NodeId(1)), None, "it was a member of the first only");
    }

    #[test]
    fn origins_are_those_who_came_with_any_epoch_and_have_not_left() {
        let first = membership(1).members.clone();
        let mut terms = Terms::new(membership(1));
        let nodes = |terms: &Terms| terms.origins(&first).into_keys().map(|node| node.0).collect::<Vec<_>>();
        assert_eq!(nodes(&terms), [1, 2, 3, 4]);
        terms.push(Term { base: 10, ..Term::first(membership(2)) });
        assert_eq!(nodes(&terms), [1, 2, 3, 4, 5], "who was a replica may still speak");
        let named = Arc::new(vec![Member { key: PublicKey([77; 32]), ..first[3].clone() }]);
        let left = Arc::new(vec![NodeId(1), NodeId(2)]);
        terms.push(Term { base: 11, membership: membership(5), origins: named, left });
        assert_eq!(nodes(&terms), [3, 4, 5, 6, 7, 8]);
        assert_eq!(terms.origins(&first)[&NodeId(4)].key, PublicKey([77; 32]), "with its new key");
    }

    #[test]
    fn an_owner_s_nodes_follow_and_precede_only_replicas_that_can_certify() {
        let of = |epoch, orgs: &str| {
            let member = |(node, org): (usize, char)| Member {
                node: NodeId(node as u32),
                org: OrgId::new(&format!("org-{org}")).unwrap(),
                key: PublicKey([node as u8; 32]),
            };
            Membership { epoch, members: orgs.chars().enumerate().map(member).collect() }
        };
        for (current, next, under_second, under_third) in [
            ("abcd", "a", true, true),
            ("abcd", "aaa", false, true),
            ("a", "aaa", false, true),
            ("a", "abcd", true, true),
            ("a", "aabb", false, true),
            ("a", "aaab", false, false),
            ("abcd", "aab", false, false),
            ("abcd", "abc", false, false),
            ("abcd", "aabb", false, false),
        ] {
            let follows = |rules| may_follow_under(rules, &of(1, current), &of(2, next));
            assert_eq!([Rules::SECOND, Rules::NEWEST].map(follows), [under_second, under_third], "{current} {next}");
        }
        let after_three = |next| may_follow(&of(1, "aaa"), &of(2, next));
        assert_eq!(["a", "aaa", "abcd", "aaab", "aa"].map(after_three), [true, true, true, false, false]);
    }

    #[test]
    fn epochs_follow_each_other() {
        let term = |base, epoch| Term { base, ..Term::first(membership(epoch)) };
        let whole = Terms::with_later(membership(1), vec![term(4, 2), term(9, 3)]).unwrap();
        assert_eq!(whole.iter().map(|term| term.base).collect::<Vec<_>>(), [0, 4, 9]);
        for later in [vec![term(4, 3)], vec![term(4, 1)], vec![term(4, 2), term(4, 3)], vec![term(0, 2)]] {
            assert_eq!(Terms::with_later(membership(1), later), None);
        }
    }
}
