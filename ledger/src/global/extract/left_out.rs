//! This module lets a hidden member show an organisation those of its leaves that a takeover has left out, and lets
//! that organisation verify them.

use super::CheckedListing;
use crate::epochs::{Term, taken_over};
use crate::evidence::{LedgerSource, SourceError};
use crate::global::{GlobalLedger, StoreError};
use crate::partition::ProvedLeaf;
use crate::state_machine::{CertifiedLeaf, Cluster, LeftOutLeaf};
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::{Epoch, Leaf, LedgerId, OrgId, Outcome};

impl GlobalLedger {
    /// Returns the proofs of the leaves that takeovers have left out of our extract, as far as `is_wanted` selects
    /// them. `pending` is a list whose takeover we have not followed yet.
    pub fn left_out_leaves(
        &self,
        pending: Option<&CheckedListing>,
        is_wanted: impl Fn(&Leaf) -> bool,
    ) -> Result<Vec<LeftOutLeaf>, StoreError> {
        let mut branches = self.left_out_branches()?;
        let leaving = pending.into_iter().flat_map(|checked| checked.before.leaves_not_in(&checked.leaves));
        branches.push(leaving.map(|proved| ProvedLeaf::clone(proved)).collect());

        let extract = self.extract();
        let mut proofs = Vec::new();
        for branch in &branches {
            // The branch's own epochs replace those of the same numbers that the extract has now.
            let begins = |proved: &ProvedLeaf| Some(Term::begun_by(&proved.signed.leaf)?.membership.epoch);
            let known = extract.leaves.values().map(Arc::as_ref).chain(branch);
            let ends: BTreeMap<Epoch, &ProvedLeaf> = known.filter_map(|it| Some((begins(it)?, it))).collect();
            for proved in branch.iter().filter(|proved| is_wanted(&proved.signed.leaf)) {
                let earlier = ends.range(..=proved.certificate.checkpoint.epoch);
                let epoch_ends = earlier.map(|(_, end)| CertifiedLeaf::from(*end)).collect();
                proofs.push(LeftOutLeaf { epoch_ends, certified: proved.into() });
            }
        }
        Ok(proofs)
    }

    /// Whether the system ledger has ever been taken over, as far as this node knows it.
    pub fn was_system_taken_over(&self) -> bool {
        let Some(terms) = self.terms_of(LedgerId::SYSTEM) else { return false };
        terms.iter().zip(terms.later()).any(|(lost, next)| next.may_be_takeover_of(lost))
    }

    /// Whether our extract has a takeover from this time on, in milliseconds since 1970.
    pub fn was_system_taken_over_since(&self, time_ms: u64) -> bool {
        self.extract().leaves().any(|leaf| leaf.time_ms >= time_ms && taken_over(leaf).is_some())
    }

    /// Whether a leaf is an entry that `author` had on the system ledger, and that a takeover has left out.
    pub fn has_lost_leaf(&self, author: &OrgId, proof: &LeftOutLeaf) -> Result<bool, SourceError> {
        let Some(terms) = self.terms_of(LedgerId::SYSTEM) else { return Ok(false) };
        let cluster = Cluster {
            network: self.network,
            id: self.genesis.system_cluster(),
            membership: Arc::new(self.genesis.system_membership()),
        };
        let system = self.system_on_ledger();
        let CertifiedLeaf { index, leaf, .. } = &proof.certified;
        let is_proved = leaf.outcome == Outcome::Recorded
            && leaf.origin.is_some_and(|(header, _)| system.org_of(header.origin) == Some(author))
            // If only partners had sequenced the leaf, they could have put any old envelope of the author's into it.
            && proof
                .verify(&cluster, &terms, system.roster())
                .is_some_and(|lost| lost.membership.members.iter().any(|member| member.org == *author));
        Ok(is_proved && self.view(LedgerId::SYSTEM).signed_leaf(*index)?.is_none_or(|ours| ours.leaf != *leaf))
    }
}
