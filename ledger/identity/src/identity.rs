//! This module holds a node's keys, and maps a peer's certificate to an organisation and a node.
//!
//! Every link uses TLS 1.3 with certificates on both sides. A node's certificate is issued by its organisation's CA for
//! the name `key-K.node-N.ORG.waybill`. It is only accepted if the CA of the *named* organisation issued it, so no CA
//! can create a node of another organisation. K is a prefix of the node's public signing key, so replacing that key
//! also revokes the certificate.
//!
//! Members change and certificates are renewed while the network runs. Each handshake therefore consults the
//! [`Directory`] and presents the newest certificate. A node can hold its next signing key alongside the current one,
//! and switches once the network lists the new key. It keeps signing with the old key on ledgers that have not adopted
//! the new one yet.

mod binding;
mod certificate;
mod directory;
mod handshake;
mod refusal;

pub use binding::BindingError;
pub use certificate::{OwnCertificate, expiry_unix_s};
pub use directory::{Admitted, Directory, LinkTarget, Watcher};
pub use handshake::{Handshake, tls_provider};
pub use refusal::{Complaint, HandshakeError, Refusal, complaint};

use parking_lot::RwLock;
use ring::signature::{Ed25519KeyPair, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use waybill_storage::journal::JournalId;
use waybill_types::hex;
use waybill_types::{NodeId, OrgId, PublicKey, Signature};

/// A node's signing keys and TLS certificate.
#[derive(derive_more::Debug)]
#[debug("Identity({org}, {})", node_name(org.as_str(), *node, &self.public_key()))]
pub struct Identity {
    /// The organisation that runs this node.
    pub org: OrgId,
    /// This node's number in the network.
    pub node: NodeId,
    keys: RwLock<Keys>,
    shown: Arc<OwnCertificate>,
    /// The directory that it was loaded from.
    dir: Option<PathBuf>,
}

/// All of a node's signing keys.
struct Keys {
    /// The key that the network lists for the node.
    now: Arc<Key>,
    /// The node's previous and future keys.
    others: Vec<Arc<Key>>,
    /// The journal that holds the votes of all these keys, once it is known.
    journal: Option<JournalId>,
}

/// A signing key, and the certificate that goes with it.
struct Key {
    pair: Ed25519KeyPair,
    public: PublicKey,
    certified: Arc<CertifiedKey>,
    /// The directory that it was loaded from.
    dir: Option<PathBuf>,
}

impl Key {
    fn new(signing_key: &[u8], certificate: Vec<u8>, tls_key: Vec<u8>) -> Result<Self, IdentityError> {
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(signing_key)
            .map_err(|error| IdentityError::SigningKey(error.to_string()))?;
        let mut public = [0; 32];
        public.copy_from_slice(pair.public_key().as_ref());
        Ok(Key { pair, public: PublicKey(public), certified: certified(certificate, tls_key)?, dir: None })
    }

    fn load(dir: &Path) -> Result<Self, IdentityError> {
        let signing_key = read(dir, SIGNING_KEY)?;
        let key = Self::new(&signing_key, read(dir, CERTIFICATE)?, read(dir, TLS_KEY)?)?;
        Ok(Key { dir: Some(dir.to_path_buf()), ..key })
    }

    /// Loads the key in `dir` and those in its subdirectories that have a certificate. Fails if there is none.
    fn load_all(dir: &Path) -> Result<Vec<Self>, IdentityError> {
        let unread = |source| IdentityError::File { path: dir.to_path_buf(), source };
        let entries = std::fs::read_dir(dir).map_err(unread)?.collect::<Result<Vec<_>, _>>().map_err(unread)?;
        let mut places: Vec<PathBuf> = entries.into_iter().map(|entry| entry.path()).collect();
        places.sort_unstable();
        places.insert(0, dir.to_path_buf());
        places.retain(|place| [SIGNING_KEY, CERTIFICATE].iter().all(|file| place.join(file).exists()));
        if places.is_empty() {
            // Loading this fails with an error that names the missing file.
            places.push(dir.to_path_buf());
        }
        places.iter().map(|place| Self::load(place)).collect()
    }

    fn sign(&self, preimage: &[u8]) -> Signature {
        waybill_ledger::signatures::sign(&self.pair, preimage)
    }
}

/// Why keys or certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file of the node's keys cannot be read.
    #[error("{}: {source}", path.display())]
    File {
        /// The file or directory that could not be read.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The node's own key file is not an Ed25519 key in PKCS#8.
    #[error("the signing key is not Ed25519 in PKCS#8 form: {0}")]
    SigningKey(String),
    /// The TLS library rejects the node's own TLS key or certificate.
    #[error("the node's TLS key or certificate cannot be used: {0}")]
    OwnCertificate(rustls::Error),
    /// Other nodes would reject this node's certificate.
    #[error("the other nodes would refuse this one: {0}. `waybill org admit` issues certificates")]
    OwnRefused(Refusal),
    /// The network switched to the node's new signing key before the node had loaded it.
    #[error(
        "the network already lists this node's new signing key, and its ledgers no longer accept the old one: \
         restart the node"
    )]
    KeyInForce,
    /// The new signing key is bound to a different journal, or its binding cannot be written.
    #[error(transparent)]
    Binding(#[from] BindingError),
    /// The node is not in the directory.
    #[error("node {0} is not in the directory")]
    NotListed(NodeId),
}

