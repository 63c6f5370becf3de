//! Reads the settings that say where the listeners for clients get their TLS certificate.

use super::NodeConfig;
use super::values::{Mistakes, Values};
use crate::credentials::listeners::Issuing;
use std::path::{Path, PathBuf};
use waybill_auth::tls::{Keystore, TlsFiles};

/// The setting with the certificates, and usually their key.
pub const KEYSTORE: &str = "ssl.keystore.location";
/// The setting with the key, if that has a file of its own.
pub const KEY: &str = "ssl.key.location";
/// The setting with the CA from which a node issues its own certificate.
pub const ISSUER: &str = "ssl.issuer.location";

/// The origin of the listeners' certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsConfig {
    /// The operator provides it.
    Files(TlsFiles),
    /// The node issues it, with the CA in this file.
    Issuer(PathBuf),
}

/// Returns `None` if a setting is invalid. `values` records which one.
pub(super) fn read(values: &mut Values, dir: &Path) -> Option<Option<TlsConfig>> {
    let [keystore, key, issuer] = [KEYSTORE, KEY, ISSUER]
        .map(|name| values.read(name, "", |text| Ok((!text.is_empty()).then(|| dir.join(text)))));
    // A key store takes precedence over an issuer, so that an environment variable can supply one to a node that has a
    // CA.
    match (keystore?, key?, issuer?) {
        (Some(certificate_chain), key, _) => {
            let private_key = key.unwrap_or_else(|| certificate_chain.clone());
            Some(Some(TlsConfig::Files(TlsFiles { certificate_chain, private_key })))
        }
        (None, Some(_), _) => {
            values.mistaken(KEYSTORE, KEY, "is missing: a PEM file with the certificates of that key".into());
            None
        }
        (None, None, issuer) => Some(issuer.map(TlsConfig::Issuer)),
    }
}

impl TlsConfig {
    /// The files that it is read from.
    pub fn files(&self) -> Vec<PathBuf> {
        match self {
            TlsConfig::Files(files) => vec![files.certificate_chain.clone(), files.private_key.clone()],
            TlsConfig::Issuer(file) => vec![file.clone()],
        }
    }
}

impl NodeConfig {
    /// Loads or issues the listeners' certificate, if there is to be one.
    pub fn keystore(&self) -> Result<Option<Keystore>, Mistakes> {
        let (setting, opened) = match &self.tls {
            None => return Ok(None),
            Some(TlsConfig::Files(files)) => (KEYSTORE, files.load()),
            Some(TlsConfig::Issuer(file)) => {
                let advertised = self.listeners.iter().map(|listener| listener.advertised.host.clone());
                let hosts = advertised.chain(self.process.web_hosts.iter().cloned()).collect();
                (ISSUER, Keystore::open(Issuing { file: file.clone(), hosts }))
            }
        };
        opened.map(Some).map_err(|error| self.process.wrong(setting, error))
    }
}
