//! This module runs one connection's SASL dialogue. The client chooses a mechanism, and tokens are exchanged until
//! there is an [`Authenticated`] or the connection is closed.
//!
//! The same dialogue handles re-authentication on the connection (KIP-368), which must keep the same user and
//! mechanism.

use super::oidc::{Checked, TokenError};
use super::plain::PlainToken;
use super::scram::{AwaitingFinal, ClientFirst, ScramError};
use super::{Attempt, Authenticated, Logins, Mechanism};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::rand::{SecureRandom, SystemRandom};
use std::net::SocketAddr;
use std::sync::Arc;
use thiserror::Error;
use tokio::time::Instant;
use waybill_ledger::organisation::ScramMechanism;
use waybill_node::listener::Listener;
use waybill_protocol::error::Refusal;
use waybill_protocol::login::bearer::{self, Greeting};
use waybill_transport::host_of;

/// The server's half of the nonce. A multiple of three, so that its Base64 has no padding.
const SERVER_NONCE_BYTES: usize = 24;

/// Why authentication failed. Each closes the connection, except an out-of-turn step after login.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum AuthenticationError {
    /// A mechanism that is not offered.
    #[error("the requested mechanism is not enabled")]
    UnsupportedMechanism,
    /// A handshake arrived in the middle of an exchange, or a token arrived without a handshake.
    #[error("a SASL message arrived out of order")]
    OutOfTurn,
    /// The user, password, proof or token is wrong. The client is deliberately not told which.
    #[error("invalid credentials with {0}")]
    InvalidCredentials(Mechanism),
    /// A bearer token was refused. The client is not told why.
    #[error("{0}")]
    Token(TokenError),
    /// The right password or token, but asking to act as another user.
    #[error("a user asked to act as another one")]
    OtherIdentity,
    /// The client re-authenticated as a different user.
    #[error("re-authentication as another user")]
    OtherUser,
    /// The client re-authenticated with a different mechanism.
    #[error("re-authentication with {asked} instead of {before}")]
    OtherMechanism {
        /// The mechanism at first.
        before: Mechanism,
        /// The mechanism now.
        asked: Mechanism,
    },
    /// This node's random number generator failed.
    #[error("the system's random number generator failed")]
    NoRandomness,
}

impl AuthenticationError {
    /// What the client is told, in Kafka's words.
    pub fn message(self) -> String {
        match self {
            Self::UnsupportedMechanism => "The broker does not support the requested SASL mechanism.".into(),
            Self::OutOfTurn => "Request is not valid given the current SASL state.".into(),
            Self::InvalidCredentials(Mechanism::Plain) => "Authentication failed: Invalid username or password".into(),
            Self::InvalidCredentials(mechanism) => {
                format!(
                    "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
                )
            }
            Self::Token(_) => bearer::REFUSAL.into(),
            Self::OtherIdentity => {
                "Authentication failed: Client requested an authorization id that is different from username".into()
            }
            Self::OtherUser => "Cannot change principals during re-authentication".into(),
            Self::OtherMechanism { before, asked } => format!(
                "SASL mechanism '{asked}' requested by client is not supported for re-authentication of mechanism '{before}'"
            ),
            Self::NoRandomness => "Authentication failed: Credentials could not be verified".into(),
        }
    }
}

/// The result of handling one token.
#[derive(Debug)]
pub struct Step {
    /// The reply to the client.
    pub reply: Vec<u8>,
    /// The user, if this was the last token.
    pub authenticated: Option<Authenticated>,
}

/// One connection's dialogue.
pub struct Dialogue {
    logins: Arc<Logins>,
    client: SocketAddr,
    listener: Arc<Listener>,
    state: State,
    /// The last login that has succeeded.
    before: Option<Authenticated>,
    /// The name that the client gives in this exchange. It is not verified.
    claimed: Option<String>,
}

enum State {
    AwaitingHandshake,
    AwaitingToken {
        mechanism: Mechanism,
        exchange: Exchange,
        raw: bool,
    },
    /// A bearer token was refused, and whatever comes next fails (RFC 7628, section 3.2.3). Some clients just leave.
    Refused {
        error: AuthenticationError,
        raw: bool,
    },
}

enum Exchange {
    Plain,
    ScramFirst(ScramMechanism),
    ScramFinal { exists: bool, waiting: Box<AwaitingFinal> },
    Bearer,
}

