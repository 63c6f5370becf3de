//! This module lets a member verify the list of leaves that a node of the core has sent.

use super::keeping::{Extract, Leaves, Replayed};
use super::{Completeness, Listing, ListingWanted, digest_of};
use crate::epochs::{Term, Terms, taken_over};
use crate::global::{GlobalLedger, StoreError};
use crate::partition::ProvedLeaf;
use crate::state_machine::{Cluster, SystemState};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::membership::faults;
use waybill_types::{
    Certificate, Codec, Digest, Height, Leaf, LedgerEntry, LedgerId, Membership, NodeId, OrgId, Outcome, Rules,
    Signature, Takeover,
};

/// Why a list is rejected.
#[derive(Debug, thiserror::Error)]
pub enum ExtractError {
    /// Another answer changed the extract after this one was requested.
    #[error("the extract has changed since the question")]
    Overtaken,
    /// The node that sent the list is behind us.
    #[error("it is not newer than what this node has")]
    Outdated,
    /// The named part of the answer does not verify, which is the fault of the node that sent it.
    #[error("{0} is not proved")]
    Unproved(&'static str),
    /// The replicas have certified two histories.
    #[error("block {0} of the system ledger does not continue the last checkpoint that this node has, at block {1}")]
    Fork(Height, Height),
    /// This program is too old.
    #[error("{}", .0.needed_by("the network"))]
    NewerRules(Rules),
    /// Our archive has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A list whose leaves and checkpoint are proved. It counts once the core has signed that it is complete.
#[derive(Debug)]
pub struct CheckedListing {
    /// The extract that this list updates.
    pub(super) before: Arc<Extract>,
    pub(super) member: OrgId,
    pub(super) certificate: Certificate,
    pub(super) digest: Digest,
    pub(super) leaves: Arc<Leaves>,
    /// The result of replaying the leaves, or `None` if they are the same as before.
    pub(super) replayed: Option<Replayed>,
    /// The takeover that has left our last checkpoint out.
    pub(super) takeover: Option<Takeover>,
    pub(super) signatures: BTreeMap<NodeId, Signature>,
    statement: Completeness,
    state: Arc<SystemState>,
    signers_needed: usize,
}

impl CheckedListing {
    /// The size of the tree that the core is to sign for.
    pub fn tree_size(&self) -> u64 {
        self.certificate.checkpoint.tree_size
    }

    /// The system ledger's state according to this list.
    pub fn state(&self) -> &Arc<SystemState> {
        &self.state
    }

    /// The takeover that has left our last checkpoint out, if there is one.
    pub fn takeover(&self) -> Option<&Takeover> {
        self.takeover.as_ref()
    }

    /// The leaves of our extract that the takeover has left out.
    pub fn left_out(&self) -> impl Iterator<Item = &Leaf> {
        self.before.leaves_not_in(&self.leaves).map(|proved| &proved.signed.leaf)
    }

    /// The recorded entries that the member itself submitted and that the takeover has left out.
    pub fn own_left_out(&self) -> impl Iterator<Item = &LedgerEntry> {
        let author = |leaf: &Leaf| self.before.state.as_ref()?.org_of(leaf.origin?.0.origin);
        let own = self.left_out().filter(move |leaf| author(leaf) == Some(&self.member));
        own.filter(|leaf| leaf.outcome == Outcome::Recorded).map(|leaf| &leaf.entry)
    }

    /// Counts a node's signature, if the node belongs to the core and has signed this list.
    pub fn add_signature(&mut self, node: NodeId, signature: Signature) {
        let signer = self.state.node(node).filter(|signer| self.state.roster().is_core(&signer.org));
        if signer.is_some_and(|signer| signer.key.verifies(&self.statement.preimage(), &signature)) {
            self.signatures.insert(node, signature);
        }
    }

    /// Whether at least f + 1 organisations have signed, so that at least one signer is honest.
    pub fn is_attested(&self) -> bool {
        let signers: BTreeSet<_> = self.signatures.keys().filter_map(|node| self.state.org_of(*node)).collect();
        signers.len() >= self.signers_needed
    }
}

impl GlobalLedger {
    /// Builds the request to the core for an up-to-date list.
    pub fn listing_wanted(&self) -> ListingWanted {
        question_after(&self.extract())
    }

    /// The indices of the listed leaves that we lack.
    pub fn missing_leaves(&self, listing: &Listing) -> Vec<u64> {
        let extract = self.extract();
        let listed = listing.leaves.iter().flatten();
        listed.filter(|(index, hash)| extract.leaf(*index, *hash).is_none()).map(|(index, _)| *index).collect()
    }

    /// Verifies the answer to a question, with the proofs of its [missing leaves](Self::missing_leaves).
    pub fn check_listing(
        &self,
        member: &OrgId,
        wanted: &ListingWanted,
        listing: Listing,
        proofs: &[Bytes],
    ) -> Result<CheckedListing, ExtractError> {
        let before = self.extract();
        if *wanted != question_after(&before) {
            return Err(ExtractError::Overtaken);
        }
        let fetched: BTreeMap<u64, ProvedLeaf> = proofs
            .iter()
            .filter_map(|proof| ProvedLeaf::from_bytes(proof).ok())
            .map(|proved| (proved.index, proved))
            .collect();
        let (listed, is_whole) = listed_leaves(&before, &listing, &fetched)?;
        let cluster = Cluster {
            network: self.network,
            id: self.genesis.system_cluster(),
            membership: Arc::new(self.genesis.system_membership()),
        };
        let ends: Vec<ProvedLeaf> = epoch_ends(&listed).cloned().collect();
        let terms = match listing.is_new() {
            true => ProvedLeaf::follow_epochs(&ends, LedgerId::SYSTEM, &cluster).ok(),
            false => self.terms_of(LedgerId::SYSTEM),
        };
        let terms = terms.ok_or(ExtractError::Unproved("the end of an epoch"))?;

        let checkpoint = &listing.certificate.checkpoint;
        let replicas = &terms.at(checkpoint.height).membership;
        let is_certified = (checkpoint.network, checkpoint.ledger, checkpoint.cluster)
            == (self.network, LedgerId::SYSTEM, cluster.id)
            && listing.certificate.verify_by(replicas, crate::signatures::verify).is_ok();
        if !is_certified {
            return Err(ExtractError::Unproved("the checkpoint"));
        }
        let takeover = self.check_continuation(&before, &listing, &ends, &terms)?;
        let rules = terms.rules(self.genesis.rules);
        if !rules.are_known() && takeover.is_none() {
            return Err(ExtractError::NewerRules(rules));
        }
        let holds = |proved: &ProvedLeaf| {
            proved.index < checkpoint.tree_size && proved.holds(LedgerId::SYSTEM, &cluster, &terms)
        };
        if !is_whole || !fetched.values().all(holds) {
            return Err(ExtractError::Unproved("a leaf"));
        }

        // Keep the leaves that we already have, even if a later list omits them. Only a takeover removes leaves.
        let leaves = match takeover {
            Some(_) => listed,
            None if fetched.is_empty() => before.leaves.clone(),
            None => Arc::new(listed.iter().chain(before.leaves.iter()).map(|(at, leaf)| (*at, leaf.clone())).collect()),
        };
        let replayed = match &before.state {
            Some(_) if Arc::ptr_eq(&leaves, &before.leaves) => None,
            _ => Some(self.replay_extract(member, &leaves, takeover.is_none().then_some(&*before))),
        };
        if let Some(Replayed { keyring, .. }) = &replayed {
            // Check the authors' signatures too. Receipts carry them, and a leaf's hash does not cover them.
            let is_signed = |proved: &ProvedLeaf| {
                let keys = proved.signed.leaf.origin.iter().flat_map(|(header, _)| keyring.keys_of(header.origin));
                let keys: Vec<_> = keys.cloned().collect();
                keys.is_empty() || proved.is_signed_by(&Membership { epoch: 0, members: keys })
            };
            let mut takeovers = ends.iter().filter_map(|end| taken_over(&end.signed.leaf));
            if !fetched.values().all(is_signed) || !takeovers.all(|takeover| keyring.knows_parties_of(takeover)) {
                return Err(ExtractError::Unproved("a signature"));
            }
        }
        let state = replayed.as_ref().map(|replayed| replayed.state.clone()).or_else(|| before.state.clone());
        let state =
            state.filter(|state| state.hides_members()).ok_or(ExtractError::Unproved("that members are hidden"))?;
        Ok(CheckedListing {
            member: member.clone(),
            statement: listing.completeness(member),
            signers_needed: faults(replicas.organisations()) + 1,
            digest: listing.digest,
            certificate: listing.certificate,
            signatures: BTreeMap::new(),
            before,
            leaves,
            replayed,
            takeover,
            state,
        })
    }

    /// Checks that a list's checkpoint extends our last, or returns the takeover that has left ours out.
    fn check_continuation(
        &self,
        before: &Extract,
        listing: &Listing,
        ends: &[ProvedLeaf],
        terms: &Terms,
    ) -> Result<Option<Takeover>, ExtractError> {
        let Some(last) = before.certificate().map(|last| &last.checkpoint) else { return Ok(None) };
        let new = &listing.certificate.checkpoint;
        if listing.extension.as_ref().is_some_and(|proof| proof.proves(last.tree_size, last.tree_root, new)) {
            let is_newer = new.height > last.height || new.height == last.height && listing.is_new();
            return if is_newer { Ok(None) } else { Err(ExtractError::Outdated) };
        }

        let ours = self.terms_of(LedgerId::SYSTEM).map(|terms| terms.current().membership.clone());
        let is_by_same_orderers = |takeover: &&Takeover| {
            let lost = terms.of(takeover.epoch.saturating_sub(1));
            ours.iter().all(|ours| lost.is_some_and(|lost| lost.membership.has_organisations_of(ours)))
        };
        let new_ends = ends.iter().filter(|end| before.leaf(end.index, end.signed.leaf.hash()).is_none());
        match new_ends.filter_map(|end| taken_over(&end.signed.leaf)).find(is_by_same_orderers) {
            Some(takeover) => Ok(Some(takeover.clone())),
            None if new.tree_size < last.tree_size || new.epoch < last.epoch => Err(ExtractError::Outdated),
            None if new.tree_size == last.tree_size && new.tree_root != last.tree_root => {
                Err(ExtractError::Fork(new.height, last.height))
            }
            None => Err(ExtractError::Unproved("that its checkpoint extends ours")),
        }
    }
}

fn question_after(extract: &Extract) -> ListingWanted {
    ListingWanted { known: extract.digest, last: extract.certificate().cloned() }
}

/// Assembles a list's leaves from those that we have and those that were fetched. Also returns whether all of them were
/// found.
fn listed_leaves(
    before: &Extract,
    listing: &Listing,
    fetched: &BTreeMap<u64, ProvedLeaf>,
) -> Result<(Arc<Leaves>, bool), ExtractError> {
    let Some(listed) = &listing.leaves else {
        let is_ours = listing.digest == before.digest && fetched.is_empty();
        return if is_ours { Ok((before.leaves.clone(), true)) } else { Err(ExtractError::Outdated) };
    };
    if digest_of(listed) != listing.digest || !listed.is_sorted_by(|left, right| left.0 < right.0) {
        return Err(ExtractError::Unproved("the list"));
    }
    let find = |(index, hash): &(u64, Digest)| {
        let new = || fetched.get(index).filter(|proved| proved.signed.leaf.hash() == *hash).cloned().map(Arc::new);
        Some((*index, before.leaf(*index, *hash).cloned().or_else(new)?))
    };
    let leaves: Leaves = listed.iter().filter_map(find).collect();
    let is_whole = leaves.len() == listed.len();
    Ok((Arc::new(leaves), is_whole))
}

fn epoch_ends(leaves: &Leaves) -> impl Iterator<Item = &ProvedLeaf> {
    leaves.values().map(Arc::as_ref).filter(|proved| Term::begun_by(&proved.signed.leaf).is_some())
}
