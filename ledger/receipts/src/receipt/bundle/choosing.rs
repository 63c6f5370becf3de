//! This module adds to an export what it needs to show only chosen records of a batch: each party's root over the
//! batch's records, and the path from the chosen ones to that root.

use super::content::{ContentIo, name_rewrite};
use super::export::{Cursor, Writer, joined};
use super::{Exported, Format, Selection};
use crate::receipt::content::Disclosure;
use crate::receipt::{ExportError, Obstacle, ReadBatch, Story, VerifyError};
use std::collections::BTreeMap;
use waybill_ledger::evidence::{ChosenRecords, LedgerSource, Level, RecordTree, SourceError};
use waybill_ledger::global::{Covered, GlobalLedger, SentBatch, Span};
use waybill_types::content::{Opening, Record};
use waybill_types::receive::ReceivedBatch;
use waybill_types::{Commitment, Digest, LedgerEntry, LedgerId, Offset, OrgId, TopicId};

/// The proof of the selected records of one batch.
pub(super) struct Choice(ChosenRecords);

/// Whether any batch has both selected records and others.
pub(super) fn is_needed(
    global: &GlobalLedger,
    cursors: &[Cursor<'_>],
    read: ReadBatch,
    io: &mut dyn ContentIo,
) -> Result<bool, ExportError> {
    for cursor in cursors {
        let ledger = cursor.view.ledger();
        for offsets in cursor.cut_batches(global)? {
            let batch = global.sent_at(ledger, *offsets.start()).map_err(SourceError::from)?;
            let opening = io.open(ledger.partition, &[*offsets.start()])?.pop().flatten();
            if let Some((batch, opening)) = batch.zip(opening)
                && let Some(records) = records_if_cut(cursor, &batch, &opening, read)?
                && records.iter().any(|record| is_selected(cursor, &batch, record))
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns all records of a payload, if it has any that are not selected.
pub(super) fn records_if_cut(
    cursor: &Cursor<'_>,
    batch: &SentBatch,
    opening: &Opening,
    read: ReadBatch,
) -> Result<Option<Vec<Record>>, ExportError> {
    if cursor.selects(batch.offsets()) {
        return Ok(None);
    }
    let partition = cursor.view.ledger().partition;
    let unreadable = |reason| VerifyError::Content { partition, offset: batch.base_offset, reason };
    let records = read(&opening.batch).map_err(unreadable)?;
    Ok(Some(records).filter(|records| !records.iter().all(|record| is_selected(cursor, batch, record))))
}

fn is_selected(cursor: &Cursor<'_>, batch: &SentBatch, record: &Record) -> bool {
    let offset = batch.base_offset.saturating_add(record.offset);
    cursor.selects(offset..=offset)
}

impl Choice {
    /// Proves the records within one batch's spans. It adds the parties' roots to the spans, and cuts them to the
    /// offsets that have a record. Returns `None`, and leaves the spans alone, if compaction or an erasure has removed
    /// every record within them.
    pub fn new(
        cursor: &Cursor<'_>,
        spans: &mut Vec<Span>,
        opening: &Opening,
        commitment: Commitment,
        records: &[Record],
    ) -> Result<Option<Self>, ExportError> {
        let batch = spans[0].batch.clone();
        let (first, last) = batch.offsets().into_inner();
        let offsets: Vec<_> = records.iter().map(|record| first.saturating_add(record.offset)).collect();
        let mut shown = Vec::new();
        for span in spans.iter() {
            let within = offsets.iter().filter(|offset| (span.first..=span.last).contains(offset));
            let runs = joined(within.map(|offset| *offset..=*offset).collect());
            shown.extend(runs.into_iter().map(|run| Span { first: *run.start(), last: *run.end(), ..span.clone() }));
        }
        if shown.is_empty() {
            return Ok(None);
        }

        let others = records.iter().filter(|record| !is_selected(cursor, &batch, record)).count() as u64;
        let partition = cursor.view.ledger().partition;
        let refusal = |obstacle| ExportError::PartOfBatch { partition, first, last, others, obstacle };
        if is_too_large(records) {
            return Err(refusal(Obstacle::TooLarge));
        }
        let tree = RecordTree::new(opening, records);
        let digest = tree.digest(&ReceivedBatch { sender: batch.sender.clone(), first, last, commitment });
        let level = if commitment == batch.send.commitment { Level::Itemised } else { Level::ReItemised };
        let mut leaves = BTreeMap::new();
        for span in &mut shown {
            for party in parties(span) {
                let leaf = match leaves.get(&party) {
                    Some(leaf) => *leaf,
                    None => leaf_with(cursor, &batch, level, &party, &digest)?.map_err(refusal)?,
                };
                leaves.insert(party.clone(), leaf);
                span.evidence.push((level, party, leaf));
            }
            span.evidence.sort();
        }
        *spans = shown;
        let is_shown = |offset: Offset| spans.iter().any(|span| (span.first..=span.last).contains(&(first + offset)));
        Ok(Some(Choice(tree.choose(commitment, is_shown))))
    }

    /// Returns the proof for the stories of the batch in one section, which may not have had room for all its spans.
    pub fn disclose(self, stories: &[Story]) -> Result<Disclosure, ExportError> {
        let Some(last) = stories.last() else { return Ok(Disclosure::Nothing) };
        let narrowed = self.0.narrow(|offset| offset <= last.last_offset - last.batch().start());
        narrowed.map(Disclosure::Records).ok_or(ExportError::NoContent)
    }
}

/// Whether these records are certainly beyond the limits within which parties sign a root.
fn is_too_large(records: &[Record]) -> bool {
    let items: usize = records.iter().map(|record| 1 + record.headers.len()).sum();
    let parts = records.iter().flat_map(|record| [&record.key, &record.value]).flatten();
    items > RecordTree::ITEMS_MAX || parts.map(|part| part.len() as u64).sum::<u64>() > RecordTree::BYTES_MAX
}

/// Returns the sender and the receivers that a span's evidence names, each once.
fn parties(span: &Span) -> Vec<OrgId> {
    let signatures =
        span.evidence.iter().filter(|(level, ..)| matches!(level, Level::Sent | Level::Received | Level::Rechecked));
    let mut parties = Vec::new();
    for (_, org, _) in signatures {
        parties.extend((!parties.contains(org)).then(|| org.clone()));
    }
    parties
}

/// Returns the leaf in which a party has signed this digest for a batch, or else why there is none.
fn leaf_with(
    cursor: &Cursor<'_>,
    batch: &SentBatch,
    level: Level,
    party: &OrgId,
    digest: &Digest,
) -> Result<Result<u64, Obstacle>, SourceError> {
    let index = cursor.view.record_roots(batch, level, party)?;
    let leaf = index.map(|index| cursor.view.signed_leaf(index)).transpose()?.flatten();
    Ok(match index.zip(leaf.map(|signed| signed.leaf.entry)) {
        Some((index, LedgerEntry::RecordRoots(roots))) if roots.digests.contains(digest) => Ok(index),
        // The party's root may be that of another rewrite, which it has yet to replace.
        Some(_) if level == Level::Itemised => Err(Obstacle::Differs(party.clone())),
        _ => Err(Obstacle::Unsigned(party.clone())),
    })
}

/// Returns the first batch that the selection cuts, and for whose single records a party has not signed so far. It
/// reads no payload, so an export can cheaply wait for roots that are on their way.
///
/// `rewrites_of` says how often the batch at an offset is known to have been rewritten. An export reads the newest
/// payload, which exists before the global ledger has its `Rewrite`.
pub fn first_without_roots(
    global: &GlobalLedger,
    topic: TopicId,
    selection: &Selection,
    rewrites_of: impl Fn(LedgerId, Offset) -> Result<usize, SourceError>,
) -> Result<Option<(LedgerId, Offset)>, ExportError> {
    let known = global.topic_by_id(topic).ok_or_else(|| ExportError::UnknownTopic(selection.topic.clone()))?;
    for cursor in Cursor::all(global, &known, selection)? {
        let ledger = cursor.view.ledger();
        for offsets in cursor.cut_batches(global)? {
            let Some(span) = cursor.view.spans(offsets, 1)?.pop() else { continue };
            let payloads = global.payloads_of(ledger, std::slice::from_ref(&span.batch)).map_err(SourceError::from)?;
            let revision = payloads.len().saturating_sub(1).max(rewrites_of(ledger, span.first)?) as u32;
            let is_asked_for = |party: &OrgId| {
                *party == span.batch.sender || selection.receiver.as_ref().is_none_or(|only| only == party)
            };
            for party in parties(&span).into_iter().filter(is_asked_for) {
                let signed = global.stated(ledger, Level::of_record_roots(revision), &party, span.first);
                if signed.map_err(SourceError::from)?.is_none_or(|signed| signed.reason < Covered::revision(revision)) {
                    return Ok(Some((ledger, span.first)));
                }
            }
        }
    }
    Ok(None)
}

/// Exports the evidence of whole batches together with their parties' roots, as format 4 without content. With it,
/// [`cut_to_records`](super::cut_to_records) can later reduce a receipt that has these batches whole. Returns `None` if
/// no party has signed a root for any of them.
pub fn export_record_roots(
    global: &GlobalLedger,
    topic: TopicId,
    selection: &Selection,
) -> Result<Option<(Vec<u8>, Exported)>, ExportError> {
    let known = global.topic_by_id(topic).ok_or_else(|| ExportError::UnknownTopic(selection.topic.clone()))?;
    let mut cursors = Cursor::all(global, &known, selection)?;
    let mut writer = Writer::new(global, &known, &cursors, Format::Records)?;
    let mut exported = Exported::default();
    let mut has_roots = false;
    for cursor in &mut cursors {
        loop {
            let mut spans = cursor.spans()?;
            for of_batch in spans.chunk_by_mut(|left, right| left.batch.base_offset == right.batch.base_offset) {
                has_roots |= add_all_roots(global, cursor, of_batch)?;
            }
            let Some(section) = cursor.advance(spans)? else { break };
            for stories in writer.section(section)?.chunk_by_mut(|left, right| left.batch() == right.batch()) {
                writer.content(&Disclosure::Nothing, stories, |_| Ok(Vec::new()))?;
                stories.iter().for_each(|story| exported.add(story));
            }
        }
    }
    let file = writer.finish(selection, &cursors)?;
    Ok(has_roots.then_some((file, exported)))
}

/// Adds to one batch's spans the roots over the batch as it was sent and as it was last rewritten. Returns whether
/// there are any.
fn add_all_roots(global: &GlobalLedger, cursor: &Cursor<'_>, spans: &mut [Span]) -> Result<bool, ExportError> {
    let batch = spans[0].batch.clone();
    let payloads = global.payloads_of(cursor.view.ledger(), std::slice::from_ref(&batch)).map_err(SourceError::from)?;
    let mut levels = vec![Level::Itemised];
    if let [_, .., (_, newest)] = &payloads[..] {
        name_rewrite(global, cursor, spans, *newest)?;
        levels.push(Level::ReItemised);
    }
    let mut has_roots = false;
    for span in spans {
        for party in parties(span) {
            for level in &levels {
                let leaf = cursor.view.record_roots(&batch, *level, &party)?;
                has_roots |= leaf.is_some();
                span.evidence.extend(leaf.map(|leaf| (*level, party.clone(), leaf)));
            }
        }
        span.evidence.sort();
    }
    Ok(has_roots)
}
