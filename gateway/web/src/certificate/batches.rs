//! This module collects the parts of a receipt's stories that a certificate shows.
//!
//! There is one entry for each batch. Its marked records are read and laid out, as far as a printout has room for them.
//! `assets/records.js` measures in the same way.

use super::Mark;
use bytes::Bytes;
use std::collections::BTreeSet;
use waybill_ledger::evidence::Level;
use waybill_reading::{Part, Reading, Schemas};
use waybill_receipts::receipt::{Content, Event, Story};
use waybill_types::content::Record;
use waybill_types::{Offset, OrgId};

/// How many printed pages the records of one certificate may fill.
pub(super) const PAGES_MAX: usize = 30;
/// What the style sheet fits on a page of A4 or Letter.
const LINES_PER_PAGE: usize = 68;
const COLUMNS: usize = 88;
/// What a record's frame and labels take, and the space around a header.
const LINES_PER_RECORD: usize = 3;
const LINES_PER_HEADER: usize = 1;

/// The lines that are left on the printout.
pub(super) struct Room {
    lines: usize,
}

pub(super) struct Batch {
    /// The batch's first story, without its records. The events and parties of the batch's other stories are merged
    /// into it.
    pub story: Story,
    /// The offsets of the marked records.
    pub marked: Vec<Offset>,
    /// The first of those records, as far as there is room.
    pub rows: Vec<Row>,
    /// The number of records that the receipt contains and that are not marked.
    pub others: usize,
}

/// A record in legible form. A null key or value is `None`.
pub(super) struct Row {
    pub key: Option<Excerpt>,
    pub value: Option<Excerpt>,
    pub headers: Vec<(Option<Excerpt>, Option<Excerpt>)>,
    has_all_headers: bool,
}

/// A key, a value or a header, as far as there is room.
pub(super) struct Excerpt {
    /// The size of the original.
    pub bytes: usize,
    /// The name of the reading.
    pub reading: String,
    pub is_understood: bool,
    pub start: String,
    is_cut: bool,
}

impl Batch {
    /// Begins a batch with its first story, from which the records have been [taken](take_records).
    pub fn new(story: Story) -> Self {
        Batch { story, marked: Vec::new(), rows: Vec::new(), others: 0 }
    }

    /// Whether the story is about other offsets of this batch.
    pub fn has(&self, story: &Story) -> bool {
        (story.partition, story.events[0].leaf_index) == (self.story.partition, self.sent().leaf_index)
    }

    /// Adds the evidence of another story of this batch.
    pub fn merge(&mut self, mut story: Story) {
        let known = &mut self.story;
        story.events.retain(|event| known.events.iter().all(|it| it.leaf_index != event.leaf_index));
        known.events.extend(story.events);
        story.parties.retain(|party| !known.parties.contains(party));
        known.parties.extend(story.parties);
    }

    pub fn add_records(&mut self, records: &[Record], marks: &[Mark], schemas: &Schemas, room: &mut Room) {
        for record in records {
            if !Mark::any_covers(marks, self.story.partition, record.offset) {
                self.others += 1;
                continue;
            }
            self.marked.push(record.offset);
            self.rows.extend(room.begins(LINES_PER_RECORD).then(|| Row::new(record, schemas, room)));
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

    /// Whether the batch is sealed, and nothing that a receiver has signed shows that it could read it.
    pub fn is_ciphertext_to(&self, receiver: &OrgId) -> bool {
        self.story.is_sealed() && !self.story.has_read(receiver)
    }

    pub fn shows(&self, level: Level) -> bool {
        self.story.events.iter().any(|event| event.level == level)
    }
}

/// Takes the records out of a story, which still says what kind of content it had.
pub(super) fn take_records(story: &mut Story) -> Vec<Record> {
    match &mut story.content {
        Some(Content::Sent(records) | Content::Rewritten(records)) => std::mem::take(records),
        Some(Content::File(_)) | None => Vec::new(),
    }
}

impl Row {
    fn new(record: &Record, schemas: &Schemas, room: &mut Room) -> Self {
        let read = |part: Option<Part<'_>>, room: &mut Room| {
            let part = part?;
            let Reading { name, text, is_understood } = part.read(schemas);
            let start = room.fit(&text).to_owned();
            Some(Excerpt {
                bytes: part.bytes().len(),
                reading: name,
                is_understood,
                is_cut: start.len() < text.len(),
                start,
            })
        };
        // The value gets its room before the headers, although it is printed after them.
        let key = read(Part::key_of(record), room);
        let value = read(Part::value_of(record), room);
        let header = |(name, value): &(Bytes, Option<Bytes>)| {
            let fits = room.begins(LINES_PER_HEADER);
            fits.then(|| (read(Some(Part::value(name)), room), read(value.as_deref().map(Part::header), room)))
        };
        let headers = Vec::from_iter(record.headers.iter().map_while(header));
        Row { key, value, has_all_headers: headers.len() == record.headers.len(), headers }
    }

    /// Whether any of the record is left out for lack of room.
    pub fn is_cut(&self) -> bool {
        let of_headers = self.headers.iter().flat_map(|(name, value)| [name, value]);
        !self.has_all_headers || of_headers.chain([&self.key, &self.value]).flatten().any(|excerpt| excerpt.is_cut)
    }
}

impl Room {
    /// The room of a whole certificate.
    pub fn of_printout() -> Self {
        Room { lines: PAGES_MAX * LINES_PER_PAGE }
    }

    /// Whether there is room to begin something that takes these lines besides its text. If so, they are spent.
    fn begins(&mut self, lines: usize) -> bool {
        self.lines = self.lines.saturating_sub(lines);
        self.lines > 0
    }

    /// Spends the lines of a text, and returns as much of its start as fits.
    fn fit<'a>(&mut self, text: &'a str) -> &'a str {
        let mut column = COLUMNS;
        for (position, character) in text.char_indices() {
            let width = match character {
                '\t' => 8,
                // Characters from Hangul on may be twice as wide as others.
                '\u{1100}'.. => 2,
                _ => 1,
            };
            if column + width > COLUMNS {
                let Some(left) = self.lines.checked_sub(1) else { return &text[..position] };
                self.lines = left;
                column = 0;
            }
            column = if character == '\n' { COLUMNS } else { column + width };
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_empty_and_wide_lines_all_use_up_the_room() {
        let fitting = |text: &str| Room { lines: 2 }.fit(text).chars().count();
        assert_eq!(fitting(&"a".repeat(1000)), 2 * COLUMNS);
        assert_eq!(fitting(&"語".repeat(1000)), COLUMNS);
        assert_eq!(fitting("\n\n\n\n"), 2);
        assert_eq!(fitting("one\ntwo"), 7);
    }
}
