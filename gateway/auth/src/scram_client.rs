//! This module is the client's side of SCRAM (RFC 5802), with which Waybill's commands log in.

use super::credential::{NoRandomness, hash, keyed, salted_password};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::rand::{SystemRandom, generate};
use waybill_ledger::organisation::{SCRAM_ITERATIONS_MAX, SCRAM_ITERATIONS_MIN, ScramMechanism};

/// One login.
pub struct ScramClient {
    mechanism: ScramMechanism,
    nonce: String,
    /// `client-first-message-bare`.
    bare: String,
}

impl ScramClient {
    /// Begins a login, and returns its state together with the client's first message.
    pub fn begin(mechanism: ScramMechanism, user: &str) -> Result<(Self, String), NoRandomness> {
        let nonce = STANDARD.encode(generate::<[u8; 32]>(&SystemRandom::new()).map_err(|_| NoRandomness)?.expose());
        let bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let first = format!("n,,{bare}");
        Ok((ScramClient { mechanism, nonce, bare }, first))
    }

    /// Returns the client's final message, and the reply to expect from a server that really knows the user. Returns
    /// `None` if the challenge is malformed or too weak.
    pub fn prove(self, password: &str, challenge: &[u8]) -> Option<(String, String)> {
        let mechanism = self.mechanism;
        let challenge = str::from_utf8(challenge).ok()?;
        let mut fields = challenge.split(',');
        let mut field = |name: &str| fields.next()?.strip_prefix(name);
        let nonce = field("r=")?;
        let salt = STANDARD.decode(field("s=")?).ok()?;
        let iterations = field("i=")?.parse().ok()?;
        if !nonce.starts_with(&self.nonce) || !(SCRAM_ITERATIONS_MIN..=SCRAM_ITERATIONS_MAX).contains(&iterations) {
            return None;
        }
        let salted = salted_password(mechanism, password.as_bytes(), &salt, iterations);
        let last = format!("c=biws,r={nonce}");
        let sign = |key: &[u8]| keyed(mechanism, key, format!("{},{challenge},{last}", self.bare).as_bytes());
        let client_key = keyed(mechanism, &salted, b"Client Key");
        let signature = sign(hash(mechanism, client_key.as_ref()).as_ref());
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, it)| key ^ it).collect();
        let expected = sign(keyed(mechanism, &salted, b"Server Key").as_ref());
        Some((format!("{last},p={}", STANDARD.encode(proof)), format!("v={}", STANDARD.encode(expected))))
    }
}
