//! This module implements an organisation's root, which can stay offline, and the request by which a node asks the root
//! to admit it.

use super::{Authority, CredentialsError, NodeKeys, SigningKey, TlsKey, file_error, load_key_pair, write_private};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::{Path, PathBuf};
use waybill_connector::backup::RootOpener;
use waybill_identity::proposal::Admission;
use waybill_ledger::genesis::{load_part, save_part};
use waybill_ledger::roster::Roster;
use waybill_node::joining::Approval;
use waybill_storage::files::{self, Readers};
use waybill_storage::text_file;
use waybill_types::digest::Hasher;
use waybill_types::network::{NetworkChange, NodeEntry, OrgEntry, OrganisationNodes};
use waybill_types::{Codec, NodeId, OrgId, PublicKey, Signature, hex};

/// A node's request to be admitted by its organisation's root, signed with the node's own key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    node: NodeEntry,
    tls_key: Bytes,
}

/// A request's file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestJson {
    organisation: String,
    node: u32,
    key: String,
    tls_key: String,
    peer_address: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    connector_address: Option<String>,
    signature: String,
}

impl Request {
    /// A request for a node with these `host:port` addresses.
    pub fn new(
        keys: &NodeKeys,
        org: OrgId,
        id: NodeId,
        peer_address: String,
        connector_address: Option<String>,
    ) -> Self {
        Self::of(keys, NodeEntry { id, org, key: keys.public_key(), peer_address, connector_address })
    }

    /// A request for the node with these keys and this entry.
    pub fn of(keys: &NodeKeys, node: NodeEntry) -> Self {
        Request { node, tls_key: keys.tls.0.clone().into() }
    }

    /// Returns the node's entry: its organisation, number, key and addresses.
    pub fn node(&self) -> &NodeEntry {
        &self.node
    }

    /// The key to certify.
    pub fn tls_key(&self) -> &Bytes {
        &self.tls_key
    }

    /// Signs the request with the node's key, and writes it to a file for the root.
    pub fn save(&self, keys: &NodeKeys, path: &Path) -> Result<(), CredentialsError> {
        let json = RequestJson {
            organisation: self.node.org.to_string(),
            node: self.node.id.0,
            key: hex::encode(&self.node.key.0),
            tls_key: hex::encode(&self.tls_key),
            peer_address: self.node.peer_address.clone(),
            connector_address: self.node.connector_address.clone(),
            signature: hex::encode(&keys.signing.sign(&self.signed()).0),
        };
        let text = serde_json::to_string_pretty(&json).unwrap_or_default() + "\n";
        files::replace(path, text.as_bytes(), Readers::All).map_err(file_error(path))
    }

    fn load(path: &Path) -> Result<Self, CredentialsError> {
        let text = text_file::read(path).map_err(file_error(path))?;
        let refused = |reason: String| CredentialsError::Request { path: path.to_owned(), reason };
        let damaged = |what: &str| refused(format!("{what}. Use an unchanged copy of what `waybill node init` wrote"));
        let json: RequestJson =
            serde_json::from_str(&text).map_err(|error| damaged(&format!("not a node's request: {error}")))?;
        let garbled = || damaged("its keys or its signature are garbled");
        let node = NodeEntry {
            id: NodeId(json.node),
            org: OrgId::new(&json.organisation).map_err(|error| refused(error.to_string()))?,
            key: PublicKey(hex::decode_array(&json.key).ok_or_else(garbled)?),
            peer_address: json.peer_address,
            connector_address: json.connector_address,
        };
        let request =
            Request { node, tls_key: hex::decode_array::<65>(&json.tls_key).ok_or_else(garbled)?.to_vec().into() };
        let signature = Signature(hex::decode_array(&json.signature).ok_or_else(garbled)?);
        if !request.node.key.verifies(&request.signed(), &signature) {
            return Err(damaged("the node has not signed this: it was altered in transit"));
        }
        Ok(request)
    }

    fn signed(&self) -> Vec<u8> {
        Hasher::digest(b"waybill-node-request-v1", &(self.node.clone(), self.tls_key.clone()).to_bytes()).0.to_vec()
    }
}

