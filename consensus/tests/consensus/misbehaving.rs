//! Tests four nodes, one of which misbehaves on its links in every way that we can think of. The other three are real.
//! They keep executing and certifying entries, and their queues to and from the fourth stay within their limits.

use crate::{network, raw};
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use waybill_consensus::node::{METADATA_LOG_BYTES, Node, NodeParts};
use waybill_consensus::replica::ReplicaHandle;
use waybill_identity::{Directory, Identity};
use waybill_ledger::genesis::Genesis;
use waybill_links::Limits;
use waybill_pbft::Timing;
use waybill_pbft::message::{Fetch, Message, Status};
use waybill_types::entry::{CreateTopic, SendEntry, SystemChange};
use waybill_types::{ClusterId, Commitment, Digest, LedgerEntry, LedgerId, NodeId, Outcome, TopicId};

const PATIENCE: Duration = Duration::from_secs(120);
const EPOCH: u32 = 1;
const ROGUE: NodeId = NodeId(4);
const OTHERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const LEDGER: LedgerId = LedgerId::new(TopicId([6; 16]), 0);
const LIMITS: Limits =
    Limits { frame_bytes: 8 << 20, queue_bytes: 16 << 20, inbound_bytes: 8 << 20, calls_per_peer: 4 };
/// Rounds of entries, at each of the three, that must be executed at all of them while the fourth misbehaves.
const ROUNDS: usize = 30;

/// What the fourth does with the links that the others dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ears {
    /// Reads all that comes.
    Open,
    /// Never reads.
    Shut,
    /// Reads a byte a second.
    Dripping,
    /// Hangs up at once.
    HangUp,
}

/// Three real nodes, a topic on all four, and the keys of the fourth.
struct World {
    nodes: Vec<Node>,
    rogue: Rogue,
    _dirs: Vec<TempDir>,
    _hearing: JoinSet<()>,
}

#[derive(Clone)]
struct Rogue {
    directory: Arc<Directory>,
    identity: Arc<Identity>,
    cluster: ClusterId,
    /// How often it has done what it does.
    deeds: Arc<AtomicU64>,
}

impl World {
    async fn start(ears: Ears) -> Self {
        let (genesis, identities) = network::organisations(&["acme", "globex", "initech", "umbrella"]);
        let directory = Directory::from_genesis(&genesis);
        let genesis = Arc::new(genesis);
        let mut parties = Vec::new();
        for identity in identities {
            let listener = match identity.node {
                ROGUE => raw::narrow_listener(),
                _ => TcpListener::bind("127.0.0.1:0").await.unwrap(),
            };
            directory.set_addresses(identity.node, listener.local_addr().unwrap().to_string(), None);
            parties.push((identity, listener));
        }
        let (identity, listener) = parties.pop().unwrap();
        let mut hearing = JoinSet::new();
        hearing.spawn(hear(directory.clone(), identity.clone(), listener, ears));
        let mut nodes = Vec::new();
        let mut dirs = Vec::new();
        for (identity, listener) in parties {
            let dir = tempfile::tempdir().unwrap();
            nodes.push(start_node(identity, &genesis, &directory, dir.path(), listener).await);
            dirs.push(dir);
        }
        let cluster = create_topic(&nodes).await;
        let rogue = Rogue { directory, identity, cluster, deeds: Arc::default() };
        World { nodes, rogue, _dirs: dirs, _hearing: hearing }
    }

