//! The public description of a network's organisations and nodes, and changes to it.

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
    /// The organisation that runs it.
    pub org: OrgId,
    /// The key that verifies its votes and envelopes.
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

/// An organisation and its nodes: the content of its `organisation.json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrganisationNodes {
    /// The organisation.
    pub org: OrgEntry,
    /// Its nodes, in ascending order of id.
    pub nodes: Vec<NodeEntry>,
}
codec_struct!(OrganisationNodes { org, nodes });

/// The organisations that founded a network, and their approval threshold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founding {
    /// Its organisations, in ascending order of name.
    pub parts: Vec<OrganisationNodes>,
    /// More than this percentage of the organisations must approve when one joins or leaves. 50 means a simple
    /// majority.
    pub approval_percent: u8,
}
codec_struct!(Founding { parts, approval_percent });

impl Founding {
    /// The digest that binds root-key signatures to this network.
    pub fn digest(&self) -> Digest {
        Hasher::digest(b"waybill-founding-v1", &self.to_bytes())
    }
}

/// A change to one organisation: it joins, changes its nodes or keys, or leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkChange {
    /// Prevents replay of a signed change. Counts from 1. Changes that need other organisations' approval share one
    /// counter. Each organisation has a separate counter for changes that it makes alone, so that it cannot invalidate
    /// the others' pending changes.
    pub revision: u64,
    /// The organisation after the change. An empty list of nodes means that it leaves.
    pub part: OrganisationNodes,
    /// The approving organisations, by name, with their root keys' signatures over [`NetworkChange::signed`].
    pub consents: Vec<(OrgId, Signature)>,
}
codec_struct!(NetworkChange { revision, part, consents });

impl NetworkChange {
    /// The digest that root keys sign. `founding` is the [`Founding::digest`], which binds the approval to one network.
    pub fn signed(&self, founding: &Digest) -> Digest {
        let mut hasher = Hasher::new(b"waybill-network-change-v1");
        hasher.update(&founding.0);
        hasher.update(&self.revision.to_bytes());
        hasher.update(&self.part.to_bytes());
        hasher.finish()
    }
}
