//! Identifies a request's user, from HTTP Basic authentication or a bearer token.

use crate::error::{Code, Error};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use hyper::http::request::Parts;
use std::net::SocketAddr;
use waybill_auth::Principal;
use waybill_broker::access::{Login, Session};
use waybill_broker::audit::Door;
use waybill_broker::broker::{Broker, Proof};
use waybill_broker::session::Context;
use waybill_http::may_be_rebound;

const CLIENT_ID: &str = "schema-registry";

/// The listener's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether requests without a login are accepted, as `User:ANONYMOUS`.
    pub admits_anonymous: bool,
    /// The host names under which browsers may make anonymous requests, in addition to addresses and `localhost`.
    pub hosts: Vec<String>,
    /// The limit on connections.
    pub connections_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Settings { admits_anonymous: false, hosts: Vec::new(), connections_max: 512 }
    }
}

pub async fn session(
    broker: &Broker,
    settings: &Settings,
    address: SocketAddr,
    head: &Parts,
) -> Result<Session, Error> {
    let context = Context::outside(log_in(broker, settings, address, &head.headers).await?, address, CLIENT_ID);
    Ok(Session::new(broker.gate.clone(), context, Door::Registry, format!("{} {}", head.method, head.uri.path())))
}

async fn log_in(
    broker: &Broker,
    settings: &Settings,
    address: SocketAddr,
    headers: &HeaderMap,
) -> Result<Principal, Error> {
    let given = headers.get(AUTHORIZATION).map(|value| value.to_str().unwrap_or_default());
    let basic = given.and_then(basic);
    // Some clients send an empty user and password when they have no login.
    if given.is_none() || basic.as_ref().is_some_and(|(user, password)| user.is_empty() && password.is_empty()) {
        return match settings.admits_anonymous && !may_be_rebound(headers, &settings.hosts) {
            true => Ok(Principal::Anonymous),
            false => {
                broker.gate.note_login(
                    Door::Registry,
                    address.ip(),
                    "",
                    Login::Refused { user: None, reason: "no login" },
                );
                Err(Code::Unauthorised.because("log in as a Kafka user: set basic.auth.user.info to USER:PASSWORD"))
            }
        };
    }
    let (proof, refusal) = match (&basic, given.and_then(|header| after("bearer", header))) {
        (Some((user, password)), _) => (Proof::Password(user, password), "wrong user or password"),
        (None, Some(token)) => (Proof::Token(token), "the token is not accepted: the node's audit log says why"),
        (None, None) => return Err(Code::Unauthorised.because("the login is neither HTTP Basic nor a bearer token")),
    };
    let user = broker.log_in(Door::Registry, address.ip(), proof).await;
    user.map(Principal::User).ok_or_else(|| Code::Unauthorised.because(refusal))
}

/// What follows the scheme, if it is this one.
fn after<'a>(scheme: &str, header: &'a str) -> Option<&'a str> {
    header.split_once(' ').filter(|(given, _)| given.eq_ignore_ascii_case(scheme)).map(|(_, rest)| rest.trim())
}

/// The user and the password of RFC 7617.
fn basic(header: &str) -> Option<(String, String)> {
    let decoded = String::from_utf8(BASE64.decode(after("basic", header)?).ok()?).ok()?;
    decoded.split_once(':').map(|(user, password)| (user.into(), password.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_have_colons_and_any_letter() {
        assert_eq!(basic(&format!("basic  {}", BASE64.encode("anna:ä:b"))), Some(("anna".into(), "ä:b".into())));
        assert_eq!(["Bearer YTpi", "Basic", "Basic YQ==", "Basic ?"].map(basic), [None, None, None, None]);
    }
}