/// An organisation's offline root.
///
/// ```text
/// root.pk8            its Ed25519 key
/// ca.key.der          its CA's key
/// organisation.json   the public description: keys, CA and nodes, signed by the root
/// ```
pub struct Root {
    dir: PathBuf,
    key: SigningKey,
    pub(super) authority: Authority,
    part: OrganisationNodes,
}

impl Root {
    /// Creates a root in a directory that has none.
    pub fn make(dir: &Path, org: OrgId) -> Result<Self, CredentialsError> {
        let path = dir.join("root.pk8");
        if path.exists() {
            return Err(CredentialsError::Exists(dir.to_owned()));
        }
        fs::create_dir_all(dir).map_err(file_error(dir))?;
        let key = SigningKey::make()?;
        let authority = Authority::make(&org)?;
        write_private(&dir.join("ca.key.der"), &authority.issuer.key().serialize_der())?;
        let ca_certificate = authority.certificate.clone().into();
        let part = OrganisationNodes {
            org: OrgEntry { id: org, ca_certificate, root_key: key.public_key() },
            nodes: Vec::new(),
        };
        let root = Root { dir: dir.to_owned(), key, authority, part };
        root.save()?;
        // Written last: if it is missing, the root is generated again.
        write_private(&path, &root.key.pkcs8)?;
        Ok(root)
    }

    /// Loads the root from its directory.
    pub fn load(dir: &Path) -> Result<Self, CredentialsError> {
        let path = dir.join("root.pk8");
        if path.try_exists().is_ok_and(|exists| !exists) {
            return Err(CredentialsError::NoRoot(dir.to_owned()));
        }
        let key = SigningKey::load(&path)?;
        let part = load_part(&dir.join("organisation.json"))?;
        let certificate = part.org.ca_certificate.to_vec();
        let authority = Authority::from_keys(&part.org.id, load_key_pair(&dir.join("ca.key.der"))?, certificate)?;
        Ok(Root { dir: dir.to_owned(), key, authority, part })
    }

    /// The organisation's public description.
    pub fn part(&self) -> &OrganisationNodes {
        &self.part
    }

    /// The path of `organisation.json`.
    pub fn public_part(&self) -> PathBuf {
        self.dir.join("organisation.json")
    }

    /// Signs for the organisation.
    pub fn sign(&self, bytes: &[u8]) -> Signature {
        self.key.sign(bytes)
    }

    /// Returns the key that decrypts backups, or `None` if the root's key file has an unexpected layout. In the files
    /// that we write, the seed begins at byte 16 (RFC 8410, section 7).
    pub fn opener(&self) -> Option<RootOpener> {
        RootOpener::new(self.key.pkcs8.get(16..)?.first_chunk()?)
    }

    /// Adds a node to the public description, and issues its certificate. A node with the same number is replaced: it
    /// gets new keys or, if they are unchanged, only a new certificate.
    pub fn admit(&mut self, request: &Path) -> Result<Vec<u8>, CredentialsError> {
        let Request { node, tls_key } = Request::load(request)?;
        if node.org != self.part.org.id {
            let reason = format!("it belongs to {}, but this is the root of {}", node.org, self.part.org.id);
            return Err(CredentialsError::Request { path: request.to_owned(), reason });
        }
        let certificate = self.authority.certify(&node.org, node.id, &node.key, &TlsKey(tls_key.to_vec()))?;
        self.part.nodes.retain(|known| known.id != node.id);
        self.part.nodes.push(node);
        self.part.nodes.sort_by_key(|node| node.id);
        self.save()?;
        Ok(certificate)
    }

    /// Issues a node's certificate, and leaves the public description as it is.
    pub fn certify(&self, Request { node, tls_key }: &Request) -> Result<Vec<u8>, CredentialsError> {
        self.authority.certify(&self.part.org.id, node.id, &node.key, &TlsKey(tls_key.to_vec()))
    }

