//! This module builds the rustls configurations for TLS handshakes between nodes.
//!
//! Each handshake verifies the peer's certificate against the current directory, because members change while the node
//! runs.

use super::directory::Known;
use super::refusal::{HandshakeError, Refusal};
use super::{Identity, IdentityError, OwnCertificate};
use parking_lot::RwLock;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ClientConfig, Resumption};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ServerConfig};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, SignatureScheme};
use std::io;
use std::sync::{Arc, OnceLock};
use waybill_types::NodeId;
use webpki::KeyUsage;

/// The configuration for one handshake, and the reason if we refuse the peer.
#[derive(Debug)]
pub struct Handshake<Config> {
    /// The rustls configuration.
    pub config: Arc<Config>,
    refusal: Arc<OnceLock<Refusal>>,
}

impl<Config> Handshake<Config> {
    /// Classifies a handshake error: we refused the peer, it refused us, or the connection failed.
    pub fn explain(&self, error: io::Error) -> HandshakeError {
        match self.refusal.get() {
            Some(refusal) => HandshakeError::Refused(refusal.clone()),
            None => error.into(),
        }
    }
}

/// Builds the configuration for dialling `node`. Sessions are never resumed, because that would let in a peer that has
/// since been removed.
pub(super) fn dial(
    known: Arc<RwLock<Arc<Known>>>,
    identity: &Identity,
    node: NodeId,
) -> Result<Handshake<ClientConfig>, IdentityError> {
    let (verifier, refusal) = Verifier::new(known, Some(node));
    let mut config = ClientConfig::builder_with_provider(tls_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(IdentityError::OwnCertificate)?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(usable(identity)?);
    config.resumption = Resumption::disabled();
    Ok(Handshake { config: Arc::new(config), refusal })
}

/// Builds the configuration for accepting a connection, the other end of [`dial`].
pub(super) fn accept(
    known: Arc<RwLock<Arc<Known>>>,
    identity: &Identity,
) -> Result<Handshake<ServerConfig>, IdentityError> {
    let (verifier, refusal) = Verifier::new(known, None);
    let mut config = ServerConfig::builder_with_provider(tls_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(IdentityError::OwnCertificate)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(usable(identity)?);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Handshake { config: Arc::new(config), refusal })
}

/// The node's certificate, after checking that it matches its key.
fn usable(identity: &Identity) -> Result<Arc<OwnCertificate>, IdentityError> {
    identity.shown.newest().keys_match().map_err(IdentityError::OwnCertificate)?;
    Ok(identity.shown.clone())
}

/// The cryptography of all TLS connections: ring's, unless the process has installed another default.
#[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms, which ring lacks")]
pub fn tls_provider() -> Arc<CryptoProvider> {
    CryptoProvider::get_default().cloned().unwrap_or_else(|| Arc::new(rustls::crypto::ring::default_provider()))
}

/// Verifies certificates with webpki, against the directory at the time of the handshake.
#[derive(Debug)]
struct Verifier {
    known: Arc<RwLock<Arc<Known>>>,
    /// The expected node. `None` on the accepting side, where any node of the network may connect.
    dialled: Option<NodeId>,
    refusal: Arc<OnceLock<Refusal>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(known: Arc<RwLock<Arc<Known>>>, dialled: Option<NodeId>) -> (Arc<Self>, Arc<OnceLock<Refusal>>) {
        let refusal = Arc::<OnceLock<_>>::default();
        let algorithms = tls_provider().signature_verification_algorithms;
        (Arc::new(Verifier { known, dialled, refusal: refusal.clone(), algorithms }), refusal)
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let known = self.known.read().clone();
        let found = known.recognise(leaf, intermediates, usage, now).and_then(|found| match self.dialled {
            Some(dialled) if dialled != found.node => Err(Refusal::AnotherNode { found, dialled }),
            _ => Ok(()),
        });
        found.map_err(|refusal| {
            let error = Error::InvalidCertificate((&refusal).into());
            // A handshake verifies one certificate, so this is set at most once.
            let _ = self.refusal.set(refusal);
            error
        })
    }
}

/// Links only use TLS 1.3, so TLS 1.2 signatures are never verified.
fn no_tls12() -> Error {
    Error::PeerIncompatible(PeerIncompatible::Tls12NotOffered)
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, intermediates, KeyUsage::server_auth(), now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // No hints are needed: a node has only one certificate.
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, intermediates, KeyUsage::client_auth(), now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
