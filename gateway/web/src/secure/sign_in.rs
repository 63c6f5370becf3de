//! Signs users in, with a password or through the identity provider.

use super::{COOKIE_ATTRIBUTES, Door, Posted, SecureDoor};
use crate::pages::layout;
use crate::paths::FROM_PROVIDER;
use crate::provider::{Flow, TICKET_LIFETIME};
use crate::request::Fields;
use crate::sessions::Credentials;
use crate::{request, response};
use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::SET_COOKIE;
use axum::http::request::Parts;
use axum::response::Response;
use std::net::SocketAddr;
use std::time::Instant;
use tokio::time::timeout;
use waybill_auth::oidc::{Checked, Provider};
use waybill_auth::{Authenticated, FAILURE_DELAY, Mechanism};
use waybill_broker::access::Login;
use waybill_broker::audit;
use waybill_http::Connection;
use waybill_ledger::organisation::USER_NAME_BYTES_MAX;
use waybill_transport::host_of;

/// The ticket's cookie is `Lax`, because the browser returns from another site and would not send a `Strict` cookie.
const TICKET_ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Lax";
const LOADING: &str = "The node is still loading its users. Try again.";
const BUSY: &str = "Too many sign-ins are waiting. Try again.";

/// A sign-in that has succeeded or failed. It holds no secret.
struct Attempt<'a> {
    address: SocketAddr,
    /// `PLAIN` for a password, `OAUTHBEARER` for the provider.
    mechanism: Mechanism,
    /// The name that was given. Unless the sign-in has succeeded, it can be any text.
    claimed: Option<&'a str>,
    /// The authenticated user, or the reason for the failure.
    outcome: Result<&'a Authenticated, &'a str>,
}

pub(crate) async fn form(State(door): Door, head: Parts) -> Response {
    let query = query(&head);
    match door.session(&head) {
        Some(_) => response::redirect(query.next()),
        None => door.form(StatusCode::OK, &query, None),
    }
}

pub(crate) async fn with_password(
    State(door): Door,
    Extension(Connection { address, .. }): Extension<Connection>,
    Posted { head, form }: Posted,
) -> Response {
    let broker = &door.site.broker;
    let name = form.text("user");
    let refuse = |status, reason: &str| door.form(status, &form, Some(reason));
    if !door.is_loaded().await {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, LOADING);
    }
    // Read the credentials before the check, so that a password that changes during the check also ends the session.
    let credentials = Credentials::of(broker.ledgers.organisation(), name);
    let check = broker.users.sign_in(host_of(address.ip()), name, form.text("password"));
    let outcome = match door.takes_passwords() {
        false => Err("sasl.enabled.mechanisms has none with a password"),
        true => match timeout(broker.settings.authentication_timeout, check).await {
            Ok(checked) => checked.ok_or("wrong user or password"),
            Err(_) => return refuse(StatusCode::TOO_MANY_REQUESTS, BUSY),
        },
    };
    door.conclude(&Attempt {
        address,
        mechanism: Mechanism::Plain,
        claimed: Some(name),
        outcome: outcome.as_ref().map_err(|it| *it),
    });
    let Ok(user) = outcome else {
        tokio::time::sleep(FAILURE_DELAY).await;
        return refuse(StatusCode::FORBIDDEN, "Wrong user or password.");
    };
    door.welcome(&head, user, credentials, response::redirect(form.next()))
}

/// Redirects the browser to the provider. The sign-in page uses a link for this, because the content security policy
/// would block a form's redirect to another origin.
pub(crate) async fn to_provider(State(door): Door, head: Parts) -> Response {
    let query = query(&head);
    let callback = callback(&head);
    let Some((flow, provider)) = door.provider() else { return no_provider() };
    match timeout(door.site.broker.settings.authentication_timeout, flow.begin(provider, &callback, query.next())).await
    {
        Ok(Ok((url, ticket))) => {
            let cookie = format!(
                "{}={ticket}; Max-Age={}; {TICKET_ATTRIBUTES}",
                door.ticket_cookie(),
                TICKET_LIFETIME.as_secs()
            );
            response::with(response::redirect(url.as_str()), SET_COOKIE, &cookie)
        }
        Ok(Err(reason)) => {
            tracing::warn!(reason, "a sign-in through the provider cannot begin");
            door.form(StatusCode::BAD_GATEWAY, &query, Some("The provider cannot be asked. The node's log says why."))
        }
        Err(_) => door.form(StatusCode::TOO_MANY_REQUESTS, &query, Some(BUSY)),
    }
}

