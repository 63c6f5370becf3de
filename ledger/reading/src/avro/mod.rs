//! This module writes out a record in Avro's binary encoding (specification 1.12) like JSON.
//!
//! Fields and the entries of maps keep their order. A union is shown as its value. A logical type whose value is out
//! of range is shown as its underlying type.

mod schema;

pub(crate) use schema::Schema;

use crate::document::{DEPTH_MAX, Document};
use crate::numbers::{self, take_array, take_varint, unzigzag};
use schema::{Logical, Type};
use uuid::Uuid;

struct Decoder<'a> {
    schema: &'a Schema,
    rest: &'a [u8],
    document: Document,
}

/// Returns `None` unless the bytes are exactly one value of the schema, within the limits of a [`Document`].
pub(crate) fn decode(schema: &Schema, bytes: &[u8]) -> Option<Document> {
    let mut decoder = Decoder { schema, rest: bytes, document: Document::for_input(bytes) };
    decoder.value(schema.root, 0)?;
    decoder.rest.is_empty().then_some(decoder.document)
}

impl<'a> Decoder<'a> {
    fn value(&mut self, type_index: usize, depth: usize) -> Option<()> {
        if depth > DEPTH_MAX {
            return None;
        }
        let schema = self.schema;
        match schema.types.get(type_index)? {
            Type::Null => self.document.word("null"),
            Type::Boolean => self.document.word(["false", "true"].get(usize::from(*self.rest.split_off_first()?))?),
            Type::Integer(logical) => self.integer(*logical),
            Type::Float => self.document.word(&numbers::float(f32::from_le_bytes(take_array(&mut self.rest)?))),
            Type::Double => self.document.word(&numbers::float(f64::from_le_bytes(take_array(&mut self.rest)?))),
            Type::String => {
                let text = self.string()?;
                self.document.string(text)
            }
            Type::Bytes { size, logical } => self.bytes(*size, *logical),
            Type::Enum(symbols) => {
                let symbol = symbols.get(self.size()?)?;
                self.document.string(symbol)
            }
            Type::Union(branches) => {
                let branch = *branches.get(self.size()?)?;
                self.value(branch, depth + 1)
            }
            Type::Array(items) => {
                self.document.word("[")?;
                self.blocks(|decoder| decoder.document.item().and_then(|()| decoder.value(*items, depth + 1)))?;
                self.document.word("]")
            }
            Type::Map(values) => {
                self.document.word("{")?;
                self.blocks(|decoder| {
                    let name = decoder.string()?;
                    decoder.document.member(name)?;
                    decoder.value(*values, depth + 1)
                })?;
                self.document.word("}")
            }
            Type::Record(fields) => {
                self.document.word("{")?;
                for (name, field) in fields {
                    self.document.member(name)?;
                    self.value(*field, depth + 1)?;
                }
                self.document.word("}")
            }
            // A name always stands for a record, an enum or a fixed, so this recurses only once.
            Type::Named(definition) => self.value(*definition, depth),
        }
    }

    fn integer(&mut self, logical: Logical) -> Option<()> {
        let value = self.long()?;
        let time = match logical {
            Logical::Date => numbers::date(value),
            Logical::Time { digits } => numbers::time_of_day(value, digits),
            Logical::Timestamp { digits, zone } => numbers::timestamp(value.into(), digits).map(|time| time + zone),
            _ => None,
        };
        match time {
            Some(time) => self.document.string(&time),
            None => self.document.word(&value.to_string()),
        }
    }

    fn bytes(&mut self, size: Option<usize>, logical: Logical) -> Option<()> {
        let size = size.or_else(|| self.size())?;
        let bytes = self.rest.split_off(..size)?;
        match logical {
            Logical::Decimal { scale } if let Some(number) = numbers::decimal(bytes, scale) => {
                self.document.word(&number)
            }
            Logical::Uuid if let Ok(uuid) = Uuid::from_slice(bytes) => self.document.string(&uuid.to_string()),
            _ => self.document.bytes(bytes),
        }
    }

    /// Reads the blocks of an array or a map. A negative count is followed by the block's size, which is not needed.
    fn blocks(&mut self, mut read_item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        loop {
            let count = self.long()?;
            if count == 0 {
                return Some(());
            }
            if count < 0 {
                self.size()?;
            }
            (0..count.unsigned_abs()).try_for_each(|_| read_item(self))?;
        }
    }

    fn string(&mut self) -> Option<&'a str> {
        let size = self.size()?;
        str::from_utf8(self.rest.split_off(..size)?).ok()
    }

    fn size(&mut self) -> Option<usize> {
        self.long()?.try_into().ok()
    }

    fn long(&mut self) -> Option<i64> {
        take_varint(&mut self.rest).map(unzigzag)
    }
}
