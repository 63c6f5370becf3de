//! Walks through the ASN.1 elements of a time stamp.
//!
//! RFC 3161 asks for DER, but some authorities stream their responses, with indefinite lengths and with strings in
//! pieces. OpenSSL verifies those, so we read BER too.

use der::asn1::{AnyRef, ObjectIdentifier};
use der::{Decode, EncodingRules, ErrorKind, Reader, SliceReader};

/// The first bytes of the elements that we look for (X.690, section 8.1.2).
pub(super) mod tag {
    pub const INTEGER: u8 = 0x02;
    pub const BIT_STRING: u8 = 0x03;
    pub const OCTET_STRING: u8 = 0x04;
    pub const OCTET_STRING_IN_PIECES: u8 = 0x24;
    pub const SEQUENCE: u8 = 0x30;
    pub const SET: u8 = 0x31;
    /// `[0]`, around other elements.
    pub const CONTEXT_0: u8 = 0xa0;
}

const INDEFINITE_LENGTH: u8 = 0x80;

/// One whole element: its tag, its length and its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Element<'a>(pub &'a [u8]);

impl<'a> Element<'a> {
    pub fn has_tag(self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// Returns the content. Fails unless the bytes are exactly one element.
    pub fn content(self) -> der::Result<&'a [u8]> {
        let value = AnyRef::from_ber(self.0)?.value();
        // `der` counts the two zeros that end an element of indefinite length as its content.
        if self.0.get(1) == Some(&INDEFINITE_LENGTH) {
            value.strip_suffix(&[0, 0]).ok_or_else(missing)
        } else {
            Ok(value)
        }
    }

    /// Returns the elements within this one.
    pub fn fields(self) -> der::Result<Vec<Element<'a>>> {
        let mut rest = self.content()?;
        let mut fields = Vec::new();
        while !rest.is_empty() {
            let mut reader = SliceReader::new_with_encoding_rules(rest, EncodingRules::Ber)?;
            reader.decode::<AnyRef<'_>>()?;
            let (field, after) = rest.split_at_checked(reader.position().try_into()?).ok_or(ErrorKind::Overlength)?;
            fields.push(Element(field));
            rest = after;
        }
        Ok(fields)
    }

    /// Returns a nested field, following one index for each level.
    pub fn at(self, places: &[usize]) -> der::Result<Element<'a>> {
        places.iter().try_fold(self, |outer, place| outer.fields()?.get(*place).copied().ok_or_else(missing))
    }

    /// Returns the first field with this tag.
    pub fn find(self, tag: u8) -> der::Result<Option<Element<'a>>> {
        Ok(self.fields()?.into_iter().find(|field| field.has_tag(tag)))
    }

    /// Returns the object identifier that is this element's first field, as in an `AlgorithmIdentifier`.
    pub fn identifier(self) -> der::Result<ObjectIdentifier> {
        ObjectIdentifier::from_ber(self.at(&[0])?.0)
    }

    /// Returns the bytes of an `OCTET STRING`.
    pub fn octets(self) -> der::Result<Vec<u8>> {
        let pieces = if self.has_tag(tag::OCTET_STRING_IN_PIECES) { self.fields()? } else { vec![self] };
        let content =
            |piece: Element<'a>| if piece.has_tag(tag::OCTET_STRING) { piece.content() } else { Err(missing()) };
        Ok(pieces.into_iter().map(content).collect::<der::Result<Vec<_>>>()?.concat())
    }
}

/// The error for a field that is not where it must be.
pub(super) fn missing() -> der::Error {
    ErrorKind::Failed.into()
}