pub(crate) async fn from_provider(
    State(door): Door,
    Extension(Connection { address, .. }): Extension<Connection>,
    head: Parts,
) -> Response {
    let broker = &door.site.broker;
    let answer = query(&head);
    let callback = callback(&head);
    let Some((flow, provider)) = door.provider() else { return no_provider() };
    let refuse = |status, reason: &str| door.form(status, &Fields::default(), Some(reason));
    if !door.is_loaded().await {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, LOADING);
    }
    let ticket = request::cookie(&head.headers, &door.ticket_cookie()).unwrap_or_default();
    let next = flow.redeem(ticket, &answer, Instant::now());
    let finishing = async {
        next.as_ref().ok_or("it did not begin in this browser, or has taken too long")?;
        flow.finish(provider, &callback, ticket, &answer).await
    };
    let (claimed, outcome) = match timeout(broker.settings.authentication_timeout, finishing).await {
        Ok(Ok(Checked { claimed, outcome })) => (claimed, outcome.map_err(|error| error.to_string())),
        Ok(Err(reason)) => (None, Err(reason)),
        Err(_) => return refuse(StatusCode::TOO_MANY_REQUESTS, BUSY),
    };
    let mechanism = Mechanism::OAuthBearer;
    let claimed = claimed.as_deref();
    door.conclude(&Attempt { address, mechanism, claimed, outcome: outcome.as_ref().map_err(String::as_str) });
    let (Ok(user), Some(next)) = (outcome, next) else {
        tokio::time::sleep(FAILURE_DELAY).await;
        return refuse(StatusCode::FORBIDDEN, "The sign-in has failed. Try again; the node's log says why.");
    };
    // Respond with a page that forwards the browser. A redirect would still count as the provider's navigation, so the
    // browser would not send the session's cookie.
    let onward = response::html(StatusCode::OK, layout::onward(&next));
    let used = format!("{}=; Max-Age=0; {TICKET_ATTRIBUTES}", door.ticket_cookie());
    let credentials = Credentials::of(broker.ledgers.organisation(), user.user());
    door.welcome(&head, user, credentials, response::with(onward, SET_COOKIE, &used))
}

impl SecureDoor {
    /// Logs a sign-in. Every one passes here once.
    fn conclude(&self, &Attempt { address, mechanism, claimed, outcome }: &Attempt<'_>) {
        let login = Login::of(mechanism, claimed, outcome);
        self.site.broker.gate.note_login(audit::Door::Web, address.ip(), mechanism.name(), login);
        let mechanism = mechanism.name();
        let user = claimed.map(|it| &it[..it.floor_char_boundary(USER_NAME_BYTES_MAX)]);
        match outcome {
            Ok(_) => tracing::info!(user, %address, mechanism, "signed in to the web page"),
            // Do not log the name, since people sometimes type their password into that field.
            Err(reason) => tracing::warn!(%address, mechanism, reason, "a sign-in to the web page failed"),
        }
    }

    /// Begins a session, and adds its cookie to the response.
    fn welcome(&self, head: &Parts, user: Authenticated, credentials: Credentials, response: Response) -> Response {
        self.sessions.end(self.session_id(head));
        match self.sessions.begin(user, credentials, Instant::now()) {
            Ok(id) => response::with(response, SET_COOKIE, &format!("{}={id}; {COOKIE_ATTRIBUTES}", self.cookie)),
            Err(error) => response::text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
        }
    }

    fn form(&self, status: StatusCode, fields: &Fields, refusal: Option<&str>) -> Response {
        response::html(status, layout::sign_in(fields, refusal, self.takes_passwords(), self.provider().is_some()))
    }

    async fn is_loaded(&self) -> bool {
        self.loaded.get_or_try_init(|| self.site.broker.ledgers.organisation_loaded()).await.is_ok()
    }

    fn takes_passwords(&self) -> bool {
        self.site.broker.settings.logins.mechanisms.iter().any(|mechanism| mechanism.uses_password())
    }

    fn provider(&self) -> Option<(&Flow, &Provider)> {
        self.flow.as_ref().zip(self.site.broker.logins.provider.as_ref())
    }

    fn ticket_cookie(&self) -> String {
        format!("{}-ticket", self.cookie)
    }
}

fn query(head: &Parts) -> Fields {
    Fields::parse(head.uri.query().unwrap_or_default().as_bytes())
}

/// Builds the callback URL from the `Host` header. That is safe because `admit` has checked the host, and the provider
/// compares the whole URL with the addresses that are registered there.
fn callback(head: &Parts) -> String {
    waybill_http::host(&head.headers).map(|host| host.url(FROM_PROVIDER)).unwrap_or_default()
}

fn no_provider() -> Response {
    response::text(StatusCode::NOT_FOUND, "There is no sign-in through a provider here: set web.oidc.client.id.")
}
