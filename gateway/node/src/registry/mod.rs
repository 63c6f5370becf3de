//! Routes each change of topics and access to the organisation ledger or to the system ledger.
//!
//! | module | does |
//! |---|---|
//! | this one | decides where a change goes |
//! | `system` | submits a change to the system ledger, if that can be reached |
//! | [`member_limits`] | keeps members within what the core allows them |
//! | [`publishing`] | makes a private topic known to the network |
//! | [`hiding`] | votes to hide members from each other, if the configuration says so |
//! | `apart` | keeps a change from showing hidden members to each other |
//! | [`forwarding`] | queues changes of access, and takes them to the system ledger in order |
//! | [`decisions`] | keeps our own copy of our changes, and repeats those that a takeover leaves out |
//!
//! Code that only reads needs none of this, because [`Ledgers::system`] answers for both ledgers.

mod apart;
pub mod decisions;
pub mod forwarding;
pub mod hiding;
pub mod member_limits;
pub mod publishing;
mod system;

pub use system::{check_in_network, reaches_system};

use crate::ledgers::Ledgers;
use crate::{hurrying, names};
use std::convert::identity;
use tokio::time::Instant;
use waybill_ledger::organisation::{Answer, Command};
use waybill_ledger::state_machine::decisions::DecisionStep;
use waybill_ledger::state_machine::home::{HomeAnswer, HomeCommand, HomeStep};
use waybill_ledger::state_machine::{Ordering, SystemState, Topic, conditions};
use waybill_protocol::error::{Failure, Refusal};
use waybill_tasks::BoxFuture;
use waybill_types::access::AlterAccess;
use waybill_types::entry::SystemChange;
use waybill_types::{OrgId, Outcome, Rejection, TopicId};

/// Sequences a change of topics, access or the network on the ledger that registers it, and returns the state machine's
/// outcome.
pub fn order(ledgers: &Ledgers, change: SystemChange, deadline: Instant) -> BoxFuture<'_, Result<Outcome, Failure>> {
    Box::pin(async move {
        apart::check(ledgers, &change)?;
        #[cfg(feature = "misbehave")]
        if crate::misbehave::feigns(&change) {
            return Ok(Outcome::Recorded);
        }
        hurrying::before_change(&ledgers.consensus, &change).await;
        let mut outcome = route(ledgers, change.clone(), deadline).await?;
        if topic_of(&change).is_some_and(|id| may_stem_from_a_takeover(&ledgers.system(), id, outcome)) {
            outcome = route(ledgers, change, deadline).await?;
        }
        apart::explain(outcome)
    })
}

/// Whether a rejection may mean only that a partner's takeover has lost the topic while the change waited for a quorum.
/// The topic may have been published again since.
fn may_stem_from_a_takeover(system: &SystemState, id: TopicId, outcome: Outcome) -> bool {
    match outcome {
        Outcome::Rejected(Rejection::UnknownTopic) => system.topic(id).is_some(),
        Outcome::Rejected(_) => system.lost_topics().any(|topic| topic.id == id),
        _ => false,
    }
}

async fn route(ledgers: &Ledgers, mut change: SystemChange, deadline: Instant) -> Result<Outcome, Failure> {
    let system = ledgers.system();
    if !system.rules().know_owner_ordering() {
        return system::order(ledgers, change, deadline).await;
    }
    if change.is_numbered() {
        return forwarding::order(ledgers, change, deadline).await;
    }
    if let Some(id) = topic_of(&change).filter(|id| system.lost_topics().any(|topic| topic.id == *id)) {
        let is_on_ledger = system.on_ledger().topic(id).is_some();
        match &change {
            SystemChange::DeleteTopic(_) | SystemChange::AlterSettings(_) if is_on_ledger => {}
            SystemChange::DeleteTopic(_) => {
                let deleted = decisions::decide(ledgers, DecisionStep::Delete(id)).await;
                return deleted.map(|()| Outcome::Recorded).map_err(|it| Failure::new(Refusal::RequestTimedOut, it));
            }
            _ => decisions::await_published(ledgers, id, deadline).await?,
        }
        if let (SystemChange::AddPartitions(add), Some(topic)) = (&mut change, ledgers.system().topic(id)) {
            add.created_height = topic.created_height;
        }
    }
    let private = topic_of(&change).filter(|id| system.topic(*id).is_some_and(|topic| topic.is_at_home()));
    let is_leaving = || private.is_some_and(|id| ledgers.organisation().home().is_leaving(id));
    if stays_at_home(&system, &ledgers.org, &change) && !is_leaving() {
        let outcome = order_at_home(ledgers, change.clone()).await?;
        if outcome != Outcome::Rejected(Rejection::StaleVersion) || !is_leaving() {
            return Ok(outcome);
        }
    }
    if let Some(id) = private {
        // Check first, so that a change which would be refused does not publish the topic.
        if let Err(rejection) = system.check_at_home(&ledgers.org, ledgers.now_ms(), &change) {
            return Ok(Outcome::Rejected(rejection));
        }
        let published = publishing::publish(ledgers, id, deadline).await?;
        if let SystemChange::AddPartitions(add) = &mut change {
            add.created_height = published.created_height;
        }
    }
    let settings = match &change {
        SystemChange::CreateTopic(create) => create.settings.clone(),
        SystemChange::AlterSettings(change) => change.applied_to(&[]),
        _ => Vec::new(),
    };
    if let Some(bound) = conditions(&settings, system.rules()).contract {
        publishing::publish_contract(ledgers, &bound.name, bound.module, deadline).await?;
    }
    system::order(ledgers, change, deadline).await
}

