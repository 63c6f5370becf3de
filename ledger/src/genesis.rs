//! This module defines the genesis: the organisations and nodes that exist before the first block.
//!
//! The digest of the genesis identifies the network, and every signature and certificate is bound to it.

mod agreement;
mod for_receipts;

pub use agreement::{Agreement, is_same_change, load_part, parse_changes, render_changes, save_part};
pub use waybill_types::address::split_address;

use crate::placement::is_certifiable;
use crate::roster::Roster;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use waybill_storage::files::{self, Readers};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::digest::Hasher;
use waybill_types::entry::{Config, Founders};
use waybill_types::hex;
use waybill_types::network::Founding;
use waybill_types::rules::{decode_with_rules, encode_with_rules};
use waybill_types::{
    Body, ClusterId, LedgerId, Member, Membership, NetworkId, NodeEntry, NodeId, OrgEntry, OrgId, OrganisationNodes,
    PublicKey, Rules,
};

/// Everything that all nodes of a network must agree on before they talk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Genesis {
    /// A human-readable name: 1 to 63 characters from `a-z`, `0-9` and `-`.
    pub name: String,
    /// When the network was made, in milliseconds since 1970.
    pub created_ms: u64,
    /// The organisations, in ascending order of name.
    pub organisations: Vec<OrgEntry>,
    /// The nodes, in ascending order of id.
    pub nodes: Vec<NodeEntry>,
    /// The nodes that sequence the system ledger, in the order of their replica indices.
    pub system_replicas: Vec<NodeId>,
    /// See [`Founding::approval_percent`].
    pub approval_percent: u8,
    /// The rules that the network's ledgers start with. Every founder's release must support them.
    pub rules: Rules,
}

impl Codec for Genesis {
    fn encode(&self, out: &mut Vec<u8>) {
        self.name.encode(out);
        self.created_ms.encode(out);
        self.organisations.encode(out);
        encode_with_rules(&self.nodes, self.rules, out);
        self.system_replicas.encode(out);
        self.approval_percent.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (name, created_ms) = Codec::decode(input)?;
        let organisations = Codec::decode(input)?;
        let (nodes, rules) = decode_with_rules(input)?;
        let (system_replicas, approval_percent) = Codec::decode(input)?;
        Ok(Genesis { name, created_ms, organisations, nodes, system_replicas, approval_percent, rules })
    }
}

/// Why a genesis cannot be loaded or used.
#[derive(Debug, thiserror::Error)]
pub enum GenesisError {
    /// The file cannot be read or written.
    #[error("{path}: {source}")]
    File {
        /// The path of the file.
        path: String,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The file is not JSON of the expected shape.
    #[error("{path} is not a valid genesis file: {reason}. Get an unchanged copy from another organisation")]
    Shape {
        /// The path of the file.
        path: String,
        /// What is wrong, with line and column where JSON knows them.
        reason: String,
    },
    /// An `organisation.json` is malformed, or is not what its root has signed.
    #[error("{path} is not a valid organisation.json: {reason}. Use an unchanged copy from the root's directory")]
    Organisation {
        /// The path of the file.
        path: String,
        /// What is wrong, with line and column if known.
        reason: String,
    },
    /// The content contradicts itself.
    #[error("the genesis is not usable: {0}")]
    Content(String),
}

impl Genesis {
    /// Reads and checks a genesis file.
    pub fn load(path: &Path) -> Result<Self, GenesisError> {
        load(path).map(|(genesis, ..)| genesis)
    }

    /// Parses and checks a genesis from its JSON text.
    pub fn parse(text: &str) -> Result<Self, GenesisError> {
        parse(text, "genesis").map(|(genesis, ..)| genesis)
    }

    /// Writes the genesis file, as operators and `waybill receipt verify --genesis` read it.
    pub fn save(&self, path: &Path) -> Result<(), GenesisError> {
        write(path, &GenesisJson::from(self))
    }

    /// The JSON text. Equal geneses give equal text.
    pub fn to_json(&self) -> String {
        render(&GenesisJson::from(self))
    }

