//! The door with a sign-in: the requests that come to `web.listener`.

use super::request::{self, Fields, Host};
use super::sessions::{Credentials, Notice, Sessions, SignedIn};
use super::viewer::Viewer;
use super::{Connection, Site, actions, layout, response};
use axum::body::to_bytes;
use axum::extract::{FromRequest, Request, State};
use axum::http::header::{ALLOW, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::any;
use axum::{Extension, Router};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;
use tokio::time::timeout;
use waybill_broker::broker::Broker;
use waybill_broker::security::tls::Keystore;
use waybill_broker::security::{FAILURE_DELAY, host_of};

pub(super) const SIGN_IN: &str = "/ui/sign-in";
pub(super) const SIGN_OUT: &str = "/ui/sign-out";
/// The script sends this header when it refreshes a page. Such a request leaves the session's notice to the tab that caused it.
const REFRESH: &str = "waybill-refresh";
/// Room for the longest password or reason, percent-encoded.
const FORM_BYTES_MAX: usize = 64 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);
const COOKIE_ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Strict";

struct SecureDoor {
    site: Arc<Site>,
    keystore: Keystore,
    hosts: Vec<String>,
    sessions: Sessions,
    /// The cookie's name. Browsers share cookies among the ports of a host, so it has the node's id.
    cookie: String,
    /// Set once the organisation's ledger has caught up after the start. Before that, users and ACLs may be out of date.
    loaded: OnceCell<()>,
}

type Door = State<Arc<SecureDoor>>;

/// Any other path is a page or an action, so only those who are signed in learn whether it exists.
pub(super) fn router(broker: Arc<Broker>, keystore: Keystore, hosts: Vec<String>) -> Router {
    let cookie = format!("__Host-waybill-{}", broker.ledgers.node.0);
    let sessions = Sessions::new(broker.ledgers.consensus.organisation().clone());
    let (site, loaded) = (Site::new(broker), OnceCell::new());
    let door = Arc::new(SecureDoor { site, keystore, hosts, sessions, cookie, loaded });
    Router::new()
        .route(SIGN_IN, any(wrong_method).get(sign_in_form).post(sign_in))
        .route(SIGN_OUT, any(wrong_method).get(show).post(sign_out))
        .fallback(any(wrong_method).get(show).post(change))
        .layer(from_fn_with_state(door.clone(), admit))
        .with_state(door)
}

/// Every request passes here first.
async fn admit(State(door): Door, request: Request, next: Next) -> Response {
    let is_known = |host: &Host| door.hosts.contains(&host.name) || door.keystore.is_valid_for(&host.name);
    let Some(host) = request::host(request.headers()).filter(is_known) else {
        return response::unknown_host("Use a name from the node's certificate, or add this one to web.hosts.");
    };
    if request.method() == Method::POST && !host.is_origin_of(request.headers()) {
        return response::text(StatusCode::FORBIDDEN, "Changes are accepted only from this page's own origin.");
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
    let (user, path) = (session.user.user(), head.uri.path());
    let notice = match actions::perform(&door.site.broker, &viewer, path, &form).await {
        Ok(done) => {
            tracing::info!(?user, %address, action = path, result = ?done, "a change on the web page");
            Notice::Done(done)
        }
        Err(reason) => Notice::Refused(reason),
    };
    *session.notice.lock() = Some(notice);
    response::redirect(form.next())
}

async fn sign_in_form(State(door): Door, head: Parts) -> Response {
    let query = Fields::parse(head.uri.query().unwrap_or_default().as_bytes());
    match door.session(&head) {
        Some(_) => response::redirect(query.next()),
        None => response::html(StatusCode::OK, layout::sign_in(&query, None)),
    }
}

async fn sign_in(
    State(door): Door,
    Extension(Connection { address, .. }): Extension<Connection>,
    Posted { head, form }: Posted,
) -> Response {
    let (broker, name) = (&door.site.broker, form.text("user"));
    let refuse = |status, reason: &str| response::html(status, layout::sign_in(&form, Some(reason)));
    if door.loaded.get_or_try_init(|| broker.ledgers.organisation_loaded()).await.is_err() {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, "The node is still loading its users. Try again.");
    }
    // Read first: a password that changes during the check must end the session too.
    let credentials = Credentials::of(broker.ledgers.organisation(), name);
    let check = broker.users.sign_in(host_of(address.ip()), name, form.text("password"));
    let Ok(checked) = timeout(broker.settings.authentication_timeout, check).await else {
        return refuse(StatusCode::TOO_MANY_REQUESTS, "Too many sign-ins are waiting. Try again.");
    };
    let Some(user) = checked else {
        tracing::warn!(%address, "a sign-in to the web page failed: wrong user or password");
        tokio::time::sleep(FAILURE_DELAY).await;
        return refuse(StatusCode::FORBIDDEN, "Wrong user or password.");
    };
    door.sessions.end(door.session_id(&head));
    match door.sessions.begin(user, credentials, Instant::now()) {
        Ok(id) => {
            tracing::info!(user = ?name, %address, "signed in to the web page");
            let cookie = format!("{}={id}; {COOKIE_ATTRIBUTES}", door.cookie);
            response::with(response::redirect(form.next()), SET_COOKIE, &cookie)
        }
        Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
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
        let refusal = || response::text(StatusCode::FORBIDDEN, "The form lacks this session's token. Reload the page.");
        if session.has_token(form.text("token")) { Ok(session) } else { Err(refusal().into()) }
    }

    fn session(&self, head: &Parts) -> Option<Arc<SignedIn>> {
        self.sessions.find(self.session_id(head), Instant::now())
    }

    /// Empty without a cookie.
    fn session_id<'a>(&self, head: &'a Parts) -> &'a str {
        request::cookie(&head.headers, &self.cookie).unwrap_or_default()
    }
}

/// A POST whose form has arrived.
struct Posted {
    head: Parts,
    form: Fields,
}

impl FromRequest<Arc<SecureDoor>> for Posted {
    type Rejection = Response;

    async fn from_request(request: Request, _: &Arc<SecureDoor>) -> Result<Self, Response> {
        let (head, body) = request.into_parts();
        match timeout(FORM_TIMEOUT, to_bytes(body, FORM_BYTES_MAX)).await {
            Ok(Ok(form)) => Ok(Posted { head, form: Fields::parse(&form) }),
            Ok(Err(_)) => Err(response::text(StatusCode::PAYLOAD_TOO_LARGE, "The form is too large, or was cut off.")),
            Err(_) => Err(response::text(StatusCode::REQUEST_TIMEOUT, "The form did not arrive in time.")),
        }
    }
}

fn to_sign_in(next: &str) -> Response {
    response::redirect(&request::link(SIGN_IN, &[("next", next)]))
}
