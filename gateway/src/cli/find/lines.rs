//! Formats records as lines of a table. Other people have written the records, so their content is quoted and escaped.

use crate::cli::output::remark;
use bytes::Bytes;
use waybill_admin::operations::search::{Data, Found, Legible, Matched};
use waybill_protocol::text::plain;
use waybill_reading::{Part, Schemas};
use waybill_types::calendar::utc;
use waybill_types::columns::{Column, Columns};
use waybill_types::hex;

pub(in crate::cli) const COLUMNS: Columns<5> = Columns([
    Column::left("PARTITION", 9),
    Column::left("OFFSET", 10),
    Column::left("SENT (UTC)", 24),
    Column::left("BY", 10),
    Column::rest("KEY AND VALUE"),
]);
const CHARACTERS_SHOWN: usize = 80;
const RECORDS_LISTED: usize = 20;

/// Returns each match with its batch.
pub(in crate::cli) fn all_in(batches: &[Matched]) -> Vec<(&Matched, &Found)> {
    batches.iter().flat_map(|batch| batch.records.iter().map(move |record| (batch, record))).collect()
}

/// Lists the first of these records on standard error, and counts the rest.
pub(in crate::cli) fn list(records: &[(&Matched, &Found)]) {
    remark(&COLUMNS.heading());
    records.iter().take(RECORDS_LISTED).for_each(|(batch, record)| remark(&line(batch, record)));
    if records.len() > RECORDS_LISTED {
        remark(&format!("and {} more", records.len() - RECORDS_LISTED));
    }
}

/// Formats one record of a batch as a line, which ends with how its key and its value were read.
pub(in crate::cli) fn line(batch: &Matched, record: &Found) -> String {
    let Matched { partition, sender, .. } = batch;
    let parts = [(&record.key, &record.key_reading), (&record.value, &record.value_reading)];
    let [key, value] = parts.map(|(data, legible)| data.as_ref().map(|data| preview(data, legible.as_ref())));
    let mut names = Vec::from_iter([&key, &value].into_iter().flatten().map(|(_, name)| name.as_str()));
    names.dedup();
    let names = if names.is_empty() { String::new() } else { format!("  [{}]", names.join("; ")) };
    let [key, value] = [&key, &value].map(|part| part.as_ref().map_or("null", |(shown, _)| shown));
    let note = batch.note.as_ref().map(|note| format!("  ({note})")).unwrap_or_default();
    let content = format!("{key}  {value}{note}{names}");
    plain(&COLUMNS.row([partition, &record.offset, &utc(batch.sent_ms), sender, &content]))
}

/// Drops the headers, and the parts of the key and value that a line would not show.
pub(super) fn shorten(record: &mut Found) {
    record.headers = Vec::new();
    let bytes_max = char::MAX.len_utf8() * (CHARACTERS_SHOWN + 1);
    for Data(bytes) in [&mut record.key, &mut record.value].into_iter().flatten() {
        let length =
            str::from_utf8(bytes).map_or(bytes.len().min(bytes_max), |text| text.floor_char_boundary(bytes_max));
        *bytes = Bytes::copy_from_slice(&bytes[..length]);
    }
    for legible in [&mut record.key_reading, &mut record.value_reading].into_iter().flatten() {
        legible.is_cut |= legible.text.len() > bytes_max;
        legible.text = legible.text[..legible.text.floor_char_boundary(bytes_max)].to_owned();
    }
}

/// Returns the start of a key or value, and the name of its reading. A node of release 0.4 sends no reading.
fn preview(Data(bytes): &Data, legible: Option<&Legible>) -> (String, String) {
    let read_here = || Legible::of(Part::key(bytes), &Schemas::default(), usize::MAX);
    let Legible { name, text, is_cut, .. } = legible.cloned().unwrap_or_else(read_here);
    let (shown, is_whole) = if name.starts_with("not understood") {
        let start = &bytes[..bytes.len().min(CHARACTERS_SHOWN / 2)];
        (format!("0x{}", hex::encode(start)), start.len() == bytes.len())
    } else {
        let line = if text.contains('\n') { Vec::from_iter(text.lines().map(str::trim)).join(" ") } else { text };
        let start: String = line.chars().take(CHARACTERS_SHOWN).collect();
        (format!("{start:?}"), start.len() == line.len() && !is_cut)
    };
    (if is_whole { shown } else { shown + "..." }, name)
}
