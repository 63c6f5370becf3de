//! Converts between HTTP headers and a file's metadata, and evaluates conditional headers.

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use s3s::dto::{self, ETag, Timestamp, TimestampFormat};
use s3s::{S3Result, s3_error};
use std::time::{Duration, UNIX_EPOCH};
use waybill_broker::files::{Condition, File};
use waybill_ledger::manifest::Metadata;

const USER_PREFIX: &str = "x-amz-meta-";
/// The size limit of user metadata, counting names and values together, as in S3.
const USER_BYTES_MAX: usize = 2048;
pub const DESCRIBING: [&str; 4] = ["content-type", "content-encoding", "content-language", "content-disposition"];
/// The headers that are only served for our own files. A partner must not decide whether a proxy may cache a file, or
/// where a browser is redirected.
const DIRECTING: [&str; 3] = ["cache-control", "expires", "x-amz-website-redirect-location"];
/// The latest time that is shown: the end of the year 9999. A partner that sequences a topic alone can choose any time.
const TIME_S_MAX: u64 = 253_402_300_799;

pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| str::from_utf8(value.as_bytes()).unwrap_or("?"))
}

/// Refuses a repeated header of which only the first value would count.
pub fn check_unambiguous(headers: &HeaderMap) -> S3Result {
    for (name, value) in headers {
        let name = name.as_str();
        let is_single = ["x-amz-", "if-", "content-md5"].iter().any(|start| name.starts_with(start));
        if is_single && !name.starts_with(USER_PREFIX) && headers[name] != value {
            return Err(s3_error!(InvalidRequest, "the request has {name} twice"));
        }
    }
    Ok(())
}

/// Converts a time to whole seconds, so that listings agree with `Last-Modified`.
pub fn time(time_ms: u64) -> Timestamp {
    (UNIX_EPOCH + Duration::from_secs(TIME_S_MAX.min(time_ms / 1000))).into()
}

pub fn etag(file: &File) -> Option<ETag> {
    Some(ETag::Strong(file.manifest.etag()))
}

/// Returns the headers of a request that its file keeps as metadata.
pub fn metadata(headers: &HeaderMap) -> S3Result<Metadata> {
    if headers.contains_key(USER_PREFIX) {
        return Err(s3_error!(InvalidArgument, "user metadata needs a name after {USER_PREFIX}"));
    }
    let mut metadata = Metadata::new();
    for name in headers.keys().map(HeaderName::as_str).filter(|name| is_kept(name, true)) {
        let values: Result<Vec<_>, _> = headers.get_all(name).iter().map(|it| str::from_utf8(it.as_bytes())).collect();
        let mut values = values.map_err(|_| s3_error!(InvalidArgument, "{name} is not UTF-8"))?;
        if name == "content-encoding" {
            values = values.iter().flat_map(|it| it.split(',')).filter(|it| it.trim() != "aws-chunked").collect();
        }
        metadata.extend((!values.is_empty()).then(|| (name.to_owned(), values.join(",").trim_ascii().to_owned())));
    }
    let sizes = metadata.iter().filter_map(|(name, value)| Some(name.strip_prefix(USER_PREFIX)?.len() + value.len()));
    if sizes.sum::<usize>() > USER_BYTES_MAX {
        return Err(s3_error!(MetadataTooLarge, "user metadata can have at most {USER_BYTES_MAX} bytes"));
    }
    Ok(metadata)
}

/// The `x-amz-meta-*` of a request whose other headers describe only its own body.
pub fn user_metadata(headers: &HeaderMap) -> S3Result<Metadata> {
    let mut metadata = metadata(headers)?;
    metadata.retain(|name, _| name.starts_with(USER_PREFIX));
    Ok(metadata)
}

/// Whether this name in a file's metadata counts as a header. A partner can put any name there.
pub fn is_kept(name: &str, is_ours: bool) -> bool {
    let is_users = name.strip_prefix(USER_PREFIX).is_some_and(|rest| HeaderName::try_from(rest).is_ok());
    is_users || DESCRIBING.contains(&name) || is_ours && DIRECTING.contains(&name)
}

/// A file's standard headers, and its user metadata, which `s3s` encodes by RFC 2047 unless it is printable ASCII.
pub fn shown(metadata: &Metadata, is_ours: bool) -> (HeaderMap, dto::Metadata) {
    let kept = metadata
        .iter()
        .filter(|(name, value)| is_kept(name, is_ours) && HeaderValue::from_bytes(value.as_bytes()).is_ok());
    let (users, standard): (Vec<_>, Vec<_>) = kept.partition(|(name, _)| name.starts_with(USER_PREFIX));
    let users = users.into_iter().map(|(name, value)| (name[USER_PREFIX.len()..].to_owned(), value.clone()));
    (from_pairs(standard), users.collect())
}

/// Names and values as headers in UTF-8, without those that no header can have.
pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a String, &'a String)>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes())) {
            headers.insert(name, value);
        }
    }
    headers
}

/// Returns the condition that a write sets on the file that currently has its name.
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

/// Evaluates the conditions of a read whose headers have this prefix, in the order of RFC 9110, section 13.2.2. False
/// means that the client has the file already.
pub fn is_wanted(headers: &HeaderMap, prefix: &str, file: &File) -> S3Result<bool> {
    let etag = file.manifest.etag();
    let modified = time(file.entry.time_ms);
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
pub mod tests {
    use super::*;

    /// From lines of `name: value`.
    pub fn headers(lines: &str) -> HeaderMap {
        let pairs = lines.lines().map(|line| line.split_once(": ").unwrap());
        pairs.map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_bytes(value.as_bytes()).unwrap())).collect()
    }

    #[test]
    fn standard_headers_are_shown_as_they_were_sent() {
        let sent = headers("content-disposition: inline; filename=請求書\ncontent-encoding: deflate, gzip\nexpires: 0");
        assert_eq!(shown(&metadata(&sent).unwrap(), true).0, sent);
    }

    #[test]
    fn only_metadata_may_be_repeated() {
        let sent = headers("x-amz-meta-town: Köln\nx-amz-meta-town: Київ");
        assert!(check_unambiguous(&sent).is_ok());
        assert_eq!(shown(&metadata(&sent).unwrap(), false).1["town"], "Köln,Київ");
        assert!(check_unambiguous(&headers("if-match: a\nif-match: b")).is_err());
    }

    #[test]
    fn metadata_without_a_name_is_refused() {
        assert!(metadata(&headers("x-amz-meta-: a")).is_err());
    }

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
            ("x-amz-website-redirect-location", "/"),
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
