//! Writes a bundle from the global ledger.

use super::certified::Extract;
use super::frames::{FRAME_BYTES_MAX, FrameWriter};
use super::verify::{CLAIMS_MAX, Verifier};
use super::{Certified, Claim, Head, Section, Trailing};
use crate::global::{GlobalLedger, LedgerView, Span};
use crate::receipt::export::carried_changes;
use crate::receipt::{Deliveries, ExportError, LedgerSource, ParseError, SourceError, SystemSource, VerifyError};
use crate::witness::Countersigned;
use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use waybill_types::{Codec, Epoch, LedgerId, Offset};

/// The offsets that a bundle covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// The topic's name.
    pub topic: String,
    /// One partition; all if none.
    pub partition: Option<u32>,
    /// The offsets in each partition. Those without evidence here are omitted: markers, and batches that are cut off or
    /// not certified yet.
    pub offsets: RangeInclusive<Offset>,
}

/// Streams a format 2 receipt to `write`, verifying each piece first. Writes nothing if there is no evidence.
pub fn export_bundle(
    global: &GlobalLedger,
    selection: &Selection,
    mut write: impl FnMut(Vec<u8>) -> Result<(), SourceError>,
) -> Result<(), ExportError> {
    let Selection { topic, partition, offsets } = selection;
    let known = global.topic(topic).ok_or_else(|| ExportError::UnknownTopic(topic.clone()))?;
    if let Some(partition) = partition.filter(|asked| *asked as usize >= known.topic.partitions.len()) {
        return Err(ExportError::UnknownPartition { topic: topic.clone(), partition });
    }
    if known.topic.is_at_home() {
        return Err(ExportError::AtHome(topic.clone()));
    }
    let head = head(global, known.leaf_index)?;
    let mut verifier = Verifier::new(&head, global.genesis(), &global.view(LedgerId::SYSTEM).key_changes())?;
    let mut frames = FrameWriter::new();
    frames.push(&head.to_bytes());

    let (first, last) = offsets.clone().into_inner();
    let (mut is_empty, mut is_cut) = (true, false);
    for ledger in known.topic.ledgers().filter(|ledger| partition.is_none_or(|only| only == ledger.partition)) {
        let view = global.view(ledger);
        is_cut |= (0..view.cut_before()).contains(&first);
        // Fix the end now, or the export of a busy partition would never finish.
        let last = last.min(global.head(ledger).map_or(0, |tip| tip.next_offset) - 1);
        let mut cursor = Cursor { view, next: first, last, newest_leaf: 0 };
        while let Some(section) = cursor.next_section(verifier.epoch_of(ledger.partition))? {
            verifier.section(&section)?;
            frames.push(&section.to_bytes());
            write(frames.take())?;
            is_empty = false;
        }
    }
    match (is_empty, is_cut) {
        (false, _) => Ok(write(frames.finish())?),
        (true, true) => Err(ExportError::CutOff(first)),
        (true, false) if first == last => Err(ExportError::UnknownOffset(first)),
        (true, false) => Err(ExportError::Empty(topic.clone())),
    }
}

/// The proof of the topic that this leaf of the system ledger has created.
pub(super) fn head(global: &GlobalLedger, leaf_index: u64) -> Result<Head, ExportError> {
    let system = global.view(LedgerId::SYSTEM);
    let (created, changes) = (prove_leaf(&system, leaf_index)?, Trailing(carried_changes(&system)));
    Ok(Head { network: global.genesis().network_id(), steps: steps(&system, 1..created.epoch)?, created, changes })
}

/// The progress of one partition's export.
struct Cursor<'a> {
    view: LedgerView<'a>,
    next: Offset,
    last: Offset,
    /// The newest leaf in the sections so far. Later checkpoints must cover it too, so that epochs never go back.
    newest_leaf: u64,
}

impl Cursor<'_> {
    fn next_section(&mut self, epoch: Epoch) -> Result<Option<Section>, ExportError> {
        let mut spans = self.view.spans(self.next..=self.last, CLAIMS_MAX)?;
        while let Some(section) = self.section(&spans, epoch)? {
            if section.to_bytes().len() <= FRAME_BYTES_MAX {
                self.next = section.claims.last().map_or(self.last, |claim| claim.last) + 1;
                let leaves = section.claims.iter().flat_map(|claim| claim.leaves.iter().copied());
                self.newest_leaf = leaves.fold(self.newest_leaf, u64::max);
                return Ok(Some(section));
            }
            if spans.len() == 1 {
                return Err(VerifyError::Text(ParseError::TooLarge).into());
            }
            spans.truncate(spans.len() / 2);
        }
        Ok(None)
    }

    /// The part of these spans' evidence that is certified, if any is.
    fn section(&self, spans: &[Span], epoch: Epoch) -> Result<Option<Section>, ExportError> {
        let view = &self.view;
        let all: BTreeSet<u64> = spans.iter().flat_map(Span::leaves).collect();
        let covering = |index: &u64| view.best_covering(self.newest_leaf.max(*index)).transpose();
        let Some(Countersigned { certificate, countersignatures }) = all.iter().rev().find_map(covering).transpose()?
        else {
            return Ok(None);
        };
        let tree_size = certificate.checkpoint.tree_size;
        let leaves: Vec<u64> = all.range(..tree_size).copied().collect();
        let claim = |span: &Span| Claim {
            first: span.first,
            last: span.last,
            leaves: span.leaves().filter(|index| *index < tree_size).collect(),
        };
        // A span's oldest leaf is its `Send`.
        let claims = spans.iter().map(claim).take_while(|claim| !claim.leaves.is_empty()).collect();
        let extracts = view.map_excerpts(&leaves, |excerpt| Extract::of_excerpt(excerpt, &leaves))?;
        let extracts = extracts.ok_or_else(|| missing(view, "an entry"))?;
        let evidence = Certified::new(certificate, extracts, view.shared_path(&leaves, tree_size)?);
        let steps = steps(view, epoch..evidence.epoch)?;
        Ok(Some(Section {
            partition: view.ledger().partition,
            steps,
            evidence,
            claims,
            countersignatures: Trailing(countersignatures),
        }))
    }
}

/// The votes that ended these epochs.
pub(super) fn steps(view: &LedgerView<'_>, epochs: Range<Epoch>) -> Result<Vec<Certified>, ExportError> {
    let step = |epoch: Epoch| {
        let index = view.leaf_of_epoch(epoch + 1)?.ok_or_else(|| missing(view, "a change of replicas"))?;
        prove_leaf(view, index)
    };
    epochs.map(step).collect()
}

/// One leaf under the first certificate that covers it.
fn prove_leaf(view: &LedgerView<'_>, index: u64) -> Result<Certified, ExportError> {
    let certificate = view.certificate_covering(index)?.ok_or_else(|| missing(view, "a certificate"))?;
    let extract = view.signed_leaf(index)?.and_then(|leaf| Extract::of_leaf(index, leaf));
    let path = view.inclusion(index, certificate.checkpoint.tree_size)?;
    let (extract, path) = extract.zip(path).ok_or_else(|| missing(view, "an entry"))?;
    Ok(Certified::new(certificate, vec![extract], path))
}

fn missing(view: &LedgerView<'_>, what: &'static str) -> ExportError {
    ExportError::Missing { ledger: view.ledger(), what }
}
