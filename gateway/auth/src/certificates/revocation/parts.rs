//! This module parses the parts of certificates and revocation lists that matter for revocation (RFC 5280, sections 4.1
//! and 5.1).
//!
//! It does not use `x509_cert`'s own types. They refuse lists of version 1, which `openssl ca` writes by default, and
//! serial numbers that some CAs issue.

use crate::certificates::subject;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use std::collections::HashSet;
use std::ops::Range;
use std::sync::OnceLock;
use waybill_identity::tls_provider;
use webpki::RawPublicKeyEntity;
use x509_cert::der::asn1::{AnyRef, BitStringRef};
use x509_cert::der::{self, Decode, Encode, ErrorKind, Reader, SliceReader, Tag, Tagged};
use x509_cert::time::Time;

// Extensions, by the last number of their id below 2.5.29.
const SUBJECT_KEY_ID: u8 = 14;
const KEY_USAGE: u8 = 15;
const BASIC_CONSTRAINTS: u8 = 19;
const REASON: u8 = 21;
const DELTA_INDICATOR: u8 = 27;
const ISSUING_POINT: u8 = 28;
const CERTIFICATE_ISSUER: u8 = 29;
const DISTRIBUTION_POINTS: u8 = 31;
const AUTHORITY_KEY_ID: u8 = 35;

/// The reason of an entry that lifts a hold.
const REMOVE_FROM_CRL: &[u8] = &[8];
/// The bit of a key usage.
const CRL_SIGN: usize = 6;

/// A name in a form that compares equal whatever its string types, case and spacing (section 7.1).
pub(super) type Name = Vec<u8>;

#[derive(Debug)]
pub(super) struct Certificate {
    pub der: CertificateDer<'static>,
    pub serial: Vec<u8>,
    pub issuer: Name,
    pub subject: Name,
    pub validity_unix_s: Range<u64>,
    pub may_sign_lists: bool,
    key: SubjectPublicKeyInfoDer<'static>,
    key_id: Option<Vec<u8>>,
    signer: Signer,
    is_authority: bool,
    points: Vec<Point>,
}

/// Where a certificate says that its list is published.
#[derive(Debug)]
struct Point {
    names: Option<Vec<Name>>,
    is_for_some_reasons: bool,
    list_issuers: Option<Vec<Name>>,
}

/// An authority key identifier, which tells apart the keys of one name.
#[derive(Debug, Default, PartialEq, Eq)]
struct Signer {
    key_id: Option<Vec<u8>>,
    issuers: Option<Vec<Name>>,
    serial: Option<Vec<u8>>,
}

#[derive(derive_more::Debug)]
#[debug("List")]
pub(super) struct List {
    pub issuer: Name,
    /// From its own date to that of the next update.
    pub validity_unix_s: Range<u64>,
    pub is_delta: bool,
    pub has_unknown_critical_extension: bool,
    pub revoked: HashSet<Vec<u8>>,
    signer: Signer,
    scope: Scope,
    signed: Vec<u8>,
    algorithm: Vec<u8>,
    signature: Vec<u8>,
    /// The key that has verified the list's signature. It is cached because a list can have megabytes, which is too
    /// much to hash for each handshake.
    verified_by: OnceLock<SubjectPublicKeyInfoDer<'static>>,
}

/// An issuing distribution point.
#[derive(Debug, Default, PartialEq, Eq)]
struct Scope {
    names: Option<Vec<Name>>,
    is_only_for_users: bool,
    is_only_for_authorities: bool,
    /// It is indirect, for some reasons only, or for attribute certificates.
    is_unsupported: bool,
}

