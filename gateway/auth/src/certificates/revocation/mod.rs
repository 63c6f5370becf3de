//! This module checks a client's chain against revocation lists, and reaches the same verdict as
//! `openssl verify -crl_check_all`.
//!
//! webpki builds the chain, but its own revocation check is not suitable. It ends a chain at the first CA that is in
//! the trust store, although that CA may be revoked. It also finds a list by its issuer's name, which a renewed CA
//! shares with its predecessor.
//!
//! # Deliberate differences from OpenSSL
//! - A CA whose issuer is not in the trust store is trusted as a root, just as it is when there are no lists.
//! - A delta list is refused. Unless told otherwise, OpenSSL mistakes it for a complete list, and forgets earlier
//!   revocations.

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod parts;
#[cfg(test)]
mod tests;

use super::subject;
use crate::keystore;
use parts::{Certificate, List};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, TrustAnchor, UnixTime};
use rustls::{CertificateError, OtherError};
use std::path::Path;
use std::sync::Arc;
use waybill_identity::tls_provider;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

/// The operator is warned before a list expires, by the list's period of validity divided by this number. The notice is
/// short because some CAs publish the next list only just before it is due.
const NOTICE_PARTS: u64 = 20;
/// The longest notice before a list expires, which is the same as for a listener's certificate.
const NOTICE_S_MAX: u64 = 14 * 24 * 60 * 60;

/// The trust store and its lists.
#[derive(Debug)]
pub(super) struct Revocations {
    /// The CAs at which chains end: those that have no issuer in the store but themselves.
    roots: Vec<Certificate>,
    /// The roots and then the intermediates, in their order.
    anchors: Vec<TrustAnchor<'static>>,
    /// The store's other CAs.
    intermediates: Vec<Certificate>,
    lists: Vec<List>,
    /// Whether the check is strict. If it is not, a list counts whatever its dates, only the client's own issuer needs
    /// a list, and a CA in the store is trusted unless it is revoked.
    is_strict: bool,
}

/// Why a chain is refused. The string in a variant is the subject of the CA concerned.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Objection {
    #[error("the certificate is revoked")]
    Revoked,
    #[error("the authority {0} is revoked")]
    AuthorityRevoked(String),
    #[error("ssl.crl.location has no list from {0} that covers the chain")]
    NoList(String),
    #[error("the list from {0} in ssl.crl.location is past its next update: fetch a new one")]
    Overdue(String),
    #[error("the list from {0} in ssl.crl.location is not valid yet: compare the clocks")]
    Early(String),
    #[error("the list from {0} in ssl.crl.location has a critical extension that is not supported")]
    Unsupported(String),
    #[error("the list from {0} in ssl.crl.location is signed with another key, or with an unsupported algorithm")]
    Signature(String),
    #[error("the key usage of {0} lacks cRLSign")]
    MayNotSign(String),
    #[error("an authority of the chain has expired, or is not valid yet")]
    AuthorityExpired,
    #[error("the chain does not hold up to its root in ssl.truststore.location: {0}")]
    Chain(webpki::Error),
    #[error("a certificate of the chain cannot be read")]
    Malformed,
}

impl From<Objection> for rustls::Error {
    fn from(objection: Objection) -> Self {
        match objection {
            Objection::Revoked => CertificateError::Revoked.into(),
            other => CertificateError::Other(OtherError(Arc::new(other))).into(),
        }
    }
}

