//! This module reduces a receipt for many batches to a receipt for some of them.
//!
//! That needs no node, because the Merkle paths of the remaining leaves can be computed from the leaves that are
//! removed.

use super::frames::{CONTENT_BYTES_MAX, Format, FrameReader, FrameWriter, decode, read_up_to};
use super::verify::{Verifier, stories_with};
use super::{Certified, Section};
use crate::receipt::{ParseError, RECEIPT_BYTES_MAX, ReadBatch, Story, VerifyError, received};
use bytes::Bytes;
use std::io::Read;
use waybill_ledger::genesis::Genesis;
use waybill_types::{ClusterId, Codec, DecodeError, NetworkChange, Offset};

/// Verifies a receipt, and returns the part of it that is about the batches which `is_kept` picks.
///
/// `is_kept` gets the stories of one batch at a time, with their content, which `read` parses. A receipt of format 1
/// is about a single offset, so it is either returned whole, or the result is empty.
pub fn narrow(
    mut input: impl Read,
    genesis: &Genesis,
    changes: &[NetworkChange],
    read: ReadBatch,
    mut is_kept: impl FnMut(&[Story]) -> bool,
) -> Result<Vec<u8>, VerifyError> {
    let title = read_up_to(&mut input, Format::TITLE_BYTES)?;
    let Some(format) = Format::of_title(&title) else {
        // The verifier reads format 1, and refuses anything else.
        let whole = [title, read_up_to(input, RECEIPT_BYTES_MAX)?].concat();
        let stories = stories_with(&whole[..], genesis, changes)?.collect::<Result<Vec<_>, _>>()?;
        return Ok(if is_kept(&stories) { whole } else { Vec::new() });
    };
    let mut frames = FrameReader::new(input);
    let head = frames.read()?.unwrap_or_default();
    let mut verifier = Verifier::new(format, &decode(&head)?, genesis, changes)?;
    let mut part = PartWriter { output: FrameWriter::titled(&title), undecided: Vec::new(), steps: Vec::new() };
    part.output.push(&head);

    // The stories of the batch that is being read. It may go on in the next section, and is kept or left out whole,
    // because each of its openings has all of its records.
    let mut batch: Vec<Story> = Vec::new();
    while let Some(frame) = frames.read()? {
        let section: Section = decode(&frame)?;
        let stories = verifier.section(&section)?;
        let cluster = verifier.cluster().ok_or(ParseError::NotCanonical)?;
        let mut pending =
            PendingSection { section, cluster, stories: stories.clone(), kept: stories.clone(), openings: Vec::new() };
        for of_batch in stories.chunk_by(|left, right| batch_of(left) == batch_of(right)) {
            let id = batch_of(&of_batch[0]);
            if let Some(ended) = batch.first().map(batch_of).filter(|current| *current != id) {
                if !is_kept(&batch) {
                    part.undecided.iter_mut().chain([&mut pending]).for_each(|section| section.leave_out(ended));
                }
                part.write_decided()?;
                batch.clear();
            }
            let shown_before = batch.len();
            batch.extend_from_slice(of_batch);
            if format.has_content() {
                let opening = frames.read_at_most(CONTENT_BYTES_MAX)?.ok_or(ParseError::NotCanonical)?;
                verifier.content(&opening, &mut batch[shown_before..], read)?;
                pending.openings.push((id, opening));
            }
        }
        part.undecided.push(pending);
    }
    let last = batch.first().map(batch_of).ok_or(ParseError::Encoding(DecodeError::Invalid("it has no evidence")))?;
    if !is_kept(&batch) {
        part.undecided.iter_mut().for_each(|section| section.leave_out(last));
    }
    part.write_decided()?;
    Ok(part.output.finish())
}

/// A batch's partition and first offset.
pub(super) type BatchId = (u32, Offset);

pub(super) fn batch_of(story: &Story) -> BatchId {
    (story.partition, *story.batch().start())
}

/// A verified section that is not written yet, because its last batch may go on in the next one.
struct PendingSection {
    section: Section,
    cluster: ClusterId,
    /// One story for each of the section's claims.
    stories: Vec<Story>,
    /// The stories whose batches have not been left out.
    kept: Vec<Story>,
    /// The openings of those batches, which follow the section in formats 3 and 4.
    openings: Vec<(BatchId, Bytes)>,
}

impl PendingSection {
    fn leave_out(&mut self, batch: BatchId) {
        self.kept.retain(|story| batch_of(story) != batch);
        self.openings.retain(|(of, _)| *of != batch);
    }
}

/// Writes what is left of the sections.
struct PartWriter {
    output: FrameWriter,
    /// The sections that end in the batch that is being read.
    undecided: Vec<PendingSection>,
    /// The epoch-ending votes of omitted sections. They move to the next section that is kept of the same partition,
    /// which needs them.
    steps: Vec<(u32, Certified)>,
}

impl PartWriter {
    /// Writes the waiting sections, once their last batch has been decided.
    fn write_decided(&mut self) -> Result<(), VerifyError> {
        for PendingSection { mut section, cluster, stories, kept, openings } in self.undecided.drain(..) {
            let partition = section.partition;
            self.steps.retain(|(of, _)| *of == partition);
            self.steps.extend(section.steps.drain(..).map(|step| (partition, step)));
            if kept.is_empty() {
                continue;
            }
            section.steps = self.steps.drain(..).map(|(_, step)| step).collect();
            section.claims.retain(|claim| kept.iter().any(|story| story.offset == claim.first));
            let narrowed = narrow_section(section, cluster, &stories, &kept).ok_or(ParseError::NotCanonical)?;
            self.output.push(&narrowed.to_bytes());
            openings.iter().for_each(|(_, opening)| self.output.push(opening));
        }
        Ok(())
    }
}

/// Removes from a section what its claims no longer need. `stories` are those that it had when it was verified, and
/// `kept` are those from which its claims are now taken.
pub(super) fn narrow_section(
    mut section: Section,
    cluster: ClusterId,
    stories: &[Story],
    kept: &[Story],
) -> Option<Section> {
    let leaves = section.claims.iter().flat_map(|claim| claim.leaves.iter().copied()).collect();
    section.evidence = section.evidence.narrow(cluster, &leaves)?;
    section.inclusions = received::narrow(stories, &section.inclusions, kept)?;
    Some(section)
}
