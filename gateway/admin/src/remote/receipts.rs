//! Receipts with content: of records, and of files.
//!
//! An export can fail after its first bytes. So a response is pieces of the receipt, each after its length as a `u32`, then a
//! length of 0, and then an [`Ending`] in JSON.

use super::call::Call;
use crate::content::{TIMEOUT, export_file, unexported, unread};
use crate::reply::{Refused, Reply, typed};
use axum::body::Body;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep};
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_broker::exchange::disclose::openings;
use waybill_broker::files::FileError;
use waybill_broker::observe::detector::Signal;
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_ledger::receipt::{ContentIo, Exported, Extent, Opening, Selection, SourceError, export_content};
use waybill_node::lookup;
use waybill_protocol::batch::read_for_receipt;
use waybill_protocol::error::{Failure, Refusal};
use waybill_tasks::{block_on, spawn_blocking};
use waybill_types::{Offset, OrgId, TopicId};

const BINARY: &str = "application/octet-stream";
const NO_FILE: &str = "there is no such file. If it was erased, `waybill payload erase --status` has its offset for `waybill receipt export`";

/// Each export of records holds a thread and a few batches.
static EXPORTS: Semaphore = Semaphore::const_new(8);

/// Asks for records with their evidence. Needs `Read`.
#[derive(Debug, Serialize, Deserialize)]
pub struct OfRecords {
    /// As the user's clients name it.
    pub topic: String,
    /// All if none.
    pub partition: Option<u32>,
    /// The first and the last offset.
    pub offsets: (Offset, Offset),
    /// The only organisation whose deliveries are shown.
    pub receiver: Option<String>,
    /// Whether the other records of their batches may be included.
    pub whole_batches: bool,
}

/// Asks for the receipt of a file. Needs `Read`, or `Write` for the organisation's own files.
#[derive(Debug, Serialize, Deserialize)]
pub struct OfFile {
    /// As the user's clients name it.
    pub topic: String,
    /// The file.
    pub name: String,
    /// Its version, unless it is the last that had the name.
    pub offset: Option<Offset>,
    /// The only organisation whose deliveries are shown.
    pub receiver: Option<String>,
}

impl OfRecords {
    /// Its route.
    pub const PATH: &str = "/v1/receipts/records";
}

impl OfFile {
    /// Its route.
    pub const PATH: &str = "/v1/receipts/file";
    /// Its route with an `offset`, which release 0.3 would ignore at the other.
    pub const VERSION_PATH: &str = "/v1/receipts/file-version";
}

/// How an export has ended.
#[derive(Debug, Serialize, Deserialize)]
pub enum Ending {
    /// The receipt is complete.
    Done {
        /// What it has.
        exported: Exported,
        /// For a file that was dropped: why, and its manifest's offset. The receipt leaves that out.
        dropped: Option<(String, Offset)>,
    },
    /// Repeating the request may help.
    Unavailable(String),
    /// It will not.
    Refused(String),
}

pub(super) async fn of_file(mut call: Call) -> Reply {
    let OfFile { topic, name, offset, receiver } = call.json().await?;
    let (broker, topic) = (call.broker.clone(), call.files(&topic).await?);
    let found = match offset {
        Some(offset) => Box::pin(topic.version_of(&name, offset)).await,
        None => Box::pin(topic.latest(&name)).await,
    };
    let file = match found {
        Err(FileError::NoFile) => return Err(Refused::not_found(NO_FILE)),
        found => found?,
    };
    let (receipt, exported) = export_file(&broker, &file, organisation(&broker, receiver)?).await?;
    let dropped = file.entry.dropped.map(|reason| (reason.to_string(), file.entry.base_offset));
    typed(BINARY, [piece(&receipt), ending(Ok(Ending::Done { exported, dropped }))].concat())
}