impl Certificate {
    pub fn parse(der: &CertificateDer<'_>) -> der::Result<Self> {
        let body = fields(first(AnyRef::from_der(der)?)?)?;
        let unversioned = &body[usize::from(body.first().is_some_and(|it| it.tag().is_context_specific()))..];
        let [serial, _, issuer, validity, subject, key, optional @ ..] = unversioned else { return malformed() };
        let [not_before, not_after] = fields(*validity)?[..] else { return malformed() };
        let extensions = Extensions::parse(tagged(optional, 3).map(first).transpose()?)?;
        let usage = extensions.value(KEY_USAGE)?.map(AnyRef::decode_as::<BitStringRef>).transpose()?;
        let constraints = extensions.value(BASIC_CONSTRAINTS)?.map(fields).transpose()?.unwrap_or_default();
        let points = extensions.value(DISTRIBUTION_POINTS)?.map(fields).transpose()?.unwrap_or_default();
        let issuer = name(*issuer);
        Ok(Certificate {
            der: der.clone().into_owned(),
            serial: serial.value().to_vec(),
            subject: name(*subject),
            // Only a date before 1970 cannot be read.
            validity_unix_s: unix_s(not_before).unwrap_or(0)..unix_s(not_after)?,
            may_sign_lists: usage.is_none_or(|usage| usage.bits().nth(CRL_SIGN) == Some(true)),
            key: key.to_der()?.into(),
            key_id: extensions.value(SUBJECT_KEY_ID)?.map(|id| id.value().to_vec()),
            signer: Signer::parse(&extensions)?,
            is_authority: constraints.first().is_some_and(|it| it.tag() == Tag::Boolean && is_true(*it)),
            points: points.into_iter().map(|point| Point::parse(point, &issuer)).collect::<Result<_, _>>()?,
            issuer,
        })
    }

    /// Whether this certificate names `issuer`, or another certificate for the same key, as its issuer. The signature
    /// is not checked.
    pub fn names_issuer(&self, issuer: &Certificate) -> bool {
        self.issuer == issuer.subject && self.signer.fits_key(issuer)
    }

    /// Whether both are for the same name and key.
    pub fn is_same_authority(&self, other: &Certificate) -> bool {
        self.subject == other.subject && self.key == other.key
    }

    pub fn is_signed_by(&self, issuer: &Certificate) -> bool {
        let Ok(parts) = AnyRef::from_der(&self.der).and_then(fields) else { return false };
        let [signed, algorithm, signature] = parts[..] else { return false };
        let (Ok(signed), Ok(signature)) = (signed.to_der(), signature.decode_as::<BitStringRef>()) else {
            return false;
        };
        issuer.has_signed(algorithm.value(), &signed, signature.raw_bytes())
    }

    fn has_signed(&self, algorithm: &[u8], signed: &[u8], signature: &[u8]) -> bool {
        let Ok(key) = RawPublicKeyEntity::try_from(&self.key) else { return false };
        let algorithms = tls_provider().signature_verification_algorithms.all;
        let mut named = algorithms.iter().filter(|it| it.signature_alg_id().as_ref() == algorithm);
        named.any(|algorithm| key.verify_signature(*algorithm, signed, signature).is_ok())
    }
}

impl Point {
    fn parse(point: AnyRef<'_>, issuer: &Name) -> der::Result<Self> {
        let parts = fields(point)?;
        Ok(Point {
            names: tagged(&parts, 0).map(|names| point_names(names, issuer)).transpose()?,
            is_for_some_reasons: tagged(&parts, 1).is_some(),
            list_issuers: tagged(&parts, 2).map(general_names).transpose()?,
        })
    }
}

impl Signer {
    fn parse(extensions: &Extensions<'_>) -> der::Result<Self> {
        let parts = extensions.value(AUTHORITY_KEY_ID)?.map(fields).transpose()?.unwrap_or_default();
        let bytes = |number| tagged(&parts, number).map(|it| it.value().to_vec());
        Ok(Signer { key_id: bytes(0), issuers: tagged(&parts, 1).map(general_names).transpose()?, serial: bytes(2) })
    }

    fn fits_key(&self, certificate: &Certificate) -> bool {
        self.key_id.as_ref().zip(certificate.key_id.as_ref()).is_none_or(|(named, its)| named == its)
    }

