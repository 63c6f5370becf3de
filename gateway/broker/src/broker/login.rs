//! This module checks the credentials that come with an HTTP request.

use super::Broker;
use crate::access::Login;
use crate::audit::Door;
use std::net::IpAddr;
use waybill_auth::oidc::Checked;
use waybill_auth::{Authenticated, FAILURE_DELAY, Mechanism};
use waybill_tasks::BoxFuture;
use waybill_transport::host_of;

/// The credentials that a client presents. The type has no `Debug`, so that it cannot end up in a log.
#[derive(Clone, Copy)]
pub enum Proof<'a> {
    /// A user's name and password.
    Password(&'a str, &'a str),
    /// A token from the identity provider.
    Token(&'a str),
}

impl Broker {
    /// Checks credentials as a Kafka listener would, and writes the outcome to the audit log. A refusal is delayed,
    /// which slows down guessing.
    pub fn log_in<'a>(&'a self, door: Door, address: IpAddr, proof: Proof<'a>) -> BoxFuture<'a, Option<Authenticated>> {
        let users = &self.users;
        let logins = &self.logins;
        let gate = &self.gate;
        Box::pin(async move {
            let offered = &logins.settings.mechanisms;
            let provider = logins.provider.as_ref().filter(|_| offered.contains(&Mechanism::OAuthBearer));
            let (mechanism, claimed, outcome) = match (proof, provider) {
                (Proof::Password(user, password), _) => {
                    let found = match offered.iter().any(|it| it.uses_password()) {
                        true => users.sign_in(host_of(address), user, password).await,
                        false => None,
                    };
                    (Mechanism::Plain, Some(user.to_owned()), found.ok_or_else(String::new))
                }
                (Proof::Token(token), Some(provider)) => {
                    let Checked { claimed, outcome } = provider.check(token).await;
                    (Mechanism::OAuthBearer, claimed, outcome.map_err(|error| error.to_string()))
                }
                (Proof::Token(_), None) => {
                    (Mechanism::OAuthBearer, None, Err("this node does not accept tokens".into()))
                }
            };
            let login = Login::of(mechanism, claimed.as_deref(), outcome.as_ref().map_err(String::as_str));
            gate.note_login(door, address, mechanism.name(), login);
            if outcome.is_err() {
                tokio::time::sleep(FAILURE_DELAY).await;
            }
            outcome.ok()
        })
    }
}
