//! The listener, and what happens to every request.

use crate::answers::answer;
use crate::error::{Code, Error};
use crate::login::{self, Settings};
use crate::route::Asked;
use crate::scope::Call;
use bytes::Bytes;
use futures_util::FutureExt;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use hyper::{Request, Response, StatusCode};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use waybill_admin::endpoint::Endpoint;
use waybill_broker::broker::Broker;
use waybill_broker::security::tls::Keystore;
use waybill_tasks::Tasks;

/// Longer than clients keep a connection in their pools, so that none sends into one that is closing.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// For a whole request. Below the time-outs of the usual clients, which then learn the reason.
const TIMEOUT: Duration = Duration::from_secs(9);
/// The body of a lookup, which is one schema.
const BODY_BYTES_MAX: usize = 4 << 20;
/// Requests that are answered at a time. Each may hold a few schemas in memory.
const REQUESTS_AT_ONCE: usize = 64;

/// A bound `schema.listener`.
pub struct SchemaListener {
    /// At least one. They share the limits.
    pub sockets: Vec<TcpListener>,
    /// Without one it speaks plain HTTP.
    pub keystore: Option<Keystore>,
    /// Who is let in, and the limits.
    pub settings: Settings,
}

struct Server {
    broker: Arc<Broker>,
    settings: Settings,
    requests: Semaphore,
}

/// Serves the registry's clients until `tasks` stop.
pub fn serve(broker: Arc<Broker>, SchemaListener { sockets, keystore, settings }: SchemaListener, tasks: &Tasks) {
    let endpoint = Endpoint {
        tasks: ("schemas", "schemas-connection"),
        sockets,
        keystore,
        connections_max: settings.connections_max,
        idle_max: IDLE_MAX,
        on_refused: || metrics::counter!("waybill_schema_connections_refused_total").increment(1),
    };
    let server = Arc::new(Server { broker, settings, requests: Semaphore::new(REQUESTS_AT_ONCE) });
    endpoint.serve(Arc::new(move |address, request| respond(server.clone(), address, request).boxed()), tasks);
}

async fn respond(server: Arc<Server>, address: SocketAddr, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let answered = timeout(TIMEOUT, handle(&server, address, request)).await;
    let (status, body) =
        match answered.unwrap_or_else(|_| Err(Code::Unavailable.because("it took too long: try again"))) {
            Ok(body) => (StatusCode::OK, body),
            Err(Error { code, message }) => {
                (code.status(), serde_json::json!({ "error_code": code as u16, "message": message }).to_string())
            }
        };
    tracing::debug!(client = %address, status = status.as_u16(), "schema registry request");
    metrics::counter!("waybill_schema_requests_total", "status" => status.as_u16().to_string()).increment(1);
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/vnd.schemaregistry.v1+json"));
    // A schema's text is often a partner's.
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"waybill\", charset=\"UTF-8\""));
    }
    response
}

async fn handle(server: &Server, address: SocketAddr, request: Request<Incoming>) -> Result<String, Error> {
    let (head, body) = request.into_parts();
    let session = login::session(&server.broker, &server.settings, address, &head).await?;
    let asked = Asked::parse(&head.method, &head.uri)?;
    let _turn = server.requests.acquire().await.map_err(|error| Code::Unavailable.because(error))?;
    let too_large =
        |_| Code::TooLarge.because(format!("the body is incomplete, or has more than {BODY_BYTES_MAX} bytes"));
    let body = Limited::new(body, BODY_BYTES_MAX).collect().map(|body| body.map_err(too_large)).boxed().await?;
    let call = Call { broker: server.broker.clone(), session, context: asked.context.clone() };
    answer(&call, &asked, &body.to_bytes()).await
}
