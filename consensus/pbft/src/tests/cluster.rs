//! Provides a cluster under a test's control: time only passes on request, links deliver instantly, and the test
//! decides when disks sync.

use crate::answer_straggler;
use crate::io::{Event, Evidence, Input, Output, PersistId, Restored, To};
use crate::message::Message;
use crate::replica::Replica;
use crate::simulator::Plan;
use crate::simulator::keys::Keys;
use crate::simulator::ledger::Ledger;
use crate::{Config, ReplicaIndex, Sequence, Signatures};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::entry::Commit;
use waybill_types::membership::Member;
use waybill_types::{Body, Certificate, Codec, Digest, Envelope, Epoch, LedgerEntry, Membership, NodeId, OrgId};

pub(super) const NOW_MS: u64 = 1_800_000_000_000;

/// One node of it. Its place here is its node id.
pub(super) struct Node {
    pub replica: Option<Replica<Keys>>,
    pub config: Config,
    /// The number of its key.
    pub key: u8,
    pub keys: Keys,
    pub ledger: Ledger,
    pub records: Vec<Bytes>,
    /// Of those, how many of this life the replica knows to be durable.
    pub reported: u64,
    issued: u64,
    /// How often its machine has stopped.
    pub boots: u8,
    /// A slow disk reports nothing until [`Cluster::sync_disk`].
    pub slow_disk: bool,
    /// The height that the ledger had when its disk was last in step.
    synced_height: Sequence,
    /// It crashes when it has performed so many more outputs.
    pub crash_after: Option<usize>,
    pub stable: Option<Certificate>,
    pub submitted: u64,
    /// Everything that it sent, in order.
    pub sent: Vec<(To, Message)>,
    pub events: Vec<Event>,
    pub evidence: Vec<Evidence>,
    pub need_sync: Vec<Certificate>,
    pub diverged: bool,
    /// What it was said to have forgotten.
    pub forgotten: Option<&'static str>,
    /// How each epoch ended.
    pub ended: BTreeMap<Epoch, Certificate>,
}

impl Node {
    fn new(config: Config, key: u8, first: Membership) -> Node {
        Node {
            replica: None,
            config,
            key,
            keys: Keys::of(key, false),
            ledger: Ledger::new(first),
            records: Vec::new(),
            reported: 0,
            issued: 0,
            boots: 1,
            slow_disk: false,
            synced_height: 0,
            crash_after: None,
            stable: None,
            submitted: 0,
            sent: Vec::new(),
            events: Vec::new(),
            evidence: Vec::new(),
            need_sync: Vec::new(),
            diverged: false,
            forgotten: None,
            ended: BTreeMap::new(),
        }
    }

    /// The node at a place of the membership in force.
    fn node_at(&self, index: ReplicaIndex) -> usize {
        self.config.membership.members[usize::from(index)].node.0 as usize
    }

    /// Another node's place in it.
    fn index_of(&self, node: usize) -> Option<ReplicaIndex> {
        self.config.membership.index_of(NodeId(node as u32)).map(|index| index as ReplicaIndex)
    }
}

/// What a link does with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Arrives,
    Lost,
    /// It stays under way until the rule is another one.
    Waits,
}

/// One thing that happened.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// A node performed an output of its replica's.
    Performed(usize, Output),
    /// A link lost a message.
    Lost(ReplicaIndex, ReplicaIndex, Message),
    /// A node crashed; so many written records and executed blocks are gone.
    Crashed(usize, u64, u64),
    /// Time has advanced to this value.
    Tick(u64),
}

type Rule = Box<dyn Fn(ReplicaIndex, ReplicaIndex, &Message) -> Fate>;

pub(super) struct Cluster {
    pub nodes: Vec<Node>,
    pub now: u64,
    /// What is under way.
    pub queue: VecDeque<(ReplicaIndex, ReplicaIndex, Bytes)>,
    /// What gets through.
    rule: Rule,
    /// Everything that happened, in order.
    pub steps: Vec<Step>,
    /// The shell fetches blocks when it is asked to.
    pub fetches_blocks: bool,
    /// A crash between two outputs leaves on the disk everything that was written.
    pub crash_keeps_all: bool,
}