impl Revocations {
    /// Reads a file with one list in DER form, or any number in PEM. The error continues a sentence about that file.
    pub fn load(store: &[CertificateDer<'_>], file: &Path, is_strict: bool) -> Result<Self, String> {
        let revocations = Self::without_lists(store, is_strict)?;
        revocations.with_lists(&std::fs::read(file).map_err(|error| error.to_string())?)
    }

    /// Sorts the CAs of the trust store into roots and intermediates.
    fn without_lists(store: &[CertificateDer<'_>], is_strict: bool) -> Result<Self, String> {
        const UNREADABLE: &str = "it cannot be applied, since a certificate of the trust store is malformed";
        let store: Vec<_> = store.iter().map(Certificate::parse).collect::<Result<_, _>>().map_err(|_| UNREADABLE)?;
        let is_root = |ca: &Certificate| ca.names_issuer(ca) || !store.iter().any(|other| ca.names_issuer(other));
        let kinds: Vec<_> = store.iter().map(is_root).collect();
        let mut roots = Vec::new();
        let mut intermediates = Vec::new();
        for (authority, is_root) in store.into_iter().zip(kinds) {
            if is_root {
                roots.push(authority);
            } else {
                intermediates.push(authority);
            }
        }
        let mut anchors = Vec::new();
        for authority in roots.iter().chain(&intermediates) {
            anchors.push(webpki::anchor_from_trusted_cert(&authority.der).map_err(|_| UNREADABLE)?.to_owned());
        }
        Ok(Revocations { roots, anchors, intermediates, lists: Vec::new(), is_strict })
    }

    /// Takes the lists from the bytes of their file.
    fn with_lists(self, file: &[u8]) -> Result<Self, String> {
        let mut lists = parse_lists(file)?;
        if !self.is_strict {
            // If two lists were issued in the same second, OpenSSL takes the first in the file, but release 0.3 takes
            // the last. The lenient mode follows release 0.3.
            lists.reverse();
        }
        Ok(Revocations { lists, ..self })
    }

    /// Checks a client's certificate, which came with these of its issuers.
    pub fn check(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Objection> {
        let (path, mut root) = match self.path(&self.anchors[..self.roots.len()], own, issuers, now) {
            Err(_) if !self.is_strict => self.path(&self.anchors, own, issuers, now)?,
            found => found?,
        };
        let mut chain: Vec<&Certificate> = path.iter().chain([root]).collect();
        // If the path ends at an intermediate, the CAs above it can still revoke it.
        while !root.names_issuer(root) {
            let issuer = self.store().find(|ca| root.names_issuer(ca) && chain.iter().all(|it| it.der != ca.der));
            let Some(issuer) = issuer else { break };
            chain.push(issuer);
            root = issuer;
        }
        for (depth, certificate) in chain.iter().enumerate() {
            let above = match &chain[depth + 1..] {
                // Check a root against its own list, on which it appears if it has been retired.
                [] if root.names_issuer(root) => &chain[depth..],
                [] => continue,
                above => above,
            };
            match self.is_revoked(certificate, above, now.as_secs()) {
                Ok(false) => {}
                Ok(true) if depth == 0 => return Err(Objection::Revoked),
                Ok(true) => return Err(Objection::AuthorityRevoked(shown(certificate))),
                Err(Objection::NoList(_)) if depth > 0 && !self.is_strict => {}
                // An unusable list, such as one signed with SHA-1, counts against a CA of the store only if it names
                // that CA.
                Err(_) if depth > 0 && self.is_tolerated(certificate) && !self.is_listed(certificate) => {}
                Err(objection) => return Err(objection),
            }
        }
        Ok(())
    }

    /// When the operator should be told that a list will soon be overdue. `None` if no list's end will keep clients
    /// out.
    pub fn renewal_unix_s(&self, now: UnixTime) -> Option<u64> {
        let usable =
            || self.lists.iter().filter(|it| !it.has_unknown_critical_extension && !it.has_unsupported_scope());
        let has_successor = |list: &List| {
            let end = list.validity_unix_s.end;
            usable().any(|next| next.is_edition_of(list) && next.validity_unix_s.contains(&end.max(now.as_secs())))
        };
        let last =
            usable().filter(|list| self.is_strict && list.validity_unix_s.end != u64::MAX && !has_successor(list));
        let renewals = last.map(|list| {
            let validity = &list.validity_unix_s;
            validity.end - (validity.end.saturating_sub(validity.start) / NOTICE_PARTS).min(NOTICE_S_MAX)
        });
        renewals.min()
    }

    /// Returns warnings about anything that will keep clients out, or that lets in more clients than the operator may
    /// think.
    pub fn warnings(&self, now: UnixTime) -> Vec<String> {
        let mut warnings = Vec::new();
        for authority in self.store() {
            let name = shown(authority);
            let is_replaced =
                || self.store().any(|it| it.is_same_authority(authority) && self.defect(it, now).is_none());
            if let Some(defect) = self.defect(authority, now).filter(|_| self.is_strict && !is_replaced()) {
                warnings.push(format!(
                    "the certificate of {name} in ssl.truststore.location {defect}, so its clients are refused"
                ));
            }
            let lists: Vec<_> = self.lists.iter().filter(|list| list.names_signer(authority)).collect();
            let flaws: Option<Vec<Objection>> = lists.iter().map(|list| flaw(list, authority)).collect();
            let is_overdue = |list: &&List| {
                lists.iter().all(|other| !other.is_edition_of(list) || other.validity_unix_s.end <= now.as_secs())
            };
            let effect = if self.is_strict { ", so its clients are refused" } else { "" };
            if lists.is_empty() && self.is_strict {
                warnings.push(format!("ssl.crl.location has no list from {name}{effect}"));
            } else if let Some([first, ..]) = flaws.as_deref() {
                warnings.push(format!("{first}{effect}"));
            } else if lists.iter().any(is_overdue) {
                warnings.push(format!(
                    "ssl.crl.location has a list from {name} that is past its next update{effect}: fetch a new one"
                ));
            }
        }
        for root in self.roots.iter().filter(|root| !root.names_issuer(root)) {
            let name = shown(root);
            warnings.push(format!(
                "a revocation of {name} would not be noticed: add its issuer to ssl.truststore.location"
            ));
        }
        warnings
    }

    /// Returns the certificates of the trust store, in the same order as the anchors.
    fn store(&self) -> impl Iterator<Item = &Certificate> {
        self.roots.iter().chain(&self.intermediates)
    }

    /// Whether a CA is trusted whatever its own certificate says.
    fn is_tolerated(&self, authority: &Certificate) -> bool {
        !self.is_strict && self.store().any(|it| it.is_same_authority(authority))
    }

    /// Whether any list, even an unusable one, names the certificate.
    fn is_listed(&self, certificate: &Certificate) -> bool {
        self.lists.iter().any(|list| list.covers(certificate) && list.revoked.contains(&certificate.serial))
    }

    /// Why a certificate of the store fails a strict check. A root's signature is not checked.
    fn defect(&self, authority: &Certificate, now: UnixTime) -> Option<&'static str> {
        let is_root = self.roots.iter().any(|root| root.der == authority.der);
        if !authority.validity_unix_s.contains(&now.as_secs()) {
            Some("has expired, or is not valid yet")
        } else if !is_root && !self.store().any(|it| authority.names_issuer(it) && authority.is_signed_by(it)) {
            Some("is signed with another key, or with an unsupported algorithm such as SHA-1")
        } else {
            None
        }
    }

    /// Returns the first valid path, and its root. The store's CAs are preferred to those that the client has sent. A
    /// revoked CA is not a reason to look for another path, because the client could present an older certificate for
    /// the same key.
    ///
    /// `anchors` must be a slice of `self.anchors`.
    fn path(
        &self,
        anchors: &[TrustAnchor<'static>],
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(Vec<Certificate>, &Certificate), Objection> {
        let candidates = self.intermediates.iter().map(|it| &it.der).chain(issuers);
        let candidates: Vec<_> = candidates.map(|der| CertificateDer::from(der.as_ref())).collect();
        let root_of = |path: &VerifiedPath<'_>| {
            let place = self.anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
            place.and_then(|place| self.store().nth(place)).ok_or(webpki::Error::UnknownIssuer)
        };
        let has_current_root = |path: &VerifiedPath<'_>| match root_of(path)?.validity_unix_s.contains(&now.as_secs()) {
            false if self.is_strict => Err(webpki::Error::InvalidCertValidity),
            _ => Ok(()),
        };
        let end = EndEntityCert::try_from(own).map_err(Objection::Chain)?;
        let algorithms = tls_provider().signature_verification_algorithms.all;
        let usage = KeyUsage::client_auth();
        let path = end.verify_for_usage(algorithms, anchors, &candidates, now, usage, None, Some(&has_current_root));
        let path = path.map_err(|error| match error {
            webpki::Error::InvalidCertValidity
            | webpki::Error::CertExpired { .. }
            | webpki::Error::CertNotValidYet { .. } => Objection::AuthorityExpired,
            other => Objection::Chain(other),
        })?;
        let below_root = [end.der()].into_iter().chain(path.intermediate_certificates().map(|it| it.der()));
        let below_root = below_root.map(|der| Certificate::parse(&der)).collect::<Result<_, _>>();
        Ok((below_root.map_err(|_| Objection::Malformed)?, root_of(&path).map_err(Objection::Chain)?))
    }

    /// `above` begins with the certificate's issuer. A CA further up may sign the list if it has the same name, as
    /// after a change of keys.
    fn is_revoked(&self, certificate: &Certificate, above: &[&Certificate], now_s: u64) -> Result<bool, Objection> {
        let is_current = |list: &List| !self.is_strict || list.validity_unix_s.contains(&now_s);
        let covering = self.lists.iter().filter(|list| list.covers(certificate));
        let with_signers = covering.filter_map(|list| Some((list, above.iter().position(|it| list.names_signer(it))?)));
        // Reversed, so that the first wins among equals.
        let best = with_signers.rev().max_by_key(|(list, signer)| {
            (!list.has_unknown_critical_extension, is_current(list), *signer == 0, list.validity_unix_s.start)
        });
        let (list, signer) = best.ok_or_else(|| Objection::NoList(shown(above[0])))?;
        let signer = above[signer];
        let is_excused = |it: &Objection| matches!(it, Objection::MayNotSign(_)) && self.is_tolerated(signer);
        match flaw(list, signer).filter(|it| !is_excused(it)) {
            Some(objection) => Err(objection),
            None if is_current(list) => Ok(list.revoked.contains(&certificate.serial)),
            None if now_s < list.validity_unix_s.start => Err(Objection::Early(shown(signer))),
            None => Err(Objection::Overdue(shown(signer))),
        }
    }
}

/// Why a list cannot be used, whatever the time and the client. The key usage comes last, so that excusing it hides
/// nothing else.
fn flaw(list: &List, signer: &Certificate) -> Option<Objection> {
    if !list.is_signed_by(signer) {
        Some(Objection::Signature(shown(signer)))
    } else if list.has_unknown_critical_extension {
        Some(Objection::Unsupported(shown(signer)))
    } else if list.has_unsupported_scope() {
        Some(Objection::NoList(shown(signer)))
    } else if !signer.may_sign_lists {
        Some(Objection::MayNotSign(shown(signer)))
    } else {
        None
    }
}

fn shown(certificate: &Certificate) -> String {
    subject::of(&certificate.der).unwrap_or_else(|| "an authority".into())
}

fn parse_lists(bytes: &[u8]) -> Result<Vec<List>, String> {
    let lists = match List::parse(bytes) {
        Ok(list) => vec![list],
        Err(_) => {
            let text = keystore::tidy(bytes);
            let sections = CertificateRevocationListDer::pem_slice_iter(text.as_bytes());
            let parsed = sections
                .map(|der| List::parse(&der.map_err(keystore::damaged)?).map_err(|_| "a list is damaged".into()));
            parsed.collect::<Result<_, String>>()?
        }
    };
    if lists.is_empty() {
        return Err("it has no revocation list, in PEM or DER form".into());
    }
    if lists.iter().any(|list| list.is_delta) {
        return Err("it has a delta list: use only complete ones".into());
    }
    Ok(lists)
}
