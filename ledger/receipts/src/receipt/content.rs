//! This module checks a batch in a receipt against the commitments that a story proves.

use super::{ParseError, Story, VerifyError};
use bytes::Bytes;
use waybill_ledger::evidence::Level;
use waybill_ledger::manifest::Manifest;
use waybill_types::content::{Opening, Record};
use waybill_types::entry::SendEntry;
use waybill_types::{Commitment, Offset, OrgId};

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

/// A batch that matches a commitment. All stories of that batch share it.
#[derive(Debug)]
pub(super) struct Opened {
    commitment: Commitment,
    is_sealed: bool,
    pub records: Vec<Record>,
}

impl Opened {
    /// Checks a batch against a story and reads its records. The commitment is checked first, so that only bytes that a
    /// sender has signed are decompressed.
    pub fn new(opening: &Opening, story: &Story, read: ReadBatch) -> Result<Self, VerifyError> {
        let mut opened =
            Opened { commitment: opening.commitment(), is_sealed: opening.key.is_some(), records: Vec::new() };
        opened.is_rewritten(story)?;
        opened.records = read(&opening.batch).map_err(|reason| error(story, reason))?;
        let (mut next, last) = story.batch().into_inner();
        for record in &mut opened.records {
            record.offset = record.offset.saturating_add(*story.batch().start());
            if !(next..=last).contains(&record.offset) {
                return Err(error(story, "its records are out of order, or beyond its offsets"));
            }
            next = record.offset + 1;
        }
        Ok(opened)
    }

    /// Gives a story its content.
    pub fn show_in(&self, story: &mut Story) -> Result<(), VerifyError> {
        story.content = Some(self.content(story)?);
        story.opened = Some(self.commitment);
        Ok(())
    }

    pub fn content(&self, story: &Story) -> Result<Content, VerifyError> {
        let before = |offset| self.records.partition_point(|record| record.offset < offset);
        let records = &self.records[before(story.offset)..before(story.last_offset + 1)];
        if self.is_rewritten(story)? {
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

    /// Whether the batch matches the story's `Rewrite` instead of its `Send`. Fails if it matches neither.
    fn is_rewritten(&self, story: &Story) -> Result<bool, VerifyError> {
        let send = story.send().ok_or(ParseError::NotCanonical)?;
        if send.sealing().is_some() != self.is_sealed {
            Err(error(story, "a batch comes with a key if and only if it is sealed"))
        } else if send.commitment == self.commitment {
            Ok(false)
        } else if send.piece.is_none() && story.is_rewritten_to(self.commitment) {
            Ok(true)
        } else {
            Err(error(story, "it does not match the commitment that its sender signed"))
        }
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
