//! Reads headers from a URL's query, where SDKs put them when they presign the URL.

use crate::checksum::{Algorithm, SDK_ALGORITHM};
use crate::claims::CONTENT_SHA256;
use crate::headers::DESCRIBING;
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use s3s::{S3Result, s3_error};

/// The prefixes of parameters that stand for a header, and must not contradict it.
const BINDING: [&str; 11] = [
    "content-md5",
    "x-amz-checksum-",
    "x-amz-copy-source",
    "x-amz-meta-",
    "x-amz-metadata-directive",
    "x-amz-mp-object-size",
    "x-amz-object-lock-",
    "x-amz-sdk-checksum-algorithm",
    "x-amz-server-side-encryption",
    "x-amz-tagging",
    "x-amz-website-redirect-location",
];

/// Copies the parameters that stand for headers into the headers, and returns their names.
///
/// This must happen before the signature is checked: signature version 4 covers them as parameters, but version 2 only
/// as headers.
pub fn copy_to_headers(query: &[(String, String)], headers: &mut HeaderMap) -> S3Result<Vec<HeaderName>> {
    let has_sdk_checksum = query.iter().any(|(name, _)| name.eq_ignore_ascii_case(SDK_ALGORITHM));
    let mut copied = Vec::new();
    for (name, value) in query {
        let name = name.to_ascii_lowercase();
        let is_binding = BINDING.iter().any(|start| name.starts_with(start))
            || name == CONTENT_SHA256 && value != "UNSIGNED-PAYLOAD";
        let is_default = DESCRIBING.contains(&name.as_str()) || name == "cache-control";
        if !is_binding && !is_default {
            continue;
        }
        // The SDK for JavaScript has no body when it presigns an upload, and adds the checksum of an empty body. Ignore
        // that checksum.
        if has_sdk_checksum && Algorithm::ALL.iter().any(|it| it.header() == name && it.of_nothing() == *value) {
            continue;
        }

        let (Ok(header), Ok(value)) = (HeaderName::try_from(&name), HeaderValue::from_bytes(value.as_bytes())) else {
            return Err(s3_error!(InvalidArgument, "the parameter {name} has a character that no header can have"));
        };
        headers.entry(&header).or_insert_with(|| value.clone());
        if is_binding && headers.get_all(&header).iter().ne([&value]) {
            return Err(s3_error!(InvalidArgument, "the query and the headers disagree about {name}"));
        }
        copied.push(header);
    }
    Ok(copied)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::tests::headers;

    fn copied(query: &str, sent: &str) -> S3Result<HeaderMap> {
        let query = Vec::from_iter(url::form_urlencoded::parse(query.as_bytes()).into_owned());
        let mut sent = headers(sent);
        copy_to_headers(&query, &mut sent).map(|_| sent)
    }

    #[test]
    fn metadata_and_checksums_become_headers_and_the_signature_does_not() {
        let query =
            "X-Amz-Meta-Town=K%C3%B6ln&content-md5=a&X-Amz-Date=1&Expires=2&X-Amz-Content-Sha256=UNSIGNED-PAYLOAD";
        assert_eq!(copied(query, "").unwrap(), headers("x-amz-meta-town: Köln\ncontent-md5: a"));
    }

    #[test]
    fn a_header_may_repeat_a_parameter_but_not_change_or_extend_it() {
        assert!(copied("x-amz-meta-a=1", "x-amz-meta-a: 1").is_ok());
        assert!(copied("x-amz-meta-a=1", "x-amz-meta-a: 2").is_err());
        assert!(copied("x-amz-meta-a=1", "x-amz-meta-a: 1\nx-amz-meta-a: 1").is_err());
    }

    #[test]
    fn only_an_sdks_checksum_of_no_bytes_is_left_out() {
        let has_checksum = |query| copied(query, "").unwrap().contains_key("x-amz-checksum-crc32");
        assert!(!has_checksum("x-amz-checksum-crc32=AAAAAA==&x-amz-sdk-checksum-algorithm=CRC32"));
        assert!(has_checksum("x-amz-checksum-crc32=NSRBwg==&x-amz-sdk-checksum-algorithm=CRC32"));
        assert!(has_checksum("x-amz-checksum-crc32=AAAAAA=="));
    }
}
