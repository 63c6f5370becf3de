//! Checks that a trusted authority has signed a time stamp (RFC 5652, section 5.6).
//!
//! Certificates are judged by the time in the stamp, as the command in the archive's README does (RFC 3161, appendix
//! B). Revocation lists are not consulted.

use super::ber::{Element, missing, tag};
use super::query::{SHA_256, Token, malformed};
use der::asn1::{GeneralizedTime, ObjectIdentifier};
use der::pem::LineEnding;
use der::{DecodeValue, Header, Length, SliceReader, Tag};
use p384::ecdsa::signature::hazmat::PrehashVerifier;
use p384::ecdsa::{Signature, VerifyingKey};
use ring::digest;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, UnixTime, alg_id,
};
use webpki::{EndEntityCert, Error, KeyUsage};

const DIGESTS: [(ObjectIdentifier, &digest::Algorithm); 3] = [
    (SHA_256, &digest::SHA256),
    (ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.2"), &digest::SHA384),
    (ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.3"), &digest::SHA512),
];
const MESSAGE_DIGEST: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.4");
/// The encoding of `id-kp-timeStamping`, 1.3.6.1.5.5.7.3.8.
const TIME_STAMPING: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 8];

const SETTING: &str = "timestamp.ca.file";
const UNCHECKED: &str =
    "If OpenSSL verifies this authority's time stamps, remove timestamp.ca.file to take them unchecked";

/// Fails unless these certificates include a root. OpenSSL needs one to verify a time stamp.
pub fn check_authorities(authorities: &[CertificateDer<'_>]) -> Result<(), String> {
    match authorities.iter().any(is_root) {
        true => Ok(()),
        false => Err("it has no root certificate: add the authority's, which is self-signed".into()),
    }
}

/// Verifies a time stamp's signature, and its signer's chain up to a root among `authorities`. Returns those and the
/// stamp's own certificates as PEM.
pub(super) fn verify(token: &Token<'_>, authorities: &[CertificateDer<'_>]) -> Result<String, String> {
    let signed = Signed::of(token).map_err(malformed)?;
    let mut known = signed.certificates.clone();
    known.extend(authorities.iter().filter(|it| !signed.certificates.contains(it)).cloned());
    let signer = known.iter().find(|certificate| is_named_by(certificate, signed.signer_id) == Ok(true));
    let signer = signer.ok_or_else(|| format!("it has not sent its certificate: add that to {SETTING}"))?;
    let parsed = EndEntityCert::try_from(signer).map_err(explain)?;

    let known_digest = DIGESTS.iter().find(|(known, _)| *known == signed.digest_algorithm);
    let (_, hash) =
        known_digest.ok_or_else(|| format!("it signs with the hash {}. {UNCHECKED}", signed.digest_algorithm))?;
    // Authorities differ in how they name the signature's algorithm, and only one that fits the key can verify it.
    let algorithms = [webpki::ALL_VERIFICATION_ALGS, &[&P384WithSha512]].concat();
    let is_signed =
        algorithms.iter().any(|it| parsed.verify_signature(*it, &signed.attributes, &signed.signature).is_ok());
    if !is_signed || digest::digest(hash, &token.info).as_ref() != signed.digest {
        return Err(format!("its signature is wrong, or of an algorithm that this program lacks. {UNCHECKED}"));
    }

    let roots = Vec::from_iter(authorities.iter().filter(|certificate| is_root(certificate)));
    // A company's own authority often signs with a self-signed certificate, which is then its own root.
    if !roots.contains(&signer) {
        let anchors = roots.into_iter().map(webpki::anchor_from_trusted_cert).collect::<Result<Vec<_>, _>>();
        let usage = KeyUsage::required_if_present(TIME_STAMPING);
        let anchors = anchors.map_err(explain)?;
        parsed.verify_for_usage(&algorithms, &anchors, &known, signed.time, usage, None, None).map_err(explain)?;
    }
    if is_for_time_stamps(signer) != Ok(true) {
        return Err("its certificate is not one for time stamps".into());
    }
    let pem = |certificate: &CertificateDer<'_>| der::pem::encode_string("CERTIFICATE", LineEnding::LF, certificate);
    known.iter().map(pem).collect::<Result<_, _>>().map_err(|error| error.to_string())
}

/// The parts of a token that its verification needs.
struct Signed<'a> {
    certificates: Vec<CertificateDer<'a>>,
    /// The signer's issuer and serial number, or the identifier of its key.
    signer_id: Element<'a>,
    digest_algorithm: ObjectIdentifier,
    /// The hash of the `TSTInfo`, as the attributes state it.
    digest: Vec<u8>,
    /// The signed attributes, encoded as they were signed.
    attributes: Vec<u8>,
    signature: Vec<u8>,
    time: UnixTime,
}

