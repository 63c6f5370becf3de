//! Describes the replicas of one epoch, and how many of them make a quorum.
//!
//! The votes that change a ledger's replicas or origins are also defined here.

use crate::codec_struct;
use crate::ids::{Epoch, NodeId, OrgId};
use crate::keys::PublicKey;
use alloc::{collections::BTreeSet, vec::Vec};

/// A node that signs: a replica of a cluster, or an origin of entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node's id, which is unique in the network.
    pub node: NodeId,
    /// The node's organisation. Faults are counted per organisation, not per node.
    pub org: OrgId,
    /// The key that verifies its signatures.
    pub key: PublicKey,
}
codec_struct!(Member { node, org, key });

/// The replicas of a cluster in one epoch. A replica's PBFT index is its position in this list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The number of the epoch in which these replicas serve.
    pub epoch: Epoch,
    /// The replicas, in the order of their indices.
    pub members: Vec<Member>,
}
codec_struct!(Membership { epoch, members });

/// The changes that take effect with a new epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reconfiguration {
    /// The new replicas.
    pub membership: Membership,
    /// Nodes that may submit entries from then on, in addition to the replicas and the existing origins. Listing
    /// an existing origin replaces its key. From rules 0.3 on, an [`Admission`] does that.
    pub origins: Vec<Member>,
    /// Nodes that may no longer submit. Newer rules are also encoded here: see
    /// [`Rules::as_node`](crate::Rules::as_node).
    pub left: Vec<NodeId>,
}
codec_struct!(Reconfiguration { membership, origins, left });

/// A change of the nodes that may submit entries besides the replicas. Unlike a [`Reconfiguration`] it begins no epoch,
/// so no receipt has to show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    /// The admission's number. It starts at 1, and is one higher than the number of the ledger's previous admission.
    pub number: u64,
    /// Nodes that may submit from now on, in ascending order. Listing an existing origin replaces its key.
    pub origins: Vec<Member>,
    /// Nodes that may no longer submit.
    pub left: Vec<NodeId>,
}
codec_struct!(Admission { number, origins, left });

impl From<Membership> for Reconfiguration {
    fn from(membership: Membership) -> Self {
        Reconfiguration { membership, origins: Vec::new(), left: Vec::new() }
    }
}

impl Membership {
    /// How many replicas there are (n).
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// How many organisations may be faulty (f): the largest with 3f + 1 <= n.
    pub fn faults(&self) -> usize {
        faults(self.size())
    }

    /// How many replicas make a quorum.
    pub fn quorum(&self) -> usize {
        quorum(self.size())
    }

    /// Whether the replicas that agree could sign a certificate. They must be a quorum of the replicas, and belong to a
    /// quorum of the organisations.
    pub fn has_quorum(&self, agrees: impl Fn(&Member) -> bool) -> bool {
        let agreeing: Vec<_> = self.members.iter().filter(|member| agrees(member)).collect();
        let organisations: BTreeSet<_> = agreeing.iter().map(|member| &member.org).collect();
        agreeing.len() >= self.quorum() && organisations.len() >= quorum(self.organisations())
    }

    /// Whether all replicas are nodes of this organisation.
    pub fn is_only_of(&self, org: &OrgId) -> bool {
        self.members.iter().all(|member| member.org == *org)
    }

    /// Whether every organisation with a replica in `other` has one here too. A takeover of this membership may then
    /// undo the epoch of `other`, since its roots undo nothing that another organisation has sequenced.
    pub fn has_organisations_of(&self, other: &Membership) -> bool {
        other.members.iter().all(|theirs| self.members.iter().any(|ours| ours.org == theirs.org))
    }

    /// The index of `node`, if it is a replica.
    pub fn index_of(&self, node: NodeId) -> Option<usize> {
        self.members.iter().position(|member| member.node == node)
    }

    /// The number of distinct organisations among the replicas. Verifiers count these, not replicas.
    pub fn organisations(&self) -> usize {
        self.members.iter().map(|member| &member.org).collect::<BTreeSet<_>>().len()
    }

    /// Whether one organisation runs all replicas, and so sequences the ledger alone.
    pub fn is_of_one_organisation(&self) -> bool {
        self.members.windows(2).all(|pair| pair[0].org == pair[1].org)
    }
}

/// How many of `n` replicas may be faulty.
pub const fn faults(n: usize) -> usize {
    n.saturating_sub(1) / 3
}

/// `ceil((n + f + 1) / 2)`: any two quorums share a correct replica, for every n (2f + 1 is too few at n = 5 and 6).
pub const fn quorum(n: usize) -> usize {
    (n + faults(n) + 2) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorums_of_one_to_ten() {
        let table = [
            (1, 0, 1),
            (2, 0, 2),
            (3, 0, 2),
            (4, 1, 3),
            (5, 1, 4),
            (6, 1, 4),
            (7, 2, 5),
            (8, 2, 6),
            (9, 2, 6),
            (10, 3, 7),
        ];
        for (n, f, q) in table {
            assert_eq!((faults(n), quorum(n)), (f, q), "n = {n}");
            assert!(2 * q > n + f, "two quorums share a correct replica, n = {n}");
            assert!(q <= n - f, "the correct replicas alone make a quorum, n = {n}");
        }
    }
}
