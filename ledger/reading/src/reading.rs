//! This module chooses how bytes are read. The first of these that fits is taken:
//!
//! 1. Avro, JSON or Protobuf, if the bytes name a schema that is at hand.
//! 2. An integer or a UUID, for a key or header of that size that is not text.
//! 3. A format that is known by its beginning and is not understood, such as PDF.
//! 4. JSON or Protobuf by field numbers, if the bytes name a schema that is missing.
//! 5. Text.

use crate::document::Document;
use crate::frame::Frame;
use crate::layout::{Syntax, json};
use crate::numbers;
use crate::schemas::{Format, SchemaId, Schemas};
use crate::text::{Encoding, Text, foreign_format, visible};
use uuid::Uuid;
use waybill_types::content::Record;
use waybill_types::hex;

/// Larger texts are shown as they are, because indentation can multiply their size.
const LAYOUT_BYTES_MAX: usize = 4 << 20;
/// How many bytes are shown of what is not understood, and how many of them in one line.
const HEX_BYTES_MAX: usize = 256;
const HEX_BYTES_PER_LINE: usize = 16;

/// A key, a value or a header's value, ready to be read.
#[derive(Clone, Copy, Debug)]
pub struct Part<'a> {
    pub(crate) bytes: &'a [u8],
    /// Whether it is a key or a header. A value of eight bytes is as likely a floating-point number as an integer.
    may_be_id: bool,
    /// The value of the header that names its schema.
    schema_header: Option<&'a [u8]>,
}

/// Bytes in legible form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// How the bytes were read, such as `Windows-1252 text, EDIFACT`, `Avro, schema 7` or `not understood: PDF`.
    pub name: String,
    /// The bytes as text, with no control character other than tabs and LF. Of bytes that are not understood, it has
    /// the first 256 in hexadecimal.
    pub text: String,
    /// Whether the text is more than hexadecimal.
    pub is_understood: bool,
}

/// What bytes have turned out to be, before any layout.
pub(crate) enum Decoded<'a> {
    Text(Text<'a>),
    Id(String),
    Document(Document),
    NotUnderstood,
}

impl Reading {
    /// The start of the text, for a table or an index. A line end and the indentation after it become one space.
    pub fn in_one_line(&self, bytes_max: usize) -> String {
        let mut line = String::new();
        for piece in self.text.lines().map(str::trim).filter(|piece| !piece.is_empty()) {
            let room = bytes_max.saturating_sub(line.len() + usize::from(!line.is_empty()));
            line.extend((!line.is_empty() && room > 0).then_some(' '));
            line.push_str(&piece[..piece.floor_char_boundary(room)]);
            if piece.len() > room {
                break;
            }
        }
        line
    }
}

impl<'a> Part<'a> {
    /// A key on its own. Prefer [`Self::key_of`], since a record's headers can name the key's schema.
    pub fn key(bytes: &'a [u8]) -> Self {
        Part { bytes, may_be_id: true, schema_header: None }
    }

    /// A value on its own, or the contents of a file.
    pub fn value(bytes: &'a [u8]) -> Self {
        Part { bytes, may_be_id: false, schema_header: None }
    }

    /// The value of a header, which is read like a key.
    pub fn header(bytes: &'a [u8]) -> Self {
        Self::key(bytes)
    }

    /// The record's key, unless it is null.
    pub fn key_of(record: &'a Record) -> Option<Self> {
        Some(Part { schema_header: last_header(record, "__key_schema_id"), ..Self::key(record.key.as_ref()?) })
    }

    /// The record's value, unless it is null.
    pub fn value_of(record: &'a Record) -> Option<Self> {
        Some(Part { schema_header: last_header(record, "__value_schema_id"), ..Self::value(record.value.as_ref()?) })
    }

    /// The original bytes.
    pub fn bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// The schema that the bytes name, or seem to. Callers use it to learn which schemas to bring.
    pub fn schema_id(self) -> Option<SchemaId> {
        self.frame().map(|frame| frame.id)
    }