impl Dialogue {
    /// A dialogue that awaits the handshake.
    pub fn new(logins: Arc<Logins>, client: SocketAddr, listener: Arc<Listener>) -> Self {
        Dialogue { logins, client, listener, state: State::AwaitingHandshake, before: None, claimed: None }
    }

    /// What the client may choose from.
    pub fn mechanisms(&self) -> &[Mechanism] {
        &self.logins.settings.mechanisms
    }

    /// Returns the time from which the client may do nothing but log in again. Once a bearer token has been refused,
    /// that time is now.
    pub fn session_end(&self) -> Option<Instant> {
        match self.state {
            State::Refused { .. } => Some(Instant::now()),
            _ => self.before.as_ref()?.until,
        }
    }

    /// Whether the next bytes are a length-prefixed token without a request header, as after a version 0 handshake.
    pub fn expects_raw_token(&self) -> bool {
        matches!(self.state, State::AwaitingToken { raw: true, .. } | State::Refused { raw: true, .. })
    }

    /// Handles the client's choice of mechanism. Kafka's clients re-authenticate only by SaslAuthenticate.
    pub fn handle_handshake(&mut self, version: i16, mechanism: &str) -> Result<(), AuthenticationError> {
        let raw = version == 0;
        match self.state {
            State::Refused { error, .. } => return Err(error),
            State::AwaitingHandshake if !raw || self.before.is_none() => self.claimed = None,
            _ => return Err(self.fail(None, AuthenticationError::OutOfTurn)),
        }
        let offered = Mechanism::named(mechanism).filter(|mechanism| self.mechanisms().contains(mechanism));
        let (mechanism, exchange) = match offered {
            Some(mechanism @ Mechanism::Plain) => (mechanism, Exchange::Plain),
            Some(mechanism @ Mechanism::Scram(scram)) => (mechanism, Exchange::ScramFirst(scram)),
            Some(mechanism @ Mechanism::OAuthBearer) => (mechanism, Exchange::Bearer),
            _ => return Err(self.fail(None, AuthenticationError::UnsupportedMechanism)),
        };
        self.state = State::AwaitingToken { mechanism, exchange, raw };
        Ok(())
    }

    /// Handles a token. After an error the dialogue restarts, if the connection stays open.
    pub async fn handle_token(&mut self, token: &[u8]) -> Result<Step, AuthenticationError> {
        let (mechanism, exchange, raw) = match std::mem::replace(&mut self.state, State::AwaitingHandshake) {
            State::AwaitingToken { mechanism, exchange, raw } => (mechanism, exchange, raw),
            State::Refused { error, .. } => return Err(error),
            State::AwaitingHandshake => return Err(self.fail(None, AuthenticationError::OutOfTurn)),
        };
        match self.advance(mechanism, exchange, raw, token).await.map_err(|error| self.fail(Some(mechanism), error)) {
            Err(error @ AuthenticationError::Token(_)) => {
                self.state = State::Refused { error, raw };
                Ok(Step { reply: bearer::REFUSAL.into(), authenticated: None })
            }
            stepped => stepped,
        }
    }

    async fn advance(
        &mut self,
        mechanism: Mechanism,
        exchange: Exchange,
        raw: bool,
        token: &[u8],
    ) -> Result<Step, AuthenticationError> {
        if let Some(before) = self.before.as_ref().map(Authenticated::mechanism).filter(|before| *before != mechanism) {
            return Err(AuthenticationError::OtherMechanism { before, asked: mechanism });
        }
        let (user, reply) = match exchange {
            Exchange::Plain => (self.check_plain(token).await?, Vec::new()),
            Exchange::Bearer => (Box::pin(self.check_bearer(token)).await?, Vec::new()),
            Exchange::ScramFirst(scram) => {
                let first = ClientFirst::parse(token).map_err(|error| refused(mechanism, error))?;
                self.claimed = Some(first.user.clone());
                let lookup = self.logins.users.lookup(&first.user, scram);
                let (waiting, reply) = first.answer(scram, lookup.credential, &server_nonce()?);
                let exchange = Exchange::ScramFinal { exists: lookup.exists, waiting: Box::new(waiting) };
                self.state = State::AwaitingToken { mechanism, exchange, raw };
                return Ok(Step { reply, authenticated: None });
            }
            Exchange::ScramFinal { exists, waiting } => {
                let (user, reply) = waiting.finish(token).map_err(|error| refused(mechanism, error))?;
                if !exists {
                    return Err(AuthenticationError::InvalidCredentials(mechanism));
                }
                (Authenticated::with_password(&user, mechanism), reply)
            }
        };
        self.complete(user, reply)
    }

