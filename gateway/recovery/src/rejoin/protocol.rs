//! Carries the network's changes between two nodes that have no link, because one of them does not know the other yet.
//!
//! ```text
//! caller: its proof -> answerer: its proof, and what it knows -> caller: what it knows -> answerer: the outcome
//! ```
//! A successor calls the core's nodes. A node that cannot reach the system ledger's replicas calls their addresses,
//! where a successor may be running by now. That is necessary because the successor cannot call a node without an
//! address.
//!
//! Changes carry their own proof, so they may come from anybody. They are sent only to a peer that has signed this TLS
//! session with the key of a root or a node of the network. A dismissed node gets the changes up to its dismissal, and
//! a hidden member only the changes that it may know.

use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio_rustls::server::TlsStream;
use waybill_consensus::node::Statement;
use waybill_ledger::roster::Roster;
use waybill_protocol::text::plain;
use waybill_setup::joining::wire;
use waybill_setup::joining::wire::{receive, send};
use waybill_tasks::{BoxFuture, Tasks};
use waybill_transport::{Port, Route, TcpStream, dial};
use waybill_types::address::split_address;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::network::NodeEntry;
use waybill_types::{Certificate, Membership, NetworkChange, NodeId, OrgId, PublicKey, Signature, codec_struct};

const ALPN: &[u8] = b"waybill-successor/1";
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const PROOF_BYTES: u32 = 96;
pub(super) const VIEW_BYTES_MAX: u32 = 64 << 20;
/// How many lists of changes an answerer receives at a time.
const HEARD_AT_ONCE: usize = 4;

/// Marks that an extract follows instead of a statement. A statement begins with a number, which is never this high.
const EXTRACT_FOLLOWS: [u8; 8] = [0xff; 8];

/// What one side of an exchange knows of the network.
#[derive(Clone, Debug)]
pub struct NetworkView {
    pub changes: Vec<NetworkChange>,
    /// The replicas of the system ledger.
    pub system: Membership,
    /// The nodes of the other side's organisation that respond.
    pub responding: Vec<NodeId>,
    /// The sender's newest statement, sent only to a caller that has the sender's own key. Otherwise nothing is
    /// encoded, as in release 0.3.
    pub statement: Option<Statement>,
    /// The last checkpoint of the system ledger that the sender has. Only a hidden member sends it, and its changes
    /// then have gaps.
    pub extract: Option<Certificate>,
}

impl Codec for NetworkView {
    fn encode(&self, out: &mut Vec<u8>) {
        self.changes.encode(out);
        self.system.encode(out);
        self.responding.encode(out);
        match (&self.extract, &self.statement) {
            (Some(extract), _) => out.extend([&EXTRACT_FOLLOWS[..], &extract.to_bytes()].concat()),
            (None, statement) => statement.iter().for_each(|statement| statement.encode(out)),
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let ((changes, system), responding) = Codec::decode(input)?;
        let (statement, extract) = match input.take(input.remaining())? {
            rest if rest.is_empty() => (None, None),
            rest if rest.starts_with(&EXTRACT_FOLLOWS) => {
                (None, Some(Certificate::from_bytes(&rest.slice(EXTRACT_FOLLOWS.len()..))?))
            }
            rest => (Some(Statement::from_bytes(&rest)?), None),
        };
        Ok(NetworkView { changes, system, responding, statement, extract })
    }
}

struct Proof {
    key: PublicKey,
    signature: Signature,
}
codec_struct!(Proof { key, signature });

/// One side of an exchange.
pub trait Side: Send + Sync + 'static {
    /// How many bytes this side accepts from a peer that it does not know. Such a peer may have joined since this
    /// side's backup.
    fn stranger_bytes_max(&self) -> u32;

    /// Returns the view to send to an answerer if neither side knows the other.
    fn introduction(&self) -> BoxFuture<'_, Option<NetworkView>>;

    /// Signs the preimage, and returns this side's public key with the signature.
    fn sign(&self, preimage: &[u8]) -> (PublicKey, Signature);

    /// Returns the view to send to the holder of a key, or `None` if this side does not know the key.
    fn tell(&self, to: PublicKey) -> BoxFuture<'_, Option<NetworkView>>;

    /// Processes the other side's view. The error says why this side has not acted on the changes.
    fn hear(&self, from: PublicKey, view: NetworkView) -> BoxFuture<'_, Result<(), String>>;
}

/// Returns the organisation that a key belongs to, and the node unless it is the root's key.
pub(super) fn holder(roster: &Roster, key: PublicKey) -> Option<(&OrgId, Option<NodeId>)> {
    let node = || roster.members().iter().find(|member| member.key == key).map(|it| (&it.org, Some(it.node)));
    roster.parts().find(|part| part.org.root_key == key).map(|part| (&part.org.id, None)).or_else(node)
}

