//! One organisation's node signs conflicting votes, either as a topic's first primary or as a backup. The other three
//! nodes are real. They continue without it, and the proof ends up on every ledger, where an audit shows it.

use crate::network;
use crate::story::{batch, eventually, in_time};
use bytes::Bytes;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use waybill_consensus::node::{METADATA_LOG_BYTES, Node, NodeParts};
use waybill_consensus::replica::ReplicaHandle;
use waybill_identity::{Directory, Identity, Peer};
use waybill_links::{BoxFuture, Handler, Limits, Peers, QueuePermit, Service};
use waybill_pbft::Timing;
use waybill_pbft::message::{Message, PrePrepare, Prepare, Status};
use waybill_pbft::vote::{Kind, Scope, preimage};
use waybill_receipts::audit;
use waybill_receipts::audit::EvidenceQuery;
use waybill_tasks::Tasks;
use waybill_types::entry::{CreateTopic, SystemChange};
use waybill_types::{
    Body, ClusterId, Codec, Digest, LedgerEntry, LedgerId, NetworkId, NodeId, Outcome, Rejection, Signature, TopicId,
};

const EPOCH: u32 = 1;
/// Of all nodes the third: the system ledger is first led by another one.
const LIAR: NodeId = NodeId(3);
const LIARS_INDEX: u8 = 2;
/// Who leads a partition first follows from its topic's id: here the liar. The test checks it.
const LED_BY_LIAR: LedgerId = LedgerId::new(TopicId([6; 16]), 0);
/// Here it is somebody else.
const LED_BY_ANOTHER: LedgerId = LedgerId::new(TopicId([7; 16]), 0);

/// Hands on what the other nodes send, and answers no call: for Raft the node is down.
struct Ears(mpsc::UnboundedSender<(NodeId, ClusterId, Bytes)>);

impl Handler for Ears {
    fn on_message(&self, from: NodeId, cluster: ClusterId, message: Bytes, _: QueuePermit) {
        // The test is over.
        let _ = self.0.send((from, cluster, message));
    }
    fn on_call(&self, _: Peer, _: Service, _: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async { None })
    }
    fn on_connected(&self, _: NodeId) {}
}

/// Three real nodes, and the links of the liar's.
struct World {
    nodes: Vec<Node>,
    liar: Arc<Identity>,
    links: Peers,
    heard: mpsc::UnboundedReceiver<(NodeId, ClusterId, Bytes)>,
    _dirs: Vec<TempDir>,
}

impl World {
    async fn start() -> Self {
        let (genesis, identities) = network::organisations(&["acme", "globex", "initech", "umbrella"]);
        let directory = Directory::from_genesis(&genesis);
        let genesis = Arc::new(genesis);
        let mut parties = Vec::new();
        for identity in identities {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            directory.set_addresses(identity.node, listener.local_addr().unwrap().to_string(), None);
            parties.push((identity, listener));
        }
        let (liar, listener) = parties.remove(2);
        assert_eq!(liar.node, LIAR);
        let (ears, heard) = mpsc::unbounded_channel();
        let links = Peers::start(
            liar.clone(),
            directory.clone(),
            listener,
            Limits::default(),
            Arc::new(Ears(ears)),
            &Tasks::default(),
        );
        let mut nodes = Vec::new();
        let mut dirs = Vec::new();
        for (identity, listener) in parties {
            let dir = tempfile::tempdir().unwrap();
            let parts = NodeParts {
                identity,
                roster: Arc::new(genesis.roster()),
                genesis: genesis.clone(),
                directory: directory.clone(),
                dir: dir.path().to_path_buf(),
                listener: listener.into(),
                limits: Limits::default(),
                // Time enough for the liar to speak before the others give up waiting for it.
                timing: Timing { view_timeout_ms: 3_000, ..Timing::default() },
                metadata_log_bytes: METADATA_LOG_BYTES,
                preallocate: true,
                history_wait: Default::default(),
            };
            nodes.push(Node::start(parts).await.unwrap());
            dirs.push(dir);
        }
        World { nodes, liar, links: links.unwrap(), heard, _dirs: dirs }
    }

    /// The topic `orders` of the first organisation, with one partition on all four nodes.
    async fn create_orders(&self, ledger: LedgerId) {
        let create = CreateTopic {
            name: "orders".into(),
            id: ledger.topic,
            partitions: vec![(1..=4).map(NodeId).collect()],
            readers: Vec::new(),
            writers: Vec::new(),
            settings: Vec::new(),
            beginnings: Vec::new(),
        };
        let system = self.nodes[0].replica(LedgerId::SYSTEM).unwrap();
        let created = system.submit(LedgerEntry::System(SystemChange::CreateTopic(create))).unwrap();
        assert_eq!(in_time("the topic", created).await.unwrap().outcome, Outcome::Recorded);
        for node in &self.nodes {
            eventually("a replica of the topic on every node", || node.replica(ledger)).await;
        }
    }

