//! This module removes the blocks of deleted batches from this node's copy of a ledger.
//!
//! Cutting is purely local: no other node is involved.
//!
//! ```text
//! cut     re-execute the blocks since the last cut -> the state that a certificate names -> store it with its proofs
//! sift    keep the evidence about our own organisation, and drop the rest from the indices
//! remove  the blocks, their certificates, and the partition's rows
//! ```
//!
//! The ledger's row records the progress of each step. Steps are idempotent, so after a crash the next call resumes.

use super::anchor::Change;
use super::epochs::stage_epoch;
use super::keys::Key;
use super::rows::{Gap, LedgerRow};
use super::sift::Sift;
use super::sizes::writers_key;
use super::stage::{Stage, stored};
use super::{GlobalLedger, StoreError};
use crate::epochs::Terms;
use crate::evidence::{LedgerSource, SourceError};
use crate::partition::{self, ApplyError, Boundary, Cut, Head, ProvedLeaf, SnapshotError, VerifiedCut};
use crate::scrutiny::Scrutiny;
use crate::state_machine::{Cluster, Visibility};
use crate::tuning::Size;
use waybill_types::{Certificate, Header, LedgerId, Offset, OrgId};

/// A cut advances by about this many leaves per step, which takes a second or two.
const LEAVES_PER_STEP: Size<u64> = Size { real: 32_768, in_tests: 200 };

/// How far a ledger may be cut. The log start is a further limit.
#[derive(Clone, Copy, Debug)]
pub struct CutLimits {
    /// Blocks executed after this time are kept. In milliseconds since 1970.
    pub time_ms: u64,
    /// Blocks with batches at or after this offset are kept, so that their payloads can still be found and removed.
    pub offset: Offset,
}