impl Cluster {
    /// `n` replicas that have executed the first body, K = 16.
    pub(super) fn new(n: usize) -> Cluster {
        Cluster::with(n, |_| {})
    }

    /// The same with other settings.
    pub(super) fn with(n: usize, set: impl Fn(&mut Config)) -> Cluster {
        let mut cluster = Cluster::stopped(n, set);
        for index in 0..n {
            cluster.start(index);
        }
        cluster.run();
        cluster.pass(30);
        cluster
    }

    /// `n` nodes that have not started.
    pub(super) fn stopped(n: usize, set: impl Fn(&mut Config)) -> Cluster {
        let mut plan = Plan::from_seed(0, n);
        plan.checkpoint_interval = 16;
        plan.limits = crate::Limits::default();
        let node = |index: u8| {
            let mut config = plan.config(index);
            set(&mut config);
            let membership = config.membership.clone();
            Node::new(config, index, membership)
        };
        let nodes: Vec<Node> = (0..n as u8).map(node).collect();
        Cluster {
            nodes,
            now: NOW_MS,
            queue: VecDeque::new(),
            rule: Box::new(|_, _, _| Fate::Arrives),
            steps: Vec::new(),
            fetches_blocks: true,
            crash_keeps_all: false,
        }
    }

    /// Starts a node from its records and its ledger.
    pub(super) fn start(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let restored = Restored {
            stable: node.stable.clone(),
            executed: node.ledger.height(),
            ends_epoch: node.ledger.ends_epoch(),
            origins: node.ledger.origins(),
            checkpoints: Vec::new(),
            records: node.records.clone(),
            boot: [node.boots; 16],
            may_be_outdated: false,
        };
        node.reported = 0;
        node.issued = 0;
        node.crash_after = None;
        let mut out = Vec::new();
        let keys = Keys::of(node.key, false);
        node.replica = Some(Replica::start(node.config.clone(), keys, restored, self.now, &mut out).unwrap());
        self.perform(index, out);
    }

    /// A member of the next epoch that is not one now: it has nothing yet, and its key is that of a number.
    pub(super) fn newcomer(&mut self, key: u8) -> Member {
        let index = self.nodes.len();
        let org = OrgId::new(&alloc::format!("org-{index}")).unwrap();
        let keys = Keys::of(key, false);
        let member = Member { node: NodeId(index as u32), org, key: keys.public() };
        let first = self.nodes[0].ledger.membership_at(1).clone();
        self.nodes.push(Node::new(self.nodes[0].config.clone(), key, first));
        member
    }

    /// A newcomer's shell has learned of its membership, and copies a member's ledger before it begins.
    pub(super) fn join(&mut self, index: usize) {
        let source = self.nodes.iter().max_by_key(|node| node.ledger.base()).unwrap();
        let ledger = source.ledger.clone();
        let stable = source.stable.clone();
        let node = &mut self.nodes[index];
        node.ledger = ledger;
        node.stable = stable;
        node.ledger.truncate(node.ledger.base());
        self.next_epoch(index, Vec::new());
    }

    /// The epoch is over: the next one's replica takes its place, if the node is a member there.
    fn next_epoch(&mut self, index: usize, submissions: Vec<Envelope>) {
        let node = &mut self.nodes[index];
        node.replica = None;
        let membership = node.ledger.membership().clone();
        let Some(me) = membership.index_of(NodeId(index as u32)) else { return };
        node.config.origins.extend(membership.members.iter().map(|member| (member.node, member.key)));
        node.config = Config { membership, me: me as u8, base: node.ledger.base(), ..node.config.clone() };
        self.start(index);
        for envelope in submissions {
            self.input(index, Input::Submit(envelope));
        }
    }

    pub(super) fn replica(&self, index: usize) -> &Replica<Keys> {
        self.nodes[index].replica.as_ref().unwrap()
    }

