//! Whose certificates are accepted, and as whom: the authorities, their revocation lists, and the rules for names.

use super::subject;
use crate::security::{is_borrowable, keystore};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error, RootCertStore};
use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use waybill_identity::tls_provider;
use waybill_node::listener::SecurityProtocol;
use waybill_protocol::login::principal_rules::PrincipalRules;
use x509_cert::crl::CertificateList;
use x509_cert::der::Decode;

/// Kafka's `ssl.client.auth`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::EnumString, strum::Display)]
#[strum(serialize_all = "lowercase", ascii_case_insensitive)]
pub enum ClientAuth {
    /// No certificate is asked for.
    #[default]
    None,
    /// A client without one is anonymous.
    Requested,
    /// A client without one is refused.
    Required,
}

/// The settings for clients' certificates.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// On the SSL listener, where a certificate names the user.
    pub on_ssl: ClientAuth,
    /// On the SASL_SSL listener, where SASL does (KIP-684).
    pub on_sasl_ssl: ClientAuth,
    /// `ssl.truststore.location`.
    pub authorities: Option<PathBuf>,
    /// `ssl.crl.location`.
    pub revocations: Option<PathBuf>,
    /// `ssl.principal.mapping.rules`.
    pub rules: PrincipalRules,
}

/// The settings with the contents of their files.
#[derive(Debug, Default)]
pub struct Trust {
    /// What it was loaded from.
    pub settings: Settings,
    /// Whether a revocation list is past its next update. It still counts.
    pub has_stale_list: bool,
    /// All must accept a chain. Empty without a trust store.
    pub(super) verifiers: Vec<Arc<dyn ClientCertVerifier>>,
}

impl Settings {
    /// Reads the files. An error comes with the name of its setting.
    pub fn load(&self) -> Result<Trust, (&'static str, String)> {
        let Some(path) = &self.authorities else { return Ok(Trust { settings: self.clone(), ..Trust::default() }) };
        let wrong = |reason: String| ("ssl.truststore.location", format!("{}: {reason}", path.display()));
        let mut roots = RootCertStore::empty();
        for certificate in keystore::authorities(path).map_err(wrong)? {
            roots.add(certificate).map_err(|error| wrong(format!("a certificate cannot be used: {error}")))?;
        }
        let file = self.revocations.as_deref();
        let wrong = |reason: String| ("ssl.crl.location", format!("{}: {reason}", file.unwrap_or(path).display()));
        let (lists, has_stale_list) = file.map(revocation_lists).transpose().map_err(wrong)?.unwrap_or_default();
        let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), tls_provider()).with_crls(lists);
        // A client's own issuer must have a list, or the wrong file would revoke nothing. Those above it may have one.
        let mut builders = vec![builder.clone().allow_unknown_revocation_status()];
        builders.extend(file.map(|_| builder.only_check_end_entity_revocation()));
        let verifiers = builders.into_iter().map(|builder| builder.build()).collect::<Result<_, _>>();
        let verifiers = verifiers.map_err(|error| {
            wrong(format!("a list cannot be used ({error}): it must be complete, of version 2, and have a CRL number"))
        })?;
        Ok(Trust { settings: self.clone(), has_stale_list, verifiers })
    }
}

impl Trust {
    pub(super) fn client_auth(&self, protocol: SecurityProtocol) -> ClientAuth {
        if protocol.uses_sasl() { self.settings.on_sasl_ssl } else { self.settings.on_ssl }
    }

