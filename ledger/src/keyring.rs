//! This module records which keys belong to which organisation, trusting only the organisations' roots.
//!
//! The replicas that sequence a ledger could write any key into it. A key therefore counts for an organisation only if
//! it is in the genesis, or in a [`NetworkChange`] that the organisation's root has signed. A change is proved by its
//! own signatures, so it may come from any source.
//!
//! Unlike the [`Roster`](crate::roster::Roster), a keyring never forgets a key, since old evidence stays valid. It also
//! needs no complete history: a missing change only leaves some keys unknown.

use std::collections::{BTreeMap, BTreeSet};
use waybill_types::card::SignedCard;
use waybill_types::network::{Founding, Role};
use waybill_types::{Digest, LedgerId, Member, NetworkChange, NodeId, OrgId, OrganisationNodes, PublicKey, Takeover};

/// Every node key that a root has certified.
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    founding: Option<Digest>,
    approval_percent: u8,
    /// The roots of every organisation that ever was in the network, oldest first.
    roots: BTreeMap<OrgId, Vec<PublicKey>>,
    /// The organisations that have not left.
    present: BTreeSet<OrgId>,
    /// The present organisations that are in the core, and therefore approve changes.
    core: BTreeSet<OrgId>,
    /// Every organisation that has ever been in the core.
    ever_core: BTreeSet<OrgId>,
    /// Each node's keys, oldest first. All keys of one node belong to the same organisation.
    keys: BTreeMap<NodeId, Vec<Member>>,
    /// For each node, the root that first certified it, as an index into its organisation's `roots`.
    certifiers: BTreeMap<NodeId, usize>,
    /// The changes that have added something, in order.
    changes: Vec<NetworkChange>,
    /// The indices of the `changes` that did more than certify keys: they changed an organisation's presence, role or
    /// root.
    structural: BTreeSet<usize>,
    /// The signed digest of every authorised change, by which a repeat is recognised.
    digests: BTreeSet<Digest>,
    /// The keys that are known only from [`learn_own`](Self::learn_own), so that none of the `changes` proves them.
    unproved: BTreeSet<PublicKey>,
}

impl Keyring {
    /// The keys of a network's founders.
    pub fn new(founding: &Founding) -> Self {
        let digest = Some(founding.digest());
        let approval_percent = founding.approval_percent;
        let mut keyring = Keyring { founding: digest, approval_percent, ..Keyring::default() };
        for part in &founding.parts {
            keyring.place(part, Role::Core);
            keyring.certify(part, 0);
        }
        keyring
    }

    /// Learns the keys and roles in a change. A change that lacks a required signature has no effect.
    pub fn learn(&mut self, change: &NetworkChange) {
        let Some(signed) = self.founding.map(|founding| change.signed(&founding)) else { return };
        if self.digests.contains(&signed) || !self.is_authorised(change, &signed) {
            return;
        }
        self.digests.insert(signed);
        let part = &change.part;
        // A change that introduces a new root is signed by the previous root, so look that up before applying the
        // change.
        let signer = self.roots.get(&part.org.id).map_or(0, |roots| roots.len() - 1);
        // An organisation need not sign its own removal, so the root that such a change names is not trusted.
        let is_structural = match part.nodes.is_empty() {
            true => self.core.remove(&part.org.id) | self.present.remove(&part.org.id),
            false => self.place(part, self.role_after(change)),
        };
        self.structural.extend(is_structural.then_some(self.changes.len()));
        let unproved = self.unproved.len();
        part.nodes.iter().for_each(|node| _ = self.unproved.remove(&node.key));
        if self.certify(part, signer) || is_structural || self.unproved.len() < unproved {
            self.changes.push(change.clone());
        }
    }

    /// Learns the nodes that our own root has given our organisation while it was alone. These keys appear in no
    /// receipt before the network has admitted them.
    pub(crate) fn learn_own(&mut self, part: &OrganisationNodes) {
        let new: Vec<_> = part.nodes.iter().filter(|node| !self.certifies(&node.member())).map(|it| it.key).collect();
        self.unproved.extend(new);
        let last_root = self.roots.get(&part.org.id).map_or(0, |roots| roots.len() - 1);
        self.certify(part, last_root);
    }