impl<'a> Signed<'a> {
    fn of(token: &Token<'a>) -> der::Result<Self> {
        let sent = token.signed_data.find(tag::CONTEXT_0)?.map(Element::fields).transpose()?.unwrap_or_default();
        // Some authorities add attribute certificates, which have other tags.
        let certificates = sent.into_iter().filter(|it| it.has_tag(tag::SEQUENCE)).map(|it| it.0.into()).collect();
        let signer_info = token.signed_data.fields()?.pop().ok_or_else(missing)?.at(&[0])?;
        let [_, signer_id, digest_algorithm, attributes, _, signature, ..] = signer_info.fields()?[..] else {
            return Err(missing());
        };
        let digest = attributes.fields()?.into_iter().find(|attribute| attribute.identifier() == Ok(MESSAGE_DIGEST));
        // Drop the fraction of a second, which a time stamp may have and a certificate's time may not.
        let seconds = Element(&token.info).at(&[4])?.content()?.get(..14).ok_or_else(missing)?;
        let time = [seconds, b"Z"].concat();
        let header = Header::new(Tag::GeneralizedTime, Length::try_from(time.len())?);
        let time = GeneralizedTime::decode_value(&mut SliceReader::new(&time)?, header)?;
        Ok(Signed {
            certificates,
            signer_id,
            digest_algorithm: digest_algorithm.identifier()?,
            digest: digest.ok_or_else(missing)?.at(&[1, 0])?.octets()?,
            attributes: [&[tag::SET], &attributes.0[1..]].concat(),
            signature: signature.octets()?,
            time: UnixTime::since_unix_epoch(time.to_unix_duration()),
        })
    }
}

/// Returns a certificate's fields from its serial number on (RFC 5280, section 4.1).
fn fields_of<'a>(certificate: &'a CertificateDer<'_>) -> der::Result<Vec<Element<'a>>> {
    let fields = Element(certificate).at(&[0])?.fields()?;
    Ok(fields.into_iter().skip_while(|field| field.has_tag(tag::CONTEXT_0)).collect())
}

fn is_root(certificate: &CertificateDer<'_>) -> bool {
    matches!(fields_of(certificate).as_deref(), Ok([_, _, issuer, _, subject, ..]) if issuer == subject)
}

fn is_named_by(certificate: &CertificateDer<'_>, signer_id: Element<'_>) -> der::Result<bool> {
    if signer_id.has_tag(tag::SEQUENCE) {
        let [serial, _, issuer, ..] = fields_of(certificate)?[..] else { return Err(missing()) };
        return Ok(signer_id.fields()? == [issuer, serial]);
    }
    let Some(key_id) = extension(certificate, ObjectIdentifier::new_unwrap("2.5.29.14"))? else { return Ok(false) };
    Ok(Element(&key_id).content()? == signer_id.content()?)
}

/// Whether time stamps are the certificate's only purpose, as RFC 3161 and OpenSSL demand.
fn is_for_time_stamps(certificate: &CertificateDer<'_>) -> der::Result<bool> {
    let Some(usage) = extension(certificate, ObjectIdentifier::new_unwrap("2.5.29.37"))? else { return Ok(false) };
    Ok(matches!(Element(&usage).fields()?[..], [only] if only.content()? == TIME_STAMPING))
}

fn extension(certificate: &CertificateDer<'_>, wanted: ObjectIdentifier) -> der::Result<Option<Vec<u8>>> {
    let extensions = fields_of(certificate)?.pop().ok_or_else(missing)?.at(&[0])?.fields()?;
    let found = extensions.into_iter().find(|extension| extension.identifier() == Ok(wanted));
    found.map(|extension| extension.fields()?.pop().ok_or_else(missing)?.octets()).transpose()
}

fn explain(error: Error) -> String {
    match error {
        Error::UnknownIssuer => {
            format!("its certificate does not lead to a root in {SETTING}: add its root and its intermediate CAs there")
        }
        Error::CertExpired { .. } | Error::CertNotValidYet { .. } => {
            "a certificate in its chain is not valid at the time in its stamp".into()
        }
        other => format!("its certificates are not accepted ({other}). {UNCHECKED}"),
    }
}

/// ECDSA on P-384 with SHA-512, which `ring` lacks.
#[derive(Debug)]
struct P384WithSha512;

impl SignatureVerificationAlgorithm for P384WithSha512 {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let hash = digest::digest(&digest::SHA512, message);
        let verify =
            || VerifyingKey::from_sec1_bytes(key)?.verify_prehash(hash.as_ref(), &Signature::from_der(signature)?);
        verify().map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P384
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_SHA512
    }
}
