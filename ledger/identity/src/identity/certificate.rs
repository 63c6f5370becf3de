//! This module holds a TLS certificate and key that can be replaced at run time.
//!
//! Each handshake presents the newest pair, so renewing a certificate needs no restart.

use parking_lot::RwLock;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::Arc;
use std::time::Duration;

/// The certificate that our side of a TLS connection presents.
#[derive(Debug)]
pub struct OwnCertificate(RwLock<Arc<CertifiedKey>>);

impl OwnCertificate {
    /// Starts with this certificate.
    pub fn new(first: Arc<CertifiedKey>) -> Arc<Self> {
        Arc::new(OwnCertificate(RwLock::new(first)))
    }

    /// The current certificate and key.
    pub fn newest(&self) -> Arc<CertifiedKey> {
        self.0.read().clone()
    }

    /// Presents `newest` from the next handshake on.
    pub fn replace(&self, newest: Arc<CertifiedKey>) {
        *self.0.write() = newest;
    }
}

impl ResolvesServerCert for OwnCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.newest())
    }
}

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.newest())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// When a certificate expires, in seconds since 1970. `None` if it does not parse.
pub fn expiry_unix_s(certificate: &CertificateDer<'_>) -> Option<u64> {
    // webpki only reveals the expiry time in the error for an expired certificate, so verify it at the end of time.
    let end = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
    match certificate.verify_for_usage(&[], &[], &[], end, webpki::KeyUsage::client_auth(), None, None) {
        Err(webpki::Error::CertExpired { not_after, .. }) => Some(not_after.as_secs()),
        _ => None,
    }
}
