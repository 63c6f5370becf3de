//! This module renders a story's records or its file.
//!
//! The content was written by other people, so all of it is quoted and escaped.

use super::{Content, Story, legible};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde_json::{Value, json};
use waybill_ledger::evidence::Level;
use waybill_reading::Schemas;
use waybill_types::content::Record;
use waybill_types::plural::count;
use waybill_types::{LedgerEntry, OrgId};

impl Story {
    /// The records or the file, in lines. `None` if the receipt has no content for these offsets.
    pub fn show_content(&self) -> Option<String> {
        self.show_content_with(&Schemas::default())
    }

    /// Like [`Self::show_content`], and decodes the records by their topic's schemas.
    pub fn show_content_with(&self, schemas: &Schemas) -> Option<String> {
        let sender = &self.events.first()?.org;
        let partition = self.partition;
        let (records, how) = match self.content.as_ref()? {
            Content::Sent(records) => (records, "sent"),
            Content::Rewritten(records) => (records, "REWRITTEN"),
            Content::File(file) => {
                let checked = match self.checkers().join(", ") {
                    nobody if nobody.is_empty() => "NOT CHECKED: no receiver signs here for the whole file".to_owned(),
                    names => format!("The whole file was checked by {names}"),
                };
                let name = &file.name;
                let size = file.size;
                let sha256 = file.sha256;
                let mut lines = vec![format!("File {name:?}, sent by {sender}\n  {size} bytes\n  SHA-256 {sha256}")];
                lines.extend(file.metadata.iter().map(|(name, value)| format!("  {name:?}: {value:?}")));
                lines.push(format!("  Its manifest is at offset {}.\n  {checked}.", self.offset));
                lines.extend(self.events.iter().filter_map(|event| match &event.leaf.entry {
                    LedgerEntry::DropFiles(drop) => Some(format!("  It was dropped, as {}.", drop.reason)),
                    _ => None,
                }));
                return Some(lines.join("\n"));
            }
        };
        let is_aborted = self.events.iter().any(|it| matches!(it.level, Level::TxnAborted | Level::TxnContradicted));
        let txn = if is_aborted { " in an ABORTED transaction" } else { "" };
        let title = format!("{} of partition {partition}, as {how} by {sender}{txn}", count(records.len(), "record"));
        Some(
            [title]
                .into_iter()
                .chain(records.iter().map(|record| legible::lines(record, schemas)))
                .collect::<Vec<_>>()
                .join("\n"),
        )
    }

    /// Returns the warnings that a reader must see next to the content.
    pub(super) fn content_warnings(&self) -> impl Iterator<Item = String> {
        let is_in_place = self.send().and_then(|send| send.piece.as_ref()).is_some_and(|it| it.kind.is_in_place());
        let is_confirmed = self.events.iter().any(|it| it.level == Level::Rechecked && it.received == self.opened);
        let warnings = [
            (is_in_place, "SENT IN PLACE: erasure does not touch the sender's original of the file."),
            (
                self.shows_rewrite() && !is_confirmed,
                "REWRITTEN: that the records of a rewritten batch were in the original rests on its sender's word.",
            ),
        ];
        warnings.into_iter().filter(|(applies, _)| *applies).map(|(_, warning)| warning.to_owned())
    }

    /// The field that the story's JSON has for its content.
    pub(super) fn content_json(&self) -> Option<(&'static str, Value)> {
        let all = |records: &[Record]| Vec::from_iter(records.iter().map(record_json));
        Some(match self.content.as_ref()? {
            Content::Sent(records) => ("content", json!({ "rewritten": false, "records": all(records) })),
            Content::Rewritten(records) => ("content", json!({ "rewritten": true, "records": all(records) })),
            Content::File(file) => {
                let file = json!({
                    "name": file.name,
                    "size": file.size,
                    "sha256": file.sha256.to_string(),
                    "metadata": file.metadata,
                    "checked_by": self.checkers(),
                });
                ("file", file)
            }
        })
    }

    fn checkers(&self) -> Vec<&str> {
        self.checked_by().map(OrgId::as_str).collect()
    }
}

fn record_json(Record { offset, timestamp_ms, key, value, headers }: &Record) -> Value {
    let text = |it: &Bytes| str::from_utf8(it).map_or_else(|_| json!({ "base64": STANDARD.encode(it) }), Value::from);
    let headers: Vec<_> = headers.iter().map(|(name, value)| json!([text(name), value.as_ref().map(text)])).collect();
    let key = key.as_ref().map(text);
    let value = value.as_ref().map(text);
    json!({ "offset": offset, "timestamp_ms": timestamp_ms, "key": key, "value": value, "headers": headers })
}
