//! This module collects the records that a search finds in one batch.

use super::Data;
use super::matcher::{Matcher, Verdict};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waybill_protocol::batch::{Canonical, read_each};
use waybill_reading::{KeyMatch, Part, Reading, Schemas};
use waybill_types::Offset;
use waybill_types::content::Record;

/// The maximum number of bytes that are returned of one matching record.
const RECORD_BYTES_MAX: usize = 1 << 20;
/// The maximum number of bytes that are returned of a neighbouring record, which the user only needs to recognise.
const NEIGHBOUR_BYTES_MAX: usize = 1 << 10;
/// The maximum number of bytes that are returned of the legible text of a key or value.
const LEGIBLE_BYTES_MAX: usize = 16 << 10;
const NEIGHBOURS_MAX: usize = 100;
/// The overhead that each record and each header is charged in addition to its bytes.
const ITEM_BYTES: usize = 64;

/// A batch with matching records. If a step ends within a batch, the next step returns the batch again with the
/// remaining matches.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Matched {
    /// The index of the batch's partition.
    pub partition: u32,
    /// The offset of the batch's first record.
    pub first: Offset,
    /// The offset of the batch's last record.
    pub last: Offset,
    /// The organisation that sent it.
    pub sender: String,
    /// When the batch was sequenced, in milliseconds since 1970.
    pub sent_ms: u64,
    /// The reason why a `read_committed` consumer does not get the batch, or `None` if it does.
    pub note: Option<String>,
    /// Whether it is the manifest of a file.
    pub is_file: bool,
    /// The records that match.
    pub records: Vec<Found>,
    /// The number of the batch's records that do not match.
    pub others: u64,
    /// The first few records that do not match. They are listed only in a search for an erasure.
    pub neighbours: Vec<Found>,
    /// What erasing the matches would do. It is set only in a search for an erasure.
    pub reach: Option<Reach>,
}

/// What an erasure does with the matches in one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reach {
    /// We sent the records, so they are erased at every organisation.
    Records,
    /// A partner sent the records to our topic, so the whole batch is erased at every organisation.
    WholeBatch,
    /// An organisation has been removed, so we can erase only our own copies, and only the whole batch.
    OwnCopy,
    /// The records are already deleted, and their copies are removed without an erasure.
    Deleted,
    /// Only their sender or the topic's owner can erase them.
    Nothing,
}

/// A record, within a limit on its size.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Found {
    /// The record's offset in its partition.
    pub offset: Offset,
    /// In milliseconds since 1970, by the producer's clock.
    pub timestamp_ms: i64,
    /// The record's key, or `None` if it is null.
    pub key: Option<Data>,
    /// The record's value, or `None` for a tombstone.
    pub value: Option<Data>,
    /// Names and values.
    pub headers: Vec<(Data, Option<Data>)>,
    /// Whether the key, the value or the headers were truncated.
    pub shortened: bool,
    /// The key in legible form. It is `None` if the key is null, or the node's release is 0.4 or earlier.
    #[serde(default)]
    pub key_reading: Option<Legible>,
    /// The value in legible form, if it is not null and the node sends it.
    #[serde(default)]
    pub value_reading: Option<Legible>,
    /// The reading under which the key has matched, unless it has exactly the wanted bytes.
    #[serde(default)]
    pub key_matched_as: Option<String>,
    /// Whether only one of the key's several fields has matched.
    #[serde(default)]
    pub is_key_partial: bool,
}

/// The [reading](Reading) of a key or value, within a limit on its size.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Legible {
    /// How the bytes were read, such as `Avro, schema 7`.
    pub name: String,
    /// The bytes as text.
    pub text: String,
    /// Whether the text was truncated.
    pub is_cut: bool,
    /// The size of the original bytes.
    pub bytes: u64,
}

/// How many more matches and bytes a step may return.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub matches: usize,
    pub bytes: usize,
}

/// The result of searching one batch.
pub(super) struct Sifted {
    pub batch: Matched,
    pub compared: u64,
    /// The first record that may match although it was not found to, and how many of them there are.
    pub in_doubt: Option<(Offset, Offset)>,
    /// The first match for which there was no room.
    pub stopped_at: Option<Offset>,
    pub room: Room,
}

impl Room {
    pub fn is_full(self) -> bool {
        self.matches == 0 || self.bytes == 0
    }
}

