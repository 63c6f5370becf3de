//! Logs in by SASL with the raw client. The librdkafka of these tests has neither TLS nor SCRAM, because both would
//! need OpenSSL.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use ring::{digest, hmac, pbkdf2};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, RootCertStore};
use waybill_test_wire::Client;
use waybill_test_wire::requests::text;

/// Who logs in, and how.
#[derive(Clone, Copy, Debug)]
pub struct Login<'a> {
    /// `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub mechanism: &'a str,
    /// The user's name, without `,` and `=`.
    pub user: &'a str,
    /// The password.
    pub password: &'a str,
}

impl Login<'_> {
    /// Whether a SASL_PLAINTEXT listener lets the user in.
    pub fn is_accepted(&self, listener: &str) -> bool {
        self.over(Client::connect(listener)).is_some()
    }

    /// Whether a SASL_SSL listener on 127.0.0.1 lets the user in. Its certificate must be from this CA, and valid at
    /// `unix_s`.
    pub fn is_accepted_over_tls(&self, listener: &str, ca: &Path, unix_s: u64) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(ca).expect("a PEM file")).expect("a CA's certificate");
        #[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms, and nodes use ring")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let clock = Arc::new(StoppedClock(unix_s));
        let tls = ClientConfig::builder_with_details(provider, clock).with_safe_default_protocol_versions();
        let tls = tls.expect("versions of TLS").with_root_certificates(roots).with_no_client_auth();
        let client = Client::connect_tls(listener, Arc::new(tls), "127.0.0.1");
        self.over(client.unwrap_or_else(|error| panic!("TLS with {listener}: {error}"))).is_some()
    }

    fn over(&self, mut client: Client) -> Option<()> {
        let handshake = client.ask(1, &SaslHandshakeRequest::default().with_mechanism(text(self.mechanism)));
        if handshake.error_code != 0 {
            return None;
        }
        let mut send = |message: &str| {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message.to_owned().into());
            let response = client.ask(0, &request);
            (response.error_code == 0).then(|| String::from_utf8(response.auth_bytes.to_vec()).expect("text"))
        };
        match self.mechanism {
            "PLAIN" => send(&format!("\0{}\0{}", self.user, self.password)).map(drop),
            "SCRAM-SHA-256" => self.scram(pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256, send),
            "SCRAM-SHA-512" => self.scram(pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512, send),
            other => panic!("no mechanism {other}"),
        }
    }

    /// RFC 5802, section 3.
    fn scram(
        &self,
        derivation: pbkdf2::Algorithm,
        mac: hmac::Algorithm,
        mut send: impl FnMut(&str) -> Option<String>,
    ) -> Option<()> {
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes());
        let first = format!("n={},r=a-nonce-of-the-tests", self.user);
        let challenge = send(&format!("n,,{first}"))?;
        let field = |name| challenge.split(',').find_map(|field| field.strip_prefix(name)).expect("a whole challenge");
        let salt = STANDARD.decode(field("s=")).expect("base64");
        let iterations = field("i=").parse().expect("a count");
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, iterations, &salt, self.password.as_bytes(), &mut salted);

        let last = format!("c=biws,r={}", field("r="));
        let signed = format!("{first},{challenge},{last}");
        let client_key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(mac.digest_algorithm(), client_key.as_ref()).as_ref(), &signed);
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        let answer = send(&format!("{last},p={}", STANDARD.encode(proof)))?;
        let expected = sign(sign(&salted, "Server Key").as_ref(), &signed);
        assert_eq!(answer, format!("v={}", STANDARD.encode(expected)), "the server proves that it knows the user");
        Some(())
    }
}

/// Seconds since 1970.
#[derive(Debug)]
struct StoppedClock(u64);

impl TimeProvider for StoppedClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(self.0)))
    }
}
