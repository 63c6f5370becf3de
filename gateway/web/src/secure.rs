//! Serves the page on `web.listener`, over HTTPS and with a sign-in.

mod sign_in;

use super::paths::{FROM_PROVIDER, SIGN_IN, SIGN_OUT, TO_PROVIDER};
use super::provider::{Flow, ProviderClient};
use super::request::{self, Fields};
use super::sessions::{Notice, Sessions, SignedIn};
use super::viewer::Viewer;
use super::{Site, actions, response, transfers};
use crate::pages::dropped;
use axum::body::Body;
use axum::extract::{FromRequest, Request, State};
use axum::http::header::{ALLOW, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::any;
use axum::{Extension, Router};
use futures_util::StreamExt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;
use tokio::time::timeout;
use waybill_auth::tls::Keystore;
use waybill_broker::broker::Broker;
use waybill_http::{Connection, Host, read_body};

/// The header that the script sends when it refreshes a page. Such a request does not consume the session's notice,
/// which belongs to the tab that made the change.
const REFRESH: &str = "waybill-refresh";
/// Room for the longest password or reason, percent-encoded.
const FORM_BYTES_MAX: usize = 64 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const COOKIE_ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Strict";

pub(crate) struct SecureDoor {
    pub site: Arc<Site>,
    keystore: Keystore,
    hosts: Vec<String>,
    pub sessions: Sessions,
    /// The sign-in through the provider, if there is one.
    pub flow: Option<Flow>,
    /// The session cookie's name. It includes the node's id, because browsers share cookies among all ports of a host.
    pub cookie: String,
    /// Set once the organisation's ledger has caught up after the start. Before that, users and ACLs may be out of
    /// date.
    pub loaded: OnceCell<()>,
}

pub(crate) type Door = State<Arc<SecureDoor>>;

/// Builds the router. Every path without a route is treated as a page or an action, so only signed-in users learn
/// whether it exists.
pub(crate) fn router(
    broker: Arc<Broker>,
    keystore: Keystore,
    hosts: Vec<String>,
    client: Option<ProviderClient>,
) -> Router {
    let cookie = format!("__Host-waybill-{}", broker.ledgers.node.0);
    let sessions = Sessions::new(broker.ledgers.consensus.organisation().clone());
    let site = Site::new(broker);
    let loaded = OnceCell::new();
    // This fails only without random numbers, and then no session could begin either.
    let flow = client.and_then(|client| Flow::new(client).ok());
    let door = Arc::new(SecureDoor { site, keystore, hosts, sessions, flow, cookie, loaded });
    Router::new()
        .route(SIGN_IN, any(wrong_method).get(sign_in::form).post(sign_in::with_password))
        .route(TO_PROVIDER, any(wrong_method).get(sign_in::to_provider))
        .route(FROM_PROVIDER, any(wrong_method).get(sign_in::from_provider))
        .route(SIGN_OUT, any(wrong_method).get(show).post(sign_out))
        .route(dropped::PATH, any(wrong_method).get(show).post(verify))
        .route(transfers::UPLOAD, any(wrong_method).get(show).post(upload))
        .route(transfers::DOWNLOAD, any(wrong_method).get(show).post(download))
        .fallback(any(wrong_method).get(show).post(change))
        .layer(from_fn_with_state(door.clone(), admit))
        .with_state(door)
}

/// Checks the `Host` of every request, and the `Origin` of every POST, before any handler runs.
async fn admit(State(door): Door, request: Request, next: Next) -> Response {
    let is_known = |host: &Host| door.hosts.contains(&host.name) || door.keystore.is_valid_for(&host.name);
    let Some(host) = waybill_http::host(request.headers()).filter(is_known) else {
        return response::unknown_host("Use a name from the node's certificate, or add this one to web.hosts.");
    };
    if request.method() == Method::POST && !host.is_origin_of(request.headers()) {
        return door.forbid(&request.into_parts().0, "Changes are accepted only from this page's own origin.");
    }
    next.run(request).await
}

async fn wrong_method() -> Response {
    response::with(response::text(StatusCode::METHOD_NOT_ALLOWED, "Use GET or POST."), ALLOW, "GET, HEAD, POST")
}

async fn show(
    State(door): Door,
    Extension(Connection { address, .. }): Extension<Connection>,
    head: Parts,
) -> Response {
    if let Some(asset) = response::asset(head.uri.path()) {
        return asset;
    }
    let Some(session) = door.session(&head) else {
        return to_sign_in(head.uri.path_and_query().map_or("/", |here| here.as_str()));
    };
    let notice = if head.headers.contains_key(REFRESH) { None } else { session.notice.lock().take() };
    let viewer = Viewer::user(&door.site.broker, &session, address, &head);
    door.site.render(viewer, head.uri, notice).await
}

async fn change(
    State(door): Door,
    Extension(Connection { address, .. }): Extension<Connection>,
    Posted { head, form }: Posted,
) -> Response {
    let session = match door.author(&head, &form) {
        Ok(session) => session,
        Err(refusal) => return *refusal,
    };
    let viewer = Viewer::user(&door.site.broker, &session, address, &head);
    let user = session.user.user();
    let path = head.uri.path();
    let (notice, next) = match Box::pin(actions::perform(&door.site.broker, &viewer, path, &form)).await {
        Ok(actions::Done { sentence, secret, next }) => {
            tracing::info!(?user, %address, action = path, result = ?sentence, "a change on the web page");
            (Some(Notice::Done(sentence, secret)), next)
        }
        Err(actions::ActionError::Unconfirmed(address)) => (None, Some(address)),
        Err(error) => (Some(Notice::Refused(error.to_string())), None),
    };
    *session.notice.lock() = notice;
    response::redirect(next.as_deref().unwrap_or(form.next()))
}

async fn upload(
    State(door): Door,
    Extension(Connection { address, .. }): Extension<Connection>,
    head: Parts,
    body: Body,
) -> Response {
    let form = head.headers.get(transfers::FORM_HEADER).map(|form| Fields::parse(form.as_bytes())).unwrap_or_default();
    let session = match door.author(&head, &form) {
        Ok(session) => session,
        Err(refusal) => return *refusal,
    };
    let viewer = Viewer::user(&door.site.broker, &session, address, &head);
    let site = door.site.clone();
    Box::pin(transfers::upload(&site, &viewer, &form, while_signed_in(door, head, body))).await
}

async fn download(
    State(door): Door,
    Extension(Connection { address, .. }): Extension<Connection>,
    Posted { head, form }: Posted,
) -> Response {
    let session = match door.author(&head, &form) {
        Ok(session) => session,
        Err(refusal) => return *refusal,
    };
    let viewer = Viewer::user(&door.site.broker, &session, address, &head);
    let started = Box::pin(transfers::download(&door.site, &viewer, &form)).await;
    match started {
        Ok(response) => response.map(|body| while_signed_in(door, head, body)),
        Err(error) => {
            *session.notice.lock() = Some(Notice::Refused(format!("Not downloaded: {}.", viewer.explain_file(&error))));
            response::redirect(form.next())
        }
    }
}

/// Breaks a transfer off when its session ends.
fn while_signed_in(door: Arc<SecureDoor>, head: Parts, body: Body) -> Body {
    Body::from_stream(body.into_data_stream().map(move |bytes| match door.session(&head) {
        Some(_) => bytes,
        None => Err(axum::Error::new("the session has ended")),
    }))
}

async fn verify(State(door): Door, head: Parts, body: Body) -> Response {
    match door.session(&head) {
        Some(_) => dropped::verify(&door.site, body).await,
        None => to_sign_in("/ui/receipt"),
    }
}

async fn sign_out(State(door): Door, Posted { head, form }: Posted) -> Response {
    if let Err(refusal) = door.author(&head, &form) {
        return *refusal;
    }
    door.sessions.end(door.session_id(&head));
    let expired = format!("{}=; Max-Age=0; {COOKIE_ATTRIBUTES}", door.cookie);
    response::with(response::redirect(SIGN_IN), SET_COOKIE, &expired)
}

impl SecureDoor {
    /// The session whose token the form has, or the response that refuses it.
    fn author(&self, head: &Parts, form: &Fields) -> Result<Arc<SignedIn>, Box<Response>> {
        let session = self.session(head).ok_or_else(|| to_sign_in(form.next()))?;
        let refusal = || self.forbid(head, "The form lacks this session's token. Reload the page.");
        if session.has_token(form.text("token")) { Ok(session) } else { Err(refusal().into()) }
    }

    /// Refuses a request that another site may have forged through the user's browser.
    fn forbid(&self, head: &Parts, reason: &str) -> Response {
        if let Some((session, connection)) = self.session(head).zip(head.extensions.get::<Connection>()) {
            Viewer::user(&self.site.broker, &session, connection.address, head).note_refusal("page", "", reason);
        }
        response::text(StatusCode::FORBIDDEN, reason)
    }

    pub fn session(&self, head: &Parts) -> Option<Arc<SignedIn>> {
        self.sessions.find(self.session_id(head), Instant::now())
    }

    /// Empty without a cookie.
    pub fn session_id<'a>(&self, head: &'a Parts) -> &'a str {
        request::cookie(&head.headers, &self.cookie).unwrap_or_default()
    }
}

/// A POST whose form has arrived.
pub(crate) struct Posted {
    pub head: Parts,
    pub form: Fields,
}

impl FromRequest<Arc<SecureDoor>> for Posted {
    type Rejection = Response;

    async fn from_request(request: Request, _: &Arc<SecureDoor>) -> Result<Self, Response> {
        let (head, body) = request.into_parts();
        match timeout(FORM_TIMEOUT, read_body(body, FORM_BYTES_MAX)).await {
            Ok(Some(form)) => Ok(Posted { head, form: Fields::parse(&form) }),
            Ok(None) => Err(response::text(StatusCode::PAYLOAD_TOO_LARGE, "The form is too large, or was cut off.")),
            Err(_) => Err(response::text(StatusCode::REQUEST_TIMEOUT, "The form did not arrive in time.")),
        }
    }
}

fn to_sign_in(next: &str) -> Response {
    response::redirect(&request::link(SIGN_IN, &[("next", next)]))
}