    fn fits(&self, certificate: &Certificate) -> bool {
        self.fits_key(certificate)
            && self.serial.as_ref().is_none_or(|serial| *serial == certificate.serial)
            && self.issuers.as_ref().is_none_or(|issuers| issuers.contains(&certificate.issuer))
    }
}

impl List {
    pub fn parse(der: &[u8]) -> der::Result<Self> {
        let [signed, _, signature] = fields(AnyRef::from_der(der)?)?[..] else { return malformed() };
        let body = fields(signed)?;
        let unversioned = &body[usize::from(body.first().is_some_and(|it| it.tag() == Tag::Integer))..];
        let [algorithm, issuer, this_update, optional @ ..] = unversioned else { return malformed() };
        let find = |tags: &[Tag]| optional.iter().copied().find(|it| tags.contains(&it.tag()));
        let next_update = find(&[Tag::UtcTime, Tag::GeneralizedTime]).map(unix_s).transpose()?;
        let extensions = Extensions::parse(tagged(optional, 0).map(first).transpose()?)?;
        let mut has_unknown = extensions.has_critical_besides(&[AUTHORITY_KEY_ID, ISSUING_POINT, DELTA_INDICATOR]);
        let mut revoked = HashSet::new();
        for entry in find(&[Tag::Sequence]).map(fields).transpose()?.unwrap_or_default() {
            let [serial, _, optional @ ..] = &fields(entry)?[..] else { return malformed() };
            let extensions = Extensions::parse(optional.first().copied())?;
            has_unknown |= extensions.has_critical_besides(&[CERTIFICATE_ISSUER]);
            if extensions.value(REASON)?.is_none_or(|reason| reason.value() != REMOVE_FROM_CRL) {
                revoked.insert(serial.value().to_vec());
            }
        }
        let issuer = name(*issuer);
        Ok(List {
            validity_unix_s: unix_s(*this_update)?..next_update.unwrap_or(u64::MAX),
            is_delta: extensions.value(DELTA_INDICATOR)?.is_some(),
            has_unknown_critical_extension: has_unknown,
            revoked,
            signer: Signer::parse(&extensions)?,
            scope: extensions
                .value(ISSUING_POINT)?
                .map(|it| Scope::parse(it, &issuer))
                .transpose()?
                .unwrap_or_default(),
            signed: signed.to_der()?,
            algorithm: algorithm.value().to_vec(),
            signature: signature.decode_as::<BitStringRef>()?.raw_bytes().to_vec(),
            verified_by: OnceLock::new(),
            issuer,
        })
    }

    /// Whether it names this certificate as its signer's. The signature is not checked.
    pub fn names_signer(&self, signer: &Certificate) -> bool {
        self.issuer == signer.subject && self.signer.fits(signer)
    }

    /// Whether it is of a kind that is ignored, such as an indirect list.
    pub fn has_unsupported_scope(&self) -> bool {
        self.scope.is_unsupported
    }

    /// Whether one of the two replaces the other.
    pub fn is_edition_of(&self, other: &List) -> bool {
        (&self.issuer, &self.signer, &self.scope) == (&other.issuer, &other.signer, &other.scope)
    }

    /// Whether the certificate would appear on this list if it were revoked, for any reason (section 6.3.3, step b).
    pub fn covers(&self, certificate: &Certificate) -> bool {
        let scope = &self.scope;
        let is_other_kind =
            if certificate.is_authority { scope.is_only_for_users } else { scope.is_only_for_authorities };
        if self.issuer != certificate.issuer || scope.is_unsupported || is_other_kind {
            return false;
        }
        let leads_here = |point: &&Point| {
            let both = point.names.as_ref().zip(scope.names.as_ref());
            point.list_issuers.as_ref().is_none_or(|issuers| issuers.contains(&self.issuer))
                && both.is_none_or(|(its, ours)| its.iter().any(|name| ours.contains(name)))
        };
        certificate.points.iter().find(leads_here).map_or(scope.names.is_none(), |point| !point.is_for_some_reasons)
    }

