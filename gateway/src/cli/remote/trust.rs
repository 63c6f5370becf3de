//! Sets up TLS for a command: which listeners' certificates it trusts, and which client certificate it presents.

use crate::cli::CliError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsConnector;
use waybill_identity::{expiry_unix_s, tls_provider};
use waybill_storage::text_file;

type Certificates = Vec<CertificateDer<'static>>;

/// A client's certificate with its issuers, and its key.
pub(super) type Identity = (Certificates, PrivateKeyDer<'static>);

/// Reads the trusted certificates from PEM text or, if none is given, from a path. Returns `None` if the system's
/// certificates should be used, which librdkafka's path `probe` also asks for.
pub(super) fn authorities(text: Option<&str>, path: Option<&str>) -> Result<Option<Certificates>, CliError> {
    Ok(match (text, path.filter(|path| *path != "probe")) {
        (Some(text), _) => {
            Some(from_pem(text).ok_or_else(|| CliError::usage("the certificates in it are not valid PEM"))?)
        }
        (None, Some(path)) => Some(from_path(Path::new(path))?),
        (None, None) => None,
    })
}

/// Reads the certificates in a PEM file, or in a folder of such files.
fn from_path(path: &Path) -> Result<Certificates, CliError> {
    match text_file::read(path) {
        Err(_) if path.is_dir() => Ok(rustls_native_certs::load_certs_from_paths(None, Some(path)).certs),
        Err(error) if error.kind() != ErrorKind::InvalidData => Err(CliError::file(path, error)),
        text => text.ok().and_then(|text| from_pem(&text)).ok_or_else(|| {
            let problem = "it has no certificates in PEM form: convert a JKS or PKCS#12 store with `keytool -list -rfc -keystore FILE > ca.pem`";
            CliError::file(path, problem)
        }),
    }
}

/// Parses one or more PEM certificates. PEM text in a property has lost its line breaks, so the usual parsers reject
/// it.
pub(super) fn from_pem(text: &str) -> Option<Certificates> {
    let certificates = text.split("-----BEGIN CERTIFICATE-----").skip(1).map(|section| {
        let encoded: String = section.split_once("-----END")?.0.split_whitespace().collect();
        STANDARD.decode(encoded).ok().map(CertificateDer::from)
    });
    certificates.collect::<Option<Certificates>>().filter(|all| !all.is_empty())
}

/// Parses an unencrypted private key from PEM text that may have lost its line breaks.
pub(super) fn key_from_pem(text: &str) -> Option<PrivateKeyDer<'static>> {
    let (label, rest) = text.split_once("PRIVATE KEY-----")?;
    let encoded: String = rest.split_once("-----END")?.0.split_whitespace().collect();
    STANDARD.decode(encoded).ok().filter(|_| !label.ends_with("ENCRYPTED "))?.try_into().ok()
}

pub(super) fn connector(
    trusted: Certificates,
    checks_name: bool,
    own: Option<Identity>,
) -> Result<TlsConnector, CliError> {
    let provider = tls_provider();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let verifier = Verifier { trusted, roots, checks_name, algorithms: provider.signature_verification_algorithms };
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| CliError::System(io::Error::other(error)))?.dangerous();
    let builder = builder.with_custom_certificate_verifier(Arc::new(verifier));
    let config = match own {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key).map_err(unusable_identity)?,
        None => builder.with_no_client_auth(),
    };
    Ok(Arc::new(config).into())
}

/// Explains why rustls does not take the client's certificate and key.
fn unusable_identity(error: Error) -> CliError {
    // rustls has no variant for this case, and passes on the error of its certificate parser.
    if let Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) = &error
        && let Some(webpki::Error::UnsupportedCertVersion) = cause.downcast_ref()
    {
        return CliError::usage(
            "the client's certificate is of X.509 version 1: have it issued with extendedKeyUsage=clientAuth",
        );
    }
    CliError::Usage(format!("the client's certificate cannot be used with its key: {error}"))
}

/// Verifies a listener's certificate. Like Kafka's clients, and unlike rustls's own verifier, it can trust that
/// certificate directly, and can skip the check of its name.
#[derive(Debug)]
struct Verifier {
    trusted: Certificates,
    roots: RootCertStore,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(shown)?;
        if !self.trusted.iter().any(|it| it == shown && expiry_unix_s(it) > Some(now.as_secs())) {
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, issuers, now, self.algorithms.all)?;
        }
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, shown, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, shown, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::PrivatePkcs8KeyDer;

    /// `openssl x509 -req` writes such a certificate when it is given no extensions.
    const VERSION_1: &str = "\
-----BEGIN CERTIFICATE-----
MIIBGjCBwQIUb1S/CBHvuF1Ma32w7Zzk9Bfoe6EwCgYIKoZIzj0EAwIwEDEOMAwG
A1UEAwwFYWxpY2UwHhcNMjcwMTA1MDgxODI3WhcNMjcwMTA2MDgxODI3WjAQMQ4w
DAYDVQQDDAVhbGljZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABFqf6xBL+oGj
65T40UqjmDln8iIVUhDSrZudzO0HoZdPSNp94rTtJtfmDY7JjyKPSHnJGEZcIFbP
Lg9p1t3BCTYwCgYIKoZIzj0EAwIDSAAwRQIhAPdBGW68QtL9esQBMh+u9kpaEJO7
8hpIhFj0y9VPD+1VAiBPu89sfyur5TuaEVsB446rqVPGviQVVN1DSlW9fbrZAQ==
-----END CERTIFICATE-----";

    /// Returns why a certificate is refused together with a new key.
    fn refusal(chain: Certificates) -> String {
        let key = PrivatePkcs8KeyDer::from(rcgen::KeyPair::generate().unwrap().serialize_der());
        connector(Vec::new(), true, Some((chain, key.into()))).err().unwrap().to_string()
    }

    #[test]
    fn a_certificate_of_version_1_is_told_from_one_that_has_another_key() {
        let old = refusal(from_pem(VERSION_1).unwrap());
        assert!(old.contains("X.509 version 1"), "{old}");
        let other = refusal(vec![rcgen::generate_simple_self_signed([]).unwrap().cert.into()]);
        assert!(other.contains("cannot be used with its key"), "{other}");
    }
}
