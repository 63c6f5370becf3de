//! This module renders one record under the [reading](waybill_reading) of each of its parts.
//!
//! Other people have written the record. So a part is either quoted and escaped, or each of its lines is marked, and it
//! cannot pass for a line of the verifier's own.

use super::{Content, Story};
use serde_json::{Value, json};
use waybill_reading::{Part, Reading, Schemas, visible};
use waybill_types::content::Record;

const PLAIN: &str = "UTF-8 text";

impl Story {
    /// Like [`Self::to_json`], and gives each record a `key_reading` and a `value_reading`.
    pub fn to_json_with(&self, schemas: &Schemas) -> Value {
        let mut story = self.to_json();
        let Some(Content::Sent(records) | Content::Rewritten(records)) = &self.content else { return story };
        let read = |part: Part<'_>| {
            let Reading { name, text, .. } = part.read(schemas);
            json!({ "name": name, "text": text })
        };
        for (fields, record) in story["content"]["records"].as_array_mut().into_iter().flatten().zip(records) {
            fields["key_reading"] = Part::key_of(record).map(read).into();
            fields["value_reading"] = Part::value_of(record).map(read).into();
        }
        story
    }
}

/// Renders a record in one line if each of its parts is one line of plain UTF-8, and otherwise part by part.
pub(super) fn lines(record: &Record, schemas: &Schemas) -> String {
    let named = [("key".to_owned(), Part::key_of(record)), ("value".to_owned(), Part::value_of(record))];
    let headers = record.headers.iter().map(|(name, value)| {
        (format!("header {:?}", visible(&String::from_utf8_lossy(name))), value.as_deref().map(Part::header))
    });
    let parts =
        Vec::from_iter(named.into_iter().chain(headers).map(|(label, part)| (label, part.map(|it| it.read(schemas)))));
    let is_plain = |it: &Reading| it.name == "empty" || it.name == PLAIN && !it.text.contains('\n');
    let offset = record.offset;
    if !parts.iter().flat_map(|(_, reading)| reading).all(is_plain) {
        return [format!("  offset {offset}:")].into_iter().chain(parts.iter().map(block)).collect();
    }
    let quoted = parts.iter().enumerate().map(|(position, (label, reading))| {
        let colon = if position < 2 { "" } else { ":" };
        format!("{label}{colon} {}", reading.as_ref().map_or("null".to_owned(), |it| format!("{:?}", it.text)))
    });
    format!("  offset {offset}: {} [{PLAIN}]", Vec::from_iter(quoted).join(", "))
}

fn block((label, reading): &(String, Option<Reading>)) -> String {
    let Some(Reading { name, text, is_understood }) = reading else { return format!("\n    {label} null") };
    let remedy = if *is_understood { "" } else { ", which `receipt verify --save` writes to a file" };
    let marked = text.lines().map(|line| format!("\n      | {line}"));
    [format!("\n    {label} [{name}]{remedy}")].into_iter().chain(marked).collect()
}