    pub fn is_signed_by(&self, signer: &Certificate) -> bool {
        if self.verified_by.get() == Some(&signer.key) {
            return true;
        }
        let is_signed = signer.has_signed(&self.algorithm, &self.signed, &self.signature);
        if is_signed {
            self.verified_by.get_or_init(|| signer.key.clone());
        }
        is_signed
    }
}

impl Scope {
    fn parse(point: AnyRef<'_>, issuer: &Name) -> der::Result<Self> {
        let parts = fields(point)?;
        let flag = |number| tagged(&parts, number).is_some_and(is_true);
        Ok(Scope {
            names: tagged(&parts, 0).map(|names| point_names(names, issuer)).transpose()?,
            is_only_for_users: flag(1),
            is_only_for_authorities: flag(2),
            is_unsupported: tagged(&parts, 3).is_some() || flag(4) || flag(5),
        })
    }
}

struct Extensions<'a>(Vec<Extension<'a>>);

struct Extension<'a> {
    /// `None` unless its id is below 2.5.29.
    number: Option<u8>,
    is_critical: bool,
    value: &'a [u8],
}

impl<'a> Extensions<'a> {
    fn parse(sequence: Option<AnyRef<'a>>) -> der::Result<Self> {
        let extension = |extension| {
            let [id, critical @ .., value] = &fields(extension)?[..] else { return malformed() };
            let number = if let [0x55, 29, number] = id.value() { Some(*number) } else { None };
            Ok(Extension { number, is_critical: critical.iter().copied().any(is_true), value: value.value() })
        };
        let all = sequence.map(fields).transpose()?.unwrap_or_default();
        all.into_iter().map(extension).collect::<Result<_, _>>().map(Extensions)
    }

    fn value(&self, number: u8) -> der::Result<Option<AnyRef<'a>>> {
        self.0.iter().find(|it| it.number == Some(number)).map(|it| AnyRef::from_der(it.value)).transpose()
    }

    fn has_critical_besides(&self, known: &[u8]) -> bool {
        self.0.iter().any(|it| it.is_critical && it.number.is_none_or(|number| !known.contains(&number)))
    }
}

/// A name that cannot be read is equal only to the same bytes.
fn name(name: AnyRef<'_>) -> Name {
    let parts = fields(name).and_then(|parts| parts.into_iter().map(name_part).collect::<Result<Vec<_>, _>>());
    parts.map_or_else(|_| name.value().to_vec(), |parts| parts.concat())
}

fn name_part(part: AnyRef<'_>) -> der::Result<Name> {
    let mut attributes = Vec::new();
    for attribute in fields(part)? {
        let [id, value] = fields(attribute)?[..] else { return malformed() };
        let words = |text: String| text.to_ascii_lowercase().split_ascii_whitespace().collect::<Vec<_>>().join(" ");
        let text = subject::text(&value.into()).map(words);
        let value =
            text.map_or_else(|| value.to_der(), |text| AnyRef::new(Tag::Utf8String, text.as_bytes())?.to_der())?;
        attributes.push([id.to_der()?, value].concat());
    }
    attributes.sort_unstable();
    AnyRef::new(Tag::Set, &attributes.concat())?.to_der()
}

/// Directory names are in the form of [`name`], and the others as they are encoded.
fn general_names(names: AnyRef<'_>) -> der::Result<Vec<Name>> {
    let general = |it: AnyRef<'_>| tagged(&[it], 4).map_or_else(|| it.to_der(), |it| first(it).map(name));
    fields(names)?.into_iter().map(general).collect()
}

/// A `DistributionPointName`: full names, or one that is relative to the issuer's.
fn point_names(choice: AnyRef<'_>, issuer: &Name) -> der::Result<Vec<Name>> {
    let chosen = first(choice)?;
    match tagged(&[chosen], 1) {
        Some(relative) => Ok(vec![[issuer.clone(), name_part(relative)?].concat()]),
        None => general_names(chosen),
    }
}

