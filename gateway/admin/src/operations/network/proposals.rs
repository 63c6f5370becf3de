//! The route `/v1/proposals` handles changes of the network that still need signatures.
//!
//! It serves `waybill approve`, `waybill role` and `waybill remove`.

use super::{NetworkError, check_nothing_is_lost, noted};
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Question, Request};
use crate::reply::Refused;
use crate::wire::Hex;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_identity::proposal::{Admission, Filed};
use waybill_node::joining::{Approval, Pending};
use waybill_types::{Digest, NetworkChange, Signature};

/// How long an answer waits for a signed change to come into force.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Lists the changes of the network that wait for signatures.
#[derive(Clone, Debug)]
pub struct ListProposals;

impl Request for ListProposals {}

impl Question for ListProposals {
    type Answer = Vec<Proposed>;
}

/// A pending change, with everything that a root needs to sign it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Proposed {
    /// The id by which commands refer to the proposal.
    pub id: Hex<Digest>,
    /// The change, with its signatures so far.
    pub change: Hex<NetworkChange>,
    /// The node that the change admits, if that node needs a certificate.
    pub admission: Option<Hex<Admission>>,
    /// Whether this organisation's signature would help the change to pass.
    pub needs_us: bool,
    /// What the change is waiting for, in words.
    pub waits_for: String,
}

/// An operator's command about a change of the network.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum ProposalCommand {
    /// Ask the organisations that must sign a change. It takes effect once they have signed.
    Propose {
        /// The change, with any signatures.
        change: Hex<NetworkChange>,
        /// Whether to dismiss nodes even if batches are lost with them.
        force: bool,
    },
    /// Add this organisation's signature.
    Approve {
        /// The proposal's id.
        id: Hex<Digest>,
        /// The root's signature.
        consent: Hex<Signature>,
        /// The certificate of the node that the change admits, with the root's signature.
        certificate: Option<Hex<(Bytes, Signature)>>,
        /// Whether to dismiss nodes of ours even if batches are lost with them. Release 0.4 refuses this field.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
    },
    /// Refuse a change, or withdraw it if this organisation proposed it.
    Decline {
        /// The proposal's id.
        id: Hex<Digest>,
    },
}

pub(in crate::operations) async fn tell(call: Call) -> Result<Vec<Proposed>, Refused> {
    let proposed = |Pending { filed, needs_us, waits_for, .. }| Proposed {
        id: Hex(filed.id),
        change: Hex(filed.proposal.change),
        admission: filed.proposal.admission.map(Hex),
        needs_us,
        waits_for,
    };
    Ok(call.broker.proposals.pending().into_iter().map(proposed).collect())
}

impl AdminCommand for ProposalCommand {
    type Done = String;
    type Error = NetworkError;

    fn change(&self, broker: &Broker) -> Option<Change> {
        let (action, Hex(id)) = match self {
            Self::Propose { change, force } => return Some(noted(broker, "propose", &change.0).with("force", *force)),
            Self::Approve { id, .. } => ("approve", id),
            Self::Decline { id } => ("decline", id),
        };
        let filed = broker.proposals.all().into_iter().find(|filed| filed.id == *id);
        Some(
            filed.map_or_else(
                || Change::new("network", action, ""),
                |filed| noted(broker, action, &filed.proposal.change),
            ),
        )
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(apply(broker, self))
    }
}

/// Applies the command, and describes the resulting state of the change.
async fn apply(broker: Arc<Broker>, command: ProposalCommand) -> Result<String, NetworkError> {
    let proposals = &broker.proposals;
    let revision = broker.ledgers.consensus.roster().revision();
    let find = |id| proposals.all().into_iter().find(|filed| filed.id == id);
    let (id, change) = match command {
        ProposalCommand::Propose { change: Hex(change), force } => {
            if !force {
                check_nothing_is_lost(&broker, &change).await?;
            }
            (proposals.propose(change.clone(), None)?, Some(change))
        }
        ProposalCommand::Approve { id: Hex(id), consent: Hex(consent), certificate, force } => {
            let change = find(id).map(|filed| filed.proposal.change);
            // A replacement's dismissal may have waited for the root for days since it was checked.
            if let Some(change) = change.as_ref().filter(|change| !force && change.part.org.id == broker.ledgers.org) {
                check_nothing_is_lost(&broker, change).await?;
            }
            proposals.approve(&id, Approval { consent, certificate: certificate.map(|it| it.0) })?;
            (id, change)
        }
        ProposalCommand::Decline { id: Hex(id) } => {
            proposals.decline(&id)?;
            return Ok(match find(id).filter(Filed::can_pass) {
                Some(filed) => {
                    format!("The others can still pass it: it waits for {}.", proposals.explain(filed).waits_for)
                }
                None => "It will not take effect.".into(),
            });
        }
    };
    if let Some(pending) = proposals.settled(&id, Instant::now() + SETTLE_TIMEOUT).await {
        return Ok(format!("It waits for {}, and then takes effect by itself.", pending.waits_for));
    }
    let roster = broker.ledgers.consensus.roster();
    let is_in_force = |NetworkChange { part, role, .. }: NetworkChange| match roster.part(&part.org.id) {
        Some(now) => *now == part && role.is_none_or(|role| roster.role(&part.org.id) == Some(role)),
        None => part.nodes.is_empty(),
    };
    match roster.revision() > revision && change.is_some_and(is_in_force) {
        true => Ok("It is in force.".into()),
        false => Err(NetworkError::NotPassed),
    }
}