    /// Whether the root of this member's organisation has certified its key.
    pub fn certifies(&self, member: &Member) -> bool {
        self.keys_of(member.node).any(|known| known == member)
    }

    /// Returns whether a takeover's successor is certified, and every root that it names is or was a root of its
    /// organisation.
    pub fn knows_parties_of(&self, takeover: &Takeover) -> bool {
        // On the system ledger, the change that certifies the successor may come after the takeover. Until then, the
        // root's signature on the takeover vouches for the successor.
        (takeover.last.ledger == LedgerId::SYSTEM || self.certifies(&takeover.successor))
            && takeover.roots().all(|(org, root)| self.has_had_root(org, root))
    }

    /// Whether a card is well formed, and signed by a root that its organisation has or has had.
    pub fn confirms(&self, signed: &SignedCard) -> bool {
        self.has_had_root(&signed.card.org, signed.root)
            && signed.card.check().is_ok()
            && self.founding.is_some_and(|founding| signed.verifies(&founding))
    }

    /// Returns an organisation's roots, from its first up to the one that first certified this node. Each root has
    /// signed the change to the next, but no root vouches for its predecessors. The result is empty unless the node is
    /// certified for the organisation.
    pub fn roots_behind(&self, org: &OrgId, node: NodeId) -> &[PublicKey] {
        let is_its = self.keys_of(node).any(|member| member.org == *org);
        let found = self.roots.get(org).zip(self.certifiers.get(&node)).filter(|_| is_its);
        found.map_or(&[], |(roots, certifier)| &roots[..=*certifier])
    }

    /// The roots that an organisation has replaced, oldest first.
    pub fn earlier_roots(&self, org: &OrgId) -> &[PublicKey] {
        self.roots.get(org).and_then(|roots| roots.split_last()).map_or(&[], |(_, earlier)| earlier)
    }

    fn has_had_root(&self, org: &OrgId, root: PublicKey) -> bool {
        self.roots.get(org).is_some_and(|roots| roots.contains(&root))
    }

    fn root(&self, org: &OrgId) -> Option<&PublicKey> {
        self.roots.get(org)?.last()
    }

    /// The certified keys of a node, newest first.
    pub fn keys_of(&self, node: NodeId) -> impl Iterator<Item = &Member> {
        self.keys.get(&node).into_iter().flatten().rev()
    }

    /// The node that has or had a key.
    pub fn holder_of(&self, key: PublicKey) -> Option<&Member> {
        self.keys.values().flatten().find(|member| member.key == key)
    }

    /// The changes that lead from the genesis to this keyring.
    pub fn changes(&self) -> &[NetworkChange] {
        &self.changes
    }

    /// Every certified key.
    pub fn keys(&self) -> impl Iterator<Item = &Member> {
        self.keys.values().flat_map(|keys| keys.iter().rev())
    }

    /// Returns whether the network has ever had an organisation that was never in the core.
    pub fn has_members(&self) -> bool {
        self.ever_core.len() < self.roots.len()
    }

    /// Returns the changes that certify the keys of these organisations. They are the organisations' own changes, and
    /// the changes to the core that show who could approve them. Changes of other members are never included.
    pub fn changes_for(&self, signers: &BTreeSet<OrgId>) -> Vec<NetworkChange> {
        let is_own = |change: &NetworkChange| signers.contains(&change.part.org.id);
        let count = self.changes.iter().rposition(is_own).map_or(0, |last| last + 1);
        let shapes_core =
            |at, it: &NetworkChange| self.structural.contains(&at) && self.ever_core.contains(&it.part.org.id);
        let needed = self.changes[..count].iter().enumerate().filter(|(at, it)| is_own(it) || shapes_core(*at, it));
        needed.map(|(_, change)| change.clone()).collect()
    }

    /// Returns an organisation's role after a change. The keyring does not distinguish voters from other members.
    fn role_after(&self, change: &NetworkChange) -> Role {
        let org = &change.part.org.id;
        let is_member = self.present.contains(org) && !self.core.contains(org);
        if change.role.map_or(is_member, |role| role != Role::Core) { Role::Member } else { Role::Core }
    }