    /// Lets the rogue do its deed towards each of the others, and the others work meanwhile; checks what waits.
    async fn work_while<D, F>(self, deeds_min: u64, deed: D)
    where
        D: Fn(Rogue, NodeId) -> F + Copy + Send + 'static,
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let mut misbehaving = JoinSet::new();
        for to in OTHERS {
            let rogue = self.rogue.clone();
            misbehaving.spawn(async move {
                loop {
                    // Its link may be closed for what it does: it dials again.
                    let _ = deed(rogue.clone(), to).await;
                    tokio::task::yield_now().await;
                }
            });
        }
        let done = || self.rogue.deeds.load(Ordering::Relaxed);
        let mut rounds = 0;
        while rounds < ROUNDS || done() < deeds_min {
            self.work().await;
            rounds += 1;
        }
        self.check_limits();
        misbehaving.shutdown().await;
        self.work().await;
        // A node ends the process when it cannot write, as in a directory that is gone.
        for node in &self.nodes {
            node.shutdown().await;
        }
    }

    /// An entry at each of the three, executed at all of them.
    async fn work(&self) {
        let mut executed = Vec::new();
        for node in &self.nodes {
            let send = SendEntry {
                connector: NodeId(1),
                commitment: Commitment(Digest([1; 32])),
                size_bytes: 100,
                record_count: 1,
                attributes: 0,
                base_timestamp_ms: 1,
                max_timestamp_ms: 1,
                producer: None,
                declaration: None,
                piece: None,
            };
            executed.push(node.replica(LEDGER).unwrap().submit(LedgerEntry::Send(send)).unwrap());
        }
        for executed in executed {
            // Not by everybody: the topic is the first one's. But it was sequenced and executed.
            let outcome = in_time("an outcome", executed).await.unwrap().outcome;
            assert!(matches!(outcome, Outcome::Appended { .. } | Outcome::Rejected(_)), "{outcome:?}");
        }
        let highest = self.replicas().map(|replica| replica.progress().borrow().executed).max().unwrap();
        for replica in self.replicas() {
            let mut progress = replica.progress();
            let level = progress.wait_for(|progress| progress.executed >= highest);
            in_time("the others' execution", level).await.unwrap();
        }
    }

    fn check_limits(&self) {
        for node in &self.nodes {
            let links = node.links();
            let traffic = links.traffic(ROGUE).unwrap();
            assert!(traffic.queued_bytes_max <= LIMITS.queue_bytes, "{traffic:?}");
            let received = links.received(ROGUE).unwrap_or_default();
            assert!(received.waiting_bytes_max <= LIMITS.inbound_bytes && received.links_open <= 1, "{received:?}");
            assert!(!node.replica(LEDGER).unwrap().progress().borrow().halted);
        }
    }

    fn replicas(&self) -> impl Iterator<Item = ReplicaHandle> + '_ {
        self.nodes.iter().map(|node| node.replica(LEDGER).unwrap())
    }
}

async fn start_node(
    identity: Arc<Identity>,
    genesis: &Arc<Genesis>,
    directory: &Arc<Directory>,
    dir: &std::path::Path,
    listener: TcpListener,
) -> Node {
    let parts = NodeParts {
        identity,
        roster: Arc::new(genesis.roster()),
        genesis: genesis.clone(),
        directory: directory.clone(),
        dir: dir.to_path_buf(),
        listener: listener.into(),
        limits: LIMITS,
        timing: Timing::default(),
        metadata_log_bytes: METADATA_LOG_BYTES,
        preallocate: true,
        history_wait: Default::default(),
    };
    Node::start(parts).await.unwrap()
}

