//! This module tells a former party which of the batches that it may still hold have been erased or deleted.
//!
//! A former party no longer follows the ledger, and Raft delivers it no blocks if it is a member or the topic is
//! parties-only. It therefore asks for single leaves with their proofs, and learns nothing else.
//!
//! It may never learn that a takeover has left its last blocks out. It then stays on that branch, and must still carry
//! out the successor's erasures.

use super::cut::ordered_by;
use super::keys::Key;
use super::stage::Stage;
use super::{CutError, GlobalLedger};
use crate::epochs::{Terms, taken_over};
use crate::evidence::SourceError;
use crate::partition::{ProvedLeaf, SnapshotError};
use crate::state_machine::Erasure;
use std::collections::HashSet;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Digest, Height, LedgerEntry, LedgerId, Offset, Outcome, Takeover, codec_struct};

/// A former party's request for the deletions that it has missed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletionsWanted {
    /// The ledger that the former party used to follow.
    pub ledger: LedgerId,
    /// The index of the first leaf that the former party lacks.
    pub first_leaf: u64,
    /// The offset after the last one that the former party knows of.
    pub end: Offset,
    /// The [`ProvedDeletions::digest`] of the last answer, so that the same answer is not sent again.
    pub known: Digest,
}
codec_struct!(DeletionsWanted { ledger, first_leaf, end, known });

/// The proved deletions that answer a former party's request. There are no leaves if nothing is new.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deletions {
    /// The votes that ended each epoch, which show who could certify the leaves.
    epoch_ends: Vec<ProvedLeaf>,
    /// Erasures, and the newest log start.
    leaves: Vec<ProvedLeaf>,
}
codec_struct!(Deletions { epoch_ends, leaves });

/// The deletions that answers have proved so far. Answers only ever add to this, so a node that omits a deletion cannot
/// stop a later answer from supplying it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvedDeletions {
    /// The log start, or 0.
    pub log_start: Offset,
    /// Every erasure that an answer has proved.
    pub erasures: Vec<Erasure>,
    /// A hash of the indices of the leaves in the last answer.
    pub digest: Digest,
}

impl Default for ProvedDeletions {
    fn default() -> Self {
        ProvedDeletions { log_start: 0, erasures: Vec::new(), digest: digest_of(&Vec::new()) }
    }
}

impl GlobalLedger {
    /// Builds the request for a ledger that we used to follow. Returns `None` if all the batches that we know of are
    /// already deleted.
    pub fn deletions_wanted(&self, ledger: LedgerId, heard: &ProvedDeletions) -> Option<DeletionsWanted> {
        let tip = self.head(ledger).filter(|tip| tip.next_offset > heard.log_start.max(self.deleted_before(ledger)))?;
        Some(DeletionsWanted { ledger, first_leaf: tip.tree.size(), end: tip.next_offset, known: heard.digest })
    }

    /// Answers a request from our copy of the ledger. The caller must have checked that the asker may know of these
    /// offsets.
    pub fn prove_deletions(&self, wanted: &DeletionsWanted) -> Result<Deletions, SourceError> {
        let &DeletionsWanted { ledger, first_leaf, end, known } = wanted;
        // The asker's leaves from the first takeover on may be those of a branch.
        let first_leaf = self.first_takeover(ledger).map_or(first_leaf, |takeover| takeover.min(first_leaf));
        let log_start = self.row(ledger).and_then(|row| row.log_start);
        // Erasures before the log start count too, since the asker may keep deleted batches for its receipt archive.
        let erasing = self.erasing_leaves(ledger, 0..=end.saturating_sub(1))?.into_keys();
        let indices: Vec<u64> = erasing.chain(log_start.map(|(_, leaf)| leaf)).filter(|at| *at >= first_leaf).collect();
        if indices.is_empty() || digest_of(&indices) == known {
            return Ok(Deletions::default());
        }
        let prove = |indices: Vec<u64>| {
            indices.into_iter().filter_map(|index| self.prove(ledger, index).transpose()).collect::<Result<_, _>>()
        };
        let epoch_ends = prove(self.epochs_of(ledger).iter().map(|epoch| epoch.leaf_index).collect())?;
        Ok(Deletions { epoch_ends, leaves: prove(indices)? })
    }

    /// The index of the first leaf that may be a takeover of the ledger.
    fn first_takeover(&self, ledger: LedgerId) -> Option<u64> {
        let terms = self.terms_of(ledger)?;
        let (_, taken) = terms.iter().zip(terms.later()).find(|(lost, next)| next.may_be_takeover_of(lost))?;
        Some(self.epoch_of(ledger, taken.membership.epoch)?.leaf_index)
    }

