//! This module parses and verifies signed tokens (RFC 7515) and sets of public keys (RFC 7517).
//!
//! It supports only algorithms with public keys. So a token cannot choose `none`, and no public key can be misused as
//! the secret of an HMAC.

use super::TokenError;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;

/// The limit on the keys in a set, because a token that names no key is tried with every key.
const KEYS_MAX: usize = 1000;

/// A token whose signature is not checked yet.
pub(super) struct Token<'a> {
    pub claims: Value,
    header: Value,
    signed: &'a str,
    signature: Vec<u8>,
}

impl<'a> Token<'a> {
    /// Parses a token. A token with critical extensions gives `None` too, because we support no extension.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let object = |part| serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok().filter(Value::is_object);
        let header: Value = object(header).filter(|header: &Value| header.get("crit").is_none())?;
        Some(Token { claims: object(claims)?, header, signed, signature: URL_SAFE_NO_PAD.decode(signature).ok()? })
    }
}

enum Algorithm {
    Rsa(&'static RsaParameters),
    /// With the name of its curve.
    Curve(&'static str, &'static dyn VerificationAlgorithm),
}

impl Algorithm {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Curve("P-256", &signature::ECDSA_P256_SHA256_FIXED),
            "ES384" => Self::Curve("P-384", &signature::ECDSA_P384_SHA384_FIXED),
            "EdDSA" | "Ed25519" => Self::Curve("Ed25519", &signature::ED25519),
            _ => return None,
        })
    }
}

/// The keys of a set that can verify signatures.
#[derive(Default)]
pub(super) struct KeySet(Vec<Key>);

struct Key {
    id: Value,
    /// The only algorithm that it is for, or null.
    algorithm: Value,
    material: Material,
}

enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    Point { curve: String, point: Vec<u8> },
}

impl KeySet {
    /// Skips keys of other types and for other uses, as RFC 7517 asks.
    pub fn parse(document: &Value) -> Result<Self, String> {
        match document["keys"].as_array() {
            Some(keys) if keys.len() > KEYS_MAX => Err(format!("it has more than {KEYS_MAX} keys")),
            Some(keys) => Ok(KeySet(keys.iter().filter_map(Key::parse).collect())),
            None => Err("it is not a set of keys: name the jwks_uri of the provider's openid-configuration".into()),
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn verify(&self, token: &Token<'_>) -> Result<(), TokenError> {
        let name = &token.header["alg"];
        let id = &token.header["kid"];
        let algorithm = name.as_str().and_then(Algorithm::named).ok_or(TokenError::Algorithm)?;
        let named = || self.0.iter().filter(|key| id.is_null() || key.id == *id);
        if named().any(|key| (key.algorithm.is_null() || key.algorithm == *name) && key.verifies(&algorithm, token)) {
            return Ok(());
        }
        Err(if id.is_null() || named().next().is_none() { TokenError::UnknownKey } else { TokenError::Signature })
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        let verifies = |operations: &Vec<Value>| operations.iter().any(|operation| operation == "verify");
        (key.get("use").is_none_or(|it| it == "sig") && key["key_ops"].as_array().is_none_or(verifies)).then_some(())?;
        // Some providers pad, or keep the zero with which Java begins a positive number.
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(key[name].as_str()?.trim_end_matches('=')).ok();
        let number = |name| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect());
        let point = |point| Some(Material::Point { curve: key["crv"].as_str()?.to_owned(), point });
        let material = match key["kty"].as_str()? {
            "RSA" => Material::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? }),
            "EC" => point([vec![4], bytes("x")?, bytes("y")?].concat())?,
            "OKP" => point(bytes("x")?)?,
            _ => return None,
        };
        Some(Key { id: key["kid"].clone(), algorithm: key["alg"].clone(), material })
    }

    fn verifies(&self, algorithm: &Algorithm, token: &Token<'_>) -> bool {
        let signed = token.signed.as_bytes();
        let signature = &token.signature;
        match (&self.material, algorithm) {
            (Material::Rsa(key), Algorithm::Rsa(parameters)) => key.verify(parameters, signed, signature).is_ok(),
            (Material::Point { curve, point }, Algorithm::Curve(wanted, algorithm)) if curve == wanted => {
                UnparsedPublicKey::new(*algorithm, point).verify(signed, signature).is_ok()
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Signer, unsigned};
    use super::*;
    use proptest::prelude::*;
    use ring::hmac;
    use serde_json::json;

    fn verified(key: &Value, token: &str) -> Result<(), TokenError> {
        KeySet::parse(&json!({"keys": [7, key]})).unwrap().verify(&Token::parse(token).ok_or(TokenError::Malformed)?)
    }

    #[test]
    fn only_a_key_of_the_set_signs() {
        let ours = Signer::new(1);
        let other = Signer::new(2);
        let claims = json!({"sub": "alice"});
        let with = |signer: &Signer, header| verified(&ours.key(), &signer.sign_with(&header, &claims));
        assert_eq!(with(&ours, json!({"alg": "EdDSA", "kid": "1"})), Ok(()));
        assert_eq!(with(&ours, json!({"alg": "EdDSA"})), Ok(()));
        assert_eq!(with(&ours, json!({"alg": "ES256", "kid": "1"})), Err(TokenError::Signature));
        assert_eq!(with(&ours, json!({"alg": "EdDSA", "crit": ["b64"]})), Err(TokenError::Malformed));
        assert_eq!(with(&other, json!({"alg": "EdDSA", "kid": "1"})), Err(TokenError::Signature));
        assert_eq!(with(&other, json!({"alg": "EdDSA", "kid": "2", "jwk": other.key()})), Err(TokenError::UnknownKey));
        for (member, value) in [("use", json!("enc")), ("key_ops", json!(["encrypt"])), ("alg", json!("RS256"))] {
            let mut key = ours.key();
            key[member] = value;
            assert!(verified(&key, &ours.sign(&claims)).is_err(), "{member}");
        }
    }

    #[test]
    fn neither_no_algorithm_nor_a_shared_secret_signs() {
        let key = Signer::new(1).key();
        let claims = json!({"sub": "alice"});
        for algorithm in [json!("none"), json!("None"), json!(null)] {
            let token = unsigned(&json!({"alg": algorithm, "kid": "1"}), &claims) + ".";
            assert_eq!(verified(&key, &token), Err(TokenError::Algorithm));
        }
        let secret = URL_SAFE_NO_PAD.decode(key["x"].as_str().unwrap()).unwrap();
        let signed = unsigned(&json!({"alg": "HS256", "kid": "1"}), &claims);
        let mac = URL_SAFE_NO_PAD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), signed.as_bytes()));
        for key in [json!({"kty": "oct", "kid": "1", "k": key["x"]}), key] {
            assert_eq!(verified(&key, &format!("{signed}.{mac}")), Err(TokenError::Algorithm));
        }
    }

    proptest! {
        #[test]
        fn a_changed_token_is_refused(at: prop::sample::Index, put in "[A-Za-z0-9_.=é-]{0,2}") {
            let signer = Signer::new(1);
            let token = signer.sign(&json!({"sub": "alice"}));
            let at = at.index(token.len());
            let changed = format!("{}{put}{}", &token[..at], &token[at + 1..]);
            prop_assert_eq!(verified(&signer.key(), &changed).is_ok(), changed == token);
        }
    }
}
