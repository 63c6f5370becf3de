//! Tests links between nodes over real TLS on loopback: which peers are accepted, which messages arrive, and how a
//! peer's restart appears.

use crate::network::{authority, issue, organisations};
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use waybill_identity::{Directory, Identity, Peer};
use waybill_ledger::genesis::Genesis;
use waybill_links::{BoxFuture, CallError, Handler, Limits, Peers, QueuePermit, Service};
use waybill_tasks::Tasks;
use waybill_transport::{Port, Route};
use waybill_types::{ClusterId, Digest, NodeId, OrgId};

const CLUSTER: ClusterId = ClusterId(Digest([7; 32]));
const PATIENCE: Duration = Duration::from_secs(20);

/// What reached a node.
#[derive(Debug, PartialEq, Eq)]
enum Seen {
    Message(NodeId, Bytes),
    Connected(NodeId),
}

struct Recorder {
    seen: mpsc::UnboundedSender<Seen>,
    callers: Mutex<Vec<Peer>>,
}

impl Handler for Recorder {
    fn on_message(&self, from: NodeId, cluster: ClusterId, message: Bytes, _: QueuePermit) {
        assert_eq!(cluster, CLUSTER);
        self.seen.send(Seen::Message(from, message)).unwrap();
    }
    fn on_call(&self, from: Peer, _: Service, request: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        self.callers.lock().push(from);
        let answer = (request != "refuse").then(|| [b"answer to ".as_ref(), &request].concat().into());
        Box::pin(async move { if request == "silence" { std::future::pending().await } else { answer } })
    }
    fn on_connected(&self, peer: NodeId) {
        self.seen.send(Seen::Connected(peer)).unwrap();
    }
}

/// Two organisations with a CA and a node each.
fn pair() -> (Genesis, Vec<Arc<Identity>>) {
    organisations(&["acme", "globex"])
}

struct LinkedTestNode {
    peers: Peers,
    seen: mpsc::UnboundedReceiver<Seen>,
    handler: Arc<Recorder>,
}

impl LinkedTestNode {
    fn start(identity: &Arc<Identity>, directory: &Arc<Directory>, listener: impl Into<Port>) -> Self {
        let (sender, seen) = mpsc::unbounded_channel();
        let handler = Arc::new(Recorder { seen: sender, callers: Mutex::default() });
        let peers = Peers::start(
            identity.clone(),
            directory.clone(),
            listener,
            Limits::default(),
            handler.clone(),
            &Tasks::default(),
        );
        LinkedTestNode { peers: peers.unwrap(), seen, handler }
    }

    async fn next(&mut self) -> Seen {
        tokio::time::timeout(PATIENCE, self.seen.recv()).await.expect("nothing came in time").unwrap()
    }
}

async fn listeners(directory: &Directory) -> [TcpListener; 2] {
    let listen = || TcpListener::bind(("127.0.0.1", waybill_test_servers::free_port()));
    let listeners = [listen().await.unwrap(), listen().await.unwrap()];
    for (listener, node) in listeners.iter().zip([NodeId(1), NodeId(2)]) {
        directory.set_addresses(node, listener.local_addr().unwrap().to_string(), None);
    }
    listeners
}

#[tokio::test]
async fn messages_arrive_in_order_and_calls_are_answered_for_whom_the_certificate_names() {
    let (genesis, identities) = pair();
    let directory = Directory::from_genesis(&genesis);
    let [first, second] = listeners(&directory).await;
    let mut acme = LinkedTestNode::start(&identities[0], &directory, first);
    let mut globex = LinkedTestNode::start(&identities[1], &directory, second);
    assert_eq!(acme.next().await, Seen::Connected(NodeId(2)));
    assert_eq!(globex.next().await, Seen::Connected(NodeId(1)));
    let message = |index: usize| Bytes::from(vec![index as u8; 1 + index * 4000]);
    for index in 0..100 {
        acme.peers.send(NodeId(2), CLUSTER, message(index));
    }
    for index in 0..100 {
        assert_eq!(globex.next().await, Seen::Message(NodeId(1), message(index)));
    }
    let call = |to: u32, request: &'static str, timeout| {
        acme.peers.call(NodeId(to), Service::Blocks, Bytes::from_static(request.as_bytes()), timeout)
    };
    assert_eq!(call(2, "hello", PATIENCE).await.unwrap(), "answer to hello");
    assert_eq!(call(2, "refuse", PATIENCE).await, Err(CallError::Refused));
    assert_eq!(call(9, "nobody has this number", PATIENCE).await, Err(CallError::NoLink));
    let caller = globex.handler.callers.lock()[0].clone();
    assert_eq!(caller, Peer { org: OrgId::new("acme").unwrap(), node: NodeId(1) });
}

