//! This module lets a node of the core list and prove the leaves that concern a hidden member.

use super::{Audience, Completeness, Listing, ListingWanted, digest_of};
use crate::evidence::{LedgerSource, SourceError};
use crate::global::{GlobalLedger, StoreError};
use crate::witness::Extension;
use bytes::Bytes;
use parking_lot::MutexGuard;
use waybill_types::entry::SystemChange;
use waybill_types::{Certificate, Codec, LedgerEntry, LedgerId, NetworkChange, OrgId, Outcome};

/// An answer with leaves ends after about this many bytes.
const ANSWER_BYTES: usize = 1 << 20;

impl GlobalLedger {
    /// Lists what concerns a member up to our newest checkpoint. `None` if this node has no whole copy of the system
    /// ledger.
    pub fn listing_for(&self, member: &OrgId, wanted: &ListingWanted) -> Result<Option<Listing>, SourceError> {
        let Some((audience, certificate)) = self.audience()? else { return Ok(None) };
        let tree_size = certificate.checkpoint.tree_size;
        let leaves = audience.leaves_for(member, tree_size);
        let their_last_leaf = wanted.last.as_ref().and_then(|last| last.checkpoint.tree_size.checked_sub(1));
        let their_last_leaf = their_last_leaf.filter(|index| *index < tree_size);
        let their_last_leaf = their_last_leaf.and_then(|index| Some((index, audience.hash_of(index)?)));
        drop(audience);

        let extension = match their_last_leaf {
            Some((index, leaf)) => {
                self.view(LedgerId::SYSTEM).inclusion(index, tree_size)?.map(|path| Extension { leaf, path })
            }
            None => None,
        };
        let digest = digest_of(&leaves);
        Ok(Some(Listing { certificate, extension, digest, leaves: (digest != wanted.known).then_some(leaves) }))
    }

    /// Whether our list for a member differs from the one that it has, and we are not behind it. This is cheaper than
    /// building the listing.
    pub fn has_news_for(&self, member: &OrgId, wanted: &ListingWanted) -> Result<bool, StoreError> {
        let Some((audience, certificate)) = self.audience()? else { return Ok(false) };
        let ours = &certificate.checkpoint;
        let is_behind =
            |last: &Certificate| (ours.epoch, ours.height) < (last.checkpoint.epoch, last.checkpoint.height);
        Ok(!wanted.last.as_ref().is_some_and(is_behind)
            && digest_of(&audience.leaves_for(member, ours.tree_size)) != wanted.known)
    }

    /// Returns the statement that this node can sign about a member's list in the tree of this size, or `None` while
    /// our copy is shorter.
    pub fn completeness_for(&self, member: &OrgId, tree_size: u64) -> Result<Option<Completeness>, StoreError> {
        let is_reached = |(_, newest): &(_, Certificate)| (1..=newest.checkpoint.tree_size).contains(&tree_size);
        let Some((audience, _)) = self.audience()?.filter(is_reached) else { return Ok(None) };
        let list = digest_of(&audience.leaves_for(member, tree_size));
        drop(audience);
        let tree_root = self.view(LedgerId::SYSTEM).root_at(tree_size)?;
        Ok(tree_root.map(|tree_root| Completeness {
            network: self.network,
            member: member.clone(),
            tree_size,
            tree_root,
            list,
        }))
    }

    /// Proves the first of these leaves, stopping at one that does not concern the member or when the answer is full.
    /// Each proof is encoded separately, so that an outdated release can still decode the leaf that tells it that it is
    /// outdated.
    pub fn prove_for(&self, member: &OrgId, indices: &[u64]) -> Result<Vec<Bytes>, SourceError> {
        let shown = self.indices_for(member)?;
        let mut proofs = Vec::new();
        let mut bytes = 0;
        for index in indices.iter().take_while(|index| shown.binary_search(index).is_ok()) {
            let Some(proved) = self.prove(LedgerId::SYSTEM, *index)? else { break };
            proofs.push(proved.to_bytes());
            bytes += proofs.last().map_or(0, Bytes::len);
            if bytes >= ANSWER_BYTES {
                break;
            }
        }
        Ok(proofs)
    }

    /// The changes of the network that an organisation may know, in order. It need not have joined.
    pub fn network_changes_for(&self, org: &OrgId) -> Result<Vec<NetworkChange>, SourceError> {
        if !self.system().is_hidden(org) {
            return Ok(self.network_changes()?);
        }
        if let Some(viewer) = self.system().roster().viewer() {
            let all = self.network_changes()?;
            return Ok(if viewer == org {
                all
            } else {
                crate::roster::changes_shown_to(org, &self.genesis.roster(), &all)
            });
        }
        let view = self.view(LedgerId::SYSTEM);
        let mut changes = Vec::new();
        for index in self.indices_for(org)? {
            let leaf = view.signed_leaf(index)?.ok_or("a leaf of the system ledger is missing")?.leaf;
            if let (LedgerEntry::System(SystemChange::ChangeNetwork(change)), Outcome::Recorded) =
                (leaf.entry, leaf.outcome)
            {
                changes.push(change);
            }
        }
        Ok(changes)
    }

    fn indices_for(&self, member: &OrgId) -> Result<Vec<u64>, StoreError> {
        let Some((audience, newest)) = self.audience()? else { return Ok(Vec::new()) };
        Ok(audience.leaves_for(member, newest.checkpoint.tree_size).into_iter().map(|(index, _)| index).collect())
    }

    /// Returns the index, updated to our newest checkpoint. It is built at the first request, so only a network that
    /// hides its members pays for it.
    fn audience(&self) -> Result<Option<(MutexGuard<'_, Audience>, Certificate)>, StoreError> {
        if self.extract_in_use().is_some() {
            return Ok(None);
        }
        let mut audience = self.audience.lock();
        let height = self.whole_height(LedgerId::SYSTEM);
        while audience.height < height {
            let leaves = self.system_block(audience.height + 1)?;
            audience.add_block(&leaves);
        }
        Ok(self.certificate(LedgerId::SYSTEM, height)?.map(|certificate| (audience, certificate)))
    }
}
