//! Tests a node's links against a hostile peer or stranger, over real TLS. The queues stay within their limits, and
//! other peers' messages still arrive.

use crate::{network, raw};
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::Instant;
use waybill_identity::{Directory, Identity, Peer};
use waybill_links::{BoxFuture, Handler, Limits, Peers, QueuePermit, Received, Service, Traffic};
use waybill_tasks::Tasks;
use waybill_types::{ClusterId, Digest, NodeId};

const CLUSTER: ClusterId = ClusterId(Digest([7; 32]));
const PATIENCE: Duration = Duration::from_secs(60);
/// The node under test, one that behaves, and one that does not.
const US: NodeId = NodeId(1);
const GOOD: NodeId = NodeId(2);
const ROGUE: NodeId = NodeId(3);
const LIMITS: Limits = Limits { frame_bytes: 1 << 20, queue_bytes: 4 << 20, inbound_bytes: 1 << 20, calls_per_peer: 4 };

/// Hands messages on, with the room that they hold.
struct PermitHoldingHandler(mpsc::UnboundedSender<(NodeId, Bytes, QueuePermit)>);

impl Handler for PermitHoldingHandler {
    fn on_message(&self, from: NodeId, _: ClusterId, message: Bytes, room: QueuePermit) {
        // The test is over.
        let _ = self.0.send((from, message, room));
    }
    fn on_call(&self, _: Peer, _: Service, request: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move { Some(request) })
    }
    fn on_connected(&self, _: NodeId) {}
}

/// Our links, and the keys and the socket of the rogue.
struct World {
    directory: Arc<Directory>,
    peers: Peers,
    heard: mpsc::UnboundedReceiver<(NodeId, Bytes, QueuePermit)>,
    good: Option<(Arc<Identity>, TcpListener)>,
    rogue: Arc<Identity>,
    listener: TcpListener,
}

impl World {
    async fn start() -> Self {
        let (genesis, identities) = network::organisations(&["acme", "globex", "rogue"]);
        let directory = Directory::from_genesis(&genesis);
        let mut listeners = Vec::new();
        for node in [US, GOOD, ROGUE] {
            let listener = raw::narrow_listener();
            directory.set_addresses(node, listener.local_addr().unwrap().to_string(), None);
            listeners.push(listener);
        }
        let [us, good, rogue] = <[_; 3]>::try_from(identities).unwrap();
        let [ours, theirs, listener] = <[_; 3]>::try_from(listeners).unwrap();
        let (sender, heard) = mpsc::unbounded_channel();
        let handler = Arc::new(PermitHoldingHandler(sender));
        let peers = Peers::start(us, directory.clone(), ours, LIMITS, handler, &Tasks::default()).unwrap();
        World { directory, peers, heard, good: Some((good, theirs)), rogue, listener }
    }

    /// Starts the node that behaves. What it hears.
    async fn start_good(&mut self) -> (Peers, mpsc::UnboundedReceiver<(NodeId, Bytes, QueuePermit)>) {
        let (identity, listener) = self.good.take().unwrap();
        let (sender, heard) = mpsc::unbounded_channel();
        let handler = Arc::new(PermitHoldingHandler(sender));
        let peers =
            Peers::start(identity, self.directory.clone(), listener, LIMITS, handler, &Tasks::default()).unwrap();
        // What the two ask each other once is over, too: tests count frames.
        let knows = |peers: &Peers, node| peers.about(node).is_some();
        eventually("the good link", || knows(&self.peers, GOOD) && knows(&peers, US)).await;
        (peers, heard)
    }

    async fn accept(&self) -> tokio_rustls::server::TlsStream<TcpStream> {
        in_time("a link", raw::accept(&self.directory, &self.rogue, &self.listener)).await.unwrap()
    }

    async fn dial(&self) -> tokio_rustls::client::TlsStream<TcpStream> {
        in_time("a link", raw::dial(&self.directory, &self.rogue, US)).await.unwrap()
    }

    fn traffic(&self, to: NodeId) -> Traffic {
        self.peers.traffic(to).unwrap()
    }

    fn received(&self) -> Received {
        self.peers.received(ROGUE).unwrap_or_default()
    }

    async fn next(&mut self) -> (NodeId, Bytes) {
        let (from, message, _) = in_time("a message", self.heard.recv()).await.unwrap();
        (from, message)
    }
}

async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.unwrap_or_else(|_| panic!("{what} did not come in time"))
}

