//! This module holds the token that protects the HTTP port.
//!
//! A loopback address alone proves little: other users of the machine, sidecars and forwarded ports all connect from
//! it. Only the node's operators can read the file with the token.

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use ring::hmac;
use waybill_types::digest::Hasher;
use waybill_types::{Digest, hex};

/// The HTTP port's token. Only its hash is kept, so the duration of a comparison reveals nothing about the token.
#[derive(Clone, Debug)]
pub struct Token(Digest);

impl Token {
    /// The header in which a command sends random text to `/livez`. The answer shows that the server knows the token,
    /// before the command reveals it.
    pub const CHALLENGE: &str = "waybill-challenge";
    /// The response header that carries the [proof](Self::prove).
    pub const PROOF: &str = "waybill-proof";

    /// The token with this text.
    pub fn new(text: &str) -> Self {
        Token(Hasher::digest(b"waybill-http-token", text.as_bytes()))
    }

    /// Answers a challenge with an HMAC that only a holder of the token can compute.
    pub fn prove(&self, challenge: &[u8]) -> String {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0.0), challenge);
        hex::encode(tag.as_ref())
    }

    /// Whether a request presents this token as a bearer token (RFC 6750).
    pub(crate) fn is_in(&self, headers: &HeaderMap) -> bool {
        let shown = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
        shown.is_some_and(|(scheme, text)| scheme.eq_ignore_ascii_case("Bearer") && Token::new(text.trim()).0 == self.0)
    }
}
