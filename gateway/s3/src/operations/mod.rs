//! Dispatches the S3 operations that are served, except for those in `route`. All other operations get
//! `NotImplemented`.

mod buckets;
mod copy;
mod listing;
mod read;
mod route;
mod uploads;
mod write;

pub use route::Writes;

use crate::call::{Answer, Call, attached};
use crate::xml::with_well_formed_message;
use hyper::HeaderMap;
use s3s::{S3, S3Request, S3Response, dto};

pub struct Operations;

/// What a handler returns: an output, alone or with headers that `s3s` cannot write.
trait Outcome<T> {
    fn into_response(self) -> S3Response<T>;
}

impl<T> Outcome<T> for T {
    fn into_response(self) -> S3Response<T> {
        S3Response::new(self)
    }
}

impl<T> Outcome<T> for (T, HeaderMap) {
    fn into_response(self) -> S3Response<T> {
        S3Response::with_headers(self.0, self.1)
    }
}

macro_rules! operations {
    ($($name:ident($input:ident) -> $output:ident = $handler:path;)*) => {
        /// Whether [`Operations`] has a handler for the operation with this S3 name.
        pub fn is_served(operation: &str) -> bool {
            [$(stringify!($input)),*].iter().any(|input| input.strip_suffix("Input") == Some(operation))
        }

        impl S3 for Operations {
            $(fn $name<'a: 'all, 'all>(&'a self, request: S3Request<dto::$input>) -> Answer<'all, S3Response<dto::$output>> {
                fn handle(request: S3Request<dto::$input>) -> Answer<'static, S3Response<dto::$output>> {
                    Box::pin(async {
                        let call = attached::<Call>(&request.extensions)?;
                        $handler(&call, request).await.map(Outcome::into_response).map_err(with_well_formed_message)
                    })
                }
                handle(request)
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
    delete_object(DeleteObjectInput) -> DeleteObjectOutput = write::delete;
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput = write::delete_many;
    upload_part(UploadPartInput) -> UploadPartOutput = uploads::put_part;
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput = uploads::complete;
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput = uploads::abort;
}
