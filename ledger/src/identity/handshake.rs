//! TLS with a peer: each handshake asks the directory as it is then.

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

/// What one handshake with a peer takes, and why it has failed.
#[derive(Debug)]
pub struct Handshake<Config> {
    /// For the TLS library.
    pub config: Arc<Config>,
    refusal: Arc<OnceLock<Refusal>>,
}

impl<Config> Handshake<Config> {
    /// Who refused whom, and why, if that is the reason of an error.
    pub fn explain(&self, error: io::Error) -> HandshakeError {
        match self.refusal.get() {
            Some(refusal) => HandshakeError::Refused(refusal.clone()),
            None => error.into(),
        }
    }
}

/// Sessions are never resumed: that would let in who has been refused since.
pub(super) fn dial(
    known: Arc<RwLock<Arc<Known>>>,
    identity: &Identity,
    node: NodeId,
) -> Result<Handshake<ClientConfig>, IdentityError> {
    let (verifier, refusal) = Verifier::new(known, Some(node));
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(IdentityError::OwnCertificate)?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(usable(identity)?);
    config.resumption = Resumption::disabled();
    Ok(Handshake { config: Arc::new(config), refusal })
}

/// The other end of [`dial`].
pub(super) fn accept(
    known: Arc<RwLock<Arc<Known>>>,
    identity: &Identity,
) -> Result<Handshake<ServerConfig>, IdentityError> {
    let (verifier, refusal) = Verifier::new(known, None);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(IdentityError::OwnCertificate)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(usable(identity)?);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Handshake { config: Arc::new(config), refusal })
}

/// What the node shows, if its key is the certificate's.
fn usable(identity: &Identity) -> Result<Arc<OwnCertificate>, IdentityError> {
    identity.shown.newest().keys_match().map_err(IdentityError::OwnCertificate)?;
    Ok(identity.shown.clone())
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// What webpki checks, against the directory as it is at the time of the handshake.
#[derive(Debug)]
struct Verifier {
    known: Arc<RwLock<Arc<Known>>>,
    /// None on the side that was dialled: anybody of the network may come.
    dialled: Option<NodeId>,
    refusal: Arc<OnceLock<Refusal>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(known: Arc<RwLock<Arc<Known>>>, dialled: Option<NodeId>) -> (Arc<Self>, Arc<OnceLock<Refusal>>) {
        let refusal = Arc::<OnceLock<_>>::default();
        let algorithms = provider().signature_verification_algorithms;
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
            // There is one certificate in a handshake, and so one reason.
            let _ = self.refusal.set(refusal);
            error
        })
    }
}

/// Links have no older TLS than 1.3, so nobody asks for its signatures.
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
        // A node has one certificate to choose from.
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
