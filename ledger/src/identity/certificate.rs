//! A certificate with its key that can be replaced while the process runs: each handshake shows the newest.

use parking_lot::RwLock;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::Arc;
use std::time::Duration;

/// What one side of a TLS connection shows.
#[derive(Debug)]
pub struct OwnCertificate(RwLock<Arc<CertifiedKey>>);

impl OwnCertificate {
    /// To begin with, this.
    pub fn new(first: Arc<CertifiedKey>) -> Arc<Self> {
        Arc::new(OwnCertificate(RwLock::new(first)))
    }

    /// The newest.
    pub fn newest(&self) -> Arc<CertifiedKey> {
        self.0.read().clone()
    }

    /// From the next handshake on, this is shown.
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

/// Until when a certificate is valid, in seconds since 1970; none if it is not one.
pub fn expiry_unix_s(certificate: &CertificateDer<'_>) -> Option<u64> {
    // The library says it of one that has expired, and at the end of time each has.
    let end = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
    match certificate.verify_for_usage(&[], &[], &[], end, webpki::KeyUsage::client_auth(), None, None) {
        Err(webpki::Error::CertExpired { not_after, .. }) => Some(not_after.as_secs()),
        _ => None,
    }
}
