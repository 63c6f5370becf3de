//! Identifies a request's user, once `s3s` has checked its signature. It also refuses requests for features that we
//! would otherwise silently ignore.

use crate::body::HELD_BYTES_MAX;
use crate::call::{Answer, Call, Endpoint, UnadmittedRequest, attached};
use crate::claims::{CONTENT_SHA256, Verifier};
use crate::headers::{check_unambiguous, text};
use hyper::{HeaderMap, Method};
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{Credentials, S3Auth, SecretKey};
use s3s::dto::GetObjectInput;
use s3s::validation::NameValidation;
use s3s::{S3Error, S3Request, S3Result, s3_error};
use std::collections::HashSet;
use std::sync::Arc;
use waybill_auth::Principal;
use waybill_auth::access_keys::KeyError;
use waybill_broker::access::{Login, Session};
use waybill_broker::audit;
use waybill_broker::session::Context;
use waybill_http::may_be_rebound;

/// The id and the secret of an access key that means "anonymous", for tools that always sign their requests.
pub const ANONYMOUS_KEY: &str = "anonymous";
pub const COPY_SOURCE: &str = "x-amz-copy-source";
/// The client id under which quotas apply to S3 requests.
const CLIENT_ID: &str = "s3";
/// The login mechanism that the audit log shows.
const MECHANISM: &str = "access-key";
/// The memory that a copy needs, for one reader and one writer.
const COPY_BYTES: u32 = 14 << 20;
/// The longest validity of a presigned URL, in seconds: a week, as in S3.
const PRESIGNED_S_MAX: u64 = 7 * 24 * 60 * 60;
/// The prefixes of headers that ask for an unsupported feature, each with the advice for its error message.
const UNSUPPORTED: [(&str, &str); 7] = [
    ("x-amz-server-side-encryption", "set waybill.sealing on the topic"),
    ("x-amz-object-lock-", "files cannot be locked"),
    ("x-amz-bucket-object-lock-", "files cannot be locked"),
    ("x-amz-acl", "use the topic's ACLs"),
    ("x-amz-grant-", "use the topic's ACLs"),
    ("x-amz-write-offset-bytes", "send the whole file"),
    ("x-amz-if-match-", "use If-Match"),
];
/// The values with which such a header asks for nothing, and so is accepted.
const HARMLESS: [&str; 6] = ["", "false", "False", "private", "bucket-owner-read", "bucket-owner-full-control"];
/// The operations that `s3s` falls back to when a request names a subresource that it does not know.
const FALLBACKS: [&str; 5] = ["PutObject", "CopyObject", "DeleteObject", "CreateBucket", "DeleteBucket"];

#[derive(Clone)]
pub struct Door(pub Arc<Endpoint>);

impl Door {
    pub async fn admit(
        &self,
        visit: Arc<UnadmittedRequest>,
        credentials: Option<&Credentials>,
        method: &Method,
        operation: &str,
        headers: &HeaderMap,
    ) -> S3Result<Call> {
        let principal = self.principal(credentials, headers)?;
        check_signed(&visit, headers)?;
        visit.operation.get_or_init(|| operation.to_owned());
        let gate = &self.0.broker.gate;
        if credentials.is_some_and(|key| key.access_key != ANONYMOUS_KEY) {
            gate.note_login(audit::Door::S3, visit.address.ip(), MECHANISM, Login::Done(principal.user()));
        }
        check_supported(&visit, operation, headers)?;
        check_unambiguous(headers)?;
        match operation {
            "CreateBucket" | "DeleteObjects" => visit.intake.verify_xml(Verifier::of_body(headers, None)?),
            "CompleteMultipartUpload" => visit.intake.verify_xml(Verifier::of_part_list(headers)?),
            _ => {}
        }
        let context = Context::outside(principal, visit.address, CLIENT_ID);
        let session = Session::new(gate.clone(), context, audit::Door::S3, operation.to_owned());
        let length = text(headers, "content-length").and_then(|length| length.parse().ok());
        let size_bytes = match *method {
            Method::PUT if headers.contains_key(COPY_SOURCE) => COPY_BYTES,
            Method::PUT | Method::POST => HELD_BYTES_MAX.min(length.unwrap_or(usize::MAX)) as u32,
            _ => 0,
        };
        Ok(Call { endpoint: self.0.clone(), visit, session, _room: self.0.room(size_bytes).await? })
    }