    /// Replaces the nodes in the public description with those that the network lists in `part`.
    pub fn adopt(&mut self, part: OrganisationNodes) -> Result<(), CredentialsError> {
        self.part.nodes = part.nodes;
        self.save()
    }

    /// Adds the root's signature to a change.
    pub fn consent(&self, roster: &Roster, change: &mut NetworkChange) {
        change.add_consent(&self.part.org.id, self.sign(&roster.to_sign(change).0));
    }

    /// Signs a proposed change, and certifies the node of ours that it admits.
    pub fn approve(
        &mut self,
        roster: &Roster,
        change: &NetworkChange,
        admission: Option<&Admission>,
    ) -> Result<Approval, CredentialsError> {
        let ours = &self.part.org;
        let is_about_us = change.part.org.id == self.part.org.id;
        if roster.part(&ours.id).is_none_or(|known| known.org != *ours) {
            return Err(CredentialsError::Unsigned("the network knows another root for this organisation"));
        }
        if is_about_us && change.part.org != *ours {
            return Err(CredentialsError::Unsigned(
                "the change replaces this root: that requires `waybill network sign --hand-over`",
            ));
        }
        let certificate = admission.filter(|_| is_about_us).map(|admission| {
            let is_new = |node: &&NodeEntry| node.id == admission.node && roster.owner(node.id).is_none();
            let node = change.part.nodes.iter().find(is_new).cloned();
            let node = node.ok_or(CredentialsError::Unsigned("the node to certify is not new in the change"))?;
            let certificate = Bytes::from(self.certify(&Request { node, tls_key: admission.tls_key.clone() })?);
            let signature = self.sign(&admission.signed(&certificate).0);
            Ok::<_, CredentialsError>((certificate, signature))
        });
        let approval =
            Approval { consent: self.sign(&roster.to_sign(change).0), certificate: certificate.transpose()? };
        self.follow(roster, change).map(|()| approval)
    }

    /// Keeps the public description in step with a change of our nodes, so that `waybill network join` does not undo it
    /// later.
    pub fn follow(
        &mut self,
        roster: &Roster,
        NetworkChange { part, .. }: &NetworkChange,
    ) -> Result<(), CredentialsError> {
        let has_other_nodes = !part.nodes.is_empty() && part.nodes != roster.nodes_of(&part.org.id);
        if part.org == self.part.org && has_other_nodes { self.adopt(part.clone()) } else { Ok(()) }
    }

    /// Removes a node from the public description.
    pub fn dismiss(&mut self, node: NodeId) -> Result<(), CredentialsError> {
        let before = self.part.nodes.len();
        self.part.nodes.retain(|known| known.id != node);
        if self.part.nodes.len() == before {
            let reason = format!("{} has no node {node}", self.part.org.id);
            return Err(CredentialsError::Request { path: self.public_part(), reason });
        }
        self.save()
    }

