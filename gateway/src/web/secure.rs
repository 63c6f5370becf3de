//! The door with a sign-in: the requests that come to `web.listener`.

use super::request::{self, Fields, Host};
use super::response::{self, Reply};
use super::sessions::{Credentials, Notice, Sessions};
use super::viewer::Viewer;
use super::{Site, actions, layout};
use crate::broker::Broker;
use crate::security::authenticate::FAILURE_DELAY;
use crate::security::host_of;
use crate::security::tls::Keystore;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{ALLOW, SET_COOKIE};
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;
use tokio::time::timeout;

pub(super) const SIGN_IN: &str = "/ui/sign-in";
pub(super) const SIGN_OUT: &str = "/ui/sign-out";
/// The script sends this header when it refreshes a page. Such a request leaves the session's notice to the tab that caused it.
const REFRESH: &str = "waybill-refresh";
/// Room for the longest password or reason, percent-encoded.
const FORM_BYTES_MAX: usize = 64 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);
const COOKIE_ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Strict";

pub(super) struct SecureDoor {
    site: Arc<Site>,
    keystore: Keystore,
    hosts: Vec<String>,
    sessions: Sessions,
    /// The cookie's name. Browsers share cookies among the ports of a host, so it has the node's id.
    cookie: String,
    /// Set once the organisation's ledger has caught up after the start. Before that, users and ACLs may be out of date.
    loaded: OnceCell<()>,
}

impl SecureDoor {
    pub fn new(broker: Arc<Broker>, keystore: Keystore, hosts: Vec<String>) -> Self {
        let cookie = format!("__Host-waybill-{}", broker.ledgers.node.0);
        let sessions = Sessions::new(broker.ledgers.consensus.organisation().clone());
        SecureDoor { site: Site::new(broker), keystore, hosts, sessions, cookie, loaded: OnceCell::new() }
    }

    pub async fn answer(&self, address: SocketAddr, request: Request<Incoming>) -> Reply {
        let (head, body) = request.into_parts();
        let is_known = |host: &Host| self.hosts.contains(&host.name) || self.keystore.is_valid_for(&host.name);
        let Some(host) = request::host(&head.headers).filter(is_known) else {
            return response::unknown_host("Use a name from the node's certificate, or add this one to web.hosts.");
        };
        match head.method {
            Method::GET | Method::HEAD => self.show(address, head).await,
            Method::POST if !host.is_origin_of(&head.headers) => {
                response::text(StatusCode::FORBIDDEN, "Changes are accepted only from this page's own origin.")
            }
            Method::POST => match timeout(FORM_TIMEOUT, Limited::new(body, FORM_BYTES_MAX).collect()).await {
                Ok(Ok(form)) => self.change(address, &head, Fields::parse(&form.to_bytes())).await,
                Ok(Err(_)) => response::text(StatusCode::PAYLOAD_TOO_LARGE, "The form is too large, or was cut off."),
                Err(_) => response::text(StatusCode::REQUEST_TIMEOUT, "The form did not arrive in time."),
            },
            _ => {
                let refusal = response::text(StatusCode::METHOD_NOT_ALLOWED, "Use GET or POST.");
                response::with(refusal, ALLOW, "GET, HEAD, POST")
            }
        }
    }

    async fn show(&self, address: SocketAddr, head: Parts) -> Reply {
        if let Some(asset) = response::asset(head.uri.path()) {
            return asset;
        }
        let session = self.sessions.find(self.session_id(&head), Instant::now());
        let query = Fields::parse(head.uri.query().unwrap_or_default().as_bytes());
        match (session, head.uri.path()) {
            (None, SIGN_IN) => response::html(StatusCode::OK, layout::sign_in(&query, None)),
            (None, _) => to_sign_in(head.uri.path_and_query().map_or("/", |here| here.as_str())),
            (Some(_), SIGN_IN) => response::redirect(query.next()),
            (Some(session), _) => {
                let notice = if head.headers.contains_key(REFRESH) { None } else { session.notice.lock().take() };
                let viewer = Viewer::user(self.site.broker.topics.clone(), &session, address);
                self.site.render(viewer, head.uri, notice).await
            }
        }
    }

    /// The caller has checked the origin.
    async fn change(&self, address: SocketAddr, head: &Parts, form: Fields) -> Reply {
        let (path, id) = (head.uri.path(), self.session_id(head));
        if path == SIGN_IN {
            return self.sign_in(address, id, &form).await;
        }
        let Some(session) = self.sessions.find(id, Instant::now()) else { return to_sign_in(form.next()) };
        if !session.has_token(form.text("token")) {
            return response::text(StatusCode::FORBIDDEN, "The form lacks this session's token. Reload the page.");
        }
        if path == SIGN_OUT {
            self.sessions.end(id);
            let expired = format!("{}=; Max-Age=0; {COOKIE_ATTRIBUTES}", self.cookie);
            return response::with(response::redirect(SIGN_IN), SET_COOKIE, &expired);
        }
        let viewer = Viewer::user(self.site.broker.topics.clone(), &session, address);
        let user = session.user.user();
        let notice = match actions::perform(&self.site.broker, &viewer, path, &form).await {
            Ok(done) => {
                tracing::info!(?user, %address, action = path, result = ?done, "a change on the web page");
                Notice::Done(done)
            }
            Err(reason) => Notice::Refused(reason),
        };
        *session.notice.lock() = Some(notice);
        response::redirect(form.next())
    }

    async fn sign_in(&self, address: SocketAddr, old_id: &str, form: &Fields) -> Reply {
        let (broker, name) = (&self.site.broker, form.text("user"));
        let refuse = |status, reason: &str| response::html(status, layout::sign_in(form, Some(reason)));
        if self.loaded.get_or_try_init(|| broker.ledgers.organisation_loaded()).await.is_err() {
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
        self.sessions.end(old_id);
        match self.sessions.begin(user, credentials, Instant::now()) {
            Ok(id) => {
                tracing::info!(user = ?name, %address, "signed in to the web page");
                let cookie = format!("{}={id}; {COOKIE_ATTRIBUTES}", self.cookie);
                response::with(response::redirect(form.next()), SET_COOKIE, &cookie)
            }
            Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
        }
    }

    /// Empty without a cookie.
    fn session_id<'a>(&self, head: &'a Parts) -> &'a str {
        request::cookie(&head.headers, &self.cookie).unwrap_or_default()
    }
}

fn to_sign_in(next: &str) -> Reply {
    response::redirect(&request::link(SIGN_IN, &[("next", next)]))
}
