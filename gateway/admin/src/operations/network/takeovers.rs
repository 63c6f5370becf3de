//! This module serves the routes behind `waybill network take-over` and `waybill network recreate`.
//!
//! The command first gets the steps for the root to sign, and then posts the signed steps. `recreate` gets its step
//! from a route of its own, but posts it to the same route as `take-over`.

use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Question, Request, execute};
use crate::reply::Refused;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_consensus::node::Obstacle;
use waybill_node::ledgers::Ledgers;
use waybill_types::{Codec, DecodeError, LedgerId, Membership, OrgId, Takeover, hex};

/// Enough for the steps of 20,000 partitions.
const BODY_BYTES_MAX: usize = 16 << 20;

/// Lists the partitions whose replicas are lost, each with the step that the root must sign.
#[derive(Clone, Debug)]
pub struct PlanTakeovers {
    /// The organisations whose nodes are not asked.
    pub without: Vec<String>,
}

impl Request for PlanTakeovers {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().literal(&format!("without={}", self.without.join(",")))
    }
}

impl Question for PlanTakeovers {
    type Answer = Vec<Planned>;
}

/// Asks for the step that re-creates the system ledger.
#[derive(Clone, Debug)]
pub struct PlanFounding {
    /// The organisations whose nodes are not asked.
    pub without: Vec<String>,
}

impl Request for PlanFounding {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().literal(&format!("without={}", self.without.join(",")))
    }
}

impl Question for PlanFounding {
    type Answer = Founding;
}

/// Applies steps that the root has signed. Each is an encoded [`Takeover`] in hexadecimal.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TakeOver(pub Vec<String>);

impl Request for TakeOver {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().json(self)
    }
}

impl Question for TakeOver {
    type Answer = Vec<Planned>;
}

/// One of the steps in [`TakeOver`]. Each step succeeds or fails by itself, and gets its own line in the audit log.
pub(in crate::operations) struct TakeOverPartition(Takeover);

impl AdminCommand for TakeOverPartition {
    type Done = ();
    type Error = Obstacle;

    fn change(&self, broker: &Broker) -> Option<Change> {
        let ledger = self.0.last.ledger;
        Some(Change::new("topic", "take-over", name_of(&broker.ledgers, ledger)).with("partition", ledger.partition))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Obstacle, ()> {
        Box::pin(async move { broker.exchange.branch_points.take_over(&broker.ledgers.consensus, self.0).await })
    }
}

/// A partition whose replicas are lost.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Planned {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: u32,
    /// The encoded [`Takeover`] in hexadecimal, or why the partition cannot be taken over.
    pub step: Result<String, String>,
}

impl Planned {
    fn new(ledgers: &Ledgers, ledger: LedgerId, step: Result<Takeover, impl ToString>) -> Self {
        let step = step.map(|step| hex::encode(&step.to_bytes())).map_err(|obstacle| obstacle.to_string());
        Planned { topic: name_of(ledgers, ledger), partition: ledger.partition, step }
    }

    /// Decodes a step.
    pub fn decode(step: &str) -> Result<Takeover, StepError> {
        let bytes = hex::decode(step).ok_or(StepError::NotHexadecimal)?;
        Takeover::from_bytes(&bytes.into()).map_err(StepError::Damaged)
    }
}

/// Why a step that the operator or a node has sent cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// The text is not hexadecimal.
    #[error("a takeover's step is not hexadecimal")]
    NotHexadecimal,
    /// The bytes do not decode as a [`Takeover`].
    #[error("a takeover's step is damaged: {0}")]
    Damaged(DecodeError),
    /// [`Founding::replicas`] cannot be decoded.
    #[error("its list of replicas is damaged")]
    ReplicasDamaged,
}

fn name_of(ledgers: &Ledgers, ledger: LedgerId) -> String {
    ledgers.system().topic(ledger.topic).map_or_else(|| ledger.topic.to_string(), |topic| topic.name.clone())
}

/// The step that re-creates the system ledger. The organisations also pass it around as a file, to collect their roots'
/// signatures.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Founding {
    /// The encoded [`Takeover`] in hexadecimal.
    pub step: String,
    /// The replicas that the step replaces, also encoded in hexadecimal. They determine whose roots must sign.
    pub replicas: String,
}

impl Founding {
    /// Decodes the step and the replicas.
    pub fn decode(&self) -> Result<(Takeover, Membership), StepError> {
        let replicas = hex::decode(&self.replicas).and_then(|bytes| Membership::from_bytes(&bytes.into()).ok());
        Ok((Planned::decode(&self.step)?, replicas.ok_or(StepError::ReplicasDamaged)?))
    }
}

pub(in crate::operations) async fn plan_founding(call: Call) -> Result<Founding, Refused> {
    let node = &call.ledgers().consensus;
    let step = node.plan_founding(without(&call)?).await.map_err(Refused::conflict)?;

    Ok(Founding { step: hex::encode(&step.to_bytes()), replicas: hex::encode(&node.system_replicas().to_bytes()) })
}

/// Parses the organisations in the query `without=ORG,ORG`.
fn without(call: &Call) -> Result<BTreeSet<OrgId>, Refused> {
    let ledgers = call.ledgers();
    let query = call.query();
    let names = query.strip_prefix("without=").or(query.is_empty().then_some(""));
    let names = names.ok_or_else(|| Refused::bad_request("the only parameter is without=ORG,ORG"))?;
    let roster = ledgers.consensus.roster();
    let partner = |name: &str| -> Result<OrgId, Refused> {
        let found = roster.organisations().find(|org| org.as_str() == name && **org != ledgers.org);
        found.cloned().ok_or_else(|| Refused::bad_request(format!("{name} is not another organisation of the network")))
    };
    names.split(',').filter(|name| !name.is_empty()).map(partner).collect()
}

pub(in crate::operations) async fn plan(call: Call) -> Result<Vec<Planned>, Refused> {
    let ledgers = call.ledgers();
    let plans = call.broker.restore_catch_up.alone().plan_takeovers(&ledgers.consensus, without(&call)?).await;
    let mut planned: Vec<_> = plans.into_iter().map(|(ledger, step)| Planned::new(ledgers, ledger, step)).collect();
    planned.sort_by(|left, right| (&left.topic, left.partition).cmp(&(&right.topic, right.partition)));
    Ok(planned)
}

pub(in crate::operations) async fn apply(mut call: Call) -> Result<Vec<Planned>, Refused> {
    let body = call.read(BODY_BYTES_MAX, "too many takeovers in one request").await?;
    let TakeOver(steps) = serde_json::from_slice(&body).map_err(Refused::bad_request)?;
    // Decode all steps first, so that a damaged request takes over nothing.
    let steps: Result<Vec<_>, _> = steps.iter().map(|step| Planned::decode(step)).collect();
    let Call { broker, session, .. } = &call;
    let ledgers = &broker.ledgers;
    let under_way = steps.map_err(Refused::bad_request)?.into_iter().map(|step| {
        let taking_over = execute(broker, session, TakeOverPartition(step.clone()));
        async move { Planned::new(ledgers, step.last.ledger, taking_over.await.map(|()| step)) }
    });
    Ok(join_all(under_way).await)
}
