//! This module exports receipts with content, for records and for files. [`OfOffset`], [`OfRange`] and [`OfFork`]
//! export evidence alone.
//!
//! An export can fail after its first bytes have been sent, so the response ends with its outcome. It consists of
//! pieces of the receipt, each prefixed with its length as a `u32`, then a length of 0, and then an [`ExportOutcome`]
//! in JSON.

mod coverage;
pub(super) mod evidence;
mod listed;
pub(super) mod own_copy;
pub(super) mod schemas;

pub use evidence::{OfFork, OfOffset, OfRange};
pub use listed::Listed;
pub use own_copy::OwnCopy;
pub use schemas::{CARRIED_BYTES_MAX, CARRIED_SCHEMAS_MAX, OfSchemas, export_schemas};

use crate::content::{FileReceipt, TIMEOUT, WhichFile, charge_read, export_file, unexported, unread, unread_in};
use crate::dispatch::{Call, Encoded, Question, Request};
use crate::missing_evidence::MissingEvidence;
use crate::record_roots::{await_roots, with_reason};
use crate::reply::{Refused, Reply, typed};
use axum::body::Body;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_broker::exchange::disclose::{openings, readable};
use waybill_broker::files::FileError;
use waybill_consensus::node::Awaited;
use waybill_ledger::evidence::SourceError;
use waybill_ledger::organisation::AclOperation;
use waybill_protocol::batch::read_for_receipt;
use waybill_protocol::error::{Failure, Refusal};
use waybill_receipts::receipt::{ContentIo, ExportError, Exported, Extent, Selection, export_content};
use waybill_tasks::{block_on, spawn_blocking};
use waybill_types::access::PartnerOperation;
use waybill_types::content::Opening;
use waybill_types::{LedgerId, Offset, OrgId, TopicId};

const BINARY: &str = "application/octet-stream";
const NO_FILE: &str = "there is no such file. If it was erased, `waybill payload erase --status` has its offset for `waybill receipt export`";

/// Limits concurrent exports of records, since each one occupies a thread and holds a few batches in memory.
static EXPORTS: Semaphore = Semaphore::const_new(8);

/// Asks for records with their evidence. Needs `Read`, by the organisation's own ACLs.
#[derive(Debug, Serialize, Deserialize)]
pub struct OfRecords {
    /// The topic, by the name that the user's clients use.
    pub topic: String,
    /// The partition, or `None` for all.
    pub partition: Option<u32>,
    /// The first and the last offset.
    pub offsets: (Offset, Offset),
    /// The only organisation whose deliveries are shown.
    pub receiver: Option<String>,
    /// Whether the other records of their batches are included.
    pub whole_batches: bool,
    /// Narrows the export to the offsets that a search has found.
    #[serde(default)]
    pub only: Option<Listed>,
}

/// Asks for the receipt of a file. Needs `Read`, or `Write` for the organisation's own files.
#[derive(Debug, Serialize, Deserialize)]
pub struct OfFile {
    /// The topic, by the name that the user's clients use.
    pub topic: String,
    /// The file's name.
    pub name: String,
    /// The file's version, or `None` for the newest file with this name.
    pub offset: Option<Offset>,
    /// The only organisation whose deliveries are shown.
    pub receiver: Option<String>,
}

impl Request for OfRecords {
    /// Release 0.3 would ignore `only` at the first path.
    fn encode(&self) -> Encoded {
        Encoded::at_second_path_if::<Self>(self.only.is_some()).json(self)
    }
}

impl Request for OfFile {
    /// Release 0.3 would ignore `offset` at the first path.
    fn encode(&self) -> Encoded {
        Encoded::at_second_path_if::<Self>(self.offset.is_some()).json(self)
    }
}

/// Asks for the genesis file as a certificate carries it: with its founders' signatures, and without later changes.
/// Needs `Describe`.
#[derive(Debug, Serialize, Deserialize)]
pub struct SignedGenesis {
    /// The topic that the certificate is about.
    pub topic: String,
}

impl Question for SignedGenesis {
    type Answer = String;
}

