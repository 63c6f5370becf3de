//! Checks a request's lengths against its actual size, before decoding.
//!
//! `kafka-protocol`'s decoders allocate an array for its claimed element count before reading any element, so seven
//! bytes can make them ask for 154 GB. Each body is therefore first walked along its shape, a table of the message's
//! layout. The walk allocates nothing, reads only lengths (it skips records, strings and byte fields), and passes only
//! if every length fits in the body. No element is empty on the wire, so a count that passes is at most the number of
//! bytes.
//!
//! A valid count can still be too expensive: a two-byte topic becomes a 100-byte struct, and a two-byte tagged field a
//! 400-byte tree node. Hence the further bounds [`ELEMENTS_MAX`] and [`TAGS_MAX`].
//!
//! This is safe for every advertised version because the test `shapes_agree_with_the_decoders` generates requests *from
//! these tables* and has the decoders read them byte for byte, for each API and version. It would catch a table that
//! misplaced a single length. Tagged fields are skipped by their size, which the decoder ignores for a tag that it
//! knows. Such a tag is therefore in the table, and must have its true size. Only Fetch's cluster id and replica state
//! are left out: they hold no array, and only tags can follow them.

use thiserror::Error;

use crate::wire::frame::ReadError;
use crate::wire::frame::reader::Reader;

/// The most array elements that one request may hold, which is more than a Kafka cluster has partitions. Each element
/// takes a few hundred bytes while it is answered, even if it is only a partition's number.
pub const ELEMENTS_MAX: usize = 200_000;

/// The longest string, as in Kafka.
pub const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// The most bytes of names in one request. A name counts once per nested element, such as a topic's name per partition,
/// because handlers hash, compare and quote it that often.
pub const NAMES_BYTES_MAX: usize = 64 << 20;

/// The most tagged fields that one request may hold. Clients send those that the protocol knows: a handful.
pub const TAGS_MAX: usize = 1_000;

/// Why a request's body is refused before it is decoded. Positions count from the start of the body.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ShapeError {
    /// A field, string or array extends beyond the body.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A length that is negative, and not the -1 that means null.
    #[error("length {length} at byte {at}")]
    Length {
        /// The claimed length.
        length: i32,
        /// The position of the length field.
        at: usize,
    },
    /// More than [`ELEMENTS_MAX`] elements.
    #[error("more than {ELEMENTS_MAX} elements")]
    TooManyElements,
    /// A string of more than [`TEXT_BYTES_MAX`] bytes.
    #[error("a string of {0} bytes, the limit is {TEXT_BYTES_MAX}")]
    TooLong(usize),
    /// More than [`NAMES_BYTES_MAX`] bytes of names.
    #[error("too many elements under names this long")]
    TooManyNames,
    /// A known tag whose size does not match its type.
    #[error("tag {0} has the wrong size")]
    TagSize(u32),
    /// More than [`TAGS_MAX`] tagged fields.
    #[error("more than {TAGS_MAX} tagged fields")]
    TooManyTags,
}

/// A field of a message, and the versions that have it.
pub(super) struct Field {
    pub(super) kind: Kind,
    pub(super) since: i16,
    pub(super) until: i16,
}

