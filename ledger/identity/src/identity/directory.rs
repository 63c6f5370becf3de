//! The directory lists the network's current organisations and nodes.
//!
//! A node consults it to decide which certificates to accept, which keys verify a peer's signatures, and where to dial.

use super::handshake::{self, Handshake};
use super::refusal::Refusal;
use super::{Identity, IdentityError, Peer, node_name, place};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use waybill_ledger::genesis::Genesis;
use waybill_types::network::OrganisationNodes;
use waybill_types::{NodeEntry, NodeId, OrgId, PublicKey, Signature};
use webpki::{EndEntityCert, KeyUsage};

/// A callback for changes to the directory.
pub type Watcher = Box<dyn Fn() + Send + Sync>;

/// The organisations' CAs and their nodes, as they are now.
#[derive(derive_more::Debug)]
#[debug("{:?}", self.known())]
pub struct Directory {
    /// Shared with the certificate verifiers of handshakes.
    known: Arc<RwLock<Arc<Known>>>,
    version: AtomicU64,
    watchers: Mutex<Vec<Watcher>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Known {
    authorities: BTreeMap<OrgId, Bytes>,
    nodes: BTreeMap<NodeId, Arc<Listed>>,
    /// Previous keys of nodes that links still accept.
    tolerated: BTreeSet<(NodeId, PublicKey)>,
    accepts_expired: bool,
    /// The nodes that we link to; all if `None`.
    linked: Option<BTreeSet<NodeId>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Listed {
    /// The entry as the network lists it.
    agreed: NodeEntry,
    /// A copy of `agreed`, with any addresses that `set_addresses` has overridden.
    entry: NodeEntry,
}

/// The properties of a node that a link depends on. The link is closed if any of them changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkTarget {
    /// The node's organisation.
    pub org: OrgId,
    /// Where the node is dialled.
    pub address: String,
    key: PublicKey,
    authority: Option<Bytes>,
}

/// A peer whose certificate was accepted.
#[derive(Debug)]
pub struct Admitted {
    /// The peer's organisation and node.
    pub peer: Peer,
    certificates: Vec<CertificateDer<'static>>,
    at: UnixTime,
    /// The directory version against which it was last checked.
    version: AtomicU64,
}

impl Directory {
    /// Creates a directory with the members in the genesis.
    pub fn from_genesis(genesis: &Genesis) -> Arc<Self> {
        let directory = Directory { known: Arc::default(), version: AtomicU64::new(0), watchers: Mutex::default() };
        directory.update(&genesis.founding().parts);
        Arc::new(directory)
    }

    /// Replaces the list of organisations and nodes. Anyone not listed is removed. Addresses from
    /// [`set_addresses`](Self::set_addresses) are kept for nodes whose entry is unchanged.
    pub fn update<'a>(&self, parts: impl IntoIterator<Item = &'a OrganisationNodes>) {
        let parts = Vec::from_iter(parts);
        self.change(|known| {
            let authority = |part: &OrganisationNodes| (part.org.id.clone(), part.org.ca_certificate.clone());
            let listed = |agreed: &NodeEntry| {
                let same = known.nodes.get(&agreed.id).filter(|listed| listed.agreed == *agreed).cloned();
                (agreed.id, same.unwrap_or_else(|| Arc::new(Listed { agreed: agreed.clone(), entry: agreed.clone() })))
            };
            Known {
                authorities: parts.iter().copied().map(authority).collect(),
                nodes: parts.iter().flat_map(|part| &part.nodes).map(listed).collect(),
                tolerated: known.tolerated.clone(),
                accepts_expired: known.accepts_expired,
                linked: known.linked.clone(),
            }
        });
    }

    /// Sets the previous keys that are still accepted from nodes.
    pub fn tolerate(&self, tolerated: BTreeSet<(NodeId, PublicKey)>) {
        if self.known().tolerated != tolerated {
            self.change(|known| Known { tolerated, ..known.clone() });
        }
    }

    /// Limits the [`link_targets`](Self::link_targets) to these nodes, or lifts that limit.
    pub fn link_only(&self, linked: Option<BTreeSet<NodeId>>) {
        if self.known().linked != linked {
            self.change(|known| Known { linked, ..known.clone() });
        }
    }

    /// Makes the directory accept expired certificates too. The certificates of `waybill dev` cannot be renewed,
    /// because that command does not keep its CA keys.
    pub fn accept_expired(&self) {
        self.change(|known| Known { accepts_expired: true, ..known.clone() });
    }

    /// Overrides a node's addresses. Its keys and certificates are unaffected.
    pub fn set_addresses(&self, node: NodeId, peer_address: String, connector_address: Option<String>) {
        self.change(|known| {
            let mut nodes = known.nodes.clone();
            if let Some(Listed { entry, .. }) = nodes.get_mut(&node).map(Arc::make_mut) {
                entry.peer_address = peer_address;
                entry.connector_address = connector_address;
            }
            Known { nodes, ..known.clone() }
        });
    }

