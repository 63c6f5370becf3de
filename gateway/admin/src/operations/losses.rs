//! This module serves the routes behind `waybill payload lost`.
//!
//! `/v1/losses?format=json` lists lost batches. A `POST` to the same path gives them up, for `--skip`.

use crate::dispatch::query::only_format;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Format, Request};
use crate::missing_evidence::MissingEvidence;
use crate::operations::lookups::find_topic;
use crate::reply::{Refused, Reply, json, text};
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::organisation::AclOperation;
use waybill_node::lookup::LookupError;
use waybill_node::reconcile::Reconciler;
use waybill_node::reconcile::losses::{GiveUpError, Lack, Loss};
use waybill_node::wanted::Origin;
use waybill_protocol::error::Failure;
use waybill_types::columns::{Column, Columns};
use waybill_types::plural::{agreeing, count};

/// How long a request waits for a node that has just started. That is enough for a small store to be checked.
const CHECKED_WITHIN: Duration = Duration::from_secs(20);
/// The warning of a node whose list of losses may still grow.
const STILL_CHECKING: &str = "the node is still checking its stores since its start, so more may turn out to be lost";

/// Lists the batches that this node should have, and lacks.
#[derive(Clone, Debug)]
pub struct ListLosses {
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListLosses {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().query("format", self.format)
    }
}

/// An operator's command to give up a topic's lost batches.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GivingUp {
    /// The topic, by the name that our clients use, or the name of a schema topic.
    pub topic: String,
    /// Whether to also give up the batches that an offline partner may still have.
    pub without_partners: bool,
}

/// Why lost batches were not given up.
#[derive(Debug, thiserror::Error)]
pub enum GivingUpError {
    /// The operator has named a topic that this node does not know.
    #[error(transparent)]
    UnknownTopic(#[from] LookupError),
    /// This node has no connector, so it cannot tell which batches are lost.
    #[error("this node stores no payloads: ask one that does, or the organisation's connector, with --node")]
    NoPayloads,
    /// The final search for the batches, or their erasure, has failed.
    #[error(transparent)]
    NotGivenUp(#[from] GiveUpError),
}

/// A run of missing batches, as a row of the list.
#[derive(Debug, Serialize, Deserialize)]
pub struct Lost {
    /// The name of a topic of ours, or the full name of a partner's.
    pub topic: String,
    /// The index of the partition.
    pub partition: u32,
    /// The first missing offset.
    pub first: i64,
    /// The last missing offset.
    pub last: i64,
    /// How many batches are missing.
    pub batches: u64,
    /// Whether we received the batches from a partner, rather than sent them.
    #[serde(default)]
    pub received: bool,
    /// Whether they may come back.
    pub state: State,
}

/// The state of missing batches, with the same names as in the metric `waybill_missing_batches`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// No node of ours has them, and no partner.
    Lost,
    /// A partner that is offline may have them.
    AtPartners,
    /// They wait for a store, or for another of our nodes.
    Awaited,
}

impl AdminCommand for GivingUp {
    type Done = String;
    type Error = GivingUpError;

    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.known_topic(&self.topic, AclOperation::Delete)
    }

    fn change(&self, _: &Broker) -> Option<Change> {
        Some(Change::new("topic", "give-up-lost", &self.topic).with("without_partners", self.without_partners))
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(apply(broker, session, self))
    }
}

