//! A node's HTTP port: `/livez`, `/readyz`, `/metrics` and `/events`, and the routes behind the commands
//! `waybill receipt`, `audit`, `network`, `access`, `contract`, `delivery` and `payload`.
//!
//! It is for the organisation's own operators: it listens on loopback unless configured otherwise, and may demand a [`Token`].
//! Commands that have logged in reach the same routes through [`UserRoutes`].
//!
//! [`routes()`] lists what is served, [`call`] and [`query`] are what handlers share, and each other module has the
//! handlers of one subject.

#[path = "../operations/access/listing.rs"]
mod access;
mod alerts;
#[path = "../operations/audit.rs"]
mod audit;
#[path = "../operations/backups.rs"]
mod backups;
#[path = "../dispatch/call.rs"]
mod call;
#[path = "../operations/cards.rs"]
mod cards;
#[path = "../operations/contracts.rs"]
mod contracts;
#[path = "../operations/delivery.rs"]
mod delivery;
#[path = "../operations/detector.rs"]
mod detector;
#[path = "../operations/erasures.rs"]
mod erasures;
#[path = "../operations/events.rs"]
mod events;
#[path = "../operations/health.rs"]
mod health;
#[path = "../operations/network/hiding.rs"]
mod hiding;
mod hub;
mod local_page;
#[path = "../operations/losses.rs"]
mod losses;
#[path = "../operations/network/member_limits.rs"]
mod member_limits;
#[path = "../operations/metrics.rs"]
mod metrics;
#[path = "../operations/network/mod.rs"]
mod network;
mod partner_holds;
#[path = "../operations/network/proposals.rs"]
mod proposals;
#[path = "../dispatch/query.rs"]
mod query;
#[path = "../operations/receipts/evidence.rs"]
mod receipts;
#[path = "../operations/recovery.rs"]
mod recovery;
#[path = "../operations/table.rs"]
mod routes;
#[path = "../operations/network/rules.rs"]
mod rules;
#[path = "../operations/statements.rs"]
mod statements;
#[path = "../operations/network/takeovers.rs"]
mod takeovers;
#[path = "../token.rs"]
mod token;
#[path = "../operations/network/unpulled.rs"]
mod unpulled;

pub use crate::commands::{AccessChange, Deciding, Expecting, HoldCommand, InvitationCommand, Inviter};
pub use crate::wire::Hex;
pub use backups::{BACKUP_PATH, BackedUp, Confirming, ConfirmingError, WITHOUT_RECEIVED};
pub use cards::{Identified, Publishing, PublishingError};
pub use contracts::{ContractError, Installing, Unbinding};
pub use delivery::{DeliveryCommand, DeliveryError};
pub use erasures::{Erasing, ErasingError};
pub use hiding::{Hiding, HidingError};
pub use local_page::LocalPage;
pub use losses::{GivingUp, GivingUpError};
pub use member_limits::{Limiting, LimitingError};
pub use network::NetworkError;
pub use proposals::{ProposalCommand, Proposed};
pub use recovery::{Recovering, RecoveringError};
pub use routes::{Needs, Route, routes};
pub use takeovers::{Founding, Planned, StepError};
pub use token::Token;
pub use unpulled::UNPULLED_PATH;

use crate::missing_evidence::MissingEvidence;
use crate::reply::{Refused, Reply};
use crate::server;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::ORIGIN;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, any};
use axum::{Extension, Router};
use call::Call;
use metrics_exporter_prometheus::PrometheusHandle;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tower_service::Service;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_http::{Admission, Closing, Connection, Protocol, Server, may_be_rebound};
use waybill_tasks::{BoxFuture, Tasks};
use waybill_transport::TcpListener;

/// Operators and scrapers are few.
const CONNECTIONS_MAX: usize = 64;

/// Who may ask at the HTTP port.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The names under which browsers may ask, in lower case, besides IP addresses and localhost.
    pub hosts: Vec<String>,
    /// What all requests must show, except probes and scrapes.
    pub token: Option<Token>,
}

/// What the requests to one socket share.
struct Port {
    broker: Arc<Broker>,
    /// `None` for [`UserRoutes`].
    metrics: Option<PrometheusHandle>,
    /// The read-only web page. `None` for [`UserRoutes`].
    page: Option<Box<dyn LocalPage>>,
    access: Access,
    /// A permit for each stream of events.
    streams: Arc<Semaphore>,
    tasks: Tasks,
}

impl Port {
    fn is_upload(&self, head: &Parts) -> bool {
        self.page.as_ref().is_some_and(|page| page.is_upload(head))
    }
}

/// Starts serving. When `tasks` stops, the socket and all its connections are closed at once.
pub fn serve(
    broker: Arc<Broker>,
    metrics: PrometheusHandle,
    page: Box<dyn LocalPage>,
    listener: TcpListener,
    access: Access,
    tasks: &Tasks,
) {
    tasks.essential("metrics-upkeep", self::metrics::aggregate(metrics.clone()));
    let server = Server {
        name: "http",
        connection_name: "http-connection",
        tls: None,
        admission: Admission {
            connections_max: CONNECTIONS_MAX,
            connections_per_host_max: CONNECTIONS_MAX,
            takes_client_descriptor: false,
            on_refused: || {},
        },
        protocol: Protocol {
            read_timeout: server::READ_TIMEOUT,
            write_timeout: None,
            buffer_bytes: None,
            headers_max: None,
            closing: Closing::Never,
        },
        tcp_user_timeout: None,
        linger: None,
    };
    let router = router(broker, Some(metrics), Some(page), access, tasks.clone());
    server.start(vec![listener], server::handler(router), tasks);
}

