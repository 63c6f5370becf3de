//! Queues grants, revocations and holds, and forwards them to the system ledger.
//!
//! They are numbered on the organisation ledger, and go to the system ledger in that order whenever it can be reached.
//!
//! ```text
//! queued: restrictions are in force at our nodes -> on the system ledger: grants are too -> the other writers know: no
//! longer pending
//! ```
//! Other writers serve the batches that they have sent, so a restriction is complete only once they know of it.

use super::{decisions, member_limits, queue, reaches_system, write};
use crate::ledgers::{Ledgers, when_ready};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_consensus::replica::{Executed, SubmitError};
use waybill_ledger::state_machine::home::{HomeStep, QUEUED_MAX, Queued};
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::acceptance::Respond;
use waybill_types::access::{AlterAccess, Grant, PartnerOperation};
use waybill_types::entry::SystemChange;
use waybill_types::{LedgerId, NodeId, OrgId, Outcome, Rejection};

/// How long a restriction, which is in force already, waits for a system ledger that is within reach.
const RESTRICTION_WAIT: Duration = Duration::from_secs(5);
/// How long our other nodes leave the forwarding of a change to the node that has queued it.
const STEP_IN_AFTER: Duration = Duration::from_secs(3);
/// How often other writers are asked while a restriction is pending.
const ASK_EVERY: Duration = Duration::from_secs(1);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Queues a change. A restriction succeeds without the system ledger. Anything else waits for it, and stays queued
/// after a time-out.
pub(super) async fn order(ledgers: &Ledgers, change: SystemChange, deadline: Instant) -> Result<Outcome, Failure> {
    super::system::check_in_network(ledgers)?;
    member_limits::check_change(ledgers, &change)?;
    let only_restricts = change.only_restricts();
    let numbers = match queue(ledgers, change).await? {
        Ok(numbers) => numbers,
        Err(Outcome::Rejected(Rejection::TooLarge)) => {
            let reason = format!(
                "the queue of changes that wait for the system ledger is full: it takes {QUEUED_MAX}, or 16 MiB"
            );
            return Err(Failure::new(Refusal::InvalidRequest, reason));
        }
        Err(outcome) => return Ok(outcome),
    };
    let settled = || {
        let system = ledgers.system();
        let outcomes: Vec<_> = numbers.iter().map(|number| outcome_of(&system, *number)).collect::<Option<_>>()?;
        Some(outcomes.into_iter().find(|outcome| *outcome != Outcome::Recorded).unwrap_or(Outcome::Recorded))
    };
    if only_restricts {
        let wait = if reaches_system(ledgers) { RESTRICTION_WAIT } else { Duration::ZERO };
        return Ok(ledgers.wait_for(deadline.min(Instant::now() + wait), settled).await.unwrap_or(Outcome::Recorded));
    }
    ledgers.wait_for(deadline, settled).await.map_err(|refusal| {
        let reason = "the system ledger does not answer. The change is queued, and gives access once it does: see `waybill access`";
        Failure::new(refusal, reason)
    })
}

/// What the system ledger has made of a change. `None` while it is queued.
fn outcome_of(system: &SystemState, number: u64) -> Option<Outcome> {
    let is_it = |queued: &&Queued| queued.numbered.number == number;
    let refused = || system.home()?.queue().iter().find(is_it)?.refused;
    system.queued().find(is_it).is_none().then(|| refused().unwrap_or(Outcome::Recorded))
}

/// Forwards the queue, and finds out when the other writers know.
pub async fn run(ledgers: Ledgers) {
    let mut changes = ledgers.consensus.system_changed();
    loop {
        changes.borrow_and_update();
        let system = ledgers.system();
        let pending = count_pending(&ledgers, &system);
        let next =
            system.queued().next().filter(|it| !decisions::waits_for_topic(&system, &it.numbered.change)).cloned();
        if let Some(next) = next {
            let number = next.numbered.number;
            let settled = ledgers.watch(ledgers.consensus.organisation_status(), || {
                let system = ledgers.system();
                count_pending(&ledgers, &system);
                outcome_of(&system, number)
            });
            tokio::select! {
                _ = settled => {}
                () = forward(&ledgers, next) => {}
            }
            continue;
        }
        if pending > 0 && uninformed(&ledgers, &system).await.is_empty() {
            // After a failure the next look tries again.
            let _ = write(&ledgers, HomeStep::Informed(system.last_numbered(&ledgers.org).0)).await;
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = sleep(ASK_EVERY), if pending > 0 => {}
        }
    }
}

fn count_pending(ledgers: &Ledgers, system: &SystemState) -> usize {
    let pending = system.pending_restrictions().count();
    metrics::gauge!("waybill_restrictions_pending", "node" => ledgers.node.to_string()).set(pending as f64);
    pending
}

