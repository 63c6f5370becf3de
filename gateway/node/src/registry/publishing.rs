//! Makes a private topic known to the network, once a rule shares it, it is offered, or others are to sequence it.
//!
//! ```text
//! it takes no more changes at home -> its contracts are installed -> the system ledger registers it as it is then
//! ```
//! "At home" means on the organisation ledger. Any of our nodes can continue from any step. The first step is taken
//! only while the system ledger is within reach, since the topic cannot be altered or deleted until the last step is
//! done.

use super::{member_limits, reaches_system, write};
use crate::ledgers::Ledgers;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_ledger::global::EARLIER_CONTRACTS;
use waybill_ledger::state_machine::home::HomeStep;
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::entry::SystemChange;
use waybill_types::{Digest, Outcome, Rejection, TopicId};

/// Whether a private topic must be published. While changes of access are queued, its partners are not settled.
pub(crate) fn is_due(system: &SystemState, topic: &Topic) -> bool {
    topic.is_at_home()
        && (system.home().is_some_and(|home| home.is_leaving(topic.id))
            || system.queued().next().is_none() && system.concerns_others(topic))
}

/// Publishes a private topic, and returns it as the system ledger has it.
pub(crate) async fn publish(ledgers: &Ledgers, id: TopicId, deadline: Instant) -> Result<Arc<Topic>, Failure> {
    if !reaches_system(ledgers) {
        let reason =
            "the topic is private, and this makes it known to the network, whose system ledger cannot be reached now";
        return Err(Failure::new(Refusal::QuorumUnavailable, reason));
    }
    let system = ledgers.system();
    let name = &system.topic(id).ok_or(Refusal::UnknownTopicOrPartition)?.name;
    if let Some(other) = system.on_ledger().colliding_topic(&ledgers.org, name).filter(|other| other.id != id) {
        let reason = format!(
            "the private topic '{name}' cannot be shared, since the network knows another '{}' of ours, which was created at the \
             same time: that one shows once this one is deleted",
            other.name
        );
        return stay(ledgers, id, Failure::new(Refusal::TopicExists, reason)).await;
    }
    if !ledgers.organisation().home().is_leaving(id) {
        let publication = ledgers.organisation().home().publication(id).ok_or(Refusal::UnknownTopicOrPartition)?;
        member_limits::check_change(ledgers, &SystemChange::PublishTopic(publication))?;
        write(ledgers, HomeStep::Leave(id)).await?;
    }
    let home = ledgers.organisation().home();
    let mut publication = home.publication(id).ok_or(Refusal::UnknownTopicOrPartition)?;
    let contracts = Vec::from_iter(home.contracts_of(id).map(|(name, module)| format!("{name}@{module}")));
    if system.hides_members() && !contracts.is_empty() {
        publication.settings.push((EARLIER_CONTRACTS.to_owned(), contracts.join(",")));
    }
    for (name, module) in home.contracts_of(id) {
        match publish_contract(ledgers, name, *module, deadline).await {
            Err(failure) if matches!(failure.refusal, Refusal::InvalidConfig | Refusal::LimitReached) => {
                return stay(ledgers, id, failure).await;
            }
            published => published?,
        }
    }
    let outcome = match super::system::order(ledgers, SystemChange::PublishTopic(publication), deadline).await {
        Err(failure) if failure.refusal == Refusal::LimitReached => return stay(ledgers, id, failure).await,
        outcome => outcome?,
    };
    match outcome {
        Outcome::Recorded => tracing::info!(topic = %name, %id, "a private topic is now known to the network"),
        Outcome::Rejected(Rejection::AlreadyRecorded) => {}
        Outcome::Rejected(Rejection::BringsMembersTogether) => {
            let reason = format!("the grants of '{name}' would let two members see each other: see `waybill access`");
            return stay(ledgers, id, Failure::new(Refusal::InvalidConfig, reason)).await;
        }
        refused => {
            let reason = format!("the system ledger refuses to register the private topic '{name}': {refused:?}");
            return stay(ledgers, id, Failure::new(Refusal::InvalidConfig, reason)).await;
        }
    }
    let registered = || match ledgers.system() {
        system if system.is_deleted(id) => Some(Err(Refusal::UnknownTopicOrPartition.into())),
        system => system.on_ledger().topic(id).cloned().map(Ok),
    };
    ledgers.wait_for(deadline, registered).await?
}

/// Abandons a publication, so that the topic takes changes on the organisation ledger again, and returns `failure`.
async fn stay<T>(ledgers: &Ledgers, id: TopicId, failure: Failure) -> Result<T, Failure> {
    if ledgers.organisation().home().is_leaving(id) {
        write(ledgers, HomeStep::Stay(id)).await?;
    }
    Err(failure)
}

/// Installs a contract on the system ledger, if only the organisation ledger has it.
pub(super) async fn publish_contract(
    ledgers: &Ledgers,
    name: &str,
    module: Digest,
    deadline: Instant,
) -> Result<(), Failure> {
    let is_public = ledgers.system().on_ledger().modules().has(&ledgers.org, name, module);
    let Some(install) = ledgers.organisation().home().installation(name, module).filter(|_| !is_public) else {
        return Ok(());
    };
    match super::system::order(ledgers, SystemChange::InstallContract(install), deadline).await? {
        Outcome::Recorded | Outcome::Rejected(Rejection::AlreadyRecorded) => Ok(()),
        _ => {
            let reason = format!("the system ledger has no room for our contract {name}");
            Err(Failure::new(Refusal::InvalidConfig, reason))
        }
    }
}

/// Removes a published topic from the organisation ledger after the topic has been deleted.
pub(crate) async fn forget(ledgers: &Ledgers, id: TopicId) -> Result<(), Failure> {
    write(ledgers, HomeStep::Forget(id)).await.map(drop)
}