/// How a field is laid out. Lengths are compact (KIP-482) in flexible versions.
pub(super) enum Kind {
    /// Integers, booleans and UUIDs, by their size.
    Fixed(usize),
    /// A string, possibly null.
    Text,
    /// A regular expression, in a flexible version. Its length is not limited here, so that the handler can answer an
    /// overlong pattern with an error.
    Pattern,
    /// Bytes or records, possibly null.
    Blob,
    /// An array of integers.
    Fixeds(usize),
    /// An array of strings.
    Texts,
    /// An array of structs.
    Structs(&'static [Field]),
    /// A struct with a presence byte in front.
    Optional(&'static [Field]),
    /// A tag, and the size of its field. It may be among those at the end of the struct.
    Tagged(u32, usize),
}

pub(super) const fn fixed(bytes: usize) -> Field {
    field(Kind::Fixed(bytes))
}

pub(super) const fn text() -> Field {
    field(Kind::Text)
}

pub(super) const fn pattern() -> Field {
    field(Kind::Pattern)
}

pub(super) const fn blob() -> Field {
    field(Kind::Blob)
}

pub(super) const fn fixeds(bytes: usize) -> Field {
    field(Kind::Fixeds(bytes))
}

pub(super) const fn texts() -> Field {
    field(Kind::Texts)
}

pub(super) const fn structs(fields: &'static [Field]) -> Field {
    field(Kind::Structs(fields))
}

pub(super) const fn optional(fields: &'static [Field]) -> Field {
    field(Kind::Optional(fields))
}

pub(super) const fn tagged(tag: u32, bytes: usize) -> Field {
    field(Kind::Tagged(tag, bytes))
}

const fn field(kind: Kind) -> Field {
    Field { kind, since: 0, until: i16::MAX }
}

impl Field {
    /// The field exists from this version on.
    pub(super) const fn since(mut self, version: i16) -> Self {
        self.since = version;
        self
    }

    /// The field exists up to this version.
    pub(super) const fn until(mut self, version: i16) -> Self {
        self.until = version;
        self
    }

    pub(super) fn is_in(&self, version: i16) -> bool {
        self.since <= version && version <= self.until
    }
}

/// Checks a body against a message's fields, and returns the number of bytes that they take.
///
/// Trailing bytes are not an error, since Kafka ignores them too.
pub(super) fn check(fields: &[Field], version: i16, flexible: bool, body: &[u8]) -> Result<usize, ShapeError> {
    walk(fields, version, flexible, body).map(|(bytes, _)| bytes)
}

/// Like [`check`], and also returns the number of elements.
pub(super) fn walk(fields: &[Field], version: i16, flexible: bool, body: &[u8]) -> Result<(usize, usize), ShapeError> {
    let mut walk = Walk {
        reader: Reader::new(body),
        version,
        flexible,
        elements_left: ELEMENTS_MAX,
        tags_left: TAGS_MAX,
        names_bytes_left: NAMES_BYTES_MAX,
    };
    walk.fields(fields, 0)?;
    Ok((walk.reader.position(), ELEMENTS_MAX - walk.elements_left))
}

struct Walk<'a> {
    reader: Reader<'a>,
    version: i16,
    flexible: bool,
    elements_left: usize,
    tags_left: usize,
    names_bytes_left: usize,
}

impl Walk<'_> {
    /// `names` is the total length of the strings in the enclosing structs.
    fn fields(&mut self, fields: &[Field], mut names: usize) -> Result<(), ShapeError> {
        let version = self.version;
        for field in fields.iter().filter(|field| field.is_in(version)) {
            match field.kind {
                Kind::Fixed(bytes) => self.skip(bytes)?,
                Kind::Text => names += self.text()?,
                Kind::Pattern | Kind::Blob => self.blob()?,
                Kind::Fixeds(bytes) => {
                    let count = self.long_length()?;
                    self.skip(count.saturating_mul(bytes))?;
                    self.count(count, names)?;
                }
                Kind::Texts => self.each(names, |walk| walk.text().map(drop))?,
                Kind::Structs(inner) => self.each(names, |walk| walk.fields(inner, names))?,
                Kind::Tagged(..) => {}
                Kind::Optional(inner) => {
                    if self.reader.array()? == [1] {
                        self.fields(inner, names)?;
                    }
                }
            }
        }
        if self.flexible { self.tags(fields) } else { Ok(()) }
    }

    fn count(&mut self, elements: usize, names: usize) -> Result<(), ShapeError> {
        self.elements_left = self.elements_left.checked_sub(elements).ok_or(ShapeError::TooManyElements)?;
        self.names_bytes_left = self.names_bytes_left.checked_sub(elements * names).ok_or(ShapeError::TooManyNames)?;
        Ok(())
    }

    fn each(
        &mut self,
        names: usize,
        mut element: impl FnMut(&mut Self) -> Result<(), ShapeError>,
    ) -> Result<(), ShapeError> {
        for _ in 0..self.long_length()? {
            self.count(1, names)?;
            element(self)?;
        }
        Ok(())
    }

    fn tags(&mut self, fields: &[Field]) -> Result<(), ShapeError> {
        for _ in 0..self.reader.unsigned_varint()? {
            self.tags_left = self.tags_left.checked_sub(1).ok_or(ShapeError::TooManyTags)?;
            let tag = self.reader.unsigned_varint()?;
            let size = self.reader.unsigned_varint()?;
            let differs = |field: &Field| matches!(field.kind, Kind::Tagged(known, bytes) if known == tag && bytes != size as usize);
            if fields.iter().any(|field| field.is_in(self.version) && differs(field)) {
                return Err(ShapeError::TagSize(tag));
            }
            self.skip(size as usize)?;
        }
        Ok(())
    }

    fn text(&mut self) -> Result<usize, ShapeError> {
        let bytes = if self.flexible {
            self.compact_length()?
        } else {
            let at = self.reader.position();
            let length = self.reader.int16()?;
            length_or_null(length.into(), at)?
        };
        self.skip(bytes)?;
        if bytes > TEXT_BYTES_MAX { Err(ShapeError::TooLong(bytes)) } else { Ok(bytes) }
    }

    fn blob(&mut self) -> Result<(), ShapeError> {
        let bytes = self.long_length()?;
        self.skip(bytes)
    }

    /// The length of an array or of bytes; null counts as 0.
    fn long_length(&mut self) -> Result<usize, ShapeError> {
        if self.flexible {
            return self.compact_length();
        }
        let at = self.reader.position();
        let length = self.reader.int32()?;
        length_or_null(length, at)
    }

    /// One more than the length, so that 0 can mean null.
    fn compact_length(&mut self) -> Result<usize, ShapeError> {
        Ok(self.reader.unsigned_varint()?.saturating_sub(1) as usize)
    }

    fn skip(&mut self, bytes: usize) -> Result<(), ShapeError> {
        self.reader.take(bytes)?;
        Ok(())
    }
}

fn length_or_null(length: i32, at: usize) -> Result<usize, ShapeError> {
    if length == -1 { Ok(0) } else { usize::try_from(length).map_err(|_| ShapeError::Length { length, at }) }
}
