//! This module checks clients' certificates on Kafka's listeners.
//!
//! # Invariants
//! - On a listener that asks for certificates, TLS sessions are not resumed, because a resumed handshake would check no
//!   certificate.
//! - A connection is examined again whenever the [`Trust`] is replaced, and when its certificate expires.

mod revocation;
mod subject;
mod trust;

#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub use revocation::fuzzing;

pub use trust::{ClientAuth, Settings, Trust};

use super::{Authenticated, Mechanism};
use parking_lot::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use waybill_identity::expiry_unix_s;
use waybill_node::listener::SecurityProtocol;

/// How long it may go unnoticed that an issuer's certificate has expired, or that a revocation list is overdue.
const EXAMINED_EVERY_S: u64 = 60 * 60;

/// The certificate of one TLS connection, from its handshake on.
pub struct Examination {
    trusts: watch::Receiver<Arc<Trust>>,
    examiner: Arc<Examiner>,
}

/// The verifier for one handshake, which remembers the chain that the client presented.
#[derive(Debug)]
struct Examiner {
    trust: Arc<Trust>,
    protocol: SecurityProtocol,
    chain: Mutex<Vec<CertificateDer<'static>>>,
    name: Mutex<Option<String>>,
}

impl Examination {
    pub(super) fn new(mut trusts: watch::Receiver<Arc<Trust>>, protocol: SecurityProtocol) -> Self {
        let trust = trusts.borrow_and_update().clone();
        let examiner = Arc::new(Examiner { trust, protocol, chain: Mutex::default(), name: Mutex::default() });
        Examination { trusts, examiner }
    }

    /// The listener's configuration, asking for a certificate if that is set.
    pub fn config(&self, listener: &Arc<ServerConfig>) -> Result<Arc<ServerConfig>, Error> {
        if self.examiner.trust.client_auth(self.examiner.protocol) == ClientAuth::None {
            return Ok(listener.clone());
        }
        let builder = ServerConfig::builder_with_provider(listener.crypto_provider().clone());
        let builder = builder.with_safe_default_protocol_versions()?.with_client_cert_verifier(self.examiner.clone());
        let mut config = builder.with_cert_resolver(listener.cert_resolver.clone());
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    /// The subject of the certificate that the client has shown.
    pub fn subject(&self) -> Option<String> {
        subject::of(self.examiner.chain.lock().first()?)
    }

    /// The certificate's user. Call this only after the handshake has succeeded: until then the client has not proved
    /// its key.
    pub fn user(&self) -> Option<Authenticated> {
        let name = self.examiner.name.lock().clone()?;
        debug_assert!(!super::is_anonymous(&name), "a certificate has authenticated ANONYMOUS");
        Some(Authenticated { user: name.into(), mechanism: Mechanism::Certificate, until: None })
    }

    /// The reason, if a handshake has failed for the client's certificate or the lack of one.
    pub fn refusal(&self, failure: &io::Error) -> Option<String> {
        let error = failure.get_ref()?.downcast_ref()?;
        let is_refusal = matches!(
            error,
            Error::NoCertificatesPresented | Error::InvalidCertificate(_) | Error::InvalidCertRevocationList(_)
        );
        is_refusal.then(|| trust::reason(error))
    }

    /// Waits until the client would no longer be let in as the same user, and says why.
    pub async fn withdrawn(mut self) -> String {
        let chain = self.examiner.chain.lock().clone();
        let name = self.examiner.name.lock().clone();
        let expiry_s = chain.first().and_then(expiry_unix_s);
        loop {
            let left_s = expiry_s.and_then(|expiry_s| expiry_s.checked_sub(UnixTime::now().as_secs()));
            tokio::select! {
                Ok(()) = self.trusts.changed() => {}
                () = tokio::time::sleep(Duration::from_secs(left_s.unwrap_or(u64::MAX).min(EXAMINED_EVERY_S) + 1)) => {}
            }
            let trust = self.trusts.borrow_and_update().clone();
            match trust.examine(self.examiner.protocol, &chain) {
                Ok(now) if now == name => {}
                Ok(_) => return "the certificate now names another user".into(),
                Err(error) => return trust::reason(&error),
            }
        }
    }
}

impl Examiner {
    fn inner(&self) -> Result<&dyn ClientCertVerifier, Error> {
        self.trust.verifier.as_deref().ok_or(rustls::CertificateError::UnknownIssuer.into())
    }
}

impl ClientCertVerifier for Examiner {
    fn client_auth_mandatory(&self) -> bool {
        self.trust.client_auth(self.protocol) == ClientAuth::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner().map_or(&[], |inner| inner.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let mut chain = self.chain.lock();
        *chain = [own].into_iter().chain(issuers).map(|it| it.clone().into_owned()).collect();
        *self.name.lock() = self.trust.examine(self.protocol, &chain)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner()?.verify_tls12_signature(message, shown, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner()?.verify_tls13_signature(message, shown, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner().map(|inner| inner.supported_verify_schemes()).unwrap_or_default()
    }
}