/// The outcome of an export, which is the last part of the response.
#[derive(Debug, Serialize, Deserialize)]
pub enum ExportOutcome {
    /// The receipt is complete.
    Done {
        /// A summary of what the receipt contains.
        exported: Exported,
        /// If the file was dropped, the reason and the offset of its manifest. The receipt itself does not say so.
        dropped: Option<(String, Offset)>,
    },
    /// The export has failed, but repeating the request may help.
    Unavailable(String),
    /// The export has failed, and repeating the request will not help.
    Refused(String),
}

pub(super) async fn signed_genesis(call: Call, SignedGenesis { topic }: SignedGenesis) -> Result<String, Refused> {
    call.session.known_topic(&topic, AclOperation::Describe).map_err(Refused::denied)?;
    Ok(call.broker.signed_genesis.to_json())
}

pub(super) async fn of_file(mut call: Call) -> Reply {
    let OfFile { topic, name, offset, receiver } = call.json().await?;
    let broker = call.broker;
    let session = call.session;
    session.accept_by_use(&topic).await.map_err(FileError::from)?;
    let which = offset.map_or(WhichFile::Latest(&name), |offset| WhichFile::Version(Some(&name), offset));
    let FileReceipt { receipt, exported, entry, missing, .. } =
        match Box::pin(export_file(&broker, &session, &topic, which, organisation(&broker, receiver)?)).await {
            Err(FileError::NoFile) => return Err(Refused::not_found(NO_FILE)),
            exported => exported?,
        };
    let dropped = entry.dropped.map(|reason| (reason.to_string(), entry.base_offset));
    Ok(missing
        .attach(typed(BINARY, [piece(&receipt), ending(Ok(ExportOutcome::Done { exported, dropped }))].concat())?))
}

pub(super) async fn of_records(mut call: Call) -> Reply {
    let request =
        serde_json::from_slice(&call.read_from_user(Listed::REQUEST_BYTES_MAX).await?).map_err(Refused::bad_request)?;
    let OfRecords { topic, partition, offsets: (from, to), receiver, whole_batches, only } = request;
    let broker = call.broker;
    let session = call.session;
    let found = session.evidence_topic(&topic, AclOperation::Read).map_err(unread)?;
    let asked = topic;
    let topic = found.name.clone();
    let id = found.topic.id;
    if !session.trades() {
        return Err(Refused::bad_request(format!("{} only witnesses, and has no content", broker.ledgers.org)));
    }
    if !(0..=to).contains(&from) {
        return Err(Refused::bad_request(format!("from {from} to {to} is not a valid offset range")));
    }
    let selection = Selection {
        topic: topic.clone(),
        partition,
        offsets: from..=to,
        receiver: organisation(&broker, receiver)?,
        only: only.as_ref().map(Listed::only),
    };
    let has_content = only.as_ref().is_none_or(|only| only.with_content);
    let turn =
        EXPORTS.try_acquire().map_err(|_| FileError::Unavailable("the node is busy with other exports".into()))?;
    let change = Change::export("topic", "receipt", &topic).with("partition", partition).with("first", from);
    let change = change.with("last", Some(to).filter(|to| *to < Offset::MAX)).with("whole_batches", whole_batches);
    let change = change.with("listed", only.as_ref().map(|only| only.ranges.len()));
    let node = &broker.ledgers.consensus;
    let mut missing = MissingEvidence::await_topic(node, id, Awaited::Countersignature).await;
    let shortfalls = coverage::await_offsets(node, &found.topic, partition, &selection.offsets).await;
    // The offsets that a search has found are checked by its command.
    missing.0.extend(shortfalls.0.into_iter().filter(|_| only.is_none()));
    if has_content && !whole_batches {
        await_roots(node, id, &selection).await;
    }
    // Write the audit line before any content leaves, since the user could break off the export after reading it.
    session.begin(change).end_with(None);
    let global = broker.ledgers.consensus.global().clone();
    let (sender, steps) = mpsc::channel(1);
    let explaining = broker.clone();
    spawn_blocking("http-request", move || {
        let _turn = turn;
        let mut io = Relay(sender);
        let extent = if whole_batches { Extent::WholeBatches } else { Extent::Exact };
        let exported = match has_content {
            true => export_content(&global, id, &selection, extent, read_for_receipt, &mut io),
            false => listed::export_evidence(&global, id, selection, &mut io),
        };
        let done = exported.map(|exported| ExportOutcome::Done { exported, dropped: None });
        let _ = block_on(io.0.send(Step::Send(ending(done.map_err(|error| explained(&explaining, id, error))))));
    });
    let export = Export { broker, session, topic: asked, id, steps };
    let pieces = stream::unfold(export, |mut export| async move { Some((export.next().await?, export)) });
    Ok(missing.attach(typed(BINARY, Body::from_stream(pieces.map(Ok::<_, Infallible>)))?))
}