    /// The digest that names the network.
    pub fn network_id(&self) -> NetworkId {
        NetworkId(Hasher::digest(b"waybill-genesis-v1", &self.to_bytes()))
    }

    /// Every node with its key.
    pub fn members(&self) -> Vec<Member> {
        self.nodes.iter().map(NodeEntry::member).collect()
    }

    /// The nodes and rules that the network's ledgers start with.
    pub fn founders(&self) -> Founders {
        Founders { nodes: self.members(), rules: self.rules }
    }

    /// The organisations with their nodes, as the system ledger begins with them.
    pub fn founding(&self) -> Founding {
        let part = |org: &OrgEntry| OrganisationNodes {
            org: org.clone(),
            nodes: self.nodes.iter().filter(|node| node.org == org.id).cloned().collect(),
        };
        Founding { parts: self.organisations.iter().map(part).collect(), approval_percent: self.approval_percent }
    }

    /// The network's initial organisations and nodes.
    pub fn roster(&self) -> Roster {
        Roster::new(&self.founding())
    }

    /// The replicas of the system ledger's first epoch.
    pub fn system_membership(&self) -> Membership {
        let by_id: BTreeMap<_, _> = self.nodes.iter().map(|node| (node.id, node)).collect();
        let members = self.system_replicas.iter().filter_map(|id| by_id.get(id)).map(|node| node.member()).collect();
        Membership { epoch: 1, members }
    }

    /// The first body of the system ledger.
    pub fn system_body(&self) -> Body {
        let orgs: Vec<OrgId> = self.organisations.iter().map(|org| org.id.clone()).collect();
        let config = self.organisations.first().map(|first| Config {
            version: 1,
            ledger: LedgerId::SYSTEM,
            topic: "__system".into(),
            owner: first.id.clone(),
            readers: orgs.clone(),
            writers: orgs,
            origins: self.members(),
            rules: self.rules,
            batch_bytes_limit: 0,
            log_append_time: false,
            retention: None,
            compacted: false,
            has_files: false,
            conditions: Default::default(),
            held_partners: Default::default(),
            timestamp_after_ms_max: None,
            founding: Some(self.founding()),
        });
        Body { proposed_time_ms: self.created_ms, checkpoint: true, config, envelopes: Vec::new() }
    }

    /// Returns the id of the cluster that sequences the system ledger.
    pub fn system_cluster(&self) -> ClusterId {
        ClusterId::new(self.network_id(), LedgerId::SYSTEM, Body::digest(&self.system_body().to_bytes()))
    }

