//! This module compares keys by what they say. `4711` is the key of a record whose key is that text, that integer, or
//! an Avro or Connect record with that value.
//!
//! Every reading of a key is tried, not only the one that is shown, because eight bytes can be both a text and a
//! number.

use super::fields::Fields;
use super::{Answer, comparable};
use crate::layout::json;
use crate::numbers::{take_varint, unzigzag};
use crate::reading::{Decoded, Part, id_of};
use crate::schemas::Schemas;
use crate::text::{Text, visible};
use uuid::Uuid;
use waybill_types::content::Record;

/// Larger keys are compared only as a whole, since their fields take many times their size in memory.
const STRUCTURED_BYTES_MAX: usize = 64 << 10;

/// Finds the records that have a key.
#[derive(Clone, Debug)]
pub struct KeyMatcher {
    exact: Vec<u8>,
    /// What other keys may say to match. It is empty if only the exact bytes do.
    meanings: Vec<String>,
    /// The exact key without its schema's id, if keys that differ only in that id match.
    body: Option<Vec<u8>>,
    /// Whether a person has typed what the key says, so that a key that is not understood may say it too.
    is_typed: bool,
    ignores_case: bool,
}

/// Whether a record has the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyAnswer {
    /// The record has another key, or none.
    No,
    /// The record's key is not understood, so it may be the wanted one.
    NotUnderstood,
    /// The record has the key.
    Yes(KeyMatch),
}

/// How a key has matched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyMatch {
    /// The reading under which it matches, such as `64-bit integer` or `Avro, schema 7`. `None` for the exact bytes.
    pub reading: Option<String>,
    /// Whether the whole key matches, and not only one of its several fields. The reading then names that field.
    pub is_whole: bool,
}

/// One thing that a key can be taken to say.
struct Meaning {
    reading: String,
    text: String,
    is_whole: bool,
}

impl KeyMatcher {
    /// Matches only these bytes.
    pub fn exact(bytes: &[u8]) -> Self {
        KeyMatcher { exact: bytes.to_vec(), meanings: Vec::new(), body: None, is_typed: false, ignores_case: false }
    }

    /// Matches what a person has typed, under any reading. A structured key can be typed as JSON.
    pub fn typed(text: &str, ignores_case: bool) -> Self {
        let compact = json::is_document(text).then(|| Fields::of_json(text).compact);
        // Only a UUID with hyphens is told from other hexadecimal text, whose case may matter.
        let uuid = Uuid::try_parse(text).ok().filter(|_| text.contains('-')).map(|uuid| uuid.to_string());
        let meanings = [text.to_owned()].into_iter().chain(compact).chain(uuid);
        let meanings = meanings.map(|it| comparable(&it, ignores_case).into_owned()).collect();
        KeyMatcher { meanings, is_typed: true, ignores_case, ..Self::exact(text.as_bytes()) }
    }

    /// Matches these bytes, and other keys that say the same, such as the same record under another schema id. An
    /// erasure uses it to learn what it would miss.
    pub fn alike(bytes: &[u8], schemas: &Schemas) -> Self {
        let key = Part::key(bytes);
        let whole = meanings(key, schemas).0.into_iter().filter(|meaning| meaning.is_whole);
        let meanings = whole.map(|meaning| comparable(&meaning.text, false).into_owned()).collect();
        KeyMatcher { meanings, body: framed_body(key, schemas).map(<[u8]>::to_vec), ..Self::exact(bytes) }
    }

    /// Compares a record's key.
    pub fn in_record(&self, record: &Record, schemas: &Schemas) -> KeyAnswer {
        Part::key_of(record).map_or(KeyAnswer::No, |key| self.in_part(key, schemas))
    }

