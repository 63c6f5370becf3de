//! This module checks the content in a receipt against the commitments that a story proves.

use super::chosen;
use super::{ParseError, Story, VerifyError};
use bytes::Bytes;
use waybill_ledger::evidence::{ChosenRecords, Level};
use waybill_ledger::manifest::Manifest;
use waybill_types::content::{Opening, Record};
use waybill_types::entry::SendEntry;
use waybill_types::{Commitment, Offset, OrgId, codec_enum};

/// Reads all records of a Kafka batch, with offsets that count from 0. This crate has no Kafka codecs, so the caller
/// supplies this function.
pub type ReadBatch = fn(&Bytes) -> Result<Vec<Record>, String>;

/// What a story's offsets hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// The records as they were sent.
    Sent(Vec<Record>),
    /// The records that their sender says are left, after compaction or an erasure.
    Rewritten(Vec<Record>),
    /// The manifest of a file.
    File(Manifest),
}

impl Content {
    /// How many offsets it shows.
    pub(super) fn count(&self) -> u64 {
        match self {
            Content::Sent(records) | Content::Rewritten(records) => records.len() as u64,
            Content::File(_) => 1,
        }
    }
}

/// What a receipt discloses of one batch. All stories of that batch in a section share it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Disclosure {
    /// The receipt has only the batch's evidence.
    Nothing,
    /// The receipt has the whole batch.
    Batch(Opening),
    /// The receipt has exactly the records at the stories' offsets. Only format 4 allows this.
    Records(ChosenRecords),
}
codec_enum!(Disclosure { 0 => Nothing, 1 => Batch(opening), 2 => Records(chosen) });

impl Disclosure {
    /// Checks this against the stories of its batch, which ascend, and gives each its content.
    pub fn show_in(&self, stories: &mut [Story], read: ReadBatch) -> Result<(), VerifyError> {
        let (commitment, mut records) = match self {
            Disclosure::Nothing => return Ok(()),
            Disclosure::Batch(opening) => open(opening, stories, read)?,
            Disclosure::Records(proof) => (proof.commitment, chosen::check(proof, stories)?),
        };
        let (mut next, last) = stories[0].batch().into_inner();
        for record in &mut records {
            record.offset = record.offset.saturating_add(*stories[0].batch().start());
            if !(next..=last).contains(&record.offset) {
                return Err(error(&stories[0], "its records are out of order, or beyond its offsets"));
            }
            next = record.offset.saturating_add(1);
        }
        for story in stories {
            story.content = Some(content(story, commitment, &records)?);
            story.opened = Some(commitment);
            story.chosen_from = if let Disclosure::Records(proof) = self { Some(proof.count) } else { None };
        }
        Ok(())
    }
}

/// Returns a batch's commitment and its records. The commitment is checked first, so that only bytes that a sender has
/// signed are decompressed.
fn open(opening: &Opening, stories: &[Story], read: ReadBatch) -> Result<(Commitment, Vec<Record>), VerifyError> {
    if stories.iter().any(|story| story.is_sealed() != opening.key.is_some()) {
        return Err(error(&stories[0], "a batch comes with a key if and only if it is sealed"));
    }
    let commitment = opening.commitment();
    is_rewritten(&stories[0], commitment)?;
    Ok((commitment, read(&opening.batch).map_err(|reason| error(&stories[0], reason))?))
}

/// Returns what a story's offsets hold, among these records of the payload with this commitment.
fn content(story: &Story, commitment: Commitment, records: &[Record]) -> Result<Content, VerifyError> {
    let start = records.partition_point(|record| record.offset < story.offset);
    let records = &records[start..records.partition_point(|record| record.offset <= story.last_offset)];
    if is_rewritten(story, commitment)? {
        return Ok(Content::Rewritten(records.to_vec()));
    }
    if !story.send().is_some_and(SendEntry::is_manifest) {
        return Ok(Content::Sent(records.to_vec()));
    }
    match records {
        [Record { key: Some(name), value: Some(json), headers, .. }] if headers.is_empty() => {
            Manifest::parse(name, json).map(Content::File).map_err(|reason| error(story, reason))
        }
        _ => Err(error(story, "it is not a file's manifest")),
    }
}

/// Whether a commitment is that of the story's `Rewrite` instead of its `Send`. Fails if it is neither.
fn is_rewritten(story: &Story, commitment: Commitment) -> Result<bool, VerifyError> {
    let send = story.send().ok_or(ParseError::NotCanonical)?;
    if send.commitment == commitment {
        Ok(false)
    } else if send.piece.is_none() && story.is_rewritten_to(commitment) {
        Ok(true)
    } else {
        Err(error(story, "it does not match the commitment that its sender signed"))
    }
}

impl Story {
    /// The file, if the receipt has its manifest.
    pub fn file(&self) -> Option<&Manifest> {
        if let Content::File(manifest) = self.content.as_ref()? { Some(manifest) } else { None }
    }

    /// The organisations that have signed for the whole file.
    pub fn checked_by(&self) -> impl Iterator<Item = &OrgId> {
        self.events.iter().filter(|event| event.level == Level::Checked).map(|event| &event.org)
    }

    /// Whether a single organisation certified the story's checkpoint, and no other has countersigned it.
    pub fn lacks_countersignature(&self) -> bool {
        self.countersignatures.is_empty() && self.who_countersigned().is_some()
    }

    pub(super) fn send(&self) -> Option<&SendEntry> {
        self.events.first()?.send()
    }

    /// The offsets of the whole batch.
    pub fn batch(&self) -> std::ops::RangeInclusive<Offset> {
        self.events.first().map_or(self.offset..=self.last_offset, |sent| sent.offsets.clone())
    }
}

fn error(story: &Story, reason: impl ToString) -> VerifyError {
    VerifyError::Content { partition: story.partition, offset: story.offset, reason: reason.to_string() }
}
