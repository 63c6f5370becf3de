//! Creates and loads the throw-away network of `waybill dev`. Its four organisations' CAs and keys, and its genesis,
//! are made once per data directory.

use std::io;
use std::path::{Path, PathBuf};
use waybill_identity::{Identity, IdentityError};
use waybill_ledger::genesis::{Agreement, Genesis, GenesisError};
use waybill_setup::credentials::{Authority, CredentialsError, NodeKeys, SigningKey};
use waybill_types::address::CHOSEN_AT_START;
use waybill_types::network::{NodeEntry, OrgEntry};
use waybill_types::{NodeId, OrgId, Rules};

/// Each organisation's name, and whether it trades (has a connector) or is only a witness.
pub const ORGANISATIONS: [(&str, bool); 4] = [("acme", true), ("globex", true), ("notary", false), ("observer", false)];

/// Why the network cannot be made or loaded.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// A file of the data directory.
    #[error("{path}: {source}")]
    File {
        /// The path of the file or directory.
        path: String,
        /// The I/O error.
        source: io::Error,
    },
    /// The genesis file.
    #[error(transparent)]
    Genesis(#[from] GenesisError),
    /// A key or certificate of the data directory.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Keys or certificates cannot be made.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
}

/// An organisation of the network, with everything that its node needs.
#[derive(Debug)]
pub struct DevOrg {
    /// The organisation's name, such as `acme`.
    pub id: OrgId,
    /// Whether it has a connector.
    pub trades: bool,
    /// The keys of the organisation's only node.
    pub identity: Identity,
    /// The organisation's own directory below the data directory.
    pub dir: PathBuf,
}

/// The network in a data directory.
#[derive(Debug)]
pub struct DevNetwork {
    /// The network's genesis. It is unsigned if the directory was created before release 0.4.
    pub agreement: Agreement,
    /// The organisations, in the order of their node ids.
    pub organisations: Vec<DevOrg>,
}

impl DevNetwork {
    /// Loads the network of `data_dir`, or makes one there.
    pub fn open(data_dir: &Path, now_ms: u64) -> Result<Self, NetworkError> {
        let genesis_path = data_dir.join("genesis.json");
        if !genesis_path.exists() {
            Self::make(data_dir, &genesis_path, now_ms)?;
        }
        let agreement = Agreement::load(&genesis_path)?;
        let mut organisations = Vec::new();
        for (index, (name, trades)) in ORGANISATIONS.into_iter().enumerate() {
            let dir = data_dir.join(name);
            let id = organisation(name)?;
            let identity = Identity::load(&dir.join("keys"), id.clone(), node_id(index))?;
            organisations.push(DevOrg { id, trades, identity, dir });
        }
        Ok(DevNetwork { agreement, organisations })
    }

    /// Writes all keys first and the genesis last: without a genesis, the network is created again.
    fn make(data_dir: &Path, genesis_path: &Path, now_ms: u64) -> Result<(), NetworkError> {
        let mut organisations = Vec::new();
        let mut nodes = Vec::new();
        let mut roots = Vec::new();
        for (index, (name, trades)) in ORGANISATIONS.into_iter().enumerate() {
            let id = organisation(name)?;
            // Both root keys are discarded, so no one can join a throw-away network.
            let authority = Authority::make(&id)?;
            let root = SigningKey::make()?;
            // An earlier attempt that failed before the genesis may have left keys.
            let keys = NodeKeys::make(&data_dir.join(name).join("keys"), id.clone(), node_id(index))?;
            keys.certify(&authority.certify(&id, node_id(index), &keys.public_key(), keys.tls_key())?)?;
            organisations.push(OrgEntry {
                id: id.clone(),
                ca_certificate: authority.certificate().to_vec().into(),
                root_key: root.public_key(),
            });
            nodes.push(NodeEntry {
                id: node_id(index),
                org: id,
                key: keys.public_key(),
                peer_address: CHOSEN_AT_START.into(),
                connector_address: trades.then(|| CHOSEN_AT_START.into()),
            });
            roots.push(root);
        }
        let system_replicas = nodes.iter().map(|node| node.id).collect();
        let genesis = Genesis {
            name: "dev".into(),
            created_ms: now_ms,
            organisations,
            nodes,
            system_replicas,
            approval_percent: 50,
            rules: Rules::NEWEST,
        };
        let parts = genesis.founding().parts;
        let mut agreement = Agreement::new(genesis);
        for (part, root) in parts.iter().zip(roots) {
            agreement.sign(part, false, |message| root.sign(message))?;
        }
        agreement.save(genesis_path)?;
        Ok(())
    }
}

fn node_id(index: usize) -> NodeId {
    NodeId(index as u32 + 1)
}

fn organisation(name: &str) -> Result<OrgId, NetworkError> {
    OrgId::new(name).map_err(|error| CredentialsError::Make(error.to_string()).into())
}

pub(super) fn file_error(path: &Path, source: io::Error) -> NetworkError {
    NetworkError::File { path: path.display().to_string(), source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use waybill_identity::{Directory, Peer};

    #[test]
    fn a_network_is_made_once_and_its_certificates_name_their_nodes() {
        let dir = tempfile::tempdir().unwrap();
        let made = DevNetwork::open(dir.path(), 1_000).unwrap();
        let loaded = DevNetwork::open(dir.path(), 2_000).unwrap();
        assert_eq!(loaded.agreement.genesis, made.agreement.genesis);
        assert!(loaded.agreement.missing().is_empty());
        let directory = Directory::from_genesis(&made.agreement.genesis);
        for org in &loaded.organisations {
            let certificate = fs::read(org.dir.join("keys/tls.crt.der")).unwrap().into();
            let peer = directory.peer(&[certificate]).unwrap();
            assert_eq!(peer, Peer { org: org.id.clone(), node: org.identity.node });
            assert_eq!(directory.node(org.identity.node).map(|node| node.key), Some(org.identity.public_key()));
        }
    }
}
