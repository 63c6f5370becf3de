//! This module cuts a receipt with content down to chosen records, without a node.
//!
//! A receipt of whole batches has the records and their salts, but not the parties' roots, which earlier verifiers
//! would refuse. The archive writes those to [files of their own](super::export_record_roots). A section has a single
//! checkpoint, so all evidence about a batch that is cut comes from such a file, and only the records from the receipt.

use super::export::joined;
use super::frames::{CONTENT_BYTES_MAX, FrameReader, FrameWriter, decode};
use super::narrow::{BatchId, batch_of, narrow_section};
use super::verify::{CLAIMS_MAX, Verifier, stories_with};
use super::{Certified, Claim, Format, Section};
use crate::receipt::chosen::signs;
use crate::receipt::content::Disclosure;
use crate::receipt::{ExportError, Obstacle, ParseError, ReadBatch, Story, VerifyError};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use waybill_ledger::evidence::{ChosenRecords, RecordTree};
use waybill_ledger::genesis::Genesis;
use waybill_types::{ClusterId, Codec, Digest, NetworkChange, Offset};

/// Returns a receipt of format 4 that shows only the `chosen` records of `receipt`, given by partition and offset.
/// `roots` are files of roots that may be about the same batches.
///
/// Everything is held in memory, so [`narrow`](super::narrow) each file to the batches in question first.
pub fn cut_to_records(
    receipt: &[u8],
    roots: &[Vec<u8>],
    chosen: &BTreeSet<(u32, Offset)>,
    genesis: &Genesis,
    changes: &[NetworkChange],
    read: ReadBatch,
) -> Result<Vec<u8>, ExportError> {
    let parse = |file: &[u8]| Parsed::new(file, genesis, changes, read);
    let receipt = parse(receipt)?;
    let mut roots = roots.iter().map(|file| parse(file)).collect::<Result<Vec<_>, _>>()?;
    // The file with the latest checkpoint has the most evidence.
    roots.sort_by_key(|file| std::cmp::Reverse(file.sections.iter().map(|it| it.section.evidence.tree_size).max()));

    let mut parts = Vec::new();
    for (batch, disclosures) in &receipt.disclosures {
        parts.extend(receipt.cut_batch(*batch, disclosures, chosen, &roots, read)?);
    }
    // A head certifies the keys of its own file's signers only, so use the first with which everything verifies.
    let mut outcome = Err(ExportError::NoContent);
    for head in roots.iter().chain([&receipt]).map(|file| &file.head).filter(|_| !parts.is_empty()) {
        let file = assemble(head, &parts);
        let stories = stories_with(&file[..], genesis, changes);
        match stories.and_then(|stories| stories.reading(read).try_for_each(|story| story.map(drop))) {
            Ok(()) => return Ok(file),
            Err(error) => outcome = Err(error.into()),
        }
    }
    outcome
}

/// A section about one batch, with all its partition's steps since the first epoch, and what it discloses.
type Part = (Section, Disclosure);

/// A verified bundle.
struct Parsed {
    head: Bytes,
    sections: Vec<ParsedSection>,
    /// What the sections disclose of each batch. A batch that goes on in the next section has several.
    disclosures: BTreeMap<BatchId, Vec<Disclosure>>,
}

struct ParsedSection {
    /// The section, with all its partition's steps since the first epoch.
    section: Section,
    cluster: ClusterId,
    stories: Vec<Story>,
}

