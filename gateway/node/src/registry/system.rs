//! Submits changes to the system ledger, but only while a quorum of its replicas is connected.

use super::member_limits;
use crate::ledgers::{Ledgers, NOT_REJOINED};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_consensus::replica::{SubmitError, executed_by};
use waybill_ledger::state_machine::Call;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::entry::SystemChange;
use waybill_types::limits::Measure;
use waybill_types::{Member, Outcome, Rejection};

/// How long a change waits for a quorum to be connected. It is short enough that clients are still waiting, and get the
/// reason.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Whether a quorum of the system ledger's replicas is connected.
pub fn reaches_system(ledgers: &Ledgers) -> bool {
    !ledgers.system().roster().are_we_removed() && awaited(ledgers).is_empty()
}

/// Refuses what concerns other organisations once ours has been removed.
pub fn check_in_network(ledgers: &Ledgers) -> Result<(), Failure> {
    if !ledgers.system().roster().are_we_removed() {
        return Ok(());
    }
    let reason = format!("{} has been removed from the network, so only its private topics can change", ledgers.org);
    Err(Failure::new(Refusal::InvalidRequest, reason))
}

/// Returns the replicas that do not respond, if the rest are no quorum. An empty list means that there is a quorum.
fn awaited(ledgers: &Ledgers) -> Vec<Member> {
    let node = &ledgers.consensus;
    let replicas = ledgers.consensus.system_replicas();
    let away: Vec<_> = replicas.members.iter().filter(|member| !node.responds(member.node)).cloned().collect();
    if replicas.size() - away.len() >= replicas.quorum() { Vec::new() } else { away }
}

/// Submits a change, and returns the state machine's outcome.
///
/// Nothing is submitted without a quorum, because the change would then be carried out at some later time, whenever the
/// quorum is back.
pub(super) async fn order(ledgers: &Ledgers, change: SystemChange, deadline: Instant) -> Result<Outcome, Failure> {
    check_in_network(ledgers)?;
    if ledgers.system().roster().are_we_unadmitted() {
        return Err(Failure::new(Refusal::RequestTimedOut, format!("nothing was changed: {NOT_REJOINED}")));
    }
    member_limits::check_change(ledgers, &change)?;
    if let Some(rejection) = foreseen_beyond_limit(ledgers, &change) {
        return Ok(Outcome::Rejected(rejection));
    }
    let give_up_at = deadline.min(Instant::now() + CONNECT_TIMEOUT);
    while let Some(awaited) = Some(awaited(ledgers)).filter(|awaited| !awaited.is_empty()) {
        if Instant::now() + LOOK_EVERY >= give_up_at {
            let names: Vec<_> =
                awaited.iter().map(|Member { node, org, .. }| format!("node {node} of {org}")).collect();
            let reason = format!(
                "nothing was changed, since the system ledger has no quorum: it waits for {}",
                names.join(", ")
            );
            return Err(Failure::new(Refusal::RequestTimedOut, reason));
        }
        sleep(LOOK_EVERY).await;
    }
    let unavailable = || Failure::new(Refusal::QuorumUnavailable, "the system ledger's cluster cannot be reached now");
    let executed = async { executed_by(deadline, ledgers.consensus.submit_change(change)?).await };
    match executed.await.map(|executed| executed.outcome) {
        Ok(Outcome::Rejected(Rejection::OverLimit)) => Err(member_limits::overtaken()),
        Ok(outcome) => Ok(outcome),
        Err(error @ SubmitError::TooLarge(_)) => Err(Failure::new(Refusal::InvalidRequest, error)),
        Err(error @ (SubmitError::Busy | SubmitError::NotAMember | SubmitError::Stopped | SubmitError::Abandoned)) => {
            tracing::debug!(%error, "a change of the system ledger has no outcome");
            Err(unavailable())
        }
        Err(SubmitError::TimedOut) => {
            let reason = "the system ledger's cluster did not answer in time. It may still carry the change out";
            Err(Failure::new(Refusal::RequestTimedOut, reason))
        }
    }
}

/// Predicts the ledger's rejection of a change, if we are a member beyond its limit.
///
/// Such a member may still remove things, but must not fill the ledger with attempts that fail. If we are within our
/// limit, or have none, we let the ledger decide, since our copy may be behind.
fn foreseen_beyond_limit(ledgers: &Ledgers, change: &SystemChange) -> Option<Rejection> {
    let system = ledgers.system();
    system.usage(&ledgers.org, Measure::SystemBytes).filter(|usage| usage.is_over())?;
    let call = Call { origin: ledgers.node, height: 0, time_ms: ledgers.now_ms(), next_offset: 0 };
    system.on_ledger().check_change(&ledgers.org, &call, change).err()
}
