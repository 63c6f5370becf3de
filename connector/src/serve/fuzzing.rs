//! These targets fuzz the requests that come from other connectors.

use super::answer::{Caller, answer};
use super::gate::{Gate, Gated};
use super::range::{self, Wanted};
use super::{HEAD_BYTES_MIN, Port, Server};
use crate::deliver::Delivery;
use crate::evidence::Evidence;
use crate::inbox::Inbox;
use crate::intake::Intake;
use crate::model::{NetworkContext, Permissions, Refusal};
use crate::options::{Options, ServeOptions};
use crate::outbox::Outbox;
use crate::request::{HeaderEncoding, PULL_HEADER, SignedPullRequest};
use crate::sealing::Keyring;
use crate::sealing::messages::{self, KeyReply, KeyRequest};
use crate::storage::Storage;
use crate::store::memory::MemoryStore;
use crate::store::nowhere::Nowhere;
use crate::wire::Route;
use crate::wire::open::{Frame, Opening, Order};
use bytes::Bytes;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::sync::{Arc, LazyLock};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex, split};
use tokio::runtime::Runtime;
use waybill_identity::{Directory, Identity, Peer};
use waybill_ledger::genesis::Genesis;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::{ReadPermit, authorise};
use waybill_types::Codec;
use waybill_types::entry::{Config, SendEntry};
use waybill_types::fuzzing::{Choices, Target, org};
use waybill_types::network::{NodeEntry, OrgEntry};
use waybill_types::sealing::SealingKey;
use waybill_types::{LedgerId, NodeId, Offset, OrgId, Rules, TopicId};

/// `p` and a path, `r` and a range, `k` and a request for keys with its replies, `h` and the header of a signed pull
/// request, or `o` and an order or `f` and a frame of open pulls.
pub(crate) const REQUESTS: Target =
    Target { name: "connector_requests", run: run_request, seeds: request_seeds, memory_bytes: (256 << 10, 16) };

/// A connection's bytes behind TLS, in pieces; each `@@` in them becomes a pull request that the peer has just signed.
pub(crate) const HTTP: Target =
    Target { name: "connector_http", run: run_http, seeds: http_seeds, memory_bytes: (1 << 20, 64) };

fn run_request(input: &[u8]) -> bool {
    match input.split_first() {
        Some((b'k', keys)) => waybill_types::fuzzing::canonical::<(KeyRequest, Vec<KeyReply>)>(keys).is_some(),
        Some((b'o', order)) => Order::cut(&mut order.into()).is_ok_and(|order| order.is_some()),
        Some((b'f', frame)) => Frame::cut(&mut frame.into()).is_ok_and(|frame| frame.is_some()),
        Some((b'p', path)) => std::str::from_utf8(path).ok().and_then(Route::parse).is_some_and(|route| {
            assert_eq!(route.path().as_bytes(), path, "one route has one path");
            true
        }),
        Some((b'r', range)) => {
            let wanted = [1, 100, usize::MAX].map(|length| (range::parse(Some(range), length), length));
            for (wanted, length) in wanted {
                assert!(!matches!(wanted, Wanted::Range(first, last) if first > last || last >= length), "{wanted:?}");
            }
            wanted[1].0 != Wanted::All
        }
        Some((b'h', header)) => SignedPullRequest::from_header(header).is_ok_and(|signed| {
            assert_eq!(signed.to_header().as_bytes(), header, "one request has one header");
            let world = &*WORLD;
            let context = &world.context;
            let skew = ServeOptions::default().clock_skew_limit;
            let checked = signed.check(&world.peer, &context.directory, context.network, context.identity.node, skew);
            assert!(checked.is_err(), "nobody has signed that just now");
            true
        }),
        _ => false,
    }
}

fn request_seeds() -> Vec<Vec<u8>> {
    let routes = [
        Route::Keys(LEDGER),
        Route::OutboxKeys,
        Route::OpenPulls,
        Route::Batches(LEDGER),
        Route::Batch(LEDGER, 0),
        Route::Batch(LedgerId::SYSTEM, i64::MAX),
    ];
    let mut seeds: Vec<Vec<u8>> = routes.map(|route| format!("p{}", route.path()).into_bytes()).to_vec();
    seeds.push([b"k", &messages::example(SealingKey { x25519: [9; 32] }).to_bytes()[..]].concat());
    let ranges = ["bytes=0-", "bytes=10-19", "bytes=-32", "bytes=99999999999999999999999-", "bytes=-0"];
    seeds.extend(ranges.map(|range| format!("r{range}").into_bytes()));
    let stale = SignedPullRequest {
        request: crate::request::PullRequest { time_ms: 0, nonce: [0; 16], ..WORLD.pull().request },
        signature: waybill_types::Signature([7; 64]),
    };
    seeds.push(format!("h{}", stale.to_header()).into_bytes());
    for order in [Order::Open(Box::new(Opening { from: 3, signed: stale })), Order::Withdraw(LEDGER)] {
        let mut seed = vec![b'o'];
        order.write(&mut seed);
        seeds.push(seed);
    }
    seeds.extend([0, 5].map(|size| [&b"f"[..], &Frame::head(LEDGER, 3, size), &[7; 37]].concat()));
    seeds
}

