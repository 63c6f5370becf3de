//! Prepares every request before `s3s` gets it, and finishes every response afterwards.

use crate::call::{Endpoint, ObjectPath, UnadmittedRequest};
use crate::door::{COPY_SOURCE, Door};
use crate::headers::text;
use crate::operations::{Operations, Writes};
use crate::{query, xml};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::header::X_AMZ_REQUEST_ID;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, S3Error, S3Result, StdError, s3_error};
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};
use waybill_auth::FAILURE_DELAY;
use waybill_http::FIELDS_MAX;

/// If a slow operation takes longer than this, its response begins early, and a space is sent at each `BEAT` to keep
/// the connection alive.
const SLOW: Duration = Duration::from_secs(10);
const BEAT: Duration = Duration::from_secs(1);
const DECLARATION: &[u8] = br#"<?xml version="1.0" encoding="UTF-8"?>"#;

#[derive(Clone)]
pub struct Front {
    pub endpoint: Arc<Endpoint>,
}

impl Front {
    /// Sets up `s3s` for one request, since the headers that need no signature differ from one to the next.
    fn service(&self, visit: &UnadmittedRequest) -> S3Service {
        let mut config = S3Config::default();
        // The signature covers these as parameters of the query.
        config.unsigned_amz_header_allowlist = visit.query_headers.iter().map(ToString::to_string).collect();
        // The door accepts version 2 only in presigned URLs.
        config.enable_sig_v2 = true;
        // A file has its topic's size limit, and `Intake` limits what is held in memory.
        config.put_object_max_size = None;
        config.custom_route_max_body_size = None;
        // An operation must see whether the client has stated a length.
        config.normalize_content_length = false;
        // The method and the subresource decide on the operation, whatever the parameter `x-id` claims.
        config.operation_id_routing = false;

        let mut service = S3ServiceBuilder::new(Operations);
        let door = Door(self.endpoint.clone());
        service.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
        service.set_auth(door.clone());
        service.set_access(door.clone());
        service.set_validation(door.clone());
        service.set_route(Writes(door));
        service.build()
    }