    fn change(&self, change: impl FnOnce(&Known) -> Known) {
        let mut known = self.known.write();
        let changed = change(&known);
        if changed == **known {
            return;
        }
        *known = Arc::new(changed);
        self.version.fetch_add(1, Ordering::Release);
        drop(known);
        self.watchers.lock().iter().for_each(|watcher| watcher());
    }

    /// Increases with each change.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Calls `watcher` after each change, on the thread that makes it. It must return quickly and must not call
    /// `subscribe`.
    pub fn subscribe(&self, watcher: Watcher) {
        self.watchers.lock().push(watcher);
    }

    /// Looks up a node.
    pub fn node(&self, node: NodeId) -> Option<NodeEntry> {
        self.known().nodes.get(&node).map(|listed| listed.entry.clone())
    }

    /// Every node.
    pub fn nodes(&self) -> Vec<(NodeId, NodeEntry)> {
        self.known().nodes.iter().map(|(id, listed)| (*id, listed.entry.clone())).collect()
    }

    /// The [`LinkTarget`] of every node that we link to.
    pub fn link_targets(&self) -> BTreeMap<NodeId, LinkTarget> {
        let known = self.known();
        let target = |(node, listed): (&NodeId, &Arc<Listed>)| {
            let entry = &listed.entry;
            let authority = known.authorities.get(&entry.org).cloned();
            (
                *node,
                LinkTarget { org: entry.org.clone(), address: entry.peer_address.clone(), key: entry.key, authority },
            )
        };
        let is_linked = |node: &NodeId| known.linked.as_ref().is_none_or(|linked| linked.contains(node));
        known.nodes.iter().filter(|(node, _)| is_linked(node)).map(target).collect()
    }

    /// Whether a node signed this message, with its current key or a tolerated previous one.
    pub fn has_signed(&self, node: NodeId, message: &[u8], signature: &Signature) -> bool {
        let known = self.known();
        let earlier = known.tolerated.iter().filter(|(tolerated, _)| *tolerated == node).map(|(_, key)| key);
        let now = known.nodes.get(&node).map(|listed| &listed.entry.key);
        now.is_some_and(|now| {
            earlier.chain([now]).any(|key| waybill_ledger::signatures::verify(key, message, signature))
        })
    }

    /// Where a node's connector serves pulls.
    pub fn connector_address(&self, node: NodeId) -> Option<String> {
        self.known().nodes.get(&node).and_then(|listed| listed.entry.connector_address.clone())
    }

    /// An organisation's nodes that have a connector.
    pub fn connectors_of(&self, org: &OrgId) -> Vec<NodeId> {
        let known = self.known();
        let entries = known.nodes.values().map(|listed| &listed.entry);
        entries.filter(|entry| entry.org == *org && entry.connector_address.is_some()).map(|entry| entry.id).collect()
    }

    /// Returns the node whose connector stores the payloads that `node` sent. This is `node` itself, unless it has left
    /// or no longer has a connector. In that case it is the organisation's newest node with a connector, which was
    /// given the payloads or has copies.
    pub fn holder(&self, node: NodeId, org: &OrgId) -> NodeId {
        let known = self.known();
        if known.nodes.get(&node).is_some_and(|listed| listed.entry.connector_address.is_some()) {
            return node;
        }
        let mut heirs = known.nodes.values().map(|listed| &listed.entry);
        let heir = heirs.rfind(|entry| entry.org == *org && entry.connector_address.is_some());
        heir.map_or(node, |entry| entry.id)
    }

