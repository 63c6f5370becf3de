//! This module collects the parts of a receipt's stories that a certificate shows.
//!
//! There is one entry for each batch, and its content is cut to fit on a sheet of paper.

use super::Mark;
use bytes::Bytes;
use std::collections::BTreeSet;
use waybill_ledger::evidence::Level;
use waybill_receipts::receipt::{Content, Event, Story};
use waybill_types::content::Record;
use waybill_types::{Offset, OrgId, hex};

/// The limits on how much content is shown. `assets/view.js` has the same numbers.
struct Room {
    records: usize,
    headers: usize,
    characters: usize,
    lines: usize,
}

const MARKED: Room = Room { records: 10, headers: 4, characters: 600, lines: 8 };
/// The limits for unmarked records, and for the keys and headers of all records.
const OTHERS: Room = Room { records: 2, headers: 0, characters: 80, lines: 1 };

pub(super) struct Batch {
    /// The batch's first story, without its records. The events and parties of the batch's other stories are merged
    /// into it.
    pub story: Story,
    pub rows: Vec<Row>,
    /// The number of records that did not get a row.
    pub left_out: usize,
    /// The offsets of the marked records that got a row.
    pub marked: Vec<Offset>,
}

/// A record, cut to size.
pub(super) struct Row {
    pub is_marked: bool,
    pub key: Excerpt,
    pub value: Excerpt,
    pub headers: Vec<(Excerpt, Excerpt)>,
    pub headers_left_out: usize,
}

/// The start of a key, a value or a header.
pub(super) enum Excerpt {
    Null,
    Empty,
    Shown {
        /// The part that is shown, in hexadecimal unless it is text.
        start: String,
        is_text: bool,
        /// The full size in bytes, if only a part is shown.
        whole_bytes: Option<usize>,
    },
}

impl Batch {
    pub fn new(mut story: Story, marks: &[Mark]) -> Self {
        let records = take_records(&mut story);
        let mut batch = Batch { story, rows: Vec::new(), left_out: 0, marked: Vec::new() };
        batch.add_records(records, marks);
        batch
    }

    /// Whether the story is about other offsets of this batch.
    pub fn has(&self, story: &Story) -> bool {
        (story.partition, story.events[0].leaf_index) == (self.story.partition, self.sent().leaf_index)
    }

    pub fn add(&mut self, mut story: Story, marks: &[Mark]) {
        self.add_records(take_records(&mut story), marks);
        let known = &mut self.story;
        story.events.retain(|event| known.events.iter().all(|it| it.leaf_index != event.leaf_index));
        known.events.extend(story.events);
        story.parties.retain(|party| !known.parties.contains(party));
        known.parties.extend(story.parties);
    }

    fn add_records(&mut self, records: Vec<Record>, marks: &[Mark]) {
        let partition = self.story.partition;
        let marks: Option<Vec<_>> = (!marks.is_empty())
            .then(|| marks.iter().filter(|mark| mark.partition.is_none_or(|only| only == partition)).collect());
        for record in records {
            let covers = |mark: &&Mark| (mark.first..=mark.last).contains(&record.offset);
            let is_marked = marks.as_ref().is_none_or(|marks| marks.iter().any(covers));
            let room = if is_marked { &MARKED } else { &OTHERS };
            if self.rows.iter().filter(|row| row.is_marked == is_marked).count() == room.records {
                self.left_out += 1;
                continue;
            }
            self.marked.extend(is_marked.then_some(record.offset));
            let header = |(name, value): &(Bytes, Option<Bytes>)| {
                (Excerpt::new(Some(name), &OTHERS), Excerpt::new(value.as_ref(), &OTHERS))
            };
            self.rows.push(Row {
                is_marked,
                key: Excerpt::new(record.key.as_ref(), &OTHERS),
                value: Excerpt::new(record.value.as_ref(), room),
                headers: record.headers.iter().take(room.headers).map(header).collect(),
                headers_left_out: record.headers.len().saturating_sub(room.headers),
            });
        }
    }

    /// Returns the event of the batch's sending, which comes first in every verified story.
    pub fn sent(&self) -> &Event {
        &self.story.events[0]
    }

    /// Returns the organisations that have signed for the batch, or have checked the file that it completes.
    pub fn receivers(&self) -> BTreeSet<&OrgId> {
        self.story.receivers().chain(self.story.checked_by()).collect()
    }

    pub fn shows(&self, level: Level) -> bool {
        self.story.events.iter().any(|event| event.level == level)
    }
}

fn take_records(story: &mut Story) -> Vec<Record> {
    match &mut story.content {
        Some(Content::Sent(records) | Content::Rewritten(records)) => std::mem::take(records),
        Some(Content::File(_)) | None => Vec::new(),
    }
}

impl Excerpt {
    fn new(bytes: Option<&Bytes>, &Room { characters, lines, .. }: &Room) -> Self {
        let Some(bytes) = bytes else { return Excerpt::Null };
        if bytes.is_empty() {
            return Excerpt::Empty;
        }
        let is_binary = |it: char| it.is_control() && !matches!(it, '\t' | '\n' | '\r');
        let (start, is_text, is_whole) = match str::from_utf8(bytes) {
            Ok(text) if !text.contains(is_binary) => {
                let start: String = text.chars().take(characters).collect();
                let start = start.split('\n').take(lines).collect::<Vec<_>>().join("\n");
                let is_whole = start.len() == text.len();
                (start, true, is_whole)
            }
            _ => (hex::encode(&bytes[..bytes.len().min(characters / 2)]), false, bytes.len() <= characters / 2),
        };
        Excerpt::Shown { start, is_text, whole_bytes: (!is_whole).then_some(bytes.len()) }
    }
}