impl Parsed {
    fn new(file: &[u8], genesis: &Genesis, changes: &[NetworkChange], read: ReadBatch) -> Result<Self, VerifyError> {
        let (title, rest) = file.split_at_checked(Format::TITLE_BYTES).unwrap_or_default();
        let format = Format::of_title(title).filter(|format| format.has_content()).ok_or(ParseError::NotCanonical)?;
        let mut frames = FrameReader::new(rest);
        let head = frames.read()?.unwrap_or_default();
        let mut verifier = Verifier::new(format, &decode(&head)?, genesis, changes)?;
        let mut parsed = Parsed { head, sections: Vec::new(), disclosures: BTreeMap::new() };
        while let Some(frame) = frames.read()? {
            let mut section: Section = decode(&frame)?;
            let mut stories = verifier.section(&section)?;
            for of_batch in stories.chunk_by_mut(|left, right| batch_of(left) == batch_of(right)) {
                let frame = frames.read_at_most(CONTENT_BYTES_MAX)?.ok_or(ParseError::NotCanonical)?;
                let disclosure = verifier.content(&frame, of_batch, read)?;
                parsed.disclosures.entry(batch_of(&of_batch[0])).or_default().push(disclosure);
            }
            if let Some(before) = parsed.sections.last().filter(|before| before.section.partition == section.partition)
            {
                section.steps.splice(..0, before.section.steps.iter().cloned());
            }
            let cluster = verifier.cluster().ok_or(ParseError::NotCanonical)?;
            parsed.sections.push(ParsedSection { section, cluster, stories });
        }
        Ok(parsed)
    }

    /// Returns each section with stories about a batch, and those stories.
    fn about(&self, batch: BatchId) -> impl Iterator<Item = (&ParsedSection, Vec<Story>)> {
        self.sections.iter().filter_map(move |section| {
            let stories: Vec<_> = section.stories.iter().filter(|story| batch_of(story) == batch).cloned().collect();
            (!stories.is_empty()).then_some((section, stories))
        })
    }

    /// Returns the parts that show the chosen records of one of this receipt's batches.
    fn cut_batch(
        &self,
        batch: BatchId,
        disclosures: &[Disclosure],
        chosen: &BTreeSet<(u32, Offset)>,
        roots: &[Parsed],
        read: ReadBatch,
    ) -> Result<Vec<Part>, ExportError> {
        let (partition, first) = batch;
        let mut parts = Vec::new();
        for ((section, stories), disclosure) in self.about(batch).zip(disclosures) {
            let is_told = |offset| stories.iter().any(|story| (story.offset..=story.last_offset).contains(&offset));
            let is_chosen = |delta: Offset| chosen.contains(&(partition, first + delta)) && is_told(first + delta);
            let (proof, disclosed) = match disclosure {
                Disclosure::Nothing => continue,
                Disclosure::Records(proof) => (proof.narrow(is_chosen), proof.records.len()),
                Disclosure::Batch(opening) => {
                    let unreadable = |reason| VerifyError::Content { partition, offset: first, reason };
                    let records = read(&opening.batch).map_err(unreadable)?;
                    (Some(RecordTree::new(opening, &records).choose(opening.commitment(), is_chosen)), records.len())
                }
            };
            let Some(proof) = proof.filter(|proof| !proof.records.is_empty()) else { continue };
            if proof.records.len() == disclosed {
                let mut whole = section.section.clone();
                whole.claims.retain(|claim| stories.iter().any(|story| story.offset == claim.first));
                parts.push((section.reduced(whole, &stories)?, disclosure.clone()));
                continue;
            }
            let others = (disclosed - proof.records.len()) as u64;
            let last = *stories[0].batch().end();
            let refusal = |obstacle| ExportError::PartOfBatch { partition, first, last, others, obstacle };
            let mut attempts = Vec::new();
            for file in roots.iter().chain([self]).filter(|file| file.has_evidence_of(&stories)) {
                attempts.push(file.prove(&stories[0], &proof)?);
            }
            // This receipt has its own evidence, so there is at least one attempt.
            let best = attempts.iter().position(Result::is_ok).unwrap_or(0);
            parts.extend(attempts.swap_remove(best).map_err(refusal)?);
        }
        Ok(parts)
    }

    /// Whether this file says everything that these stories of one batch say, so that no evidence is lost by using it.
    fn has_evidence_of(&self, stories: &[Story]) -> bool {
        let own: Vec<_> = self.about(batch_of(&stories[0])).flat_map(|(_, stories)| stories).collect();
        stories.iter().all(|story| {
            let overlapping =
                || own.iter().filter(|it| it.offset <= story.last_offset && it.last_offset >= story.offset);
            let covered: i64 =
                overlapping().map(|it| it.last_offset.min(story.last_offset) - it.offset.max(story.offset) + 1).sum();
            let says_all = |own: &Story| {
                story
                    .events
                    .iter()
                    .all(|event| own.events.iter().any(|it| (it.level, &it.org) == (event.level, &event.org)))
            };
            covered == story.last_offset - story.offset + 1 && overlapping().all(says_all)
        })
    }