    pub async fn answer(self, address: SocketAddr, request: Request<Incoming>) -> Response<Body> {
        let (mut head, body) = request.into_parts();
        let query = url::form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
        let query: Vec<_> = query.into_owned().take(FIELDS_MAX + 1).collect();
        let prepared = prepare(&mut head, &query);
        let visit = Arc::new(UnadmittedRequest {
            id: format!("{:016X}", RandomState::new().hash_one(address)),
            address,
            object: ObjectPath::parse(head.uri.path()),
            query,
            query_headers: prepared.as_deref().unwrap_or_default().to_vec(),
            intake: Arc::default(),
            operation: Default::default(),
        });
        head.extensions.insert(visit.clone());
        let may_be_slow = match head.method {
            Method::POST => visit.parameter("uploads").is_none(),
            Method::PUT => head.headers.contains_key(COPY_SOURCE),
            _ => false,
        };
        let wants_page = text(&head.headers, "accept").is_some_and(|accepted| accepted.contains("text/html"));
        let has_body = !body.is_end_stream();
        let expects = head.headers.contains_key(header::EXPECT);
        let mut body = visit.intake.watch(body, self.endpoint.settings.idle_max);
        if head.method == Method::PUT && visit.object.is_some() {
            visit.intake.withhold(&head.headers, &mut body);
        }
        let authorization = text(&head.headers, "authorization").map(str::to_owned);
        let request = prepared.map(|_| Request::from_parts(head, body));

        let mut work = self.call(visit.clone(), authorization, request).boxed();
        let response = if may_be_slow { timeout(SLOW, &mut work).await } else { Ok((&mut work).await) };
        let mut response = response.unwrap_or_else(|_| kept_alive(work));
        let is_success = response.status().is_success();
        let headers = response.headers_mut();
        headers.insert(X_AMZ_REQUEST_ID, HeaderValue::try_from(&visit.id).expect("an id has only hexadecimal digits"));
        // Close the connection after a body that may be unread, or a `100 Continue` that was never sent, because
        // clients then lose track of where requests begin.
        if if has_body { !is_success } else { expects } {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // Keep browsers from running a file's content. The file is often a partner's, and is served from the same host
        // as our web page.
        headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; default-src 'none'"));
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        let is_saved = text(headers, "content-disposition").is_some_and(|it| it.starts_with("attachment;"));
        if wants_page && headers.contains_key(header::ETAG) && !is_saved {
            headers.insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
        }
        // `s3s` sets status 206 only for GET.
        if is_success && headers.contains_key(header::CONTENT_RANGE) {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        response
    }

    async fn call(
        self,
        visit: Arc<UnadmittedRequest>,
        authorization: Option<String>,
        request: S3Result<Request<Body>>,
    ) -> Response<Body> {
        let arrived_at = Instant::now();
        let response = match request {
            // `s3s` fails only if it cannot write an error, because the message quotes a control character.
            Ok(request) => self.service(&visit).call(request).await.unwrap_or_else(|_| {
                failed(s3_error!(InvalidArgument, "the request has a control character: leave it out"))
            }),
            Err(refusal) => failed(refusal),
        };
        let mut response = visit.intake.failure.lock().take().map_or(response, failed);
        xml::finish(&mut response, &visit.id);
        if visit.operation.get().is_none() {
            if response.status() == StatusCode::FORBIDDEN {
                Door(self.endpoint.clone()).note_refusal(&visit, authorization.as_deref());
            }
            // This slows guessing, and hides how long a comparison took.
            sleep_until(arrived_at + FAILURE_DELAY).await;
        }
        let operation = visit.operation.get().map_or("none", String::as_str);
        let status = response.status().as_u16();
        tracing::debug!(client = %visit.address, id = %visit.id, operation, status, "S3 request");
        metrics::counter!("waybill_s3_requests_total", "operation" => operation.to_owned(), "status" => status.to_string())
            .increment(1);
        response
    }
}

/// Refuses requests that `s3s` must not see, and copies headers from the query. Returns the names of the copied
/// headers.
fn prepare(head: &mut Parts, query: &[(String, String)]) -> S3Result<Vec<HeaderName>> {
    if query.len() > FIELDS_MAX {
        return Err(s3_error!(InvalidArgument, "a query can have at most {FIELDS_MAX} parameters"));
    }
    let query_headers = query::copy_to_headers(query, &mut head.headers)?;

    // `s3s` would read a form into memory before the request is admitted.
    let is_form =
        |it: &HeaderValue| it.as_bytes().to_ascii_lowercase().trim_ascii().starts_with(b"multipart/form-data");
    if head.method == Method::POST && head.headers.get_all("content-type").iter().any(is_form) {
        return Err(s3_error!(NotImplemented, "forms are not supported: upload with a presigned PUT"));
    }
    Ok(query_headers)
}

fn failed(error: S3Error) -> Response<Body> {
    xml::with_well_formed_message(error).to_http_response().unwrap_or_else(|_| {
        let mut response = Response::default();
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        response
    })
}

/// Responds with 200 at once, as S3 does, and sends spaces until the work is done. The outcome is in the body, where
/// clients also look for an error.
fn kept_alive(work: BoxFuture<'static, Response<Body>>) -> Response<Body> {
    let rest = stream::try_unfold(Some(work), |work| async {
        let Some(mut work) = work else { return Ok::<_, StdError>(None) };
        let Ok(response) = timeout(BEAT, &mut work).await else { return Ok(Some((Bytes::from(" "), Some(work)))) };
        let xml = BodyExt::collect(response.into_body()).await?.to_bytes();
        Ok(Some((xml.slice_ref(xml.strip_prefix(DECLARATION).unwrap_or(&xml)), None)))
    });
    let frames = stream::iter([Ok(DECLARATION.into())]).chain(rest).map_ok(Frame::data);
    let mut response = Response::new(Body::http_body_unsync(StreamBody::new(frames)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_answer_has_spaces_between_one_declaration_and_its_outcome() {
        let (finish, finished) = tokio::sync::oneshot::channel();
        let mut body = kept_alive(finished.map(|error| failed(error.unwrap())).boxed()).into_body();
        assert_eq!(body.next().await.unwrap().unwrap(), DECLARATION);
        assert_eq!(body.next().await.unwrap().unwrap(), " ");
        finish.send(s3_error!(InvalidPart, "no part 2")).unwrap();
        let outcome = "<Error><Code>InvalidPart</Code><Message>no part 2</Message></Error>";
        assert_eq!(body.next().await.unwrap().unwrap(), outcome);
        assert!(body.next().await.is_none());
    }
}
