//! Submits our lost decisions to the system ledger again.
//!
//! Changes of access go through the [queue](crate::registry::forwarding), so that none of them can overtake a newer
//! revocation. Everything else is submitted directly. A decision that the ledger cannot take yet stays in force at our
//! nodes, and the operator is told why it waits.

use super::{Failure, Store, message, note};
use crate::ledgers::Ledgers;
use crate::registry::{forwarding, order_at_home, reaches_system, system, write};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::global::DecisionSearch;
use waybill_ledger::state_machine::decisions::{DecisionStep, LostChange};
use waybill_ledger::state_machine::home::HomeStep;
use waybill_ledger::state_machine::{Call, ORDERING, SystemState};
use waybill_protocol::error::{Failure as Refused, Refusal};
use waybill_types::access::AlterSettings;
use waybill_types::entry::{RepeatTopic, SystemChange};
use waybill_types::{LedgerEntry, NodeId, OrgId, Outcome, Rejection, TopicId};

const ORDER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a client's change waits for its topic to be published again.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(10);
/// How long a change that the ledger has refused is not submitted again. The ledger keeps each attempt for ever.
const REFUSED_FOR: Duration = Duration::from_secs(3_600);
/// How many changes of access one round queues, which leaves room in the queue for new ones.
const QUEUED_AT_ONCE: usize = 256;

/// The changes that the system ledger has refused, by their serial numbers, with the time and the reason.
pub(super) type Refusals = BTreeMap<Vec<u64>, (Instant, Rejection)>;

/// What to do about a lost change.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Submit(SystemChange),
    Queue,
    /// The ledger has it already, or its subject is gone.
    GiveUp,
    Wait(Obstacle),
    /// Something else has to happen first, which is reported by itself if it does not.
    Pass,
}

/// Why a lost change waits. The text follows the change's description.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
enum Obstacle {
    #[display("waits for the system ledger")]
    Unreachable,
    #[display("waits for rules 0.5")]
    OldRules,
    #[display("waits until {_0} is in the network again")]
    UnknownPartner(OrgId),
    #[display("waits until the other topic of its name is deleted")]
    NameTaken,
    #[display("waits until the organisations and nodes that it began with are known to the network again")]
    UnknownNodes,
    #[display("is refused by the system ledger ({_0:?})")]
    Refused(Rejection),
    #[display("has failed: {_0}")]
    Failed(String),
}

/// Notes our entries, and makes one attempt to publish each lost decision again.
pub async fn repeat_lost(ledgers: &Ledgers) -> Result<(), Failure> {
    for store in [Store::Home, Store::Local] {
        note(ledgers, store, &mut DecisionSearch::default()).await?;
    }
    round(ledgers, &mut Refusals::default()).await.map(drop)
}

/// Whether a lost change gives a partner access, and comes from a backup. We may have revoked that access afterwards,
/// in entries that nobody has any more.
pub fn needs_confirmation(system: &SystemState, lost: &LostChange) -> bool {
    let gives_access = match &lost.change {
        SystemChange::AlterAccess(_) | SystemChange::EndPartnerHold(_) => {
            !lost.change.only_restricts() && system.home().is_some_and(|home| !home.has_replaced(&lost.change))
        }
        SystemChange::RepeatTopic(repeat) => {
            let is_missing = system.on_ledger().topic(repeat.topic.id).is_none();
            is_missing && system.topic(repeat.topic.id).is_some_and(|topic| has_first_partners(system, topic.id))
        }
        _ => false,
    };
    lost.is_inherited && gives_access
}

/// Whether a change of access must wait until its topic is on the system ledger again. The ledger would refuse a hold
/// on an unknown topic, and would forget that a partner which the topic was created with has been revoked.
pub(in crate::registry) fn waits_for_topic(system: &SystemState, change: &SystemChange) -> bool {
    let mut missing = system.lost_topics().filter(|topic| system.on_ledger().topic(topic.id).is_none());
    missing.any(|topic| match change {
        SystemChange::HoldPartner(hold) => hold.topic == topic.id,
        SystemChange::EndPartnerHold(end) => end.topic == topic.id,
        SystemChange::AlterAccess(change) => {
            has_first_partners(system, topic.id) && change.removed.iter().any(|it| it.topics.text() == topic.name)
        }
        _ => false,
    })
}

/// Waits until the system ledger has all partitions of a topic again, so that it can take a change of that topic.
pub(in crate::registry) async fn await_published(
    ledgers: &Ledgers,
    id: TopicId,
    deadline: Instant,
) -> Result<(), Refused> {
    let is_published = || ledgers.system().lost_topics().all(|topic| topic.id != id).then_some(());
    if is_published().is_some() {
        return Ok(());
    }
    ledgers.wait_for(deadline.min(Instant::now() + PUBLISHED_WITHIN), is_published).await.map_err(|_| {
        let reason = "nothing was changed, since the system ledger has lost this topic or some of its partitions in a \
                      takeover, and does not have them again yet: `waybill status` says why";
        Refused::new(Refusal::RequestTimedOut, reason)
    })
}

