//! Serves multipart uploads.

use crate::call::{Call, ObjectPath};
use crate::checksum::{self, ALGORITHM, Algorithm, Hashes, TYPE, etag_of_parts, with_checksums};
use crate::claims;
use crate::error::refused;
use crate::headers::{self, condition, etag, text};
use hyper::HeaderMap;
use s3s::dto::*;
use s3s::{Body, S3ErrorCode, S3Request, S3Result, s3_error};
use waybill_broker::files::{Commit, Description, File, FileError, FileTopic, PARTS_MAX, Part, Upload, Writer};
use waybill_ledger::manifest::Metadata;
use waybill_types::{Offset, hex};

/// The name of the attribute that holds a part's MD5.
pub const ETAG: &str = "etag";

/// Returns an upload's id for clients. Ids sort by age, and include the topic's id, so they mean nothing in a later
/// bucket of the same name.
pub fn upload_id(bucket: &FileTopic, id: Offset) -> String {
    format!("{id:019}{}", hex::encode(&bucket.ledger().topic.0))
}

pub async fn find(bucket: &FileTopic, name: &str, id: &str) -> S3Result<Upload> {
    let offset = id.get(..19).and_then(|it| it.parse().ok()).filter(|offset| upload_id(bucket, *offset) == id);
    let upload = bucket.upload(offset.ok_or_else(|| refused(FileError::NoUpload))?).await.map_err(refused)?;
    if upload.description.name == name { Ok(upload) } else { Err(refused(FileError::NoUpload)) }
}

pub async fn begin(
    call: &Call,
    target: ObjectPath,
    headers: &HeaderMap,
) -> S3Result<(CreateMultipartUploadOutput, HeaderMap)> {
    claims::check_none(headers)?;
    let mut attributes = Metadata::new();
    if let Some(algorithm) = text(headers, ALGORITHM).map(Algorithm::named).transpose()? {
        let kind = kind(algorithm, text(headers, TYPE))?;
        attributes.extend([(ALGORITHM.into(), algorithm.to_string()), (TYPE.into(), kind.into())]);
    }
    let description = Description { name: target.name.clone(), metadata: headers::metadata(headers)?, attributes };
    let bucket = call.bucket(&target.bucket).await?;
    let upload = bucket.begin(description).await.map_err(refused)?;
    let output = CreateMultipartUploadOutput {
        bucket: Some(target.bucket),
        key: Some(target.name),
        upload_id: Some(upload_id(&bucket, upload.id)),
        ..Default::default()
    };
    Ok((output, headers::from_pairs(&upload.description.attributes)))
}

pub async fn put_part(call: &Call, request: S3Request<UploadPartInput>) -> S3Result<UploadPartOutput> {
    let input = &request.input;
    let number = part_number(call)?;
    let upload = find(&call.bucket(&input.bucket).await?, &input.key, &input.upload_id).await?;
    let mut writer = begin_part(&upload, &request.headers)?;
    let request = request.map_input(|input| input.body.map(Body::from).unwrap_or_default());
    let hashes = call.visit.intake.pour(request, algorithm(&upload), &mut writer).await?;
    let (e_tag, part) = finish_part(writer, number, hashes).await?;
    Ok(with_checksums!(&part.attributes, UploadPartOutput { e_tag, ..Default::default() }))
}

pub fn part_number(call: &Call) -> S3Result<u16> {
    let number =
        call.visit.parameter("partNumber").and_then(|it| it.parse().ok()).filter(|it| (1..=PARTS_MAX).contains(it));
    number.ok_or_else(|| s3_error!(InvalidArgument, "parts are numbered from 1 to {PARTS_MAX}"))
}

pub fn algorithm(upload: &Upload) -> Option<Algorithm> {
    Algorithm::named(upload.description.attributes.get(ALGORITHM)?).ok()
}

/// Returns a writer for a new part. A part has no metadata of its own, but its request may repeat the upload's
/// metadata.
pub fn begin_part(upload: &Upload, headers: &HeaderMap) -> S3Result<Writer> {
    for (name, value) in headers::user_metadata(headers)? {
        if upload.description.metadata.get(&name) != Some(&value) {
            return Err(s3_error!(InvalidArgument, "a part has no metadata: send {name} when the upload starts"));
        }
    }
    upload.part().map_err(refused)
}

pub async fn finish_part(
    writer: Writer,
    number: u16,
    Hashes { etag, mut checksums }: Hashes,
) -> S3Result<(Option<ETag>, Part)> {
    checksums.insert(ETAG.into(), etag.clone());
    Ok((Some(ETag::Strong(etag)), writer.finish_part(number, checksums).await.map_err(refused)?))
}

pub async fn abort(call: &Call, request: S3Request<AbortMultipartUploadInput>) -> S3Result<AbortMultipartUploadOutput> {
    let input = request.input;
    let upload = find(&call.bucket(&input.bucket).await?, &input.key, &input.upload_id).await?;
    upload.abort().await.map(|()| Default::default()).map_err(refused)
}

