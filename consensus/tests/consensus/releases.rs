//! Tests nodes of different releases over real TLS. Each node learns what the others run, and never sends a call that
//! the peer would not understand.

use crate::{network, raw};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::server::TlsStream;
use waybill_identity::{Directory, Identity, Peer};
use waybill_links::{About, BoxFuture, CallError, Handler, Limits, Peers, QueuePermit, Service};
use waybill_tasks::Tasks;
use waybill_types::{ClusterId, Digest, NodeId, Rules};

const CLUSTER: ClusterId = ClusterId(Digest([7; 32]));
const PATIENCE: Duration = Duration::from_secs(60);
const US: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
/// Kinds of frames.
const CALL: u8 = 2;
const ANSWER: u8 = 3;
/// The numbers of services.
const BLOCKS: u8 = 3;
const HEIGHT: u8 = 6;
const ABOUT: u8 = 7;

struct MessageForwarder(mpsc::UnboundedSender<Bytes>);

impl Handler for MessageForwarder {
    fn on_message(&self, _: NodeId, _: ClusterId, message: Bytes, _: QueuePermit) {
        // The test is over.
        let _ = self.0.send(message);
    }
    fn on_call(&self, _: Peer, _: Service, request: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move { Some(request) })
    }
    fn on_connected(&self, _: NodeId) {}
}

/// This release's links, and the keys and the socket of a node of another one.
struct World {
    directory: Arc<Directory>,
    peers: Peers,
    heard: mpsc::UnboundedReceiver<Bytes>,
    other: Arc<Identity>,
    listener: TcpListener,
}

impl World {
    async fn start() -> Self {
        let (genesis, identities) = network::organisations(&["acme", "globex"]);
        let directory = Directory::from_genesis(&genesis);
        let [ours, listener] = [raw::narrow_listener(), raw::narrow_listener()];
        for (node, listener) in [(US, &ours), (OTHER, &listener)] {
            directory.set_addresses(node, listener.local_addr().unwrap().to_string(), None);
        }
        let [us, other] = <[_; 2]>::try_from(identities).unwrap();
        let (sender, heard) = mpsc::unbounded_channel();
        let peers = Peers::start(
            us,
            directory.clone(),
            ours,
            Limits::default(),
            Arc::new(MessageForwarder(sender)),
            &Tasks::default(),
        )
        .unwrap();
        World { directory, peers, heard, other, listener }
    }

    /// The next link to the other node, which accepts these application protocols.
    async fn accept(&self, alpn: &[&str]) -> TlsStream<TcpStream> {
        in_time("a link", async {
            loop {
                // A link that had waited for too long was given up, and is dialled again.
                if let Ok(link) = raw::accept_with_alpn(&self.directory, &self.other, &self.listener, alpn).await {
                    return link;
                }
            }
        })
        .await
    }
}

async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.unwrap_or_else(|_| panic!("{what} did not come in time"))
}

/// Waits until `peers` tells of a change after which this is known of a node.
async fn learned(peers: &Peers, node: NodeId, about: &About) {
    let mut changed = peers.about_changed();
    while peers.about(node).as_ref() != Some(about) {
        in_time("a node's release", changed.changed()).await.unwrap();
    }
}

#[tokio::test]
async fn two_nodes_learn_each_others_release() {
    let world = World::start().await;
    let this = About { program: env!("CARGO_PKG_VERSION").into(), rules: Rules::NEWEST };
    assert_eq!([US, OTHER].map(|node| world.peers.about(node)), [Some(this.clone()), None]);
    let (sender, _heard) = mpsc::unbounded_channel();
    let handler = Arc::new(MessageForwarder(sender));
    let others =
        Peers::start(world.other, world.directory, world.listener, Limits::default(), handler, &Tasks::default())
            .unwrap();
    learned(&world.peers, OTHER, &this).await;
    learned(&others, US, &this).await;
}