impl Identity {
    /// Creates an identity from a signing key and a TLS key (both PKCS#8 DER) and a certificate (DER).
    pub fn new(
        org: OrgId,
        node: NodeId,
        signing_key: &[u8],
        certificate: Vec<u8>,
        tls_key: Vec<u8>,
    ) -> Result<Self, IdentityError> {
        Ok(Self::of(org, node, Key::new(signing_key, certificate, tls_key)?))
    }

    fn of(org: OrgId, node: NodeId, key: Key) -> Self {
        let shown = OwnCertificate::new(key.certified.clone());
        let keys = RwLock::new(Keys { now: Arc::new(key), others: Vec::new(), journal: None });
        Identity { org, node, keys, shown, dir: None }
    }

    /// Loads `signing.pk8`, `tls.key.der` (both PKCS#8) and `tls.crt.der` from `dir`, which also records the journal
    /// that the key votes with ([`Identity::check_journal`]). Subdirectories hold the same files for previous or future
    /// keys. The network decides which key is current ([`Identity::follow`]).
    pub fn load(dir: &Path, org: OrgId, node: NodeId) -> Result<Self, IdentityError> {
        let mut loaded = Key::load_all(dir)?;
        let identity = Self::of(org, node, loaded.remove(0));
        identity.keys.write().others = loaded.into_iter().map(Arc::new).collect();
        Ok(Identity { dir: Some(dir.to_path_buf()), ..identity })
    }

    /// Loads the key in `dir` without its binding to a journal. Such an identity must never vote.
    pub fn load_unbound(dir: &Path, org: OrgId, node: NodeId) -> Result<Self, IdentityError> {
        Ok(Self::of(org, node, Key { dir: None, ..Key::load(dir)? }))
    }

    /// Reloads the keys from their directory. A new certificate is presented from now on. A new signing key is kept
    /// until the network lists it. Unusable files change nothing.
    pub fn reload(&self, directory: &Directory) -> Result<(), IdentityError> {
        let Some(dir) = &self.dir else { return Ok(()) };
        let refused = Key::load_all(dir)?.into_iter().filter_map(|key| self.take(key, directory).err());
        // Report `KeyInForce` rather than any other error, because it also explains why the old certificate is
        // rejected.
        let refused = refused.max_by_key(|reason| matches!(reason, IdentityError::KeyInForce));
        self.follow(directory);
        refused.map_or(Ok(()), Err)
    }

    fn take(&self, loaded: Key, directory: &Directory) -> Result<(), IdentityError> {
        loaded.certified.keys_match().map_err(IdentityError::OwnCertificate)?;
        if loaded.public == self.public_key() {
            directory.check(self, &loaded.certified)?;
            self.shown.replace(loaded.certified.clone());
            self.keys.write().now = Arc::new(loaded);
            return Ok(());
        }
        if !self.has(&loaded.public) {
            if directory.node(self.node).is_some_and(|known| known.key == loaded.public) {
                return Err(IdentityError::KeyInForce);
            }
            let journal = self.keys.read().journal;
            journal.map_or(Ok(()), |journal| loaded.bind_to_journal(journal))?;
            tracing::info!("the node's next signing key is ready: it takes effect once the network lists it");
        }
        let mut keys = self.keys.write();
        keys.others.retain(|known| known.public != loaded.public);
        keys.others.push(Arc::new(loaded));
        Ok(())
    }

    /// Switches to the key that the network now lists for this node, if we have it.
    pub fn follow(&self, directory: &Directory) {
        let Some(known) = directory.node(self.node).map(|known| known.key) else { return };
        let mut keys = self.keys.write();
        let Some(at) = keys.others.iter().position(|key| key.public == known) else { return };
        let next = keys.others.swap_remove(at);
        self.shown.replace(next.certified.clone());
        let before = std::mem::replace(&mut keys.now, next);
        keys.others.push(before);
        tracing::info!("switched to the signing key that the network now lists for this node");
    }

