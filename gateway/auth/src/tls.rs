//! This module sets up TLS for clients: version 1.3 and, for older Java and Node clients, 1.2. TLS between nodes is in
//! [`waybill_identity`].

use super::keystore;
use rustls::ServerConfig;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use waybill_identity::{OwnCertificate, expiry_unix_s, tls_provider};

/// The files of a listener's certificate and key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// PEM: the listener's certificate, then those between it and the authority that clients trust.
    pub certificate_chain: PathBuf,
    /// PEM: the certificate's private key (PKCS#8, SEC1 or PKCS#1).
    pub private_key: PathBuf,
}

/// Why a listener's certificate cannot be loaded. Each error names the file.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file that cannot be read, or is not PEM.
    #[error("{path}: {reason}")]
    File {
        /// The path of the file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The certificate and key do not match, or are of an unsupported kind.
    #[error(
        "the certificate in {path} cannot be used with its key: {reason}. The first certificate must be that of the key"
    )]
    Refused {
        /// The certificate's file.
        path: String,
        /// The TLS library's error.
        reason: String,
    },
}

/// Where listeners get their certificate: from an operator's files, or from a CA that `waybill secure` has made.
pub trait CertificateSource: Debug + Send + Sync {
    /// The certificate to present from now on, with its key.
    fn certified_key(&self) -> Result<CertifiedKey, TlsError>;
}

/// The certificate that listeners present to clients. It can be reloaded while they run.
#[derive(Clone, Debug)]
pub struct Keystore {
    /// The TLS configuration for their connections.
    pub config: Arc<ServerConfig>,
    source: Arc<dyn CertificateSource>,
    /// The resolver that `config` asks at each handshake. A reload replaces the certificate in it.
    shown: Arc<OwnCertificate>,
}

impl Keystore {
    /// Loads the initial certificate from `source`. Its expiry and its host names are not checked.
    pub fn open(source: impl CertificateSource + 'static) -> Result<Self, TlsError> {
        let shown = OwnCertificate::new(Arc::new(source.certified_key()?));
        let config = ServerConfig::builder_with_provider(tls_provider())
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .expect("the provider has cipher suites for both versions")
            .with_no_client_auth()
            .with_cert_resolver(shown.clone());
        Ok(Keystore { config: Arc::new(config), source: Arc::new(source), shown })
    }

    /// Loads the certificate again, for new connections. If that fails, listeners keep the current certificate.
    pub fn reload(&self) -> Result<(), TlsError> {
        self.shown.replace(Arc::new(self.source.certified_key()?));
        Ok(())
    }

    /// Whether the certificate names this host. Set-up checks the host that clients will use, and the web page checks
    /// the host of a request.
    pub fn is_valid_for(&self, host: &str) -> bool {
        let shown = self.shown.newest();
        let certificate = shown.cert.first().and_then(|certificate| ParsedCertificate::try_from(certificate).ok());
        let both = certificate.zip(ServerName::try_from(host).ok());
        both.is_some_and(|(certificate, name)| rustls::client::verify_server_name(&certificate, &name).is_ok())
    }

    /// Until when the certificate is valid, in seconds since 1970.
    pub fn expiry_unix_s(&self) -> Option<u64> {
        self.shown.newest().cert.first().and_then(expiry_unix_s)
    }
}

impl TlsFiles {
    /// Reads both files.
    pub fn load(&self) -> Result<Keystore, TlsError> {
        Keystore::open(self.clone())
    }
}

impl CertificateSource for TlsFiles {
    fn certified_key(&self) -> Result<CertifiedKey, TlsError> {
        let chain = keystore::certificates(&self.certificate_chain);
        let chain = chain.map_err(|reason| file_error(&self.certificate_chain, reason))?;
        let key = keystore::private_key(&self.private_key).map_err(|reason| file_error(&self.private_key, reason))?;
        CertifiedKey::from_der(chain, key, &tls_provider()).map_err(|error| TlsError::Refused {
            path: self.certificate_chain.display().to_string(),
            reason: error.to_string(),
        })
    }
}

fn file_error(path: &Path, reason: String) -> TlsError {
    TlsError::File { path: path.display().to_string(), reason }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair};

    fn files(dir: &Path, chain: &str, key: &str) -> TlsFiles {
        let files = TlsFiles { certificate_chain: dir.join("chain.pem"), private_key: dir.join("key.pem") };
        std::fs::write(&files.certificate_chain, chain).unwrap();
        std::fs::write(&files.private_key, key).unwrap();
        files
    }

    #[test]
    fn files_are_loaded_and_what_is_wrong_with_them_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(vec!["localhost".into()]).unwrap().self_signed(&key).unwrap().pem();
        let loaded = files(dir.path(), &certificate, &key.serialize_pem()).load().unwrap();

        let refused = |chain: &str, key: &str| files(dir.path(), chain, key).load().unwrap_err().to_string();
        assert!(refused("", &key.serialize_pem()).contains("chain.pem: it is empty"));
        assert!(refused(&certificate, "").contains("key.pem"));
        let other = KeyPair::generate().unwrap().serialize_pem();
        assert!(refused(&certificate, &other).contains("cannot be used with its key"));
        // What was loaded before stays, until the files are right again.
        let before = loaded.shown.newest();
        assert!(loaded.reload().is_err() && Arc::ptr_eq(&loaded.shown.newest(), &before));
        files(dir.path(), &certificate, &key.serialize_pem());
        assert!(loaded.reload().is_ok() && !Arc::ptr_eq(&loaded.shown.newest(), &before));
        let missing = TlsFiles { certificate_chain: dir.path().join("no"), private_key: dir.path().join("no") };
        assert!(matches!(missing.load(), Err(TlsError::File { .. })));
    }
}
