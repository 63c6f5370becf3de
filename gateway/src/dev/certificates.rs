//! Creates the certificates for the client listeners of `waybill dev --secure`. They are made once per organisation,
//! and kept below its directory:
//!
//! ```text
//! tls/ca.pem            what clients trust
//! tls/listener.pem      the listeners' certificate, for localhost and 127.0.0.1
//! tls/listener.key.pem  its private key
//! ```
//!
//! The CA's private key is discarded immediately, since people may add this CA to their browsers.

use super::network::{NetworkError, file_error};
use std::fs;
use std::path::{Path, PathBuf};
use waybill_auth::tls::TlsFiles;
use waybill_setup::credentials::listeners::ListenerAuthority;
use waybill_setup::credentials::write_private;
use waybill_storage::files::{self, Readers};

/// The paths of the listeners' certificate and key, and of the CA's certificate for clients.
#[derive(Clone, Debug)]
pub(super) struct Certificates {
    pub(super) files: TlsFiles,
    /// The authority, as PEM.
    pub(super) ca: PathBuf,
}

impl Certificates {
    /// Loads an organisation's certificates, or creates them. The CA's file is written last: if it is missing,
    /// everything is created again.
    pub(super) fn open(organisation_dir: &Path) -> Result<Self, NetworkError> {
        let dir = organisation_dir.join("tls");
        let certificates = Certificates {
            files: TlsFiles { certificate_chain: dir.join("listener.pem"), private_key: dir.join("listener.key.pem") },
            ca: dir.join("ca.pem"),
        };
        if !certificates.ca.exists() {
            fs::create_dir_all(&dir).map_err(|source| file_error(&dir, source))?;
            certificates.make()?;
        }
        Ok(certificates)
    }

    fn make(&self) -> Result<(), NetworkError> {
        let authority = ListenerAuthority::make()?;
        let (key, certificate) = authority.certify_for_ever(&[])?;
        let certificate = certificate.pem();
        let ca = authority.certificate_pem();
        write_private(&self.files.private_key, key.serialize_pem().as_bytes())?;
        for (path, text) in [(&self.files.certificate_chain, certificate), (&self.ca, ca)] {
            // World-readable, for clients that other users of this machine run.
            files::replace(path, text.as_bytes(), Readers::All).map_err(|source| file_error(path, source))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn certificates_are_made_once_and_can_be_used() {
        let dir = tempfile::tempdir().unwrap();
        let made = Certificates::open(dir.path()).unwrap();
        let ca = fs::read(&made.ca).unwrap();
        made.files.load().unwrap();
        let found = Certificates::open(dir.path()).unwrap();
        assert_eq!(fs::read(&found.ca).unwrap(), ca);
        assert!(String::from_utf8(ca).unwrap().starts_with("-----BEGIN CERTIFICATE-----"));
        let mode = fs::metadata(&made.files.private_key).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "the key is its owner's alone");
    }
}