    /// The user that a client is, if its listener takes one from this chain, which may be empty.
    pub(super) fn examine(
        &self,
        protocol: SecurityProtocol,
        chain: &[CertificateDer<'_>],
    ) -> Result<Option<String>, Error> {
        let (own, issuers) = match (self.client_auth(protocol), chain.split_first()) {
            (ClientAuth::None, _) | (ClientAuth::Requested, None) => return Ok(None),
            (ClientAuth::Required, None) => return Err(Error::NoCertificatesPresented),
            (_, Some(_)) if self.verifiers.is_empty() => return Err(CertificateError::UnknownIssuer.into()),
            (_, Some(chain)) => chain,
        };
        for verifier in &self.verifiers {
            verifier.verify_client_cert(own, issuers, UnixTime::now())?;
        }
        if protocol.uses_sasl() {
            return Ok(None);
        }
        let subject = subject::of(own).ok_or(CertificateError::BadEncoding)?;
        let name = self.settings.rules.apply(&subject).filter(|name| is_borrowable(name));
        Ok(Some(name.ok_or(CertificateError::ApplicationVerificationFailure)?))
    }
}

/// The lists of a file in PEM or DER, and whether one is stale. The newest come first, since an issuer's first list decides.
fn revocation_lists(path: &Path) -> Result<(Vec<CertificateRevocationListDer<'static>>, bool), String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    let lists: Vec<CertificateRevocationListDer<'static>> = match CertificateList::from_der(&bytes) {
        Ok(_) => vec![bytes.into()],
        Err(_) => {
            let text = keystore::tidy(&bytes);
            PemObject::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().map_err(keystore::damaged)?
        }
    };
    let mut read = Vec::new();
    for list in lists {
        let parsed = CertificateList::from_der(&list).map_err(|_| "a list is damaged, or not of version 2")?;
        read.push((parsed.tbs_cert_list, list));
    }
    if read.is_empty() {
        return Err("it has no revocation list of version 2, in PEM or DER form".into());
    }
    // Of two from the same second, the later in the file.
    read.reverse();
    read.sort_by_key(|(parsed, _)| Reverse(parsed.this_update.to_unix_duration()));
    let is_stale =
        read.iter().any(|(parsed, _)| parsed.next_update.is_some_and(|at| at.to_system_time() < SystemTime::now()));
    Ok((read.into_iter().map(|(_, list)| list).collect(), is_stale))
}

/// Why a certificate was refused, for the operator.
pub(super) fn reason(error: &Error) -> String {
    use CertificateError::*;
    let known = match error {
        Error::NoCertificatesPresented => "the client has no certificate from an authority of ssl.truststore.location",
        Error::InvalidCertificate(error) => match error {
            Revoked => "the certificate is revoked",
            Expired | ExpiredContext { .. } => "the certificate has expired",
            UnknownIssuer => "the certificate's issuer is not in ssl.truststore.location",
            UnknownRevocationStatus => "ssl.crl.location has no list from the certificate's issuer",
            InvalidPurpose | InvalidPurposeContext { .. } => "the certificate's extended key usage lacks clientAuth",
            ApplicationVerificationFailure => "ssl.principal.mapping.rules do not map the subject to a user name",
            Other(other) => {
                return format!("the certificate must be of X.509 version 3, and not an authority's: {other}");
            }
            _ => return format!("the certificate is not valid: {error}"),
        },
        _ => return error.to_string(),
    };
    known.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::*;

    struct Authority(CertifiedIssuer<'static, KeyPair>);

    fn parameters(name: &str, serial: u64) -> CertificateParams {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.serial_number = Some(serial.into());
        parameters
    }

    impl Authority {
        fn new(name: &str, above: Option<&Authority>) -> Self {
            let (mut parameters, key) = (parameters(name, 100), KeyPair::generate().unwrap());
            parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            Authority(match above {
                Some(above) => CertifiedIssuer::signed_by(parameters, key, &above.0).unwrap(),
                None => CertifiedIssuer::self_signed(parameters, key).unwrap(),
            })
        }

        fn issue(&self, parameters: CertificateParams) -> Vec<CertificateDer<'static>> {
            vec![parameters.signed_by(&KeyPair::generate().unwrap(), &self.0).unwrap().into(), self.0.der().clone()]
        }

        fn revoke(&self, serial: u64, year: i32) -> CertificateRevocationList {
            let (serial_number, revocation_time) = (serial.into(), date_time_ymd(year, 1, 1));
            let list = CertificateRevocationListParams {
                this_update: revocation_time,
                next_update: date_time_ymd(year, 2, 1),
                crl_number: 1.into(),
                issuing_distribution_point: None,
                revoked_certs: vec![RevokedCertParams {
                    serial_number,
                    revocation_time,
                    reason_code: None,
                    invalidity_date: None,
                }],
                key_identifier_method: KeyIdMethod::Sha256,
            };
            list.signed_by(&self.0).unwrap()
        }
    }

    fn trust(root: &Authority, lists: Option<&[u8]>) -> Result<Trust, (&'static str, String)> {
        let dir = tempfile::tempdir().unwrap();
        let file =
            |name, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).map(|()| dir.path().join(name)).unwrap();
        let (authorities, revocations) = (Some(file("ca", root.0.pem().as_bytes())), lists.map(|it| file("crl", it)));
        let rules = "RULE:^CN=(\\w*)$/$1/".parse().unwrap();
        Settings { on_ssl: ClientAuth::Required, on_sasl_ssl: ClientAuth::Requested, authorities, revocations, rules }
            .load()
    }