    async fn check_plain(&mut self, token: &[u8]) -> Result<Authenticated, AuthenticationError> {
        let invalid = AuthenticationError::InvalidCredentials(Mechanism::Plain);
        let plain = PlainToken::parse(token).map_err(|_| invalid)?;
        self.claimed = Some(plain.user.to_owned());
        if !self.logins.users.check_password(host_of(self.client.ip()), plain.user, plain.password).await {
            return Err(invalid);
        }
        if !plain.authorization.is_empty() && plain.authorization != plain.user {
            return Err(AuthenticationError::OtherIdentity);
        }
        Ok(Authenticated::with_password(plain.user, Mechanism::Plain))
    }

    async fn check_bearer(&mut self, message: &[u8]) -> Result<Authenticated, AuthenticationError> {
        let provider = self.logins.provider.as_ref().ok_or(AuthenticationError::UnsupportedMechanism)?;
        let Greeting { authorization, token } =
            Greeting::parse(message).ok_or(AuthenticationError::InvalidCredentials(Mechanism::OAuthBearer))?;
        let Checked { claimed, outcome } = provider.check(token).await;
        self.claimed = claimed;
        let user = outcome.map_err(AuthenticationError::Token)?;
        // The client knows its name without our prefix.
        let own = [Some(""), Some(user.user()), user.user().strip_prefix(&provider.settings.prefix)];
        if own.contains(&Some(&authorization)) { Ok(user) } else { Err(AuthenticationError::OtherIdentity) }
    }

    fn complete(&mut self, mut user: Authenticated, reply: Vec<u8>) -> Result<Step, AuthenticationError> {
        if self.before.as_ref().is_some_and(|before| before.user() != user.user()) {
            return Err(AuthenticationError::OtherUser);
        }
        user.until =
            user.until.into_iter().chain(self.logins.settings.session_max.map(|max| Instant::now() + max)).min();
        self.conclude(Some(user.mechanism), Ok(&user));
        self.before = Some(user.clone());
        Ok(Step { reply, authenticated: Some(user) })
    }

    fn fail(&self, mechanism: Option<Mechanism>, error: AuthenticationError) -> AuthenticationError {
        let remedy = match error {
            // A stray step does not end the session, and is no login.
            AuthenticationError::OutOfTurn if self.before.is_some() => return error,
            AuthenticationError::UnsupportedMechanism => {
                let names: Vec<_> = self.mechanisms().iter().map(|it| it.name()).collect();
                format!(": set the client's sasl.mechanism to one of {}", names.join(", "))
            }
            AuthenticationError::InvalidCredentials(mechanism) if mechanism.uses_password() => {
                ": check the password; `kafka-configs --describe --entity-type users` lists the users and their mechanisms".into()
            }
            _ => String::new(),
        };
        self.conclude(mechanism, Err(&format!("{error}{remedy}")));
        error
    }

    fn conclude(&self, mechanism: Option<Mechanism>, outcome: Result<&Authenticated, &str>) {
        let claimed = self.claimed.as_deref();
        let is_repeated = self.before.is_some();
        self.logins.conclude(&Attempt {
            client: self.client,
            listener: &self.listener,
            mechanism,
            claimed,
            is_repeated,
            outcome,
        });
    }
}

fn refused(mechanism: Mechanism, _: ScramError) -> AuthenticationError {
    AuthenticationError::InvalidCredentials(mechanism)
}

fn server_nonce() -> Result<String, AuthenticationError> {
    let mut bytes = [0; SERVER_NONCE_BYTES];
    SystemRandom::new().fill(&mut bytes).map_err(|_| AuthenticationError::NoRandomness)?;
    Ok(STANDARD.encode(bytes))
}

