//! This module holds the ways to log in at one node. Every login at a Kafka listener ends here, where it is counted and
//! logged.

use super::certificates::{ClientAuth, Examination, Trust};
use super::oidc::{self, Provider};
use super::{Authenticated, Mechanism, Users};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use waybill_ledger::organisation::USER_NAME_BYTES_MAX;
use waybill_node::listener::{Listener, SecurityProtocol};

/// How clients log in with SASL.
#[derive(Clone, Debug)]
pub struct LoginSettings {
    /// `sasl.enabled.mechanisms`.
    pub mechanisms: Vec<Mechanism>,
    /// `connections.max.reauth.ms`.
    pub session_max: Option<Duration>,
    /// Whose tokens are accepted.
    pub provider: Option<oidc::Settings>,
}

impl Default for LoginSettings {
    fn default() -> Self {
        LoginSettings { mechanisms: Mechanism::PASSWORDS.into(), session_max: None, provider: None }
    }
}

/// The node's means of checking passwords, tokens and certificates.
pub struct Logins {
    /// The settings for SASL.
    pub settings: LoginSettings,
    /// The provider of tokens.
    pub provider: Option<Provider>,
    pub(super) users: Arc<Users>,
    trust: watch::Sender<Arc<Trust>>,
    on_login: OnLogin,
}

/// A callback that is told of every login, so that it can write the audit log.
pub type OnLogin = Box<dyn Fn(&Attempt<'_>) + Send + Sync>;

/// A login at a Kafka listener that has succeeded or failed. It holds no secret.
pub struct Attempt<'a> {
    /// The address that the client connects from.
    pub client: SocketAddr,
    /// The listener that it has connected to.
    pub listener: &'a Listener,
    /// `None` if the client has chosen none that is offered.
    pub mechanism: Option<Mechanism>,
    /// The name that the client gave, or its certificate's subject. Unless the login has succeeded, it can be any text.
    pub claimed: Option<&'a str>,
    /// Whether the connection had a user already (KIP-368).
    pub is_repeated: bool,
    /// The user, or the reason.
    pub outcome: Result<&'a Authenticated, &'a str>,
}

impl Logins {
    /// No certificates are asked for until [`Self::replace_trust`]. `dir` is the node's data directory.
    pub fn new(users: Arc<Users>, settings: LoginSettings, dir: &Path, on_login: OnLogin) -> Arc<Self> {
        let provider = settings.provider.clone().map(|provider| Provider::new(provider, dir));
        Arc::new(Logins { settings, provider, users, trust: watch::Sender::default(), on_login })
    }

    /// Which certificates are accepted now.
    pub fn trust(&self) -> Arc<Trust> {
        self.trust.borrow().clone()
    }

    /// Replaces the accepted authorities and revocation lists. Open connections are checked against the new ones too.
    pub fn replace_trust(&self, trust: Arc<Trust>) {
        metrics::gauge!("waybill_crl_renewal_timestamp_seconds").set(trust.renewal_unix_s().unwrap_or(0) as f64);
        self.trust.send_replace(trust);
    }

    /// Asks for the provider's keys to be fetched again, which happens within seconds.
    pub fn refresh_keys(&self) {
        self.provider.iter().for_each(|provider| provider.keys.ask_again());
    }

    /// Whether a user can log in who has no password.
    pub fn has_users_without_passwords(&self) -> bool {
        self.provider.is_some() || self.trust().settings.on_ssl != ClientAuth::None
    }

    /// Keeps the provider's keys current. It ends at once if there is no provider.
    pub async fn run(self: Arc<Self>) {
        if let Some(provider) = &self.provider {
            provider.keys.run().await;
        }
    }

    /// Begins the check of one connection's client certificate, which follows later changes of what the node trusts.
    pub fn examination(&self, protocol: SecurityProtocol) -> Examination {
        Examination::new(self.trust.subscribe(), protocol)
    }

    /// Counts and logs a login. Every mechanism, repeated logins and certificates pass here, once each.
    pub fn conclude(&self, attempt: &Attempt<'_>) {
        (self.on_login)(attempt);
        let Attempt { client, listener, is_repeated, .. } = *attempt;
        let mechanism = attempt.mechanism.map(Mechanism::name);
        match attempt.outcome {
            Ok(authenticated) => {
                let name = authenticated.mechanism().name();
                match is_repeated {
                    true => {
                        metrics::counter!("waybill_kafka_reauthentications_total", "mechanism" => name).increment(1)
                    }
                    false => metrics::counter!("waybill_kafka_authentications_total", "mechanism" => name).increment(1),
                }
                tracing::debug!(%client, user = authenticated.user(), mechanism, is_repeated, "authenticated");
            }
            Err(reason) => {
                metrics::counter!("waybill_kafka_authentication_failures_total").increment(1);
                let is_typed = attempt.mechanism.is_none_or(Mechanism::uses_password);
                let user = attempt.claimed.filter(|name| !is_typed || Users::has(&self.users.organisation, name));
                let user = user.map(|name| &name[..name.floor_char_boundary(USER_NAME_BYTES_MAX)]);
                let listener = format!("{}://{}", listener.protocol, listener.address);
                // As a string field, the user's name is quoted and escaped: it cannot forge a line.
                tracing::warn!(%client, %listener, user, mechanism, is_repeated, reason, "not authenticated");
            }
        }
    }
}
