//! This module writes receipts with content: bundles in which each section is followed by its batches, or by
//! chosen records of them.

use super::choosing::{self, Choice};
use super::export::{Cursor, Writer};
use super::{Format, Section, Selection};
use crate::receipt::content::Disclosure;
use crate::receipt::{ExportError, ReadBatch, Story};
use std::collections::BTreeMap;
use waybill_ledger::evidence::{LedgerSource, Level, SourceError};
use waybill_ledger::global::{GlobalLedger, Span};
use waybill_types::content::Opening;
use waybill_types::{Commitment, Offset, TopicId};

/// Which content goes into a receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Exactly the selected records. If their batches contain other records too, the receipt has format 4, which needs
    /// the parties' roots over those batches.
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

/// Streams a receipt with content of the topic with this id, verifying each piece first. The topic name in the
/// selection is used only in error messages.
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
        if extent == Extent::WholeBatches {
            cursor.widen(global)?;
        }
    }
    // Older verifiers do not know format 4, so it is used only where format 3 would disclose other records.
    let format = if choosing::is_needed(global, &cursors, read, io)? { Format::Records } else { Format::Batches };
    let mut writer = Writer::new(global, &known, &cursors, format)?;
    let mut exported = Exported::default();
    for cursor in &mut cursors {
        while let Some((section, mut batches)) = next_section(global, cursor, read, io)? {
            for stories in writer.section(section)?.chunk_by_mut(|left, right| left.batch() == right.batch()) {
                let disclosure = match batches.remove(stories[0].batch().start()) {
                    Some(Shown::Whole(opening)) => Disclosure::Batch(opening),
                    Some(Shown::Chosen(choice)) if format == Format::Records => choice.disclose(stories)?,
                    // The batch has gained records since the format was decided, as when another node's copy is read.
                    Some(Shown::Chosen(_)) => return Err(ExportError::NotCertified(stories[0].offset)),
                    None => Disclosure::Nothing,
                };
                writer.content(&disclosure, stories, read)?;
                stories.iter().for_each(|story| exported.add(story));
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
    pub(super) fn add(&mut self, story: &Story) {
        let records = story.content.as_ref().map_or(0, |content| content.count());
        self.records += records;
        self.without_content += story.last_offset.abs_diff(story.offset) + 1 - records;
        self.checks += story.checked_by().count() as u64;
        self.lacks_countersignature |= story.lacks_countersignature();
    }
}

/// What a receipt shows of a batch.
enum Shown {
    Whole(Opening),
    Chosen(Choice),
}

/// The batches that have content in the receipt, by their first offsets.
type Batches = BTreeMap<Offset, Shown>;

/// Builds the next section and returns it with its batches. The batches are read first, because the payloads that this
/// node has decide which `Rewrite` and which roots are their evidence.
fn next_section(
    global: &GlobalLedger,
    cursor: &mut Cursor<'_>,
    read: ReadBatch,
    io: &mut dyn ContentIo,
) -> Result<Option<(Section, Batches)>, ExportError> {
    let spans = cursor.spans()?;
    let mut offsets: Vec<_> = spans.iter().map(|span| span.batch.base_offset).collect();
    offsets.dedup();
    if offsets.is_empty() {
        return Ok(None);
    }
    let openings = io.open(cursor.view.ledger().partition, &offsets)?;
    let mut claimed = Vec::new();
    let mut batches = Batches::new();
    for (spans, opening) in
        spans.chunk_by(|left, right| left.batch.base_offset == right.batch.base_offset).zip(openings)
    {
        let mut spans = spans.to_vec();
        let first = spans[0].batch.base_offset;
        if let Some(opening) = opening {
            let commitment = opening.commitment();
            name_rewrite(global, cursor, &mut spans, commitment)?;
            match choosing::records_if_cut(cursor, &spans[0].batch, &opening, read)? {
                None => _ = batches.insert(first, Shown::Whole(opening)),
                Some(records) => {
                    let choice = Choice::new(cursor, &mut spans, &opening, commitment, &records)?;
                    batches.extend(choice.map(|choice| (first, Shown::Chosen(choice))));
                }
            }
        }
        claimed.append(&mut spans);
    }
    Ok(cursor.advance(claimed)?.map(|section| (section, batches)))
}

/// Makes the `Rewrite` that has led to this payload the evidence of one batch's spans, in place of the batch's first.
pub(super) fn name_rewrite(
    global: &GlobalLedger,
    cursor: &Cursor<'_>,
    spans: &mut [Span],
    payload: Commitment,
) -> Result<(), ExportError> {
    let batch = spans[0].batch.clone();
    if payload == batch.send.commitment {
        return Ok(());
    }
    let leaf = global.rewrite_to(cursor.view.ledger(), &batch, payload).map_err(SourceError::from)?;
    let covering = leaf.map(|leaf| cursor.view.certificate_covering(leaf)).transpose()?.flatten();
    let leaf = covering.and(leaf).ok_or(ExportError::NotCertified(batch.base_offset))?;
    for Span { evidence, .. } in spans {
        evidence.retain(|(level, ..)| *level != Level::Rewritten);
        evidence.push((Level::Rewritten, batch.sender.clone(), leaf));
        evidence.sort();
    }
    Ok(())
}
