//! Creates organisations for tests over real links, each with a throw-away CA and one node.

use bytes::Bytes;
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use std::sync::Arc;
use waybill_identity::{Identity, node_name};
use waybill_ledger::genesis::Genesis;
use waybill_types::network::{NodeEntry, OrgEntry};
use waybill_types::{NodeId, OrgId, PublicKey, Rules};

/// A genesis of organisations with these names, in ascending order, whose nodes are numbered from 1 and all sequence
/// the system ledger; and the nodes' keys.
pub fn organisations(names: &[&str]) -> (Genesis, Vec<Arc<Identity>>) {
    let mut organisations = Vec::new();
    let mut nodes = Vec::new();
    let mut identities = Vec::new();
    for (number, name) in (1..).zip(names) {
        let org = OrgId::new(name).unwrap();
        let node = NodeId(number);
        let (ca_certificate, issuer) = authority();
        let identity = issue(&issuer, org.clone(), name, node);
        let root_key = identity.public_key();
        organisations.push(OrgEntry { id: org.clone(), ca_certificate, root_key });
        let peer_address = "127.0.0.1:0".into();
        nodes.push(NodeEntry { id: node, org, key: identity.public_key(), peer_address, connector_address: None });
        identities.push(Arc::new(identity));
    }
    let system_replicas = nodes.iter().map(|node| node.id).collect();
    (
        Genesis {
            name: "test".into(),
            created_ms: 1,
            organisations,
            nodes,
            system_replicas,
            approval_percent: 50,
            rules: Rules::NEWEST,
        },
        identities,
    )
}

/// An organisation's CA.
pub fn authority() -> (Bytes, Issuer<'static, KeyPair>) {
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let key = KeyPair::generate().unwrap();
    let certificate = authority.self_signed(&key).unwrap().der().to_vec();
    (certificate.into(), Issuer::new(authority, key))
}

/// A node's keys, with a certificate for the name of `named_org`'s node.
pub fn issue(issuer: &Issuer<'_, KeyPair>, org: OrgId, named_org: &str, node: NodeId) -> Identity {
    let signing = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
    let public = Ed25519KeyPair::from_pkcs8(signing.as_ref()).unwrap().public_key().as_ref().try_into().unwrap();
    let mut params = CertificateParams::new(vec![node_name(named_org, node, &PublicKey(public))]).unwrap();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let tls_key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&tls_key, issuer).unwrap().der().to_vec();
    Identity::new(org, node, signing.as_ref(), certificate, tls_key.serialize_der()).unwrap()
}
