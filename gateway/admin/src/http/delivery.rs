//! Non-delivery, for `waybill delivery`: `POST /v1/delivery` answers a claim or chooses to skip, `GET /v1/delivery/TOPIC` shows both sides.

use super::call::Call;
use crate::orders::{Order, Told, find_topic, with_fields};
use crate::reply::{Refused, Reply, text};
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::state_machine::{Topic, conditions};
use waybill_node::delivery::claims::answer::answer;
use waybill_node::delivery::claims::skip;
use waybill_node::names::Naming;
use waybill_protocol::error::Failure;
use waybill_types::OrgId;
use waybill_types::claims::Answer;

/// What an operator decides about batches that were not served.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase", deny_unknown_fields)]
pub enum DeliveryOrder {
    /// Reply to a reader's claim.
    Answer {
        /// The topic.
        topic: String,
        /// Its partition.
        partition: i32,
        /// The first offset.
        first: i64,
        /// The last offset.
        last: i64,
        /// Who made the claim.
        reader: String,
        /// The reply. Partners can read it.
        text: String,
    },
    /// Let our consumers skip the batches that we have claimed.
    Skip {
        /// The topic.
        topic: String,
    },
    /// Make our consumers wait for such batches.
    Wait {
        /// The topic.
        topic: String,
    },
}

impl Order for DeliveryOrder {
    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        let (Self::Answer { topic, .. } | Self::Skip { topic } | Self::Wait { topic }) = self;
        session.known_topic(topic, AclOperation::Alter)
    }

    fn change(&self, _: &Broker) -> Change {
        let (action, topic) = match self {
            Self::Answer { topic, .. } => ("answer", topic),
            Self::Skip { topic } => ("skip", topic),
            Self::Wait { topic } => ("wait", topic),
        };
        with_fields(Change::new("delivery", action, topic), self, &["partition", "first", "last", "reader", "text"])
    }

    fn carry_out(self, broker: Arc<Broker>, _: Session) -> Told {
        Box::pin(order(broker, self))
    }
}

/// Carries out a decision, and describes the result.
async fn order(broker: Arc<Broker>, order: DeliveryOrder) -> Result<String, String> {
    let (naming, ledgers) = (&broker.naming, &broker.ledgers);
    if !ledgers.system().rules().know_conditions() {
        return Err("the network does not yet follow the rules that this needs: see `waybill network rules`".into());
    }
    let skips = matches!(order, DeliveryOrder::Skip { .. });
    match order {
        DeliveryOrder::Answer { topic, partition, first, last, reader, text } => {
            let found = ledgers.partition(&find_topic(naming, &topic)?, partition);
            let found = found.map_err(|_| format!("this node has no partition {partition} of {topic}"))?;
            let reader = OrgId::new(&reader).map_err(|_| format!("{reader:?} is not the name of an organisation"))?;
            answer(&found.replica, &ledgers.org, Answer { reader, first, last, text }).await?;
            Ok(format!("the answer is on the ledger: receipts for offsets {first} to {last} show it beside the claim"))
        }
        DeliveryOrder::Skip { topic } | DeliveryOrder::Wait { topic } => {
            let topic = find_topic(naming, &topic)?;
            skip::choose(ledgers, topic.id, skips)
                .await
                .map_err(|refusal| format!("the choice was not stored ({refusal:?}): try again"))?;
            Ok(status(naming, &topic))
        }
    }
}

/// A topic's deadline, our choice, and where readers have made claims.
pub(super) async fn tell(call: Call) -> Reply {
    let naming = &call.port.broker.naming;
    let topic = find_topic(naming, call.parameter(0).unwrap_or_default()).map_err(Refused::not_found)?;
    text(status(naming, &topic))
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
