//! Tracks which nodes may submit entries to a ledger.
//!
//! They are the nodes that the ledger's first block and its epochs name, and the nodes that its replicas have admitted
//! since. A state machine reads only its own chain, so it cannot look a key up on the system ledger. Instead, each
//! replica looks the key up itself, and votes to admit it.

use crate::epochs::{Term, Terms};
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::{Admission, Member, NodeId, OrgId, PublicKey, codec_struct};

/// The admissions of a ledger, and the votes for its next one. Bounded by the nodes that the network has had.
#[derive(Clone, Debug, Default)]
pub(super) struct Admissions {
    /// The number of the last admission that was decided, or 0 before the first.
    pub number: u64,
    /// The votes of the current replicas.
    pub votes: BTreeMap<NodeId, Arc<Admission>>,
    /// The nodes that admissions have named. An entry here overrides what the first block and the epochs say about the
    /// node.
    named: Arc<BTreeMap<NodeId, Named>>,
}
codec_struct!(Admissions { number, votes, named });

#[derive(Clone, Debug)]
struct Named {
    member: Member,
    /// The node's previous key. It is kept because a request may have been signed with it just before it was replaced.
    former_key: Option<PublicKey>,
    has_left: bool,
}
codec_struct!(Named { member, former_key, has_left });

impl Admissions {
    pub fn is_empty(&self) -> bool {
        self.number == 0 && self.votes.is_empty()
    }

    /// Carries out the admission that a quorum has voted for.
    pub fn decide(&mut self, admission: &Admission, before: &Submitters) {
        let named = Arc::make_mut(&mut self.named);
        let key_of = |node| before.keys_of(node).next().map(|member| member.key);
        for member in admission.left.iter().filter_map(|node| before.present.get(node)) {
            let kept = Named { member: member.clone(), former_key: None, has_left: true };
            named.entry(member.node).or_insert(kept).has_left = true;
        }
        for member in &admission.origins {
            named.insert(
                member.node,
                Named { member: member.clone(), former_key: key_of(member.node), has_left: false },
            );
        }
        self.number = admission.number;
        self.votes.clear();
    }

    /// Starts an epoch. What the epoch says about a node is newer than any admission, and replaces it.
    pub fn on_epoch(&mut self, term: &Term) {
        self.votes.clear();
        if self.named.is_empty() {
            return;
        }
        let named = Arc::make_mut(&mut self.named);
        named.values_mut().for_each(|known| known.has_left |= term.left.contains(&known.member.node));
        for member in term.origins.iter().chain(&term.membership.members) {
            let Some(known) = named.get_mut(&member.node) else { continue };
            let former_key = if known.member == *member { known.former_key } else { Some(known.member.key) };
            *known = Named { member: member.clone(), former_key, has_left: false };
        }
    }
}

/// The nodes that may submit to a ledger, and those that could earlier.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Submitters {
    present: BTreeMap<NodeId, Member>,
    /// Each node's keys, the newest first.
    ever: BTreeMap<NodeId, Vec<Member>>,
    admissions: u64,
}

impl Submitters {
    pub(super) fn new(first: &[Member], terms: &Terms, admissions: &Admissions) -> Self {
        let mut present = terms.origins(first);
        let mut ever = BTreeMap::<_, Vec<Member>>::new();
        let mut note = |member: Member| {
            let keys = ever.entry(member.node).or_default();
            if !keys.contains(&member) {
                keys.push(member);
            }
        };
        for Named { member, former_key, has_left } in admissions.named.values() {
            _ = if *has_left { present.remove(&member.node) } else { present.insert(member.node, member.clone()) };
            [member.key].into_iter().chain(*former_key).for_each(|key| note(Member { key, ..member.clone() }));
        }
        terms.later_members().rev().chain(first).cloned().for_each(note);
        Submitters { present, ever, admissions: admissions.number }
    }

    /// Returns the nodes that may submit now, with their keys.
    pub fn present(&self) -> &BTreeMap<NodeId, Member> {
        &self.present
    }

    /// Whether a node of this organisation may submit now.
    pub fn include(&self, org: &OrgId) -> bool {
        self.present.values().any(|member| member.org == *org)
    }

    /// The keys that the ledger knows of a node, the newest first.
    pub fn keys_of(&self, node: NodeId) -> impl Iterator<Item = &Member> {
        self.ever.get(&node).into_iter().flatten()
    }

    /// Every key that the ledger knows.
    pub fn keys(&self) -> impl Iterator<Item = &Member> {
        self.ever.values().flatten()
    }

    /// The organisation of a node that may submit, or could earlier.
    pub fn org_of(&self, node: NodeId) -> Option<&OrgId> {
        self.keys_of(node).next().map(|member| &member.org)
    }

    /// Whether a node could submit earlier, and no longer can.
    pub fn has_left(&self, node: NodeId) -> bool {
        self.ever.contains_key(&node) && !self.present.contains_key(&node)
    }

    /// The number of the ledger's next [`Admission`].
    pub fn next_admission(&self) -> u64 {
        self.admissions + 1
    }
}