#[tokio::test]
async fn a_peer_that_comes_back_is_told_of_as_a_new_link() {
    let (genesis, identities) = pair();
    let directory = Directory::from_genesis(&genesis);
    let [first, second] = listeners(&directory).await;
    let mut acme = LinkedTestNode::start(&identities[0], &directory, first);
    let address = second.local_addr().unwrap();
    let globex = LinkedTestNode::start(&identities[1], &directory, second);
    assert_eq!(acme.next().await, Seen::Connected(NodeId(2)));
    globex.peers.shutdown().await;
    let listener = loop {
        match TcpListener::bind(address).await {
            Ok(listener) => break listener,
            Err(_) => tokio::task::yield_now().await,
        }
    };
    let mut again = LinkedTestNode::start(&identities[1], &directory, listener);
    assert_eq!(acme.next().await, Seen::Connected(NodeId(2)));
    assert_eq!(again.next().await, Seen::Connected(NodeId(1)));
    acme.peers.send(NodeId(2), CLUSTER, Bytes::from_static(b"welcome"));
    assert_eq!(again.next().await, Seen::Message(NodeId(1), Bytes::from_static(b"welcome")));
}

#[tokio::test]
async fn a_call_ends_with_its_link() {
    let (genesis, identities) = pair();
    let directory = Directory::from_genesis(&genesis);
    let [first, second] = listeners(&directory).await;
    let mut acme = LinkedTestNode::start(&identities[0], &directory, first);
    let ask = |peers: Peers| async move {
        let call = peers.call(NodeId(2), Service::Blocks, Bytes::from_static(b"silence"), Duration::from_secs(3600));
        tokio::time::timeout(PATIENCE, call).await.expect("nobody waits for a link that does not stand")
    };
    assert_eq!(ask(acme.peers.clone()).await, Err(CallError::NoAnswer));
    let mut globex = LinkedTestNode::start(&identities[1], &directory, second);
    assert_eq!(acme.next().await, Seen::Connected(NodeId(2)));
    assert_eq!(globex.next().await, Seen::Connected(NodeId(1)));
    let asked = tokio::spawn(ask(acme.peers.clone()));
    while globex.handler.callers.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    globex.peers.shutdown().await;
    assert_eq!(asked.await.unwrap(), Err(CallError::NoAnswer));
}

#[tokio::test]
async fn an_answer_waits_for_the_link_that_carries_it() {
    let (genesis, identities) = pair();
    let directory = Directory::from_genesis(&genesis);
    let [first, second] = listeners(&directory).await;
    let acme_address = first.local_addr().unwrap();
    // Where globex looks for acme, nobody listens yet.
    let elsewhere = Directory::from_genesis(&genesis);
    let [detour, _] = listeners(&elsewhere).await;
    let detour_address = detour.local_addr().unwrap();
    drop(detour);
    let mut acme = LinkedTestNode::start(&identities[0], &directory, first);
    let globex = LinkedTestNode::start(&identities[1], &elsewhere, second);
    assert_eq!(acme.next().await, Seen::Connected(NodeId(2)));
    let peers = acme.peers.clone();
    let call =
        tokio::spawn(
            async move { peers.call(NodeId(2), Service::Blocks, Bytes::from_static(b"hello"), PATIENCE).await },
        );
    while globex.handler.callers.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    let detour = TcpListener::bind(detour_address).await.unwrap();
    let (mut from_globex, _) = detour.accept().await.unwrap();
    let mut to_acme = TcpStream::connect(acme_address).await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut from_globex, &mut to_acme).await });
    assert_eq!(call.await.unwrap().unwrap(), "answer to hello");
}

