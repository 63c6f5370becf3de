//! Serves CopyObject and UploadPartCopy. A copy is a new file, whose bytes are read and written again.

use super::{uploads, write};
use crate::body;
use crate::call::{Call, ObjectPath};
use crate::checksum::{self, Algorithm, Hashes, with_checksums};
use crate::claims::Verifier;
use crate::door::{COPY_SOURCE, check_version};
use crate::error::refused;
use crate::headers::{self, condition, etag, is_kept, is_wanted, text, time};
use futures_util::TryStreamExt;
use hyper::HeaderMap;
use s3s::dto::{CopyObjectResult, CopyPartResult, Range};
use s3s::{S3Result, s3_error};
use waybill_broker::files::{Content, Description, File, FileError, Writer};
use waybill_ledger::manifest::Metadata;

pub async fn to_file(call: &Call, target: ObjectPath, headers: &HeaderMap) -> S3Result<CopyObjectResult> {
    let bucket = call.bucket(&target.bucket).await?;
    let source = source(call, headers).await?;
    let before = &source.manifest.metadata;
    let metadata = metadata(headers, before, source.entry.sender == call.broker().ledgers.org)?;
    let condition = condition(headers)?;
    let inherited = Algorithm::ALL.into_iter().find(|algorithm| algorithm.kept(before).is_some());
    let algorithm = Algorithm::sent(headers)?.or(Algorithm::asked(headers)?).or(inherited);
    let verifier = Verifier::of_copy(headers, algorithm)?;

    let description = Description { name: target.name, metadata, ..Default::default() };
    let mut writer = bucket.put(description).await.map_err(refused)?;
    let hashes = pour(source.read(0..u64::MAX), verifier, &mut writer).await?;
    let file = write::commit(writer, hashes, condition).await?;
    let kept = &file.manifest.metadata;
    let last_modified = Some(time(file.entry.time_ms));
    let result = CopyObjectResult {
        e_tag: etag(&file),
        last_modified,
        checksum_type: checksum::kind(kept),
        ..Default::default()
    };
    Ok(with_checksums!(kept, result))
}

pub async fn to_part(call: &Call, target: ObjectPath, headers: &HeaderMap) -> S3Result<CopyPartResult> {
    let bucket = call.bucket(&target.bucket).await?;
    let source = source(call, headers).await?;
    let upload = uploads::find(&bucket, &target.name, call.visit.parameter("uploadId").unwrap_or_default()).await?;
    let number = uploads::part_number(call)?;
    let size = source.manifest.size;
    let range = match text(headers, "x-amz-copy-source-range").map(Range::parse) {
        None => 0..size,
        Some(Ok(Range::Int { first, last: Some(last) })) if last < size => first..last + 1,
        Some(_) => return Err(s3_error!(InvalidArgument, "the range must be bytes=FIRST-LAST, within {size} bytes")),
    };
    let verifier = Verifier::of_copy(headers, uploads::algorithm(&upload))?;

    let mut writer = uploads::begin_part(&upload, headers)?;
    let hashes = pour(source.read(range), verifier, &mut writer).await?;
    let (e_tag, part) = uploads::finish_part(writer, number, hashes).await?;
    let result = CopyPartResult { e_tag, last_modified: Some(time(part.time_ms)), ..Default::default() };
    Ok(with_checksums!(&part.attributes, result))
}

async fn source(call: &Call, headers: &HeaderMap) -> S3Result<File> {
    let source = text(headers, COPY_SOURCE).unwrap_or_default();
    let (path, version) = source.split_once("?versionId=").unzip();
    check_version(version)?;
    let ObjectPath { bucket, name } = ObjectPath::parse(path.unwrap_or(source))
        .ok_or_else(|| s3_error!(InvalidArgument, "a copy's source is BUCKET/KEY, URL-encoded"))?;
    let file = call.bucket(&bucket).await?.get(&name).await.map_err(refused)?;
    if is_wanted(headers, "x-amz-copy-source-", &file)? { Ok(file) } else { Err(refused(FileError::ConditionFailed)) }
}

/// Returns the copy's metadata: the request's metadata on top of the source's, or the request's alone if it says
/// REPLACE.
fn metadata(headers: &HeaderMap, before: &Metadata, is_ours: bool) -> S3Result<Metadata> {
    let mut sent = headers::metadata(headers)?;
    match text(headers, "x-amz-metadata-directive") {
        None | Some("COPY") => {
            // Ignore the request's content type, because HTTP libraries add one of their own if none is set.
            sent.remove("content-type");
            Ok(before.clone().into_iter().filter(|(name, _)| is_kept(name, is_ours)).chain(sent).collect())
        }
        Some("REPLACE") => Ok(sent),
        Some(_) => Err(s3_error!(InvalidArgument, "x-amz-metadata-directive is COPY or REPLACE")),
    }
}

async fn pour(mut content: Content, mut verifier: Verifier, writer: &mut Writer) -> S3Result<Hashes> {
    while let Some(bytes) = content.try_next().await.map_err(refused)? {
        body::write(bytes, &mut verifier, writer).await?;
    }
    verifier.finish(&HeaderMap::new())
}
