//! This module tells a former party which of the batches that it may still hold have been erased or deleted.
//!
//! A former party no longer follows the ledger, and Raft delivers it no blocks if it is a member or the topic is
//! parties-only. It therefore asks for single leaves with their proofs, and learns nothing else.

use super::cut::ordered_by;
use super::keys::Key;
use super::stage::Stage;
use super::{CutError, GlobalLedger};
use crate::evidence::SourceError;
use crate::partition::{ProvedLeaf, SnapshotError};
use crate::state_machine::Erasure;
use std::collections::HashSet;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Digest, LedgerEntry, LedgerId, Offset, Outcome, codec_struct};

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
        // The answer must include every epoch that we already know. Otherwise the replicas of an earlier epoch could
        // certify anything.
        let are_certified = terms.later().starts_with(known.later())
            && self.scrutiny.are_certified(ledger, &terms, epoch_ends)
            && leaves.iter().all(|proved| proved.holds(ledger, &cluster, &terms));
        if !are_certified {
            return Err(SnapshotError::Unproved("a deletion").into());
        }
        let system = self.system();
        for proved in leaves {
            let leaf = &proved.signed.leaf;
            heard.log_start = heard.log_start.max(proved.log_start().unwrap_or(0));
            if let (LedgerEntry::Erase(erase), Outcome::Recorded) = (&leaf.entry, leaf.outcome)
                && let Some(org) = leaf.origin.and_then(|(header, _)| system.org_of(header.origin))
            {
                let sender = erase.records_only.then(|| org.clone());
                let erasure = Erasure { sender, first: erase.first, last: erase.last, height: leaf.height };
                if !heard.erasures.contains(&erasure) {
                    heard.erasures.push(erasure);
                }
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

fn digest_of(leaves: &Vec<u64>) -> Digest {
    Hasher::digest(b"waybill-deletions-v1", &leaves.to_bytes())
}
