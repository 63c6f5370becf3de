//! Headers as a file's metadata, and as conditions.

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use s3s::dto::{self, ETag, Timestamp, TimestampFormat};
use s3s::{S3Result, s3_error};
use std::time::{Duration, UNIX_EPOCH};
use waybill_broker::files::{Condition, File};
use waybill_ledger::manifest::Metadata;

const USER_PREFIX: &str = "x-amz-meta-";
/// Names and values together, as in S3.
const USER_BYTES_MAX: usize = 2048;
const DESCRIBING: [&str; 4] = ["content-type", "content-encoding", "content-language", "content-disposition"];
/// Whether a proxy may keep a file is not for a partner to say.
const CACHING: [&str; 2] = ["cache-control", "expires"];
/// The end of the year 9999. A partner that orders a topic alone chooses its times.
const TIME_S_MAX: u64 = 253_402_300_799;

pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

/// In whole seconds, so that listings agree with `Last-Modified`.
pub fn time(time_ms: u64) -> Timestamp {
    (UNIX_EPOCH + Duration::from_secs(TIME_S_MAX.min(time_ms / 1000))).into()
}

pub fn etag(file: &File) -> Option<ETag> {
    Some(ETag::Strong(file.manifest.etag()))
}

/// What a request's file keeps of its headers.
pub fn metadata(headers: &HeaderMap) -> S3Result<Metadata> {
    let mut metadata = Metadata::new();
    for name in headers.keys().map(HeaderName::as_str).filter(|name| is_kept(name, true)) {
        let values: Result<Vec<_>, _> = headers.get_all(name).iter().map(|it| str::from_utf8(it.as_bytes())).collect();
        let mut values = values.map_err(|_| s3_error!(InvalidArgument, "{name} is not UTF-8"))?;
        if name == "content-encoding" {
            values =
                values.iter().flat_map(|it| it.split(',')).map(str::trim).filter(|it| *it != "aws-chunked").collect();
        }
        metadata.extend((!values.is_empty()).then(|| (name.to_owned(), values.join(","))));
    }
    let sizes = metadata.iter().filter_map(|(name, value)| Some(name.strip_prefix(USER_PREFIX)?.len() + value.len()));
    if sizes.sum::<usize>() > USER_BYTES_MAX {
        return Err(s3_error!(MetadataTooLarge, "user metadata can have at most {USER_BYTES_MAX} bytes"));
    }
    Ok(metadata)
}

/// Whether this name in a file's metadata counts as a header. A partner can put any name there.
pub fn is_kept(name: &str, is_ours: bool) -> bool {
    let is_users = name.strip_prefix(USER_PREFIX).is_some_and(|rest| HeaderName::try_from(rest).is_ok());
    is_users || DESCRIBING.contains(&name) || is_ours && CACHING.contains(&name)
}

/// A file's standard headers, and its user metadata, which `s3s` encodes.
pub fn shown(metadata: &Metadata, is_ours: bool) -> (Metadata, dto::Metadata) {
    let (mut standard, mut users) = (Metadata::new(), dto::Metadata::default());
    for (name, value) in
        metadata.iter().filter(|(name, it)| is_kept(name, is_ours) && HeaderValue::try_from(*it).is_ok())
    {
        match name.strip_prefix(USER_PREFIX) {
            Some(name) => users.insert(name.to_owned(), value.clone()),
            None => standard.insert(name.clone(), value.clone()),
        };
    }
    (standard, users)
}

/// What a write demands of its name.
pub fn condition(headers: &HeaderMap) -> S3Result<Condition> {
    match (text(headers, "if-match"), text(headers, "if-none-match")) {
        (etag, None) => Ok(matching(etag)),
        (None, Some("*")) => Ok(Condition::Absent),
        _ => Err(s3_error!(NotImplemented, "a write takes either If-Match, or If-None-Match with *")),
    }
}

pub fn matching(etag: Option<&str>) -> Condition {
    match etag {
        None => Condition::None,
        Some("*") => Condition::Present,
        Some(etag) => Condition::Matches(etag.trim_matches('"').to_owned()),
    }
}

/// Evaluates the conditions of a read whose headers have this prefix, in the order of RFC 9110, section 13.2.2. False means
/// that the client has the file already.
pub fn is_wanted(headers: &HeaderMap, prefix: &str, file: &File) -> S3Result<bool> {
    let (etag, modified) = (file.manifest.etag(), time(file.entry.time_ms));
    let header = |name: &str| text(headers, &format!("{prefix}{name}"));
    let lists = |name, weak| {
        let is_it = |tag: &str| tag == "*" || tag.strip_prefix(weak).unwrap_or(tag).trim_matches('"') == etag;
        Some(header(name)?.split(',').map(str::trim).any(is_it))
    };
    let is_as_old = |name| Some(modified <= Timestamp::parse(TimestampFormat::HttpDate, header(name)?).ok()?);
    if lists("if-match", "").or_else(|| is_as_old("if-unmodified-since")) == Some(false) {
        return Err(s3_error!(PreconditionFailed, "the file does not meet the request's precondition"));
    }
    Ok(lists("if-none-match", "W/").or_else(|| is_as_old("if-modified-since")) != Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partners_metadata_becomes_no_header_of_its_choice() {
        let metadata = [
            ("set-cookie", "a=b"),
            ("content-length", "1"),
            ("content-security-policy", ""),
            ("cache-control", "public"),
            ("content-type", "text/plain\r\nrefresh: 0"),
            ("content-language", "de"),
            ("x-amz-meta-a: b\r\nlocation", "/"),
            ("x-amz-meta-broken", "a\r\nlocation: /"),
            ("x-amz-meta-order", "7"),
        ];
        let metadata = metadata.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let (headers, users) = shown(&metadata, false);
        assert_eq!(format!("{headers:?}"), r#"{"content-language": "de"}"#);
        assert_eq!(Vec::from_iter(users), [("order".to_owned(), "7".to_owned())]);
        assert_eq!(shown(&metadata, true).0["cache-control"], "public");
    }

    #[test]
    fn any_time_can_be_shown() {
        assert!(time(u64::MAX).format(TimestampFormat::HttpDate, &mut Vec::new()).is_ok());
    }
}