    /// The replica that is the primary of a view.
    pub(super) fn primary_of(&self, view: u64) -> usize {
        usize::from(self.nodes[0].config.primary(view))
    }

    /// Lets only those messages through for which the rule holds.
    pub(super) fn pass_only(&mut self, rule: impl Fn(ReplicaIndex, ReplicaIndex, &Message) -> bool + 'static) {
        self.rule_by(move |from, to, message| if rule(from, to, message) { Fate::Arrives } else { Fate::Lost });
    }

    /// Decides about each message at the time when it would arrive.
    pub(super) fn rule_by(&mut self, rule: impl Fn(ReplicaIndex, ReplicaIndex, &Message) -> Fate + 'static) {
        self.rule = Box::new(rule);
    }

    /// Cuts some nodes off.
    pub(super) fn cut_off(&mut self, cut: &[usize]) {
        let cut: Vec<u8> = cut.iter().map(|index| *index as u8).collect();
        self.pass_only(move |from, to, _| !cut.contains(&from) && !cut.contains(&to));
    }

    /// Everything gets through again, and all ends learn that something may have been lost.
    pub(super) fn heal(&mut self) {
        self.rule = Box::new(|_, _, _| Fate::Arrives);
        let n = self.nodes.len();
        for (one, other) in (0..n).flat_map(|one| (0..n).map(move |other| (one, other))) {
            if one != other
                && self.nodes[other].replica.is_some()
                && let Some(peer) = self.nodes[one].index_of(other)
            {
                self.input(one, Input::Reconnected { peer });
            }
        }
        self.run();
    }

    /// Feeds one input and performs what comes out, except that messages wait for [`Cluster::run`].
    pub(super) fn input(&mut self, index: usize, input: Input) {
        let now = self.now;
        let mut out = Vec::new();
        let Some(replica) = self.nodes[index].replica.as_mut() else { return };
        replica.handle(now, input, &mut out);
        self.perform(index, out);
    }

    /// Gives a node a message of a peer, as if it had come over the link.
    pub(super) fn inject(&mut self, from: usize, to: usize, message: &Message) {
        let epoch = self.nodes[to].config.membership.epoch;
        self.input(to, Input::Message { from: from as u8, bytes: message.to_wire(epoch) });
    }

    /// Delivers until nothing is under way.
    pub(super) fn run(&mut self) {
        let mut steps = 0;
        loop {
            self.fetch_blocks();
            let Some((from, to, bytes)) = self.next_message() else { return };
            steps += 1;
            assert!(steps < 100_000, "the replicas talk without end");
            self.deliver(from, to, bytes);
        }
    }

    /// The first message under way that arrives now. What gets lost before it is gone.
    fn next_message(&mut self) -> Option<(ReplicaIndex, ReplicaIndex, Bytes)> {
        let mut at = 0;
        loop {
            let (from, to, bytes) = self.queue.get(at)?;
            let from = *from;
            let to = *to;
            let message = Message::from_wire(bytes).unwrap().1;
            match (self.rule)(from, to, &message) {
                Fate::Arrives => return self.queue.remove(at),
                Fate::Waits => at += 1,
                Fate::Lost => {
                    self.queue.remove(at);
                    self.steps.push(Step::Lost(from, to, message));
                }
            }
        }
    }

    /// The shell gives a message to the replica, or tells its sender how the sender's epoch has ended.
    fn deliver(&mut self, from: ReplicaIndex, to: ReplicaIndex, bytes: Bytes) {
        let node = &self.nodes[usize::from(to)];
        let epoch = Message::epoch_of(&bytes).unwrap();
        if let Some(last) = node.ended.get(&epoch) {
            self.queue.extend(answer_straggler(&bytes, last).map(|answer| (to, from, answer)));
        } else if let Some(index) = node.index_of(usize::from(from)) {
            self.input(usize::from(to), Input::Message { from: index, bytes });
        }
    }

