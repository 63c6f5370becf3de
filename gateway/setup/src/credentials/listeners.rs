//! This module provides a CA for the listeners that clients connect to, for organisations without a CA of their own.
//!
//! It is separate from the CA in the organisation's root: a client that trusts it trusts only these listeners, and no
//! node accepts its certificates on a link. All nodes of the organisation have its key. Each node issues its own
//! certificate at every start and keeps it in memory, so a new host name needs no further step, and nothing expires
//! unnoticed.

use super::{CA_YEARS, CredentialsError, failed, from_now, generate_key, limit_validity};
use base64::prelude::{BASE64_STANDARD, Engine};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use std::path::{Path, PathBuf};
use waybill_auth::keystore;
use waybill_auth::tls::{CertificateSource, TlsError};
use waybill_identity::tls_provider;
use waybill_types::digest::Hasher;

/// The lifetime of a listener's certificate. Browsers refuse more than 398 days, which include the day by which ours is
/// backdated.
const VALID_DAYS: u32 = 365;
/// A running node issues itself a new certificate this many days before the current one expires.
pub(super) const RENEWAL_DAYS: u64 = 90;
/// Every certificate has these names too, for commands and tunnels on the node's machine.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The CA, with its key.
pub struct ListenerAuthority {
    key: KeyPair,
    certificate: CertificateDer<'static>,
}

/// Issues a node's certificate from the file of a [`ListenerAuthority`].
#[derive(Clone, Debug)]
pub struct Issuing {
    /// The CA's file.
    pub file: PathBuf,
    /// The names and addresses under which clients reach the node.
    pub hosts: Vec<String>,
}

impl ListenerAuthority {
    /// Generates a CA with a new key.
    pub fn make() -> Result<Self, CredentialsError> {
        let key = generate_key()?;
        let mut params = params(&key);
        limit_validity(&mut params, from_now(365 * CA_YEARS));
        Ok(ListenerAuthority { certificate: params.self_signed(&key).map_err(failed)?.into(), key })
    }

    /// Reads a file that contains the output of [`to_pem`](Self::to_pem). The error does not name the file.
    pub fn load(file: &Path) -> Result<Self, String> {
        let foreign =
            || "it is not a CA that `waybill secure` has made. Certificates of other CAs go into ssl.keystore.location";
        let key = KeyPair::try_from(&keystore::private_key(file)?).map_err(|_| foreign())?;
        let name = common_name(&key);
        let has_name =
            |certificate: &CertificateDer<'_>| certificate.windows(name.len()).any(|it| it == name.as_bytes());
        let certificate = keystore::certificates(file)?.into_iter().find(has_name).ok_or_else(foreign)?;
        Ok(ListenerAuthority { key, certificate })
    }

    /// Returns the CA's private key and certificate in PEM form.
    pub fn to_pem(&self) -> String {
        self.key.serialize_pem() + &self.certificate_pem()
    }

    /// Returns the CA's certificate, which clients must trust, in PEM form.
    pub fn certificate_pem(&self) -> String {
        pem(&self.certificate)
    }

    /// A new key, and its certificate for these hosts and for loopback.
    pub fn certify(&self, hosts: &[String]) -> Result<(KeyPair, rcgen::Certificate), CredentialsError> {
        self.certify_as(hosts, |params| limit_validity(params, from_now(VALID_DAYS)))
    }

    /// Like `certify`, but the certificate never expires. This is for a key store that nobody renews.
    pub fn certify_for_ever(&self, hosts: &[String]) -> Result<(KeyPair, rcgen::Certificate), CredentialsError> {
        self.certify_as(hosts, |_| {})
    }

    fn certify_as(
        &self,
        hosts: &[String],
        limit: impl FnOnce(&mut CertificateParams),
    ) -> Result<(KeyPair, rcgen::Certificate), CredentialsError> {
        let mut names: Vec<_> = hosts.iter().cloned().chain(LOOPBACK.map(String::from)).collect();
        names.sort();
        names.dedup();
        let mut wanted = CertificateParams::new(names).map_err(failed)?;
        limit(&mut wanted);
        // The common name is a constant, because clients check only the alternative names, and a common name is limited
        // to 64 characters.
        wanted.distinguished_name.push(DnType::CommonName, "Waybill node");
        wanted.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        wanted.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Some clients use it to find the CA.
        wanted.use_authority_key_identifier_extension = true;
        let key = generate_key()?;
        let certificate = wanted.signed_by(&key, &Issuer::new(params(&self.key), &self.key)).map_err(failed)?;
        Ok((key, certificate))
    }
}

impl CertificateSource for Issuing {
    fn certified_key(&self) -> Result<CertifiedKey, TlsError> {
        let issue = || {
            let authority = ListenerAuthority::load(&self.file)?;
            let (key, certificate) = authority.certify(&self.hosts).map_err(|error| error.to_string())?;
            let key = PrivatePkcs8KeyDer::from(key.serialize_der());
            CertifiedKey::from_der(vec![certificate.into()], key.into(), &tls_provider())
                .map_err(|error| error.to_string())
        };
        issue().map_err(|reason| TlsError::File { path: self.file.display().to_string(), reason })
    }
}

/// A certificate in PEM form.
pub fn pem(certificate: &CertificateDer<'_>) -> String {
    // 48 bytes make the 64 characters of a line (RFC 7468).
    let lines: String = certificate.chunks(48).map(|bytes| BASE64_STANDARD.encode(bytes) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

/// Returns the CA's parameters. They are derived from its key, so its certificate need not be parsed to issue another.
fn params(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name(key));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    params
}

fn common_name(key: &KeyPair) -> String {
    format!("Waybill listeners {}", &Hasher::digest(b"waybill-listeners", key.der_bytes()).to_string()[..16])
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_auth::tls::Keystore;

    #[test]
    fn a_node_issues_its_certificate_from_the_file_and_refuses_another_kind_of_ca() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let authority = ListenerAuthority::make().unwrap();
        std::fs::write(&file, authority.to_pem()).unwrap();
        assert_eq!(ListenerAuthority::load(file.path()).unwrap().certificate_pem(), authority.certificate_pem());

        let hosts = vec!["kafka.acme.example".into(), "10.0.0.2".into()];
        let keystore = Keystore::open(Issuing { file: file.path().into(), hosts }).unwrap();
        assert!(["kafka.acme.example", "10.0.0.2", "localhost"].iter().all(|host| keystore.is_valid_for(host)));
        assert!(!keystore.is_valid_for("acme.example"));

        let (key, certificate) = authority.certify(&[]).unwrap();
        std::fs::write(&file, key.serialize_pem() + &certificate.pem()).unwrap();
        assert!(keystore.reload().unwrap_err().to_string().contains("not a CA that `waybill secure` has made"));
    }
}
