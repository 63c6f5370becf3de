//! Proves that a leaf of the system ledger was certified in a history that a takeover has left out.
//!
//! The proof stands alone. It leads from the network's first replicas through the end of each epoch to the leaf's
//! certificate, so it holds even if the lost history had epochs of its own.

use super::Cluster;
use crate::epochs::{Term, Terms, taken_over};
use crate::roster::Roster;
use waybill_types::merkle::verify_inclusion;
use waybill_types::{Certificate, Digest, Leaf, LedgerId, codec_struct};

/// A leaf of the system ledger, and the path from it to the root that a certificate names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertifiedLeaf {
    /// The leaf's position in the ledger's Merkle tree.
    pub index: u64,
    /// The leaf itself.
    pub leaf: Leaf,
    /// The inclusion proof of the leaf.
    pub path: Vec<Digest>,
    /// The certificate of the root at which the path ends.
    pub certificate: Certificate,
}
codec_struct!(CertifiedLeaf { index, leaf, path, certificate });

/// A leaf that a takeover has left out, with what is needed to verify that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftOutLeaf {
    /// The votes and takeovers that ended the epochs before the leaf's, in order.
    pub epoch_ends: Vec<CertifiedLeaf>,
    /// The leaf that was left out.
    pub certified: CertifiedLeaf,
}
codec_struct!(LeftOutLeaf { epoch_ends, certified });

impl LeftOutLeaf {
    /// Verifies the proof against the ledger's own epochs. Returns the last epoch that both histories have, whose
    /// replicas the takeover has replaced.
    pub(crate) fn verify<'a>(&self, cluster: &Cluster, ours: &'a Terms, roster: &Roster) -> Option<&'a Term> {
        let mut theirs = Terms::new(cluster.membership.clone());
        for end in &self.epoch_ends {
            let height = end.certificate.checkpoint.height;
            if !theirs.follow(&end.leaf, height, cluster.id) || !end.holds(cluster, &theirs) {
                return None;
            }
        }

        let shared = ours.later().iter().zip(theirs.later()).take_while(|(ours, theirs)| ours == theirs).count();
        let lost = ours.iter().nth(shared)?;
        let next = ours.later().get(shared).filter(|next| next.may_be_takeover_of(lost))?;
        // A takeover names its own signers, so those of the lost history must be checked against the real roots.
        let mut takeovers = self.epoch_ends[shared..].iter().filter_map(|end| taken_over(&end.leaf));
        let is_left_out = takeovers.all(|takeover| takeover.roots().all(|(org, root)| roster.has_root(org, root)))
            && self.certified.leaf.height > next.base.min(theirs.later().get(shared).map_or(next.base, |it| it.base))
            && self.certified.holds(cluster, &theirs);
        is_left_out.then_some(lost)
    }
}

impl CertifiedLeaf {
    fn holds(&self, cluster: &Cluster, terms: &Terms) -> bool {
        let checkpoint = &self.certificate.checkpoint;
        (checkpoint.network, checkpoint.ledger, checkpoint.cluster) == (cluster.network, LedgerId::SYSTEM, cluster.id)
            && verify_inclusion(&self.leaf.hash(), self.index, checkpoint.tree_size, &self.path, &checkpoint.tree_root)
            && self.certificate.verify_by(&terms.at(checkpoint.height).membership, crate::signatures::verify).is_ok()
    }
}
