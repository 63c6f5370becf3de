//! This module splits a Protobuf message into its fields, and writes them out by their numbers.

use crate::document::{DEPTH_MAX, Document};
use crate::numbers::{float, take_array, take_varint};

const FIELD_NUMBER_MAX: u64 = (1 << 29) - 1;

/// A field's value, as far as it can be read without a schema. Groups, which proto3 has dropped, are not read.
#[derive(Clone, Copy)]
pub(super) enum Wire<'a> {
    Varint(u64),
    Fixed64(u64),
    Sized(&'a [u8]),
    Fixed32(u32),
}

impl<'a> Wire<'a> {
    /// Takes a value of this wire type from the front of `rest`.
    pub fn take(wire_type: u64, rest: &mut &'a [u8]) -> Option<Self> {
        Some(match wire_type {
            0 => Wire::Varint(take_varint(rest)?),
            1 => Wire::Fixed64(u64::from_le_bytes(take_array(rest)?)),
            2 => {
                let size = usize::try_from(take_varint(rest)?).ok()?;
                Wire::Sized(rest.split_off(..size)?)
            }
            5 => Wire::Fixed32(u32::from_le_bytes(take_array(rest)?)),
            _ => return None,
        })
    }

    /// Writes the value without a schema. Fixed sizes are usually floating-point numbers, but may be integers, so both
    /// the bits and that number are shown. Bytes are a string if they are UTF-8 without control characters, and
    /// otherwise a message if they can be one.
    pub fn write(self, document: &mut Document, depth: usize) -> Option<()> {
        match self {
            Wire::Varint(value) => document.word(&(value as i64).to_string()),
            Wire::Fixed64(bits) => document.string(&format!("0x{bits:016x} ({})", float(f64::from_bits(bits)))),
            Wire::Fixed32(bits) => document.string(&format!("0x{bits:08x} ({})", float(f32::from_bits(bits)))),
            Wire::Sized(bytes) => match str::from_utf8(bytes) {
                Ok(text) if !text.contains(char::is_control) => document.string(text),
                _ if depth < DEPTH_MAX && fields(bytes).all(|it| it.is_some()) => {
                    write_message(bytes, document, depth + 1)
                }
                _ => document.bytes(bytes),
            },
        }
    }
}

/// Returns each field's number and value. An item is `None` if the message is malformed there, and callers must then
/// stop.
pub(super) fn fields(mut rest: &[u8]) -> impl Iterator<Item = Option<(u64, Wire<'_>)>> {
    std::iter::from_fn(move || {
        (!rest.is_empty()).then(|| {
            let tag = take_varint(&mut rest).filter(|tag| (1..=FIELD_NUMBER_MAX).contains(&(tag >> 3)))?;
            Some((tag >> 3, Wire::take(tag & 7, &mut rest)?))
        })
    })
}

/// Writes a message with its fields' numbers for their names.
pub(super) fn write_message(bytes: &[u8], document: &mut Document, depth: usize) -> Option<()> {
    document.word("{")?;
    for field in fields(bytes) {
        let (number, value) = field?;
        document.member(&number.to_string())?;
        value.write(document, depth)?;
    }
    document.word("}")
}
