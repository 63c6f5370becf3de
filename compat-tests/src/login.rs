//! SASL log-in by hand, since the librdkafka of these tests has neither TLS nor SCRAM: they would need OpenSSL.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::wait::LIMIT;
use crate::wire::{Fields, api, put_string, request};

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
        self.over(&mut connect(listener)).is_some()
    }

    /// Whether a SASL_SSL listener on 127.0.0.1 lets the user in. Its certificate must be from this CA, and valid at `unix_s`.
    pub fn is_accepted_over_tls(&self, listener: &str, ca: &Path, unix_s: u64) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(ca).expect("a PEM file")).expect("a CA's certificate");
        #[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms, and nodes use ring")]
        let (provider, clock) = (Arc::new(rustls::crypto::ring::default_provider()), Arc::new(StoppedClock(unix_s)));
        let tls = ClientConfig::builder_with_details(provider, clock).with_safe_default_protocol_versions();
        let tls = tls.expect("versions of TLS").with_root_certificates(roots).with_no_client_auth();
        let connection = ClientConnection::new(Arc::new(tls), "127.0.0.1".try_into().expect("an address"));
        let mut stream = StreamOwned::new(connection.expect("a TLS client"), connect(listener));
        stream.conn.complete_io(&mut stream.sock).unwrap_or_else(|error| panic!("TLS with {listener}: {error}"));
        self.over(&mut stream).is_some()
    }

    fn over(&self, stream: &mut (impl Read + Write)) -> Option<()> {
        let mut mechanism = Vec::new();
        put_string(&mut mechanism, self.mechanism);
        ask(stream, api::SASL_HANDSHAKE, 1, &mechanism)?;
        let mut send = |message: &str| {
            let body = [&i32::try_from(message.len()).expect("a short message").to_be_bytes(), message.as_bytes()];
            let response = ask(stream, api::SASL_AUTHENTICATE, 0, &body.concat())?;
            let mut fields = Fields(&response);
            let error_message_bytes = usize::try_from(fields.i16()).unwrap_or(0);
            fields.take(error_message_bytes + 4); // and the length of the rest
            Some(String::from_utf8(fields.0.to_vec()).expect("text"))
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

fn connect(listener: &str) -> TcpStream {
    let stream = TcpStream::connect(listener).unwrap_or_else(|error| panic!("{listener}: {error}"));
    stream.set_read_timeout(Some(LIMIT)).expect("a time limit");
    stream
}

/// What follows a response's error code, if that is 0.
fn ask(stream: &mut (impl Read + Write), api_key: i16, version: i16, body: &[u8]) -> Option<Vec<u8>> {
    let frame = request(api_key, version, 1, body);
    let mut length = i32::try_from(frame.len()).expect("a small frame").to_be_bytes();
    stream.write_all(&[&length[..], &frame].concat()).expect("a listener that reads");
    stream.read_exact(&mut length).expect("a response");
    let mut response = vec![0; usize::try_from(i32::from_be_bytes(length)).expect("a length")];
    stream.read_exact(&mut response).expect("a whole response");
    let mut fields = Fields(&response[4..]); // behind the correlation id
    (fields.i16() == 0).then(|| fields.0.to_vec())
}

/// Seconds since 1970.
#[derive(Debug)]
struct StoppedClock(u64);

impl TimeProvider for StoppedClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(self.0)))
    }
}
