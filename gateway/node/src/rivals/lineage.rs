//! Compares two lists of one organisation's changes, and works out the changes by which its root chooses between them.

use waybill_ledger::genesis::{Genesis, is_same_change};
use waybill_ledger::roster::{ChangeError, Roster};
use waybill_types::network::Role;
use waybill_types::{NetworkChange, NodeEntry, NodeId, OrgId, OrganisationNodes, Rules};

/// The changes of one organisation of the core, from its first on, as one history of the system ledger has them.
#[derive(Clone, Debug)]
pub struct Lineage {
    /// The organisation whose root has signed the changes.
    pub org: OrgId,
    /// The organisation's nodes in the genesis, if it is a founder.
    founded_with: Vec<NodeEntry>,
    /// The organisation's changes, in their order.
    pub changes: Vec<NetworkChange>,
}

/// How our lineage stands to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// They do not contradict each other, so the ordinary ways bring their nodes together.
    Agrees,
    /// The root has signed different changes under one number, and has not chosen between them.
    Contested,
    /// The root has chosen ours.
    Chosen,
    /// The root has chosen the other.
    Dropped,
}

/// Why a root cannot choose a lineage.
#[derive(Debug, thiserror::Error)]
pub enum ChoiceError {
    /// Every node of the other lineage has the number of one of ours.
    #[error(
        "both successors have the same number. Stop this node, give it another with `waybill recover --was-reset --yes`, \
         start it, and choose that"
    )]
    SameNumber,
    /// The changes need the approval of organisations that may follow the other lineage.
    #[error(
        "the choice would need the approval of the rest of the core. Stop both successors, and restore again into an empty \
         directory while the core's nodes run: that continues the history that they have"
    )]
    NotWholeCore,
    /// The network would not accept one of the changes.
    #[error(transparent)]
    Invalid(#[from] ChangeError),
}

impl Lineage {
    /// Selects an organisation's changes from a list. They are not verified.
    pub fn of(org: &OrgId, genesis: &Genesis, changes: &[NetworkChange]) -> Self {
        Lineage {
            org: org.clone(),
            founded_with: genesis.nodes.iter().filter(|node| node.org == *org).cloned().collect(),
            changes: changes.iter().filter(|change| change.part.org.id == *org).cloned().collect(),
        }
    }

    /// Reads another history's changes. The result ends before the first change that we lack and that the root in
    /// `roster` has not signed, so a root that has been replaced can neither make a rival nor choose one.
    pub fn verify_other(&self, roster: &Roster, changes: &[NetworkChange]) -> Self {
        let mut other = self.with(changes.iter().filter(|change| change.part.org.id == self.org).cloned().collect());
        let shared = self.shared_with(&other);
        let is_signed = |change: &NetworkChange| {
            let root = change.part.org.root_key;
            let consent = change.consents.iter().find(|(org, _)| *org == self.org);
            roster.has_root(&self.org, root)
                && !change.part.nodes.is_empty()
                && consent.is_some_and(|(_, signature)| root.verifies(&roster.to_sign(change).0, signature))
        };
        let signed = other.changes.split_off(shared).into_iter().take_while(is_signed);
        self.with(self.changes[..shared].iter().cloned().chain(signed).collect())
    }

    /// Returns the lineage that these changes give this organisation's founding nodes.
    pub(super) fn with(&self, changes: Vec<NetworkChange>) -> Self {
        Lineage { org: self.org.clone(), founded_with: self.founded_with.clone(), changes }
    }

    /// The organisation's nodes after the last change.
    pub fn nodes(&self) -> &[NodeEntry] {
        self.nodes_after(self.changes.len())
    }

    /// Names those nodes for a message, such as "node 5".
    pub fn name(&self) -> String {
        let numbers: Vec<_> = self.nodes().iter().map(|node| node.id.to_string()).collect();
        format!("{} {}", if numbers.len() == 1 { "node" } else { "nodes" }, numbers.join(", "))
    }

    /// The last entry of a current or former node.
    pub(super) fn entry_of(&self, id: NodeId) -> Option<&NodeEntry> {
        (0..=self.changes.len()).rev().find_map(|count| self.nodes_after(count).iter().find(|node| node.id == id))
    }

    /// How many changes both lists begin with.
    pub(super) fn shared_with(&self, other: &Lineage) -> usize {
        self.changes.iter().zip(&other.changes).take_while(|(ours, theirs)| is_same_change(ours, theirs)).count()
    }

    /// Whether this list has all changes of the other.
    pub(super) fn extends(&self, other: &Lineage) -> bool {
        self.shared_with(other) == other.changes.len()
    }

    /// Compares two lineages. The result is the mirror image of `other.standing_to(self)`.
    pub fn standing_to(&self, other: &Lineage) -> Standing {
        let shared = self.shared_with(other);
        match (self.own_changes(shared).next(), other.own_changes(shared).next()) {
            (Some(ours), Some(theirs)) if is_same_change(ours, theirs) => Standing::Agrees,
            (Some(_), Some(_)) if self.has_dismissed(other) => Standing::Chosen,
            (Some(_), Some(_)) if other.has_dismissed(self) => Standing::Dropped,
            (Some(_), Some(_)) => Standing::Contested,
            _ => Standing::Agrees,
        }
    }