/// Makes a change on the organisation's ledger. [`Ledgers::system`] shows it when this returns.
pub async fn order_at_home(ledgers: &Ledgers, change: SystemChange) -> Result<Outcome, Failure> {
    apart::explain(queue(ledgers, change).await?.err().unwrap_or(Outcome::Recorded))
}

/// Queues a grant that is a term of an invitation, unless the term has been cancelled. `wrap` makes the command depend
/// on that.
pub(crate) async fn queue_term(ledgers: &Ledgers, change: AlterAccess, wrap: Wrap<'_>) -> Result<Outcome, Failure> {
    let change = SystemChange::AlterAccess(change);
    check_in_network(ledgers)?;
    member_limits::check_change(ledgers, &change)?;
    apart::explain(queue_wrapped(ledgers, change, wrap).await?.err().unwrap_or(Outcome::Recorded))
}

/// Turns a command for the organisation ledger into the one that is written.
pub(crate) type Wrap<'a> = &'a (dyn Fn(Command) -> Command + Sync);

/// Writes a change to the organisation ledger. Returns the numbers of the entries that now wait for the system ledger
/// or, if there are none, the outcome.
async fn queue(ledgers: &Ledgers, change: SystemChange) -> Result<Result<Vec<u64>, Outcome>, Failure> {
    queue_wrapped(ledgers, change, &identity).await
}

async fn queue_wrapped(
    ledgers: &Ledgers,
    change: SystemChange,
    wrap: Wrap<'_>,
) -> Result<Result<Vec<u64>, Outcome>, Failure> {
    let _turn = apart::check_in_turn(ledgers, &change).await?;
    let system = ledgers.system();
    if let Err(rejection) = system.check_at_home(&ledgers.org, ledgers.now_ms(), &change) {
        return Ok(Err(Outcome::Rejected(rejection)));
    }
    // Reserve the names first, since the grant shows them to every organisation.
    if let SystemChange::AlterAccess(change) = &change
        && system.rules().know_acceptance()
    {
        let early = change.added.iter().filter(|rule| system.topic_of(&ledgers.org, rule.topics.text()).is_none());
        let reservations = names::reserve_granted(ledgers.organisation(), early);
        names::alter(ledgers, reservations).await?;
    }
    let mut numbers = Vec::new();
    for part in apart::split(&system, change) {
        match write_wrapped(ledgers, HomeStep::Change(part), wrap).await? {
            HomeAnswer::Queued(number) => numbers.push(number),
            HomeAnswer::Decided(outcome) => return Ok(Err(outcome)),
        }
    }
    Ok(Ok(numbers))
}

async fn write(ledgers: &Ledgers, step: HomeStep) -> Result<HomeAnswer, Failure> {
    write_wrapped(ledgers, step, &identity).await
}

async fn write_wrapped(ledgers: &Ledgers, step: HomeStep, wrap: Wrap<'_>) -> Result<HomeAnswer, Failure> {
    let owner = ledgers.org.clone();
    let forwarded = ledgers.system().last_numbered(&ledgers.org).0;
    let command = HomeCommand { owner, node: ledgers.node, time_ms: ledgers.now_ms(), forwarded, step };
    match ledgers.write_organisation(wrap(Command::Home(command))).await {
        Ok(Answer::Home(answer)) => Ok(answer),
        Ok(_) => Err(Refusal::Internal.into()),
        Err(_) => {
            Err(Failure::new(Refusal::RequestTimedOut, "a majority of the organisation's own nodes does not answer"))
        }
    }
}

/// The existing topic that a change is about.
fn topic_of(change: &SystemChange) -> Option<TopicId> {
    match change {
        SystemChange::DeleteTopic(id) => Some(*id),
        SystemChange::AddPartitions(add) => Some(add.topic.id),
        SystemChange::MovePartitions(moves) => Some(moves.topic),
        SystemChange::AlterSettings(change) => Some(change.topic),
        _ => None,
    }
}

/// Whether a change is about a topic that concerns no other organisation, before it and after.
fn stays_at_home(system: &SystemState, org: &OrgId, change: &SystemChange) -> bool {
    let may_be_private = |settings: &[_]| matches!(Ordering::of(settings), Some(Ordering::Owner | Ordering::Auto));
    if let SystemChange::CreateTopic(create) = change {
        return may_be_private(&create.settings)
            && create.partitions.iter().all(|nodes| system.are_own(org, nodes))
            && !system.concerns_others(&Topic::new(org.clone(), create, 0, 0));
    }
    let Some(topic) = topic_of(change).and_then(|id| system.topic(id)).filter(|topic| topic.is_at_home()) else {
        return false;
    };
    match change {
        SystemChange::AddPartitions(add) => add.topic.partitions.iter().all(|nodes| system.are_own(org, nodes)),
        SystemChange::MovePartitions(moves) => moves.placements.iter().all(|(_, nodes)| system.are_own(org, nodes)),
        SystemChange::AlterSettings(change) => may_be_private(&change.applied_to(&topic.policy.settings)),
        _ => true,
    }
}
