//! The operations that are served. `s3s` answers all others with `NotImplemented`.

mod buckets;
mod copy;
mod listing;
mod read;
mod uploads;
mod write;

pub use copy::Copies;

use crate::call::{Call, attached};
use futures_util::future::BoxFuture;
use s3s::{S3, S3Request, S3Response, S3Result, dto};

pub struct Operations;

macro_rules! operations {
    ($($name:ident($input:ident) -> $output:ident = $handler:path;)*) => {
        #[async_trait::async_trait]
        impl S3 for Operations {
            $(async fn $name(&self, request: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> {
                // Among the lifetimes of `async_trait`, rustc would prove each handler `Send` from scratch: minutes in all.
                fn handle(request: S3Request<dto::$input>) -> BoxFuture<'static, S3Result<dto::$output>> {
                    Box::pin(async { $handler(&*attached::<Call>(&request.extensions)?, request).await })
                }
                handle(request).await.map(S3Response::new)
            })*
        }
    };
}

operations! {
    list_buckets(ListBucketsInput) -> ListBucketsOutput = buckets::list;
    create_bucket(CreateBucketInput) -> CreateBucketOutput = buckets::create;
    head_bucket(HeadBucketInput) -> HeadBucketOutput = buckets::head;
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput = buckets::location;
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput = buckets::versioning;
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput = buckets::delete;
    list_objects(ListObjectsInput) -> ListObjectsOutput = listing::by_marker;
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output = listing::by_token;
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput = listing::uploads;
    list_parts(ListPartsInput) -> ListPartsOutput = listing::parts;
    get_object(GetObjectInput) -> GetObjectOutput = read::get;
    head_object(HeadObjectInput) -> HeadObjectOutput = read::head;
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput = read::tags;
    put_object(PutObjectInput) -> PutObjectOutput = write::put;
    delete_object(DeleteObjectInput) -> DeleteObjectOutput = write::delete;
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput = write::delete_many;
    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput = uploads::begin;
    upload_part(UploadPartInput) -> UploadPartOutput = uploads::put_part;
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput = uploads::complete;
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput = uploads::abort;
}
