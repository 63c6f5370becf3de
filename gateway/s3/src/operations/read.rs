//! Serves GetObject, HeadObject and GetObjectTagging.

use crate::call::Call;
use crate::checksum::{self, with_checksums};
use crate::error::{refused, unlisted};
use crate::headers::{self, DESCRIBING, etag, is_wanted, text, time};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::header::{CONTENT_RANGE, CONTENT_TYPE, ETAG, HeaderName, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use s3s::dto::*;
use s3s::{Body, S3Error, S3Request, S3Result, s3_error};
use std::ops;
use waybill_broker::files::{File, FileError};
use waybill_types::files::CHUNK_BYTES;

/// The most memory that a download holds: the reader's chunks, and the chunk that the connection is sending.
const READER_BYTES_MAX: u64 = 9 * CHUNK_BYTES as u64;
/// How many times a name is looked up if its file keeps being replaced before the first byte is read.
const LOOKUPS_MAX: usize = 4;

/// Builds the output of GetObject or HeadObject, which have the same fields, together with the file's standard headers.
macro_rules! described {
    ($output:ident, $call:expr, $input:expr, $file:expr, $range:expr) => {{
        let manifest = &$file.manifest;
        let (standard, users) = shown($call, &$file)?;
        let length = $range.as_ref().map_or(manifest.size, |range| range.end - range.start);
        let output = $output {
            accept_ranges: Some("bytes".into()),
            content_length: Some(length.try_into().unwrap_or(i64::MAX)),
            content_range: $range.map(|range| format!("bytes {}-{}/{}", range.start, range.end - 1, manifest.size)),
            e_tag: etag(&$file),
            last_modified: Some(time($file.entry.time_ms)),
            parts_count: $input.part_number,
            metadata: Some(users),
            ..Default::default()
        };
        let output = if $input.checksum_mode.is_some() && length == manifest.size {
            with_checksums!(&manifest.metadata, $output { checksum_type: checksum::kind(&manifest.metadata), ..output })
        } else {
            output
        };
        (output, standard)
    }};
}

pub async fn get(
    call: &Call,
    S3Request { input, headers, .. }: S3Request<GetObjectInput>,
) -> S3Result<(GetObjectOutput, HeaderMap)> {
    let bucket = call.bucket(&input.bucket).await?;
    for _ in 0..LOOKUPS_MAX {
        let file = bucket.get(&input.key).await.map_err(refused)?;
        let range = select(&headers, &file, input.range, input.part_number)?;
        let bytes = range.clone().unwrap_or(0..file.manifest.size);
        let whole_chunks = (bytes.end - bytes.start).saturating_add(2 * u64::from(CHUNK_BYTES));
        let room = call.endpoint.room(whole_chunks.min(file.manifest.size).min(READER_BYTES_MAX) as u32).await?;
        let mut content = file.read(bytes);
        // Read the first chunk before responding, so that an error can still set the status. A later error breaks the
        // connection.
        let first = match content.try_next().await {
            Err(FileError::NoFile) => continue,
            first => first.map_err(refused)?,
        };
        let frames = stream::iter(first.map(Ok)).chain(content).map_ok(move |bytes| {
            let _held = &room;
            Frame::data(bytes)
        });
        let body = Some(Body::http_body_unsync(StreamBody::new(frames)).into());
        let (output, standard) = described!(GetObjectOutput, call, input, file, range);
        return Ok((GetObjectOutput { body, ..output }, standard));
    }
    Err(s3_error!(ServiceUnavailable, "the file keeps being replaced, or its bytes are gone"))
}

/// Describes a file. The `Write` permission is enough for the organisation's own files, since tools check what they
/// have uploaded.
pub async fn head(
    call: &Call,
    S3Request { input, headers, .. }: S3Request<HeadObjectInput>,
) -> S3Result<(HeadObjectOutput, HeaderMap)> {
    let file = call.bucket(&input.bucket).await?.current(&input.key).await.map_err(refused)?;
    let range = select(&headers, &file, input.range, input.part_number)?;
    Ok(described!(HeadObjectOutput, call, input, file, range))
}

/// Returns an empty set, since files have no tags. aws-cli asks for them before it copies a large file.
pub async fn tags(
    call: &Call,
    S3Request { input, .. }: S3Request<GetObjectTaggingInput>,
) -> S3Result<GetObjectTaggingOutput> {
    call.bucket(&input.bucket).await?.current(&input.key).await.map(|_| Default::default()).map_err(refused)
}

/// A file's standard headers, unless the query asks for others, and its user metadata.
fn shown(call: &Call, file: &File) -> S3Result<(HeaderMap, Metadata)> {
    let is_ours = file.entry.sender == call.broker().ledgers.org;
    let (mut standard, users) = headers::shown(&file.manifest.metadata, is_ours);
    standard.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/octet-stream"));
    for name in DESCRIBING.into_iter().chain(["cache-control", "expires"]) {
        if let Some(asked) = call.visit.parameter(&format!("response-{name}")) {
            let invalid = |_| s3_error!(InvalidRequest, "response-{name} has a control character");
            standard.insert(name, HeaderValue::from_bytes(asked.as_bytes()).map_err(invalid)?);
        }
    }
    Ok((standard, users))
}

/// Checks the conditions, and returns the range if the answer is to have one.
fn select(
    headers: &HeaderMap,
    file: &File,
    range: Option<Range>,
    part: Option<i32>,
) -> S3Result<Option<ops::Range<u64>>> {
    let size = file.manifest.size;
    let quoted = format!("\"{}\"", file.manifest.etag());
    if !is_wanted(headers, "", file)? {
        return Err(with_header(s3_error!(NotModified), ETAG, quoted));
    }
    let range = match (range, part) {
        (Some(_), Some(_)) => return Err(s3_error!(InvalidRequest, "ask for either a range or a part")),
        // A date cannot distinguish two versions written in the same second, so only an ETag resumes a download.
        (Some(range), None) if text(headers, "if-range").is_none_or(|it| it == quoted) => {
            range.check(size).map_err(|_| {
                with_header(
                    s3_error!(InvalidRange, "the file has {size} bytes"),
                    CONTENT_RANGE,
                    format!("bytes */{size}"),
                )
            })?
        }
        (_, None) => return Ok(None),
        (None, Some(1)) => 0..size,
        (None, Some(_)) => {
            return Err(unlisted(
                "InvalidPartNumber",
                StatusCode::RANGE_NOT_SATISFIABLE,
                "a complete file is one part",
            ));
        }
    };
    Ok(Some(range).filter(|range| !range.is_empty()))
}

fn with_header(mut error: S3Error, name: HeaderName, value: String) -> S3Error {
    error.set_headers(value.try_into().into_iter().map(|value| (name.clone(), value)).collect());
    error
}