/// Whether nothing is left to publish. A deleted topic that the ledger never learns of stays among the lost changes, so
/// that we go on knowing it as deleted.
pub(super) fn is_done(system: &SystemState) -> bool {
    let is_buried = |lost: &LostChange| {
        lost.is_due && matches!(lost.change, SystemChange::DeleteTopic(id) if system.on_ledger().owner_of(id).is_none())
    };
    system.roster().are_we_removed() || system.lost_changes().iter().all(is_buried)
}

/// Takes the next step for each lost change. Returns a line for each that waits.
pub(super) async fn round(ledgers: &Ledgers, refusals: &mut Refusals) -> Result<Vec<String>, Failure> {
    let before = ledgers.system();
    let mut waiting = Vec::new();
    if is_done(&before) {
        return Ok(waiting);
    }
    refusals.retain(|_, (at, _)| at.elapsed() < REFUSED_FOR);
    let store = Store::in_force(&ledgers.consensus);
    let mut queued = Vec::new();
    let mut given_up = BTreeSet::new();
    for lost in before.lost_changes() {
        // The state is read again, because the last change may have made room for this one.
        let system = ledgers.system();
        let step = match next_step(&system, &ledgers.org, ledgers.now_ms(), lost) {
            Step::Submit(_) | Step::Queue if !reaches_system(ledgers) => Step::Wait(Obstacle::Unreachable),
            // Another of our nodes may have published it meanwhile.
            Step::Submit(_) if system.lost_changes().iter().all(|still| still.serials != lost.serials) => Step::Pass,
            step => step,
        };
        let obstacle = match step {
            Step::Submit(change) => submit(ledgers, change, lost, refusals).await.err(),
            Step::Queue if queued.len() + before.queued().count() < QUEUED_AT_ONCE => {
                queued.push(lost);
                None
            }
            Step::GiveUp => {
                given_up.extend(&lost.serials);
                None
            }
            Step::Wait(obstacle) => Some(obstacle),
            Step::Queue | Step::Pass => None,
        };
        waiting.extend(obstacle.map(|obstacle| format!("{} {obstacle}", describe(&system, &lost.change))));
    }

    if store == Store::Local {
        for lost in queued {
            order_at_home(ledgers, lost.change.clone()).await.map_err(message)?;
            given_up.extend(&lost.serials);
        }
    } else if !queued.is_empty() {
        let serials = queued.into_iter().flat_map(|lost| lost.serials.clone()).collect();
        write(ledgers, HomeStep::Requeue(serials)).await.map_err(message)?;
    }
    if !given_up.is_empty() {
        store.apply(ledgers, DecisionStep::GiveUp(given_up)).await?;
    }
    Ok(waiting)
}

async fn submit(
    ledgers: &Ledgers,
    change: SystemChange,
    lost: &LostChange,
    refusals: &mut Refusals,
) -> Result<(), Obstacle> {
    if let Some((_, rejection)) = refusals.get(&lost.serials) {
        return Err(Obstacle::Refused(*rejection));
    }
    let description = describe(&ledgers.system(), &change);
    let deadline = Instant::now() + ORDER_TIMEOUT;
    let outcome = system::order(ledgers, change, deadline).await.map_err(|it| Obstacle::Failed(it.into_parts().1))?;
    ledgers.system_loaded(deadline).await.map_err(|_| Obstacle::Unreachable)?;
    match outcome {
        // Another of our nodes was first.
        Outcome::Rejected(Rejection::AlreadyRecorded) => {}
        Outcome::Rejected(rejection) => {
            refusals.insert(lost.serials.clone(), (Instant::now(), rejection));
            return Err(Obstacle::Refused(rejection));
        }
        _ => {
            tracing::info!(change = description, "a change that a takeover had left out is on the system ledger again")
        }
    }
    Ok(())
}