    /// Verifies an answer, and returns `before` with the answer's deletions added. The erasures are also stored, so
    /// that [`erasures`](Self::erasures) includes them from then on.
    pub fn hear(
        &self,
        ledger: LedgerId,
        deletions: &Deletions,
        before: &ProvedDeletions,
    ) -> Result<ProvedDeletions, CutError> {
        let Deletions { epoch_ends, leaves } = deletions;
        let mut heard = before.clone();
        if leaves.is_empty() {
            return Ok(heard);
        }
        let (row, known) = self.known(ledger).ok_or(SnapshotError::OtherLedger)?;
        let cluster = ordered_by(&row, &known);
        let terms = ProvedLeaf::follow_epochs(epoch_ends, ledger, &cluster)?;
        // The answer must include every epoch that we already know, unless a takeover has left it out. Otherwise the
        // replicas of an earlier epoch could certify anything.
        let tip = self.head(ledger).map_or(0, |tip| tip.height);
        let left_by = takeover_leaving(&known, tip, &terms, epoch_ends);
        let are_certified = (left_by.is_some() || terms.later().starts_with(known.later()))
            && self.scrutiny.are_certified(ledger, &terms, epoch_ends)
            && leaves.iter().all(|proved| proved.holds(ledger, &cluster, &terms));
        if !are_certified {
            return Err(SnapshotError::Unproved("a deletion").into());
        }
        let system = self.system();
        let mut proved_erasures = Vec::new();
        for proved in leaves {
            let leaf = &proved.signed.leaf;
            heard.log_start = heard.log_start.max(proved.log_start().unwrap_or(0));
            if let (LedgerEntry::Erase(erase), Outcome::Recorded) = (&leaf.entry, leaf.outcome)
                && let Some(org) = leaf.origin.and_then(|(header, _)| system.org_of(header.origin))
            {
                let sender = erase.records_only.then(|| org.clone());
                proved_erasures.push(Erasure { sender, first: erase.first, last: erase.last, height: leaf.height });
            }
        }
        if let Some(takeover) = left_by {
            let ours = self.erasures_with_leaves(ledger, 0..=Offset::MAX)?;
            let is_new = |erasure: &Erasure| !ours.iter().any(|(known, _)| covers(known, erasure));
            let on_branch = proved_erasures.into_iter().filter_map(|erasure| on_branch(erasure, takeover, tip));
            proved_erasures = on_branch.filter(is_new).collect();
        }
        for erasure in proved_erasures {
            if !heard.erasures.contains(&erasure) {
                heard.erasures.push(erasure);
            }
        }
        let mut stage = Stage::new(&self.archive);
        let mut kept: Vec<Erasure> = stage.get(&Key::Heard(ledger))?.unwrap_or_default();
        let known: HashSet<_> = kept.iter().cloned().collect();
        kept.extend(heard.erasures.iter().filter(|erasure| !known.contains(erasure)).cloned());
        if kept.len() > known.len() {
            stage.put(&Key::Heard(ledger), &kept);
            stage.commit();
        }
        heard.digest = digest_of(&leaves.iter().map(|proved| proved.index).collect());
        Ok(heard)
    }
}

/// The takeover in an answer that has left out blocks of our copy, which has the epochs `known` and ends at `tip`.
fn takeover_leaving<'a>(known: &Terms, tip: Height, terms: &Terms, ends: &'a [ProvedLeaf]) -> Option<&'a Takeover> {
    let shared = known.later().iter().zip(terms.later()).take_while(|(ours, theirs)| ours == theirs).count();
    let takeover = taken_over(&ends.get(shared)?.signed.leaf)?;
    let lost = &terms.iter().nth(shared)?.membership;
    (takeover.last.height < tip && lost.has_organisations_of(&known.current().membership)).then_some(takeover)
}

/// Translates a successor's erasure for a copy that is on a branch, which ends at `tip`. Returns `None` if it names
/// only offsets that the successor has used for other records.
fn on_branch(erasure: Erasure, takeover: &Takeover, tip: Height) -> Option<Erasure> {
    let reused_from = takeover.last.next_offset + Offset::from(takeover.skipped);
    // No rewrite in the branch has carried this erasure out, whatever its height.
    let height = erasure.height.max(tip + 1);
    (erasure.first < reused_from).then(|| Erasure { last: erasure.last.min(reused_from - 1), height, ..erasure })
}

fn covers(known: &Erasure, new: &Erasure) -> bool {
    (known.sender.is_none() || known.sender == new.sender) && known.first <= new.first && known.last >= new.last
}

fn digest_of(leaves: &Vec<u64>) -> Digest {
    Hasher::digest(b"waybill-deletions-v1", &leaves.to_bytes())
}