    fn is_authorised(&self, change: &NetworkChange, signed: &Digest) -> bool {
        let has_signed = |org: &OrgId, root: &PublicKey| {
            let consent = change.consents.iter().find(|(signer, _)| signer == org);
            consent.is_some_and(|(_, signature)| crate::signatures::verify(root, &signed.0, signature))
        };
        let is_approved = || {
            let all = self.core.len();
            let approving = self.core.iter().filter(|org| self.root(org).is_some_and(|root| has_signed(org, root)));
            approving.count() >= (all * usize::from(self.approval_percent) / 100 + 1).min(all)
        };
        let OrganisationNodes { org, nodes } = &change.part;
        if nodes.is_empty() {
            return is_approved();
        }
        let keeps_place =
            self.present.contains(&org.id) && self.core.contains(&org.id) == (self.role_after(change) == Role::Core);
        has_signed(&org.id, self.root(&org.id).unwrap_or(&org.root_key)) && (keeps_place || is_approved())
    }

    /// Records that an organisation is in the network, with its root and role. Returns whether any of that is new.
    fn place(&mut self, OrganisationNodes { org, .. }: &OrganisationNodes, role: Role) -> bool {
        let mut is_new = self.present.insert(org.id.clone());
        if self.root(&org.id) != Some(&org.root_key) {
            self.roots.entry(org.id.clone()).or_default().push(org.root_key);
            is_new = true;
        }
        self.ever_core.extend((role == Role::Core).then(|| org.id.clone()));
        is_new | if role == Role::Core { self.core.insert(org.id.clone()) } else { self.core.remove(&org.id) }
    }

