//! A node's HTTP port: `/livez`, `/readyz`, `/metrics` and `/events`, and the routes behind the commands
//! `waybill receipt`, `audit`, `network`, `access`, `contract`, `delivery` and `payload`.
//!
//! It is for the organisation's own operators: it listens on loopback unless configured otherwise.
//!
//! [`routes()`] lists what is served, [`call`] and [`query`] are what handlers share, and each other module has the
//! handlers of one subject.

mod access;
mod alerts;
mod audit;
mod backups;
mod browsers;
mod call;
mod contracts;
mod delivery;
mod detector;
mod erasures;
mod events;
mod health;
mod invitations;
mod losses;
mod metrics;
mod network;
mod partner_holds;
mod proposals;
mod query;
mod receipts;
mod routes;
mod rules;
mod takeovers;

pub use crate::orders::AccessChange;
pub use crate::wire::Hex;
pub use alerts::Expecting;
pub use backups::{BACKUP_PATH, Confirming};
pub use browsers::may_be_rebound;
pub use contracts::{Deciding, Installing};
pub use delivery::DeliveryOrder;
pub use erasures::Erasing;
pub use invitations::{InvitationOrder, Inviter};
pub use losses::GivingUp;
pub use partner_holds::HoldOrder;
pub use proposals::{ProposalOrder, Proposed};
pub use routes::{Route, routes};
pub use takeovers::{Founding, Planned};

use crate::reply::{Refused, Reply};
use crate::web::{self, Connection, Server, Site};
use axum::extract::Request;
use axum::http::header::ORIGIN;
use axum::http::{Method, StatusCode};
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, any};
use axum::{Extension, Router};
use call::Call;
use metrics_exporter_prometheus::PrometheusHandle;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use waybill_broker::broker::Broker;
use waybill_tasks::Tasks;

/// Operators and scrapers are few.
const CONNECTIONS_MAX: usize = 64;

/// What the requests to one socket share.
struct Port {
    broker: Arc<Broker>,
    metrics: PrometheusHandle,
    site: Arc<Site>,
    /// The names under which browsers may ask.
    hosts: Vec<String>,
    /// A permit for each stream of events.
    streams: Arc<Semaphore>,
    tasks: Tasks,
}

/// Starts serving. When `tasks` stops, the socket and all its connections are closed at once. Browsers may ask by address,
/// as localhost, or under one of `hosts`, which are in lower case.
pub fn serve(broker: Arc<Broker>, metrics: PrometheusHandle, listener: TcpListener, hosts: Vec<String>, tasks: &Tasks) {
    tasks.essential("metrics-upkeep", self::metrics::aggregate(metrics.clone()));
    let (site, streams) = (Site::new(broker.clone()), Arc::new(Semaphore::new(events::STREAMS_MAX)));
    let server = Server {
        name: "http",
        connection_name: "http-connection",
        router: router(Arc::new(Port { broker, metrics, site, hosts, streams, tasks: tasks.clone() })),
        tls: None,
        connections_max: CONNECTIONS_MAX,
        connections_per_host_max: CONNECTIONS_MAX,
        connection_lifetime: None,
    };
    server.start(listener, tasks);
}

fn router(port: Arc<Port>) -> Router {
    let handler = |route: Option<Arc<Route>>| {
        let port = port.clone();
        move |Extension(connection): Extension<Connection>, request: Request| async move {
            let (head, body) = request.into_parts();
            let reply = answer(route.as_deref(), Call { port, connection, head, body }).await;
            reply.unwrap_or_else(|Refused(status, reason)| (status, reason).into_response())
        }
    };
    let mut paths = BTreeMap::<&str, MethodRouter>::new();
    for route in routes().into_iter().map(Arc::new) {
        // To axum a last parameter is never empty, but its handler can tell better than a 404 what is wrong with that.
        for path in [route.path].into_iter().chain(route.path.rsplit_once('{').map(|(before, _)| before)) {
            // Without a handler of its own, HEAD would run that of GET.
            let methods = paths.remove(path).unwrap_or_else(|| any(handler(None)).head(handler(None)));
            let handler = handler(Some(route.clone()));
            paths.insert(path, if route.method == Method::POST { methods.post(handler) } else { methods.get(handler) });
        }
    }
    paths.into_iter().fold(Router::new(), |router, (path, methods)| router.route(path, methods)).fallback(handler(None))
}

/// Every request passes here, with or without a route.
async fn answer(route: Option<&Route>, call: Call) -> Reply {
    let is_post = call.head.method == Method::POST;
    if browsers::may_be_rebound(&call.head.headers, &call.port.hosts) {
        return Err(Refused::forbidden("a browser must use the node's IP address, localhost, or a name in web.hosts"));
    }
    // Browsers send `Origin`, and no web page may act as an operator.
    if is_post && call.head.headers.contains_key(ORIGIN) {
        return Err(Refused::forbidden("this is not for web pages: use the command line"));
    }
    // This port has no authentication, and may be exposed to metrics collectors.
    if route.map_or(is_post, |route| route.trusts_loopback) && !call.is_local() {
        return Err(Refused::forbidden("changes are accepted only from the node's own machine: run the command there"));
    }
    match route {
        Some(route) => (route.handler)(call).await,
        None if call.head.method != Method::GET => {
            Err(Refused(StatusCode::METHOD_NOT_ALLOWED, "only GET is answered here".into()))
        }
        None if call.is_local() && web::loopback::serves(call.head.uri.path()) => {
            Ok(web::loopback::answer(&call.port.site, call.head).await)
        }
        None => Err(Refused::not_found(routes::HINT)),
    }
}