/// Returns the address at which a node of `caller` can dial `node`, if there is one.
pub(super) fn address_for<'a>(caller: &OrgId, node: &'a NodeEntry) -> Option<&'a str> {
    if node.is_reachable() {
        Some(&node.peer_address)
    } else {
        NodeEntry::internal(&node.peer_address).filter(|_| node.org == *caller)
    }
}

/// Answers calls until `tasks` stop.
pub fn serve<S: Side>(side: Arc<S>, port: &Port, tasks: &Tasks) {
    let turns = Arc::new(Semaphore::new(HEARD_AT_ONCE));
    let exchange = move |stream| {
        let side = side.clone();
        let turns = turns.clone();
        async move { answer(&*side, stream, &turns).await }
    };
    match wire::server_config() {
        Ok(tls) => port.serve_strangers(ALPN, tasks, EXCHANGE_TIMEOUT, tls, exchange),
        Err(error) => tracing::error!(%error, "this node does not accept successors"),
    }
}

async fn answer<S: Side>(side: &S, mut stream: TlsStream<TcpStream>, turns: &Semaphore) -> io::Result<()> {
    let [callers, ours] = preimages(stream.get_ref().1)?;
    let caller = receive::<Proof>(&mut stream, PROOF_BYTES).await?.key_of(&callers)?;
    let view = side.tell(caller).await;
    let (key, signature) = side.sign(&ours);
    let bytes_max = if view.is_some() { VIEW_BYTES_MAX } else { side.stranger_bytes_max() };
    send(&mut stream, &(Proof { key, signature }, view)).await?;
    if bytes_max > 0 && caller != key {
        let _turn = turns.acquire().await;
        let heard = side.hear(caller, receive(&mut stream, bytes_max).await?).await;
        send(&mut stream, &heard.err()).await?;
    }
    Ok(())
}

/// Runs one exchange with the node at an address. The error says why there was no exchange, or why the other side has
/// not acted on it.
pub(super) async fn call(side: &impl Side, address: &str, route: Route) -> Result<(), String> {
    let socket = dial(address, route, DIAL_TIMEOUT).await.map_err(|error| error.to_string())?;
    let exchange = async {
        let mut stream = wire::connect(ALPN, split_address(address).map_err(io::Error::other)?.0, socket).await?;
        let [ours, answerers] = preimages(stream.get_ref().1)?;
        let (key, signature) = side.sign(&ours);
        send(&mut stream, &Proof { key, signature }).await?;
        let (proof, view): (Proof, Option<NetworkView>) = receive(&mut stream, VIEW_BYTES_MAX).await?;
        let answerer = proof.key_of(&answerers)?;
        let knows_us = view.is_some();
        if let Some(view) = view {
            side.hear(answerer, view).await.map_err(io::Error::other)?;
        }
        if answerer == key {
            return Ok(None);
        }
        let view = match side.tell(answerer).await {
            None if !knows_us => side.introduction().await,
            view => view,
        };
        let view = view.ok_or_else(|| io::Error::other("it is not a node of this network"))?;
        let answered = async {
            send(&mut stream, &view).await?;
            receive::<Option<String>>(&mut stream, VIEW_BYTES_MAX).await
        };
        match answered.await {
            Err(_) if !knows_us => Err(io::Error::other("it does not know this root: has it been replaced?")),
            answered => answered,
        }
    };
    match tokio::time::timeout(EXCHANGE_TIMEOUT, exchange).await {
        Ok(Ok(refusal)) => refusal.map_or(Ok(()), |reason| Err(plain(&reason))),
        Ok(Err(error)) => Err(format!("{address}: {error}")),
        Err(_) => Err(format!("{address} has not answered in time")),
    }
}

impl Proof {
    fn key_of(self, preimage: &[u8]) -> io::Result<PublicKey> {
        let forged = || io::Error::other("something between the two nodes intercepts their TLS connections");
        self.key.verifies(preimage, &self.signature).then_some(self.key).ok_or_else(forged)
    }
}

/// Returns the bytes that the caller and the answerer sign. Both ends derive the same bytes only if nobody intercepts
/// the session (RFC 8446, section 7.5).
fn preimages<Data>(session: &rustls::ConnectionCommon<Data>) -> io::Result<[Vec<u8>; 2]> {
    let secret = session.export_keying_material([0; 32], b"EXPORTER-waybill-successor-v1", None);
    let secret = secret.map_err(io::Error::other)?;
    Ok([b"waybill-successor-caller-v1\0".as_slice(), b"waybill-successor-answerer-v1\0"]
        .map(|tag| [tag, &secret].concat()))
}