async fn eventually(what: &str, mut so: impl FnMut() -> bool) {
    in_time(what, async {
        while !so() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

/// Sends to the rogue, faster than it reads, and to the good one, until the rogue's link has started over.
async fn flood_a_slow_reader(read_one_byte_every: Option<Duration>) {
    let mut world = World::start().await;
    let (_good, mut heard) = world.start_good().await;
    let directory = world.directory.clone();
    let rogue = world.rogue.clone();
    let listener = std::mem::replace(&mut world.listener, raw::narrow_listener());
    let reading = tokio::spawn(async move {
        let mut open = Vec::new();
        loop {
            let mut stream = raw::accept(&directory, &rogue, &listener).await.unwrap();
            open.push(tokio::spawn(async move {
                loop {
                    tokio::time::sleep(read_one_byte_every.unwrap_or(PATIENCE)).await;
                    if read_one_byte_every.is_some() && stream.read_u8().await.is_err() {
                        break;
                    }
                }
            }));
        }
    });
    eventually("the rogue's link", || world.traffic(ROGUE).connects > 0).await;
    let payload = Bytes::from(vec![9; 100 << 10]);
    let mut sent = 0_u32;
    while world.traffic(ROGUE).connects < 3 {
        world.peers.send(ROGUE, CLUSTER, payload.clone());
        let numbered = Bytes::copy_from_slice(&sent.to_be_bytes());
        world.peers.send(GOOD, CLUSTER, numbered.clone());
        sent += 1;
        let (_, message, _) = in_time("the other's message", heard.recv()).await.unwrap();
        assert_eq!(message, numbered);
    }
    let traffic = world.traffic(ROGUE);
    assert!(traffic.dropped > 0 && traffic.queued_bytes_max <= LIMITS.queue_bytes, "{traffic:?}");
    assert!(traffic.queued_bytes_max > LIMITS.queue_bytes / 2, "the limit was reached: {traffic:?}");
    assert_eq!(world.traffic(GOOD).dropped, 0);
    reading.abort();
}

#[tokio::test]
async fn a_peer_that_accepts_and_never_reads_costs_its_queue_and_its_link() {
    flood_a_slow_reader(None).await;
}

#[tokio::test]
async fn a_peer_that_reads_a_byte_a_second_costs_its_queue_and_its_link() {
    flood_a_slow_reader(Some(Duration::from_secs(1))).await;
}

#[tokio::test]
async fn what_waits_together_leaves_in_few_writes() {
    const MESSAGES: u64 = 2_000;
    let mut world = World::start().await;
    let (_good, mut heard) = world.start_good().await;
    let before = world.traffic(GOOD);
    // Nothing else runs on this thread until all are queued.
    for _ in 0..MESSAGES {
        world.peers.send(GOOD, CLUSTER, Bytes::from_static(&[1; 100]));
    }
    for _ in 0..MESSAGES {
        in_time("the burst", heard.recv()).await.unwrap();
    }
    eventually("the end of the write", || world.traffic(GOOD).queued_bytes == 0).await;
    let after = world.traffic(GOOD);
    assert_eq!(after.frames - before.frames, MESSAGES);
    // 274 kB; TLS takes 64 KiB at a time.
    assert!(after.writes - before.writes <= 8, "{} writes", after.writes - before.writes);
}

#[tokio::test]
async fn who_sends_faster_than_it_is_taken_is_read_no_further_and_others_are() {
    const MESSAGES: usize = 400;
    const BYTES: usize = 10_000;
    let mut world = World::start().await;
    let (good, _heard) = world.start_good().await;
    let mut stream = world.dial().await;
    let flood = raw::message(CLUSTER, &[5; BYTES]).repeat(MESSAGES);
    let writing = tokio::spawn(async move {
        stream.write_all(&flood).await.unwrap();
        stream.flush().await.unwrap();
        stream
    });
    eventually("all of the room is taken", || LIMITS.inbound_bytes - world.received().waiting_bytes < BYTES + 256)
        .await;
    good.send(US, CLUSTER, Bytes::from_static(b"calm"));
    // What came is taken, and not given back.
    let mut held = Vec::new();
    let mut calm = false;
    while !calm {
        let (from, message, room) = in_time("the calm one's message", world.heard.recv()).await.unwrap();
        calm = from == GOOD && message == "calm";
        held.extend((from == ROGUE).then_some(room));
    }
    assert!(held.len() <= LIMITS.inbound_bytes / BYTES, "{} messages wait", held.len());
    let waited = world.received().waiting_bytes_max;
    assert!(waited <= LIMITS.inbound_bytes, "{waited}");
    let mut taken = held.len();
    drop(held);
    while taken < MESSAGES {
        assert_eq!(world.next().await.0, ROGUE);
        taken += 1;
    }
    writing.await.unwrap();
}

#[tokio::test]
async fn a_new_link_of_a_peer_ends_its_older_ones() {
    let mut world = World::start().await;
    let mut streams = Vec::new();
    for number in 1..=50 {
        streams.push(world.dial().await);
        eventually("the link is read", || world.received().links == number).await;
    }
    eventually("one link is left", || world.received().links_open == 1).await;
    let mut newest = streams.pop().unwrap();
    for mut older in streams {
        let ended = in_time("its end", older.read(&mut [0; 1])).await;
        assert!(matches!(ended, Ok(0) | Err(_)), "an older link is still open");
    }
    newest.write_all(&raw::message(CLUSTER, b"newest")).await.unwrap();
    newest.flush().await.unwrap();
    assert_eq!(world.next().await, (ROGUE, Bytes::from_static(b"newest")));
}

#[tokio::test]
async fn a_link_that_breaks_within_a_frame_or_carries_none_is_closed_and_the_next_one_is_read() {
    let mut world = World::start().await;
    let whole = raw::message(CLUSTER, &[3; 5000]);
    let unknown_kind = raw::frame(9, &[b"what"]);
    let too_long = [&(LIMITS.frame_bytes as u32 + 1).to_be_bytes()[..], &[1; 100]].concat();
    let too_short = raw::frame(1, &[b"no cluster"]);
    let broken = [&whole[..2], &whole[..40], &whole[..4999], &unknown_kind, &too_long, &too_short];
    for (number, bytes) in (1..).zip(broken) {
        let mut stream = world.dial().await;
        stream.write_all(bytes).await.unwrap();
        stream.flush().await.unwrap();
        eventually("the link is read", || world.received().links == number).await;
        drop(stream);
        eventually("the end of the link", || world.received().links_open == 0).await;
        assert_eq!(world.received().waiting_bytes, 0);
    }
    let mut stream = world.dial().await;
    stream.write_all(&whole).await.unwrap();
    stream.flush().await.unwrap();
    assert_eq!(world.next().await, (ROGUE, Bytes::from(vec![3; 5000])));
}

#[tokio::test]
async fn only_who_was_asked_can_answer() {
    let mut world = World::start().await;
    let (good, listener) = world.good.take().unwrap();
    // The good one reads the call by its link, and answers by another, both in the test's hands.
    let mut link = in_time("a link", raw::accept(&world.directory, &good, &listener)).await.unwrap();
    eventually("the link", || world.traffic(GOOD).connects > 0).await;
    let peers = world.peers.clone();
    let asked =
        tokio::spawn(async move { peers.call(GOOD, Service::Blocks, Bytes::from_static(b"?"), PATIENCE).await });
    let mut call = [0; 5 + 9 + 1];
    in_time("the call", link.read_exact(&mut call)).await.unwrap();
    let id = u64::from_be_bytes(call[5..13].try_into().unwrap());

    let mut forger = world.dial().await;
    forger.write_all(&raw::answer(id, b"forged")).await.unwrap();
    forger.write_all(&raw::message(CLUSTER, b"it was seen")).await.unwrap();
    forger.flush().await.unwrap();
    assert_eq!(world.next().await, (ROGUE, Bytes::from_static(b"it was seen")));
    let mut own = in_time("a link", raw::dial(&world.directory, &good, US)).await.unwrap();
    own.write_all(&raw::answer(id, b"true")).await.unwrap();
    own.flush().await.unwrap();
    assert_eq!(in_time("the answer", asked).await.unwrap(), Ok(Bytes::from_static(b"true")));
}

#[tokio::test]
async fn a_peer_that_hangs_up_at_once_is_dialled_ever_more_slowly() {
    let world = World::start().await;
    let began = Instant::now();
    for _ in 0..6 {
        drop(world.accept().await);
    }
    // 50 ms, doubled each time: five pauses lie between six links.
    assert!(began.elapsed() >= Duration::from_millis(50 + 100 + 200 + 400 + 800), "{:?}", began.elapsed());
}

#[tokio::test]
async fn strangers_who_never_finish_their_handshake_keep_nobody_out() {
    const STRANGERS: usize = 400;
    let mut world = World::start().await;
    let address = world.directory.node(US).unwrap().peer_address;
    let mut strangers = Vec::new();
    for _ in 0..STRANGERS {
        strangers.push(in_time("a connection", TcpStream::connect(&address)).await.unwrap());
    }
    let mut link = world.dial().await;
    link.write_all(&raw::message(CLUSTER, b"through")).await.unwrap();
    link.flush().await.unwrap();
    assert_eq!(world.next().await.1, "through");
    // They need not have gone first: those that are most recent are still there.
    let is_open = |stranger: &TcpStream| matches!(stranger.try_read(&mut [0; 1]), Err(error) if error.kind() == io::ErrorKind::WouldBlock);
    let open = strangers.iter().filter(|stranger| is_open(stranger)).count();
    assert!(open > STRANGERS / 4, "{open} are left");
    eventually("room was made", || strangers.iter().filter(|stranger| is_open(stranger)).count() < STRANGERS).await;
}
