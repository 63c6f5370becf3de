//! This crate secures clients' connections with TLS, and logs clients in with passwords, [tokens](oidc) and
//! [certificates].
//!
//! A node has several [listeners](waybill_node::listener), each with a security protocol as in Kafka. Their sockets are
//! in `waybill-kafka`, where every connection to a SASL listener goes through `server::authenticate`:
//!
//! ```text
//! socket -> TLS handshake -> authenticate: ApiVersions, SaslHandshake, tokens -> Authenticated -> requests
//!           '------------------ one time limit, small frames -----------------'
//! ```
//!
//! # Invariants
//! - Only this crate creates an [`Authenticated`], and only from a password, token, certificate or access key that it
//!   has checked.
//! - No [`Authenticated`] is called `ANONYMOUS`, whatever the ledger holds.
//! - Every login at a Kafka listener, failed or not, passes through [`Logins::conclude`].
//! - Passwords are neither stored nor logged: users are SCRAM credentials on the organisation's ledger. PLAIN derives
//!   the SCRAM keys from the password, on blocking threads and only a few at a time ([`Users`]). A successful check is
//!   cached in memory as a MAC.
//! - Keys and proofs are compared in constant time. A user who does not exist gets the same challenge, computation and
//!   response as one who does.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `logins`, [`sasl`] | the ways to log in at one node; one connection's SASL dialogue |
//! | `plain`, `scram`, `scram_client` | the PLAIN mechanism, and both sides of SCRAM |
//! | `users`, `credential` | looking up users and checking their passwords; deriving SCRAM credentials |
//! | `remembered`, `turns` | the cache of successful password checks; a FIFO lock for each key |
//! | [`oidc`] | tokens from an OpenID Connect provider |
//! | [`certificates`] | clients' certificates, and their revocation |
//! | [`access_keys`] | the access keys of the S3 endpoint |
//! | [`tls`], [`keystore`] | TLS for clients; reading certificates and private keys from an operator's files |
//!
//! # Deliberately absent
//! - SASLprep (RFC 4013): names and passwords are taken as their UTF-8 bytes, as Kafka and librdkafka take them. A
//!   password that is typed in another Unicode form is a different password.
//! - Channel binding (`SCRAM-...-PLUS`), delegation tokens, GSSAPI, unsigned and opaque tokens, OCSP.
//! - Authorisation, which is in `waybill_broker::access`.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

pub mod access_keys;
pub mod certificates;
mod credential;
pub mod keystore;
mod logins;
pub mod oidc;
mod plain;
mod remembered;
pub mod sasl;
mod scram;
mod scram_client;
pub mod tls;
mod turns;
mod users;

#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub use certificates::fuzzing;

pub use credential::{NoRandomness, derive};
pub use credential::{from_salted_password, salt_anew};
pub use logins::{Attempt, OnLogin};
pub use logins::{LoginSettings, Logins};
pub use scram_client::ScramClient;
pub use users::Users;

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::organisation::{ScramMechanism, USER_NAME_BYTES_MAX};

/// The delay before a failed login is reported, to slow down guessing. Kafka's
/// `connection.failed.authentication.delay.ms`.
pub const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// The message that explains why [`is_anonymous`] names cannot have a password.
pub const NO_LOGIN: &str =
    "ANONYMOUS stands for clients that do not log in, so it cannot have a password: choose another name";

/// Whether a host name or an address means the local machine.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}

/// Whether this is the name of clients that do not log in. No login may have that name, because it is often made a
/// super user for a listener on loopback.
pub fn is_anonymous(name: &str) -> bool {
    name == Principal::Anonymous.user()
}

/// Whether a token or a certificate may give this name.
fn is_borrowable(name: &str) -> bool {
    (1..=USER_NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control) && !is_anonymous(name)
}

/// How a user proves who they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// The password itself (RFC 4616): for TLS listeners.
    Plain,
    /// A proof that the password is known (RFC 5802).
    Scram(ScramMechanism),
    /// A token from the provider (RFC 7628).
    OAuthBearer,
    /// A client certificate in the TLS handshake. This is not a SASL mechanism.
    Certificate,
}

impl Mechanism {
    /// The mechanisms that check a password, and so need a user on the organisation's ledger.
    pub const PASSWORDS: [Mechanism; 3] =
        [Mechanism::Plain, Mechanism::Scram(ScramMechanism::Sha256), Mechanism::Scram(ScramMechanism::Sha512)];

    /// Returns the mechanism's name in the registry of SASL mechanisms, or `SSL` for a certificate.
    pub const fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram(ScramMechanism::Sha256) => "SCRAM-SHA-256",
            Mechanism::Scram(ScramMechanism::Sha512) => "SCRAM-SHA-512",
            Mechanism::OAuthBearer => "OAUTHBEARER",
            Mechanism::Certificate => "SSL",
        }
    }

    /// The SASL mechanism of this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::PASSWORDS.into_iter().chain([Self::OAuthBearer]).find(|mechanism| mechanism.name() == name)
    }

    /// Whether it is one of [`Self::PASSWORDS`].
    pub fn uses_password(self) -> bool {
        Self::PASSWORDS.contains(&self)
    }
}

impl std::fmt::Display for Mechanism {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// A user who has authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authenticated {
    user: Arc<str>,
    mechanism: Mechanism,
    until: Option<Instant>,
}

impl Authenticated {
    fn with_password(user: &str, mechanism: Mechanism) -> Self {
        debug_assert!(!is_anonymous(user), "a password has authenticated ANONYMOUS");
        Authenticated { user: user.into(), mechanism, until: None }
    }

    /// When the session ends: with its token, or by `connections.max.reauth.ms`.
    pub fn until(&self) -> Option<Instant> {
        self.until
    }

    /// The user's name.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The mechanism that they used.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }
}

/// The identity behind a request, in Kafka's sense.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("User:{}", self.user())]
pub enum Principal {
    /// A client of a listener without SASL.
    Anonymous,
    /// A user of the organisation.
    User(Authenticated),
}

impl Principal {
    /// The user's name, or Kafka's name for anonymous clients.
    pub fn user(&self) -> &str {
        match self {
            Principal::Anonymous => "ANONYMOUS",
            Principal::User(authenticated) => authenticated.user(),
        }
    }

    /// The user's name, if they have logged in.
    pub fn logged_in(&self) -> Option<&str> {
        matches!(self, Principal::User(_)).then(|| self.user())
    }

    /// [`user`](Self::user) without a copy of the text.
    pub fn shared_name(&self) -> Arc<str> {
        static ANONYMOUS: LazyLock<Arc<str>> = LazyLock::new(|| Principal::Anonymous.user().into());
        match self {
            Principal::Anonymous => ANONYMOUS.clone(),
            Principal::User(authenticated) => authenticated.user.clone(),
        }
    }
}