/// Why a cut cannot be made or adopted.
#[derive(Debug, thiserror::Error)]
pub enum CutError {
    /// This node's storage failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A proof cannot be read from storage.
    #[error(transparent)]
    Proof(#[from] SourceError),
    /// A stored block does not execute.
    #[error(transparent)]
    Block(#[from] ApplyError),
    /// The cut does not verify.
    #[error("a ledger's cut was rejected: {0}")]
    Refused(#[from] SnapshotError),
}

impl GlobalLedger {
    /// The offset before which a ledger's batches are deleted: its log start or, if the topic is deleted, its end.
    pub fn deleted_before(&self, ledger: LedgerId) -> Offset {
        match self.row(ledger) {
            Some(row) if self.system().is_deleted(ledger.topic) => row.tip.next_offset,
            Some(row) => row.log_start.map_or(0, |(offset, _)| offset).max(row.cut.next_offset),
            None => 0,
        }
    }

    /// Where this node has cut a ledger, or the ledger's start if it has not.
    pub fn cut_at(&self, ledger: LedgerId) -> Boundary {
        self.row(ledger).map(|row| row.cut).unwrap_or_default()
    }

    /// A ledger's cut.
    pub fn cut_of(&self, ledger: LedgerId) -> Result<Option<Cut>, StoreError> {
        Stage::new(&self.archive).get(&Key::Cut(ledger))
    }

    /// Performs one step of cutting a ledger, keeping the evidence about `org`. Returns false if there was nothing to
    /// do. Must not be called concurrently.
    pub fn cut(&self, ledger: LedgerId, org: &OrgId, limits: CutLimits) -> Result<bool, CutError> {
        // The system ledger has no batches, so it is never cut.
        let deleted_before = self.deleted_before(ledger);
        let may_be_cut = deleted_before > 0 && self.system().rules().ledgers_can_be_cut();
        let Some((row, terms)) = may_be_cut.then(|| self.known(ledger)).flatten() else { return Ok(false) };
        let limits = CutLimits { offset: limits.offset.min(deleted_before), ..limits };
        let mut stage = Stage::new(&self.archive);
        if row.sifted != row.cut {
            // A cut adopted from another node may be outside our limits.
            if self.cut_of(ledger)?.is_none_or(|cut| !limits.allow(cut.tip.time_ms, cut.tip.next_offset)) {
                return Ok(false);
            }
            Sift { global: self, ledger, org, from: row.sifted, to: row.cut }.run()?;
            self.update(ledger, stage, |now| now.sifted = row.cut);
        } else if let Some(VerifiedCut { cut, .. }) = self.next_cut(&row, &terms, limits)? {
            let _no_snapshots = self.cutting.lock();
            let _one_at_a_time = self.writer.lock();
            // A snapshot may have installed a later cut in the meantime.
            if let Some((now, _)) = self.known(ledger).filter(|(now, _)| now.cut == row.cut) {
                stage.put(&Key::Cut(ledger), &cut);
                self.commit_locally(LedgerRow { cut: cut.tip.boundary(), ..now }, stage, Change::default());
            }
        } else if row.removed < row.cut.height {
            self.remove_blocks(&row, &terms)?;
            self.update(ledger, stage, |now| now.removed = row.cut.height);
            metrics::counter!("waybill_ledger_cut_blocks_total").increment(row.cut.height - row.removed);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Treats a ledger as shared up to a verified cut, in place of the blocks that commands would otherwise deliver.
    pub(super) fn share_cut(
        &self,
        cut: Cut,
        row: &mut LedgerRow,
        terms: &Terms,
        stage: &mut Stage<'_>,
        change: &mut Change,
    ) -> Result<(), CutError> {
        let end = cut.tip.end();
        if end.height <= row.shared().height {
            return Ok(());
        }
        let scrutiny = self.shared_scrutiny(row.tip.ledger);
        if end.height > row.tip.height {
            self.stage_cut(cut, &scrutiny, row, terms, stage, change)?;
        } else {
            let cut = self.verify_foreign(cut, &scrutiny, row, terms)?;
            if self.header(row.tip.ledger, end.height)?.is_some_and(|ours| ours.hash() != end.head) {
                return Err(SnapshotError::Unproved("the blocks that are here").into());
            }
            stage.put(&Key::Certificate(row.tip.ledger, end.height), &cut.certificate);
        }
        row.share(end);
        Ok(())
    }

    /// Continues from another node's cut, which is beyond our last block. Existing blocks stay.
    pub(super) fn stage_cut(
        &self,
        cut: Cut,
        scrutiny: &Scrutiny,
        row: &mut LedgerRow,
        terms: &Terms,
        stage: &mut Stage<'_>,
        change: &mut Change,
    ) -> Result<(), CutError> {
        let ledger = row.tip.ledger;
        let cut = self.verify_foreign(cut, scrutiny, row, terms)?;
        let before = stage.at_or_before(&Key::Certificate(ledger, row.tip.height))?.map(|(_, certificate)| certificate);
        stage.put(&Key::Gap(ledger, cut.tip.tree.size()), &Gap { before, tree: cut.tip.tree.clone() });
        stage.put(&Key::Cut(ledger), &cut);
        stage.put(&Key::Certificate(ledger, cut.height()), &cut.certificate);
        change.epochs.extend(cut.ended().filter_map(|end| stage_epoch(stage, ledger, end.index, &end.signed.leaf)));
        tracing::info!(%ledger, first = row.tip.height + 1, last = cut.height(), "skipping blocks that another node has cut off");
        debug_assert!(cut.height() > row.tip.height, "another node's cut must not replace blocks that are here");
        row.cut = cut.tip.boundary();
        row.tip = cut.tip;
        Ok(())
    }

    /// Returns `None` if the limits allow no later cut, or a proof for it has not arrived yet.
    fn next_cut(&self, row: &LedgerRow, terms: &Terms, limits: CutLimits) -> Result<Option<VerifiedCut>, CutError> {
        let ledger = row.tip.ledger;
        let Some((header, certificate)) = self.last_to_cut(row, terms, limits)? else { return Ok(None) };
        let last = self.cut_of(ledger)?;
        let reaches = |advance: &ProvedLeaf| advance.log_start() >= Some(header.next_offset);
        let mut advance = last.as_ref().and_then(|last| last.advance.clone()).filter(reaches);
        if advance.is_none() && !self.system().is_deleted(ledger.topic) {
            let newest = row.log_start.map(|(_, leaf)| self.prove(ledger, leaf)).transpose()?.flatten();
            let Some(newest) = newest.filter(reaches) else { return Ok(None) };
            advance = Some(newest);
        }
        let mut epoch_ends = last.as_ref().map(|last| last.epoch_ends.clone()).unwrap_or_default();
        for epoch in self.epochs_of(ledger).iter().skip(epoch_ends.len()) {
            let Some(end) = self.prove(ledger, epoch.leaf_index)? else { break };
            epoch_ends.push(end);
        }
        let body = |height| {
            Ok::<_, StoreError>(self.block(ledger, height)?.ok_or_else(|| StoreError::missing(ledger, height))?.body)
        };
        let mut head = match last {
            Some(last) => self.verify(last, row, terms)?.head,
            None => Head::before(&body(1)?, ledger, ordered_by(row, terms))?,
        };
        for height in head.tip().height + 1..=header.height {
            head.apply(height, &body(height)?)?;
        }
        if head.tip().height != header.height || head.membership().epoch > terms.current().membership.epoch {
            return Ok(None);
        }
        // Verify our own cut, because other nodes will have nothing else to start from.
        Ok(Some(self.verify(Cut::new(head, header, certificate, epoch_ends, advance), row, terms)?))
    }

    /// The last certified block that the next step can cut off.
    fn last_to_cut(
        &self,
        row: &LedgerRow,
        terms: &Terms,
        limits: CutLimits,
    ) -> Result<Option<(Header, Certificate)>, StoreError> {
        let ledger = row.tip.ledger;
        let mut found = None;
        // Keep blocks that every node is meant to get until they have been shared. A ledger is not necessarily private
        // just because the other nodes do not know it yet: Raft may be behind.
        let may_be_private = !self.is_known_to_all(ledger) && may_be_shared_from_a_cut(terms);
        // A successor has a deleted topic's blocks from its backup, and no replica that would ever share them.
        let stays_unshared = row.shared().height == 0 && self.system().is_deleted(ledger.topic);
        let is_awaited = !may_be_private && !stays_unshared && self.visibility(ledger) == Visibility::Network;
        let last = if is_awaited { row.shared().height } else { row.tip.height };
        if last <= row.cut.height {
            return Ok(None);
        }
        let key = |height| Key::Certificate(ledger, height);
        for certified in stored(&self.archive, &key(row.cut.height + 1), &key(last)) {
            let (height, certificate) = certified?;
            let header = self.block(ledger, height)?.map(|block| block.header);
            let Some(header) = header.filter(|header| limits.allow(header.time_ms, header.next_offset)) else { break };
            let is_enough = header.tree_size >= row.cut.tree_size + LEAVES_PER_STEP.value();
            found = Some((header, certificate));
            if is_enough {
                break;
            }
        }
        Ok(found)
    }

    pub(super) fn prove(&self, ledger: LedgerId, index: u64) -> Result<Option<ProvedLeaf>, SourceError> {
        let view = self.view(ledger);
        let (Some(signed), Some(certificate)) = (view.signed_leaf(index)?, view.certificate_covering(index)?) else {
            return Ok(None);
        };
        let path = view.inclusion(index, certificate.checkpoint.tree_size)?;
        Ok(path.map(|path| ProvedLeaf { index, signed, path, certificate }))
    }

    /// Verifies another node's cut.
    fn verify_foreign(
        &self,
        cut: Cut,
        scrutiny: &Scrutiny,
        row: &LedgerRow,
        terms: &Terms,
    ) -> Result<Cut, SnapshotError> {
        let verified = self.verify(cut, row, terms)?;
        scrutiny.check_cut(&verified).map_err(|_| SnapshotError::Unproved("that its keys are certified"))?;
        Ok(verified.cut)
    }

    fn verify(&self, cut: Cut, row: &LedgerRow, terms: &Terms) -> Result<VerifiedCut, SnapshotError> {
        cut.verify(row.tip.ledger, ordered_by(row, terms), self.system().is_deleted(row.tip.ledger.topic))
    }

    fn remove_blocks(&self, row: &LedgerRow, terms: &Terms) -> Result<(), StoreError> {
        let ledger = row.tip.ledger;
        let cut = row.cut;
        let remove = |first: Key, end: Key| self.archive.remove(first.encode()..end.encode());
        remove(Key::Block(ledger, 0), Key::Block(ledger, cut.height + 1))?;
        remove(Key::Excess(ledger, 0), Key::Excess(ledger, cut.height + 1))?;
        remove(writers_key(ledger, 0), writers_key(ledger, cut.tree_size))?;
        remove(Key::BlockOfLeaf(ledger, 0), Key::BlockOfLeaf(ledger, cut.tree_size))?;
        // Outsiders must not see the cut of a parties-only ledger, so snapshots need all its headers and certificates.
        if self.visibility(ledger) == Visibility::Network {
            remove(Key::Certificate(ledger, 0), Key::Certificate(ledger, cut.height))?;
        }
        Ok(partition::remove_before(&self.archive, ledger, cut, terms)?)
    }

    fn update(&self, ledger: LedgerId, stage: Stage<'_>, change: impl FnOnce(&mut LedgerRow)) {
        let _one_at_a_time = self.writer.lock();
        if let Some((mut row, _)) = self.known(ledger) {
            change(&mut row);
            self.commit_locally(row, stage, Change::default());
        }
    }
}

impl CutLimits {
    fn allow(self, time_ms: u64, next_offset: Offset) -> bool {
        time_ms <= self.time_ms && next_offset <= self.offset
    }
}

/// Whether a ledger may have begun as a private topic, because one organisation sequenced its first epoch. Other nodes
/// accept any other ledger only from its first block.
pub(super) fn may_be_shared_from_a_cut(terms: &Terms) -> bool {
    terms.at(0).membership.is_of_one_organisation()
}

pub(super) fn ordered_by(row: &LedgerRow, terms: &Terms) -> Cluster {
    Cluster { network: row.tip.network, id: row.tip.cluster, membership: terms.at(0).membership.clone() }
}