    /// The TLS server name for dialling a node.
    pub fn server_name(&self, node: NodeId) -> Result<ServerName<'static>, IdentityError> {
        let entry = self.node(node).ok_or(IdentityError::NotListed(node))?;
        ServerName::try_from(place(entry.org.as_str(), node)).map_err(|_| IdentityError::NotListed(node))
    }

    /// The TLS configuration for one connection to `node`. It presents our certificate and accepts only that node's.
    pub fn client_config(&self, identity: &Identity, node: NodeId) -> Result<Handshake<ClientConfig>, IdentityError> {
        handshake::dial(self.known.clone(), identity, node)
    }

    /// The TLS configuration for one incoming connection. It accepts the certificate of any node of the network;
    /// [`Self::admit`] then identifies the peer.
    pub fn server_config(&self, identity: &Identity) -> Result<Handshake<ServerConfig>, IdentityError> {
        handshake::accept(self.known.clone(), identity)
    }

    /// Identifies a peer by its certificates. The handshake must already have proved possession of the key.
    pub fn peer(&self, certificates: &[CertificateDer<'_>]) -> Result<Peer, Refusal> {
        self.peer_at(certificates, UnixTime::now())
    }

    /// Like [`peer`](Self::peer), for a long-lived connection that must be [rechecked](Self::still_admits) when the
    /// directory changes.
    pub fn admit(&self, certificates: &[CertificateDer<'_>]) -> Result<Admitted, Refusal> {
        let version = self.version();
        let at = UnixTime::now();
        let peer = self.peer_at(certificates, at)?;
        let certificates = certificates.iter().cloned().map(CertificateDer::into_owned).collect();
        Ok(Admitted { peer, certificates, at, version: version.into() })
    }

    /// Rechecks a peer's certificates against the current directory. Expiry since the handshake does not end a
    /// connection. Very cheap while the directory is unchanged.
    pub fn still_admits(&self, admitted: &Admitted) -> Result<(), Refusal> {
        let version = self.version();
        if admitted.version.load(Ordering::Relaxed) == version {
            return Ok(());
        }
        if self.peer_at(&admitted.certificates, admitted.at)? != admitted.peer {
            return Err(Refusal::Revoked(admitted.peer.clone()));
        }
        admitted.version.store(version, Ordering::Relaxed);
        Ok(())
    }

    fn peer_at(&self, certificates: &[CertificateDer<'_>], at: UnixTime) -> Result<Peer, Refusal> {
        let (leaf, intermediates) = certificates.split_first().ok_or(Refusal::UnknownIssuer)?;
        self.known().recognise(leaf, intermediates, KeyUsage::client_auth(), at)
    }

    /// Checks that nodes with the same directory would accept `shown` as this node's certificate.
    pub(super) fn check(&self, identity: &Identity, shown: &CertifiedKey) -> Result<(), IdentityError> {
        shown.keys_match().map_err(IdentityError::OwnCertificate)?;
        let found = self.peer(&shown.cert).map_err(IdentityError::OwnRefused)?;
        if found.node != identity.node {
            return Err(IdentityError::OwnRefused(Refusal::AnotherNode { found, dialled: identity.node }));
        }
        Ok(())
    }

    fn known(&self) -> Arc<Known> {
        self.known.read().clone()
    }
}

impl Known {
    /// Identifies the node that a certificate belongs to.
    pub(super) fn recognise(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<Peer, Refusal> {
        let certificate = EndEntityCert::try_from(leaf).map_err(|_| Refusal::UnknownIssuer)?;
        // There can be several issuers if one organisation lists another's CA as its own. That must not lock out the
        // other's nodes.
        let issued = |(org, authority)| Some((org, issued_by(&certificate, intermediates, authority, usage, now)?));
        // Trying a thousand CAs is slow, and only the CA of the organisation that the certificate names can admit it,
        // so try that first. See `node_name` for the form of the name.
        let named = certificate.valid_dns_names().filter_map(|name| OrgId::new(name.split('.').nth(2)?).ok());
        let named = named.collect::<BTreeSet<_>>().into_iter().filter_map(|org| self.authorities.get_key_value(&org));
        let mut issuers: BTreeMap<&OrgId, Validity> = named.filter_map(issued).collect();
        if issuers.is_empty() {
            issuers = self.authorities.iter().filter_map(issued).collect();
        }
        let (first, _) = issuers.first_key_value().ok_or(Refusal::UnknownIssuer)?;
        let nodes = || {
            let of_issuer = |listed: &&Arc<Listed>| issuers.contains_key(&listed.agreed.org);
            self.nodes.values().filter(of_issuer).map(|listed| &listed.entry)
        };
        let names_key = |entry: &NodeEntry, key: &PublicKey| {
            ServerName::try_from(node_name(entry.org.as_str(), entry.id, key))
                .is_ok_and(|name| certificate.verify_is_valid_for_subject_name(&name).is_ok())
        };
        let names = |entry: &&NodeEntry| {
            let mut tolerated = self.tolerated.iter().filter(|(node, _)| *node == entry.id);
            names_key(entry, &entry.key) || tolerated.any(|(_, key)| names_key(entry, key))
        };
        let peer = |entry: &NodeEntry| Peer { org: entry.org.clone(), node: entry.id };
        if let Some(entry) = nodes().find(names) {
            return match issuers.get(&entry.org) {
                Some(Validity::Over) if !self.accepts_expired => Err(Refusal::Expired(peer(entry))),
                Some(Validity::ToCome) => Err(Refusal::NotValidYet(peer(entry))),
                _ => Ok(peer(entry)),
            };
        }
        // The certificate is refused either way. What follows only picks the reason.
        let names_old_key = |entry: &&NodeEntry| {
            let place = place(entry.org.as_str(), entry.id);
            certificate.valid_dns_names().any(|name| name.split_once('.').is_some_and(|(_, rest)| rest == place))
        };
        Err(nodes()
            .find(names_old_key)
            .map_or_else(|| Refusal::UnknownNode { org: (*first).clone() }, |entry| Refusal::Revoked(peer(entry))))
    }
}

/// Whether a certificate is valid at the time of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Validity {
    Now,
    Over,
    ToCome,
}

/// Returns `None` if this CA did not issue the certificate. Recognises the issuer even outside the validity period.
fn issued_by(
    certificate: &EndEntityCert<'_>,
    intermediates: &[CertificateDer<'_>],
    authority: &Bytes,
    usage: KeyUsage,
    now: UnixTime,
) -> Option<Validity> {
    let authority = CertificateDer::from(&authority[..]);
    let anchors = [webpki::anchor_from_trusted_cert(&authority).ok()?];
    let verify = |at| {
        let algorithms = webpki::ALL_VERIFICATION_ALGS;
        certificate.verify_for_usage(algorithms, &anchors, intermediates, at, usage, None, None).map(drop)
    };
    let (validity, at) = match verify(now) {
        Ok(()) => return Some(Validity::Now),
        Err(webpki::Error::CertExpired { not_after, .. }) => (Validity::Over, not_after),
        Err(webpki::Error::CertNotValidYet { not_before, .. }) => (Validity::ToCome, not_before),
        Err(_) => return None,
    };
    verify(at).is_ok().then_some(validity)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use waybill_types::OrgEntry;

    fn part(name: &str, nodes: &[(u32, u8, &str)]) -> OrganisationNodes {
        let org = OrgId::new(name).unwrap();
        let node = |&(id, key, address): &(u32, u8, &str)| NodeEntry {
            id: NodeId(id),
            org: org.clone(),
            key: PublicKey([key; 32]),
            peer_address: address.into(),
            connector_address: None,
        };
        let nodes = nodes.iter().map(node).collect();
        let root_key = PublicKey([0; 32]);
        OrganisationNodes {
            org: OrgEntry { id: org.clone(), ca_certificate: Bytes::from_static(b"a CA"), root_key },
            nodes,
        }
    }

    #[test]
    fn an_address_that_was_noted_lasts_until_the_network_says_something_new_of_the_node() {
        let directory = Directory { known: Arc::default(), version: AtomicU64::new(0), watchers: Mutex::default() };
        let told = Arc::new(AtomicU64::new(0));
        let count = told.clone();
        directory.subscribe(Box::new(move || {
            count.fetch_add(1, Ordering::Relaxed);
        }));
        let address = |node| directory.node(NodeId(node)).map(|entry| entry.peer_address);

        directory.update(&[part("acme", &[(1, 1, "a:1")]), part("globex", &[(2, 2, "g:2")])]);
        directory.set_addresses(NodeId(1), "here:1".into(), None);
        directory.set_addresses(NodeId(2), "here:2".into(), None);
        directory.update(&[part("acme", &[(1, 1, "a:1")]), part("globex", &[(2, 2, "g:2"), (3, 3, "g:3")])]);
        assert_eq!([1, 2, 3].map(address), ["here:1", "here:2", "g:3"].map(|address| Some(address.to_owned())));
        assert_eq!((directory.version(), told.load(Ordering::Relaxed)), (4, 4));

        directory.update(&[part("globex", &[(2, 9, "g:2"), (3, 3, "g:3")])]);
        assert_eq!([1, 2, 3].map(address), [None, Some("g:2".to_owned()), Some("g:3".to_owned())]);
        assert_eq!(directory.node(NodeId(2)).map(|node| node.key), Some(PublicKey([9; 32])));

        // Repeating an update changes nothing.
        directory.update(&[part("globex", &[(2, 9, "g:2"), (3, 3, "g:3")])]);
        assert_eq!((directory.version(), told.load(Ordering::Relaxed)), (5, 5));
    }

    #[test]
    fn what_a_node_that_is_gone_has_sent_its_organisations_next_one_has() {
        let directory = Directory { known: Arc::default(), version: AtomicU64::new(0), watchers: Mutex::default() };
        let mut acme = part("acme", &[(1, 1, "a:1"), (2, 2, "a:2"), (5, 5, "a:5")]);
        acme.nodes[1].connector_address = Some("a:20".into());
        acme.nodes[2].connector_address = Some("a:50".into());
        directory.update(&[acme, part("globex", &[(3, 3, "g:3")])]);
        let holder = |node, org| directory.holder(NodeId(node), &OrgId::new(org).unwrap()).0;
        assert_eq!([holder(2, "acme"), holder(4, "acme")], [2, 5]);
        assert_eq!(holder(1, "acme"), 5, "it has no connector any more");
        assert_eq!(holder(4, "globex"), 4, "nobody has it");
    }
}
