//! This module is a node's HTTP port, which serves probes, metrics, events and the operators' commands.
//!
//! The port is for the organisation's own operators and knows no users. It listens on loopback unless configured
//! otherwise, and may demand a [`Token`]. A request that passes those checks may do everything.

mod local_page;

pub use crate::token::Token;
pub use local_page::LocalPage;

use crate::dispatch::{Call, Port, Route, Way, dispatch};
use crate::operations::{events, metrics, table};
use crate::reply::{Refused, Reply};
use axum::body::Body;
use axum::http::header::ORIGIN;
use axum::http::request::Parts;
use axum::http::{Method, Request, StatusCode};
use axum::response::IntoResponse;
use futures_util::FutureExt;
use hyper::body::Incoming;
use metrics_exporter_prometheus::PrometheusHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_http::{Admission, Closing, Connection, Handler, Protocol, Server, may_be_rebound};
use waybill_tasks::Tasks;
use waybill_transport::TcpListener;

/// How long the port and the web page wait for a request's head, and between two requests.
pub const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The body of a 404.
const HINT: &str = "try /livez, /readyz, /metrics, /events, /v1/receipts/TOPIC[/PARTITION/OFFSET], /v1/audit, /v1/audit/TOPIC, /v1/evidence, /v1/forks/TOPIC/PARTITION, /v1/permissions, /v1/access, /v1/alerts, /v1/cards, /v1/contracts, /v1/declaration, /v1/delivery/TOPIC, /v1/detector, /v1/erasures/TOPIC, /v1/feeds, /v1/hidden-members, /v1/holds/TOPIC, /v1/losses, /v1/member-limits, /v1/partner-holds, /v1/partners, /v1/partners/ORG, /v1/network, /v1/proposals, /v1/rules, /v1/statement, /v1/status, /v1/takeovers, /v1/unpulled/ORG";

/// The restrictions on who may use the HTTP port.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The host names, in lower case, by which browsers may address the port, besides IP addresses and localhost.
    pub hosts: Vec<String>,
    /// The token that every request must present, except health probes and metrics scrapes.
    pub token: Option<Token>,
}

/// One socket of the HTTP port.
struct Listener {
    broker: Arc<Broker>,
    port: Arc<Port>,
    /// The read-only web page, which gets the requests that have no route.
    page: Box<dyn LocalPage>,
    /// See [`Access::hosts`].
    hosts: Vec<String>,
}

/// Starts serving. When `tasks` stops, the socket and all its connections are closed at once.
pub fn serve(
    broker: Arc<Broker>,
    metrics: PrometheusHandle,
    page: Box<dyn LocalPage>,
    socket: TcpListener,
    access: Access,
    tasks: &Tasks,
) {
    tasks.essential("metrics-upkeep", metrics::run_upkeep(metrics.clone()));
    let server = Server {
        name: "http",
        connection_name: "http-connection",
        tls: None,
        admission: Admission {
            connections_max: Port::CONNECTIONS_MAX,
            connections_per_host_max: Port::CONNECTIONS_MAX,
            takes_client_descriptor: false,
            on_refused: || {},
        },
        protocol: Protocol {
            read_timeout: READ_TIMEOUT,
            write_timeout: None,
            buffer_bytes: None,
            headers_max: None,
            closing: Closing::Never,
        },
        tcp_user_timeout: None,
        linger: None,
    };
    let streams = Arc::new(Semaphore::new(events::STREAMS_MAX));
    let port = Arc::new(Port { metrics, token: access.token, streams, tasks: tasks.clone() });
    let listener = Arc::new(Listener { broker, port, page, hosts: access.hosts });
    let handler: Handler<Body> = Arc::new(move |connection, request| {
        listener.clone().answer(connection.clone(), request).map(IntoResponse::into_response).boxed()
    });
    server.start(vec![socket], handler, tasks);
}

/// Returns every route of the HTTP port apart from the read-only web page, with one route for each path.
pub fn routes() -> Vec<Route> {
    let at_port = table::routes().filter(Route::is_at_port);
    at_port.flat_map(|route| route.paths().map(move |path| route.only_at(path))).collect()
}

impl Listener {
    /// Admits and answers a request. Every request passes through here, whether or not it matches a route.
    async fn answer(self: Arc<Self>, connection: Connection, request: Request<Incoming>) -> Reply {
        let (head, body) = request.map(Body::new).into_parts();
        let found = table::find(head.method.as_str(), head.uri.path()).filter(|(entry, _)| entry.route.is_at_port());
        let request_line = format!("{} {}", head.method, head.uri.path());
        let session = Session::of_operator(self.broker.gate.clone(), connection.address, request_line);
        self.admit(found.as_ref().map(|(entry, _)| &entry.route), &connection, &head)
            .inspect_err(|Refused(_, reason)| session.note_refusal("", "", reason))?;
        match found {
            Some((entry, parameters)) => {
                let way = Way::Port(self.port.clone(), connection);
                dispatch(entry, Call::new(self.broker.clone(), session, way, parameters, head, body)).await
            }
            None if head.method != Method::GET && !self.page.is_upload(&head) => {
                Err(Refused(StatusCode::METHOD_NOT_ALLOWED, "only GET is answered here".into()))
            }
            None if connection.is_local() && self.page.serves(head.uri.path()) => {
                Ok(self.page.answer(head, body).await)
            }
            None => Err(Refused::not_found(HINT)),
        }
    }

    /// Decides whether to admit a request to the HTTP port. The port has no logins, and may be exposed to metrics
    /// collectors.
    fn admit(&self, route: Option<&Route>, connection: &Connection, head: &Parts) -> Result<(), Refused> {
        let is_post = head.method == Method::POST;
        if may_be_rebound(&head.headers, &self.hosts) {
            return Err(Refused::forbidden(
                "a browser must use the node's IP address, localhost, or a name in web.hosts",
            ));
        }
        if let Some(token) = &self.port.token
            && !route.is_some_and(|route| route.is_public)
            && !token.is_in(&head.headers)
        {
            return Err(Refused::forbidden(
                "this port needs the token in http.token.file: name the node's directory with --dir, log in with \
                 --command-config, or use the web page at web.listener. If the token is new, restart the node",
            ));
        }
        // Browsers send `Origin`, and no web page may act as an operator.
        if is_post && head.headers.contains_key(ORIGIN) && !self.page.is_upload(head) {
            return Err(Refused::forbidden("this is not for web pages: use the command line"));
        }
        if route.map_or(is_post, |route| route.trusts_loopback) && !connection.is_local() {
            return Err(Refused::forbidden(
                "changes are accepted only from the node's own machine: run the command there, or log in with \
                 --bootstrap-server and --command-config",
            ));
        }
        Ok(())
    }
}
