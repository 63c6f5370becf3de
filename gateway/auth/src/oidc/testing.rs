//! This module makes keys and tokens for unit tests.

use super::{KeySettings, KeySource, Settings};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

/// A key, whose id is its number.
pub struct Signer(u8, Ed25519KeyPair);

impl Signer {
    pub fn new(number: u8) -> Self {
        Signer(number, Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap())
    }

    pub fn key(&self) -> Value {
        let public = URL_SAFE_NO_PAD.encode(self.1.public_key());
        json!({"kty": "OKP", "crv": "Ed25519", "kid": self.0.to_string(), "x": public})
    }

    /// Makes this the only key of [`settings`].
    pub fn publish(&self, dir: &Path) {
        std::fs::write(dir.join("jwks.json"), format!("\u{feff}{}\r\n", json!({"keys": [self.key()]}))).unwrap();
    }

    /// A token that [`settings`] accept.
    pub fn token(&self, name: &str, lifetime_s: u64) -> String {
        let expiry_s = UNIX_EPOCH.elapsed().unwrap().as_secs() + lifetime_s;
        self.sign(&json!({"iss": "https://id.example", "aud": "waybill", "sub": name, "exp": expiry_s}))
    }

    pub fn sign(&self, claims: &Value) -> String {
        self.sign_with(&json!({"alg": "EdDSA", "kid": self.0.to_string()}), claims)
    }

    pub fn sign_with(&self, header: &Value, claims: &Value) -> String {
        let signed = unsigned(header, claims);
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.1.sign(signed.as_bytes())))
    }
}

pub fn unsigned(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".")
}

/// With the keys in a file of this directory.
pub fn settings(dir: &Path) -> Settings {
    let source = KeySource::File(dir.join("jwks.json"));
    let hour = Duration::from_secs(3600);
    Settings {
        keys: KeySettings {
            source,
            http: Default::default(),
            token_file: None,
            refresh: hour,
            retry_backoff: (hour, hour),
        },
        issuer: "https://id.example".into(),
        audiences: vec!["waybill".into()],
        audience_fallback: None,
        name_claim: "sub".into(),
        prefix: String::new(),
        clock_skew: Duration::ZERO,
    }
}
