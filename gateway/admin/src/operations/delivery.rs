//! This module serves the routes behind `waybill delivery`, which deals with batches that were not served.
//!
//! `POST /v1/delivery` answers a reader's claim, or chooses whether our consumers skip claimed batches.
//! `GET /v1/delivery/TOPIC` shows the deadline, that choice and the claims.

use crate::dispatch::query::asks_for_json;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Format, Request, with_fields};
use crate::missing_evidence::MissingEvidence;
use crate::operations::lookups::{InvalidOrganisation, find_topic, parse_organisation};
use crate::reply::{Reply, json, text};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fmt::Write;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::state_machine::{Topic, conditions};
use waybill_node::delivery::claims::answer::{AnswerError, answer};
use waybill_node::delivery::claims::skip;
use waybill_node::lookup::LookupError;
use waybill_node::names::Naming;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::claims::Answer;

/// Shows a topic's deadline for delivery, our choice to skip or to wait, and the readers' claims.
#[derive(Clone, Debug)]
pub struct ShowDelivery {
    /// The topic, by a name that the organisation's clients use.
    pub topic: String,
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ShowDelivery {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().parameters([&self.topic]).query("format", self.format)
    }
}

/// What an operator decides about batches that were not served.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase", deny_unknown_fields)]
pub enum DeliveryCommand {
    /// Reply to a reader's claim.
    Answer {
        /// The topic, by the name that our clients use.
        topic: String,
        /// The partition's index.
        partition: i32,
        /// The first offset.
        first: i64,
        /// The last offset.
        last: i64,
        /// The organisation that made the claim.
        reader: String,
        /// The reply. Partners can read it.
        text: String,
    },
    /// Let our consumers skip the batches that we have claimed as not served.
    Skip {
        /// The topic, by the name that our clients use.
        topic: String,
    },
    /// Make our consumers wait for the batches that we have claimed as not served.
    Wait {
        /// The topic, by the name that our clients use.
        topic: String,
    },
}

/// Why a [`DeliveryCommand`] has failed.
#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    /// Some nodes have yet to be upgraded.
    #[error("the network does not yet follow the rules that this needs: see `waybill network rules`")]
    RulesTooOld,
    /// The operator has named a topic that this node does not know.
    #[error(transparent)]
    UnknownTopic(#[from] LookupError),
    /// The reader's name is not a valid name for an organisation.
    #[error(transparent)]
    InvalidOrganisation(#[from] InvalidOrganisation),
    /// The operator has named a partition that this node does not serve.
    #[error("this node has no partition {1} of {0}")]
    PartitionNotServed(String, i32),
    /// The answer could not be recorded on the partition's ledger.
    #[error(transparent)]
    NotAnswered(#[from] AnswerError),
    /// The organisation's ledger has not taken the choice.
    #[error("the choice was not stored ({0:?}): try again")]
    NotStored(Refusal),
}

impl AdminCommand for DeliveryCommand {
    type Done = String;
    type Error = DeliveryError;

    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        let (Self::Answer { topic, .. } | Self::Skip { topic } | Self::Wait { topic }) = self;
        session.known_topic(topic, AclOperation::Alter)
    }

    fn change(&self, _: &Broker) -> Option<Change> {
        let (action, topic) = match self {
            Self::Answer { topic, .. } => ("answer", topic),
            Self::Skip { topic } => ("skip", topic),
            Self::Wait { topic } => ("wait", topic),
        };
        Some(with_fields(
            Change::new("delivery", action, topic),
            self,
            &["partition", "first", "last", "reader", "text"],
        ))
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(apply(broker, session, self))
    }
}

/// Applies a decision, and describes the result.
async fn apply(broker: Arc<Broker>, session: Session, command: DeliveryCommand) -> Result<String, DeliveryError> {
    let naming = &broker.naming;
    let ledgers = &broker.ledgers;
    if !ledgers.system().rules().know_conditions() {
        return Err(DeliveryError::RulesTooOld);
    }
    let skips = matches!(command, DeliveryCommand::Skip { .. });
    match command {
        DeliveryCommand::Answer { topic, partition, first, last, reader, text } => {
            let found = ledgers.partition(&find_topic(&session, &topic)?, partition);
            let found = found.map_err(|_| DeliveryError::PartitionNotServed(topic, partition))?;
            let reader = parse_organisation(&reader)?;
            answer(&found.replica, &ledgers.org, Answer { reader, first, last, text }).await?;
            Ok(format!("the answer is on the ledger: receipts for offsets {first} to {last} show it beside the claim"))
        }
        DeliveryCommand::Skip { topic } | DeliveryCommand::Wait { topic } => {
            let topic = find_topic(&session, &topic)?;
            skip::choose(ledgers, topic.id, skips).await.map_err(DeliveryError::NotStored)?;
            Ok(status(naming, &topic))
        }
    }
}

/// Reports a topic's delivery deadline, whether our consumers skip, and the offsets for which readers have made claims.
pub(super) async fn tell(call: Call) -> Reply {
    let naming = &call.broker.naming;
    let topic = find_topic(&call.session, call.parameter(0).unwrap_or_default())?;
    let response =
        if asks_for_json(call.query()) { json(&status_fields(naming, &topic)) } else { text(status(naming, &topic)) };
    Ok(MissingEvidence::of_unfollowed(&naming.ledgers.consensus, &topic).attach(response?))
}

fn status_fields(naming: &Naming, topic: &Topic) -> Value {
    let ledgers = &naming.ledgers;
    let mut claims = Vec::new();
    for replica in topic.ledgers().filter_map(|ledger| ledgers.consensus.replica(ledger)) {
        for (reader, (first, last)) in replica.reader.demands().claimed() {
            let partition = replica.ledger.partition;
            claims.push(json!({ "partition": partition, "reader": reader.as_str(), "first": first, "last": last }));
        }
    }
    json!({
        "deadline_ms": conditions(&topic.policy.settings, ledgers.system().rules()).delivery_deadline_ms,
        "skips": skip::is_chosen(ledgers, topic.id),
        "claims": claims,
    })
}

fn status(naming: &Naming, topic: &Topic) -> String {
    let ledgers = &naming.ledgers;
    let mut page = match conditions(&topic.policy.settings, ledgers.system().rules()).delivery_deadline_ms {
        Some(deadline_ms) => format!("senders have {deadline_ms} ms to serve what a reader demands\n"),
        None => format!("nothing can be claimed until {} sets waybill.delivery.deadline.ms\n", topic.owner),
    };
    let choice = if skip::is_chosen(ledgers, topic.id) { "skip" } else { "wait for" };
    let _ = writeln!(page, "consumers of {} {choice} batches that it has claimed as not served", ledgers.org);
    for replica in topic.ledgers().filter_map(|ledger| ledgers.consensus.replica(ledger)) {
        for (reader, (first, last)) in replica.reader.demands().claimed() {
            let _ = writeln!(
                page,
                "partition {}: {reader} has made claims within offsets {first}-{last}",
                replica.ledger.partition
            );
        }
    }
    page
}
