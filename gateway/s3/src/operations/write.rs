//! Serves PutObject, DeleteObject and DeleteObjects.

use crate::call::{Call, ObjectPath};
use crate::checksum::{self, Hashes, TYPE};
use crate::door::check_version;
use crate::error::refused;
use crate::headers::{self, condition, matching};
use crate::xml::well_formed;
use futures_util::{StreamExt, stream};
use s3s::dto::*;
use s3s::{Body, S3Request, S3Response, S3Result, s3_error};
use waybill_broker::files::{Commit, Condition, Description, File, FileError, FileTopic, Writer};

/// The most files that one request can delete, as in S3.
const DELETIONS_MAX: usize = 1000;
const DELETIONS_AT_ONCE: usize = 64;

pub async fn put(call: &Call, target: ObjectPath, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
    let metadata = headers::metadata(&request.headers)?;
    let condition = condition(&request.headers)?;
    let description = Description { name: target.name, metadata, ..Default::default() };
    let mut writer = call.bucket(&target.bucket).await?.put(description).await.map_err(refused)?;
    let hashes = call.visit.intake.pour(request, None, &mut writer).await?;

    let mut answer = hashes.checksums.clone();
    if let Some(kind) = checksum::kind(&answer) {
        answer.insert(TYPE.into(), kind.as_str().into());
    }
    let file = commit(writer, hashes, condition).await?;
    answer.insert("etag".into(), format!("\"{}\"", file.manifest.etag()));
    Ok(S3Response::with_headers(Body::empty(), headers::from_pairs(&answer)))
}

pub async fn commit(writer: Writer, Hashes { etag, checksums }: Hashes, condition: Condition) -> S3Result<File> {
    writer
        .commit(Commit { condition, etag: Some(etag), metadata: checksums, ..Default::default() })
        .await
        .map_err(refused)
}

pub async fn delete(
    call: &Call,
    S3Request { input, headers, .. }: S3Request<DeleteObjectInput>,
) -> S3Result<DeleteObjectOutput> {
    remove(&call.bucket(&input.bucket).await?, &input.key, condition(&headers)?).await.map(|()| Default::default())
}

pub async fn delete_many(call: &Call, request: S3Request<DeleteObjectsInput>) -> S3Result<DeleteObjectsOutput> {
    let Delete { objects, quiet } = request.input.delete;
    if objects.len() > DELETIONS_MAX {
        return Err(s3_error!(MalformedXML, "one request can delete {DELETIONS_MAX} files"));
    }
    let bucket = &call.bucket(&request.input.bucket).await?;
    let deletions =
        stream::iter(objects).map(|object| async move { (remove_listed(bucket, &object).await, object.key) });
    let mut outcomes = deletions.buffered(DELETIONS_AT_ONCE);
    let mut deleted = Vec::new();
    let mut errors = Vec::new();
    while let Some((outcome, key)) = outcomes.next().await {
        let key = well_formed(&key);
        match outcome {
            Ok(()) if quiet == Some(true) => {}
            Ok(()) => deleted.push(DeletedObject { key: Some(key), ..Default::default() }),
            Err(error) => {
                let code = Some(error.code().as_str().to_owned());
                let message = error.message().map(well_formed);
                errors.push(Error { key: Some(key), code, message, version_id: None });
            }
        }
    }
    Ok(DeleteObjectsOutput { deleted: Some(deleted), errors: Some(errors), ..Default::default() })
}

async fn remove_listed(bucket: &FileTopic, object: &ObjectIdentifier) -> S3Result {
    check_version(object.version_id.as_deref())?;
    if object.size.is_some() || object.last_modified_time.is_some() {
        return Err(s3_error!(NotImplemented, "only an ETag can be a deletion's condition"));
    }
    remove(bucket, &object.key, matching(object.e_tag.as_ref().map(ETag::value))).await
}

async fn remove(bucket: &FileTopic, name: &str, condition: Condition) -> S3Result {
    match bucket.delete(name, &condition).await {
        Err(FileError::NoFile) if condition == Condition::None => Ok(()),
        deleted => deleted.map_err(refused),
    }
}