    /// Whether one of the correct nodes leads.
    fn is_led(&self, ledger: LedgerId) -> bool {
        self.replicas(ledger).any(|replica| replica.progress().borrow().primary)
    }

    fn replicas(&self, ledger: LedgerId) -> impl Iterator<Item = ReplicaHandle> + '_ {
        self.nodes.iter().map(move |node| node.replica(ledger).unwrap())
    }

    /// The next time that one of the others says how far it is with this cluster.
    async fn status(&mut self, of: ClusterId) -> (NodeId, Status) {
        loop {
            let (from, cluster, bytes) = in_time("news of the topic", self.heard.recv()).await.unwrap();
            if let Ok((EPOCH, Message::Status(status))) = Message::from_wire(&bytes)
                && cluster == of
            {
                return (from, status);
            }
        }
    }

    /// The one equivocation that every node's audit shows.
    async fn audited(&self) -> audit::Equivocation {
        let mut shown = Vec::new();
        for node in &self.nodes {
            let rows = eventually("evidence in every audit", || {
                let rows: Vec<_> = audit::evidence(node.global(), &EvidenceQuery::default()).unwrap().collect();
                (!rows.is_empty()).then_some(rows)
            });
            shown.extend(rows.await.into_iter().map(Result::unwrap));
        }
        assert_eq!(shown.len(), self.nodes.len(), "{shown:?}");
        let first = shown.remove(0);
        assert!(shown.iter().all(|other| *other == first), "{shown:?}");
        first
    }

    /// The topic works, without the liar.
    async fn expect_service(&self, ledger: LedgerId) {
        let owner = self.nodes[0].replica(ledger).unwrap();
        let sent = in_time("a batch", owner.submit(LedgerEntry::Send(batch())).unwrap()).await.unwrap();
        assert_eq!(sent.outcome, Outcome::Appended { base_offset: 0 });
    }

    async fn stop(self) {
        self.links.shutdown().await;
        for node in &self.nodes {
            node.shutdown().await;
        }
    }
}

/// What the liar signs for.
#[derive(Clone, Copy)]
struct Pen<'a> {
    liar: &'a Identity,
    network: NetworkId,
    cluster: ClusterId,
}

impl Pen<'_> {
    fn sign(&self, kind: Kind, view: u64, sequence: u64, digest: &Digest) -> Signature {
        self.liar.sign(&preimage(
            kind,
            Scope { network: self.network, cluster: self.cluster, epoch: EPOCH },
            view,
            sequence,
            digest,
        ))
    }

    fn proposal(&self, sequence: u64, body: &Bytes) -> Bytes {
        let digest = Body::digest(body);
        let signature = self.sign(Kind::PrePrepare, 0, sequence, &digest);
        Message::PrePrepare(PrePrepare { view: 0, sequence, digest, signature, body: body.clone() }).to_wire(EPOCH)
    }

    fn prepare(&self, view: u64, sequence: u64, digest: Digest) -> Bytes {
        let signature = self.sign(Kind::Prepare, view, sequence, &digest);
        let proposal = Signature([0; 64]);
        Message::Prepare(Prepare { view, sequence, digest, proposal, signature }).to_wire(EPOCH)
    }
}

/// As they stand in an audit.
fn in_order(digests: [Digest; 2]) -> Vec<String> {
    let mut digests = digests;
    digests.sort_unstable();
    digests.iter().map(ToString::to_string).collect()
}