fn unix_s(time: AnyRef<'_>) -> der::Result<u64> {
    Ok(Time::from_der(&time.to_der()?)?.to_unix_duration().as_secs())
}

fn is_true(flag: AnyRef<'_>) -> bool {
    flag.value() != [0]
}

/// The field `[number]`.
fn tagged<'a>(fields: &[AnyRef<'a>], number: u32) -> Option<AnyRef<'a>> {
    fields.iter().copied().find(|it| it.tag().is_context_specific() && it.tag().number().value() == number)
}

fn first(value: AnyRef<'_>) -> der::Result<AnyRef<'_>> {
    SliceReader::new(value.value())?.decode()
}

fn fields(value: AnyRef<'_>) -> der::Result<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(value.value())?;
    let mut fields = Vec::new();
    while !reader.is_finished() {
        fields.push(reader.decode()?);
    }
    Ok(fields)
}

fn malformed<T>() -> der::Result<T> {
    Err(ErrorKind::Failed.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn encoded(tag: Tag, value: &[u8]) -> Vec<u8> {
        AnyRef::new(tag, value).unwrap().to_der().unwrap()
    }

    fn extension(number: u8, is_critical: bool, value: &[u8]) -> Vec<u8> {
        let id = encoded(Tag::ObjectIdentifier, &[0x55, 29, number]);
        let flag = if is_critical { encoded(Tag::Boolean, &[0xff]) } else { Vec::new() };
        encoded(Tag::Sequence, &[id, flag, encoded(Tag::OctetString, value)].concat())
    }

    /// Fields with the tags that extensions use, in any nesting. Random bytes would rarely get past the first length.
    fn nested_fields() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(any::<u8>(), 0..4).prop_recursive(4, 32, 3, |inner| {
            let tag = prop::sample::select(vec![0x0c_u8, 0x30, 0x31, 0x80, 0x81, 0x82, 0xa0, 0xa1, 0xa4]);
            let field = (tag, inner).prop_map(|(tag, value): (u8, Vec<u8>)| {
                let mut field = encoded(Tag::OctetString, &value);
                field[0] = tag;
                field
            });
            prop::collection::vec(field, 0..3).prop_map(|all: Vec<Vec<u8>>| all.concat())
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(5280), ..ProptestConfig::default() })]

        #[test]
        fn extensions_are_read_as_they_are_written(
            written in prop::collection::btree_map(26..36u8, (any::<bool>(), nested_fields()), 0..5),
        ) {
            let mut bytes: Vec<u8> = Vec::new();
            for (number, (is_critical, content)) in &written {
                bytes.extend(extension(*number, *is_critical, &encoded(Tag::Sequence, content)));
            }
            let read = Extensions::parse(Some(AnyRef::new(Tag::Sequence, &bytes).unwrap())).unwrap();
            for number in 26..36u8 {
                let content = read.value(number).unwrap().map(|it| it.value().to_vec());
                prop_assert_eq!(content, written.get(&number).map(|it| it.1.clone()));
                let has_other = written.iter().any(|(other, it)| it.0 && *other != number);
                prop_assert_eq!(read.has_critical_besides(&[number]), has_other);
            }
        }

        #[test]
        fn no_content_of_an_extension_causes_a_panic(content in nested_fields()) {
            let value = AnyRef::new(Tag::Sequence, &content).unwrap();
            let _ = Extensions::parse(Some(value));
            let _ = Scope::parse(value, &Name::new());
            let _ = Point::parse(value, &Name::new());
            let bytes = extension(AUTHORITY_KEY_ID, false, &encoded(Tag::Sequence, &content));
            let _ = Signer::parse(&Extensions::parse(Some(AnyRef::new(Tag::Sequence, &bytes).unwrap())).unwrap());
        }
    }
}
