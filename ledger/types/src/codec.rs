//! Defines the canonical encoding of everything on a ledger.
//!
//! Integers are big-endian and of fixed width, lengths are `u32` prefixes, and each enum has one tag byte. One value
//! has exactly one encoding, and [`Codec::from_bytes`] accepts nothing else. Lengths are checked against what is left
//! of the input before anything is allocated.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{boxed::Box, string::String, sync::Arc, vec::Vec};
use bytes::{Buf, Bytes};

/// A type with one canonical encoding.
pub trait Codec: Sized {
    /// Appends the encoding of `self`.
    fn encode(&self, out: &mut Vec<u8>);
    /// Decodes one value from the front of `input`.
    fn decode(input: &mut Reader) -> Result<Self, DecodeError>;

    /// The encoding as a fresh buffer.
    fn to_bytes(&self) -> Bytes {
        let mut out = Vec::new();
        self.encode(&mut out);
        Bytes::from(out)
    }

    /// Decodes all of `bytes`; anything left over is an error.
    fn from_bytes(bytes: &Bytes) -> Result<Self, DecodeError> {
        let mut input = Reader::new(bytes.clone());
        let value = Self::decode(&mut input)?;
        input.finish()?;
        Ok(value)
    }
}

/// Why bytes are not the canonical encoding of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input ended inside a value, or a length points beyond it.
    #[error("the input ends inside a value")]
    Truncated,
    /// Bytes are left after the value.
    #[error("bytes are left over after the value")]
    TrailingBytes,
    /// A tag or flag has an unknown value.
    #[error("unknown tag {0}")]
    UnknownTag(u8),
    /// The bytes are well-formed, but the value is not allowed. The text says why.
    #[error("{0}")]
    Invalid(&'static str),
}

/// A cursor over shared bytes. Byte strings are read from it without copying.
#[derive(Debug)]
pub struct Reader {
    rest: Bytes,
}

impl Reader {
    /// Starts at the front of `bytes`.
    pub fn new(bytes: Bytes) -> Self {
        Reader { rest: bytes }
    }

    /// How many bytes are left.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Takes `count` bytes, sharing the input's memory.
    pub fn take(&mut self, count: usize) -> Result<Bytes, DecodeError> {
        if count > self.rest.len() {
            return Err(DecodeError::Truncated);
        }
        Ok(self.rest.split_to(count))
    }

    /// Takes a fixed number of bytes as an array.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        // Copy rather than slice: most values are integers, and each `Bytes` slice updates a reference count.
        let array = *self.rest.first_chunk().ok_or(DecodeError::Truncated)?;
        self.rest.advance(N);
        Ok(array)
    }

    /// Succeeds when nothing is left.
    pub fn finish(&self) -> Result<(), DecodeError> {
        if self.rest.is_empty() { Ok(()) } else { Err(DecodeError::TrailingBytes) }
    }
}

macro_rules! numbers {
    ($($number:ty),*) => {$(
        impl Codec for $number {
            fn encode(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_be_bytes());
            }
            fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
                Ok(<$number>::from_be_bytes(input.array()?))
            }
        }
    )*};
}
numbers!(u8, u16, u32, u64, i16, i32, i64, f64);

impl Codec for bool {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        match u8::decode(input)? {
            0 => Ok(false),
            1 => Ok(true),
            tag => Err(DecodeError::UnknownTag(tag)),
        }
    }
}

impl<const N: usize> Codec for [u8; N] {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        input.array()
    }
}

impl Codec for Bytes {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_length(self.len(), out);
        out.extend_from_slice(self);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let length = u32::decode(input)? as usize;
        input.take(length)
    }
}

impl Codec for String {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_length(self.len(), out);
        out.extend_from_slice(self.as_bytes());
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let bytes = Bytes::decode(input)?;
        let text = core::str::from_utf8(&bytes).map_err(|_| DecodeError::Invalid("text is not UTF-8"))?;
        Ok(String::from(text))
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_length(self.len(), out);
        for item in self {
            item.encode(out);
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let count = u32::decode(input)?;
        decode_items(input, count, T::decode)
    }
}

