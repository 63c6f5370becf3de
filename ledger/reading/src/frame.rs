//! This module reads the framing of Confluent's serialisers, and decodes what is within it.
//!
//! | where | bytes |
//! |---|---|
//! | the start of a key or value | 0, then an id of four bytes, most significant first |
//! | the header `__key_schema_id` or `__value_schema_id` | the same, or 1 and a GUID of 16 bytes |
//!
//! For Protobuf, the path to the message's type follows the id in the same place.

use crate::document::Document;
use crate::layout::json;
use crate::schemas::{Format, SchemaId};
use crate::{avro, protobuf};
use uuid::Uuid;

/// Registries count their ids up from 1 or 100,001, so bytes that seem to name a higher one are something else.
pub const PLAUSIBLE_ID_MAX: u32 = 0xff_ffff;

/// A key or value that names a schema.
#[derive(Clone, Copy)]
pub(crate) struct Frame<'a> {
    pub id: SchemaId,
    /// The key or value, without the id if that was at its start.
    pub body: &'a [u8],
    /// What follows the id, if that is in a header.
    header_rest: Option<&'a [u8]>,
}

impl<'a> Frame<'a> {
    /// Deserialisers ignore the start of a key or value whose schema a header names, and so do we.
    pub fn of(bytes: &'a [u8], schema_header: Option<&'a [u8]>) -> Option<Self> {
        let Some(header) = schema_header else {
            return split_number(bytes).map(|(id, body)| Frame { id, body, header_rest: None });
        };
        let (id, rest) = split_number(header).or_else(|| split_guid(header))?;
        Some(Frame { id, body: bytes, header_rest: Some(rest) })
    }

    /// Whether a registry could have given out the id.
    pub fn is_plausible(self) -> bool {
        !matches!(self.id, SchemaId::Number(number) if number > PLAUSIBLE_ID_MAX)
    }

    /// Decodes the body by its schema, and names the reading. `None` if the body does not fit.
    pub fn decode(self, format: &Format) -> Option<(String, Document)> {
        let (name, document) = match format {
            Format::Avro(schema) => ("Avro", avro::decode(schema, self.body)?),
            Format::Json => {
                ("JSON", Document::of_json(str::from_utf8(self.body).ok().filter(|it| json::is_value(it))?))
            }
            Format::Protobuf(schema) => {
                let (path, message) = self.split_path()?;
                match schema {
                    Some(schema) => ("Protobuf", protobuf::decode(schema, &path, message)?),
                    None => ("Protobuf by field numbers", protobuf::decode_by_numbers(message)?),
                }
            }
            Format::Unreadable => return None,
        };
        Some((format!("{name}, schema {}", self.id), document))
    }

    /// Decodes the body without its schema. Avro can pass for Protobuf by chance, so that reading's name has a doubt.
    pub fn guess(self) -> Option<(String, Document)> {
        let id = self.id;
        if let Some(text) = str::from_utf8(self.body).ok().filter(|text| json::is_document(text)) {
            return Some((format!("JSON, without schema {id}"), Document::of_json(text)));
        }
        let (_, message) = self.split_path().filter(|(_, message)| !message.is_empty())?;
        Some((
            format!("perhaps Protobuf, by field numbers, without schema {id}"),
            protobuf::decode_by_numbers(message)?,
        ))
    }

    fn split_path(self) -> Option<(Vec<usize>, &'a [u8])> {
        let mut message = self.body;
        let path = match self.header_rest {
            Some([]) => vec![0],
            Some(mut rest) => protobuf::take_path(&mut rest)?,
            None => protobuf::take_path(&mut message)?,
        };
        Some((path, message))
    }
}

/// No registry gives out the number 0, and small integers begin with it.
fn split_number(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    let (number, rest) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    (*number != [0; 4]).then_some((SchemaId::Number(u32::from_be_bytes(*number)), rest))
}

fn split_guid(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    let (guid, rest) = bytes.strip_prefix(&[1])?.split_first_chunk()?;
    Some((SchemaId::Guid(Uuid::from_bytes(*guid)), rest))
}