    fn save(&self) -> Result<(), CredentialsError> {
        Ok(save_part(&self.part, &self.public_part(), |bytes| self.key.sign(bytes))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_identity::{Directory, Identity, Peer, expiry_unix_s};
    use waybill_ledger::genesis::Genesis;

    fn request(dir: &Path, org: &str, id: u32) -> PathBuf {
        let org = OrgId::new(org).unwrap();
        let keys = NodeKeys::make(&dir.join(format!("node-{id}")), org.clone(), NodeId(id)).unwrap();
        let path = dir.join(format!("node-{id}.json"));
        Request::new(&keys, org, NodeId(id), format!("127.0.0.1:{id}"), None).save(&keys, &path).unwrap();
        path
    }

    #[test]
    fn a_node_that_the_root_has_admitted_is_known_to_the_others_by_its_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let acme = OrgId::new("acme").unwrap();
        drop(Root::make(&dir.path().join("root"), acme.clone()).unwrap());
        // A week later.
        let mut root = Root::load(&dir.path().join("root")).unwrap();
        let certificate = root.admit(&request(dir.path(), "acme", 1)).unwrap();
        fs::write(dir.path().join("node-1").join(NodeKeys::CERTIFICATE), &certificate).unwrap();
        let part = load_part(&root.public_part()).unwrap();
        let genesis = Genesis::of_parts("trade".into(), 1, vec![part], true, 50).unwrap();
        let keys = dir.path().join("node-1");
        assert_eq!(NodeKeys::owner(&keys).unwrap(), (acme.clone(), NodeId(1)));
        let identity = Identity::load(&keys, acme.clone(), NodeId(1)).unwrap();
        let directory = Directory::from_genesis(&genesis);
        assert_eq!(directory.node(NodeId(1)).map(|node| node.key), Some(identity.public_key()));
        assert_eq!(directory.peer(&[certificate.into()]).unwrap(), Peer { org: acme, node: NodeId(1) });
        identity.check_certificate(&directory).unwrap();
    }

    #[test]
    fn a_certificate_is_renewed_for_the_same_keys_and_tells_the_others_nothing_new() {
        let dir = tempfile::tempdir().unwrap();
        let mut root = Root::make(&dir.path().join("root"), OrgId::new("acme").unwrap()).unwrap();
        let first = root.admit(&request(dir.path(), "acme", 1)).unwrap();
        let told = fs::read(root.public_part()).unwrap();
        let genesis = Genesis::of_parts("trade".into(), 1, vec![root.part.clone()], true, 50).unwrap();
        // Whether the request was kept or is made again.
        let renewed = root.admit(&request(dir.path(), "acme", 1)).unwrap();
        assert_ne!(renewed, first);
        assert_eq!(fs::read(root.public_part()).unwrap(), told);
        let keys = dir.path().join("node-1");
        let directory = Directory::from_genesis(&genesis);
        fs::write(keys.join(NodeKeys::CERTIFICATE), &first).unwrap();
        let identity = Identity::load(&keys, OrgId::new("acme").unwrap(), NodeId(1)).unwrap();
        fs::write(keys.join(NodeKeys::CERTIFICATE), &renewed).unwrap();
        identity.reload(&directory).unwrap();
        assert_eq!(identity.certificate().to_vec(), renewed);
        // Two years, but for the time that the test takes.
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
        let days = (expiry_unix_s(&renewed.into()).unwrap() + 60 - now) / (24 * 60 * 60);
        assert_eq!(days, 2 * 365);
        // The certificate's own key changes without the node's.
        let mut made = NodeKeys::make(&keys, OrgId::new("acme").unwrap(), NodeId(1)).unwrap();
        made.renew_tls_key().unwrap();
        assert!(identity.reload(&directory).is_err(), "it has no certificate yet");
        let of_new_key = root.admit(&request(dir.path(), "acme", 1)).unwrap();
        assert_eq!(fs::read(root.public_part()).unwrap(), told);
        fs::write(keys.join(NodeKeys::CERTIFICATE), &of_new_key).unwrap();
        identity.reload(&directory).unwrap();
        // One that does not fit is not shown.
        let of_another = root.admit(&request(dir.path(), "acme", 2)).unwrap();
        fs::write(keys.join(NodeKeys::CERTIFICATE), of_another).unwrap();
        let shown = identity.certificate();
        assert!(identity.reload(&directory).unwrap_err().to_string().contains("key"));
        assert_eq!(identity.certificate(), shown);
    }

    #[test]
    fn a_node_has_its_next_signing_key_before_the_network_knows_it_by_that() {
        let dir = tempfile::tempdir().unwrap();
        let acme = OrgId::new("acme").unwrap();
        let mut root = Root::make(&dir.path().join("root"), acme.clone()).unwrap();
        let mut admitted = |place: &str| {
            let place = dir.path().join(place);
            let certificate = root.admit(&request(&place, "acme", 1)).unwrap();
            fs::write(place.join("node-1").join(NodeKeys::CERTIFICATE), certificate).unwrap();
            (place.join("node-1"), root.part.clone())
        };
        let (first, before) = admitted("first");
        let (second, after) = admitted("second");
        let directory = Directory::from_genesis(&Genesis::of_parts("trade".into(), 1, vec![before], true, 50).unwrap());
        let load = || Identity::load(&first, acme.clone(), NodeId(1)).unwrap();
        let identity = load();
        let late = load();
        let old = identity.public_key();
        let shown = identity.certificate();

        fs::rename(&second, first.join("next")).unwrap();
        identity.reload(&directory).unwrap();
        identity.follow(&directory);
        assert_eq!((identity.public_key(), identity.certificate()), (old, shown), "nobody knows it by the next one");
        directory.update(&[after]);
        identity.follow(&directory);
        // So does a node that starts now.
        let started = load();
        started.follow(&directory);
        let new = started.public_key();
        assert_ne!(new, old);
        assert_eq!((identity.public_key(), identity.certificate()), (new, started.certificate()));
        assert!(started.has(&old));
        identity.check_certificate(&directory).unwrap();
        assert!(new.verifies(b"a vote", &identity.sign(b"a vote")) && !new.verifies(b"a vote", &late.sign(b"a vote")));
        // A ledger may not have gone on yet.
        assert!(identity.has(&old) && old.verifies(b"a vote", &identity.sign_as(&old, b"a vote")));
        identity.reload(&directory).unwrap();
        assert!(late.reload(&directory).unwrap_err().to_string().contains("restart the node"));
        // When they all have, it takes the place of the old one.
        for file in fs::read_dir(first.join("next")).unwrap() {
            let file = file.unwrap();
            fs::rename(file.path(), first.join(file.file_name())).unwrap();
        }
        identity.reload(&directory).unwrap();
        assert_eq!((identity.public_key(), load().public_key()), (new, new));
    }

    #[test]
    fn a_request_that_was_altered_or_is_anothers_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut root = Root::make(&dir.path().join("root"), OrgId::new("acme").unwrap()).unwrap();
        let foreign = root.admit(&request(dir.path(), "globex", 2)).unwrap_err().to_string();
        assert!(foreign.contains("it belongs to globex, but this is the root of acme"), "{foreign}");
        let path = request(dir.path(), "acme", 3);
        let altered = fs::read_to_string(&path).unwrap().replace("127.0.0.1:3", "127.0.0.1:4");
        fs::write(&path, altered).unwrap();
        assert!(root.admit(&path).unwrap_err().to_string().contains("altered in transit"));
        assert!(load_part(&root.public_part()).unwrap().nodes.is_empty());
    }

