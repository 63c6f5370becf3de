//! Encodes a request for a time stamp, and checks that a response grants it (RFC 3161, section 2.4).

use super::ber::{Element, tag};
use der::asn1::{AnyRef, ObjectIdentifier, OctetStringRef};
use der::{Decode, Encode, Tag};
use ring::rand::SystemRandom;
use std::io;
use waybill_types::Digest;

pub(super) const SHA_256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
const SIGNED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.2");
const TST_INFO: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.1.4");

/// The bits of `PKIFailureInfo`, with their names.
const FAILURES: [(usize, &str); 8] = [
    (0, "badAlg"),
    (2, "badRequest"),
    (5, "badDataFormat"),
    (14, "timeNotAvailable"),
    (15, "unacceptedPolicy"),
    (16, "unacceptedExtension"),
    (17, "addInfoNotAvailable"),
    (25, "systemFailure"),
];
/// How much of a refusal's text an alert quotes.
const TEXT_CHARS_MAX: usize = 200;

pub(super) struct Query {
    pub sha256: Digest,
    /// A random number that distinguishes the response from a replayed one.
    pub nonce: u64,
}

/// A time stamp that has a query's hash and nonce. Its signature is not checked yet.
#[derive(Debug)]
pub(super) struct Token<'a> {
    /// The `SignedData` of RFC 5652.
    pub signed_data: Element<'a>,
    /// The `TSTInfo` within it, which is what the authority signs.
    pub info: Vec<u8>,
}

impl Query {
    pub fn new(sha256: Digest) -> io::Result<Self> {
        let nonce = ring::rand::generate(&SystemRandom::new()).map_err(io::Error::other)?.expose();
        Ok(Query { sha256, nonce: u64::from_be_bytes(nonce) })
    }

    /// Encodes the `TimeStampReq`. It asks for the signer's certificate to be included. Whether the certificates of its
    /// issuers come too is up to the authority.
    pub fn to_der(&self) -> der::Result<Vec<u8>> {
        let sequence = |fields: &[Vec<u8>]| AnyRef::new(Tag::Sequence, &fields.concat())?.to_der();
        let algorithm = sequence(&[SHA_256.to_der()?, AnyRef::NULL.to_der()?])?;
        let imprint = sequence(&[algorithm, OctetStringRef::new(&self.sha256.0)?.to_der()?])?;
        sequence(&[1_u8.to_der()?, imprint, self.nonce.to_der()?, true.to_der()?])
    }

    /// Fails unless a `TimeStampResp` grants this query.
    pub fn check<'a>(&self, answer: &'a [u8]) -> Result<Token<'a>, String> {
        let response = Element(answer);
        if let Some(refusal) = response.at(&[0]).and_then(refusal_in).map_err(malformed)? {
            return Err(refusal);
        }
        let token = response.at(&[1]).and_then(|token| self.if_answered_by(token)).map_err(malformed)?;
        token.ok_or_else(|| "its time stamp has another hash or nonce than the request".into())
    }

    fn if_answered_by<'a>(&self, content_info: Element<'a>) -> der::Result<Option<Token<'a>>> {
        let signed_data = content_info.at(&[1, 0])?;
        let content = signed_data.at(&[2])?;
        let info = content.at(&[1, 0])?.octets()?;
        let imprint = Element(&info).at(&[2])?;
        // After version, policy, imprint, serial number and time, the nonce is the only integer.
        let nonce = Element(&info).fields()?.into_iter().skip(5).find(|field| field.has_tag(tag::INTEGER));
        let is_answer = content_info.identifier()? == SIGNED_DATA
            && content.identifier()? == TST_INFO
            && imprint.at(&[0])?.identifier()? == SHA_256
            && imprint.at(&[1])?.octets()? == self.sha256.0
            && nonce.map(|nonce| u64::from_ber(nonce.0)).transpose()? == Some(self.nonce);
        Ok(is_answer.then_some(Token { signed_data, info }))
    }
}

pub(super) fn malformed(error: der::Error) -> String {
    format!("its answer is no time stamp: {error}")
}

/// Describes a `PKIStatusInfo` in the authority's own words, unless it grants the request.
fn refusal_in(status_info: Element<'_>) -> der::Result<Option<String>> {
    let status = u8::from_ber(status_info.at(&[0])?.0)?;
    // These mean granted, and granted with modifications.
    if status <= 1 {
        return Ok(None);
    }
    let mut refusal = format!("it has refused, with status {status}");
    if let Some(failure) = status_info.find(tag::BIT_STRING)? {
        // The first byte counts the unused bits.
        let bits = failure.content()?.get(1..).unwrap_or_default();
        let is_set = |bit: usize| bits.get(bit / 8).is_some_and(|byte| byte & (0x80 >> (bit % 8)) != 0);
        refusal.extend(FAILURES.iter().filter(|(bit, _)| is_set(*bit)).flat_map(|(_, name)| [", ", name]));
    }
    if let Some(texts) = status_info.find(tag::SEQUENCE)? {
        let texts = texts.fields()?.into_iter().map(Element::content).collect::<der::Result<Vec<_>>>()?;
        let text = String::from_iter(String::from_utf8_lossy(&texts.join(&b' ')).chars().take(TEXT_CHARS_MAX));
        refusal += &format!(": {text:?}");
    }
    Ok(Some(refusal))
}