    fn verdict(trust: &Trust, chain: &[CertificateDer<'_>]) -> String {
        trust.examine(SecurityProtocol::Ssl, chain).map_or_else(|error| reason(&error), Option::unwrap)
    }

    #[test]
    fn a_certificate_is_trusted_current_and_names_a_user() {
        let root = Authority::new("root", None);
        let trust = trust(&root, None).unwrap();
        let (mut expired, mut of_server) = (parameters("alice", 1), parameters("alice", 1));
        expired.not_after = date_time_ymd(2001, 1, 1);
        of_server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        for (chain, expected) in [
            (Authority::new("issuing", Some(&root)).issue(parameters("alice", 1)), "alice"),
            (Authority::new("other", None).issue(parameters("alice", 1)), "issuer is not in"),
            (root.issue(expired), "has expired"),
            (root.issue(of_server), "lacks clientAuth"),
            (root.issue(parameters("a b", 1)), "do not map the subject"),
            (root.issue(parameters("ANONYMOUS", 1)), "do not map the subject"),
            (Vec::new(), "has no certificate"),
        ] {
            assert!(verdict(&trust, &chain).contains(expected), "{expected}: {}", verdict(&trust, &chain));
        }
        for chain in [root.issue(parameters("a b", 1)), Vec::new()] {
            assert_eq!(trust.examine(SecurityProtocol::SaslSsl, &chain), Ok(None));
        }
    }

    #[test]
    fn the_newest_list_of_each_issuer_decides() {
        let root = Authority::new("root", None);
        let issuing = Authority::new("issuing", Some(&root));
        let alice = issuing.issue(parameters("alice", 1));
        for (lists, expected) in [
            (vec![issuing.revoke(2, 2020)], "alice"),
            (vec![issuing.revoke(2, 2020), issuing.revoke(1, 2022), issuing.revoke(2, 2021)], "is revoked"),
            (vec![issuing.revoke(2, 2020), root.revoke(100, 2020)], "is revoked"),
            (vec![root.revoke(2, 2020)], "has no list"),
        ] {
            let text: String = lists.iter().map(|list| list.pem().unwrap().replace('\n', "\r\n")).collect();
            let trust = trust(&root, Some(text.as_bytes())).unwrap();
            assert!(trust.has_stale_list && verdict(&trust, &alice).contains(expected), "{expected}");
        }
        assert!(verdict(&trust(&root, Some(issuing.revoke(1, 2020).der())).unwrap(), &alice).contains("is revoked"));
        assert_eq!(trust(&root, Some(b"")).unwrap_err().0, "ssl.crl.location");
    }
}
