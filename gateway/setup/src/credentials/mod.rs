//! Creates the keys and certificates of organisations, nodes and listeners.
//!
//! | Holder | Credential | Purpose |
//! |---|---|---|
//! | An organisation's [`Root`], connected only when needed | An Ed25519 key | Signs for the organisation |
//! | | A CA | Certifies the organisation's nodes |
//! | A node ([`NodeKeys`]), which creates its keys on its own machine | An Ed25519 key | Signs votes and envelopes |
//! | | A TLS key, certified by the root's CA | Authenticates links to other nodes |
//! | All nodes, if there is no other CA | A [listeners' CA](listeners) | Issues the certificates that clients see |
//!
//! The private keys of roots and nodes never leave their machine: a node sends its [`Request`] to the root, and gets a
//! certificate back. The key files may be [encrypted](key_file).

pub mod certificates;
pub mod listeners;
mod organisation;
pub mod renewal;

pub use organisation::{Request, Root};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData,
};
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};
use waybill_identity::key_file;
use waybill_identity::node_name;
use waybill_ledger::genesis::GenesisError;
use waybill_storage::files::{self, Readers};
use waybill_storage::journal::Journal;
use waybill_storage::text_file;
use waybill_types::{NodeId, OrgId, PublicKey, Signature};

/// The algorithm of all certificates' keys. It must be fixed, because a node's request carries the bare public key,
/// which does not name its algorithm.
static KEY_ALGORITHM: &rcgen::SignatureAlgorithm = &rcgen::PKCS_ECDSA_P256_SHA256;

/// What every command adds when it needs a root that it cannot find.
pub const IF_THE_ROOT_IS_LOST: &str = "If every copy of the root is lost, nobody can replace it or read the backups, \
    and a node that still runs can trade only until its certificate expires. If the core has another \
    organisation, ask it to invite you under a new name, and run `waybill join` with a new --dir";

/// Why keys or certificates cannot be made or used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file cannot be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The path of the file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Keys already exist. Overwriting them would cut off everyone who trusts them.
    #[error("{} has keys already: nothing was changed, use an empty directory", .0.display())]
    Exists(PathBuf),
    /// A directory that should hold a node's keys does not.
    #[error("{} has no keys of a node: name the right directory, or make them with `waybill node init`", .0.display())]
    NoKeys(PathBuf),
    /// A directory that should hold an organisation's root does not.
    #[error("{} has no root of an organisation: give --root your copy of the first node's `root`, or the directory that `waybill org init` made. {IF_THE_ROOT_IS_LOST}", .0.display())]
    NoRoot(PathBuf),
    /// A key file is damaged.
    #[error("{} is not a valid key: restore the file from its backup", .0.display())]
    InvalidKey(PathBuf),
    /// A key is refused, or cannot be made.
    #[error("keys or certificates cannot be made: {0}")]
    Make(String),
    /// A node's request that cannot be granted.
    #[error("{}: {reason}", path.display())]
    Request {
        /// The request's file.
        path: PathBuf,
        /// Why the request was refused.
        reason: String,
    },
    /// The root refuses to sign a proposed change, for this reason.
    #[error("{0}")]
    Unsigned(&'static str),
    /// The organisation's public file is invalid.
    #[error(transparent)]
    Part(#[from] GenesisError),
}

/// An Ed25519 key, with its PKCS #8 encoding.
pub struct SigningKey {
    pair: Ed25519KeyPair,
    pkcs8: Vec<u8>,
}

impl SigningKey {
    /// Generates a key.
    pub fn make() -> Result<Self, CredentialsError> {
        let key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new());
        let key = key.map_err(|_| CredentialsError::Make("the system's random number generator failed".into()))?;
        Self::from_pkcs8(key.as_ref().to_vec())
    }

    fn load(path: &Path) -> Result<Self, CredentialsError> {
        let pkcs8 = key_file::read(path).map_err(file_error(path))?;
        Self::from_pkcs8(pkcs8).map_err(|_| CredentialsError::InvalidKey(path.to_owned()))
    }

    fn from_pkcs8(pkcs8: Vec<u8>) -> Result<Self, CredentialsError> {
        let pair = Ed25519KeyPair::from_pkcs8(&pkcs8);
        let pair = pair.map_err(|error| CredentialsError::Make(format!("not an Ed25519 key: {error}")))?;
        Ok(SigningKey { pair, pkcs8 })
    }

    /// The public key.
    pub fn public_key(&self) -> PublicKey {
        let mut key = [0; 32];
        key.copy_from_slice(self.pair.public_key().as_ref());
        PublicKey(key)
    }

    /// Signs `bytes`.
    pub fn sign(&self, bytes: &[u8]) -> Signature {
        let mut signature = [0; 64];
        signature.copy_from_slice(self.pair.sign(bytes).as_ref());
        Signature(signature)
    }
}

