//! Runs the registry's listener, and applies the limits that all requests share.

use crate::answers::{LISTED_BYTES_MAX, answer};
use crate::error::{Code, Error};
use crate::login::{self, Settings};
use crate::route::{Asked, Route};
use crate::scope::Call;
use bytes::Bytes;
use futures_util::FutureExt;
use http_body_util::Full;
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use hyper::{Request, Response, StatusCode};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use waybill_auth::tls::Keystore;
use waybill_broker::broker::Broker;
use waybill_http::read_body;
use waybill_tasks::Tasks;
use waybill_transport::TcpListener;

/// How long a connection may be idle. It is longer than clients keep a connection in their pools, so that no client
/// sends on a connection that is closing.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// The time limit for a whole request. It is shorter than the time-outs of the usual clients, so that they learn the
/// reason.
const TIMEOUT: Duration = Duration::from_secs(9);
/// The size limit of a lookup's body, which is one schema.
const BODY_BYTES_MAX: usize = 4 << 20;
/// How many requests are answered at a time. Each may hold a few schemas in memory.
const REQUESTS_AT_ONCE: usize = 64;
/// The memory for the large bodies and the listings that are being answered. Further requests wait.
const WORKING_BYTES_MAX: usize = 32 << 20;
/// The memory for large responses that clients have not read yet. Further requests for large responses are refused.
const UNREAD_BYTES_MAX: usize = 64 << 20;
/// A body or response below this size is not counted, so that large ones do not hold up deserialisers.
const LARGE_BYTES_MIN: usize = 64 << 10;

/// A bound `schema.listener`.
pub struct SchemaListener {
    /// The listening sockets, of which there is at least one. They share the limits.
    pub sockets: Vec<TcpListener>,
    /// The TLS keystore. Without one, the listener speaks plain HTTP.
    pub keystore: Option<Keystore>,
    /// Who is let in, and the limits.
    pub settings: Settings,
}

struct Server {
    broker: Arc<Broker>,
    settings: Settings,
    requests: Semaphore,
    working_bytes: Semaphore,
    unread_bytes: Arc<Semaphore>,
}

/// A response, which counts towards `UNREAD_BYTES_MAX` until its connection has sent it.
struct UnreadAnswer {
    text: String,
    _room: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for UnreadAnswer {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

/// Serves the registry's clients until `tasks` stop.
pub fn serve(broker: Arc<Broker>, SchemaListener { sockets, keystore, settings }: SchemaListener, tasks: &Tasks) {
    let http = waybill_http::Server::for_applications(
        "schemas",
        "schemas-connection",
        keystore.map(|keystore| keystore.config.clone()),
        settings.connections_max,
        IDLE_MAX,
        || metrics::counter!("waybill_schema_connections_refused_total").increment(1),
    );
    let server = Arc::new(Server {
        broker,
        settings,
        requests: Semaphore::new(REQUESTS_AT_ONCE),
        working_bytes: Semaphore::new(WORKING_BYTES_MAX),
        unread_bytes: Arc::new(Semaphore::new(UNREAD_BYTES_MAX)),
    });
    http.start(
        sockets,
        Arc::new(move |client, request| respond(server.clone(), client.address, request).boxed()),
        tasks,
    );
}

async fn respond(server: Arc<Server>, address: SocketAddr, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let answered = timeout(TIMEOUT, handle(&server, address, request)).await;
    let (status, body) =
        match answered.unwrap_or_else(|_| Err(Code::Unavailable.because("it took too long: try again"))) {
            Ok(body) => (StatusCode::OK, body),
            Err(Error { code, message }) => {
                (code.status(), serde_json::json!({ "error_code": code as u16, "message": message }).to_string().into())
            }
        };
    tracing::debug!(client = %address, status = status.as_u16(), "schema registry request");
    metrics::counter!("waybill_schema_requests_total", "status" => status.as_u16().to_string()).increment(1);
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/vnd.schemaregistry.v1+json"));
    // Keep browsers from guessing the content type, since a schema's text is often a partner's.
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"waybill\", charset=\"UTF-8\""));
    }
    response
}

async fn handle(server: &Server, address: SocketAddr, request: Request<Incoming>) -> Result<Bytes, Error> {
    let (head, body) = request.into_parts();
    let session = login::session(&server.broker, &server.settings, address, &head).await?;
    let asked = Asked::parse(&head.method, &head.uri)?;
    let body_bytes = body.size_hint().exact().unwrap_or(u64::MAX).min(BODY_BYTES_MAX as u64) as usize;
    let listed_bytes = if asked.route == Route::Schemas { LISTED_BYTES_MAX } else { 0 };
    let room = server.working_bytes.acquire_many(counted(body_bytes + listed_bytes)).await;
    let _room = room.map_err(|error| Code::Unavailable.because(error))?;
    let _turn = server.requests.acquire().await.map_err(|error| Code::Unavailable.because(error))?;
    let too_large =
        || Code::TooLarge.because(format!("the body is incomplete, or has more than {BODY_BYTES_MAX} bytes"));
    let body = read_body(body, BODY_BYTES_MAX).await.ok_or_else(too_large)?;
    let call = Call { broker: server.broker.clone(), session, context: asked.context.clone() };
    let text = answer(&call, &asked, &body).await?;
    let room = server.unread_bytes.clone().try_acquire_many_owned(counted(text.len().min(UNREAD_BYTES_MAX)));
    let room = room.map_err(|_| Code::Unavailable.because("other clients are reading large answers: try again"))?;
    Ok(Bytes::from_owner(UnreadAnswer { text, _room: room }))
}

fn counted(size_bytes: usize) -> u32 {
    if size_bytes < LARGE_BYTES_MIN { 0 } else { size_bytes as u32 }
}