impl From<AuthenticationError> for Refusal {
    fn from(error: AuthenticationError) -> Self {
        match error {
            AuthenticationError::UnsupportedMechanism => Self::UnsupportedMechanism,
            AuthenticationError::OutOfTurn => Self::IllegalSaslState,
            AuthenticationError::InvalidCredentials(_)
            | AuthenticationError::Token(_)
            | AuthenticationError::OtherIdentity
            | AuthenticationError::OtherUser
            | AuthenticationError::OtherMechanism { .. }
            | AuthenticationError::NoRandomness => Self::AuthenticationFailed,
        }
    }
}

#[cfg(test)]
mod tests {
    //! Whole dialogues, in and out of turn; what a mechanism itself refuses is tested beside it.

    use super::*;
    use crate::oidc::testing;
    use crate::oidc::testing::Signer;
    use crate::{LoginSettings, Users, derive};
    use std::time::Duration;
    use waybill_ledger::organisation::{Command, Organisation, SetCredential, UserChange};
    use waybill_node::listener::SecurityProtocol;
    use waybill_types::Codec;

    fn dialogue() -> Dialogue {
        dialogue_with(LoginSettings::default())
    }

    /// With tokens of key 1, and sessions of ten minutes at most.
    fn with_provider(prefix: &str) -> Dialogue {
        let dir = tempfile::tempdir().unwrap();
        Signer::new(1).publish(dir.path());
        let provider = Some(crate::oidc::Settings { prefix: prefix.into(), ..testing::settings(dir.path()) });
        let mechanisms = vec![Mechanism::Plain, Mechanism::OAuthBearer];
        dialogue_with(LoginSettings { mechanisms, session_max: Some(Duration::from_secs(600)), provider })
    }

    fn dialogue_with(settings: LoginSettings) -> Dialogue {
        let organisation = Arc::new(Organisation::new(1).unwrap());
        for user in ["alice", "bob"] {
            let mechanism = ScramMechanism::Sha256;
            let credential = derive(mechanism, "secret").unwrap();
            let set = UserChange::Set(SetCredential { user: user.into(), mechanism, credential });
            organisation.apply(&Command::AlterUsers(vec![set]).to_bytes());
        }
        let logins =
            Logins::new(Arc::new(Users::new(organisation, b"secret")), settings, "".as_ref(), Box::new(|_| ()));
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        Dialogue::new(logins, address, Listener::new(SecurityProtocol::SaslPlaintext, address.into()).into())
    }

    async fn bearer(
        dialogue: &mut Dialogue,
        acting: &str,
        name: &str,
        lifetime_s: u64,
    ) -> Result<Step, AuthenticationError> {
        dialogue.handle_handshake(1, "OAUTHBEARER")?;
        let token = Signer::new(1).token(name, lifetime_s);
        dialogue.handle_token(format!("n,{acting},\x01auth=Bearer {token}\x01\x01").as_bytes()).await
    }

    fn minutes_left(dialogue: &Dialogue) -> Option<u64> {
        dialogue.session_end().map(|end| (end - Instant::now()).as_secs().div_ceil(60))
    }

    #[tokio::test]
    async fn a_session_ends_with_its_token_or_at_the_limit() {
        let mut dialogue = with_provider("oidc:");
        let step = bearer(&mut dialogue, "a=alice", "alice", 120).await.unwrap();
        assert_eq!((step.authenticated.unwrap().user(), minutes_left(&dialogue)), ("oidc:alice", Some(2)));
        bearer(&mut dialogue, "", "alice", 3600).await.unwrap();
        assert_eq!(minutes_left(&dialogue), Some(10));
        assert_eq!(bearer(&mut dialogue, "", "bob", 60).await.unwrap_err(), AuthenticationError::OtherUser);
        assert_eq!(bearer(&mut dialogue, "a=bob", "alice", 60).await.unwrap_err(), AuthenticationError::OtherIdentity);
        for (mut dialogue, minutes) in [(with_provider(""), Some(10)), (self::dialogue(), None)] {
            plain(&mut dialogue, b"\0alice\0secret").await.unwrap();
            assert_eq!(minutes_left(&dialogue), minutes);
        }
    }

