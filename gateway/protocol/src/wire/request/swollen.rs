//! Generates requests that reach the size limits. They are written from the [shapes](super::shapes), so that no API and
//! no array is forgotten. The module is only built with the `fuzzing` feature.

use super::shape::{Field, Kind, NAMES_BYTES_MAX};
use super::shape_of;
use crate::wire::response::put_varint;
use crate::wire::versions::{self, Api};
use bytes::{BufMut, Bytes, BytesMut};

/// What a request is filled with. Integers of two bytes, such as `acks`, are 1. Others are 0, and byte fields are
/// empty.
#[derive(Clone, Copy, Debug)]
pub struct Filling<'a> {
    /// How many elements the swollen array has. Every other has one.
    pub elements: usize,
    /// The swollen array gets fewer elements if it would otherwise take more bytes than this, or exceed the limit for
    /// names.
    pub bytes_max: usize,
    /// The value of every string.
    pub name: &'a str,
    /// The value of every topic id.
    pub id: [u8; 16],
    /// The value of every one-byte field, such as a flag or the type of a resource.
    pub byte: u8,
    /// Whether the elements differ from each other. If so, each element's index is used for its integers and appended
    /// to its strings.
    pub are_distinct: bool,
}

/// One body for each array of a request, in which that array is swollen. A request without arrays has one body.
pub fn bodies(api: Api, version: i16, filling: Filling<'_>) -> impl Iterator<Item = Bytes> {
    let is_flexible = versions::is_flexible(api, version);
    let write = move |swollen| {
        let mut writer = Writer { out: BytesMut::new(), version, is_flexible, filling, swollen, arrays: 0 };
        writer.fields(shape_of(api), None);
        (writer.out.freeze(), writer.arrays)
    };
    (0..write(usize::MAX).1.max(1)).map(move |swollen| write(swollen).0)
}

struct Writer<'a> {
    out: BytesMut,
    version: i16,
    is_flexible: bool,
    filling: Filling<'a>,
    /// Which array is swollen, in the order in which they begin.
    swollen: usize,
    /// How many arrays have been started so far.
    arrays: usize,
}

impl Writer<'_> {
    fn fields(&mut self, fields: &[Field], number: Option<usize>) {
        let version = self.version;
        for field in fields.iter().filter(|field| field.is_in(version)) {
            match field.kind {
                Kind::Fixed(bytes) => self.fixed(bytes, number),
                Kind::Text | Kind::Pattern => self.text(number),
                Kind::Blob => self.length(0),
                Kind::Fixeds(bytes) => self.array(number, |writer, number| writer.fixed(bytes, number)),
                Kind::Texts => self.array(number, Self::text),
                Kind::Structs(inner) => self.array(number, |writer, number| writer.fields(inner, number)),
                Kind::Tagged(..) => {}
                Kind::Optional(_) => self.out.put_i8(-1),
            }
        }
        self.out.put_bytes(0, self.is_flexible.into());
    }

    fn array(&mut self, outer: Option<usize>, element: impl Fn(&mut Self, Option<usize>)) {
        self.arrays += 1;
        if self.arrays - 1 != self.swollen {
            // Arrays nested in the swollen array are empty, which either asks for everything or leaves room for more
            // elements.
            let count = usize::from(outer.is_none());
            self.length(count);
            return (0..count).for_each(|_| element(self, None));
        }
        let start = self.out.len();
        let step = usize::from(self.filling.are_distinct);
        element(self, Some(self.filling.elements * step));
        let count = self.filling.elements.min(self.filling.bytes_max / (self.out.len() - start));
        // What is written so far includes every name that the array stands under. A tenth is left for the other arrays.
        let count = count.min(NAMES_BYTES_MAX / 10 * 9 / start.max(1));
        self.out.truncate(start);
        self.length(count);
        (0..count).for_each(|number| element(self, Some(number * step)));
    }

    fn fixed(&mut self, bytes: usize, number: Option<usize>) {
        match bytes {
            1 => self.out.put_u8(self.filling.byte),
            2 => self.out.put_u16(1),
            4 => self.out.put_u32(number.unwrap_or(0) as u32),
            16 => self.out.put_u128(u128::from_be_bytes(self.filling.id) ^ number.unwrap_or(0) as u128),
            _ => self.out.put_bytes(0, bytes),
        }
    }

    fn text(&mut self, number: Option<usize>) {
        let suffix = number.filter(|number| *number > 0).map(|number| number.to_string()).unwrap_or_default();
        let bytes = self.filling.name.len() + suffix.len();
        if self.is_flexible {
            self.length(bytes)
        } else {
            self.out.put_i16(bytes as i16)
        }
        self.out.put_slice(self.filling.name.as_bytes());
        self.out.put_slice(suffix.as_bytes());
    }

    fn length(&mut self, length: usize) {
        if self.is_flexible { put_varint(&mut self.out, length as u64 + 1) } else { self.out.put_i32(length as i32) }
    }
}
