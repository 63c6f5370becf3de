//! This module takes the steps of a plan for `waybill apply`, one for each request.

use super::TopicEntry;
use super::step::{Step, entity_name, rate_name};
use crate::dispatch::{AdminCommand, Applying, Authorised, Call};
use crate::operations::access::AccessChange;
use crate::operations::{acls, topics};
use crate::reply::{Refused, Reply, text};
use crate::wire::Hex;
use axum::http::StatusCode;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::access::rules::Rule;
use waybill_broker::audit::{Change, Explain};
use waybill_broker::broker::Broker;
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::{Answer, Command, QuotaChange};
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::access::{AlterAccess, Grant};

const TIMEOUT: Duration = Duration::from_secs(20);
/// The most grants in one step. With the longest names, that is a third of the largest entry of the system ledger, and
/// in hexadecimal two thirds of the largest request.
const GRANTS_PER_STEP_MAX: usize = 500;

/// Sets or removes a quota on a byte rate.
pub(in crate::operations) struct SetQuota(QuotaChange);

/// Why a quota was not set.
#[derive(Debug, thiserror::Error)]
pub(in crate::operations) enum QuotaError {
    /// The organisation's ledger has refused the change, for this reason.
    #[error("{0}")]
    Refused(String),
    /// The change may still take effect.
    #[error("the organisation's ledger does not answer")]
    Unanswered,
}

/// Takes one step, with the same checks and the same line in the audit log as the equivalent command.
pub(in crate::operations) async fn take(mut call: Call) -> Reply {
    match call.command().await? {
        Step::CreateTopic(TopicEntry { name, partitions, settings }) => {
            let create = topics::Create {
                topic: name,
                partitions: partitions.map(i32::from),
                replication_factor: None,
                settings: settings.into_iter().collect(),
                may_exist: false,
            };
            run(call, create).await
        }
        Step::AddPartitions(topic, count) => run(call, topics::AddPartitions { topic, partitions: count.into() }).await,
        Step::Configure(topic, setting, value) => {
            run(call, topics::Configure { topic, settings: vec![(setting, Some(value))] }).await
        }
        Step::AddAcl(Hex(acl)) => run(call, acls::Create(acl)).await,
        Step::RemoveAcl(Hex(acl)) => alter_rules(call, vec![Rule::User(acl)], Vec::new()).await,
        Step::Grant(Hex(grant)) => alter_rules(call, Vec::new(), vec![Rule::Partner(grant)]).await,
        Step::Revoke(Hex(grant)) => alter_rules(call, vec![Rule::Partner(grant)], Vec::new()).await,
        Step::Grants(Hex(change)) => alter_grants(call, change).await,
        Step::Budget(command) => run(call, command).await,
        Step::Feed(command) => run(call, command).await,
        Step::Ask(Hex(FullName { owner, name }), label, files) => {
            run(call, AccessChange::AskToShare { owner: owner.to_string(), topic: name, label, files }).await
        }
        Step::TakeBack(Hex(FullName { owner, name })) => {
            run(call, AccessChange::TakeBack { owner: owner.to_string(), topics: name, write: false }).await
        }
        Step::Terms(change) => run(call, change).await,
        Step::Quota(Hex(change)) if change.key.is_byte_rate() => run(call, SetQuota(change)).await,
        Step::Quota(_) => Err(Refused::conflict("a file sets only byte rates")),
    }
}

/// How many grants one step can change. A network that hides its members gives each grant an entry of its own, so that
/// the other parties of a topic learn nothing of a member's other topics.
pub(super) fn grants_per_step(ledgers: &Ledgers) -> usize {
    if ledgers.system().hides_members() { 1 } else { GRANTS_PER_STEP_MAX }
}

/// Changes all these grants or none. The status is 503 if a ledger does not answer, so that the command goes on to the
/// removals, which need no partner, and does not first wait for each addition in turn.
async fn alter_grants(call: Call, AlterAccess { removed, added }: AlterAccess) -> Reply {
    let limit = grants_per_step(call.ledgers());
    if !(1..=limit).contains(&(removed.len() + added.len())) {
        return Err(Refused::conflict(format!("a step changes from 1 to {limit} grants")));
    }
    let rules = |grants: Vec<Grant>| grants.into_iter().map(Rule::Partner).collect();
    let altered = call.session.alter_rules(rules(removed), rules(added), Instant::now() + TIMEOUT).await;
    altered.map_err(|failure: Failure| match failure.refusal {
        Refusal::RequestTimedOut | Refusal::QuorumUnavailable | Refusal::CoordinatorUnavailable => {
            Refused(StatusCode::SERVICE_UNAVAILABLE, failure.explain().to_string())
        }
        _ => Refused::conflict(failure.explain()),
    })?;
    text("done")
}

/// Executes a step's command. Every failure of such a step has status 409, whatever it has at the command's own route.
async fn run(call: Call, command: impl AdminCommand + Send) -> Reply {
    call.run(command).await.map_err(Refused::conflict)?;
    text("done")
}

/// Changes ACLs or grants with the code of Kafka's CreateAcls and DeleteAcls, which writes a line for each rule.
async fn alter_rules(Call { session, .. }: Call, removed: Vec<Rule>, added: Vec<Rule>) -> Reply {
    let altered = session.alter_rules(removed, added, Instant::now() + TIMEOUT).await;
    altered.map_err(|failure| Refused::conflict(failure.explain()))?;
    text("done")
}

impl AdminCommand for SetQuota {
    type Done = ();
    type Error = QuotaError;

    fn change(&self, _: &Broker) -> Option<Change> {
        let quotas = serde_json::json!({ rate_name(self.0.key): self.0.limit });
        Some(Change::new("quota", "set", entity_name(&self.0.entity)).with("quotas", quotas))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<QuotaError, ()> {
        Box::pin(async move {
            match broker.ledgers.write_organisation(Command::AlterQuotas(vec![self.0])).await {
                Ok(Answer::Refused(reason)) => Err(QuotaError::Refused(reason.to_string())),
                Ok(_) => Ok(()),
                Err(_) => Err(QuotaError::Unanswered),
            }
        })
    }
}