/// A request from the thread that reads the ledger to the response's stream. The thread ends when the response is
/// dropped.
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
                    let ledger = LedgerId::new(self.id, partition);
                    let opened = self.open(ledger, &offsets).await;
                    _ = answer.send(opened.map_err(|failure| unread_in(&self.broker, ledger, failure)));
                }
                Step::Send(bytes) => return Some(bytes),
            }
        }
    }

    /// Opens batches for the receipt. Each call authorises again, so that a change of the ACLs or a revocation also
    /// stops an export in progress.
    async fn open(&self, ledger: LedgerId, offsets: &[Offset]) -> Result<Vec<Option<Opening>>, Failure> {
        let Export { broker, session, .. } = self;
        if session.evidence_topic(&self.topic, AclOperation::Read)?.topic.id != self.id {
            return Err(Refusal::UnknownTopicOrPartition.into());
        }
        let opened = Box::pin(openings(&broker.exchange, ledger, offsets, Instant::now() + TIMEOUT)).await?;
        let bytes = opened.iter().flatten().map(|opening| opening.batch.len()).sum::<usize>();
        charge_read(broker, session, self.id, bytes).await;
        Ok(opened)
    }
}

/// Converts an export's error. If no content was found because we may not read the topic, the text says why.
fn explained(broker: &Broker, id: TopicId, error: ExportError) -> FileError {
    let error = with_reason(&broker.ledgers.consensus, id, error);
    let known = broker.ledgers.consensus.global().topic_by_id(id);
    let Some(known) = known.filter(|_| matches!(error, ExportError::NoContent)) else { return unexported(error) };
    if readable(&broker.exchange, LedgerId::new(id, 0)).is_some() {
        return unexported(error);
    }
    let org = &broker.ledgers.org;
    let owner = &known.topic.owner;
    let system = broker.ledgers.system();
    let cause = match system.topic(id) {
        None => "the topic is deleted".to_owned(),
        Some(_) if system.is_left_behind(id) => format!("{org} has been removed from the network"),
        Some(_) if system.awaits_rejoining(id) => "this node has not rejoined the network yet".to_owned(),
        Some(topic) if topic.allows(org, PartnerOperation::Read, broker.ledgers.access_ms()) => {
            format!("{owner} has placed a hold on {org}'s pulls")
        }
        Some(_) => format!("{owner} does not let {org} read it"),
    };
    FileError::Denied(format!(
        "{cause}, so only what {org} has sent or signed for can be exported with its content. This node has none of that at these \
         offsets, or it is erased. An export without --with-content has their evidence"
    ))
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

fn ending(outcome: Result<ExportOutcome, FileError>) -> Vec<u8> {
    let ending = match outcome {
        Ok(done) => done,
        Err(FileError::Unavailable(reason)) => ExportOutcome::Unavailable(reason),
        Err(error) => ExportOutcome::Refused(error.to_string()),
    };
    [piece(&[]), serde_json::to_vec(&ending).unwrap_or_default()].concat()
}

fn organisation(broker: &Broker, name: Option<String>) -> Result<Option<OrgId>, FileError> {
    let Some(name) = name else { return Ok(None) };
    let known = broker.ledgers.system().roster().organisations_ever().find(|org| org.as_str() == name).cloned();
    known.map(Some).ok_or_else(|| FileError::Invalid(format!("{name} has never been in the network")))
}
