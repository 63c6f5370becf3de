//! This module writes out a Protobuf message like JSON.
//!
//! Fields are shown in the order in which they were sent, and a repeated field once for each value. A field that the
//! schema lacks, or has with another type, is shown by its number. A field that was not sent is not shown.

mod schema;
mod wire;

pub(crate) use schema::Schema;

use crate::document::{DEPTH_MAX, Document};
use crate::numbers::{self, float, take_varint, unzigzag};
use prost_types::field_descriptor_proto::Type;
use schema::Kind;
use wire::{Wire, fields};

/// The longest path to a nested message.
const PATH_MAX: usize = 32;

/// Takes the path to the message's type, which Confluent's serialisers put after the schema's id: a count and that many
/// positions. A count of zero means the file's first message.
pub(crate) fn take_path(rest: &mut &[u8]) -> Option<Vec<usize>> {
    let mut take = || usize::try_from(unzigzag(take_varint(rest)?)).ok();
    match take()? {
        0 => Some(vec![0]),
        count @ ..=PATH_MAX => (0..count).map(|_| take()).collect(),
        _ => None,
    }
}

/// Returns `None` unless the schema has a message at that path, and the bytes are one.
pub(crate) fn decode(schema: &Schema, path: &[usize], bytes: &[u8]) -> Option<Document> {
    let mut decoder = Decoder { schema, document: Document::for_input(bytes) };
    decoder.message(schema.message_at(path)?, bytes, 0)?;
    Some(decoder.document)
}

/// Decodes a message without a schema.
pub(crate) fn decode_by_numbers(bytes: &[u8]) -> Option<Document> {
    let mut document = Document::for_input(bytes);
    wire::write_message(bytes, &mut document, 0)?;
    // Names of enums, signs and the types of numbers are unknown.
    document.has_opaque_field = true;
    Some(document)
}

struct Decoder<'a> {
    schema: &'a Schema,
    document: Document,
}

impl Decoder<'_> {
    fn message(&mut self, index: usize, bytes: &[u8], depth: usize) -> Option<()> {
        if depth > DEPTH_MAX {
            return None;
        }
        let schema = self.schema;
        self.document.word("{")?;
        for field in fields(bytes) {
            let (number, value) = field?;
            match (schema.messages[index].fields.get(&number), value) {
                (Some((name, kind)), _) if fits(*kind, value) => self.field(name, *kind, value, depth)?,
                (Some((name, kind)), Wire::Sized(mut packed)) => {
                    while !packed.is_empty() {
                        self.field(name, *kind, Wire::take(wire_type(*kind), &mut packed)?, depth)?;
                    }
                }
                _ => self.field(&number.to_string(), Kind::Foreign, value, depth)?,
            }
        }
        self.document.word("}")
    }

    fn field(&mut self, name: &str, kind: Kind, value: Wire<'_>, depth: usize) -> Option<()> {
        let document = &mut self.document;
        document.member(name)?;
        match (kind, value) {
            (Kind::Message(index), Wire::Sized(bytes)) => self.message(index, bytes, depth + 1),
            (Kind::Timestamp, Wire::Sized(bytes)) if let Some(time) = timestamp(bytes) => document.string(&time),
            (Kind::Decimal, Wire::Sized(bytes)) if let Some(number) = decimal(bytes) => document.word(&number),
            (Kind::Enum(index), Wire::Varint(number)) => match self.schema.enums[index].get(&(number as i32)) {
                Some(symbol) => document.string(symbol),
                None => value.write(document, depth),
            },
            (Kind::Scalar(Type::String), Wire::Sized(bytes)) if let Ok(text) = str::from_utf8(bytes) => {
                document.string(text)
            }
            (Kind::Scalar(_), Wire::Sized(bytes)) => document.bytes(bytes),
            (Kind::Scalar(scalar), Wire::Varint(bits) | Wire::Fixed64(bits)) => document.word(&number(scalar, bits)),
            (Kind::Scalar(scalar), Wire::Fixed32(bits)) => document.word(&number(scalar, bits.into())),
            _ => value.write(document, depth),
        }
    }
}

fn wire_type(kind: Kind) -> u64 {
    match kind {
        Kind::Scalar(Type::Double | Type::Fixed64 | Type::Sfixed64) => 1,
        Kind::Scalar(Type::Float | Type::Fixed32 | Type::Sfixed32) => 5,
        Kind::Scalar(Type::String | Type::Bytes | Type::Message | Type::Group) => 2,
        Kind::Scalar(_) | Kind::Enum(_) => 0,
        Kind::Message(_) | Kind::Timestamp | Kind::Decimal | Kind::Foreign => 2,
    }
}

/// Whether the value is one of this type. A foreign type can be an enum or a message, so anything fits it.
fn fits(kind: Kind, value: Wire<'_>) -> bool {
    let pair = (wire_type(kind), value);
    matches!(pair, (0, Wire::Varint(_)) | (1, Wire::Fixed64(_)) | (2, Wire::Sized(_)) | (5, Wire::Fixed32(_)))
        || matches!(kind, Kind::Foreign)
}

fn number(scalar: Type, bits: u64) -> String {
    match scalar {
        Type::Double => float(f64::from_bits(bits)),
        Type::Float => float(f32::from_bits(bits as u32)),
        Type::Bool => (bits != 0).to_string(),
        Type::Sint32 | Type::Sint64 => unzigzag(bits).to_string(),
        Type::Int32 | Type::Sfixed32 => (bits as i32).to_string(),
        Type::Int64 | Type::Sfixed64 => (bits as i64).to_string(),
        _ => bits.to_string(),
    }
}

/// Reads `google.protobuf.Timestamp`. `None` if it has any other field, which would otherwise be hidden.
fn timestamp(bytes: &[u8]) -> Option<String> {
    let mut seconds = None;
    let mut nanos = None;
    for field in fields(bytes) {
        match field? {
            (1, Wire::Varint(value)) if seconds.is_none() => seconds = Some(i128::from(value as i64)),
            (2, Wire::Varint(value @ ..1_000_000_000)) if nanos.is_none() => nanos = Some(i128::from(value)),
            _ => return None,
        }
    }
    Some(numbers::timestamp(seconds.unwrap_or(0) * 1_000_000_000 + nanos.unwrap_or(0), 9)? + "Z")
}

/// Reads `confluent.type.Decimal`, whose fields are the unscaled value, the precision and the scale.
fn decimal(bytes: &[u8]) -> Option<String> {
    let mut unscaled = None;
    let mut scale = None;
    for field in fields(bytes) {
        match field? {
            (1, Wire::Sized(value)) if unscaled.is_none() => unscaled = Some(value),
            (2, Wire::Varint(_)) => {}
            (3, Wire::Varint(value)) if scale.is_none() => scale = Some(value),
            _ => return None,
        }
    }
    numbers::decimal(unscaled?, scale.unwrap_or(0))
}