/// Decides what to do about a lost change. `system` is our directory.
fn next_step(system: &SystemState, org: &OrgId, now_ms: u64, lost: &LostChange) -> Step {
    let ledger = system.on_ledger();
    let call = Call { origin: NodeId(0), height: 0, time_ms: now_ms, next_offset: 0 };
    let check = |change: &SystemChange| ledger.check_change(org, &call, change);
    let submit_or = |change: SystemChange, otherwise: fn(Rejection) -> Step| match check(&change) {
        Ok(()) => Step::Submit(change),
        Err(Rejection::AlreadyRecorded) => Step::GiveUp,
        Err(rejection) => otherwise(rejection),
    };
    let change = &lost.change;
    let is_missing = |id: TopicId| system.is_at_home(id) || system.lost_topics().any(|topic| topic.id == id);
    match change {
        _ if !lost.is_due || needs_confirmation(system, lost) => Step::Pass,
        _ if !ledger.rules().allow(&LedgerEntry::System(change.clone())) => Step::Wait(Obstacle::OldRules),

        // A topic that we have deleted is repeated only for the sake of its receipts.
        SystemChange::RepeatTopic(repeat) if system.topic(repeat.topic.id).is_none() => {
            submit_or(change.clone(), |_| Step::GiveUp)
        }
        SystemChange::RepeatTopic(repeat) => submit_or(with_current_settings(system, repeat), |rejection| {
            Step::Wait(match rejection {
                Rejection::TopicExists => Obstacle::NameTaken,
                Rejection::NotAuthorised => Obstacle::UnknownNodes,
                other => Obstacle::Refused(other),
            })
        }),
        SystemChange::DeleteTopic(id) if ledger.owner_of(*id).is_none() => Step::Pass,
        SystemChange::AlterSettings(AlterSettings { topic, .. }) if system.topic(*topic).is_none() => Step::GiveUp,
        SystemChange::AlterSettings(AlterSettings { topic, .. }) if ledger.topic(*topic).is_none() => Step::Pass,
        SystemChange::AlterSettings(_) => submit_or(change.clone(), |it| Step::Wait(Obstacle::Refused(it))),
        SystemChange::MovePartitions(moves) if system.topic(moves.topic).is_some() && is_missing(moves.topic) => {
            Step::Pass
        }
        _ if !change.is_numbered() => submit_or(change.clone(), |_| Step::GiveUp),

        _ if waits_for_topic(system, change) || system.home().is_some_and(|home| home.has_replaced(change)) => {
            Step::Pass
        }
        _ => match (unknown_partner(ledger, change), check(change), change) {
            (Some(partner), ..) => Step::Wait(Obstacle::UnknownPartner(partner.clone())),
            // An earlier response in the queue may change whether the ledger has this one already.
            (_, Ok(()), _) | (_, _, SystemChange::Respond(_)) => Step::Queue,
            (_, Err(rejection), SystemChange::AlterAccess(_)) => Step::Wait(Obstacle::Refused(rejection)),
            // A hold needs its partner's grant, and its end needs the revocation.
            (_, Err(Rejection::Invalid | Rejection::UnknownTopic), _) if has_pending_grants(system) => Step::Pass,
            _ => Step::GiveUp,
        },
    }
}

/// Returns the entry with the settings that the topic has now. Its ordering stays the first one, since the ledger takes
/// a change of that only as an entry of its own.
fn with_current_settings(system: &SystemState, repeat: &RepeatTopic) -> SystemChange {
    let current = system.topic(repeat.topic.id).map_or(&repeat.settings, |topic| &topic.policy.settings);
    let first = repeat.topic.settings.iter().find(|(name, _)| name == ORDERING).map(|(_, value)| value.clone());
    let settings =
        AlterSettings { topic: repeat.topic.id, changes: vec![(ORDERING.into(), first)] }.applied_to(current);
    SystemChange::RepeatTopic(Box::new(RepeatTopic { settings, ..repeat.clone() }))
}

fn has_first_partners(system: &SystemState, id: TopicId) -> bool {
    system.topic(id).is_some_and(|topic| topic.created_with.readers.len() + topic.created_with.writers.len() > 0)
}

fn has_pending_grants(system: &SystemState) -> bool {
    let is_grant = |lost: &LostChange| matches!(lost.change, SystemChange::AlterAccess(_));
    system.queued().next().is_some() || system.lost_changes().iter().any(is_grant)
}

/// Finds a partner that a change of access names, and that joined in the lost part of the ledger. It may yet be
/// admitted again.
fn unknown_partner<'a>(ledger: &SystemState, change: &'a SystemChange) -> Option<&'a OrgId> {
    let partner = match change {
        SystemChange::AlterAccess(change) => change.added.first()?.partner.as_ref()?,
        SystemChange::Respond(respond) => &respond.owner,
        _ => return None,
    };
    (!ledger.roster().has_known(partner)).then_some(partner)
}

fn describe(system: &SystemState, change: &SystemChange) -> String {
    let name = |id| system.topic(id).or(system.on_ledger().topic(id)).map_or("a deleted topic", |topic| &topic.name);
    match change {
        SystemChange::RepeatTopic(repeat) => format!("the topic {}", repeat.topic.name),
        SystemChange::DeleteTopic(id) => format!("the deletion of {}", name(*id)),
        SystemChange::AlterSettings(change) => format!("a change of the settings of {}", name(change.topic)),
        SystemChange::MovePartitions(moves) => format!("a move of {}", name(moves.topic)),
        SystemChange::InstallContract(install) => format!("the contract {}", install.name),
        _ if change.is_numbered() => format!("\"{}\"", forwarding::describe(system, change)),
        _ => "an offer, a request or another statement".into(),
    }
}
