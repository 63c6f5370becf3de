//! Provides the partition tests with a small network, and with bodies as PBFT would decide them.

use super::super::{Applied, Partition, Reader};
use bytes::Bytes;
use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair};
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_storage::archive::Archive;
use waybill_types::digest::Hasher;
use waybill_types::entry::{Commit, Config, Producer, Receive, Retrieve, SendEntry};
use waybill_types::request::Request;
use waybill_types::vote::{Kind, Scope, preimage};
use waybill_types::*;

pub const LEDGER: LedgerId = LedgerId { topic: TopicId([7; 16]), partition: 0 };
pub const INTERVAL: u64 = 8;

/// Owner, reader, writer, and one that may nothing; each has one node, and the four are the replicas.
pub const OWNER: NodeId = NodeId(1);
pub const READER: NodeId = NodeId(2);
pub const WRITER: NodeId = NodeId(3);
pub const WITNESS: NodeId = NodeId(4);

pub fn org(name: &str) -> OrgId {
    OrgId::new(name).unwrap()
}

pub fn key(node: NodeId) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[node.0 as u8; 32]).unwrap()
}

pub fn sign(node: NodeId, message: &[u8]) -> Signature {
    Signature(key(node).sign(message).as_ref().try_into().unwrap())
}

pub fn members() -> Vec<Member> {
    [(OWNER, "owner"), (READER, "reader"), (WRITER, "writer"), (WITNESS, "witness")]
        .map(|(node, name)| {
            let key = PublicKey(key(node).public_key().as_ref().try_into().unwrap());
            Member { node, org: org(name), key }
        })
        .to_vec()
}

pub fn config() -> Config {
    Config {
        version: 1,
        ledger: LEDGER,
        topic: "orders".into(),
        owner: org("owner"),
        readers: vec![org("reader")],
        writers: vec![org("writer")],
        origins: members(),
        rules: Rules::FIRST,
        batch_bytes_limit: 1000,
        log_append_time: false,
        retention: None,
        compacted: false,
        has_files: false,
        conditions: Default::default(),
        held_partners: Default::default(),
        timestamp_after_ms_max: None,
        founding: None,
    }
}

pub fn network() -> NetworkId {
    NetworkId(Digest([1; 32]))
}

pub fn membership() -> Membership {
    Membership { epoch: 1, members: members() }
}

pub fn first_body() -> Body {
    Body { proposed_time_ms: 1000, checkpoint: true, config: Some(config()), envelopes: Vec::new() }
}

pub fn cluster() -> ClusterId {
    ClusterId::new(network(), LEDGER, Body::digest(&first_body().to_bytes()))
}

pub fn digest_of(number: u64) -> Digest {
    Hasher::digest(b"test", &number.to_be_bytes())
}

pub fn send(connector: NodeId, record_count: u32) -> LedgerEntry {
    LedgerEntry::Send(SendEntry {
        connector,
        commitment: Commitment(digest_of(u64::from(record_count))),
        size_bytes: 100,
        record_count,
        attributes: 0,
        base_timestamp_ms: 500,
        max_timestamp_ms: 600,
        producer: None,
        declaration: None,
        piece: None,
    })
}

pub fn send_at(connector: NodeId, record_count: u32, max_timestamp_ms: i64) -> LedgerEntry {
    match send(connector, record_count) {
        LedgerEntry::Send(send) => LedgerEntry::Send(SendEntry { max_timestamp_ms, ..send }),
        other => other,
    }
}

pub fn send_as(connector: NodeId, record_count: u32, producer: Producer) -> LedgerEntry {
    match send(connector, record_count) {
        LedgerEntry::Send(send) => LedgerEntry::Send(SendEntry { producer: Some(producer), ..send }),
        other => other,
    }
}

pub fn retrieve(receiver: &str, first: Offset, last: Offset) -> LedgerEntry {
    LedgerEntry::Retrieve(Retrieve { receiver: org(receiver), first, last, request: Request::Digest(digest_of(1)) })
}

pub fn receive(first: Offset, last: Offset) -> LedgerEntry {
    LedgerEntry::Receive(Receive { first, last, salts: digest_of(2), batches: None })
}

pub fn commit(offset: Offset) -> LedgerEntry {
    LedgerEntry::Commit(Commit { group: digest_of(3), offset })
}

