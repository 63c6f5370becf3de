//! This module connects an organisation's [`Decisions`] with this node's copy of the system ledger.
//!
//! The decisions are normally on the organisation ledger. That needs rules 0.5, so under earlier rules a node keeps
//! them in its own archive, for as long as a takeover has left something to do.

use super::keys::Key;
use super::memory::Memory;
use super::stage::Stage;
use super::{GlobalLedger, StoreError};
use crate::evidence::SourceError;
use crate::partition::ProvedLeaf;
use crate::state_machine::CertifiedLeaf;
use crate::state_machine::decisions::{DecisionStep, Decisions, EpochMark, NotedEpoch, OwnEntry};
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Digest, Height, Leaf, LedgerId, OrgId, Outcome};

/// A step that notes entries ends at the first block after about this many bytes.
const STEP_BYTES: usize = 256 << 10;
/// How many blocks are searched at a time. No command is applied meanwhile.
const STEP_BLOCKS: Height = 512;

/// The leaves of one block, each with its index.
type IndexedLeaves = Vec<(u64, Leaf)>;

/// How far a search for an organisation's entries has come. The default value starts where the decisions end.
#[derive(Clone, Debug, Default)]
pub struct DecisionSearch {
    /// The history in which the search has reached `height`.
    lineage: Vec<EpochMark>,
    height: Height,
}

impl GlobalLedger {
    /// The epochs of our copy of the system ledger.
    pub fn lineage(&self) -> Vec<EpochMark> {
        self.memory.read().lineage()
    }

    /// Returns the step that notes the next of an organisation's entries that `decisions` lacks, or `None` if our copy
    /// has no more.
    pub fn next_decisions(
        &self,
        org: &OrgId,
        decisions: &Decisions,
        search: &mut DecisionSearch,
    ) -> Result<Option<DecisionStep>, SourceError> {
        loop {
            // The lock keeps a takeover from replacing the extract between two reads.
            let _one_at_a_time = self.writer.lock();
            let lineage = self.lineage();
            let searched = if search.lineage == lineage { search.height } else { 0 };
            let blocks = self.system_blocks_after(searched.max(decisions.noted_height(&lineage)))?;
            if blocks.is_empty() {
                return Ok(None);
            }

            let system = self.system_on_ledger();
            let is_ours =
                |leaf: &Leaf| leaf.origin.is_some_and(|(header, _)| system.org_of(header.origin) == Some(org));
            let mut entries = Vec::new();
            let mut bytes = 0;
            let mut reached = 0;
            for (height, leaves) in blocks {
                let epoch = lineage.iter().rfind(|mark| mark.base < height).map_or(EpochMark::FIRST, |mark| mark.id);
                for (index, leaf) in
                    leaves.iter().filter(|(_, leaf)| leaf.outcome == Outcome::Recorded && is_ours(leaf))
                {
                    let entry = OwnEntry::of(org, epoch, leaf, || self.certified_leaf(*index))?;
                    bytes += entry.as_ref().map_or(0, |entry| entry.to_bytes().len());
                    entries.extend(entry);
                }
                reached = height;
                if bytes >= STEP_BYTES {
                    break;
                }
            }
            if !entries.is_empty() {
                // The search stays where it was, so that these entries are found again if the step is not applied.
                return Ok(Some(DecisionStep::Note { epochs: self.epochs_unknown_to(decisions)?, entries }));
            }
            *search = DecisionSearch { lineage, height: reached };
        }
    }

    /// The decisions that this node keeps outside the organisation ledger, if it does.
    pub fn local_decisions(&self) -> Option<Arc<Decisions>> {
        self.memory.read().local_decisions.as_ref().map(|(_, decisions)| decisions.clone())
    }

