//! This module decides which certificates are accepted, and which user each stands for. It holds the authorities, their
//! revocation lists, and the rules for names.

use super::revocation::{Objection, Revocations};
use super::subject;
use crate::{is_borrowable, keystore};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error, RootCertStore};
use std::path::PathBuf;
use std::sync::Arc;
use waybill_identity::tls_provider;
use waybill_node::listener::SecurityProtocol;
use waybill_protocol::login::principal_rules::PrincipalRules;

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
    /// The setting for the SSL listener, where the certificate names the user.
    pub on_ssl: ClientAuth,
    /// The setting for the SASL_SSL listener, where SASL names the user (KIP-684).
    pub on_sasl_ssl: ClientAuth,
    /// `ssl.truststore.location`.
    pub authorities: Option<PathBuf>,
    /// `ssl.crl.location`.
    pub revocations: Option<PathBuf>,
    /// Whether overdue lists count, and only a client's own issuer needs one: `ssl.crl.strict.enable` is false.
    pub tolerates_gaps: bool,
    /// `ssl.principal.mapping.rules`.
    pub rules: PrincipalRules,
}

/// The settings with the contents of their files.
#[derive(Debug, Default)]
pub struct Trust {
    /// What it was loaded from.
    pub settings: Settings,
    /// What the operator should know about the revocation lists.
    pub warnings: Vec<String>,
    /// `None` without a trust store.
    pub(super) verifier: Option<Arc<dyn ClientCertVerifier>>,
    revocations: Option<Revocations>,
}

impl Settings {
    /// Reads the files. An error comes with the name of its setting.
    pub fn load(&self) -> Result<Trust, (&'static str, String)> {
        let Some(path) = &self.authorities else { return Ok(Trust { settings: self.clone(), ..Trust::default() }) };
        let wrong = |reason: String| ("ssl.truststore.location", format!("{}: {reason}", path.display()));
        let store = keystore::authorities(path).map_err(wrong)?;
        let mut roots = RootCertStore::empty();
        for certificate in &store {
            roots.add(certificate.clone()).map_err(|error| wrong(format!("a certificate cannot be used: {error}")))?;
        }
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), tls_provider()).build();
        let verifier = Some(verifier.map_err(|error| wrong(error.to_string()))?);
        let revocations = self.revocations.as_deref().map(|file| {
            let loaded = Revocations::load(&store, file, !self.tolerates_gaps);
            loaded.map_err(|reason| ("ssl.crl.location", format!("{}: {reason}", file.display())))
        });
        let revocations = revocations.transpose()?;
        let warnings = revocations.as_ref().map(|it| it.warnings(UnixTime::now())).unwrap_or_default();
        Ok(Trust { settings: self.clone(), warnings, verifier, revocations })
    }
}

impl Trust {
    /// From when a revocation list is about to be overdue, if that would keep clients out.
    pub(crate) fn renewal_unix_s(&self) -> Option<u64> {
        self.revocations.as_ref()?.renewal_unix_s(UnixTime::now())
    }

    pub(super) fn client_auth(&self, protocol: SecurityProtocol) -> ClientAuth {
        if protocol.uses_sasl() { self.settings.on_sasl_ssl } else { self.settings.on_ssl }
    }

    /// Verifies a client's chain, which may be empty. Returns the user's name, or `None` if the listener takes no name
    /// from this chain.
    pub(super) fn examine(
        &self,
        protocol: SecurityProtocol,
        chain: &[CertificateDer<'_>],
    ) -> Result<Option<String>, Error> {
        let (own, issuers) = match (self.client_auth(protocol), chain.split_first()) {
            (ClientAuth::None, _) | (ClientAuth::Requested, None) => return Ok(None),
            (ClientAuth::Required, None) => return Err(Error::NoCertificatesPresented),
            (_, Some(chain)) => chain,
        };
        self.verify(own, issuers, UnixTime::now())?;
        if protocol.uses_sasl() {
            return Ok(None);
        }
        let subject = subject::of(own).ok_or(CertificateError::BadEncoding)?;
        let name = self.settings.rules.apply(&subject).filter(|name| is_borrowable(name));
        Ok(Some(name.ok_or(CertificateError::ApplicationVerificationFailure)?))
    }

    /// Checks that a certificate is from one of the authorities, and that neither it nor an issuer is revoked.
    pub(super) fn verify(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        self.verifier.as_ref().ok_or(CertificateError::UnknownIssuer)?.verify_client_cert(own, issuers, now)?;
        self.revocations.as_ref().map_or(Ok(()), |revocations| Ok(revocations.check(own, issuers, now)?))
    }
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
            InvalidPurpose | InvalidPurposeContext { .. } => "the certificate's extended key usage lacks clientAuth",
            ApplicationVerificationFailure => "ssl.principal.mapping.rules do not map the subject to a user name",
            Other(other) if other.0.is::<Objection>() => return other.0.to_string(),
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
            let mut parameters = parameters(name, 100);
            let key = KeyPair::generate().unwrap();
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
            let serial_number = serial.into();
            let revocation_time = date_time_ymd(year, 1, 1);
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
        let authorities = Some(file("ca", root.0.pem().as_bytes()));
        let revocations = lists.map(|it| file("crl", it));
        let rules = "RULE:^CN=(\\w*)$/$1/".parse().unwrap();
        Settings {
            on_ssl: ClientAuth::Required,
            on_sasl_ssl: ClientAuth::Requested,
            authorities,
            revocations,
            tolerates_gaps: true,
            rules,
        }
        .load()
    }

    fn verdict(trust: &Trust, chain: &[CertificateDer<'_>]) -> String {
        trust.examine(SecurityProtocol::Ssl, chain).map_or_else(|error| reason(&error), Option::unwrap)
    }

    #[test]
    fn a_certificate_is_trusted_current_and_names_a_user() {
        let root = Authority::new("root", None);
        let trust = trust(&root, None).unwrap();
        let mut expired = parameters("alice", 1);
        let mut of_server = parameters("alice", 1);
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
    fn where_gaps_are_tolerated_the_newest_list_of_each_issuer_decides() {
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
            assert!(verdict(&trust, &alice).contains(expected), "{expected}");
        }
        assert!(verdict(&trust(&root, Some(issuing.revoke(1, 2020).der())).unwrap(), &alice).contains("is revoked"));
        assert_eq!(trust(&root, Some(b"")).unwrap_err().0, "ssl.crl.location");
    }
}
