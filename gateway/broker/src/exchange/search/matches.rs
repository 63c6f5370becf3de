//! What a search finds in one batch.

use super::{Criteria, Data};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waybill_ledger::receipt::Record;
use waybill_protocol::batch::{Canonical, read_each};
use waybill_types::Offset;

/// The most that is given out of one matching record.
const RECORD_BYTES_MAX: usize = 1 << 20;
/// The same for a neighbour, which only has to be recognised.
const NEIGHBOUR_BYTES_MAX: usize = 1 << 10;
const NEIGHBOURS_MAX: usize = 100;
/// What a record or a header counts for beside its bytes.
const ITEM_BYTES: usize = 64;

/// A batch with matching records. If a step ends within one, the next step has it again with the rest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Matched {
    /// Its partition.
    pub partition: u32,
    /// Its first offset.
    pub first: Offset,
    /// Its last.
    pub last: Offset,
    /// The organisation that sent it.
    pub sender: String,
    /// When it was ordered, in milliseconds since 1970.
    pub sent_ms: u64,
    /// Why a `read_committed` consumer does not get it, if it does not.
    pub note: Option<String>,
    /// Whether it is the manifest of a file.
    pub is_file: bool,
    /// Those that match.
    pub records: Vec<Found>,
    /// How many of its records do not.
    pub others: u64,
    /// The first of those, in a search for an erasure.
    pub neighbours: Vec<Found>,
    /// What that erasure would do.
    pub reach: Option<Reach>,
}

/// What an erasure does with the matches in one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reach {
    /// We sent them, and they go everywhere.
    Records,
    /// A partner sent them to our topic, so the whole batch goes everywhere.
    WholeBatch,
    /// After a removal, our copies of the whole batch go, and nobody else's.
    OwnCopy,
    /// They are deleted, and their copies go without an erasure.
    Deleted,
    /// Only their sender or the topic's owner can erase them.
    Nothing,
}

/// A record, within a limit on its size.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Found {
    /// Its offset.
    pub offset: Offset,
    /// In milliseconds since 1970, by the producer's clock.
    pub timestamp_ms: i64,
    /// Its key, unless that is null.
    pub key: Option<Data>,
    /// Its value, unless it is a tombstone.
    pub value: Option<Data>,
    /// Names and values.
    pub headers: Vec<(Data, Option<Data>)>,
    /// Whether these are only the beginning.
    pub shortened: bool,
}

/// How much a step may still give out.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub matches: usize,
    pub bytes: usize,
}

/// One reading of a batch.
pub(super) struct Sifted {
    pub batch: Matched,
    pub compared: u64,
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
    /// Fills in the records from an offset on.
    pub(super) fn sift(
        self,
        payload: &Canonical,
        (criteria, with_neighbours): (&Criteria, bool),
        from: Offset,
        room: Room,
    ) -> Result<Sifted, String> {
        let matches = criteria.matcher();
        let mut next = self.first;
        let mut is_in_order = true;
        let mut sifted = Sifted { batch: self, compared: 0, stopped_at: None, room };
        let Sifted { batch, compared, stopped_at, room } = &mut sifted;
        let mut neighbour_bytes = 0;
        let take = |mut record: Record| {
            record.offset = record.offset.saturating_add(batch.first);
            // A partner's record must not pass for one of another batch, which would then be erased in its place.
            is_in_order &= (next..=batch.last).contains(&record.offset);
            next = record.offset.saturating_add(1);
            let is_due = record.offset >= from && stopped_at.is_none();
            if !matches(&record) {
                batch.others += 1;
                if with_neighbours && batch.neighbours.len() < NEIGHBOURS_MAX {
                    let (found, bytes) = Found::of(&record, NEIGHBOUR_BYTES_MAX);
                    batch.neighbours.push(found);
                    neighbour_bytes += bytes;
                }
            } else if is_due && room.is_full() {
                *stopped_at = Some(record.offset);
            } else if is_due {
                let (found, bytes) = Found::of(&record, RECORD_BYTES_MAX);
                batch.records.push(found);
                *room = Room { matches: room.matches - 1, bytes: room.bytes.saturating_sub(bytes) };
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
    /// Copies, so that a large record's memory is freed. Also returns the size of the copy.
    fn of(record: &Record, bytes_max: usize) -> (Found, usize) {
        let mut left = bytes_max;
        let mut shortened = false;
        let mut copy = |bytes: &Bytes| {
            let kept = &bytes[..bytes.len().min(left)];
            shortened |= kept.len() < bytes.len();
            left -= kept.len();
            // Text stays text where the limit falls within a character.
            let is_cut = |error: &std::str::Utf8Error| kept.len() < bytes.len() && error.error_len().is_none();
            let length = str::from_utf8(kept).err().filter(is_cut).map_or(kept.len(), |error| error.valid_up_to());
            Data(Bytes::copy_from_slice(&kept[..length]))
        };
        let key = record.key.as_ref().map(&mut copy);
        let value = record.value.as_ref().map(&mut copy);
        let headers = record.headers.iter().take(bytes_max / ITEM_BYTES);
        let headers: Vec<_> = headers.map(|(name, value)| (copy(name), value.as_ref().map(&mut copy))).collect();
        shortened |= headers.len() < record.headers.len();
        let bytes = bytes_max - left + ITEM_BYTES * (1 + headers.len());
        (Found { offset: record.offset, timestamp_ms: record.timestamp_ms, key, value, headers, shortened }, bytes)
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
        let (found, _) = Found::of(&record, 4);
        assert_eq!((found.value, found.shortened), (Some("ü".into()), true));
        assert!(!Found::of(&record, 7).0.shortened);
    }
}