pub async fn complete(
    call: &Call,
    request: S3Request<CompleteMultipartUploadInput>,
) -> S3Result<CompleteMultipartUploadOutput> {
    let S3Request { mut input, headers, uri, .. } = request;
    let listed = input.multipart_upload.take().and_then(|it| it.parts).filter(|parts| !parts.is_empty());
    let listed = listed.ok_or_else(|| s3_error!(MalformedXML, "an upload needs at least one part"))?;
    if !listed.is_sorted_by(|before, after| before.part_number < after.part_number) {
        return Err(s3_error!(InvalidPartOrder, "list the parts in ascending order, each once"));
    }
    let expected = etag_of_parts(&Vec::from_iter(listed.iter().map(etag_of)));
    let bucket = call.bucket(&input.bucket).await?;
    let file = match assemble(&bucket, &input, &headers, &listed, expected.clone()).await {
        // A client that has missed the response asks again, perhaps while its first request is still running. Succeed
        // if this upload has become the current file.
        Err(error) if matches!(error.code(), S3ErrorCode::NoSuchUpload | S3ErrorCode::PreconditionFailed) => {
            let is_it =
                |it: &File| upload_id(&bucket, it.id()) == input.upload_id && Some(it.manifest.etag()) == expected;
            let file = bucket.current(&input.key).await.ok().filter(is_it).ok_or(error)?;
            check_checksum(&headers, &file.manifest.metadata)?;
            file
        }
        assembled => assembled?,
    };
    let output = CompleteMultipartUploadOutput {
        location: Some(uri.path().to_owned()),
        bucket: Some(input.bucket),
        key: Some(input.key),
        e_tag: etag(&file),
        checksum_type: checksum::kind(&file.manifest.metadata),
        ..Default::default()
    };
    Ok(with_checksums!(&file.manifest.metadata, output))
}

async fn assemble(
    bucket: &FileTopic,
    input: &CompleteMultipartUploadInput,
    headers: &HeaderMap,
    listed: &[CompletedPart],
    etag: Option<String>,
) -> S3Result<File> {
    let upload = find(bucket, &input.key, &input.upload_id).await?;
    let condition = condition(headers)?;
    let mut stored = upload.parts().await.map_err(refused)?;
    let parts = listed.iter().map(|listed| {
        let number = listed.part_number.unwrap_or_default();
        let part = u16::try_from(number).ok().and_then(|it| stored.remove(&it)).filter(|part| is_same(listed, part));
        part.ok_or_else(|| s3_error!(InvalidPart, "part {number} is missing, or has another ETag or checksum"))
    });
    let parts: Vec<_> = parts.collect::<S3Result<_>>()?;
    let size: u64 = parts.iter().map(|part| part.size).sum();
    if input.mpu_object_size.is_some_and(|expected| expected != size as i64) {
        return Err(s3_error!(InvalidRequest, "the parts have {size} bytes, which is not x-amz-mp-object-size"));
    }
    let mut metadata = checksum_of(&upload, headers, &parts).await?;
    check_checksum(headers, &metadata)?;
    metadata.extend(headers::user_metadata(headers)?);
    upload.complete(&parts, Commit { condition, etag, metadata, ..Default::default() }).await.map_err(refused)
}

fn etag_of(listed: &CompletedPart) -> &str {
    listed.e_tag.as_ref().map_or("", ETag::value)
}

fn is_same(it: &CompletedPart, Part { attributes, .. }: &Part) -> bool {
    let sums =
        [&it.checksum_crc32, &it.checksum_crc32c, &it.checksum_crc64nvme, &it.checksum_sha1, &it.checksum_sha256];
    attributes.get(ETAG).is_some_and(|etag| etag == etag_of(it))
        && sums.into_iter().zip(Algorithm::ALL).all(|(sum, by)| sum.is_none() || sum.as_ref() == by.kept(attributes))
}

/// Computes the file's checksum from its parts, and returns it as metadata.
async fn checksum_of(upload: &Upload, headers: &HeaderMap, parts: &[Part]) -> S3Result<Metadata> {
    let Some(algorithm) = Algorithm::sent(headers)?.or(algorithm(upload)) else { return Ok(Metadata::new()) };
    let kind = kind(algorithm, text(headers, TYPE).or(upload.description.attributes.get(TYPE).map(String::as_str)))?;
    let name = algorithm.header();
    let parts = Vec::from_iter(parts.iter().map(|part| (&part.attributes, part.size)));
    let found = algorithm.of_parts(kind == ChecksumType::FULL_OBJECT, &parts).await;
    let found = found.ok_or_else(|| s3_error!(InvalidRequest, "the upload was not started with {algorithm}"))?;
    Ok([(name, found)].into())
}

/// Compares the checksum that the client has sent, if any, with the one in the file's metadata.
fn check_checksum(headers: &HeaderMap, metadata: &Metadata) -> S3Result {
    let Some(name) = Algorithm::sent(headers)?.map(Algorithm::header) else { return Ok(()) };
    match (text(headers, &name), metadata.get(&name)) {
        // Clients may leave out the number of parts.
        (Some(sent), Some(found)) if sent == found || Some(sent) == found.split('-').next() => Ok(()),
        _ => Err(s3_error!(BadDigest, "the parts do not match {name}")),
    }
}

/// Returns the checksum type for an algorithm. Only CRCs can be combined into a full-object checksum, and S3 allows no
/// other type for CRC64NVME.
fn kind(algorithm: Algorithm, asked: Option<&str>) -> S3Result<&'static str> {
    match asked {
        None | Some(ChecksumType::COMPOSITE) if algorithm != Algorithm::Crc64Nvme => Ok(ChecksumType::COMPOSITE),
        None | Some(ChecksumType::FULL_OBJECT) if algorithm.crc().is_some() => Ok(ChecksumType::FULL_OBJECT),
        _ => Err(s3_error!(InvalidRequest, "{algorithm} has no checksum of this type")),
    }
}
