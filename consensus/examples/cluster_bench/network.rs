//! Creates a throw-away network in the run's directory: organisations with one node each, their keys, and the genesis.

use crate::Failure;
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use std::path::{Path, PathBuf};
use waybill_identity::{Identity, node_name};
use waybill_ledger::genesis::Genesis;
use waybill_types::network::{NodeEntry, OrgEntry};
use waybill_types::{NodeId, OrgId, PublicKey, Rules};

/// A node's number in the network, from its place in the benchmark.
pub fn node_id(index: usize) -> NodeId {
    NodeId(index as u32 + 1)
}

/// A node's own directory.
pub fn node_dir(dir: &Path, index: usize) -> PathBuf {
    dir.join(organisation(index))
}

/// A node's organisation.
pub fn org_id(index: usize) -> Result<OrgId, Failure> {
    OrgId::new(&organisation(index)).map_err(|error| error.to_string().into())
}

fn organisation(index: usize) -> String {
    format!("org-{index}")
}

/// Makes all keys and the genesis.
pub fn make(dir: &Path, nodes: usize) -> Result<(), Failure> {
    let mut organisations = Vec::new();
    let mut members = Vec::new();
    for index in 0..nodes {
        let org = org_id(index)?;
        let (ca_certificate, key) = make_node(&node_dir(dir, index), &organisation(index), node_id(index))?;
        organisations.push(OrgEntry { id: org.clone(), ca_certificate: ca_certificate.into(), root_key: key });
        let peer_address = "127.0.0.1:0".into();
        members.push(NodeEntry { id: node_id(index), org, key, peer_address, connector_address: None });
    }
    let system_replicas = members.iter().map(|node| node.id).collect();
    let name = "cluster-bench".into();
    let genesis = Genesis {
        name,
        created_ms: 1,
        organisations,
        nodes: members,
        system_replicas,
        approval_percent: 50,
        // Builds of earlier releases take turns with this one.
        rules: Rules::FIRST,
    };
    Ok(genesis.save(&dir.join("genesis.json"))?)
}

/// An organisation's CA, which is forgotten at once, and its node's keys.
fn make_node(dir: &Path, org: &str, node: NodeId) -> Result<(Vec<u8>, PublicKey), Failure> {
    let mut authority = CertificateParams::new(Vec::new())?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let key = KeyPair::generate()?;
    let ca_certificate = authority.self_signed(&key)?.der().to_vec();
    let issuer = Issuer::new(authority, key);
    let signing = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|_| "no Ed25519 key")?;
    let public = Ed25519KeyPair::from_pkcs8(signing.as_ref()).map_err(|_| "no Ed25519 key")?;
    let public = PublicKey(public.public_key().as_ref().try_into()?);
    let mut params = CertificateParams::new(vec![node_name(org, node, &public)])?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let tls_key = KeyPair::generate()?;
    let certificate = params.signed_by(&tls_key, &issuer)?.der().to_vec();
    std::fs::create_dir_all(dir)?;
    std::fs::write(dir.join("signing.pk8"), signing.as_ref())?;
    std::fs::write(dir.join("tls.crt.der"), certificate)?;
    std::fs::write(dir.join("tls.key.der"), tls_key.serialize_der())?;
    Ok((ca_certificate, public))
}

/// What a node needs of it.
pub fn load(dir: &Path, index: usize) -> Result<(Genesis, Identity), Failure> {
    let genesis = Genesis::load(&dir.join("genesis.json"))?;
    let org = org_id(index)?;
    let read = |file: &str| std::fs::read(node_dir(dir, index).join(file));
    let identity =
        Identity::new(org, node_id(index), &read("signing.pk8")?, read("tls.crt.der")?, read("tls.key.der")?)?;
    Ok((genesis, identity))
}
