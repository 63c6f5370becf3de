//! Tells a former party what has been erased or deleted of the batches that it may still have, and nothing else.
//!
//! It no longer follows the ledger, and Raft brings it no blocks if it is a member or the topic is for its parties only. So it asks for
//! single leaves, with their proofs.

use super::cut::ordered_by;
use super::keys::Key;
use super::stage::Stage;
use super::{CutError, GlobalLedger};
use crate::evidence::SourceError;
use crate::partition::{Proved, SnapshotError};
use crate::state_machine::Erasure;
use std::collections::HashSet;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Digest, LedgerEntry, LedgerId, Offset, Outcome, codec_struct};

/// A former party's question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletionsWanted {
    /// The ledger.
    pub ledger: LedgerId,
    /// The first leaf that it lacks.
    pub first_leaf: u64,
    /// The offset after the last that it knows of.
    pub end: Offset,
    /// The [`Heard::digest`] of the last answer, which need not be repeated.
    pub known: Digest,
}
codec_struct!(DeletionsWanted { ledger, first_leaf, end, known });

/// The answer. It has no leaves if there is nothing new.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deletions {
    /// The votes that ended each epoch, which show who could certify the leaves.
    epoch_ends: Vec<Proved>,
    /// Erasures, and the newest log start.
    leaves: Vec<Proved>,
}
codec_struct!(Deletions { epoch_ends, leaves });

/// What answers have proved. Each only adds to it, so one that leaves something out cannot hide it from later ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heard {
    /// The log start, or 0.
    pub log_start: Offset,
    /// The erasures.
    pub erasures: Vec<Erasure>,
    /// Names the leaves of the last answer.
    pub digest: Digest,
}

impl Default for Heard {
    fn default() -> Self {
        Heard { log_start: 0, erasures: Vec::new(), digest: digest_of(&Vec::new()) }
    }
}

impl GlobalLedger {
    /// The question for a ledger that we have followed. `None` if we have none of its batches that are not deleted.
    pub fn deletions_wanted(&self, ledger: LedgerId, heard: &Heard) -> Option<DeletionsWanted> {
        let tip = self.head(ledger).filter(|tip| tip.next_offset > heard.log_start.max(self.deleted_before(ledger)))?;
        Some(DeletionsWanted { ledger, first_leaf: tip.tree.size(), end: tip.next_offset, known: heard.digest })
    }

    /// Answers from our copy of the ledger. The caller has checked that the asker may know of these offsets.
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

    /// Verifies an answer, and returns what has been heard with it. From then on [`erasures`](Self::erasures) has those too.
    pub fn hear(&self, ledger: LedgerId, deletions: &Deletions, before: &Heard) -> Result<Heard, CutError> {
        let Deletions { epoch_ends, leaves } = deletions;
        let mut heard = before.clone();
        if leaves.is_empty() {
            return Ok(heard);
        }
        let (row, known) = self.known(ledger).ok_or(SnapshotError::OtherLedger)?;
        let cluster = ordered_by(&row, &known);
        let terms = Proved::follow_epochs(epoch_ends, ledger, &cluster)?;
        // Replicas of an earlier epoch could otherwise certify anything.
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
