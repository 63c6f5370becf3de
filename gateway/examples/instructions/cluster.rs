//! Runs four PBFT cores with their ledgers in one thread, so that their instructions can be counted.

use std::collections::VecDeque;
use waybill_ledger::partition::{Partition, Reader};
use waybill_ledger::state_machine::Topic;
use waybill_pbft::{Config, Input, Output, Replica, Restored, Signatures, To};
use waybill_storage::archive::Archive;
use waybill_types::entry::{CreateTopic, Founders, SendEntry};
use waybill_types::*;

const NODES: u8 = 4;
const NOW_MS: u64 = 1_000;
const CHECKPOINT_INTERVAL: u64 = 128;

/// Real signatures, so that one more for each block shows.
struct Key(ring::signature::Ed25519KeyPair);

impl Key {
    fn of(node: u8) -> Self {
        Key(ring::signature::Ed25519KeyPair::from_seed_unchecked(&[node; 32]).unwrap())
    }

    fn public(&self) -> PublicKey {
        PublicKey(ring::signature::KeyPair::public_key(&self.0).as_ref().try_into().unwrap())
    }
}

impl Signatures for Key {
    fn sign(&self, preimage: &[u8]) -> Signature {
        Signature(self.0.sign(preimage).as_ref().try_into().unwrap())
    }

    fn verify(&self, key: &PublicKey, preimage: &[u8], signature: &Signature) -> bool {
        key.verifies(preimage, signature)
    }
}

/// The replicas of one partition. The first one's node submits.
pub struct Cluster {
    id: ClusterId,
    nodes: Vec<(Replica<Key>, Partition, Reader)>,
    outputs: VecDeque<(u8, Output)>,
    origin: Key,
    envelopes: u64,
    _dir: tempfile::TempDir,
}

impl Cluster {
    /// With its first block executed.
    pub fn new() -> Self {
        let config = config();
        let dir = tempfile::tempdir().unwrap();
        let mut outputs = VecDeque::new();
        let start = |me: u8| {
            let Config { network, ledger, cluster, membership, .. } = config.clone();
            let archive = Archive::open(&dir.path().join(me.to_string())).unwrap();
            let mut out = Vec::new();
            let (partition, reader) =
                Partition::open(archive, network, ledger, cluster, membership, CHECKPOINT_INTERVAL).unwrap();
            let core =
                Replica::start(Config { me, ..config.clone() }, Key::of(me), Restored::default(), NOW_MS, &mut out);
            outputs.extend(out.into_iter().map(|output| (me, output)));
            (core.unwrap(), partition, reader)
        };
        let nodes = (0..NODES).map(start).collect();
        let mut cluster = Cluster { id: config.cluster, nodes, outputs, origin: Key::of(0), envelopes: 0, _dir: dir };
        cluster.run();
        cluster
    }

    /// The ledger of the first node.
    pub fn reader(&self) -> &Reader {
        &self.nodes[0].2
    }

    /// Sequences one block of so many batches.
    pub fn order(&mut self, batches: usize) {
        let send = SendEntry {
            connector: NodeId(0),
            commitment: Commitment(Digest::ZERO),
            size_bytes: 16 << 10,
            record_count: 1,
            attributes: 0,
            base_timestamp_ms: 1,
            max_timestamp_ms: 1,
            producer: None,
            declaration: None,
            piece: None,
        };
        let sends = vec![LedgerEntry::Send(send); batches];
        let before = self.reader().high_watermark();
        let envelope =
            Envelope::new(self.id, NodeId(0), 1, self.envelopes, sends, |preimage| self.origin.sign(preimage));
        self.envelopes += 1;
        self.tell(0, Input::Submit(envelope));
        self.run();
        assert_eq!(self.reader().high_watermark(), before + batches as i64);
    }

    fn tell(&mut self, node: u8, input: Input) {
        let mut out = Vec::new();
        self.nodes[usize::from(node)].0.handle(NOW_MS, input, &mut out);
        self.outputs.extend(out.into_iter().map(|output| (node, output)));
    }

    fn run(&mut self) {
        while let Some((from, output)) = self.outputs.pop_front() {
            match output {
                Output::Persist { id, .. } => self.tell(from, Input::Persisted(id)),
                Output::Send { to, message } => {
                    for node in (0..NODES).filter(|node| *node != from && [To::All, To::One(*node)].contains(&to)) {
                        self.tell(node, Input::Message { from, bytes: message.clone() });
                    }
                }
                Output::Execute { sequence, body, .. } => {
                    let checkpoint = self.nodes[usize::from(from)].1.apply(sequence, body).unwrap().checkpoint;
                    self.tell(from, Input::Executed { sequence, checkpoint, ends_epoch: false });
                }
                _ => {}
            }
        }
    }
}

fn config() -> Config {
    let org = |node| OrgId::new(&format!("org-{node}")).unwrap();
    let member = |node: u8| Member { node: NodeId(node.into()), org: org(node), key: Key::of(node).public() };
    let founders = Founders { nodes: (0..NODES).map(member).collect(), rules: Rules::NEWEST };
    let partitions = vec![founders.nodes.iter().map(|member| member.node).collect()];
    let create = CreateTopic {
        name: "orders".into(),
        id: TopicId([1; 16]),
        partitions,
        readers: Default::default(),
        writers: Default::default(),
        settings: Default::default(),
        beginnings: Default::default(),
    };
    let topic = Topic::new(org(0), &create, NOW_MS, 1);
    let network = NetworkId(Digest::ZERO);
    Config {
        network,
        ledger: LedgerId::new(topic.id, 0),
        cluster: topic.cluster(network, 0, &founders),
        membership: topic.first_membership(0, &founders).unwrap(),
        rules: founders.rules,
        me: 0,
        base: 0,
        origins: founders.nodes.iter().map(|member| (member.node, member.key)).collect(),
        first_body: topic.first_body(0, &founders).to_bytes(),
        checkpoint_interval: CHECKPOINT_INTERVAL,
        limits: Default::default(),
        timing: Default::default(),
    }
}