    /// Returns the changes that choose this lineage over a rival, each signed by `sign`. `roster` is this lineage's.
    ///
    /// They admit each of the rival's nodes, and dismiss it again at once. The admission certifies the node's key,
    /// which partners' ledgers may name. It gives the node no link, since the node knows none of ours. The last
    /// dismissal has a higher number than any of the rival's changes, so it also holds for the rival's followers.
    pub fn choose_over(
        &self,
        rival: &Lineage,
        roster: &Roster,
        sign: impl Fn(&Roster, &mut NetworkChange),
    ) -> Result<Vec<NetworkChange>, ChoiceError> {
        let whole = roster.part(&self.org).filter(|_| roster.core().eq([&self.org]));
        let mut kept = whole.ok_or(ChoiceError::NotWholeCore)?.clone();
        let shared = self.shared_with(rival);
        let is_ours = |node: &NodeEntry| {
            self.own_changes(shared).last().is_some_and(|last| last.part.nodes.iter().any(|ours| ours.id == node.id))
        };
        let mut dropped = Vec::<&NodeEntry>::new();
        for node in rival.changes[shared..].iter().flat_map(|change| &change.part.nodes).filter(|node| !is_ours(node)) {
            dropped.retain(|earlier| earlier.member() != node.member());
            dropped.push(node);
        }
        let last = *dropped.last().filter(|last| rival.nodes().contains(last)).ok_or(ChoiceError::SameNumber)?;
        // An earlier choice may have been interrupted between an admission and its dismissal.
        kept.nodes.retain(|node| dropped.iter().all(|other| other.id != node.id));

        let mut roster = roster.clone();
        let mut chosen = self.clone();
        let mut dropped = dropped.into_iter();
        while dropped.len() > 0 || !chosen.has_dismissed(rival) {
            let mut nodes = [&kept.nodes[..], std::slice::from_ref(dropped.next().unwrap_or(last))].concat();
            nodes.sort_by_key(|node| node.id);
            for part in [kept.clone(), OrganisationNodes { org: kept.org.clone(), nodes }, kept.clone()] {
                let mut change = match roster.nodes_of(&self.org) {
                    nodes if nodes == part.nodes => continue,
                    nodes if nodes.len() < part.nodes.len() => roster.change_with_role(part, Role::Core),
                    _ => roster.change_under(Rules::THIRD, part),
                };
                sign(&roster, &mut change);
                roster.check(&change)?;
                roster.apply(&change);
                chosen.changes.push(change);
            }
        }
        Ok(chosen.changes.split_off(self.changes.len()))
    }

    /// Whether this lineage has admitted and dismissed one of the other's current nodes, and has the higher number. A
    /// higher number alone is no choice: the root may have signed it without knowing of the other.
    fn has_dismissed(&self, other: &Lineage) -> bool {
        let shared = self.shared_with(other);
        let lists = |nodes: &[NodeEntry], node: &NodeEntry| nodes.iter().any(|listed| listed.member() == node.member());
        let is_admitted = |node: &NodeEntry| {
            (shared..self.changes.len()).any(|index| {
                !self.is_own(index) && lists(self.nodes_after(index + 1), node) && !lists(self.nodes_after(index), node)
            })
        };
        let number = |lineage: &Lineage| lineage.own_changes(shared).last().map(|change| change.revision);
        other.nodes().iter().any(|node| is_admitted(node) && !lists(self.nodes(), node)) && number(self) > number(other)
    }

    /// The changes from this index on that the organisation has made alone. They are numbered consecutively.
    fn own_changes(&self, from: usize) -> impl Iterator<Item = &NetworkChange> {
        (from..self.changes.len()).filter(|index| self.is_own(*index)).map(|index| &self.changes[index])
    }

    /// An organisation of the core needs approval only to gain nodes.
    fn is_own(&self, index: usize) -> bool {
        self.nodes_after(index + 1).len() <= self.nodes_after(index).len()
    }

