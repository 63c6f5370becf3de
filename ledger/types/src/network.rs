//! Who is in a network: organisations with their nodes, as everybody knows them, and how that changes.

use crate::Codec;
use crate::codec_struct;
use crate::digest::{Digest, Hasher};
use crate::ids::{NodeId, OrgId};
use crate::keys::{PublicKey, Signature};
use crate::membership::Member;
use alloc::{string::String, vec::Vec};
use bytes::Bytes;

/// An organisation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrgEntry {
    /// Its name.
    pub id: OrgId,
    /// Its CA certificate (X.509, DER): issues the certificates of its nodes and connectors.
    pub ca_certificate: Bytes,
    /// Its offline root key.
    pub root_key: PublicKey,
}
codec_struct!(OrgEntry { id, ca_certificate, root_key });

/// A node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEntry {
    /// Its number, unique in the network; also its Kafka broker id.
    pub id: NodeId,
    /// Whose it is.
    pub org: OrgId,
    /// What its votes and envelopes verify with.
    pub key: PublicKey,
    /// Where other nodes reach it, `host:port`.
    pub peer_address: String,
    /// Where other organisations' connectors pull from it, `host:port`; none for a witness.
    pub connector_address: Option<String>,
}
codec_struct!(NodeEntry { id, org, key, peer_address, connector_address });

impl NodeEntry {
    /// The node as a signer.
    pub fn member(&self) -> Member {
        Member { node: self.id, org: self.org.clone(), key: self.key }
    }
}

/// What an organisation brings to a network: itself and its nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrganisationNodes {
    /// The organisation.
    pub org: OrgEntry,
    /// Its nodes, in ascending order of id.
    pub nodes: Vec<NodeEntry>,
}
codec_struct!(OrganisationNodes { org, nodes });

/// How a network began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founding {
    /// Its organisations, in ascending order of name.
    pub parts: Vec<OrganisationNodes>,
    /// More than this share of the organisations, in percent, must agree that one joins or leaves: 50 is the majority.
    pub approval_percent: u8,
}
codec_struct!(Founding { parts, approval_percent });

impl Founding {
    /// Names it in what roots sign.
    pub fn digest(&self) -> Digest {
        Hasher::digest(b"waybill-founding-v1", &self.to_bytes())
    }
}

/// A change of one organisation: it joins, has other nodes or keys from now on, or leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkChange {
    /// So nothing that was signed can come twice: 1 for the first change of its kind, 2 for the second. What others must approve
    /// is counted together, and what is an organisation's own business for itself, so that nobody can get in the others' way.
    pub revision: u64,
    /// The organisation from now on; one without nodes has left.
    pub part: OrganisationNodes,
    /// Who agrees, by name: the roots' signatures over [`NetworkChange::signed`].
    pub consents: Vec<(OrgId, Signature)>,
}
codec_struct!(NetworkChange { revision, part, consents });

impl NetworkChange {
    /// What the roots sign. `founding` is the [`Founding::digest`]: a consent is for one network.
    pub fn signed(&self, founding: &Digest) -> Digest {
        let mut hasher = Hasher::new(b"waybill-network-change-v1");
        hasher.update(&founding.0);
        hasher.update(&self.revision.to_bytes());
        hasher.update(&self.part.to_bytes());
        hasher.finish()
    }
}
