//! These routes export receipts and proofs of forks.
//!
//! - `/v1/receipts/TOPIC/PARTITION/OFFSET?format=1|2|auto` returns the receipt of one offset.
//! - `/v1/receipts/TOPIC?partition=P&from=O&to=O&receiver=ORG` returns a bundle.
//! - `/v1/forks/TOPIC/PARTITION` returns the proof of a fork.

use super::coverage::await_offsets;
use crate::dispatch::query::{number, pairs};
use crate::dispatch::{Call, Encoded, Request};
use crate::missing_evidence::MissingEvidence;
use crate::reply::{Refused, Reply, check_not_withheld, text, typed};
use axum::body::Body;
use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::mpsc;
use waybill_node::ledgers::Ledgers;
use waybill_receipts::receipt;
use waybill_receipts::receipt::{ExportError, Selection};
use waybill_tasks::{block_on, spawn_blocking};
use waybill_types::{LedgerId, Offset, OrgId, Rules};

/// The number of a bundle's sections that may queue up for a slow reader.
const SECTIONS_WAITING: usize = 2;

/// Exports the receipt of one offset, without content.
#[derive(Clone, Debug)]
pub struct OfOffset {
    /// The topic, by a name that the organisation's clients use.
    pub topic: String,
    /// The partition's index within the topic.
    pub partition: u32,
    /// The offset whose delivery the receipt is to prove.
    pub offset: Offset,
    /// The receipt's format: `1`, `2` or `auto`. A node of release 0.1 ignores it, and answers in format 1.
    pub format: String,
}

impl Request for OfOffset {
    fn encode(&self) -> Encoded {
        let parameters = [self.topic.clone(), self.partition.to_string(), self.offset.to_string()];
        Encoded::of::<Self>().parameters(parameters).query("format", &self.format)
    }
}

/// Exports a bundle of receipts, without content.
#[derive(Clone, Debug)]
pub struct OfRange {
    /// The topic, by a name that the organisation's clients use.
    pub topic: String,
    /// The only partition to export.
    pub partition: Option<u32>,
    /// The first offset. The node refuses one that is out of range.
    pub from: Option<i128>,
    /// The last offset.
    pub to: Option<i128>,
    /// The only organisation whose deliveries are shown.
    pub receiver: Option<OrgId>,
}

impl Request for OfRange {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>()
            .parameters([&self.topic])
            .optional("partition", self.partition)
            .optional("from", self.from)
            .optional("to", self.to)
            .optional("receiver", self.receiver.as_ref())
    }
}

/// Exports the proof that a partition has forked.
#[derive(Clone, Debug)]
pub struct OfFork {
    /// The topic, by a name that the organisation's clients use.
    pub topic: String,
    /// The partition's index within the topic.
    pub partition: u32,
}

impl Request for OfFork {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().parameters([self.topic.clone(), self.partition.to_string()])
    }
}

/// Exports the receipt of one offset, in format 1 unless the query asks for another.
pub(in crate::operations) async fn of_offset(call: Call) -> Reply {
    let ledgers = call.ledgers();
    let topic = call.topic()?.unwrap_or_default();
    let [partition, offset] = [1, 2].map(|index| call.parameter(index).unwrap_or_default());
    let (Ok(partition), Ok(offset)) = (partition.parse::<u32>(), offset.parse::<Offset>()) else {
        return Err(Refused::bad_request("partition and offset must be numbers"));
    };
    let global = ledgers.consensus.global().clone();
    let format = pairs(call.query()).find(|(name, _)| *name == "format").map(|(_, value)| value);
    let is_text = match format.as_deref() {
        None | Some("1") => true,
        Some("2") => false,
        // Until the network leaves the first rules, a partner may run a release that reads format 1 only.
        Some("auto") => global.system().rules() == Rules::FIRST,
        Some(other) => return Err(Refused::bad_request(format!("format={other}: use 1, 2 or auto"))),
    };
    if !is_text {
        return bundle(
            ledgers,
            Selection { topic, partition: Some(partition), offsets: offset..=offset, receiver: None, only: None },
        )
        .await;
    }
    check_not_withheld(ledgers, &topic, Some(partition))?;
    let exported = spawn_blocking("http-request", move || {
        let known = global.topic(&topic).ok_or_else(|| ExportError::UnknownTopic(topic.clone()))?;
        let system = global.view(LedgerId::SYSTEM);
        let ledger = global.view(LedgerId::new(known.topic.id, partition));
        receipt::export(global.genesis(), &system, &ledger, &topic, offset).map(|receipt| receipt.to_text())
    });
    text(exported.await?.map_err(refusal)?)
}