async fn apply(
    broker: Arc<Broker>,
    session: Session,
    GivingUp { topic: name, without_partners }: GivingUp,
) -> Result<String, GivingUpError> {
    let found = find_topic(&session, &name);
    let reconciler = reconciler(&broker)?;
    // Clients have no names for schema topics, so look those up separately. Their batches can be lost too.
    let topic = found.map(|found| found.id).or_else(|error| broker.naming.schema_topic_named(&name).ok_or(error))?;
    let is_complete = reconciler.await_checked_stores(CHECKED_WITHIN).await;
    let batches = reconciler.give_up(&broker.ledgers, topic, without_partners).await?;
    let mut said = match batches {
        0 => format!(
            "nothing is given up: no batch that this organisation has sent to {name}, or received there, is known to be lost"
        ),
        _ => format!(
            "{} of {name} {}",
            count(batches, "lost batch"),
            agreeing(batches, "is given up: consumers skip it", "are given up: consumers skip them")
        ),
    };
    let losses = reconciler.losses();
    for (lack, advice) in [
        (Lack::AtPartners, "may come back from a partner: --without-partners gives those up too"),
        (
            Lack::Unavailable,
            "must wait for a store or another of our nodes: bring it back, or dismiss a node that is gone for good",
        ),
    ] {
        let left: u64 =
            losses.iter().filter(|it| it.ledger.topic == topic && it.lack == lack).map(|it| it.batches).sum();
        if left > 0 && !(without_partners && lack == Lack::AtPartners) {
            let _ = write!(said, "\n{} {advice}", count(left, "batch"));
        }
    }
    if !is_complete {
        let _ = write!(said, "\n{STILL_CHECKING}");
    }
    Ok(said)
}

pub(super) async fn tell(call: Call) -> Reply {
    let is_json = only_format(call.query()).map_err(Refused::bad_request)?;
    let reconciler = reconciler(&call.broker).map_err(Refused::not_found)?;
    let is_complete = reconciler.await_checked_stores(CHECKED_WITHIN).await;
    let system = call.ledgers().system();
    let org = &call.ledgers().org;
    let describe = |Loss { ledger, origin, offsets, batches, lack }| {
        let topic = system.topic(ledger.topic)?;
        let topic = if topic.owner == *org { topic.name.clone() } else { topic.full_name().to_string() };
        Some(Lost {
            topic,
            partition: ledger.partition,
            first: offsets.start,
            last: offsets.end - 1,
            batches,
            received: origin == Origin::Received,
            state: match lack {
                Lack::Lost => State::Lost,
                Lack::AtPartners => State::AtPartners,
                _ => State::Awaited,
            },
        })
    };
    let losses = reconciler.losses();
    let mut lost: Vec<_> = losses.into_iter().filter_map(describe).collect();
    lost.sort_by(|left, right| left.topic.cmp(&right.topic));
    let response = if is_json { json(&lost) } else { text(as_text(&lost, is_complete)) };
    Ok(MissingEvidence(Vec::from_iter((!is_complete).then(|| STILL_CHECKING.into()))).attach(response?))
}

fn reconciler(broker: &Broker) -> Result<&Reconciler, GivingUpError> {
    broker.reconciler.as_deref().ok_or(GivingUpError::NoPayloads)
}

/// Lays the list out as a table. `is_complete` says whether the node has checked all its stores.
pub fn as_text(lost: &[Lost], is_complete: bool) -> String {
    if lost.is_empty() {
        return if is_complete { "nothing is lost\n" } else { "no loss is known yet\n" }.into();
    }
    let columns = Columns([
        Column::left("TOPIC", 0).fitting(lost.iter().map(|lost| &lost.topic)),
        Column::left("PARTITION", 9).close(),
        Column::left("OFFSETS", 24).close(),
        Column::left("BATCHES", 8).close(),
        Column::rest("STATE"),
    ]);
    let mut out = columns.heading() + "\n";
    for Lost { topic, partition, first, last, batches, received, state } in lost {
        let state = match state {
            State::AtPartners if *received => "received, and only their sender may have them",
            State::Lost if *received => "received, and lost",
            State::AtPartners => "a partner that is offline may have them",
            State::Awaited => "they wait for a store, or for another of our nodes",
            State::Lost => "lost",
        };
        let _ = writeln!(out, "{}", columns.row([topic, partition, &format!("{first}-{last}"), batches, &state]));
    }
    out + "Take them from a backup with `waybill recover`, or let consumers skip them: waybill payload lost --skip --topic TOPIC\n"
}