/// An organisation's CA. It certifies only that organisation's nodes.
pub struct Authority {
    certificate: Vec<u8>,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Generates a CA.
    pub fn make(org: &OrgId) -> Result<Self, CredentialsError> {
        let mut params = Self::params(org)?;
        let key = generate_key()?;
        limit_validity(&mut params, from_now(365 * CA_YEARS));
        let certificate = params.self_signed(&key).map_err(failed)?.der().to_vec();
        Ok(Authority { certificate, issuer: Issuer::new(params, key) })
    }

    fn from_keys(org: &OrgId, key: KeyPair, certificate: Vec<u8>) -> Result<Self, CredentialsError> {
        Ok(Authority { certificate, issuer: Issuer::new(Self::params(org)?, key) })
    }

    fn params(org: &OrgId) -> Result<CertificateParams, CredentialsError> {
        let mut params = CertificateParams::new(Vec::new()).map_err(failed)?;
        params.distinguished_name.push(DnType::OrganizationName, org.as_str());
        params.distinguished_name.push(DnType::CommonName, format!("{org} nodes"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        Ok(params)
    }

    /// Returns the CA's own certificate, in DER form.
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// Issues a DER certificate for a node's TLS key. It is valid for two years, or until the node's signing key is
    /// replaced.
    pub fn certify(
        &self,
        org: &OrgId,
        node: NodeId,
        signing_key: &PublicKey,
        tls_key: &TlsKey,
    ) -> Result<Vec<u8>, CredentialsError> {
        self.certify_for(from_now(NODE_DAYS), org, node, signing_key, tls_key)
    }

    fn certify_for(
        &self,
        validity: Range<Duration>,
        org: &OrgId,
        node: NodeId,
        signing_key: &PublicKey,
        tls_key: &TlsKey,
    ) -> Result<Vec<u8>, CredentialsError> {
        let mut params = CertificateParams::new(vec![node_name(org.as_str(), node, signing_key)]).map_err(failed)?;
        limit_validity(&mut params, validity);
        params.distinguished_name.push(DnType::OrganizationName, org.as_str());
        params.distinguished_name.push(DnType::CommonName, format!("{org} node {node}"));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params.signed_by(tls_key, &self.issuer).map_err(failed)?.der().to_vec())
    }
}

/// The lifetime written into a CA's certificate. It is informational only: links trust a CA for as long as the network
/// names it.
const CA_YEARS: u32 = 20;
const NODE_DAYS: u32 = 2 * 365;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Returns a validity period that ends in `days` days. It begins a day ago, to allow for clocks that are behind ours.
/// Both ends are measured from 1970.
fn from_now(days: u32) -> Range<Duration> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    now.saturating_sub(DAY)..now + DAY * days
}

fn limit_validity(params: &mut CertificateParams, validity: Range<Duration>) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + validity.start;
    params.not_after = epoch + validity.end;
}

/// The public half of a node's TLS key: ECDSA over P-256.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsKey(Vec<u8>);

impl PublicKeyData for TlsKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        KEY_ALGORITHM
    }
}

/// A node's keys in their directory, as [`Identity::load`](waybill_identity::Identity::load) finds them.
pub struct NodeKeys {
    dir: PathBuf,
    signing: SigningKey,
    tls: TlsKey,
}

impl NodeKeys {
    /// The file of a node's certificate.
    pub const CERTIFICATE: &str = "tls.crt.der";
    const TLS_KEY: &str = "tls.key.der";

    /// Creates a node's keys in a directory, or loads them if the same node already has keys there.
    pub fn make(dir: &Path, org: OrgId, node: NodeId) -> Result<Self, CredentialsError> {
        let path = dir.join("signing.pk8");
        let tls_path = dir.join(Self::TLS_KEY);
        if path.exists() {
            let is_same = Self::owner(dir)? == (org, node);
            return Self::find(dir)?.filter(|_| is_same).ok_or_else(|| CredentialsError::Exists(dir.to_owned()));
        }
        fs::create_dir_all(dir).map_err(file_error(dir))?;
        let signing = SigningKey::make()?;
        let tls = make_tls_key(&tls_path)?;
        let name = format!("{org} {node}\n");
        files::replace(&dir.join("node"), name.as_bytes(), Readers::All).map_err(file_error(dir))?;
        // Written last: if it is missing, the keys are generated again.
        write_private(&path, &signing.pkcs8)?;
        Ok(NodeKeys { dir: dir.to_owned(), signing, tls })
    }