    /// Records the keys of an organisation's nodes, and returns whether any was new. `signer` is the certifying root's
    /// index among the organisation's roots.
    fn certify(&mut self, OrganisationNodes { org, nodes }: &OrganisationNodes, signer: usize) -> bool {
        let mut is_new = false;
        for member in nodes.iter().filter(|node| node.org == org.id).map(|node| node.member()) {
            let keys = self.keys.entry(member.node).or_default();
            // An envelope names only its node, so a node id must never pass to another organisation.
            if keys.iter().all(|known| known.org == member.org && known.key != member.key) {
                self.certifiers.entry(member.node).or_insert(signer);
                keys.push(member);
                is_new = true;
            }
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roster::Roster;
    use crate::roster::tests::{founding, org, part, root, set, signed};
    use ring::signature::KeyPair;
    use waybill_types::Signature;

    fn change(part: OrganisationNodes, by: &[&str]) -> NetworkChange {
        let roster = Roster::new(&founding());
        signed(&roster, roster.change_to(part), by)
    }

    /// The organisation with a root that is not its own, which signs besides the roots of `by`.
    fn under_another_root(name: &str, nodes: &[u32], by: &[&str]) -> NetworkChange {
        let mut part = part(name, nodes);
        part.org.root_key = PublicKey(root(name, 1).public_key().as_ref().try_into().unwrap());
        let mut change = change(part, by);
        let signature = root(name, 1).sign(&change.signed(&founding().digest()).0);
        change.consents.push((org(name), Signature(signature.as_ref().try_into().unwrap())));
        change
    }

    fn knows(changes: &[NetworkChange], name: &str, node: u32) -> bool {
        let mut keyring = Keyring::new(&founding());
        changes.iter().for_each(|change| keyring.learn(change));
        keyring.certifies(&part(name, &[node]).nodes[0].member())
    }

    #[test]
    fn a_member_neither_approves_nor_makes_itself_part_of_the_core() {
        let mut roster = Roster::new(&founding());
        let core = ["a", "b", "c"];
        let mut changes = Vec::new();
        for (name, node) in [("m", 5), ("n", 6), ("o", 7), ("p", 8), ("q", 9)] {
            changes.push(set(&mut roster, part(name, &[node]), Role::Member, &[&core[..], &[name]].concat()));
        }
        let with_role =
            |name, node, role, by: &[&str]| signed(&roster, roster.change_with_role(part(name, &[node]), role), by);
        changes.extend([("m", 5), ("n", 6), ("o", 7)].map(|(name, node)| with_role(name, node, Role::Core, &[name])));
        changes.push(with_role("x", 10, Role::Member, &["a", "m", "n", "o", "p", "q", "x"]));
        assert!(knows(&changes, "q", 9) && !knows(&changes, "x", 10));
    }

    #[test]
    fn a_signer_is_proved_by_its_own_changes_and_the_cores_whoever_else_has_joined() {
        let mut roster = Roster::new(&founding());
        let changes = [
            set(&mut roster, part("early", &[5]), Role::Member, &["a", "b", "c", "early"]),
            set(&mut roster, part("e", &[6]), Role::Member, &["a", "b", "c", "e"]),
            set(&mut roster, part("e", &[6]), Role::Core, &["a", "b", "c", "e"]),
            set(&mut roster, part("other", &[7]), Role::Member, &["a", "b", "c", "other"]),
            set(&mut roster, part("b", &[8]), Role::Core, &["b"]),
            set(&mut roster, part("a", &[1]), Role::Member, &["a", "b", "c"]),
            set(&mut roster, part("late", &[9]), Role::Member, &["c", "d", "e", "late"]),
            set(&mut roster, part("last", &[10]), Role::Core, &["c", "d", "e", "last"]),
        ];
        let mut keyring = Keyring::new(&founding());
        changes.iter().for_each(|change| keyring.learn(change));
        let needed = |names: &[&str]| keyring.changes_for(&names.iter().map(|name| org(name)).collect());
        assert_eq!(needed(&["c"]), []);
        assert_eq!(needed(&["early"]), changes[..1]);
        let both = needed(&["early", "late"]);
        assert_eq!(both, [0, 1, 2, 5, 6].map(|at| changes[at].clone()));
        assert!(knows(&both, "early", 5) && knows(&both, "late", 9) && !knows(&both, "other", 7));
    }

    #[test]
    fn a_key_needs_its_own_root_and_a_newcomer_the_approval_of_the_others() {
        assert!(knows(&[], "a", 1) && !knows(&[], "b", 1) && !knows(&[], "a", 7));
        let replaced = [change(part("a", &[7]), &["a"])];
        assert!(knows(&replaced, "a", 7) && knows(&replaced, "a", 1), "earlier keys stay");
        assert!(!knows(&[change(part("a", &[7]), &["b", "c", "d"])], "a", 7), "no majority speaks for it");
        assert!(!knows(&[change(part("a", &[2]), &["a"])], "a", 2), "the number is another's");
        assert!(knows(&[change(part("new", &[7]), &["a", "b", "c", "new"])], "new", 7));
        assert!(!knows(&[change(part("new", &[7]), &["a", "b", "new"])], "new", 7));
        assert!(!knows(&[change(part("new", &[7]), &["a", "b", "c", "d"])], "new", 7));
    }

    #[test]
    fn only_a_root_names_its_successor() {
        let by_next = under_another_root("d", &[7], &["a", "b", "c"]);
        assert!(!knows(std::slice::from_ref(&by_next), "d", 7));
        let leaves = OrganisationNodes { nodes: Vec::new(), ..by_next.part.clone() };
        assert!(!knows(&[change(leaves, &["a", "b", "c"]), by_next.clone()], "d", 7), "not by way of expulsion");
        let handed_over = change(under_another_root("d", &[4], &[]).part, &["d"]);
        assert!(knows(&[handed_over.clone(), by_next], "d", 7));
        assert!(!knows(&[handed_over, change(part("d", &[7]), &["d"])], "d", 7), "the old root is retired");
    }

    #[test]
    fn nobody_becomes_a_majority_by_declaring_the_others_gone() {
        let gone = |by: &[&str]| [change(part("d", &[]), by), change(part("new", &[7]), &["a", "b", "new"])];
        assert!(knows(&gone(&["a", "b", "c"]), "new", 7), "two of three");
        assert!(!knows(&gone(&["a", "b"]), "new", 7), "two of four");
    }
}