impl Matched {
    /// Compares the batch's records from the offset `from` on, and adds the matches for as long as there is room.
    pub(super) fn sift(
        self,
        payload: &Canonical,
        matcher: &Matcher,
        with_neighbours: bool,
        from: Offset,
        room: Room,
    ) -> Result<Sifted, String> {
        let mut next = self.first;
        let mut is_in_order = true;
        let mut sifted = Sifted { batch: self, compared: 0, in_doubt: None, stopped_at: None, room };
        let Sifted { batch, compared, in_doubt, stopped_at, room } = &mut sifted;
        let mut neighbour_bytes = 0;
        let take = |mut record: Record| {
            record.offset = record.offset.saturating_add(batch.first);
            // A partner's record must not pass for one of another batch, which would then be erased in its place.
            is_in_order &= (next..=batch.last).contains(&record.offset);
            next = record.offset.saturating_add(1);
            let is_due = record.offset >= from && stopped_at.is_none();
            match matcher.judge(&record) {
                Verdict::Match(_) if !is_due => {}
                Verdict::Match(_) if room.is_full() => *stopped_at = Some(record.offset),
                Verdict::Match(how) => {
                    let (found, bytes) = Found::matching(&record, how, matcher.schemas());
                    batch.records.push(found);
                    *room = Room { matches: room.matches - 1, bytes: room.bytes.saturating_sub(bytes) };
                }
                verdict => {
                    batch.others += 1;
                    if is_due && verdict == Verdict::InDoubt {
                        in_doubt.get_or_insert((record.offset, 0)).1 += 1;
                    }
                    if with_neighbours && batch.neighbours.len() < NEIGHBOURS_MAX {
                        let (found, bytes) = Found::of(&record, matcher.schemas(), NEIGHBOUR_BYTES_MAX);
                        batch.neighbours.push(found);
                        neighbour_bytes += bytes;
                    }
                }
            }
            *compared += u64::from(is_due && stopped_at.is_none());
        };
        read_each(payload, take).map_err(|error| error.to_string())?;
        if !batch.records.is_empty() {
            room.bytes = room.bytes.saturating_sub(neighbour_bytes);
        }
        if is_in_order { Ok(sifted) } else { Err("its records are out of order, or beyond its offsets".into()) }
    }
}

impl Found {
    /// Copies a record that has matched, and notes `how` its key did. Also returns the size of the copy.
    pub fn matching(record: &Record, how: Option<KeyMatch>, schemas: &Schemas) -> (Found, usize) {
        let (mut found, bytes) = Found::of(record, schemas, RECORD_BYTES_MAX);
        found.is_key_partial = how.as_ref().is_some_and(|how| !how.is_whole);
        found.key_matched_as = how.and_then(|how| how.reading);
        (found, bytes)
    }

    /// Copies up to `bytes_max` of a record, so that a large record's memory can be freed. Also returns the size of the
    /// copy.
    fn of(record: &Record, schemas: &Schemas, bytes_max: usize) -> (Found, usize) {
        let mut left = bytes_max;
        let mut shortened = false;
        let mut copy = |bytes: &Bytes| {
            let kept = &bytes[..bytes.len().min(left)];
            shortened |= kept.len() < bytes.len();
            left -= kept.len();
            // If the limit falls within a UTF-8 character, cut before that character, so that text stays valid text.
            let is_cut = |error: &std::str::Utf8Error| kept.len() < bytes.len() && error.error_len().is_none();
            let length = str::from_utf8(kept).err().filter(is_cut).map_or(kept.len(), |error| error.valid_up_to());
            Data(Bytes::copy_from_slice(&kept[..length]))
        };
        let key = record.key.as_ref().map(&mut copy);
        let value = record.value.as_ref().map(&mut copy);
        let headers = record.headers.iter().take(bytes_max / ITEM_BYTES);
        let headers: Vec<_> = headers.map(|(name, value)| (copy(name), value.as_ref().map(&mut copy))).collect();
        shortened |= headers.len() < record.headers.len();
        let legible = |part| Legible::of(part, schemas, bytes_max.min(LEGIBLE_BYTES_MAX));
        let key_reading = Part::key_of(record).map(legible);
        let value_reading = Part::value_of(record).map(legible);
        let legible_bytes: usize = key_reading.iter().chain(&value_reading).map(|it| it.text.len()).sum();
        let bytes = bytes_max - left + legible_bytes + ITEM_BYTES * (1 + headers.len());
        let found = Found {
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key,
            value,
            headers,
            shortened,
            key_reading,
            value_reading,
            key_matched_as: None,
            is_key_partial: false,
        };
        (found, bytes)
    }
}

impl Legible {
    /// Reads the whole of a part, and keeps up to `bytes_max` of its text.
    pub fn of(part: Part<'_>, schemas: &Schemas, bytes_max: usize) -> Self {
        let Reading { name, text, .. } = part.read(schemas);
        let kept = text[..text.floor_char_boundary(bytes_max)].to_owned();
        Legible { name, is_cut: kept.len() < text.len(), text: kept, bytes: part.bytes().len() as u64 }
    }
}

impl From<Found> for Record {
    fn from(Found { offset, timestamp_ms, key, value, headers, .. }: Found) -> Self {
        let bytes = |data: Option<Data>| data.map(|Data(bytes)| bytes);
        let headers = headers.into_iter().map(|(Data(name), value)| (name, bytes(value))).collect();
        Record { offset, timestamp_ms, key: bytes(key), value: bytes(value), headers }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_shortened_between_characters() {
        let record = Record { key: Some("k".into()), value: Some("üüü".into()), ..Record::default() };
        let (found, _) = Found::of(&record, &Schemas::default(), 4);
        assert_eq!((found.value, found.shortened), (Some("ü".into()), true));
        assert!(!Found::of(&record, &Schemas::default(), 7).0.shortened);
    }
}