pub(super) async fn of_records(mut call: Call) -> Reply {
    let OfRecords { topic, partition, offsets: (from, to), receiver, whole_batches } = call.json().await?;
    let (broker, session) = (call.broker, call.session);
    let topic = lookup::current(&broker.naming, &topic).map_or(topic, |found| found.name);
    let id = session.topic(&topic, AclOperation::Read).map_err(unread)?.topic.id;
    if !session.trades() {
        return Err(Refused::bad_request(format!("{} only witnesses, and has no content", broker.ledgers.org)));
    }
    if !(0..=to).contains(&from) {
        return Err(Refused::bad_request(format!("from {from} to {to} is not a valid offset range")));
    }
    let selection =
        Selection { topic: topic.clone(), partition, offsets: from..=to, receiver: organisation(&broker, receiver)? };
    let turn =
        EXPORTS.try_acquire().map_err(|_| FileError::Unavailable("the node is busy with other exports".into()))?;
    let change = Change::export("topic", "receipt", &topic).with("partition", partition).with("first", from);
    let change = change.with("last", Some(to).filter(|to| *to < Offset::MAX)).with("whole_batches", whole_batches);
    // Before any content leaves: whoever reads it may then cut the export off.
    session.begin(change).end_with(None);
    let (global, (sender, steps)) = (broker.ledgers.consensus.global().clone(), mpsc::channel(1));
    spawn_blocking("http-request", move || {
        let (_turn, mut io) = (turn, Relay(sender));
        let extent = if whole_batches { Extent::WholeBatches } else { Extent::Exact };
        let exported = export_content(&global, (id, &selection), extent, read_for_receipt, &mut io);
        let done = exported.map(|exported| Ending::Done { exported, dropped: None });
        let _ = block_on(io.0.send(Step::Send(ending(done.map_err(unexported)))));
    });
    let export = Export { broker, session, topic, id, steps };
    let pieces = stream::unfold(export, |mut export| async move { Some((export.next().await?, export)) });
    typed(BINARY, Body::from_stream(pieces.map(Ok::<_, Infallible>)))
}

/// What the thread that reads the ledger asks of the response. It ends when the response is dropped.
enum Step {
    Open(u32, Vec<Offset>, oneshot::Sender<Result<Vec<Option<Opening>>, FileError>>),
    Send(Vec<u8>),
}

struct Export {
    broker: Arc<Broker>,
    session: Session,
    topic: String,
    id: TopicId,
    steps: mpsc::Receiver<Step>,
}

impl Export {
    async fn next(&mut self) -> Option<Vec<u8>> {
        loop {
            match self.steps.recv().await? {
                Step::Open(partition, offsets, answer) => {
                    _ = answer.send(self.open(partition, &offsets).await.map_err(unread))
                }
                Step::Send(bytes) => return Some(bytes),
            }
        }
    }

    /// Authorises each time, so that a revocation also ends an export that is under way.
    async fn open(&self, partition: u32, offsets: &[Offset]) -> Result<Vec<Option<Opening>>, Failure> {
        let Export { broker, session, .. } = self;
        let topic = Some(session.topic(&self.topic, AclOperation::Read)?).filter(|named| named.topic.id == self.id);
        let partition = broker.exchange.partition(&topic.ok_or(Refusal::UnknownTopicOrPartition)?, partition as i32)?;
        let opened = Box::pin(openings(&broker.exchange, &partition, offsets, Instant::now() + TIMEOUT)).await?;
        let bytes = opened.iter().flatten().map(|opening| opening.batch.len()).sum::<usize>();
        session.count(Some(self.id), Signal::ReadBytes, bytes as u64);
        sleep(broker.quotas.charge(&session.context, QuotaKey::ConsumerByteRate, bytes)).await;
        Ok(opened)
    }
}

struct Relay(mpsc::Sender<Step>);

impl ContentIo for Relay {
    fn open(&mut self, partition: u32, offsets: &[Offset]) -> Result<Vec<Option<Opening>>, SourceError> {
        let (answer, opened) = oneshot::channel();
        block_on(self.0.send(Step::Open(partition, offsets.to_vec(), answer)))?;
        Ok(block_on(opened)??)
    }
    fn write(&mut self, bytes: Vec<u8>) -> Result<(), SourceError> {
        Ok(block_on(self.0.send(Step::Send(piece(&bytes))))?)
    }
}

fn piece(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

fn ending(outcome: Result<Ending, FileError>) -> Vec<u8> {
    let ending = match outcome {
        Ok(done) => done,
        Err(FileError::Unavailable(reason)) => Ending::Unavailable(reason),
        Err(error) => Ending::Refused(error.to_string()),
    };
    [piece(&[]), serde_json::to_vec(&ending).unwrap_or_default()].concat()
}

fn organisation(broker: &Broker, name: Option<String>) -> Result<Option<OrgId>, FileError> {
    let Some(name) = name else { return Ok(None) };
    let known = broker.ledgers.system().roster().organisations_ever().find(|org| org.as_str() == name).cloned();
    known.map(Some).ok_or_else(|| FileError::Invalid(format!("{name} has never been in the network")))
}