    /// Changes, begins or ends the decisions that this node keeps for its organisation. The change is durable and in
    /// force when this returns.
    pub fn change_local_decisions(
        &self,
        org: &OrgId,
        change: impl FnOnce(Option<Decisions>) -> Option<Decisions>,
    ) -> Result<(), StoreError> {
        let _one_at_a_time = self.writer.lock();
        let kept = change(self.local_decisions().as_deref().cloned()).map(|it| (org.clone(), Arc::new(it)));
        self.archive.write([(Key::Decisions.encode(), kept.as_ref().map(|row| row.to_bytes().into()))]);
        self.flush()?;
        let mut memory = self.memory.write();
        memory.local_decisions = kept;
        memory.renew_directory();
        drop(memory);
        self.notify(Some(&[]));
        Ok(())
    }

    /// The next blocks of the system ledger of which this node has leaves, each with its height.
    fn system_blocks_after(&self, after: Height) -> Result<BTreeMap<Height, IndexedLeaves>, StoreError> {
        let mut blocks = BTreeMap::<Height, IndexedLeaves>::new();
        if let Some(extract) = self.extract_in_use() {
            for proved in extract.proved_after(after) {
                let leaf = &proved.signed.leaf;
                if blocks.len() as Height == STEP_BLOCKS && !blocks.contains_key(&leaf.height) {
                    break;
                }
                blocks.entry(leaf.height).or_default().push((proved.index, leaf.clone()));
            }
            return Ok(blocks);
        }
        for height in after + 1..=self.whole_height(LedgerId::SYSTEM).min(after + STEP_BLOCKS) {
            let leaves = self.system_block(height)?;
            let header = self.header(LedgerId::SYSTEM, height)?;
            let end = header.ok_or_else(|| StoreError::missing(LedgerId::SYSTEM, height))?.tree_size;
            blocks.insert(height, (end - leaves.len() as u64..).zip(leaves).collect());
        }
        Ok(blocks)
    }

    fn epochs_unknown_to(&self, decisions: &Decisions) -> Result<BTreeMap<Digest, NotedEpoch>, SourceError> {
        let first = NotedEpoch { parent: EpochMark::FIRST, begun_by: None, noted_up_to: 0 };
        let mut epochs = BTreeMap::from([(EpochMark::FIRST, first)]);
        let mut parent = EpochMark::FIRST;
        for (mark, known) in self.lineage().iter().zip(self.epochs_of(LedgerId::SYSTEM)) {
            if !decisions.knows_epoch(mark.id) {
                let begun_by = Some(Arc::new(self.certified_leaf(known.leaf_index)?));
                epochs.insert(mark.id, NotedEpoch { parent, begun_by, noted_up_to: 0 });
            }
            parent = mark.id;
        }
        Ok(epochs)
    }

    fn certified_leaf(&self, index: u64) -> Result<CertifiedLeaf, SourceError> {
        Ok(CertifiedLeaf::from(&self.prove(LedgerId::SYSTEM, index)?.ok_or("a leaf of the system ledger is missing")?))
    }

    /// Reads the decisions that this node keeps itself.
    pub(super) fn load_local_decisions(&self) -> Result<(), StoreError> {
        self.memory.write().local_decisions = Stage::new(&self.archive).get(&Key::Decisions)?;
        Ok(())
    }
}

impl Memory {
    pub(super) fn lineage(&self) -> Vec<EpochMark> {
        let epochs = self.epochs.get(&LedgerId::SYSTEM).into_iter().flatten();
        let marks = epochs.map(|known| {
            let beginning = ((known.leaf_index, known.time_ms), (known.term.base, known.term.membership.clone()));
            EpochMark { id: Hasher::digest(b"waybill-epoch-mark-v1", &beginning.to_bytes()), base: known.term.base }
        });
        marks.collect()
    }
}

impl From<&ProvedLeaf> for CertifiedLeaf {
    fn from(ProvedLeaf { index, signed, path, certificate }: &ProvedLeaf) -> Self {
        CertifiedLeaf { index: *index, leaf: signed.leaf.clone(), path: path.clone(), certificate: certificate.clone() }
    }
}