/// The same routes for users, each of whom gets what the gate allows.
#[derive(Clone)]
pub(crate) struct UserRoutes(Router);

impl UserRoutes {
    pub fn new(broker: Arc<Broker>) -> Self {
        let tasks = broker.tasks();
        UserRoutes(router(broker, None, None, Access::default(), tasks))
    }

    /// The largest body that any route takes from this user.
    pub fn body_bytes_max(session: &Session) -> usize {
        if session.may_share() { waybill_node::backup::REQUEST_BYTES_MAX } else { call::COMMAND_BYTES_MAX }
    }

    pub fn answer(&self, session: Session, mut request: Request) -> BoxFuture<'static, Response> {
        request.extensions_mut().insert(Connection::new(session.context.address));
        request.extensions_mut().insert(session);
        // A router is always ready.
        let answered = self.0.clone().call(request);
        Box::pin(async { answered.await.into_response() })
    }
}

fn router(
    broker: Arc<Broker>,
    metrics: Option<PrometheusHandle>,
    page: Option<Box<dyn LocalPage>>,
    access: Access,
    tasks: Tasks,
) -> Router {
    let streams = Arc::new(Semaphore::new(events::STREAMS_MAX));
    let port = Arc::new(Port { broker, metrics, page, access, streams, tasks });
    let handler = |route: Option<Arc<Route>>| {
        let port = port.clone();
        move |Extension(connection): Extension<Connection>, request: Request| async move {
            let reply = answer(port, route.as_deref(), connection, request.into_parts()).await;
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
async fn answer(
    port: Arc<Port>,
    route: Option<&Route>,
    connection: Connection,
    (mut head, body): (Parts, Body),
) -> Reply {
    let session = match (head.extensions.remove::<Session>(), route) {
        (Some(_), None) => {
            return Err(Refused(StatusCode::NOT_IMPLEMENTED, "the node does not know this command: upgrade it".into()));
        }
        // Whatever has no ACL is allowed by default, and a listener without logins is often open to the whole company.
        (Some(session), Some(_)) if session.context.principal.logged_in().is_none() && !connection.is_local() => {
            let reason = "from another machine this command needs a login: give --command-config a file with one";
            session.note_refusal("", "", reason);
            return Err(Refused::forbidden(reason));
        }
        (Some(session), Some(_)) => session,
        (None, _) => {
            let request = format!("{} {}", head.method, head.uri.path());
            let session = Session::of_operator(port.broker.gate.clone(), connection.address, request);
            admit(&port, route, &connection, &head)
                .inspect_err(|Refused(_, reason)| session.note_refusal("", "", reason))?;
            session
        }
    };
    match route {
        Some(route) => {
            let mut call = Call { port, connection, session, head, body };
            route.needs.check(&call)?;
            let missing = match route.awaits {
                Some((about, awaited)) => call.await_evidence(about, awaited).await,
                None => MissingEvidence::default(),
            };
            Ok(missing.attach(call.answer(&*route.handler).await?))
        }
        None if head.method != Method::GET && !port.is_upload(&head) => {
            Err(Refused(StatusCode::METHOD_NOT_ALLOWED, "only GET is answered here".into()))
        }
        None => match &port.page {
            Some(page) if connection.is_local() && page.serves(head.uri.path()) => Ok(page.answer(head, body).await),
            _ => Err(Refused::not_found(routes::HINT)),
        },
    }
}

/// Decides about a request to the HTTP port, which knows no users, and may be exposed to metrics collectors.
fn admit(port: &Port, route: Option<&Route>, connection: &Connection, head: &Parts) -> Result<(), Refused> {
    let is_post = head.method == Method::POST;
    if may_be_rebound(&head.headers, &port.access.hosts) {
        return Err(Refused::forbidden("a browser must use the node's IP address, localhost, or a name in web.hosts"));
    }
    if let Some(token) = &port.access.token
        && !route.is_some_and(|route| route.is_public)
        && !token.is_in(&head.headers)
    {
        return Err(Refused::forbidden(
            "this port needs the token in http.token.file: name the node's directory with --dir, log in with --command-config, \
             or use the web page at web.listener. If the token is new, restart the node",
        ));
    }
    // Browsers send `Origin`, and no web page may act as an operator.
    if is_post && head.headers.contains_key(ORIGIN) && !port.is_upload(head) {
        return Err(Refused::forbidden("this is not for web pages: use the command line"));
    }
    if route.map_or(is_post, |route| route.trusts_loopback) && !connection.is_local() {
        return Err(Refused::forbidden(
            "changes are accepted only from the node's own machine: run the command there, or log in with --bootstrap-server \
             and --command-config",
        ));
    }
    Ok(())
}
