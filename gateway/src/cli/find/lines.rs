//! Formats records as lines of a table. Other people have written the records, so their content is quoted and escaped.

use bytes::Bytes;
use waybill_admin::operations::search::{Data, Found, Matched};
use waybill_protocol::text::plain;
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

/// Formats one record of a batch as a line.
pub(in crate::cli) fn line(batch: &Matched, record: &Found) -> String {
    let Matched { partition, sender, .. } = batch;
    let key = preview(record.key.as_ref());
    let value = preview(record.value.as_ref());
    let note = batch.note.as_ref().map(|note| format!("  ({note})")).unwrap_or_default();
    plain(&COLUMNS.row([partition, &record.offset, &utc(batch.sent_ms), sender, &format!("{key}  {value}{note}")]))
}

/// Drops the headers, and the parts of the key and value that a line would not show.
pub(super) fn shorten(record: &mut Found) {
    record.headers = Vec::new();
    for Data(bytes) in [&mut record.key, &mut record.value].into_iter().flatten() {
        let bytes_max = char::MAX.len_utf8() * (CHARACTERS_SHOWN + 1);
        let length =
            str::from_utf8(bytes).map_or(bytes.len().min(bytes_max), |text| text.floor_char_boundary(bytes_max));
        *bytes = Bytes::copy_from_slice(&bytes[..length]);
    }
}

fn preview(data: Option<&Data>) -> String {
    let Some(Data(bytes)) = data else { return "null".into() };
    let is_text = |text: &&str| !text.contains(|it: char| it.is_control() && !it.is_ascii_whitespace());
    let (shown, is_whole) = match str::from_utf8(bytes).ok().filter(is_text) {
        Some(text) => {
            let start: String = text.chars().take(CHARACTERS_SHOWN).collect();
            (format!("{start:?}"), start.len() == text.len())
        }
        None => {
            let start = &bytes[..bytes.len().min(CHARACTERS_SHOWN / 2)];
            (format!("0x{}", hex::encode(start)), start.len() == bytes.len())
        }
    };
    if is_whole { shown } else { shown + "..." }
}
