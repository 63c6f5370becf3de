//! Decides whose a request is.

use crate::error::{Code, Error};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use waybill_admin::http::may_be_rebound;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_broker::security::{FAILURE_DELAY, Principal, host_of};
use waybill_broker::session::Context;
use waybill_node::listener::{Listener, SecurityProtocol};

const CLIENT_ID: &str = "schema-registry";

/// The listener's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether a request needs no login, and is then `User:ANONYMOUS`.
    pub admits_anonymous: bool,
    /// The names under which browsers may ask anonymously, beside addresses and `localhost`.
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
    headers: &HeaderMap,
) -> Result<Session, Error> {
    let context = Context {
        version: 0,
        correlation_id: 0,
        client_id: CLIENT_ID.into(),
        address,
        listener: Arc::new(Listener::new(SecurityProtocol::SaslSsl, address.into())),
        principal: log_in(broker, settings, address, headers).await?,
        throttle_time: Duration::ZERO,
        fetch_session: Default::default(),
        software: Default::default(),
    };
    Ok(Session::new(broker.gate.clone(), context))
}

async fn log_in(
    broker: &Broker,
    settings: &Settings,
    address: SocketAddr,
    headers: &HeaderMap,
) -> Result<Principal, Error> {
    let given = headers.get(AUTHORIZATION).map(|value| value.to_str().unwrap_or_default());
    let basic = given.and_then(basic);
    // Some clients send an empty user and password for none.
    if given.is_none() || basic.as_ref().is_some_and(|(user, password)| user.is_empty() && password.is_empty()) {
        return match settings.admits_anonymous && !may_be_rebound(headers, &settings.hosts) {
            true => Ok(Principal::Anonymous),
            false => {
                Err(Code::Unauthorised.because("log in as a Kafka user: set basic.auth.user.info to USER:PASSWORD"))
            }
        };
    }
    let (user, password) = basic.ok_or_else(|| Code::Unauthorised.because("the login is not HTTP Basic"))?;
    if let Some(user) = broker.users.sign_in(host_of(address.ip()), &user, &password).await {
        return Ok(Principal::User(user));
    }
    tokio::time::sleep(FAILURE_DELAY).await;
    Err(Code::Unauthorised.because("wrong user or password"))
}

/// The user and the password of RFC 7617.
fn basic(header: &str) -> Option<(String, String)> {
    let (_, encoded) = header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(BASE64.decode(encoded.trim()).ok()?).ok()?;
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
