//! Routes the operations that give a file its metadata, and the copy operations. `s3s` only checks their signatures.
//!
//! They bypass `s3s`'s own routes, which refuse headers that are repeated or not ASCII, and apply S3's naming rules to
//! the bucket that a copy reads from.

use super::{copy, uploads, write};
use crate::call::{Answer, Call, UnadmittedRequest, attached};
use crate::door::{COPY_SOURCE, Door};
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, Uri};
use s3s::route::S3Route;
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error, xml};
use std::sync::Arc;

/// With one of these parameters, a PUT is not a PutObject.
const SUBRESOURCES: [&str; 5] = ["uploadId", "acl", "legal-hold", "retention", "tagging"];

pub struct Writes(pub Door);

/// The operations that this module routes, by their names in S3.
#[derive(Clone, Copy, strum::Display)]
enum Operation {
    PutObject,
    CreateMultipartUpload,
    CopyObject,
    UploadPartCopy,
}

impl S3Route for Writes {
    fn is_match(&self, method: &Method, _: &Uri, headers: &HeaderMap, extensions: &mut Extensions) -> bool {
        let Ok(visit) = attached::<UnadmittedRequest>(extensions) else { return false };
        let has = |name| visit.parameter(name).is_some();
        let is_copy = headers.contains_key(COPY_SOURCE);
        let operation = match *method {
            Method::PUT if is_copy && has("uploadId") => Operation::UploadPartCopy,
            Method::PUT if is_copy => Operation::CopyObject,
            _ if visit.object.is_none() => return false,
            Method::PUT if !SUBRESOURCES.into_iter().any(has) => Operation::PutObject,
            Method::POST if has("uploads") => Operation::CreateMultipartUpload,
            _ => return false,
        };
        extensions.insert(Arc::new(operation));
        true
    }

    fn check_access<'a: 'all, 'b: 'all, 'all>(&'a self, request: &'b mut S3Request<Body>) -> Answer<'all, ()> {
        check_access(&self.0, request)
    }

    fn call<'a: 'all, 'all>(&'a self, request: S3Request<Body>) -> Answer<'all, S3Response<Body>> {
        handle(request)
    }
}

fn check_access<'a>(door: &'a Door, request: &'a mut S3Request<Body>) -> Answer<'a, ()> {
    Box::pin(async move {
        let visit = attached(&request.extensions)?;
        let operation = attached::<Operation>(&request.extensions)?.to_string();
        let call =
            door.admit(visit, request.credentials.as_ref(), &request.method, &operation, &request.headers).await?;
        request.extensions.insert(Arc::new(call));
        Ok(())
    })
}

fn handle(request: S3Request<Body>) -> Answer<'static, S3Response<Body>> {
    Box::pin(async move {
        let call = attached::<Call>(&request.extensions)?;
        let operation = *attached::<Operation>(&request.extensions)?;
        let target =
            call.visit.object.clone().ok_or_else(|| s3_error!(InvalidArgument, "the path is not /BUCKET/KEY"))?;
        match operation {
            Operation::PutObject => write::put(&call, target, request).await,
            Operation::CreateMultipartUpload => {
                let (result, headers) = uploads::begin(&call, target, &request.headers).await?;
                respond(result, headers)
            }
            Operation::CopyObject => respond(copy::to_file(&call, target, &request.headers).await?, HeaderMap::new()),
            Operation::UploadPartCopy => {
                respond(copy::to_part(&call, target, &request.headers).await?, HeaderMap::new())
            }
        }
    })
}

fn respond(result: impl xml::Serialize, headers: HeaderMap) -> S3Result<S3Response<Body>> {
    let mut body = Vec::new();
    let mut serializer = xml::Serializer::new(&mut body);
    serializer.decl().and_then(|()| result.serialize(&mut serializer)).map_err(S3Error::internal_error)?;
    Ok(S3Response::with_headers(body.into(), headers))
}
