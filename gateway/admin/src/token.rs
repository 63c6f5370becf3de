//! The token of the HTTP port. Other users of a machine, sidecars and forwarded ports all come from loopback, but only the
//! node's operators can read its files.

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use ring::hmac;
use waybill_types::digest::Hasher;
use waybill_types::{Digest, hex};

/// Only its hash is kept, so the time that a comparison takes tells nothing about it.
#[derive(Clone, Debug)]
pub struct Token(Digest);

impl Token {
    /// The header of a request to `/livez` with random text, by which a command makes sure whom it gives the token.
    pub const CHALLENGE: &str = "waybill-challenge";
    /// The header of the response, with the [proof](Self::prove).
    pub const PROOF: &str = "waybill-proof";

    /// The token with this text.
    pub fn new(text: &str) -> Self {
        Token(Hasher::digest(b"waybill-http-token", text.as_bytes()))
    }

    /// What only those who know the token can answer to a challenge.
    pub fn prove(&self, challenge: &[u8]) -> String {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0.0), challenge);
        hex::encode(tag.as_ref())
    }

    /// Whether a request shows it as a bearer token (RFC 6750).
    pub(crate) fn is_in(&self, headers: &HeaderMap) -> bool {
        let shown = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
        shown.is_some_and(|(scheme, text)| scheme.eq_ignore_ascii_case("Bearer") && Token::new(text.trim()).0 == self.0)
    }
}