    #[test]
    fn keys_are_never_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let acme = OrgId::new("acme").unwrap();
        Root::make(dir.path(), acme.clone()).unwrap();
        assert!(matches!(Root::make(dir.path(), acme.clone()), Err(CredentialsError::Exists(_))));
        let keys = NodeKeys::make(dir.path(), acme.clone(), NodeId(1)).unwrap();
        assert!(matches!(NodeKeys::make(dir.path(), acme.clone(), NodeId(2)), Err(CredentialsError::Exists(_))));
        // Asked again, it has them still: a request that was lost can be made anew.
        let again = NodeKeys::make(dir.path(), acme, NodeId(1)).unwrap();
        assert_eq!((again.public_key(), again.tls_key()), (keys.public_key(), keys.tls_key()));
    }

    #[test]
    fn who_calls_anothers_authority_its_own_does_not_get_in_the_way_of_its_nodes() {
        let dir = tempfile::tempdir().unwrap();
        let part = |name: &str, id: u32| {
            let mut root = Root::make(&dir.path().join(name), OrgId::new(name).unwrap()).unwrap();
            let certificate = root.admit(&request(dir.path(), name, id)).unwrap();
            (root.part, certificate)
        };
        let (honest, certificate) = part("globex", 1);
        let (mut liar, _) = part("acme", 2);
        liar.org.ca_certificate = honest.org.ca_certificate.clone();
        let genesis = Genesis::of_parts("trade".into(), 1, vec![liar, honest], true, 50).unwrap();
        let peer = Directory::from_genesis(&genesis).peer(&[certificate.into()]).unwrap();
        assert_eq!(peer, Peer { org: OrgId::new("globex").unwrap(), node: NodeId(1) });
    }
}