/// Two prepares for this sequence that the replica with this index has signed.
pub fn equivocation(replica: u8, sequence: Height) -> LedgerEntry {
    let node = members()[usize::from(replica)].node;
    let vote = |number| {
        let digest = digest_of(number);
        (
            digest,
            sign(
                node,
                &preimage(
                    Kind::Prepare,
                    Scope { network: network(), cluster: cluster(), epoch: 1 },
                    0,
                    sequence,
                    &digest,
                ),
            ),
        )
    };
    let proof =
        Equivocation { epoch: 1, replica, kind: Kind::Prepare, view: 0, sequence, first: vote(4), second: vote(5) };
    LedgerEntry::Equivocation(Box::new(proof.in_order()))
}

/// Numbers envelopes and makes bodies of them.
#[derive(Clone, Default)]
pub struct Bodies {
    numbers: BTreeMap<NodeId, u64>,
    pub time_ms: u64,
}

impl Bodies {
    pub fn envelope(&mut self, origin: NodeId, entries: Vec<LedgerEntry>) -> Envelope {
        let number = self.numbers.entry(origin).or_default();
        let envelope = Envelope::new(cluster(), origin, 1, *number, entries, |preimage| sign(origin, preimage));
        *number += 1;
        envelope
    }

    /// A body a millisecond after the one before.
    pub fn body(&mut self, checkpoint: bool, envelopes: Vec<(NodeId, Vec<LedgerEntry>)>) -> Bytes {
        self.time_ms = self.time_ms.max(1000) + 1;
        let proposed_time_ms = self.time_ms;
        let envelopes = envelopes.into_iter().map(|(origin, entries)| self.envelope(origin, entries)).collect();
        Body { proposed_time_ms, checkpoint, config: None, envelopes }.to_bytes()
    }
}

/// The bodies that were decided, by height: what the journal has.
pub type Journal = Arc<Mutex<BTreeMap<Height, Bytes>>>;

/// A partition with its journal and its archive, run as a shell runs it.
pub struct Replica {
    pub archive: Archive,
    pub journal: Journal,
    pub partition: Partition,
    pub reader: Reader,
}

/// Stores a row that no partition has written.
pub fn put(archive: &Archive, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
    archive.write([(key.as_ref().to_vec(), Some(value.as_ref().to_vec()))]);
}

impl Replica {
    pub fn open(archive: Archive, journal: Journal) -> Self {
        let (partition, reader) =
            Partition::open(archive.clone(), network(), LEDGER, cluster(), membership(), INTERVAL).unwrap();
        Replica { archive, journal, partition, reader }
    }

    /// A fresh one that has executed its first block.
    pub fn started() -> Self {
        let mut replica = Replica::open(Archive::temporary(), Arc::default());
        replica.apply(first_body().to_bytes());
        replica
    }

    pub fn apply(&mut self, body: Bytes) -> Applied {
        let height = self.partition.executed_height() + 1;
        self.journal.lock().insert(height, body.clone());
        self.partition.apply(height, body).unwrap()
    }

    /// Executes one body of one envelope and returns its outcomes.
    pub fn execute(&mut self, bodies: &mut Bodies, origin: NodeId, entries: Vec<LedgerEntry>) -> Vec<Outcome> {
        self.apply(bodies.body(false, vec![(origin, entries)])).outcomes
    }

    fn decided(&self, height: Height) -> Option<Bytes> {
        self.journal.lock().get(&height).cloned()
    }

    /// Applies the journal's bodies that the archive does not have.
    pub fn recover(&mut self) {
        while let Some(body) = self.decided(self.partition.executed_height() + 1) {
            self.apply(body);
        }
    }

    pub fn flush(&mut self) -> bool {
        let Some(flush) = self.partition.take_flush() else { return false };
        let flushed = flush.write().unwrap();
        self.partition.flushed(flushed);
        true
    }
}

/// The certificate that the four replicas make of a checkpoint.
pub fn certificate(checkpoint: Checkpoint) -> Certificate {
    let text = checkpoint.text();
    let signatures = (0u8..).zip(members()).map(|(index, member)| (index, sign(member.node, text.as_bytes())));
    Certificate { signatures: signatures.take(3).collect(), checkpoint }
}
