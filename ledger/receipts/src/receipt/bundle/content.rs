//! This module writes receipts of format 3: bundles in which each section is followed by its batches.

use super::export::{Cursor, Writer};
use super::frames::CONTENT_TITLE;
use super::{Section, Selection};
use crate::receipt::content::Opened;
use crate::receipt::{ExportError, ReadBatch, Story};
use std::collections::BTreeMap;
use waybill_ledger::evidence::{LedgerSource, Level, SourceError};
use waybill_ledger::global::{GlobalLedger, Span};
use waybill_types::content::Opening;
use waybill_types::{Codec, Offset, TopicId};

/// Which content goes into a receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Exactly the selected records. It is an error if their batches contain other records too.
    Exact,
    /// The selected records, and the other records of their batches.
    WholeBatches,
    /// A file's manifest. Evidence that says nothing about the file as a whole is left out.
    File,
}

/// Where an export gets batches, and where it puts the receipt.
pub trait ContentIo {
    /// Reads the batches that begin at these offsets: at least the first, and as many more as fit into memory. `None`
    /// stands for a batch that is gone or must not be shown.
    fn open(&mut self, partition: u32, offsets: &[Offset]) -> Result<Vec<Option<Opening>>, SourceError>;

    /// Takes the receipt's next bytes.
    fn write(&mut self, bytes: Vec<u8>) -> Result<(), SourceError>;
}

/// What an export has put into a receipt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Exported {
    /// The records that it shows.
    pub records: u64,
    /// The offsets for which it has evidence, but no record.
    pub without_content: u64,
    /// How many signatures for whole files it has.
    pub checks: u64,
    /// Whether any part of the receipt [lacks a countersignature](Story::lacks_countersignature).
    pub lacks_countersignature: bool,
}

/// Streams a format 3 receipt of the topic with this id, verifying each piece first. The topic name in the selection is
/// used only in error messages.
pub fn export_content(
    global: &GlobalLedger,
    topic: TopicId,
    selection: &Selection,
    extent: Extent,
    read: ReadBatch,
    io: &mut dyn ContentIo,
) -> Result<Exported, ExportError> {
    let known = global.topic_by_id(topic).ok_or_else(|| ExportError::UnknownTopic(selection.topic.clone()))?;
    let mut cursors = Cursor::all(global, &known, selection)?;
    for cursor in &mut cursors {
        cursor.is_of_file = extent == Extent::File;
        if extent == Extent::WholeBatches && cursor.next <= cursor.last {
            let batch = |offset| global.sent_at(cursor.view.ledger(), offset).map_err(SourceError::from);
            let first = batch(cursor.next)?;
            let last = batch(cursor.last)?;
            cursor.next = first.map_or(cursor.next, |batch| batch.base_offset);
            cursor.last = last.map_or(cursor.last, |batch| *batch.offsets().end());
        }
    }
    let mut writer = Writer::new(global, &known, &cursors, CONTENT_TITLE)?;
    let mut exported = Exported::default();
    for cursor in &mut cursors {
        while let Some((section, mut openings)) = next_section(global, cursor, io)? {
            for stories in writer.section(section)?.chunk_by(|left, right| left.batch() == right.batch()) {
                let partition = stories[0].partition;
                let (first, last) = stories[0].batch().into_inner();
                let opening = openings.remove(&first).flatten();
                let opened = opening.as_ref().map(|opening| Opened::new(opening, &stories[0], read)).transpose()?;
                let mut records = opened.iter().flat_map(|opened| &opened.records);
                if extent != Extent::WholeBatches && records.any(|it| !selection.offsets.contains(&it.offset)) {
                    return Err(ExportError::PartOfBatch { partition, first, last });
                }
                stories.iter().try_for_each(|story| exported.add(story, opened.as_ref()))?;
                writer.frames.push(&opening.to_bytes());
            }
            io.write(writer.frames.take())?;
        }
    }
    let end = writer.finish(selection, &cursors)?;
    if exported.records == 0 {
        return Err(ExportError::NoContent);
    }
    io.write(end)?;
    Ok(exported)
}

/// Exports like [`export_content`], for batches of one partition that have been read already. Returns the receipt's
/// bytes, and what they hold.
///
/// `openings` has the batches by their first offsets. A batch that is missing there gets only its evidence.
pub fn export_content_in_memory(
    global: &GlobalLedger,
    topic: TopicId,
    selection: &Selection,
    extent: Extent,
    read: ReadBatch,
    openings: &BTreeMap<Offset, Opening>,
) -> Result<(Vec<u8>, Exported), ExportError> {
    let mut io = InMemory { openings, receipt: Vec::new() };
    let exported = export_content(global, topic, selection, extent, read, &mut io)?;
    Ok((io.receipt, exported))
}

struct InMemory<'a> {
    openings: &'a BTreeMap<Offset, Opening>,
    receipt: Vec<u8>,
}

impl ContentIo for InMemory<'_> {
    fn open(&mut self, _: u32, offsets: &[Offset]) -> Result<Vec<Option<Opening>>, SourceError> {
        Ok(offsets.iter().map(|offset| self.openings.get(offset).cloned()).collect())
    }

    fn write(&mut self, bytes: Vec<u8>) -> Result<(), SourceError> {
        self.receipt.extend(bytes);
        Ok(())
    }
}

impl Exported {
    pub(super) fn add(&mut self, story: &Story, opened: Option<&Opened>) -> Result<(), ExportError> {
        let records = opened.map(|opened| opened.content(story)).transpose()?.map_or(0, |content| content.count());
        self.records += records;
        self.without_content += story.last_offset.abs_diff(story.offset) + 1 - records;
        self.checks += story.checked_by().count() as u64;
        self.lacks_countersignature |= story.lacks_countersignature();
        Ok(())
    }
}

/// Batches by their first offsets.
type Openings = BTreeMap<Offset, Option<Opening>>;

/// Builds the next section and returns it with its batches. The batches are read first, because the payloads that this
/// node has decide which `Rewrite` is their evidence.
fn next_section(
    global: &GlobalLedger,
    cursor: &mut Cursor<'_>,
    io: &mut dyn ContentIo,
) -> Result<Option<(Section, Openings)>, ExportError> {
    let ledger = cursor.view.ledger();
    let mut spans = cursor.spans()?;
    let mut offsets: Vec<_> = spans.iter().map(|span| span.batch.base_offset).collect();
    offsets.dedup();
    if offsets.is_empty() {
        return Ok(None);
    }
    let openings: Openings = offsets.iter().copied().zip(io.open(ledger.partition, &offsets)?).collect();
    spans.retain(|span| openings.contains_key(&span.batch.base_offset));
    for spans in spans.chunk_by_mut(|left, right| left.batch.base_offset == right.batch.base_offset) {
        let batch = spans[0].batch.clone();
        let payload = openings[&batch.base_offset].as_ref().map(Opening::commitment);
        let Some(payload) = payload.filter(|payload| *payload != batch.send.commitment) else { continue };
        let leaf = global.rewrite_to(ledger, &batch, payload).map_err(SourceError::from)?;
        let covering = leaf.map(|leaf| cursor.view.certificate_covering(leaf)).transpose()?.flatten();
        let leaf = covering.and(leaf).ok_or(ExportError::NotCertified(batch.base_offset))?;
        for Span { evidence, .. } in spans {
            evidence.retain(|(level, ..)| *level != Level::Rewritten);
            evidence.push((Level::Rewritten, batch.sender.clone(), leaf));
            evidence.sort();
        }
    }
    Ok(cursor.advance(spans)?.map(|section| (section, openings)))
}
