//! Maps our errors to S3's codes. Of these, 503 is the only one after which clients repeat a request.

use hyper::StatusCode;
use s3s::{S3Error, S3ErrorCode};
use waybill_broker::files::FileError;

pub fn refused(error: FileError) -> S3Error {
    let code = match error {
        FileError::NoTopic(_) | FileError::NotOfFiles(_) => S3ErrorCode::NoSuchBucket,
        FileError::NoFile => S3ErrorCode::NoSuchKey,
        FileError::NoUpload => S3ErrorCode::NoSuchUpload,
        FileError::Denied(_) => S3ErrorCode::AccessDenied,
        FileError::Invalid(_) => S3ErrorCode::InvalidArgument,
        FileError::ConditionFailed => S3ErrorCode::PreconditionFailed,
        FileError::Mismatch | FileError::OriginalGone => S3ErrorCode::InvalidObjectState,
        FileError::Unavailable(_) => S3ErrorCode::ServiceUnavailable,
    };
    S3Error::with_message(code, error.to_string())
}

/// An error that S3 has, and `s3s` does not list.
pub fn unlisted(code: &'static str, status: StatusCode, message: &'static str) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message);
    error.set_status_code(status);
    error
}
