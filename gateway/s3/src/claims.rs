//! Compares bytes with every digest that a request claims for them. A claim that cannot be checked is an error.

use crate::checksum::{Algorithm, Hashes, Hashing, is_checksum};
use crate::error::unlisted;
use crate::headers::{is_kept, text};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, StatusCode};
use ring::digest;
use s3s::{S3Error, S3Result, s3_error};
use waybill_types::hex;

pub const CONTENT_SHA256: &str = "x-amz-content-sha256";
const CONTENT_MD5: &str = "content-md5";
const MD5_OF_NOTHING: &str = "1B2M2Y8AsgTpgAmY7PhCfg==";

/// Hashes bytes as they pass, in all the ways that a request's claims need.
pub struct Verifier {
    claims: HeaderMap,
    hashing: Hashing,
    /// What `x-amz-content-sha256` says, if it is a digest, and the digest so far.
    sha256: Option<([u8; 32], digest::Context)>,
}

impl Verifier {
    /// Creates a verifier for a request's body. If the body is a part of an upload, `required` is that upload's
    /// algorithm.
    pub fn of_body(headers: &HeaderMap, required: Option<Algorithm>) -> S3Result<Self> {
        let algorithm = match (required, Algorithm::sent(headers)?) {
            (Some(required), Some(sent)) if required != sent => {
                return Err(s3_error!(InvalidRequest, "the checksum must be {required}, and this request has {sent}"));
            }
            (None, None) => Algorithm::asked(headers)?,
            (required, sent) => required.or(sent),
        };
        let is_digest = |claim: &&str| *claim != "UNSIGNED-PAYLOAD" && !claim.starts_with("STREAMING-");
        let sha256 = match text(headers, CONTENT_SHA256).filter(is_digest) {
            Some(claim) => {
                let claimed = hex::decode_array(&claim.to_ascii_lowercase()).ok_or_else(sha256_mismatch)?;
                Some((claimed, digest::Context::new(&digest::SHA256)))
            }
            None => None,
        };
        Ok(Verifier { claims: headers.clone(), hashing: Hashing::new(algorithm), sha256 })
    }

    /// Creates a verifier for the XML that completes an upload. It ignores the request's `x-amz-checksum-*`, which
    /// describes the file and not the XML.
    pub fn of_part_list(headers: &HeaderMap) -> S3Result<Self> {
        let claims = headers.iter().filter(|(name, _)| [CONTENT_MD5, CONTENT_SHA256].contains(&name.as_str()));
        Self::of_body(&claims.map(|(name, value)| (name.clone(), value.clone())).collect(), None)
    }

    /// Creates a verifier for the bytes that a request copies. It ignores the digests of the request's own, empty body.
    pub fn of_copy(headers: &HeaderMap, required: Option<Algorithm>) -> S3Result<Self> {
        let mut claims = headers.clone();
        claims.remove(CONTENT_SHA256);
        if text(headers, CONTENT_MD5) == Some(MD5_OF_NOTHING) {
            claims.remove(CONTENT_MD5);
        }
        Self::of_body(&claims, required)
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.hashing.update(bytes);
        if let Some((_, sha256)) = &mut self.sha256 {
            sha256.update(bytes);
        }
    }

    /// Returns the hashes if all claims in headers and trailers are right.
    pub fn finish(self, trailers: &HeaderMap) -> S3Result<Hashes> {
        if self.sha256.is_some_and(|(claimed, found)| found.finish().as_ref() != claimed) {
            return Err(sha256_mismatch());
        }
        if let Some(name) = trailers.keys().find(|name| is_kept(name.as_str(), true) || *name == CONTENT_SHA256) {
            return Err(s3_error!(InvalidRequest, "send {name} as a header, not as a trailer"));
        }
        if let Some(name) = Algorithm::sent(&self.claims)?.map(Algorithm::header)
            && !self.claims.contains_key(&name)
            && !trailers.contains_key(&name)
        {
            return Err(s3_error!(IncompleteBody, "the trailer {name} is missing"));
        }

        let hashes = self.hashing.finish();
        for (name, claim) in self.claims.iter().chain(trailers) {
            check(name.as_str(), claim, &hashes)?;
        }
        Ok(hashes)
    }
}

/// Refuses a file's digest in the request that starts its upload, where there is nothing to compare it with.
pub fn check_none(headers: &HeaderMap) -> S3Result {
    if Algorithm::sent(headers)?.is_some() || text(headers, CONTENT_MD5).is_some_and(|md5| md5 != MD5_OF_NOTHING) {
        return Err(s3_error!(InvalidRequest, "send checksums with the parts, or when the upload is completed"));
    }
    Ok(())
}

fn check(name: &str, claim: &HeaderValue, hashes: &Hashes) -> S3Result {
    let is_right = if name == CONTENT_MD5 {
        match BASE64_STANDARD.decode(claim) {
            Ok(md5) if md5.len() == 16 => hex::encode(&md5) == hashes.etag,
            _ => return Err(s3_error!(InvalidDigest, "Content-MD5 is not an MD5 in Base64")),
        }
    } else if is_checksum(name) {
        let unannounced = || s3_error!(InvalidRequest, "announce the trailer {name} in x-amz-trailer");
        claim == hashes.checksums.get(name).ok_or_else(unannounced)?
    } else {
        true
    };
    if is_right { Ok(()) } else { Err(s3_error!(BadDigest, "the content does not match {name}")) }
}

fn sha256_mismatch() -> S3Error {
    unlisted("XAmzContentSHA256Mismatch", StatusCode::BAD_REQUEST, "the body does not match x-amz-content-sha256")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::tests::headers;

    const RIGHT: &str = "x-amz-checksum-crc32: NSRBwg==";
    const WRONG: &str = "x-amz-checksum-crc32: AAAAAA==";

    fn verify(sent: &str, trailers: &str) -> S3Result<Hashes> {
        let mut verifier = Verifier::of_body(&headers(sent), None)?;
        verifier.update(b"abc");
        verifier.finish(&headers(trailers))
    }

    #[test]
    fn no_claim_is_ignored() {
        for (sent, trailers, code) in [
            (RIGHT, WRONG, "BadDigest"),
            (&format!("{RIGHT}\n{WRONG}"), "", "BadDigest"),
            ("", &format!("content-md5: {MD5_OF_NOTHING}"), "BadDigest"),
            ("", WRONG, "InvalidRequest"),
            ("", "x-amz-meta-late: 1", "InvalidRequest"),
            ("trailer: X-Amz-Checksum-Crc32", "", "IncompleteBody"),
            ("x-amz-checksum-xxhash64: AAAA", "", "InvalidRequest"),
            ("x-amz-sdk-checksum-algorithm: XXHASH64", "", "InvalidRequest"),
            (&format!("{CONTENT_SHA256}: {:064}", 0), "", "XAmzContentSHA256Mismatch"),
        ] {
            let error = verify(sent, trailers).err();
            assert_eq!(error.as_ref().map(|it| it.code().as_str()), Some(code), "{sent} and {trailers}");
        }
    }

    #[test]
    fn a_checksum_that_is_sent_or_asked_for_is_kept() {
        for (sent, trailers) in [
            (RIGHT, ""),
            ("trailer: x-amz-checksum-crc32\nx-amz-trailer: x-amz-checksum-crc32", RIGHT),
            ("x-amz-sdk-checksum-algorithm: CRC32", ""),
            ("x-amz-checksum-algorithm: crc32", ""),
        ] {
            assert_eq!(verify(sent, trailers).unwrap().checksums["x-amz-checksum-crc32"], "NSRBwg==");
        }
    }
}