#[test]
fn a_certificate_counts_only_for_the_organisation_whose_authority_issued_it() {
    let (mut genesis, identities) = pair();
    let (ca_certificate, issuer) = authority();
    // Globex's own authority signs a certificate with the name of acme's node.
    let as_acme = issue(&issuer, OrgId::new("globex").unwrap(), "acme", NodeId(1));
    let shown = |identity: &Identity| [identity.certificate().clone()];
    let strict = Directory::from_genesis(&genesis);
    assert!(strict.peer(&shown(&as_acme)).unwrap_err().to_string().contains("no organisation of this network"));
    assert_eq!(strict.peer(&shown(&identities[0])).unwrap().node, NodeId(1));
    genesis.organisations[1].ca_certificate = ca_certificate;
    let betrayed = Directory::from_genesis(&genesis);
    let refused = betrayed.peer(&shown(&as_acme)).unwrap_err().to_string();
    assert!(refused.contains("issued by globex but does not name one of its nodes"), "{refused}");
}

async fn is_down_because(peers: &Peers, node: u32, reason: &str) {
    let told = async {
        while !peers.why_down(NodeId(node)).is_some_and(|told| told.contains(reason)) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let waited = tokio::time::timeout(PATIENCE, told).await;
    waited.unwrap_or_else(|_| panic!("{:?} does not say {reason:?}", peers.why_down(NodeId(node))));
}

#[tokio::test]
async fn a_node_without_an_address_is_heard_and_reached_on_the_one_connection_that_it_dials() {
    let (genesis, identities) = organisations(&["acme", "globex", "initech"]);
    let directory = Directory::from_genesis(&genesis);
    let [first, _] = listeners(&directory).await;
    [2, 3].into_iter().for_each(|node| directory.set_addresses(NodeId(node), String::new(), None));
    let mut acme = LinkedTestNode::start(&identities[0], &directory, first);
    is_down_because(&acme.peers, 2, "it has no address, and has not connected").await;
    let start_globex = || LinkedTestNode::start(&identities[1], &directory, Port::new(None, Route::Direct));

    // The second comes while acme still has the link of the first, as after a NAT has forgotten that.
    let mut first = start_globex();
    assert_eq!((acme.next().await, first.next().await), (Seen::Connected(NodeId(2)), Seen::Connected(NodeId(1))));
    let mut globex = start_globex();
    is_down_because(&first.peers, 1, "closed").await;
    first.peers.shutdown().await;
    assert_eq!((acme.next().await, globex.next().await), (Seen::Connected(NodeId(2)), Seen::Connected(NodeId(1))));
    assert_eq!(acme.peers.why_down(NodeId(2)), None);
    is_down_because(&globex.peers, 3, "neither node has an address").await;

    // More than the sockets hold, in both directions at once.
    let message = Bytes::from(vec![7; 16 << 20]);
    acme.peers.send(NodeId(2), CLUSTER, message.clone());
    globex.peers.send(NodeId(1), CLUSTER, message.clone());
    assert!(globex.next().await == Seen::Message(NodeId(1), message.clone()));
    assert!(acme.next().await == Seen::Message(NodeId(2), message));
    for (caller, to) in [(&acme, 2), (&globex, 1)] {
        let answer = caller.peers.call(NodeId(to), Service::Blocks, Bytes::from_static(b"hello"), PATIENCE).await;
        assert_eq!(answer.unwrap(), "answer to hello");
    }
    acme.peers.shutdown().await;
    is_down_because(&globex.peers, 1, "the port is closed").await;
}