    /// Reads the bytes, and lays them out.
    pub fn read(self, schemas: &Schemas) -> Reading {
        let (mut name, decoded) = self.decode(schemas);
        let is_understood = !matches!(decoded, Decoded::NotUnderstood);
        let text = match decoded {
            Decoded::Text(Text { chars, .. }) => match Syntax::of(&chars) {
                Some(syntax) => {
                    name = format!("{name}, {}", syntax.name());
                    if chars.len() <= LAYOUT_BYTES_MAX { visible(&syntax.lay_out(&chars)) } else { visible(&chars) }
                }
                None => visible(&chars),
            },
            Decoded::Id(id) => id,
            Decoded::Document(document) if document.json.len() > LAYOUT_BYTES_MAX => visible(&document.json),
            Decoded::Document(document) => visible(&json::lay_out(&document.json)),
            Decoded::NotUnderstood => hexadecimal(self.bytes),
        };
        Reading { name, text, is_understood }
    }

    /// Returns the reading's name, still without a text's syntax, and what it has found.
    pub(crate) fn decode(self, schemas: &Schemas) -> (String, Decoded<'a>) {
        let not_understood = |why: &str| (format!("not understood: {why}"), Decoded::NotUnderstood);
        let frame = self.frame();
        let format = frame.and_then(|frame| schemas.format(frame.id));
        if let Some((name, document)) = frame.zip(format).and_then(|(frame, format)| frame.decode(format)) {
            return (name, Decoded::Document(document));
        }
        let text = Text::decode(self.bytes);
        if self.may_be_id
            && self.schema_header.is_none()
            && !is_text_rather_than_id(self.bytes, &text)
            && let Some((name, id)) = id_of(self.bytes)
        {
            return (name, Decoded::Id(id));
        }
        if let Some(format) = foreign_format(self.bytes) {
            return not_understood(format);
        }
        match (frame, format) {
            (Some(Frame { id, .. }), Some(Format::Unreadable)) => {
                not_understood(&format!("schema {id} cannot be read"))
            }
            (Some(Frame { id, .. }), Some(_)) => not_understood(&format!("does not fit schema {id}")),
            (Some(frame), None) if frame.is_plausible() => match frame.guess() {
                Some((name, document)) => (name, Decoded::Document(document)),
                None => not_understood(&format!("schema {} is missing", frame.id)),
            },
            _ if self.bytes.is_empty() => ("empty".to_owned(), Decoded::Text(text)),
            _ if text.is_plausible() || Syntax::of_edi(&text.chars).is_some() => {
                (text.encoding.name(), Decoded::Text(text))
            }
            _ => not_understood("binary"),
        }
    }

    pub(crate) fn frame(self) -> Option<Frame<'a>> {
        Frame::of(self.bytes, self.schema_header)
    }
}

/// Reads bytes as Kafka's serialisers write a `Short`, an `Integer` or a `Long`, or as the sixteen bytes of a UUID.
pub(crate) fn id_of(bytes: &[u8]) -> Option<(String, String)> {
    match bytes.len() {
        size @ (2 | 4 | 8) => Some((format!("{}-bit integer", size * 8), numbers::signed(bytes)?.to_string())),
        _ => Some(("UUID".to_owned(), Uuid::from_slice(bytes).ok()?.to_string())),
    }
}

/// Bytes of an id's size are text only without any control character. In Windows-1252, at most a quarter of them may be
/// beyond ASCII, and they may not have the variant bits of a UUID, which are a rare character there.
fn is_text_rather_than_id(bytes: &[u8], text: &Text<'_>) -> bool {
    let is_mostly_ascii = bytes.iter().filter(|byte| !byte.is_ascii()).count() <= bytes.len() / 4;
    let has_uuid_variant = bytes.len() == 16 && bytes[8] >> 6 == 2;
    text.is_plain() && (text.encoding != Encoding::Windows1252 || is_mostly_ascii && !has_uuid_variant)
}

/// If the header is repeated, Java's deserialisers take the last.
fn last_header<'a>(record: &'a Record, name: &str) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|header| header.0 == name)?.1.as_deref()
}

fn hexadecimal(bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(HEX_BYTES_MAX));
    let line = |line: &[u8]| Vec::from_iter(line.chunks(1).map(hex::encode)).join(" ");
    let more = (!rest.is_empty()).then(|| format!("[{} bytes in all]", bytes.len()));
    Vec::from_iter(shown.chunks(HEX_BYTES_PER_LINE).map(line).chain(more)).join("\n")
}