    fn nodes_after(&self, count: usize) -> &[NodeEntry] {
        self.changes[..count].last().map_or(&self.founded_with, |change| &change.part.nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use waybill_types::network::Founding;
    use waybill_types::{OrgEntry, PublicKey, Signature};

    fn root(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    fn part(ids: &[u32]) -> OrganisationNodes {
        let org = OrgId::new("acme").unwrap();
        let node = |id: &u32| NodeEntry {
            id: NodeId(*id),
            org: org.clone(),
            key: PublicKey([*id as u8; 32]),
            peer_address: "127.0.0.1:1".into(),
            connector_address: None,
        };
        let nodes = ids.iter().map(node).collect();
        let root_key = PublicKey(root(1).public_key().as_ref().try_into().unwrap());
        OrganisationNodes { org: OrgEntry { id: org, ca_certificate: Default::default(), root_key }, nodes }
    }

    fn sign_with(seed: u8) -> impl Fn(&Roster, &mut NetworkChange) {
        move |roster, change| {
            let signature = root(seed).sign(&roster.to_sign(change).0);
            change.add_consent(&part(&[]).org.id, Signature(signature.as_ref().try_into().unwrap()));
        }
    }

    /// A history in which acme, which was founded with node 1, has had these nodes in turn.
    fn history(steps: &[&[u32]]) -> (Lineage, Roster) {
        let mut roster = Roster::new(&Founding { parts: vec![part(&[1])], approval_percent: 50 });
        let mut lineage = Lineage { org: part(&[]).org.id, founded_with: part(&[1]).nodes, changes: Vec::new() };
        for nodes in steps {
            let mut change = roster.change_under(Rules::NEWEST, part(nodes));
            sign_with(1)(&roster, &mut change);
            record(&mut lineage, &mut roster, &[change]);
        }
        (lineage, roster)
    }

    fn record(lineage: &mut Lineage, roster: &mut Roster, changes: &[NetworkChange]) {
        for change in changes {
            roster.check_under(Rules::NEWEST, change).unwrap();
            roster.apply(change);
            lineage.changes.push(change.clone());
        }
    }

    fn choose((mut ours, mut roster): (Lineage, Roster), rival: &Lineage) -> (Lineage, Roster) {
        let changes = ours.choose_over(rival, &roster, sign_with(1)).unwrap();
        record(&mut ours, &mut roster, &changes);
        (ours, roster)
    }

    #[test]
    fn only_different_changes_under_one_number_are_contested() {
        let standing = |ours: &[&[u32]], theirs: &[&[u32]]| history(ours).0.standing_to(&history(theirs).0);
        assert_eq!(standing(&[], &[&[5]]), Standing::Agrees);
        assert_eq!(standing(&[&[5]], &[&[5], &[6]]), Standing::Agrees);
        assert_eq!(standing(&[&[1, 2]], &[&[5]]), Standing::Agrees);
        assert_eq!(standing(&[&[5]], &[&[6]]), Standing::Contested);
        assert_eq!(standing(&[&[5]], &[&[6], &[7], &[8]]), Standing::Contested, "a higher number is no choice");
    }

    #[test]
    fn a_choice_keeps_our_nodes_and_certifies_all_of_the_rivals_however_far_each_has_gone() {
        let ours: [&[&[u32]]; 3] = [&[&[5]], &[&[5], &[6], &[7]], &[&[5], &[5, 6], &[5, 6, 7]]];
        let theirs: [&[&[u32]]; 3] = [&[&[20]], &[&[20], &[20, 21], &[20], &[20, 21], &[21]], &[&[20], &[20, 21, 22]]];
        for (ours, theirs) in ours.into_iter().flat_map(|ours| theirs.map(|theirs| (ours, theirs))) {
            let rival = history(theirs).0;
            let (chosen, roster) = choose(history(ours), &rival);
            assert_eq!(chosen.nodes(), history(ours).0.nodes());
            assert_eq!((chosen.standing_to(&rival), rival.standing_to(&chosen)), (Standing::Chosen, Standing::Dropped));
            assert!(theirs.concat().iter().all(|id| roster.owner(NodeId(*id)).is_some()));
        }
    }

    #[test]
    fn an_interrupted_choice_counts_for_nothing_and_can_be_repeated() {
        let rival = history(&[&[20]]).0;
        let (mut ours, mut roster) = history(&[&[5], &[6], &[7]]);
        let changes = ours.choose_over(&rival, &roster, sign_with(1)).unwrap();
        record(&mut ours, &mut roster, &changes[..1]);
        assert_eq!(ours.standing_to(&rival), Standing::Contested);
        let (chosen, _) = choose((ours, roster), &rival);
        assert_eq!((chosen.standing_to(&rival), chosen.name().as_str()), (Standing::Chosen, "node 7"));
    }

    #[test]
    fn opposite_choices_dismiss_nobody_and_a_third_decides() {
        let first = choose(history(&[&[5]]), &history(&[&[6]]).0);
        let (second, _) = choose(history(&[&[6]]), &history(&[&[5]]).0);
        assert_eq!(first.0.standing_to(&second), Standing::Contested);
        assert_eq!(second.standing_to(&choose(first, &second).0), Standing::Dropped);
    }

    #[test]
    fn a_choice_that_the_root_has_not_signed_is_not_read() {
        let (ours, roster) = history(&[&[5]]);
        let mut forged = choose(history(&[&[6]]), &ours).0.changes;
        assert_eq!(ours.standing_to(&ours.verify_other(&roster, &forged)), Standing::Dropped);
        sign_with(2)(&roster, &mut forged[2]);
        assert_eq!(ours.standing_to(&ours.verify_other(&roster, &forged)), Standing::Contested);
        sign_with(2)(&roster, &mut forged[0]);
        assert_eq!(ours.standing_to(&ours.verify_other(&roster, &forged)), Standing::Agrees);
    }
}
