//! CopyObject and UploadPartCopy. A copy is a new file, whose bytes are read and written again.
//!
//! They have a route of their own, since `s3s` holds a source's bucket to S3's rules for names.

use super::{uploads, write};
use crate::call::{Answer, Call, Visit, attached};
use crate::checksum::{self, ALGORITHM, Algorithm, Hashes, Hashing, with_checksums};
use crate::door::{COPY_SOURCE, Door, check_version};
use crate::error::refused;
use crate::headers::{self, condition, etag, is_kept, is_wanted, text, time};
use futures_util::TryStreamExt;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, Uri};
use percent_encoding::percent_decode_str;
use s3s::dto::{CopyObjectResult, CopyPartResult, Range};
use s3s::route::S3Route;
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error, xml};
use std::sync::Arc;
use waybill_broker::files::{Content, Description, File, FileError, FileTopic, Upload, Writer};

pub struct Copies(pub Door);

impl S3Route for Copies {
    fn is_match(&self, method: &Method, _: &Uri, headers: &HeaderMap, _: &mut Extensions) -> bool {
        method == Method::PUT && headers.contains_key(COPY_SOURCE)
    }

    fn check_access<'a: 'all, 'b: 'all, 'all>(&'a self, request: &'b mut S3Request<Body>) -> Answer<'all, ()> {
        check_access(&self.0, request)
    }

    fn call<'a: 'all, 'all>(&'a self, request: S3Request<Body>) -> Answer<'all, S3Response<Body>> {
        copy(request)
    }
}

fn check_access<'a>(door: &'a Door, request: &'a mut S3Request<Body>) -> Answer<'a, ()> {
    Box::pin(async move {
        let visit = attached::<Visit>(&request.extensions)?;
        let operation = if visit.parameter("uploadId").is_some() { "UploadPartCopy" } else { "CopyObject" };
        let call =
            door.admit(visit, request.credentials.as_ref(), (&request.method, operation), &request.headers).await?;
        request.extensions.insert(Arc::new(call));
        Ok(())
    })
}

fn copy(request: S3Request<Body>) -> Answer<'static, S3Response<Body>> {
    Box::pin(async move {
        let (call, headers) = (attached::<Call>(&request.extensions)?, &request.headers);
        let ((bucket, name), source) = (locate(&call, request.uri.path()).await?, source(&call, headers).await?);
        match call.visit.parameter("uploadId") {
            Some(id) => respond(to_part(&call, headers, source, uploads::find(&bucket, &name, id).await?).await?),
            None => respond(to_file(&call, headers, source, bucket, name).await?),
        }
    })
}

async fn locate(call: &Call, path: &str) -> S3Result<(FileTopic, String)> {
    let path = percent_decode_str(path).decode_utf8().unwrap_or_default();
    let both = path.strip_prefix('/').unwrap_or(&path).split_once('/');
    let (bucket, name) =
        both.ok_or_else(|| s3_error!(InvalidArgument, "a copy's source and target are BUCKET/KEY, URL-encoded"))?;
    Ok((call.bucket(bucket).await?, name.to_owned()))
}

async fn source(call: &Call, headers: &HeaderMap) -> S3Result<File> {
    let source = text(headers, COPY_SOURCE).unwrap_or_default();
    let (path, version) = source.split_once("?versionId=").unzip();
    check_version(version)?;
    let (bucket, name) = locate(call, path.unwrap_or(source)).await?;
    let file = bucket.get(&name).await.map_err(refused)?;
    if is_wanted(headers, "x-amz-copy-source-", &file)? { Ok(file) } else { Err(refused(FileError::ConditionFailed)) }
}

async fn to_file(
    call: &Call,
    headers: &HeaderMap,
    source: File,
    bucket: FileTopic,
    name: String,
) -> S3Result<CopyObjectResult> {
    let (before, is_ours) = (&source.manifest.metadata, source.entry.sender == call.broker().ledgers.org);
    let metadata = match text(headers, "x-amz-metadata-directive") {
        None | Some("COPY") => before.clone().into_iter().filter(|(name, _)| is_kept(name, is_ours)).collect(),
        Some("REPLACE") => headers::metadata(headers)?,
        Some(_) => return Err(s3_error!(InvalidArgument, "x-amz-metadata-directive is COPY or REPLACE")),
    };
    let (asked, condition) = (text(headers, ALGORITHM).map(Algorithm::named).transpose()?, condition(headers)?);
    let algorithm = asked.or(Algorithm::ALL.into_iter().find(|algorithm| algorithm.kept(before).is_some()));
    let mut writer = bucket.put(Description { name, metadata, ..Default::default() }).await.map_err(refused)?;
    let hashes = pour(source.read(0..u64::MAX), algorithm, &mut writer).await?;
    let file = write::commit(writer, hashes, condition).await?;
    let (kept, last_modified) = (&file.manifest.metadata, Some(time(file.entry.time_ms)));
    let result = CopyObjectResult {
        e_tag: etag(&file),
        last_modified,
        checksum_type: checksum::kind(kept),
        ..Default::default()
    };
    Ok(with_checksums!(kept, result))
}

async fn to_part(call: &Call, headers: &HeaderMap, source: File, upload: Upload) -> S3Result<CopyPartResult> {
    let (number, size) = (uploads::part_number(call)?, source.manifest.size);
    let range = match text(headers, "x-amz-copy-source-range").map(Range::parse) {
        None => 0..size,
        Some(Ok(Range::Int { first, last: Some(last) })) if last < size => first..last + 1,
        Some(_) => return Err(s3_error!(InvalidArgument, "the range must be bytes=FIRST-LAST, within {size} bytes")),
    };
    let mut writer = upload.part().map_err(refused)?;
    let hashes = pour(source.read(range), uploads::algorithm(&upload), &mut writer).await?;
    let (e_tag, part) = uploads::finish_part(writer, number, hashes).await?;
    let result = CopyPartResult { e_tag, last_modified: Some(time(part.time_ms)), ..Default::default() };
    Ok(with_checksums!(&part.attributes, result))
}

async fn pour(mut content: Content, algorithm: Option<Algorithm>, writer: &mut Writer) -> S3Result<Hashes> {
    let mut hashing = Hashing::new(algorithm);
    while let Some(bytes) = content.try_next().await.map_err(refused)? {
        hashing.update(&bytes).await;
        writer.write(bytes).await.map_err(refused)?;
    }
    Ok(hashing.finish())
}

fn respond(result: impl xml::Serialize) -> S3Result<S3Response<Body>> {
    let mut body = Vec::new();
    let mut serializer = xml::Serializer::new(&mut body);
    serializer.decl().and_then(|()| result.serialize(&mut serializer)).map_err(S3Error::internal_error)?;
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/xml"))]);
    Ok(S3Response::with_headers(body.into(), headers))
}