/// Serves a link as release 0.1 does: an unknown service ends it. Says which services were called.
async fn serve_as_first_release(world: &World, mut link: TlsStream<TcpStream>, called: mpsc::UnboundedSender<u8>) {
    let mut answers = raw::dial(&world.directory, &world.other, US).await.unwrap();
    while let Ok((CALL, content)) = raw::next_frame(&mut link).await {
        let id = u64::from_be_bytes(content[..8].try_into().unwrap());
        let service = content[8];
        called.send(service).unwrap();
        if service > HEIGHT {
            return;
        }
        answers.write_all(&raw::answer(id, b"blocks")).await.unwrap();
        answers.flush().await.unwrap();
    }
}

#[tokio::test]
async fn a_node_of_the_first_release_keeps_its_link_and_gets_no_call_that_it_does_not_know() {
    let world = World::start().await;
    let link = world.accept(&[]).await;
    let (sender, mut called) = mpsc::unbounded_channel();
    let asking = async {
        learned(&world.peers, OTHER, &About::first_release()).await;
        let call = |service| world.peers.call(OTHER, service, Bytes::new(), PATIENCE);
        assert_eq!(call(Service::About).await, Err(CallError::Refused));
        assert_eq!(call(Service::Blocks).await, Ok(Bytes::from_static(b"blocks")));
    };
    tokio::select! {
        () = asking => {}
        () = serve_as_first_release(&world, link, sender) => panic!("the link has ended"),
    }
    assert_eq!(called.recv().await, Some(BLOCKS));
    assert_eq!(called.recv().await, None);
    assert_eq!(world.peers.traffic(OTHER).unwrap().connects, 1);
}

#[tokio::test]
async fn a_call_that_only_a_later_release_knows_is_refused_and_the_link_stays() {
    const ID: u64 = 5;
    const UNKNOWN: u8 = 200;
    let mut world = World::start().await;
    let mut link = world.accept(&["waybill/3", "waybill/2"]).await;
    let dialled = raw::dial_with_alpn(&world.directory, &world.other, US, &["waybill/3", "waybill/2"]);
    let mut dialled = in_time("a link", dialled).await.unwrap();
    assert_eq!(dialled.get_ref().1.alpn_protocol(), Some(&b"waybill/2"[..]));
    dialled.write_all(&raw::frame(CALL, &[&ID.to_be_bytes(), &[UNKNOWN], b"request"])).await.unwrap();
    dialled.flush().await.unwrap();
    let answer = async {
        loop {
            if let (ANSWER, content) = raw::next_frame(&mut link).await.unwrap() {
                return content;
            }
        }
    };
    assert_eq!(in_time("the answer", answer).await, ID.to_be_bytes(), "an empty answer");
    dialled.write_all(&raw::message(CLUSTER, b"vote")).await.unwrap();
    dialled.flush().await.unwrap();
    assert_eq!(in_time("the message", world.heard.recv()).await.unwrap(), "vote");
}

#[tokio::test]
async fn a_node_that_was_upgraded_while_it_was_away_is_asked_again() {
    let world = World::start().await;
    let link = world.accept(&[]).await;
    learned(&world.peers, OTHER, &About::first_release()).await;
    drop(link);
    let mut link = world.accept(&["waybill/2"]).await;
    assert_eq!(world.peers.about(OTHER), Some(About::first_release()), "what it said last");
    let (kind, call) = in_time("the question", raw::next_frame(&mut link)).await.unwrap();
    assert_eq!((kind, call[8]), (CALL, ABOUT));
    let id = u64::from_be_bytes(call[..8].try_into().unwrap());
    let mut answers = in_time("a link", raw::dial(&world.directory, &world.other, US)).await.unwrap();
    answers.write_all(&raw::answer(id, b"\0\0\0\x030.9\0\x09fields of release 0.9")).await.unwrap();
    answers.flush().await.unwrap();
    let rules = Rules::from_node(NodeId(0x8000_0009)).unwrap();
    learned(&world.peers, OTHER, &About { program: "0.9".into(), rules }).await;
}
