//! These tests check the state machines' rules, with one module for each subject. The helpers that they share are in
//! this file.

mod acceptance;
mod access;
mod admissions;
mod claims;
mod epochs;
mod evidence;
mod exchange;
mod idempotence;
mod member_limits;
mod modules;
mod network;
mod ordering;
mod partner_holds;
mod schemas;
mod sealing;
mod seats;
mod system;
mod txns;

use super::Call;
use std::collections::BTreeSet;
use std::sync::Arc;
use waybill_types::entry::{Config, SendEntry};
use waybill_types::network::Founding;
use waybill_types::*;

const LEDGER: LedgerId = LedgerId { topic: TopicId([7; 16]), partition: 0 };
const OWNER: NodeId = NodeId(1);
const READER: NodeId = NodeId(2);
const WRITER: NodeId = NodeId(3);
const WITNESS: NodeId = NodeId(4);
const STRANGER: NodeId = NodeId(9);

fn org(name: &str) -> OrgId {
    OrgId::new(name).unwrap()
}

fn member(node: NodeId, name: &str) -> Member {
    Member { node, org: org(name), key: PublicKey([node.0 as u8; 32]) }
}

/// A network that begins with these nodes, of organisations whose roots nobody has.
fn founding(members: &[Member]) -> Founding {
    let node = |member: &Member| NodeEntry {
        id: member.node,
        org: member.org.clone(),
        key: member.key,
        peer_address: "127.0.0.1:1".into(),
        connector_address: None,
    };
    let part = |id: &OrgId| OrganisationNodes {
        org: OrgEntry { id: id.clone(), ca_certificate: Default::default(), root_key: PublicKey([0; 32]) },
        nodes: members.iter().filter(|member| member.org == *id).map(node).collect(),
    };
    let orgs: BTreeSet<&OrgId> = members.iter().map(|member| &member.org).collect();
    Founding { parts: orgs.into_iter().map(part).collect(), approval_percent: 50 }
}

pub(super) fn config() -> Config {
    let origins =
        vec![member(OWNER, "owner"), member(READER, "reader"), member(WRITER, "writer"), member(WITNESS, "witness")];
    Config {
        version: 1,
        ledger: LEDGER,
        topic: "orders".into(),
        owner: org("owner"),
        readers: vec![org("reader")],
        writers: vec![org("writer")],
        rules: Rules::FIRST,
        batch_bytes_limit: 1000,
        log_append_time: false,
        retention: None,
        compacted: false,
        has_files: false,
        conditions: Default::default(),
        held_partners: Default::default(),
        timestamp_after_ms_max: None,
        founding: Some(founding(&origins)),
        origins,
    }
}

fn call(origin: NodeId, next_offset: Offset) -> Call {
    Call { origin, height: 2, time_ms: 1000, next_offset }
}

fn batch(connector: NodeId) -> SendEntry {
    SendEntry {
        connector,
        commitment: Commitment(Digest::ZERO),
        size_bytes: 100,
        record_count: 1,
        attributes: 0,
        base_timestamp_ms: 0,
        max_timestamp_ms: 0,
        producer: None,
        declaration: None,
        piece: None,
    }
}

fn exchange() -> super::Exchange {
    super::Exchange::new(Arc::new(config()))
}
