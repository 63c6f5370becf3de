//! Describes a network's organisations and nodes, and the changes to them.
//!
//! Everything here is public: it holds names, addresses, certificates and public keys.

use crate::codec::{Codec, DecodeError, Reader, decode_items};
use crate::digest::{Digest, Hasher};
use crate::ids::{NodeId, OrgId};
use crate::keys::{PublicKey, Signature};
use crate::membership::Member;
use crate::{codec_enum, codec_struct};
use alloc::{string::String, vec::Vec};
use bytes::Bytes;

/// The public description of an organisation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrgEntry {
    /// The organisation's name, which is unique in the network.
    pub id: OrgId,
    /// The organisation's CA certificate (X.509, DER). That CA issues the certificates of its nodes and connectors.
    pub ca_certificate: Bytes,
    /// The public half of the organisation's offline root key.
    pub root_key: PublicKey,
}
codec_struct!(OrgEntry { id, ca_certificate, root_key });

/// The public description of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEntry {
    /// The node's number, which is unique in the network and is also its Kafka broker id.
    pub id: NodeId,
    /// The organisation that runs it.
    pub org: OrgId,
    /// The key that verifies its votes and envelopes.
    pub key: PublicKey,
    /// Where other nodes reach it, `host:port`. Empty if it only dials out.
    pub peer_address: String,
    /// Where other organisations' connectors pull from it, `host:port`; none for a witness. Empty if it only dials out.
    pub connector_address: Option<String>,
}
codec_struct!(NodeEntry { id, org, key, peer_address, connector_address });

impl NodeEntry {
    /// The `host:port` of `internal:host:port`, which only the nodes of the same organisation dial. `internal:9094` is
    /// a host and a port.
    pub fn internal(address: &str) -> Option<&str> {
        address.strip_prefix("internal:").filter(|rest| rest.contains(':'))
    }

    /// The node as a signer.
    pub fn member(&self) -> Member {
        Member { node: self.id, org: self.org.clone(), key: self.key }
    }

    /// Whether other organisations can dial it.
    pub fn is_reachable(&self) -> bool {
        !self.peer_address.is_empty() && Self::internal(&self.peer_address).is_none()
    }
}

/// What an organisation does for the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    /// The organisation sequences the system ledger and others' topics, keeps the global ledger, acts as a witness, and
    /// approves joins.
    Core,
    /// The organisation takes part only in the topics that concern it.
    Member,
    /// A member that has asked to vote on the topics to which it is a party.
    Voter,
}
codec_enum!(Role { 1 => Core, 2 => Member, 3 => Voter });

impl core::str::FromStr for Role {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "core" => Ok(Role::Core),
            "member" => Ok(Role::Member),
            "voter" => Ok(Role::Voter),
            _ => Err("a role is core, member or voter"),
        }
    }
}

/// An organisation and its nodes: the content of its `organisation.json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrganisationNodes {
    /// The organisation's name, CA certificate and root key.
    pub org: OrgEntry,
    /// The organisation's nodes, in ascending order of id.
    pub nodes: Vec<NodeEntry>,
}
codec_struct!(OrganisationNodes { org, nodes });

/// The organisations that founded a network, and their approval threshold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founding {
    /// The founding organisations with their nodes, in ascending order of name.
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
    /// A counter that prevents the replay of a signed change. It counts from 1. Changes that need other organisations'
    /// approval share one counter. Each organisation has a separate counter for the changes that it makes alone, so
    /// that it cannot invalidate the others' pending changes. An organisation's approved changes that name a role use a
    /// third counter, which counts from 1,000,000,001.
    pub revision: u64,
    /// The organisation after the change. An empty list of nodes means that it leaves.
    pub part: OrganisationNodes,
    /// The organisation's role after the change. With `None`, an existing organisation keeps its role, and a newcomer
    /// joins the core.
    pub role: Option<Role>,
    /// The approving organisations, by name, with their root keys' signatures over [`NetworkChange::signed`].
    pub consents: Vec<(OrgId, Signature)>,
}

impl Codec for NetworkChange {
    fn encode(&self, out: &mut Vec<u8>) {
        self.revision.encode(out);
        self.part.encode(out);
        let mark = if self.role.is_some() { Self::ROLE_FOLLOWS } else { 0 };
        (self.consents.len() as u32 | mark).encode(out);
        self.role.iter().for_each(|role| role.encode(out));
        self.consents.iter().for_each(|consent| consent.encode(out));
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let revision = Codec::decode(input)?;
        let part = Codec::decode(input)?;
        let length = u32::decode(input)?;
        let role = if length & Self::ROLE_FOLLOWS == 0 { None } else { Some(Role::decode(input)?) };
        let consents = decode_items(input, length & !Self::ROLE_FOLLOWS, Codec::decode)?;
        Ok(NetworkChange { revision, part, role, consents })
    }
}

impl NetworkChange {
    /// A flag in the encoded number of consents, which says that a role follows. No list is that long, so releases
    /// before 0.3 fail to decode it.
    const ROLE_FOLLOWS: u32 = 0x8000_0000;

    /// Adds an organisation's signature, in place of an earlier one.
    pub fn add_consent(&mut self, org: &OrgId, signature: Signature) {
        self.consents.retain(|(signer, _)| signer != org);
        self.consents.push((org.clone(), signature));
        self.consents.sort_by(|left, right| left.0.cmp(&right.0));
    }

    /// The digest that root keys sign. `founding` is the [`Founding::digest`], which binds the approval to one network.
    pub fn signed(&self, founding: &Digest) -> Digest {
        let mut hasher = Hasher::new(b"waybill-network-change-v1");
        hasher.update(&founding.0);
        hasher.update(&self.revision.to_bytes());
        hasher.update(&self.part.to_bytes());
        self.role.iter().for_each(|role| hasher.update(&role.to_bytes()));
        hasher.finish()
    }
}