/// Decodes the `count` items of a list, calling `decode` for each.
pub fn decode_items<T>(
    input: &mut Reader,
    count: u32,
    decode: impl Fn(&mut Reader) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    /// The most items for which memory is reserved in advance, because the count is untrusted.
    const PREALLOCATED_ITEMS_MAX: usize = 64;
    let count = count as usize;
    if count > input.remaining() {
        return Err(DecodeError::Truncated);
    }
    let mut items = Vec::with_capacity(count.min(PREALLOCATED_ITEMS_MAX));
    for _ in 0..count {
        items.push(decode(input)?);
    }
    Ok(items)
}

impl<T: Codec + Ord> Codec for BTreeSet<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_length(self.len(), out);
        self.iter().for_each(|item| item.encode(out));
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        decode_ascending(input, |item: &T| item).map(Self::from_iter)
    }
}

impl<K: Codec + Ord, V: Codec> Codec for BTreeMap<K, V> {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_length(self.len(), out);
        for (key, value) in self {
            key.encode(out);
            value.encode(out);
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        decode_ascending(input, |(key, _): &(K, V)| key).map(Self::from_iter)
    }
}

fn decode_ascending<T: Codec, K: Ord>(input: &mut Reader, key: fn(&T) -> &K) -> Result<Vec<T>, DecodeError> {
    let items = Vec::decode(input)?;
    let ascend = items.is_sorted_by(|left, right| key(left) < key(right));
    if ascend { Ok(items) } else { Err(DecodeError::Invalid("keys are not in ascending order")) }
}

impl<T: Codec> Codec for Box<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        (**self).encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        T::decode(input).map(Box::new)
    }
}

impl<T: Codec> Codec for Arc<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        (**self).encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        T::decode(input).map(Arc::new)
    }
}

impl<T: Codec> Codec for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.is_some().encode(out);
        if let Some(value) = self {
            value.encode(out);
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(if bool::decode(input)? { Some(T::decode(input)?) } else { None })
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok((A::decode(input)?, B::decode(input)?))
    }
}

/// Our values stay far below 4 GiB. A longer length would be truncated, so sizes are limited where values are created.
fn encode_length(length: usize, out: &mut Vec<u8>) {
    debug_assert!(u32::try_from(length).is_ok());
    (length as u32).encode(out);
}

/// Implements [`Codec`] for a struct: its fields in the order given.
///
/// `Name(_)` is a newtype. After `; ..rest`, the fields that are not stored are those of `rest`.
#[macro_export]
macro_rules! codec_struct {
    ($name:ident(_)) => {
        $crate::codec_struct!($name { 0 });
    };
    ($name:ident { $($field:tt),* $(,)? $(; ..$rest:expr)? }) => {
        impl $crate::codec::Codec for $name {
            fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
                $( $crate::codec::Codec::encode(&self.$field, out); )*
            }
            fn decode(input: &mut $crate::codec::Reader) -> Result<Self, $crate::codec::DecodeError> {
                Ok($name { $($field: $crate::codec::Codec::decode(input)?,)* $(..$rest)? })
            }
        }
    };
}