    fn check(&self) -> Result<(), String> {
        if OrgId::new(&self.name).is_err() {
            return Err(format!("the network's name {:?} is not 1 to 63 of a-z, 0-9 and '-'", self.name));
        }
        if !self.organisations.is_sorted_by(|left, right| left.id < right.id) || self.organisations.is_empty() {
            return Err("organisations are missing, repeated or not in ascending order".into());
        }
        if !self.nodes.is_sorted_by(|left, right| left.id < right.id) || self.nodes.is_empty() {
            return Err("nodes are missing, repeated or not in ascending order".into());
        }
        for node in &self.nodes {
            if !self.organisations.iter().any(|org| org.id == node.org) {
                return Err(format!("node {} belongs to the unknown organisation {}", node.id, node.org));
            }
            if !node.is_reachable() {
                return Err(format!(
                    "node {} has no address that others can dial, and founders need one: give it one, or let {} join later",
                    node.id, node.org
                ));
            }
            for address in [Some(&node.peer_address), node.connector_address.as_ref()].into_iter().flatten() {
                split_address(address).map_err(|reason| format!("node {}: {reason}", node.id))?;
            }
            if i32::try_from(node.id.0).is_err() {
                return Err(format!("node id {} is above 2147483647, Kafka's largest broker id", node.id));
            }
        }
        if !self.rules.are_known() {
            return Err(self.rules.needed_by("the network"));
        }
        if self.approval_percent > 99 {
            return Err("more than 99 % of the organisations cannot be asked to approve a change: 99 means all".into());
        }
        let replicas: BTreeSet<_> = self.system_replicas.iter().collect();
        let known = |id: &&NodeId| self.nodes.iter().any(|node| node.id == **id);
        if replicas.is_empty() || replicas.len() != self.system_replicas.len() || !replicas.iter().all(known) {
            return Err("the system ledger's replicas are missing, repeated or unknown".into());
        }
        let replicas_of =
            |org: &OrgEntry| self.nodes.iter().filter(|node| node.org == org.id && replicas.contains(&node.id)).count();
        if !is_certifiable(self.organisations.iter().map(replicas_of)) {
            return Err(
                "one organisation has so many of the system ledger's replicas that it decides without the others"
                    .into(),
            );
        }
        Ok(())
    }
}

/// The file format: the same fields with bytes in hexadecimal, plus the signatures and later changes.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct GenesisJson {
    name: String,
    created_ms: u64,
    organisations: Vec<OrgJson>,
    nodes: Vec<NodeJson>,
    system_replicas: Vec<u32>,
    #[serde(default = "majority")]
    approval_percent: u8,
    /// Omitted for rules 0.1, as in the files of release 0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rules: Option<String>,
    /// By organisation. See [`Agreement`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    signatures: Signatures,
    /// The changes since the genesis. See [`Agreement`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    changes: Vec<ChangeJson>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeJson {
    revision: u64,
    organisation: OrgJson,
    nodes: Vec<NodeJson>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    role: Option<String>,
    signatures: Signatures,
}

