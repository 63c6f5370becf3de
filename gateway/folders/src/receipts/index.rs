//! Builds a receipt's CSV index, in which a clerk looks for an order's number with `grep`.

use std::collections::BTreeMap;
use waybill_ledger::global::SentBatch;
use waybill_protocol::batch::read_for_receipt;
use waybill_reading::{Part, Reading, Schemas};
use waybill_receipts::statement::csv;
use waybill_types::calendar::utc;
use waybill_types::content::{Opening, Record};
use waybill_types::{Offset, hex};

const COLUMNS: [&str; 8] = ["first_offset", "last_offset", "sent_utc", "sender", "key", "file", "reading", "value"];
/// A batch's rows take at most this many times the batch's own size, since a small batch can decompress to millions of
/// records.
const GROWTH_MAX: usize = 32;
const KEY_BYTES_MAX: usize = 1024;
/// How much is kept of a value without a key. A document has its number and its parties near its start.
const VALUE_BYTES_MAX: usize = 2048;

/// What a row says of one record: its key or else the start of its value, and how that was read.
#[derive(Debug, Default, PartialEq, Eq)]
struct Entry {
    key: String,
    reading: String,
    value: String,
}

/// Builds the index. It has a row for each record that the receipt shows, and one for each batch without such records.
/// A file's key is its name.
pub(super) fn index(
    batches: &[SentBatch],
    openings: &BTreeMap<Offset, Opening>,
    files: &BTreeMap<Offset, String>,
    schemas: &Schemas,
) -> String {
    let mut index = csv::header(&COLUMNS);
    for batch in batches {
        let (first, last) = batch.offsets().into_inner();
        let sent = utc(batch.time_ms);
        let file = files.get(&first).and_then(|name| name.rsplit('/').next()).unwrap_or_default();
        let row = |first: Offset, last: Offset, Entry { key, reading, value }| {
            csv::row(&[
                &*first.to_string(),
                &last.to_string(),
                &sent,
                batch.sender.as_str(),
                &key,
                file,
                &reading,
                &value,
            ])
        };
        // This cannot fail, because the export has already read the batch.
        let records =
            openings.get(&first).and_then(|opening| read_for_receipt(&opening.batch).ok()).unwrap_or_default();
        let start = index.len();
        for record in &records {
            let offset = first + record.offset;
            if index.len() - start > GROWTH_MAX * batch.send.size_bytes as usize {
                index += &row(
                    offset,
                    last,
                    Entry { key: "(further keys are only in the receipt)".into(), ..Entry::default() },
                );
                break;
            }
            index += &row(offset, offset, Entry::of(record, schemas));
        }
        if index.len() == start {
            index += &row(first, last, Entry::default());
        }
    }
    index
}

impl Entry {
    fn of(record: &Record, schemas: &Schemas) -> Entry {
        if let Some(key) = Part::key_of(record).filter(|key| !key.bytes().is_empty()) {
            let reading = key.read(schemas);
            let start = &key.bytes()[..key.bytes().len().min(KEY_BYTES_MAX)];
            let key = match reading.is_understood {
                // A key in UTF-8 is not laid out, so that it is found as its producer wrote it.
                true if reading.name.starts_with("UTF-8") => String::from_utf8_lossy(start).into_owned(),
                true => reading.in_one_line(KEY_BYTES_MAX),
                false => format!("hex {}", hex::encode(start)),
            };
            return Entry { key, reading: reading.name, value: String::new() };
        }
        let Some(mut reading) = Part::value_of(record).map(|value| value.read(schemas)) else {
            return Entry::default();
        };
        // The tags and namespaces of an XML invoice would fill the entry before its number comes.
        if reading.name.ends_with("XML") {
            reading.text = without_tags(&reading);
        }
        let value = if reading.is_understood { reading.in_one_line(VALUE_BYTES_MAX) } else { String::new() };
        Entry { key: String::new(), reading: reading.name, value }
    }
}

/// Keeps the content of elements, and the values of their attributes unless those are URIs.
fn without_tags(Reading { text, .. }: &Reading) -> String {
    let mut words = Vec::new();
    for piece in text.split('<') {
        let (tag, content) =
            piece.strip_prefix("![CDATA[").map(|data| ("", data)).or(piece.split_once('>')).unwrap_or(("", piece));
        let values = tag.split(['"', '\'']).skip(1).step_by(2);
        words.extend(
            values.filter(|value| !tag.starts_with('?') && !value.contains("://") && !value.starts_with("urn:")),
        );
        words.push(content);
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_the_key_or_else_the_start_of_the_value() {
        let entry = |key: Option<&'static [u8]>, value: &'static [u8]| {
            let record = Record { key: key.map(Into::into), value: Some(value.into()), ..Record::default() };
            let Entry { key, reading, value } = Entry::of(&record, &Schemas::default());
            format!("{key}|{reading}|{value}")
        };
        assert_eq!(entry(Some(b"\0\0\0\0\0\0\x12\x67"), b"v"), "4711|64-bit integer|");
        assert_eq!(entry(Some(br#"{"id":4711}"#), b"v"), r#"{"id":4711}|UTF-8 text, JSON|"#);
        assert_eq!(entry(Some(b"\x01\x02\x03"), b"v"), "hex 010203|not understood: binary|");
        assert_eq!(entry(None, b"UNH+1'NAD+M\xfcller'"), "|Windows-1252 text, EDIFACT|UNH+1' NAD+Müller'");
        let invoice = br#"<?xml version="1.0"?><I xmlns="urn:oasis" no="7"><ID>4711</ID><N>bolts</N></I>"#;
        assert_eq!(entry(None, invoice), "|UTF-8 text, XML|7 4711 bolts");
        assert_eq!(entry(None, b"%PDF-1.7"), "|not understood: PDF|");
    }
}
