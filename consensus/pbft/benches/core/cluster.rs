//! Provides the benchmarks' cluster, whose links and disks take no time.

use bytes::Bytes;
use std::collections::VecDeque;
use waybill_pbft::message::Message;
use waybill_pbft::simulator::Plan;
use waybill_pbft::simulator::keys::Keys;
use waybill_pbft::{Config, Input, Limits, Output, Replica, Restored, Signatures, To};
use waybill_types::entry::SendEntry;
use waybill_types::{Checkpoint, Commitment, Digest, Envelope, LedgerEntry, NodeId};

/// Entries in each envelope.
pub const ENTRIES: usize = 100;
const INTERVAL: u64 = 128;
/// In an encoded body, behind the proposed time.
const CHECKPOINT_FLAG_AT: usize = 8;
const START_MS: u64 = 1_800_000_000_000;

struct Node {
    replica: Replica<Keys>,
    config: Config,
    keys: Keys,
    executed: u64,
    envelopes: u64,
}

/// All replicas of one cluster.
pub struct Cluster {
    nodes: Vec<Node>,
    now_ms: u64,
    queue: VecDeque<(u8, u8, Bytes)>,
    /// Checkpoints are lost, so that nothing becomes stable.
    loses_checkpoints: bool,
    sent: Option<Vec<Bytes>>,
}

impl Cluster {
    /// Replicas that have executed the first body.
    pub fn new(n: usize, real_keys: bool) -> Self {
        let mut plan = Plan::from_seed(0, n);
        plan.real_keys = real_keys;
        plan.checkpoint_interval = INTERVAL;
        plan.limits = Limits::default();
        let mut started = Vec::new();
        let nodes = (0..n as u8).map(|index| {
            let config = plan.config(index);
            let keys = Keys::of(index, real_keys);
            let mut outputs = Vec::new();
            let signer = Keys::of(index, real_keys);
            let replica = Replica::start(config.clone(), signer, Restored::default(), START_MS, &mut outputs);
            let replica =
                replica.unwrap_or_else(|error| unreachable!("a simulator's configuration is valid: {error:?}"));
            started.push(outputs);
            Node { replica, config, keys, executed: 0, envelopes: 0 }
        });
        let nodes = nodes.collect();
        let mut cluster =
            Cluster { nodes, now_ms: START_MS, queue: VecDeque::new(), loses_checkpoints: false, sent: None };
        for (index, outputs) in started.into_iter().enumerate() {
            cluster.perform(index, outputs);
        }
        (0..n).for_each(|index| cluster.input(index, Input::Tick));
        cluster.run();
        assert_eq!(cluster.executed(), 1, "the first body executes by itself");
        cluster
    }

    /// The next envelope of a node.
    pub fn envelope(&mut self, index: usize) -> Envelope {
        let node = &mut self.nodes[index];
        let number = node.envelopes;
        node.envelopes += 1;
        let origin = NodeId(index as u32);
        let entries = (0..ENTRIES).map(|_| entry(origin, number)).collect();
        Envelope::new(node.config.cluster, origin, 1, number, entries, |preimage| node.keys.sign(preimage))
    }

    /// Submits an envelope and delivers until nothing is under way.
    pub fn submit(&mut self, index: usize, envelope: Envelope) {
        self.input(index, Input::Submit(envelope));
        self.run();
    }

    /// The last sequence that all have executed.
    pub fn executed(&self) -> u64 {
        self.nodes.iter().map(|node| node.executed).min().unwrap_or_default()
    }

    /// Fills the log up to the high watermark with bodies that are executed and not under a stable checkpoint.
    pub fn fill_log(&mut self) {
        self.loses_checkpoints = true;
        let low = self.nodes[0].replica.stable();
        while self.executed() < low + 2 * INTERVAL {
            let envelope = self.envelope(1);
            let before = self.executed();
            self.sent = (before + 1 == low + 2 * INTERVAL).then(Vec::new);
            self.submit(1, envelope);
            assert_eq!(self.executed(), before + 1, "nothing stands in the way of an envelope");
        }
    }

    /// Lets the timers run out until all vote in the next view.
    pub fn change_view(&mut self) {
        let before = self.nodes[0].replica.view();
        for _ in 0..100 {
            self.now_ms += 500;
            (0..self.nodes.len()).for_each(|index| self.input(index, Input::Tick));
            self.run();
            if self.nodes.iter().all(|node| node.replica.view() > before && node.replica.is_voting()) {
                return;
            }
        }
        unreachable!("the view did not change");
    }

    /// What was sent since the log was full.
    pub fn sent(&self) -> &[Bytes] {
        self.sent.as_deref().unwrap_or_default()
    }

    fn input(&mut self, index: usize, input: Input) {
        let mut outputs = Vec::new();
        self.nodes[index].replica.handle(self.now_ms, input, &mut outputs);
        self.perform(index, outputs);
    }

    fn run(&mut self) {
        while let Some((from, to, bytes)) = self.queue.pop_front() {
            self.input(usize::from(to), Input::Message { from, bytes });
        }
    }

    /// Performs all outputs, then reports what was written and executed.
    fn perform(&mut self, index: usize, outputs: Vec<Output>) {
        let mut persisted = None;
        let mut executed = Vec::new();
        for output in outputs {
            match output {
                Output::Persist { id, .. } => persisted = Some(id),
                Output::Send { to, message } => self.send(index, to, message),
                Output::Execute { sequence, body, .. } => executed.push(self.execute(index, sequence, &body)),
                _ => {}
            }
        }
        if let Some(id) = persisted {
            self.input(index, Input::Persisted(id));
        }
        for input in executed {
            self.input(index, input);
        }
    }

    fn send(&mut self, index: usize, to: To, message: Bytes) {
        if self.loses_checkpoints && matches!(Message::from_wire(&message), Ok((_, Message::Checkpoint(_)))) {
            return;
        }
        if let Some(sent) = &mut self.sent {
            sent.push(message.clone());
        }
        match to {
            To::One(peer) => self.queue.push_back((index as u8, peer, message)),
            To::All => {
                let peers = (0..self.nodes.len()).filter(|peer| *peer != index);
                self.queue.extend(peers.map(|peer| (index as u8, peer as u8, message.clone())));
            }
        }
    }

    /// A ledger without content: its checkpoints differ by height alone.
    fn execute(&mut self, index: usize, sequence: u64, body: &Bytes) -> Input {
        let node = &mut self.nodes[index];
        node.executed = sequence;
        // The second field; to decode the rest would be the real ledger's work, and would be measured.
        let flagged = body.get(CHECKPOINT_FLAG_AT) == Some(&1);
        let checkpoint = (flagged || sequence.is_multiple_of(INTERVAL)).then_some(Checkpoint {
            network: node.config.network,
            ledger: node.config.ledger,
            cluster: node.config.cluster,
            epoch: node.config.membership.epoch,
            height: sequence,
            head: Digest::ZERO,
            time_ms: sequence,
            tree_size: sequence,
            tree_root: Digest::ZERO,
            state_root: Digest::ZERO,
        });
        Input::Executed { sequence, checkpoint, ends_epoch: false }
    }
}

fn entry(connector: NodeId, number: u64) -> LedgerEntry {
    LedgerEntry::Send(SendEntry {
        connector,
        commitment: Commitment(Digest([number as u8; 32])),
        size_bytes: 10_240,
        record_count: 10,
        attributes: 0,
        base_timestamp_ms: 1,
        max_timestamp_ms: 1,
        producer: None,
        declaration: None,
        piece: None,
    })
}