    /// Builds the parts that prove these records of a story's batch with this file's evidence.
    fn prove(&self, told: &Story, proof: &ChosenRecords) -> Result<Result<Vec<Part>, Obstacle>, VerifyError> {
        let sent = told.as_sent().ok_or(ParseError::NotCanonical)?;
        let digest = proof.digest(sent.clone()).ok_or(ParseError::NotCanonical)?;
        let offsets: Vec<_> = proof.records.iter().map(|chosen| sent.first + chosen.record.offset).collect();
        let mut parts = Vec::new();
        for (section, stories) in self.about(batch_of(told)) {
            let mut claims = Vec::new();
            for story in &stories {
                let of_story = claims_of(story, &offsets, &digest);
                let has_payload = proof.commitment == sent.commitment || story.is_rewritten_to(proof.commitment);
                let obstacle =
                    if has_payload { story.obstacle(&digest) } else { Some(Obstacle::Unsigned(sent.sender.clone())) };
                if let Some(obstacle) = obstacle.filter(|_| !of_story.is_empty()) {
                    return Ok(Err(obstacle));
                }
                claims.extend(of_story);
            }
            for claims in claims.chunks(CLAIMS_MAX) {
                let is_claimed = |offset| claims.iter().any(|claim| (claim.first..=claim.last).contains(&offset));
                let kept: Vec<_> = stories
                    .iter()
                    .filter(|story| {
                        claims.iter().any(|claim| (story.offset..=story.last_offset).contains(&claim.first))
                    })
                    .cloned()
                    .collect();
                let cut = section.reduced(Section { claims: claims.to_vec(), ..section.section.clone() }, &kept)?;
                let records = proof.narrow(|delta| is_claimed(sent.first + delta)).ok_or(ParseError::NotCanonical)?;
                parts.push((cut, Disclosure::Records(records)));
            }
        }
        Ok(Ok(parts))
    }
}

impl ParsedSection {
    /// Completes a copy of this section whose claims were reduced to parts of the stories in `kept`.
    fn reduced(&self, section: Section, kept: &[Story]) -> Result<Section, VerifyError> {
        Ok(narrow_section(section, self.cluster, &self.stories, kept).ok_or(ParseError::NotCanonical)?)
    }
}

/// Returns the claims for those of these offsets that a story covers. They leave out roots of the batch's other forms.
fn claims_of(story: &Story, offsets: &[Offset], digest: &Digest) -> Vec<Claim> {
    let events = story.events.iter().filter(|event| signs(event, digest) != Some(false));
    let leaves: Vec<_> = events.map(|event| event.leaf_index).collect();
    let within = offsets.iter().filter(|offset| (story.offset..=story.last_offset).contains(offset));
    let runs = joined(within.map(|offset| *offset..=*offset).collect());
    runs.into_iter().map(|run| Claim { first: *run.start(), last: *run.end(), leaves: leaves.clone() }).collect()
}

/// Writes the parts as one file. Each section keeps only the steps that the section before it lacks.
fn assemble(head: &Bytes, parts: &[Part]) -> Vec<u8> {
    let mut frames = FrameWriter::titled(Format::Records.title());
    frames.push(head);
    let mut before: Option<&Section> = None;
    for (section, disclosure) in parts {
        let written = before.filter(|before| before.partition == section.partition).map_or(0, |it| it.steps.len());
        let steps: Vec<Certified> = section.steps.iter().skip(written).cloned().collect();
        frames.push(&Section { steps, ..section.clone() }.to_bytes());
        frames.push(&disclosure.to_bytes());
        before = Some(section);
    }
    frames.finish()
}
