//! Which keys are whose, by the word of the organisations' roots alone.
//!
//! Whoever orders a ledger can write any key into it. So a key counts for an organisation only if the genesis has it, or
//! a [`NetworkChange`] that the organisation's root has signed. Changes prove themselves, and may come from anywhere.
//!
//! Unlike the [`Roster`](crate::roster::Roster), a keyring forgets no key, since old evidence stays valid. It also needs no
//! complete history: a change that is left out only leaves keys unknown.

use std::collections::{BTreeMap, BTreeSet};
use waybill_types::digest::Hasher;
use waybill_types::network::Founding;
use waybill_types::{
    Codec, Digest, LedgerId, Member, NetworkChange, NodeId, OrgId, OrganisationNodes, PublicKey, Takeover,
};

/// Every node key that a root has certified.
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    founding: Option<Digest>,
    approval_percent: u8,
    /// The newest root of every organisation that ever was in the network.
    roots: BTreeMap<OrgId, PublicKey>,
    /// Those and all earlier ones.
    all_roots: BTreeSet<(OrgId, PublicKey)>,
    /// The organisations that have not left.
    present: BTreeSet<OrgId>,
    /// Each node's keys, oldest first. All are of one organisation.
    keys: BTreeMap<NodeId, Vec<Member>>,
    /// The changes that have added something, in order, and their digests.
    changes: Vec<NetworkChange>,
    digests: BTreeSet<Digest>,
}

impl Keyring {
    /// The keys of a network's founders.
    pub fn new(founding: &Founding) -> Self {
        let (digest, approval_percent) = (Some(founding.digest()), founding.approval_percent);
        let mut keyring = Keyring { founding: digest, approval_percent, ..Keyring::default() };
        for part in &founding.parts {
            keyring.admit(part);
        }
        keyring
    }

    /// Takes in a change. One that lacks a signature that it needs has no effect.
    pub fn learn(&mut self, change: &NetworkChange) {
        let digest = Hasher::digest(b"waybill-keyring-v1", &change.to_bytes());
        if self.digests.contains(&digest) || !self.is_authorised(change) {
            return;
        }
        // A leaving organisation need not sign, so the root that such a change names is not believed.
        let part = &change.part;
        let is_new = if part.nodes.is_empty() { self.present.remove(&part.org.id) } else { self.admit(part) };
        if is_new {
            self.digests.insert(digest);
            self.changes.push(change.clone());
        }
    }

    /// Whether the root of this member's organisation has certified its key.
    pub fn certifies(&self, member: &Member) -> bool {
        self.keys_of(member.node).any(|known| known == member)
    }

    /// Whether a takeover names a certified successor, and roots that their organisations have or have had.
    pub fn knows_parties_of(&self, takeover: &Takeover) -> bool {
        // The change that certifies the system ledger's successor may follow the takeover. Until then its root's signature does.
        (takeover.last.ledger == LedgerId::SYSTEM || self.certifies(&takeover.successor))
            && takeover.roots().all(|(org, root)| self.all_roots.contains(&(org.clone(), root)))
    }

    /// The certified keys of a node, newest first.
    pub fn keys_of(&self, node: NodeId) -> impl Iterator<Item = &Member> {
        self.keys.get(&node).into_iter().flatten().rev()
    }

    /// The changes that lead from the genesis to this keyring.
    pub fn changes(&self) -> &[NetworkChange] {
        &self.changes
    }

    fn is_authorised(&self, change: &NetworkChange) -> bool {
        let Some(signed) = self.founding.map(|founding| change.signed(&founding)) else { return false };
        let has_signed = |org: &OrgId, root: &PublicKey| {
            let consent = change.consents.iter().find(|(signer, _)| signer == org);
            consent.is_some_and(|(_, signature)| root.verifies(&signed.0, signature))
        };
        let is_approved = || {
            let all = self.present.len();
            let approving =
                self.roots.iter().filter(|(org, root)| self.present.contains(*org) && has_signed(org, root));
            approving.count() >= (all * usize::from(self.approval_percent) / 100 + 1).min(all)
        };
        let OrganisationNodes { org, nodes } = &change.part;
        if nodes.is_empty() {
            return is_approved();
        }
        has_signed(&org.id, self.roots.get(&org.id).unwrap_or(&org.root_key))
            && (self.present.contains(&org.id) || is_approved())
    }

    /// Returns whether anything was new.
    fn admit(&mut self, OrganisationNodes { org, nodes }: &OrganisationNodes) -> bool {
        let mut is_new = self.present.insert(org.id.clone());
        is_new |= self.roots.insert(org.id.clone(), org.root_key) != Some(org.root_key);
        self.all_roots.insert((org.id.clone(), org.root_key));
        for member in nodes.iter().filter(|node| node.org == org.id).map(|node| node.member()) {
            let keys = self.keys.entry(member.node).or_default();
            // An envelope names only its node, so a number must stay with one organisation.
            if keys.iter().all(|known| known.org == member.org && known.key != member.key) {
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
    use crate::roster::tests::{founding, org, part, root, signed};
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