    /// Records a refused request in the audit log. It parses the access key's id itself, because `s3s` does not report
    /// it.
    pub fn note_refusal(&self, visit: &UnadmittedRequest, authorization: Option<&str>) {
        let signed = authorization.and_then(|it| Some(it.split_once("Credential=")?.1));
        let id = signed.or(visit.parameter("X-Amz-Credential")).or(visit.parameter("AWSAccessKeyId"));
        let id = id.and_then(|id| id.split('/').next()).filter(|id| *id != ANONYMOUS_KEY);
        let broker = &self.0.broker;
        let owner = id.map(|id| self.0.broker.access_keys.principal(id));
        let (user, reason) = match &owner {
            None => (None, "no access key"),
            Some(Err(_)) => (None, "no such access key"),
            Some(Ok(owner)) => {
                (Some(owner.user()), "the signature is wrong or has expired, or the access key is not accepted here")
            }
        };
        broker.gate.note_login(audit::Door::S3, visit.address.ip(), MECHANISM, Login::Refused { user, reason });
    }

    fn principal(&self, credentials: Option<&Credentials>, headers: &HeaderMap) -> S3Result<Principal> {
        let Endpoint { broker, settings, .. } = &*self.0;
        if let Some(key) = credentials.filter(|key| key.access_key != ANONYMOUS_KEY) {
            let principal = broker.access_keys.principal(&key.access_key).map_err(unusable)?;
            if principal == Principal::Anonymous && broker.settings.listeners.iter().all(|it| it.protocol.uses_sasl()) {
                return Err(s3_error!(
                    AccessDenied,
                    "this access key is {principal}'s, and this node does not accept anonymous requests"
                ));
            }
            return Ok(principal);
        }
        if !settings.admits_anonymous {
            return Err(s3_error!(AccessDenied, "sign the request with an access key from `waybill s3 key create`"));
        }
        let is_from_page = ["origin", "referer"].iter().any(|name| headers.contains_key(*name))
            || text(headers, "sec-fetch-site").is_some_and(|site| site != "none");
        if is_from_page || may_be_rebound(headers, &settings.hosts) {
            return Err(s3_error!(AccessDenied, "a web page needs a URL that is presigned with an access key"));
        }
        Ok(Principal::Anonymous)
    }
}

impl S3Auth for Door {
    fn get_secret_key<'a: 'all, 'b: 'all, 'all>(&'a self, id: &'b str) -> Answer<'all, SecretKey> {
        secret_key(self, id)
    }
}

impl S3Access for Door {
    fn check<'a: 'all, 'b: 'all, 'c: 'all, 'all>(&'a self, request: &'b mut S3AccessContext<'c>) -> Answer<'all, ()> {
        check_access(self, request)
    }

    /// Hides the requested download name and type from `s3s`, which refuses any that are not ASCII. The operation reads
    /// them from the query instead.
    fn get_object<'a: 'all, 'b: 'all, 'all>(&'a self, request: &'b mut S3Request<GetObjectInput>) -> Answer<'all, ()> {
        request.input.response_content_disposition = None;
        request.input.response_content_type = None;
        Box::pin(std::future::ready(Ok(())))
    }
}

impl NameValidation for Door {
    /// Accepts every character that a topic's name may have, even where S3 would not allow it.
    fn validate_bucket_name(&self, name: &str) -> bool {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    }
}

fn secret_key<'a>(door: &'a Door, id: &'a str) -> Answer<'a, SecretKey> {
    Box::pin(async move {
        if id == ANONYMOUS_KEY {
            return Ok(ANONYMOUS_KEY.into());
        }
        door.0.broker.access_keys.secret(id).await.map(SecretKey::from).map_err(unusable)
    })
}