const LEDGER: LedgerId = LedgerId::new(TopicId([7; 16]), 3);
const BATCHES: [&[u8]; 3] = [b"first", b"x", b"third batch"];

/// A connector that serves three batches, and its peer.
struct World {
    context: NetworkContext,
    peer: Arc<Peer>,
    asker: Identity,
    server: Arc<Server>,
    runtime: Runtime,
}

static WORLD: LazyLock<World> = LazyLock::new(World::new);

impl World {
    fn new() -> Self {
        let asker = identity("globex", 2);
        let identity = identity("acme", 1);
        let organisation = |identity: &Identity| OrgEntry {
            id: identity.org.clone(),
            ca_certificate: Bytes::from_static(b"not used here"),
            root_key: identity.public_key(),
        };
        let node = |identity: &Identity| NodeEntry {
            id: identity.node,
            org: identity.org.clone(),
            key: identity.public_key(),
            peer_address: String::new(),
            connector_address: None,
        };
        let genesis = Genesis {
            name: "fuzzing".into(),
            created_ms: 1,
            organisations: [&identity, &asker].map(organisation).to_vec(),
            nodes: [&identity, &asker].map(node).to_vec(),
            system_replicas: vec![identity.node],
            approval_percent: 50,
            rules: Rules::SECOND,
        };
        let directory = Directory::from_genesis(&genesis);
        let network = genesis.network_id();
        let peer = Arc::new(Peer { org: asker.org.clone(), node: asker.node });
        let context = NetworkContext { identity: Arc::new(identity), directory, network, tasks: Default::default() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.unwrap_or_else(|error| unreachable!("{error}"));
        let outbox = Outbox::new(context.identity.node, Arc::new(MemoryStore::default()), 1 << 20, 1 << 20);
        let entries = runtime.block_on(keep(&outbox, &context.identity));
        // Nothing reads the events. Pulls must be served even though the queue is full or closed.
        let (evidence, ..) = Evidence::queues(1);
        let inbox = Inbox::new(Arc::new(MemoryStore::default()), 0);
        let keyring = Keyring::new(&context.identity, Arc::new(Nowhere), Arc::new(Nowhere));
        let storage = Storage::new(context.identity.org.clone(), outbox, inbox, keyring, Arc::new(Nowhere), None);
        let delivery = Delivery::new(&context, storage, evidence, Arc::new(Nowhere), &Options::default());
        let intake = Arc::new(Intake::new(delivery.clone(), false));
        let server = Port::new(&context, delivery, intake, ServeOptions::default()).server(Arc::new(View(entries)));
        World { context, peer, asker, server, runtime }
    }

    /// The peer's request for all batches.
    fn pull(&self) -> SignedPullRequest {
        let signed = SignedPullRequest::sign(
            &self.asker,
            self.context.network,
            self.context.identity.node,
            LEDGER,
            0,
            BATCHES.len() as i64,
        );
        signed.unwrap_or_else(|| unreachable!("the system gives random bytes"))
    }
}

fn identity(name: &str, node: u32) -> Identity {
    // PKCS #8 of an Ed25519 key (RFC 8410, section 7), for signing and, where no TLS is spoken, in place of the other.
    let head = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    let key = [&head[..], &[node as u8; 32]].concat();
    let identity = Identity::new(org(name), NodeId(node), &key, Vec::new(), key.clone());
    identity.unwrap_or_else(|error| unreachable!("{error}"))
}

async fn keep(outbox: &Outbox, owner: &Identity) -> Vec<Arc<BatchEntry>> {
    let mut entries = Vec::new();
    for (offset, batch) in (0..).zip(BATCHES) {
        let stored = async {
            let (payload, _, stored) = outbox.commit(vec![Bytes::from_static(batch)], false).await?;
            outbox.keep(payload, None).await.map(|()| stored)
        };
        let stored = stored.await;
        let stored = stored.unwrap_or_else(|error| unreachable!("{error}"));
        let send = SendEntry {
            connector: stored.connector(),
            commitment: stored.commitment(),
            size_bytes: stored.size_bytes(),
            record_count: 1,
            attributes: 0,
            base_timestamp_ms: 0,
            max_timestamp_ms: 0,
            producer: None,
            declaration: None,
            piece: None,
        };
        entries.push(Arc::new(BatchEntry {
            ledger: LEDGER,
            base_offset: offset,
            height: 1,
            leaf_index: 1,
            time_ms: 1,
            log_append_time: false,
            sender: owner.org.clone(),
            origin: owner.node,
            send,
            versions: None,
            withheld: None,
            dropped: None,
            txn: None,
        }));
    }
    entries
}

/// A ledger that has these batches and lets everyone read them.
struct View(Vec<Arc<BatchEntry>>);

impl Permissions for View {
    fn authorise(&self, reader: &OrgId, ledger: LedgerId, offset: Offset) -> Result<ReadPermit, Refusal> {
        if ledger != LEDGER {
            return Err(Refusal::UnknownLedger);
        }
        let entry = self.0.iter().find(|entry| entry.base_offset == offset).ok_or(Refusal::NotReached)?;
        let config = Config {
            version: 1,
            ledger,
            topic: "orders".into(),
            owner: entry.sender.clone(),
            readers: vec![reader.clone()],
            writers: Vec::new(),
            origins: Vec::new(),
            rules: Rules::FIRST,
            batch_bytes_limit: u32::MAX,
            log_append_time: false,
            retention: None,
            compacted: false,
            has_files: false,
            conditions: Default::default(),
            held_partners: Default::default(),
            timestamp_after_ms_max: None,
            founding: None,
        };
        authorise(&config, reader, entry).map_err(|_| Refusal::Denied)
    }
}

fn run_http(input: &[u8]) -> bool {
    let mut choices = Choices::new(input);
    let piece_bytes = 1 + 16 * usize::from(choices.byte());
    let stream = with_signed_pulls(choices.rest());
    let answers = WORLD.runtime.block_on(speak(&stream, piece_bytes));
    assert!(answers.is_empty() || answers.starts_with(b"HTTP/1."), "an answer is HTTP");
    answers.starts_with(b"HTTP/1.1 20")
}

fn with_signed_pulls(mut rest: &[u8]) -> Vec<u8> {
    /// Signing more would slow a run down without adding coverage.
    const PULLS_MAX: usize = 8;
    let mut stream = Vec::with_capacity(rest.len());
    for _ in 0..PULLS_MAX {
        let Some(at) = rest.windows(2).position(|pair| pair == b"@@") else { break };
        stream.extend_from_slice(&rest[..at]);
        stream.extend_from_slice(WORLD.pull().to_header().as_bytes());
        rest = &rest[at + 2..];
    }
    stream.extend_from_slice(rest);
    stream
}

/// Returns all response bytes of one connection.
async fn speak(stream: &[u8], piece_bytes: usize) -> Vec<u8> {
    let world = &*WORLD;
    let (ours, theirs) = duplex(64 << 10);
    let gate = Arc::<Gate>::default();
    let theirs = Gated::new(theirs, gate.clone());
    let caller = Caller { peer: world.peer.clone(), share: world.server.limits.of(&world.peer.org), gate };
    let service = service_fn(|request| {
        let answered = answer(world.server.clone(), caller.clone(), request);
        async move { Ok::<_, Infallible>(answered.await) }
    });
    let options = &world.server.options;
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(options.request_timeout)
        // The peer sends everything, then waits for the responses.
        .half_close(true)
        .max_headers(options.headers_limit)
        .max_buf_size(options.head_bytes_limit.max(HEAD_BYTES_MIN));
    let serving = http.serve_connection(TokioIo::new(theirs), service);
    let (mut reading, mut writing) = split(ours);
    let speaking = async move {
        for piece in stream.chunks(piece_bytes) {
            if writing.write_all(piece).await.is_err() {
                return;
            }
        }
        // The other side may have closed already.
        let _ = writing.shutdown().await;
    };
    let mut answers = Vec::new();
    let listening = reading.read_to_end(&mut answers);
    // Any error is the peer's fault, and was reported to it if possible.
    let _ = tokio::join!(serving, speaking, listening);
    answers
}

fn http_seeds() -> Vec<Vec<u8>> {
    let get = |offset: i64, more: &str| {
        format!(
            "GET {} HTTP/1.1\r\nhost: node-1\r\n{PULL_HEADER}: @@\r\n{more}\r\n",
            Route::Batch(LEDGER, offset).path()
        )
    };
    let post = |offsets: &[i64]| {
        let path = Route::Batches(LEDGER).path();
        let bytes = 8 * offsets.len();
        let head =
            format!("POST {path} HTTP/1.1\r\nhost: node-1\r\n{PULL_HEADER}: @@\r\ncontent-length: {bytes}\r\n\r\n");
        offsets.iter().fold(head.into_bytes(), |mut request, offset| {
            request.extend_from_slice(&offset.to_be_bytes());
            request
        })
    };
    let chunked = format!(
        "POST {} HTTP/1.1\r\nhost: node-1\r\n{PULL_HEADER}: @@\r\ntransfer-encoding: chunked\r\n\r\n8\r\n\0\0\0\0\0\0\0\u{1}\r\n0\r\n\r\n",
        Route::Batches(LEDGER).path()
    );
    let streams = [
        get(0, "").into_bytes(),
        get(2, "range: bytes=3-9\r\n").into_bytes(),
        get(2, "range: bytes=-32\r\nif-range: \"00\"\r\n").into_bytes(),
        post(&[0, 1, 2]),
        chunked.into_bytes(),
        [get(1, "").into_bytes(), post(&[0, 2]), get(7, "connection: close\r\n").into_bytes()].concat(),
    ];
    streams.iter().zip([255, 255, 0, 255, 1, 4]).map(|(stream, piece)| [&[piece], &stream[..]].concat()).collect()
}