fn signed_digests(row: &audit::Equivocation) -> Vec<String> {
    row.votes.iter().map(|vote| vote.digest.clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_proposals_that_different_replicas_are_told_end_on_every_ledger_and_in_every_audit() {
    let mut world = World::start().await;
    world.create_orders(LED_BY_LIAR).await;
    let liar = world.liar.clone();
    let node = &world.nodes[0];
    let system = node.global().system();
    let network = node.network();
    let cluster = system.cluster(node.network(), LED_BY_LIAR).unwrap();
    let pen = Pen { liar: &liar, network, cluster };
    let first = system.first_body(LED_BY_LIAR).unwrap().to_bytes();
    // Either alone is one that correct replicas agree to.
    let bodies = [0, 1].map(|later_ms| {
        let proposed_time_ms = node.clock().now_ms() + later_ms;
        Body { proposed_time_ms, checkpoint: true, ..Body::default() }.to_bytes()
    });
    let mut told = Vec::new();
    while told.len() < world.nodes.len() {
        let (to, status) = world.status(cluster).await;
        assert_eq!(status.view, 0, "the liar comes too late: the others have given it up");
        if !told.contains(&to) {
            let second = &bodies[usize::from(to != NodeId(1))];
            world.links.send(to, cluster, pen.proposal(1, &first));
            world.links.send(to, cluster, pen.proposal(2, second));
            told.push(to);
        }
    }
    assert!(!world.is_led(LED_BY_LIAR), "the liar leads");

    let row = world.audited().await;
    assert_eq!((row.topic.as_str(), row.partition, row.kind.as_str()), ("orders", 0, "pre-prepare"));
    assert_eq!((row.accused.org.as_deref(), row.accused.node), (Some("initech"), Some(LIAR.0)));
    assert_eq!((row.epoch, row.replica, row.view, row.sequence), (EPOCH, LIARS_INDEX, 0, 2));
    assert_eq!(signed_digests(&row), in_order(bodies.map(|body| Body::digest(&body))));
    assert!(row.reporter.node.is_some_and(|node| node != LIAR.0));

    // On each replica's own ledger it is recorded once, however many have brought it.
    for replica in world.replicas(LED_BY_LIAR) {
        let outcomes = accusations(&replica).await;
        assert_eq!(outcomes.iter().filter(|outcome| **outcome == Outcome::Recorded).count(), 1, "{outcomes:?}");
        let known = [Outcome::Recorded, Outcome::Rejected(Rejection::AlreadyRecorded)];
        assert!(outcomes.len() <= 3 && outcomes.iter().all(|outcome| known.contains(outcome)), "{outcomes:?}");
    }
    world.expect_service(LED_BY_LIAR).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_prepares_that_one_replica_alone_has_seen_end_on_every_ledger_and_in_every_audit() {
    let mut world = World::start().await;
    world.create_orders(LED_BY_ANOTHER).await;
    eventually("a correct leader", || world.is_led(LED_BY_ANOTHER).then_some(())).await;
    let liar = world.liar.clone();
    let node = &world.nodes[0];
    let network = node.network();
    let cluster = node.global().system().cluster(node.network(), LED_BY_ANOTHER).unwrap();
    let pen = Pen { liar: &liar, network, cluster };
    let witness = NodeId(4);
    let status = loop {
        let (from, status) = world.status(cluster).await;
        if from == witness {
            break status;
        }
    };
    // A place that nobody has come to yet, so that the votes are not too late to matter.
    let view = status.view;
    let sequence = status.executed + 50;
    let digests = [Digest([1; 32]), Digest([2; 32])];
    for digest in digests {
        world.links.send(witness, cluster, pen.prepare(view, sequence, digest));
    }

    let row = world.audited().await;
    assert_eq!((row.topic.as_str(), row.partition, row.kind.as_str()), ("orders", 0, "prepare"));
    assert_eq!((row.accused.org.as_deref(), row.accused.node), (Some("initech"), Some(LIAR.0)));
    assert_eq!((row.epoch, row.replica, row.view, row.sequence), (EPOCH, LIARS_INDEX, view, sequence));
    assert_eq!(signed_digests(&row), in_order(digests));
    assert_eq!((row.reporter.org.as_deref(), row.reporter.node), (Some("umbrella"), Some(witness.0)));
    for replica in world.replicas(LED_BY_ANOTHER) {
        assert_eq!(accusations(&replica).await, [Outcome::Recorded]);
    }
    world.expect_service(LED_BY_ANOTHER).await;
    world.stop().await;
}

/// What became of each accusation on this ledger, once one is recorded: the copies can be ahead of a replica.
async fn accusations(replica: &ReplicaHandle) -> Vec<Outcome> {
    let outcomes = || {
        let heights = 1..=replica.reader.executed_height();
        let leaves = heights.flat_map(|height| replica.reader.leaves(height).unwrap().unwrap());
        let accusations = leaves.filter(|leaf| matches!(leaf.entry, LedgerEntry::Equivocation(_)));
        let outcomes: Vec<_> = accusations.map(|leaf| leaf.outcome).collect();
        outcomes.contains(&Outcome::Recorded).then_some(outcomes)
    };
    eventually("a recorded accusation on a replica's own ledger", outcomes).await
}