    /// Checks that other nodes will accept our certificate as this node's.
    pub fn check_certificate(&self, directory: &Directory) -> Result<(), IdentityError> {
        directory.check(self, &self.shown.newest())
    }

    /// Signs with the node's Ed25519 key. Every preimage starts with its own domain tag.
    pub fn sign(&self, preimage: &[u8]) -> Signature {
        let now = self.keys.read().now.clone();
        now.sign(preimage)
    }

    /// Signs with the key `known_as`, which may be a previous or future one. Falls back to the current key if we do not
    /// have it.
    pub fn sign_as(&self, known_as: &PublicKey, preimage: &[u8]) -> Signature {
        let key = self.keys.read().find(known_as);
        key.map_or_else(|| self.sign(preimage), |key| key.sign(preimage))
    }

    /// The directory that the keys were loaded from, if any.
    pub fn dir(&self) -> Option<&Path> {
        self.dir.as_deref()
    }

    /// Whether the node can sign with this key.
    pub fn has(&self, key: &PublicKey) -> bool {
        self.keys.read().find(key).is_some()
    }

    /// The certificate that the node currently presents.
    pub fn certificate(&self) -> CertificateDer<'static> {
        self.shown.newest().cert.first().cloned().unwrap_or_else(|| CertificateDer::from(Vec::new()))
    }

    /// The current public signing key.
    pub fn public_key(&self) -> PublicKey {
        self.keys.read().now.public
    }
}

impl Keys {
    fn find(&self, public: &PublicKey) -> Option<Arc<Key>> {
        self.all().find(|key| key.public == *public).cloned()
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Key>> {
        [&self.now].into_iter().chain(&self.others)
    }
}

const SIGNING_KEY: &str = "signing.pk8";
const CERTIFICATE: &str = "tls.crt.der";
const TLS_KEY: &str = "tls.key.der";

fn read(dir: &Path, file: &str) -> Result<Vec<u8>, IdentityError> {
    let path = dir.join(file);
    crate::key_file::read(&path).map_err(|source| IdentityError::File { path, source })
}

/// Pairs a certificate with its TLS key. The code that uses the pair must check that the two match each other and the
/// node.
fn certified(certificate: Vec<u8>, tls_key: Vec<u8>) -> Result<Arc<CertifiedKey>, IdentityError> {
    let tls_key = PrivateKeyDer::try_from(tls_key).map_err(|error| rustls::Error::General(error.into()));
    let tls_key = tls_key.and_then(|key| rustls::crypto::ring::sign::any_supported_type(&key));
    let tls_key = tls_key.map_err(IdentityError::OwnCertificate)?;
    Ok(Arc::new(CertifiedKey::new(vec![certificate.into()], tls_key)))
}

/// The name in a node's certificate. It includes the signing key, so it becomes invalid when the key is replaced.
pub fn node_name(org: &str, node: NodeId, key: &PublicKey) -> String {
    format!("key-{}.{}", hex::encode(&key.0[..8]), place(org, node))
}

/// The part of the name that stays when the key is replaced.
fn place(org: &str, node: NodeId) -> String {
    format!("node-{node}.{org}.waybill")
}

/// A peer after the handshake.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("node {node} of {org}")]
pub struct Peer {
    /// The organisation whose CA issued the peer's certificate.
    pub org: OrgId,
    /// The node that the peer's certificate names.
    pub node: NodeId,
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};

    /// Makes keys in a directory, and loads them.
    pub(super) fn keys_in(dir: &Path) -> Identity {
        let random = SystemRandom::new();
        let signing = Ed25519KeyPair::generate_pkcs8(&random).unwrap();
        let tls_key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &random).unwrap();
        std::fs::write(dir.join("signing.pk8"), signing.as_ref()).unwrap();
        std::fs::write(dir.join("tls.key.der"), tls_key.as_ref()).unwrap();
        std::fs::write(dir.join("tls.crt.der"), b"a certificate").unwrap();
        Identity::load(dir, OrgId::new("acme").unwrap(), NodeId(1)).unwrap()
    }

    #[test]
    fn a_missing_key_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let error = Identity::load(dir.path(), OrgId::new("acme").unwrap(), NodeId(1)).unwrap_err();
        assert!(error.to_string().contains("signing.pk8"), "{error}");
    }
}