/// Implements [`Codec`] for an enum: a tag byte, then the variant's fields in the order given.
///
/// `Name as u8` takes the tags from the discriminants, and needs `#[derive(strum::FromRepr)]`. After
/// `; ..Variant(Type)`, all other tags are left to that type's `encode_tagged` and `decode_tagged`.
#[macro_export]
macro_rules! codec_enum {
    ($name:ident as u8) => {
        impl $crate::codec::Codec for $name {
            fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
                out.push(*self as u8);
            }
            fn decode(input: &mut $crate::codec::Reader) -> Result<Self, $crate::codec::DecodeError> {
                let tag = <u8 as $crate::codec::Codec>::decode(input)?;
                Self::from_repr(tag).ok_or($crate::codec::DecodeError::UnknownTag(tag))
            }
        }
    };
    ($name:ident { $($tag:literal => $variant:ident $(($value:ident))? $({ $($field:ident),* })?),* $(,)?
        $(; ..$other:ident($tagged:ty))? }) => {
        impl $crate::codec::Codec for $name {
            fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
                match self {
                    $( $name::$variant $(($value))? $({ $($field),* })? => {
                        out.push($tag);
                        $( $crate::codec::Codec::encode($value, out); )?
                        $($( $crate::codec::Codec::encode($field, out); )*)?
                    } )*
                    $( $name::$other(value) => value.encode_tagged(out), )?
                }
            }
            #[allow(unreachable_patterns)]
            fn decode(input: &mut $crate::codec::Reader) -> Result<Self, $crate::codec::DecodeError> {
                match <u8 as $crate::codec::Codec>::decode(input)? {
                    $( $tag => {
                        $( let $value = $crate::codec::Codec::decode(input)?; )?
                        $($( let $field = $crate::codec::Codec::decode(input)?; )*)?
                        Ok($name::$variant $(($value))? $({ $($field),* })?)
                    } )*
                    $( tag => <$tagged>::decode_tagged(tag, input).map($name::$other), )?
                    tag => Err($crate::codec::DecodeError::UnknownTag(tag)),
                }
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn fields_are_encoded_in_the_order_given_and_not_in_that_of_the_type() {
        #[derive(Debug, Default, PartialEq)]
        struct Row {
            cached: u8,
            second: u8,
            first: u16,
        }
        crate::codec_struct!(Row { first, second; ..Row::default() });
        #[derive(Debug, PartialEq)]
        enum Shape {
            Bare,
            Wrapped(Row),
            Named { low: u8, high: u8 },
        }
        crate::codec_enum!(Shape { 7 => Bare, 8 => Wrapped(row), 9 => Named { high, low } });

        let row = Row { cached: 0, second: 2, first: 1 };
        let named = Shape::Named { low: 1, high: 2 };
        for (shape, bytes) in [(Shape::Bare, &[7][..]), (Shape::Wrapped(row), &[8, 0, 1, 2]), (named, &[9, 2, 1])] {
            assert_eq!(shape.to_bytes(), bytes);
            assert_eq!(Shape::from_bytes(&Bytes::copy_from_slice(bytes)), Ok(shape));
        }
        assert_eq!(Shape::from_bytes(&Bytes::from_static(&[1])), Err(DecodeError::UnknownTag(1)));
    }

    #[test]
    fn trailing_bytes_are_refused() {
        let bytes = Bytes::from_static(&[0, 0, 0, 7, 9]);
        assert_eq!(u32::from_bytes(&bytes), Err(DecodeError::TrailingBytes));
    }

    #[test]
    fn a_count_beyond_the_input_is_refused_before_it_allocates() {
        let bytes = Bytes::from_static(&[0xff, 0xff, 0xff, 0xff, 1]);
        assert_eq!(Vec::<u64>::from_bytes(&bytes), Err(DecodeError::Truncated));
        assert_eq!(Bytes::from_bytes(&bytes), Err(DecodeError::Truncated));
    }

    #[test]
    fn a_flag_is_zero_or_one() {
        assert_eq!(bool::from_bytes(&Bytes::from_static(&[2])), Err(DecodeError::UnknownTag(2)));
    }

    #[test]
    fn golden_encodings() {
        let value: (Option<u16>, Vec<(u8, Bytes)>) = (Some(0x0102), vec![(3, Bytes::from_static(b"ab"))]);
        let bytes = value.to_bytes();
        assert_eq!(bytes.as_ref(), [1, 1, 2, 0, 0, 0, 1, 3, 0, 0, 0, 2, b'a', b'b']);
        assert_eq!(Codec::from_bytes(&bytes), Ok(value));
    }
}
