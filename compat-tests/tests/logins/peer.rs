//! Provides a hand-written client for what real clients would not do.
//!
//! It keeps its connection open, and sends whatever token it is given.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use kafka_protocol::messages::{DescribeAclsRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::Request;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use waybill_compat_tests::wire;
use waybill_test_wire::{Client, socket};

use super::company::Company;

pub struct Peer(Client);

/// With the key and certificate of this file, if any. It resumes sessions where it can.
pub fn tls(company: &Company, file: Option<&str>, version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(company.file("ca.pem")).unwrap()).unwrap();
    #[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms, and nodes use ring")]
    let builder = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
    let Some(file) = file.map(|file| company.file(file)) else { return Arc::new(builder.with_no_client_auth()) };
    let certificate = CertificateDer::from_pem_file(&file).unwrap();
    let key = PrivateKeyDer::from_pem_file(&file).unwrap();
    Arc::new(builder.with_client_auth_cert(vec![certificate], key).unwrap())
}

impl Peer {
    pub fn plain(listener: &str) -> Self {
        Peer(Client::connect(listener))
    }

    pub fn secure(listener: &str, tls: &Arc<ClientConfig>) -> Self {
        Peer(Client::over(socket::tls(listener, tls.clone(), "127.0.0.1")))
    }

    /// The session's lifetime in milliseconds, or `None` for a refusal, which must go as RFC 7628 says.
    pub fn present(&mut self, token: &str) -> Option<i64> {
        let handshake = SaslHandshakeRequest::default().with_mechanism("OAUTHBEARER".into());
        assert_eq!(self.0.ask(1, &handshake).error_code, 0);
        let mut send = |message: &str| {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message.to_owned().into());
            let response = self.0.ask(1, &request);
            (response.error_code, response.auth_bytes, response.session_lifetime_ms)
        };
        match send(&format!("n,,\x01auth=Bearer {token}\x01\x01")) {
            (0, reply, lifetime_ms) if reply.is_empty() => return Some(lifetime_ms),
            (0, reply, _) => assert_eq!((&*reply, send("\x01").0), (&br#"{"status":"invalid_token"}"#[..], 58)),
            (code, ..) => assert_eq!(code, 58),
        }
        self.wait_until_closed();
        None
    }

    /// The principal that DescribeAcls is denied to, or `allowed`. `None` if the connection is closed.
    pub fn principal(&mut self) -> Option<String> {
        const ANY: i8 = 1;
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let response = self.ask(1, &request)?;
        if response.error_code == 0 {
            return Some("allowed".into());
        }
        Some(response.error_message.unwrap().split_once(" from ").unwrap().0.into())
    }

    /// Tries to delete a user's password, and returns the reason for the refusal.
    pub fn delete_password(&mut self, user: &str) -> String {
        let mut response = self.0.ask(0, &wire::password_request(user, None));
        response.results.remove(0).error_message.expect("a reason").to_string()
    }

    /// Has the connection carry HTTP, as commands do.
    pub fn hand_over(&mut self) {
        assert_eq!(wire::hand_over(&mut self.0, 0), 0);
    }

    pub fn wait_until_closed(&mut self) {
        assert_eq!(unless_closed(self.0.try_frame()), None);
    }

    /// Returns the response, or `None` if the node has ended the connection.
    pub fn ask<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        unless_closed(self.0.try_ask(version, request))
    }
}

/// A node may end a connection with a TLS alert, so every error counts as the end, except a timeout and a response that
/// is cut off.
fn unless_closed<T>(result: io::Result<T>) -> Option<T> {
    if let Err(error) = &result {
        assert_ne!(error.kind(), ErrorKind::WouldBlock, "neither an answer nor an end of the connection");
        assert_ne!(error.kind(), ErrorKind::Other, "{error}");
    }
    result.ok()
}
