//! Serves the operations on buckets, each of which is a topic of files.

use super::listing::owner;
use crate::call::Call;
use crate::error::refused;
use crate::headers::time;
use crate::xml;
use s3s::dto::*;
use s3s::{S3Request, S3Result, s3_error};
use std::collections::BTreeMap;
use std::time::Duration;
use waybill_broker::files::FileError;
use waybill_ledger::organisation::AclOperation;
use waybill_node::lookup;
use waybill_node::names::Use;
use waybill_node::policy::check_name;

const DELETE_TIMEOUT: Duration = Duration::from_secs(30);

pub async fn list(call: &Call, request: S3Request<ListBucketsInput>) -> S3Result<ListBucketsOutput> {
    let ListBucketsInput { prefix, continuation_token: after, max_buckets, .. } = request.input;
    let mut topics = call.session.topics(AclOperation::Describe);
    topics.retain(|it| it.topic.has_files() && !it.is_awaited());
    let names = call.session.names();
    let wanted = prefix.as_deref().unwrap_or_default();
    let named =
        topics.iter().filter_map(|it| Some((lookup::with_prefix(&names, it, "", wanted)?, it.topic.created_ms)));
    let topics: BTreeMap<_, _> = named.filter(|(name, _)| Some(name) > after.as_ref()).collect();
    let limit = max_buckets.map_or(usize::MAX, |limit| limit.max(1) as usize);
    let buckets = topics.iter().take(limit).map(|(name, created_ms)| Bucket {
        name: Some(name.clone()),
        creation_date: Some(time(*created_ms)),
        ..Bucket::default()
    });
    Ok(ListBucketsOutput {
        buckets: Some(buckets.collect()),
        continuation_token: topics.keys().nth(limit - 1).filter(|_| topics.len() > limit).cloned(),
        owner: owner(&call.broker().ledgers.org),
        prefix: prefix.as_deref().map(xml::well_formed),
    })
}

/// Creates a bucket, and also succeeds if it exists. rclone calls this before it uploads, and that must not hide a
/// partner's topic behind a new topic.
pub async fn create(call: &Call, request: S3Request<CreateBucketInput>) -> S3Result<CreateBucketOutput> {
    let name = &request.input.bucket;
    let mut opened = call.open(name).await.map(drop);
    // A user may be allowed to create topics, and not to see them.
    if matches!(opened, Err(FileError::NoTopic(_) | FileError::Denied(_))) && !is_taken(call, name) {
        check_name(name).map_err(|failure| s3_error!(InvalidBucketName, "{}", FileError::from(failure)))?;
        let is_new = call.broker().files.create(Some(&call.session), name, &[]).await.map_err(refused)?;
        opened = if is_new { Ok(()) } else { call.open(name).await.map(drop) };
    }
    match opened {
        Ok(()) => Ok(CreateBucketOutput { location: Some(format!("/{name}")), bucket_arn: None }),
        Err(error @ FileError::NotOfFiles(_)) => Err(s3_error!(BucketAlreadyExists, "{error}")),
        Err(error) => Err(refused(error)),
    }
}

/// Whether a name is in use. A partner's name counts as taken before and after its grant too, or uploads to a new topic
/// of that name would succeed and reach no partner.
fn is_taken(call: &Call, name: &str) -> bool {
    let names = call.session.names();
    names.find(name).is_ok_and(|found| !found.is_awaited()) || names.check_free(name, Use::Write).is_err()
}

pub async fn head(call: &Call, request: S3Request<HeadBucketInput>) -> S3Result<HeadBucketOutput> {
    call.bucket(&request.input.bucket).await?;
    // Any region is accepted, so report the client's own, which it then need not change.
    let region = request.region.as_ref().map_or("us-east-1", |region| region.as_str());
    Ok(HeadBucketOutput { bucket_region: Some(region.to_owned()), ..Default::default() })
}

pub async fn location(call: &Call, request: S3Request<GetBucketLocationInput>) -> S3Result<GetBucketLocationOutput> {
    call.bucket(&request.input.bucket).await.map(|_| Default::default())
}

/// Reports that versioning is not enabled. rclone asks for this before it empties a bucket.
pub async fn versioning(
    call: &Call,
    request: S3Request<GetBucketVersioningInput>,
) -> S3Result<GetBucketVersioningOutput> {
    call.bucket(&request.input.bucket).await.map(|_| Default::default())
}

pub async fn delete(call: &Call, request: S3Request<DeleteBucketInput>) -> S3Result<DeleteBucketOutput> {
    let broker = call.broker();
    let name = &request.input.bucket;
    let bucket = call.bucket(name).await?;
    let named = call.session.topic(name, AclOperation::Delete).map_err(|failure| refused(failure.into()))?;
    if named.topic.owner != broker.ledgers.org {
        return Err(s3_error!(AccessDenied, "'{name}' belongs to {}", named.topic.owner));
    }
    if !bucket.is_empty().await.map_err(refused)? {
        return Err(s3_error!(BucketNotEmpty, "'{name}' has files, perhaps quarantined ones, or a partner's uploads"));
    }
    broker.topics.delete(&call.session, &named, DELETE_TIMEOUT).await.map_err(|failure| refused(failure.into()))?;
    Ok(Default::default())
}