/// See [`Founding::approval_percent`].
const fn majority() -> u8 {
    50
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct OrgJson {
    id: String,
    root_key: String,
    ca_certificate: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeJson {
    id: u32,
    org: String,
    key: String,
    peer_address: String,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    connector_address: Option<String>,
}

impl From<&Genesis> for GenesisJson {
    fn from(genesis: &Genesis) -> Self {
        GenesisJson {
            name: genesis.name.clone(),
            created_ms: genesis.created_ms,
            organisations: genesis.organisations.iter().map(OrgJson::from).collect(),
            nodes: genesis.nodes.iter().map(NodeJson::from).collect(),
            system_replicas: genesis.system_replicas.iter().map(|node| node.0).collect(),
            approval_percent: genesis.approval_percent,
            rules: (genesis.rules != Rules::FIRST).then(|| genesis.rules.to_string()),
            signatures: Signatures::new(),
            changes: Vec::new(),
        }
    }
}

impl From<&OrgEntry> for OrgJson {
    fn from(org: &OrgEntry) -> Self {
        OrgJson {
            id: org.id.to_string(),
            root_key: hex::encode(&org.root_key.0),
            ca_certificate: hex::encode(&org.ca_certificate),
        }
    }
}

impl From<&NodeEntry> for NodeJson {
    fn from(node: &NodeEntry) -> Self {
        NodeJson {
            id: node.id.0,
            org: node.org.to_string(),
            key: hex::encode(&node.key.0),
            peer_address: node.peer_address.clone(),
            connector_address: node.connector_address.clone(),
        }
    }
}

impl GenesisJson {
    fn into_genesis(self) -> Result<Genesis, String> {
        Ok(Genesis {
            organisations: self.organisations.into_iter().map(OrgJson::into_org).collect::<Result<_, _>>()?,
            nodes: self.nodes.into_iter().map(NodeJson::into_node).collect::<Result<_, _>>()?,
            name: self.name,
            created_ms: self.created_ms,
            system_replicas: self.system_replicas.into_iter().map(NodeId).collect(),
            approval_percent: self.approval_percent,
            rules: self.rules.map_or(Ok(Rules::FIRST), |rules| rules.parse())?,
        })
    }
}

impl OrgJson {
    fn into_org(self) -> Result<OrgEntry, String> {
        let certificate = hex::decode(&self.ca_certificate).ok_or("a CA certificate is not hexadecimal")?;
        Ok(OrgEntry { id: org_id(&self.id)?, ca_certificate: certificate.into(), root_key: key(&self.root_key)? })
    }
}

impl NodeJson {
    fn into_node(self) -> Result<NodeEntry, String> {
        Ok(NodeEntry {
            id: NodeId(self.id),
            org: org_id(&self.org)?,
            key: key(&self.key)?,
            peer_address: self.peer_address,
            connector_address: self.connector_address,
        })
    }
}

/// The signatures in a genesis file, by organisation. Not yet verified.
type Signatures = BTreeMap<String, String>;

fn load(path: &Path) -> Result<(Genesis, Signatures, Vec<ChangeJson>), GenesisError> {
    parse(&read(path)?, &path.display().to_string())
}

fn parse(text: &str, path: &str) -> Result<(Genesis, Signatures, Vec<ChangeJson>), GenesisError> {
    let shape = |reason: String| GenesisError::Shape { path: path.into(), reason };
    let mut json: GenesisJson = serde_json::from_str(text).map_err(|error| shape(error.to_string()))?;
    let signatures = std::mem::take(&mut json.signatures);
    let changes = std::mem::take(&mut json.changes);
    let genesis = json.into_genesis().map_err(shape)?;
    genesis.check().map_err(GenesisError::Content)?;
    Ok((genesis, signatures, changes))
}

fn org_id(name: &str) -> Result<OrgId, String> {
    OrgId::new(name).map_err(|error: DecodeError| format!("{name:?}: {error}"))
}

fn key(text: &str) -> Result<PublicKey, String> {
    hex::decode_array(text).map(PublicKey).ok_or_else(|| format!("{text:?} is not a key: 64 hexadecimal digits"))
}

fn read(path: &Path) -> Result<String, GenesisError> {
    waybill_storage::text_file::read(path)
        .map_err(|source| GenesisError::File { path: path.display().to_string(), source })
}

fn write(path: &Path, json: &impl Serialize) -> Result<(), GenesisError> {
    let written = files::replace(path, render(json).as_bytes(), Readers::All);
    written.map_err(|source| GenesisError::File { path: path.display().to_string(), source })
}

/// Renders JSON deterministically.
fn render(json: &impl Serialize) -> String {
    serde_json::to_string_pretty(json).unwrap_or_default() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn sample() -> Genesis {
        let org = |name: &str| OrgId::new(name).unwrap();
        Genesis {
            name: "dev".into(),
            created_ms: 1,
            organisations: vec![OrgEntry {
                id: org("acme"),
                ca_certificate: Bytes::from_static(b"der"),
                root_key: PublicKey([1; 32]),
            }],
            nodes: vec![NodeEntry {
                id: NodeId(1),
                org: org("acme"),
                key: PublicKey([2; 32]),
                peer_address: "127.0.0.1:1".into(),
                connector_address: None,
            }],
            system_replicas: vec![NodeId(1)],
            approval_percent: 50,
            rules: Rules::FIRST,
        }
    }

    #[test]
    fn a_genesis_survives_its_file_and_keeps_its_name() {
        let genesis = sample();
        let again = Genesis::parse(&genesis.to_json()).unwrap();
        assert_eq!(again, genesis);
        assert_eq!(again.network_id(), genesis.network_id());
    }

    #[test]
    fn a_genesis_that_contradicts_itself_is_refused_with_a_reason() {
        let mut genesis = sample();
        genesis.nodes[0].org = OrgId::new("globex").unwrap();
        let error = Genesis::parse(&genesis.to_json()).unwrap_err().to_string();
        assert!(error.contains("unknown organisation globex"), "{error}");
        let error = Genesis::parse("{").unwrap_err().to_string();
        assert!(error.contains("line 1"), "{error}");
    }

    #[test]
    fn a_genesis_with_an_invalid_address_is_refused() {
        let mut genesis = sample();
        genesis.nodes[0].peer_address = "nonsense".into();
        let error = Genesis::parse(&genesis.to_json()).unwrap_err().to_string();
        assert!(error.contains("node 1: \"nonsense\" is not an address"), "{error}");
    }
}