    /// Compares a key, or the value of a header.
    pub fn in_part(&self, key: Part<'_>, schemas: &Schemas) -> KeyAnswer {
        if key.bytes == self.exact {
            return KeyAnswer::Yes(KeyMatch { reading: None, is_whole: true });
        }
        if self.meanings.is_empty() && self.body.is_none() {
            return KeyAnswer::No;
        }
        let (meanings, is_understood) = meanings(key, schemas);
        let is_wanted =
            |it: &Meaning| self.meanings.iter().any(|wanted| *wanted == comparable(&it.text, self.ignores_case));
        if let Some(Meaning { reading, is_whole, .. }) = meanings.into_iter().find(is_wanted) {
            return KeyAnswer::Yes(KeyMatch { reading: Some(reading), is_whole });
        }
        if self.body.is_some() && self.body.as_deref() == framed_body(key, schemas) {
            let reading = key.schema_id().map(|id| format!("the same bytes, schema {id}"));
            return KeyAnswer::Yes(KeyMatch { reading, is_whole: true });
        }
        if self.is_typed && !is_understood { KeyAnswer::NotUnderstood } else { KeyAnswer::No }
    }
}

impl KeyAnswer {
    /// The answer without its reading.
    pub fn answer(&self) -> Answer {
        match self {
            KeyAnswer::No => Answer::No,
            KeyAnswer::NotUnderstood => Answer::NotUnderstood,
            KeyAnswer::Yes(_) => Answer::Yes,
        }
    }
}

/// Returns what a key can be taken to say, with whole meanings before those of fields, and whether it is understood.
fn meanings(key: Part<'_>, schemas: &Schemas) -> (Vec<Meaning>, bool) {
    let whole = |reading: &str, text: String| Meaning { reading: reading.to_owned(), text, is_whole: true };
    let (name, decoded) = key.decode(schemas);
    let mut meanings = Vec::from_iter(id_of(key.bytes).map(|(reading, id)| whole(&reading, id)));
    let mut fields = None;
    let mut is_understood = true;
    match decoded {
        Decoded::Text(Text { chars, .. }) => {
            if chars.len() <= STRUCTURED_BYTES_MAX {
                let is_json = chars.starts_with('"') && json::is_value(&chars) || json::is_document(&chars);
                let json = is_json.then(|| (format!("{name}, JSON"), Fields::of_json(&chars)));
                fields = json.or_else(|| Some((format!("{name}, Connect"), Fields::of_struct(&chars)?)));
            }
            let uuid = Uuid::try_parse(&chars).ok().filter(|_| chars.contains('-'));
            meanings.extend(uuid.map(|uuid| whole(&name, uuid.to_string())));
            meanings.push(whole(&name, chars.into_owned()));
        }
        Decoded::Id(_) => {
            let text = Text::decode(key.bytes);
            meanings.extend(text.is_plain().then(|| whole(&text.encoding.name(), text.chars.into_owned())));
        }
        Decoded::Document(document) => {
            fields = (document.json.len() <= STRUCTURED_BYTES_MAX).then(|| (name, Fields::of_json(&document.json)));
            is_understood = fields.is_some() && !document.has_opaque_field;
        }
        Decoded::NotUnderstood => is_understood = false,
    }
    if let Some(frame) = key.frame().filter(|frame| frame.is_plausible() && !schemas.contains(frame.id)) {
        let guessed = lone_avro_value(frame.body);
        meanings.extend(guessed.map(|value| whole(&format!("perhaps Avro, without schema {}", frame.id), value)));
    }
    if let Some((name, Fields { compact, values })) = fields {
        meanings.push(whole(&name, compact));
        let is_whole = values.len() == 1;
        meanings.extend(values.into_iter().map(|(field, text)| match is_whole {
            true => whole(&name, text),
            false => {
                Meaning { reading: format!("{name}, field {}", visible(&field).replace('\n', " ")), text, is_whole }
            }
        }));
    }
    (meanings, is_understood)
}

/// Returns a key without its schema's id. A large integer only seems to have one, so it has no body.
fn framed_body<'a>(key: Part<'a>, schemas: &Schemas) -> Option<&'a [u8]> {
    let frame = key.frame().filter(|frame| frame.is_plausible() && !frame.body.is_empty())?;
    (schemas.contains(frame.id) || key.bytes.len() != 8).then_some(frame.body)
}

/// Reads the most common Avro keys without their schema: one number or one string, alone or as a record's only field.
fn lone_avro_value(mut body: &[u8]) -> Option<String> {
    let number = unzigzag(take_varint(&mut body)?);
    match body {
        [] => Some(number.to_string()),
        _ => str::from_utf8(body).ok().filter(|text| text.len() as i64 == number).map(str::to_owned),
    }
}
