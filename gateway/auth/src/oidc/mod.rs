//! This module logs users in with tokens from an OpenID Connect provider (KIP-768).
//!
//! | module | holds |
//! |---|---|
//! | [`jose`] | the formats of signed tokens and of sets of keys |
//! | [`claims`] | what a token must say |
//! | [`keys`] | fetching and caching the provider's keys |
//! | [`http`] | requests to the provider |
//!
//! # Invariants
//! - A token is verified only with a key from the configured address, and with an algorithm of that key's type. Headers
//!   that bring a key or its address (`jwk`, `jku`, `x5c`, `x5u`) are ignored.
//! - The bearer token for fetching the keys is sent only to the keys' configured address.
//! - A token whose key is known never waits for the provider.

mod claims;
pub mod http;
mod jose;
mod keys;
#[cfg(test)]
pub(super) mod testing;

pub use keys::{KeySettings, KeySource};

use super::{Authenticated, Mechanism, is_borrowable};
use claims::Expected;
use jose::Token;
use keys::Keys;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::Instant;

/// The settings `sasl.oauthbearer.*`.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Where the provider's keys are, and how often they are fetched.
    pub keys: KeySettings,
    /// What a token's `iss` must be.
    pub issuer: String,
    /// The accepted audiences. A token's `aud` must contain one of them.
    pub audiences: Vec<String>,
    /// The claim that must contain an accepted audience if an access token has no `aud`.
    pub audience_fallback: Option<String>,
    /// The claim with the user's name.
    pub name_claim: String,
    /// The prefix that is put before the name from that claim.
    pub prefix: String,
    /// How far the provider's clock may be from ours.
    pub clock_skew: Duration,
}

/// Why a token is refused. No message quotes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages say it")]
pub enum TokenError {
    #[error("the token is not a signed JWT: have the provider issue access tokens in that format")]
    Malformed,
    #[error("the token's algorithm is not one of RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 and EdDSA")]
    Algorithm,
    #[error("the token's issuer is not sasl.oauthbearer.expected.issuer")]
    Issuer,
    #[error("the token is for another audience")]
    Audience,
    #[error(
        "the token has no audience: have the provider add one, or set sasl.oauthbearer.audience.fallback.claim.name"
    )]
    NoAudience,
    #[error("the token has expired, or does not say when it will")]
    Expired,
    #[error("the token is not valid yet: compare the clocks")]
    Early,
    #[error("the token belongs to another sign-in")]
    Nonce,
    #[error("the token lacks the claim with the user's name, or that name is invalid")]
    Name,
    #[error("the token's key is not among those of sasl.oauthbearer.jwks.endpoint.url")]
    UnknownKey,
    #[error("the token's signature is wrong")]
    Signature,
}

/// The result of checking a token.
pub struct Checked {
    /// The user that the token names. Unless the token is accepted, anyone may have written that name.
    pub claimed: Option<String>,
    /// The user, who is logged in until the token expires, or the reason for the refusal.
    pub outcome: Result<Authenticated, TokenError>,
}

/// What an ID token must have, in place of an access token's audience and claim.
pub struct SignIn<'a> {
    /// The web page's id at the provider.
    pub client_id: &'a str,
    /// What the page sent when this sign-in began.
    pub nonce: &'a str,
    /// The claim with the user's name.
    pub name_claim: &'a str,
}

/// The provider, as one node knows it.
pub struct Provider {
    /// How it was configured.
    pub settings: Settings,
    pub(super) keys: Keys,
}

impl Provider {
    /// Begins with the keys that were last fetched, which are kept in `dir`.
    pub(super) fn new(settings: Settings, dir: &Path) -> Self {
        Provider { keys: Keys::open(settings.keys.clone(), dir), settings }
    }

    /// Checks an access token.
    pub async fn check(&self, token: &str) -> Checked {
        let audiences: Vec<_> = self.settings.audiences.iter().map(String::as_str).collect();
        self.check_for(token, &audiences, &self.settings.name_claim, None).await
    }

    /// Checks an ID token (OpenID Connect Core, 3.1.3.7).
    pub async fn check_sign_in(&self, token: &str, sign_in: SignIn<'_>) -> Checked {
        self.check_for(token, &[sign_in.client_id], sign_in.name_claim, Some(sign_in.nonce)).await
    }

    async fn check_for(&self, text: &str, audiences: &[&str], name_claim: &str, nonce: Option<&str>) -> Checked {
        let Some(token) = Token::parse(text) else {
            return Checked { claimed: None, outcome: Err(TokenError::Malformed) };
        };
        let Settings { issuer, prefix, clock_skew, .. } = &self.settings;
        // An ID token always has an audience.
        let audience_fallback = self.settings.audience_fallback.as_deref().filter(|_| nonce.is_none());
        let claimed = claims::name(&token.claims, name_claim).map(|name| format!("{prefix}{name}"));
        let checking = async {
            // The claims come first, so that tokens which are not meant for us cause no request to the provider.
            let expected = Expected { issuer, audiences, audience_fallback, nonce, clock_skew: *clock_skew };
            let now = Instant::now();
            let left = expected.check(&token.claims, UNIX_EPOCH.elapsed().unwrap_or_default())?;
            let user = claimed.as_deref().filter(|name| is_borrowable(name)).ok_or(TokenError::Name)?;
            self.keys.verify(&token).await?;
            Ok(Authenticated { user: user.into(), mechanism: Mechanism::OAuthBearer, until: Some(now + left) })
        };
        let outcome = checking.await;
        Checked { claimed, outcome }
    }
}