/// Submits a change, and waits for as long as that takes, because the replica resends it by itself. If the submission
/// fails, the change stays queued for another attempt.
async fn forward(ledgers: &Ledgers, Queued { numbered, node, .. }: Queued) {
    if node != ledgers.node && ledgers.consensus.responds(node) {
        sleep(STEP_IN_AFTER).await;
    }

    let log = |error: &SubmitError| tracing::debug!(numbered.number, %error, "a queued change stays queued");
    if let Ok(executed) = execute(ledgers, SystemChange::Numbered(numbered.clone())).await.inspect_err(log)
        // A stale change has already been forwarded by another of our nodes.
        && !matches!(executed.outcome, Outcome::Recorded | Outcome::Rejected(Rejection::StaleVersion))
    {
        let number = numbered.number;
        let outcome = executed.outcome;
        // Two of our nodes may have queued the same change.
        if outcome != Outcome::Rejected(Rejection::AlreadyRecorded) {
            let change = describe(&ledgers.system(), &numbered.change);
            tracing::warn!(change, ?outcome, "the system ledger has refused a queued change");
        }
        let _ = write(ledgers, HomeStep::Refused { number, outcome }).await;
    }
    // Pause before another attempt. Usually the change becomes visible during the pause.
    sleep(STEP_IN_AFTER).await;
}

async fn execute(ledgers: &Ledgers, change: SystemChange) -> Result<Executed, SubmitError> {
    when_ready(|| ledgers.consensus.submit_change(change.clone())).await?.await.map_err(|_| SubmitError::Abandoned)
}

/// The other writers of the topics that we have restricted, with a node which may not know our last forwarded change.
pub async fn uninformed(ledgers: &Ledgers, system: &SystemState) -> BTreeSet<OrgId> {
    let node = &ledgers.consensus;
    let (_, height) = system.last_numbered(&ledgers.org);
    let restricted =
        system.pending_restrictions().flat_map(|queued| topics_of(system, &ledgers.org, &queued.numbered.change));
    let writers: BTreeSet<&OrgId> = restricted.flat_map(|topic| &topic.policy.writers).collect();
    let knows = |other: NodeId| async move {
        node.height_at(other, LedgerId::SYSTEM, ASK_TIMEOUT).await.is_some_and(|theirs| theirs >= height)
    };
    let nodes: Vec<_> = writers.into_iter().flat_map(|org| system.roster().nodes_of(org)).collect();
    let answers = join_all(nodes.iter().map(|other| other.id).map(knows)).await;
    nodes.into_iter().zip(answers).filter(|(_, knows)| !knows).map(|(other, _)| other.org.clone()).collect()
}

/// The topics of an owner that one of its changes is about. For any but grants and holds, all of them.
fn topics_of<'a>(system: &'a SystemState, owner: &'a OrgId, change: &'a SystemChange) -> Vec<&'a Arc<Topic>> {
    match change {
        SystemChange::AlterAccess(AlterAccess { removed, added }) => {
            removed.iter().chain(added).flat_map(|grant| system.topics_matching(owner, &grant.topics)).collect()
        }
        SystemChange::HoldPartner(hold) => Vec::from_iter(system.topic(hold.topic)),
        _ => system.topics_owned_by(owner).collect(),
    }
}

/// A change of access that is not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// When it was made, in milliseconds since 1970.
    pub time_ms: u64,
    /// What it does, in words.
    pub change: String,
    /// Whether it is in force at our own nodes, as a restriction is.
    pub is_in_force_here: bool,
    /// Whether the system ledger has it. Then it only waits for other writers.
    pub is_forwarded: bool,
}

/// Our changes of access that wait for the system ledger or for other writers, oldest first.
pub fn pending(system: &SystemState) -> Vec<Pending> {
    if system.roster().are_we_removed() {
        return Vec::new();
    }
    let first_queued = system.queued().next().map_or(u64::MAX, |queued| queued.numbered.number);
    let forwarded = system.pending_restrictions().filter(|queued| queued.numbered.number < first_queued);
    let told = |Queued { numbered, time_ms, .. }: &Queued| Pending {
        time_ms: *time_ms,
        change: describe(system, &numbered.change),
        is_in_force_here: numbered.change.only_restricts() || numbered.number < first_queued,
        is_forwarded: numbered.number < first_queued,
    };
    forwarded.chain(system.queued()).map(told).collect()
}

pub(super) fn describe(system: &SystemState, change: &SystemChange) -> String {
    let name = |id| system.topic(id).map_or("a deleted topic", |topic| &topic.name);
    let grant = |grant: &Grant, is_added: bool| {
        let partner = grant.partner.as_ref().map_or("every partner", OrgId::as_str);
        let operation = if grant.operation == PartnerOperation::Read { "read" } else { "write" };
        let may = match (grant.allow, is_added) {
            (true, true) => "may",
            (true, false) => "may no longer",
            (false, true) => "must not",
            (false, false) => "is no longer forbidden to",
        };
        format!("{partner} {may} {operation} {}", grant.topics)
    };
    match change {
        SystemChange::AlterAccess(change) => {
            let removed = change.removed.iter();
            let added = change.added.iter();
            Vec::from_iter(removed.map(|it| grant(it, false)).chain(added.map(|it| grant(it, true)))).join("; ")
        }
        SystemChange::HoldPartner(hold) => {
            format!("{}'s {} in {} are on hold", hold.partner, hold.scope.in_words(), name(hold.topic))
        }
        SystemChange::EndPartnerHold(end) => format!("the hold on {} in {} ends", end.partner, name(end.topic)),
        SystemChange::Respond(Respond { owner, topic, response }) => {
            let verb = if response.accepts() { "accepted" } else { "declined" };
            format!("{owner}.{} is {verb}", topic.as_deref().unwrap_or("*"))
        }
        _ => "a change of access".into(),
    }
}