    /// Loads the keys in a directory, if it has any.
    pub fn find(dir: &Path) -> Result<Option<Self>, CredentialsError> {
        let path = dir.join("signing.pk8");
        if !path.exists() {
            return Ok(None);
        }
        let signing = SigningKey::load(&path)?;
        let tls = load_key_pair(&dir.join(Self::TLS_KEY))?;
        Ok(Some(NodeKeys { dir: dir.to_owned(), signing, tls: TlsKey(tls.der_bytes().to_vec()) }))
    }

    /// Signs with the key that the node uses for votes. Every preimage starts with its own domain tag.
    pub fn sign(&self, preimage: &[u8]) -> Signature {
        self.signing.sign(preimage)
    }

    /// Generates a new TLS key. The existing certificate becomes useless.
    pub fn renew_tls_key(&mut self) -> Result<(), CredentialsError> {
        self.tls = make_tls_key(&self.dir.join(Self::TLS_KEY))?;
        Ok(())
    }

    /// Returns whether a directory has certified keys that have never been used to start a node, and so are not yet
    /// bound to a journal.
    pub fn are_unused(dir: &Path) -> bool {
        dir.join(Self::CERTIFICATE).exists() && !Self::have_run(dir)
    }

    /// Returns whether a node has started with the keys in this directory, which binds them to its journal.
    pub fn have_run(dir: &Path) -> bool {
        dir.join("journal").exists()
    }

    /// Returns whether the keys in `dir` are bound to the journal in the directory `journal`.
    pub fn have_voted_with(dir: &Path, journal: &Path) -> bool {
        let note = fs::read_to_string(dir.join("journal")).unwrap_or_default();
        Journal::id_in(journal).is_ok_and(|id| id.is_some_and(|id| note.ends_with(&format!(" {id}\n"))))
    }

    /// The organisation and node whose keys are in a directory.
    pub fn owner(dir: &Path) -> Result<(OrgId, NodeId), CredentialsError> {
        let path = dir.join("node");
        let text = text_file::read(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => CredentialsError::NoKeys(dir.to_owned()),
            _ => file_error(&path)(error),
        })?;
        let owner = text.trim_end().split_once(' ').and_then(|(org, node)| {
            let org = OrgId::new(org).ok()?;
            let node = node.parse().ok()?;
            Some((org, NodeId(node)))
        });
        owner.ok_or_else(|| file_error(&path)(io::Error::other("not an organisation and a node's number")))
    }

    /// Like [`owner`](Self::owner). Returns `None` only if the directory has no keys.
    pub fn find_owner(dir: &Path) -> Result<Option<(OrgId, NodeId)>, CredentialsError> {
        match Self::owner(dir) {
            Err(CredentialsError::NoKeys(_)) => Ok(None),
            found => found.map(Some),
        }
    }

    /// The public key for its votes and envelopes.
    pub fn public_key(&self) -> PublicKey {
        self.signing.public_key()
    }

    /// The public key to certify.
    pub fn tls_key(&self) -> &TlsKey {
        &self.tls
    }

    /// Puts the certificate beside the keys.
    pub fn certify(&self, certificate: &[u8]) -> Result<(), CredentialsError> {
        let path = self.dir.join(Self::CERTIFICATE);
        files::replace(&path, certificate, Readers::All).map_err(file_error(&path))
    }
}

/// Replaces a key's file.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), CredentialsError> {
    key_file::write(path, bytes).map_err(file_error(path))
}

/// A new password or token: 192 random bits, as letters and digits.
pub fn generate_secret() -> Result<String, CredentialsError> {
    let random = ring::rand::generate::<[u8; 24]>(&SystemRandom::new());
    let random = random.map_err(|_| CredentialsError::Make("the system's random number generator failed".into()))?;
    Ok(random.expose().iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Generates a TLS key and writes it to its file. Returns the public key.
fn make_tls_key(path: &Path) -> Result<TlsKey, CredentialsError> {
    let key = generate_key()?;
    write_private(path, &key.serialize_der())?;
    Ok(TlsKey(key.der_bytes().to_vec()))
}

/// Generates a key for a certificate. The algorithm is explicit, because rcgen's default differs between its releases.
pub(crate) fn generate_key() -> Result<KeyPair, CredentialsError> {
    KeyPair::generate_for(KEY_ALGORITHM).map_err(failed)
}

fn load_key_pair(path: &Path) -> Result<KeyPair, CredentialsError> {
    let der = key_file::read(path).map_err(file_error(path))?;
    KeyPair::try_from(der).map_err(|_| CredentialsError::InvalidKey(path.to_owned()))
}

fn failed(error: rcgen::Error) -> CredentialsError {
    CredentialsError::Make(error.to_string())
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> CredentialsError {
    let path = path.to_owned();
    move |source| CredentialsError::File { path, source }
}