    #[tokio::test]
    async fn a_refused_token_ends_the_session_and_the_dialogue() {
        for name in ["ANONYMOUS", "", "a\nb", &"a".repeat(256)] {
            let mut dialogue = with_provider("");
            let error = AuthenticationError::Token(TokenError::Name);
            bearer(&mut dialogue, "", "alice", 120).await.unwrap();
            let step = bearer(&mut dialogue, "", name, 120).await.unwrap();
            assert_eq!((step.authenticated, &*step.reply), (None, bearer::REFUSAL.as_bytes()));
            assert_eq!(minutes_left(&dialogue), Some(0));
            assert_eq!(dialogue.handle_handshake(1, "OAUTHBEARER"), Err(error));
            assert_eq!(dialogue.handle_token(b"\x01").await.unwrap_err(), error);
        }
    }

    #[test]
    fn only_enabled_mechanisms_are_offered() {
        for (mut dialogue, name) in
            [(dialogue(), "OAUTHBEARER"), (with_provider(""), "SCRAM-SHA-256"), (dialogue(), "SSL")]
        {
            assert_eq!(dialogue.handle_handshake(1, name), Err(AuthenticationError::UnsupportedMechanism));
        }
    }

    async fn plain(dialogue: &mut Dialogue, token: &[u8]) -> Result<Step, AuthenticationError> {
        dialogue.handle_handshake(1, "PLAIN")?;
        dialogue.handle_token(token).await
    }

    const INVALID: AuthenticationError = AuthenticationError::InvalidCredentials(Mechanism::Plain);

    #[tokio::test]
    async fn a_password_logs_in() {
        let step = plain(&mut dialogue(), b"\0alice\0secret").await.unwrap();
        let authenticated = step.authenticated.unwrap();
        assert_eq!((authenticated.user(), authenticated.mechanism()), ("alice", Mechanism::Plain));
        assert!(step.reply.is_empty());
        assert_eq!(plain(&mut dialogue(), b"\0alice\0wrong").await.unwrap_err(), INVALID);
        assert_eq!(plain(&mut dialogue(), b"\0eve\0secret").await.unwrap_err(), INVALID);
        assert_eq!(plain(&mut dialogue(), b"x").await.unwrap_err(), INVALID);
        let other = plain(&mut dialogue(), b"bob\0alice\0secret").await.unwrap_err();
        assert_eq!(other, AuthenticationError::OtherIdentity);
    }

    #[tokio::test]
    async fn steps_out_of_turn_are_refused() {
        let mut fresh = dialogue();
        assert_eq!(fresh.handle_token(b"\0alice\0secret").await.unwrap_err(), AuthenticationError::OutOfTurn);
        assert_eq!(fresh.handle_handshake(1, "GSSAPI"), Err(AuthenticationError::UnsupportedMechanism));
        assert_eq!(fresh.handle_handshake(1, "plain"), Err(AuthenticationError::UnsupportedMechanism));
        assert_eq!(fresh.handle_handshake(0, "SCRAM-SHA-256"), Ok(()));
        assert!(fresh.expects_raw_token());
        assert_eq!(fresh.handle_handshake(0, "SCRAM-SHA-256"), Err(AuthenticationError::OutOfTurn));
    }

    #[tokio::test]
    async fn one_logs_in_again_as_oneself_and_as_before() {
        let mut dialogue = dialogue();
        plain(&mut dialogue, b"\0alice\0secret").await.unwrap();
        plain(&mut dialogue, b"\0alice\0secret").await.unwrap();
        assert_eq!(plain(&mut dialogue, b"\0bob\0secret").await.unwrap_err(), AuthenticationError::OtherUser);
        assert_eq!(plain(&mut dialogue, b"\0alice\0wrong").await.unwrap_err(), INVALID);
        assert_eq!(dialogue.handle_handshake(0, "PLAIN"), Err(AuthenticationError::OutOfTurn));
        dialogue.handle_handshake(1, "SCRAM-SHA-256").unwrap();
        let refused = dialogue.handle_token(b"n,,n=alice,r=x").await.unwrap_err();
        assert!(matches!(refused, AuthenticationError::OtherMechanism { .. }));
    }

    #[tokio::test]
    async fn the_server_chooses_a_fresh_nonce_each_time() {
        let mut replies = Vec::new();
        for _ in 0..2 {
            let mut dialogue = dialogue();
            dialogue.handle_handshake(1, "SCRAM-SHA-256").unwrap();
            replies.push(dialogue.handle_token(b"n,,n=eve,r=x").await.unwrap().reply);
        }
        assert!(replies.iter().all(|reply| reply.starts_with(b"r=x")) && replies[0] != replies[1]);
    }
}