pub(in crate::operations) async fn of_range(call: Call) -> Reply {
    let selection = selection(call.topic()?.unwrap_or_default(), call.query()).map_err(Refused::bad_request)?;
    let ledgers = call.ledgers().clone();
    let shortfalls = match ledgers.consensus.global().topic(&selection.topic) {
        Some(known) => await_offsets(&ledgers.consensus, &known.topic, selection.partition, &selection.offsets).await,
        None => MissingEvidence::default(),
    };
    Ok(shortfalls.attach(bundle(&ledgers, selection).await?))
}

pub(in crate::operations) async fn of_fork(call: Call) -> Reply {
    let node = call.ledgers().consensus.clone();
    let topic = call.topic()?.unwrap_or_default();
    let partition = call.parameter(1).unwrap_or_default().parse::<u32>();
    let partition = partition.map_err(|_| Refused::bad_request("the partition must be a number"))?;
    let exported = spawn_blocking("http-request", move || {
        let known = node.global().topic(&topic).ok_or_else(|| refusal(ExportError::UnknownTopic(topic.clone())))?;
        let fork = node.fork(LedgerId::new(known.topic.id, partition));
        let fork =
            fork.ok_or_else(|| Refused::not_found(format!("this node knows of no fork of {topic}-{partition}")))?;
        receipt::export_fork(node.global(), &fork).map_err(refusal)
    });
    typed("application/octet-stream", exported.await??)
}

fn selection(topic: String, query: &str) -> Result<Selection, String> {
    let mut partition = None;
    let mut from = 0;
    let mut to = Offset::MAX;
    let mut receiver = None;
    for (name, value) in pairs(query) {
        match name {
            "partition" => partition = Some(number(name, &value)?),
            "from" => from = number(name, &value)?,
            "to" => to = number(name, &value)?,
            "receiver" => receiver = Some(OrgId::new(&value).map_err(|error| format!("receiver: {error}"))?),
            _ => return Err(format!("{name}: unknown parameter; use partition, from, to and receiver")),
        }
    }
    if !(0..=to).contains(&from) {
        return Err(format!(
            "from {from} to {to} is not a valid offset range: the first must lie between 0 and the last"
        ));
    }
    Ok(Selection { topic, partition, offsets: from..=to, receiver, only: None })
}

/// Streams a bundle. The first section determines the HTTP status, so a later error can only abort the response.
async fn bundle(ledgers: &Ledgers, selection: Selection) -> Reply {
    check_not_withheld(ledgers, &selection.topic, selection.partition)?;
    let global = ledgers.consensus.global().clone();
    let is_unknown = |org: &&OrgId| global.system().roster().organisations_ever().all(|known| known != *org);
    if let Some(org) = selection.receiver.as_ref().filter(is_unknown) {
        return Err(Refused::not_found(format!("{org} has never been in the network")));
    }
    let (sender, mut pieces) = mpsc::channel(SECTIONS_WAITING);
    spawn_blocking("http-request", move || {
        let send = |piece| block_on(sender.send(Ok(Bytes::from(piece)))).map_err(|_| "the client disconnected".into());
        if let Err(error) = receipt::export_bundle(&global, &selection, send) {
            let _ = block_on(sender.send(Err(error)));
        }
    });
    let first = pieces.recv().await.ok_or_else(|| Refused::internal("the export has failed: see the node's log"))?;
    let all = stream::iter([Ok(first.map_err(refusal)?)])
        .chain(stream::poll_fn(move |context| pieces.poll_recv(context)))
        .inspect_err(|error| tracing::warn!(%error, "aborted a receipt bundle"));
    typed("application/octet-stream", Body::from_stream(all))
}

/// Status 425 means that the evidence is not certified yet, so a retry may succeed.
fn refusal(error: ExportError) -> Refused {
    let status = match error {
        ExportError::UnknownOffset(_) | ExportError::NotCertified(_) | ExportError::Empty(_) => StatusCode::TOO_EARLY,
        ExportError::CutOff(_) => StatusCode::GONE,
        ExportError::UnknownTopic(_) | ExportError::AtHome(_) | ExportError::UnknownPartition { .. } => {
            StatusCode::NOT_FOUND
        }
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    Refused(status, error.to_string())
}