    /// The shells' part of catching up.
    fn fetch_blocks(&mut self) {
        if !self.fetches_blocks {
            return;
        }
        for index in 0..self.nodes.len() {
            let height = self.nodes[index].ledger.height();
            let wanted = self.nodes[index].need_sync.last().filter(|wanted| wanted.checkpoint.height > height);
            let Some(certificate) = wanted.cloned() else { continue };
            let executed = certificate.checkpoint.height;
            let source = self.nodes.iter().find(|node| node.ledger.height() >= executed).unwrap();
            let blocks = source.ledger.blocks()[height as usize..executed as usize].to_vec();
            let node = &mut self.nodes[index];
            blocks.into_iter().for_each(|block| node.ledger.apply(block.body, node.config.checkpoint_interval));
            let origins = node.ledger.origins();
            let ends_epoch = node.ledger.ends_epoch();
            self.input(index, Input::Synced { certificate, origins, executed, ends_epoch });
        }
    }

    /// Lets time pass, in steps of one millisecond where a timer is due.
    pub(super) fn pass(&mut self, ms: u64) {
        let end = self.now + ms;
        while let Some(due) = self.next_due().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.steps.push(Step::Tick(self.now));
            for index in 0..self.nodes.len() {
                self.input(index, Input::Tick);
            }
            self.run();
            if self.next_due() == Some(due) {
                self.now += 1;
            }
        }
        self.now = end;
    }

    fn next_due(&self) -> Option<u64> {
        self.nodes.iter().filter_map(|node| node.replica.as_ref()?.next_timeout()).min()
    }

    /// Submits one envelope at a node and lets it run.
    pub(super) fn submit(&mut self, index: usize) {
        let envelope = self.envelope(index);
        self.input(index, Input::Submit(envelope));
        self.run();
    }

    /// A node's next envelope.
    pub(super) fn envelope(&mut self, index: usize) -> Envelope {
        let node = &mut self.nodes[index];
        node.submitted += 1;
        envelope(&node.config, &node.keys, index as u32, node.submitted - 1)
    }

    /// The first envelope of a node's next incarnation, with one entry.
    pub(super) fn envelope_of(&self, index: usize, entry: LedgerEntry) -> Envelope {
        let node = &self.nodes[index];
        let sign = |preimage: &[u8]| node.keys.sign(preimage);
        Envelope::new(node.config.cluster, NodeId(index as u32), 2, 0, vec![entry], sign)
    }

    /// A slow disk catches up.
    pub(super) fn sync_disk(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.synced_height = node.ledger.height();
        if node.issued > node.reported {
            node.reported = node.issued;
            let id = PersistId(node.issued);
            self.input(index, Input::Persisted(id));
        }
    }

    /// The system takes what a node has written, and nothing is synced.
    pub(super) fn write_disk(&mut self, index: usize) {
        let id = PersistId(self.nodes[index].issued);
        self.input(index, Input::Written(id));
    }

    /// A node's machine stops, and everything that is not durable is gone.
    pub(super) fn stop_machine(&mut self, index: usize) {
        self.crash(index, false);
        self.nodes[index].boots += 1;
    }

    /// A node stops. What its disk has not reported is gone, or has been written after all.
    pub(super) fn crash(&mut self, index: usize, keeps_all: bool) {
        let node = &mut self.nodes[index];
        node.replica = None;
        let records = if keeps_all { 0 } else { node.issued - node.reported };
        let blocks = if keeps_all { 0 } else { node.ledger.height().saturating_sub(node.synced_height) };
        node.records.truncate(node.records.len() - records as usize);
        node.ledger.truncate(node.ledger.height() - blocks);
        self.queue.retain(|(_, to, _)| usize::from(*to) != index);
        self.steps.push(Step::Crashed(index, records, blocks));
    }

    /// Whether a planned crash is due, or has been: nothing more is performed then.
    fn crashes_now(&mut self, index: usize) -> bool {
        let due = self.nodes[index].crash_after == Some(0);
        if due && self.nodes[index].replica.is_some() {
            self.crash(index, self.crash_keeps_all);
        }
        due
    }

    pub(super) fn heights(&self) -> Vec<Sequence> {
        self.nodes.iter().map(|node| node.ledger.height()).collect()
    }

    /// All ledgers are the same up to the lowest.
    pub(super) fn assert_agreement(&self) {
        let lowest = self.heights().into_iter().min().unwrap();
        for height in 1..=lowest {
            let heads: Vec<_> = self.nodes.iter().map(|node| node.ledger.block(height).unwrap().head).collect();
            assert!(heads.iter().all(|head| *head == heads[0]), "height {height}");
        }
    }

    /// What took effect, of which origin, in order.
    pub(super) fn effective(&self, index: usize) -> Vec<(u32, u64)> {
        let blocks = self.nodes[index].ledger.blocks();
        blocks.iter().flat_map(|block| &block.effective).map(|(origin, _, number)| (origin.0, *number)).collect()
    }

    /// Performs all outputs in their order; only then the replica hears what came of them.
    fn perform(&mut self, index: usize, outputs: Vec<Output>) {
        let mut executed = Vec::new();
        for output in outputs {
            if self.crashes_now(index) {
                return;
            }
            self.steps.push(Step::Performed(index, output.clone()));
            let node = &mut self.nodes[index];
            node.crash_after = node.crash_after.map(|left| left - 1);
            match output {
                Output::Persist { id, record, .. } => {
                    node.records.push(record);
                    node.issued = id.0;
                }
                // Everything is synced as soon as the disk is in step.
                Output::Sync(_) => {}
                Output::Send { to, message } => {
                    node.sent.push((to, Message::from_wire(&message).unwrap().1));
                    let receivers: Vec<u8> = match to {
                        To::All => node.config.peers().collect(),
                        To::One(peer) => vec![peer],
                    };
                    let receivers: Vec<u8> = receivers.into_iter().map(|index| node.node_at(index) as u8).collect();
                    self.queue.extend(receivers.into_iter().map(|to| (index as u8, to, message.clone())));
                }
                Output::Execute { sequence, body, .. } => {
                    assert_eq!(sequence, node.ledger.height() + 1);
                    node.ledger.apply(body, node.config.checkpoint_interval);
                    let checkpoint = node.ledger.block(sequence).unwrap().checkpoint;
                    let checkpoint = checkpoint.then(|| node.ledger.checkpoint(&node.config, sequence).unwrap());
                    let ends_epoch = node.ledger.ends_epoch();
                    executed.push(Input::Executed { sequence, checkpoint, ends_epoch });
                }
                Output::Stable(certificate) => node.stable = Some(certificate),
                Output::NeedSync { certificate, .. } => node.need_sync.push(certificate),
                Output::Evidence(evidence) => node.evidence.push(evidence),
                Output::Diverged { .. } => node.diverged = true,
                Output::Forgotten { what, .. } => node.forgotten = Some(what),
                Output::EpochEnded(certificate) => {
                    node.ended.insert(certificate.checkpoint.epoch, certificate);
                    let replica = node.replica.take();
                    self.next_epoch(index, replica.map(Replica::into_submissions).unwrap_or_default());
                }
                Output::Event(event) => node.events.push(event),
            }
        }
        if self.crashes_now(index) {
            return;
        }
        executed.into_iter().for_each(|input| self.input(index, input));
        if !self.nodes[index].slow_disk {
            self.sync_disk(index);
        }
    }
}

/// An envelope of incarnation 1.
pub(super) fn envelope(config: &Config, keys: &Keys, origin: u32, number: u64) -> Envelope {
    let commit = Commit { group: Digest([origin as u8; 32]), offset: number as i64 };
    let sign = |preimage: &[u8]| keys.sign(preimage);
    Envelope::new(config.cluster, NodeId(origin), 1, number, vec![LedgerEntry::Commit(commit)], sign)
}

/// A body of envelopes, without a flag.
pub(super) fn body(envelopes: Vec<Envelope>) -> Bytes {
    Body { proposed_time_ms: NOW_MS, checkpoint: false, config: None, envelopes }.to_bytes()
}
