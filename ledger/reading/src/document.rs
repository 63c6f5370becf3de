//! This module collects the values of an Avro or Protobuf record, written like JSON without white space.
//!
//! A schema can turn one byte into any amount of text, for example with an array of nulls. Every value writes at least
//! one character, so the limit on the text also limits the time.

use crate::text::{Encoding, Text, foreign_format};
use waybill_types::hex;

/// How deep values may be nested. The decoders recurse once for each level.
pub(crate) const DEPTH_MAX: usize = 64;
/// The text may have this many bytes, and [`BYTES_PER_INPUT_BYTE`] more for each byte of the record.
const BYTES_BASE: usize = 4096;
const BYTES_PER_INPUT_BYTE: usize = 128;
const BYTES_MAX: usize = 16 << 20;
/// Binary fields up to this size are usually ids or numbers, and only look like text by chance.
const ID_BYTES_MAX: usize = 16;

/// A record's values so far. Each method returns `None` once the text is too long.
pub(crate) struct Document {
    pub json: String,
    /// Whether a field is shown only in hexadecimal or by a guess, so that it could hide what a search looks for.
    pub has_opaque_field: bool,
    bytes_max: usize,
}

impl Document {
    pub fn for_input(bytes: &[u8]) -> Self {
        let bytes_max = bytes.len().saturating_mul(BYTES_PER_INPUT_BYTE).saturating_add(BYTES_BASE).min(BYTES_MAX);
        Document { json: String::new(), has_opaque_field: false, bytes_max }
    }

    /// A finished document that was sent as JSON.
    pub fn of_json(json: &str) -> Self {
        Document { json: json.to_owned(), has_opaque_field: false, bytes_max: json.len() }
    }

    /// Writes punctuation, a number or a keyword.
    pub fn word(&mut self, word: &str) -> Option<()> {
        (self.json.len() + word.len() <= self.bytes_max).then(|| self.json.push_str(word))
    }

    pub fn string(&mut self, text: &str) -> Option<()> {
        self.word(&serde_json::to_string(text).ok()?)
    }

    /// Begins an item of an array, with a comma unless it is the first.
    pub fn item(&mut self) -> Option<()> {
        self.word(if self.json.ends_with(['{', '[']) { "" } else { "," })
    }

    /// Begins a member of an object.
    pub fn member(&mut self, name: &str) -> Option<()> {
        self.item()?;
        self.string(name)?;
        self.word(":")
    }

    /// Writes a binary field as text if it is text, because such fields often carry whole documents. Otherwise it is
    /// `0x` and hexadecimal digits.
    pub fn bytes(&mut self, bytes: &[u8]) -> Option<()> {
        let text = Text::decode(bytes);
        let is_text = match bytes.len() {
            ..=ID_BYTES_MAX => text.encoding == Encoding::Utf8 && text.is_plain(),
            _ => text.is_plausible(),
        };
        if is_text && foreign_format(bytes).is_none() {
            return self.string(&text.chars);
        }
        self.has_opaque_field |= bytes.len() > ID_BYTES_MAX || text.is_plausible();
        self.string(&format!("0x{}", hex::encode(bytes)))
    }
}