async fn create_topic(nodes: &[Node]) -> ClusterId {
    let create = CreateTopic {
        name: "orders".into(),
        id: LEDGER.topic,
        partitions: vec![(1..=4).map(NodeId).collect()],
        readers: Vec::new(),
        writers: Vec::new(),
        settings: Vec::new(),
        beginnings: Vec::new(),
    };
    let system = nodes[0].replica(LedgerId::SYSTEM).unwrap();
    let created = system.submit(LedgerEntry::System(SystemChange::CreateTopic(create))).unwrap();
    assert_eq!(in_time("the topic", created).await.unwrap().outcome, Outcome::Recorded);
    for node in nodes {
        in_time("a replica on every node", async {
            while node.replica(LEDGER).is_none() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await;
    }
    nodes[0].replica(LEDGER).unwrap().cluster
}

async fn hear(directory: Arc<Directory>, identity: Arc<Identity>, listener: TcpListener, ears: Ears) {
    let mut links = JoinSet::new();
    loop {
        let Ok(mut stream) = raw::accept(&directory, &identity, &listener).await else { continue };
        links.spawn(async move {
            let mut buffer = vec![0; 64 << 10];
            match ears {
                Ears::Open => while stream.read(&mut buffer).await.is_ok_and(|read| read > 0) {},
                Ears::Shut => std::future::pending().await,
                Ears::Dripping => {
                    while stream.read_u8().await.is_ok() {
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                }
                Ears::HangUp => {}
            }
        });
    }
}

impl Rogue {
    async fn dial(&self, to: NodeId) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
        raw::dial(&self.directory, &self.identity, to).await
    }

    /// Writes the same frames over and over on one link.
    async fn repeat(&self, to: NodeId, frames: &[u8]) -> io::Result<()> {
        let mut stream = self.dial(to).await?;
        loop {
            stream.write_all(frames).await?;
            stream.flush().await?;
            self.deeds.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn frame(&self, message: &Message) -> Vec<u8> {
        raw::message(self.cluster, &message.to_wire(EPOCH))
    }
}

async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.unwrap_or_else(|_| panic!("{what} did not come in time"))
}

/// Nothing but what it does to the others' links.
async fn say_nothing(rogue: Rogue, _: NodeId) -> io::Result<()> {
    rogue.deeds.fetch_add(1, Ordering::Relaxed);
    std::future::pending().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_go_on_while_the_fourth_never_reads() {
    World::start(Ears::Shut).await.work_while(1, say_nothing).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_go_on_while_the_fourth_reads_a_byte_a_second() {
    World::start(Ears::Dripping).await.work_while(1, say_nothing).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_go_on_while_the_fourth_hangs_up_on_them() {
    World::start(Ears::HangUp).await.work_while(1, say_nothing).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_go_on_while_the_fourth_floods_them_with_garbage_in_whole_frames() {
    let world = World::start(Ears::Open).await;
    world
        .work_while(100, |rogue, to| async move {
            let small = raw::message(rogue.cluster, &[0xa5; 200]).repeat(100);
            let large = raw::message(rogue.cluster, &vec![0x5a; 1 << 20]);
            rogue.repeat(to, &[small, large].concat()).await
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_go_on_while_the_fourth_floods_them_with_questions_and_reads_no_answer() {
    let world = World::start(Ears::Shut).await;
    world
        .work_while(300, |rogue, to| async move {
            let nothing = Bytes::new();
            let status = Status { view: 0, changing: false, wish: 0, stable: 0, executed: 0, slots: nothing };
            let fetch = Fetch { sequence: 1, digest: Digest([9; 32]) };
            let asks = [rogue.frame(&Message::Status(status)), rogue.frame(&Message::Fetch(fetch))].concat();
            // The ledger, the first height, and no end: the whole chain, again and again.
            let request = [&waybill_types::Codec::to_bytes(&LEDGER)[..], &1_u64.to_be_bytes(), &[0]].concat();
            let frames = [asks.repeat(50), raw::call(7, &request).repeat(10)].concat();
            rogue.repeat(to, &frames).await
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_go_on_while_the_fourth_speaks_of_partitions_that_do_not_exist() {
    let world = World::start(Ears::Open).await;
    world
        .work_while(300, |rogue, to| async move {
            let frames: Vec<u8> =
                (0..200).flat_map(|number| raw::message(ClusterId(Digest([number; 32])), &[1; 300])).collect();
            rogue.repeat(to, &frames).await
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_go_on_while_the_fourth_announces_frames_beyond_the_limit_or_never_ends_them() {
    let world = World::start(Ears::Open).await;
    world
        .work_while(100, |rogue, to| async move {
            let mut stream = rogue.dial(to).await?;
            let announced = if rogue.deeds.fetch_add(1, Ordering::Relaxed) % 2 == 0 { u32::MAX } else { 7 << 20 };
            stream.write_all(&announced.to_be_bytes()).await?;
            stream.write_all(&vec![1; 100 << 10]).await?;
            stream.flush().await
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_go_on_while_the_fourth_breaks_its_link_in_every_frame_and_dials_again() {
    let world = World::start(Ears::Open).await;
    world
        .work_while(200, |rogue, to| async move {
            let mut stream = rogue.dial(to).await?;
            let whole = raw::message(rogue.cluster, &[7; 3000]);
            let cut = rogue.deeds.fetch_add(1, Ordering::Relaxed) as usize % whole.len();
            stream.write_all(&whole[..cut]).await?;
            stream.flush().await
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: takes several processor seconds"]
async fn three_go_on_while_the_fourth_holds_as_many_connections_as_it_can() {
    const HELD: usize = 100;
    let world = World::start(Ears::Open).await;
    world
        .work_while(600, |rogue, to| async move {
            let mut links = Vec::new();
            let mut strangers = Vec::new();
            for _ in 0..HELD {
                let address = rogue.directory.node(to).map(|entry| entry.peer_address).unwrap_or_default();
                strangers.push(TcpStream::connect(address).await?);
                links.push(rogue.dial(to).await?);
                rogue.deeds.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        })
        .await;
}