fn check_access<'a>(door: &'a Door, request: &'a mut S3AccessContext<'_>) -> Answer<'a, ()> {
    Box::pin(async move {
        let visit = attached(request.extensions_mut())?;
        let call = door
            .admit(visit, request.credentials(), request.method(), request.s3_op().name(), request.headers())
            .await?;
        // Refuse an unsupported operation here, since `s3s` would first parse its XML.
        let operation = request.s3_op().name();
        if !(door.0.is_served)(operation) {
            return Err(s3_error!(NotImplemented, "{operation} is not supported"));
        }
        request.extensions_mut().insert(Arc::new(call));
        Ok(())
    })
}

fn unusable(error: KeyError) -> S3Error {
    match error {
        KeyError::Unknown => s3_error!(InvalidAccessKeyId, "{error}: see `waybill s3 key list`"),
        _ => s3_error!(ServiceUnavailable, "{error}"),
    }
}

/// Applies the checks on a signature that S3 makes, whatever `s3s` lets pass. Otherwise, by adding an unsigned header,
/// the holder of a URL for one upload could copy any of its user's files.
fn check_signed(visit: &UnadmittedRequest, headers: &HeaderMap) -> S3Result {
    let authorization = text(headers, "authorization");
    // In this header, `s3s` would accept a version 2 signature whatever its date. Version 2 stays allowed in URLs,
    // where it expires and is still boto3's default.
    if authorization.is_some_and(|it| !it.starts_with("AWS4-HMAC-SHA256")) {
        return Err(s3_error!(InvalidRequest, "sign the request with AWS4-HMAC-SHA256"));
    }
    if visit.parameter("X-Amz-Expires").is_some_and(|it| !it.parse().is_ok_and(|it: u64| it <= PRESIGNED_S_MAX)) {
        return Err(s3_error!(AuthorizationQueryParametersError, "X-Amz-Expires can be at most {PRESIGNED_S_MAX}"));
    }
    // Version 2 leaves a repeated parameter out of what is signed.
    if visit.query.iter().map(|(name, _)| name).collect::<HashSet<_>>().len() < visit.query.len() {
        return Err(s3_error!(InvalidArgument, "the query has a parameter twice"));
    }
    let lists = authorization.unwrap_or_default().split("SignedHeaders=").skip(1).filter_map(|it| it.split(',').next());
    for signed in lists.chain(visit.parameter("X-Amz-SignedHeaders")) {
        let sent = headers.keys().filter(|name| !visit.query_headers.contains(name));
        let mut names = sent.map(|name| name.as_str()).filter(|name| name.starts_with("x-amz-"));
        if let Some(name) = names.find(|name| *name != CONTENT_SHA256 && signed.split(';').all(|it| it != *name)) {
            return Err(s3_error!(AccessDenied, "the signature does not cover {name}"));
        }
    }
    Ok(())
}

fn check_supported(visit: &UnadmittedRequest, operation: &str, headers: &HeaderMap) -> S3Result {
    for (name, _) in headers.iter().filter(|(_, value)| HARMLESS.iter().all(|harmless| *value != harmless)) {
        if let Some((_, instead)) = UNSUPPORTED.iter().find(|(start, _)| name.as_str().starts_with(start)) {
            return Err(s3_error!(NotImplemented, "{name} is not supported: {instead}"));
        }
        if name == "x-amz-tagging" {
            return Err(s3_error!(NotImplemented, "files have no tags: use metadata"));
        }
    }
    let is_header = |name: &str| visit.query_headers.iter().any(|header| header == name);
    let is_subresource = |(name, value): &(String, String)| {
        value.is_empty() && !is_header(name) || name == "uploadId" || name == "partNumber"
    };
    // `s3s` takes a request for a part's bytes for one that lists the parts.
    let reads_part = operation == "ListParts" && visit.parameter("part").is_some();
    if reads_part || FALLBACKS.contains(&operation) && visit.query.iter().any(is_subresource) {
        return Err(s3_error!(NotImplemented, "the query names no operation that is supported"));
    }
    check_version(visit.parameter("versionId"))
}

pub fn check_version(id: Option<&str>) -> S3Result {
    if id.is_none_or(|id| id == "null") { Ok(()) } else { Err(s3_error!(NoSuchVersion, "buckets have no versions")) }
}
