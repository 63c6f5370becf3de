//! Changes the choices that our organisation has made as the reader of a topic, such as what it expects of the topic or
//! which lost batches it has given up. Each choice is a named value on the organisation's ledger.
//!
//! Operators may change a topic's choices at the same time, on one node or on several, and no change may undo another.
//! Under rules 0.5 the ledger guarantees that. Earlier rules can only replace all choices of a topic together, so there
//! a node can only make a lost change unlikely.

use crate::ledgers::Ledgers;
use std::time::Duration;
use tokio::time::sleep;
use waybill_ledger::organisation::{self, Answer, Choose, Command, Configure, Configured};
use waybill_protocol::error::Refusal;

/// How often a change is tried. An attempt fails only because another node's change has succeeded.
const ATTEMPTS_MAX: usize = 10;
/// Before rules 0.5, another node that read the choices before our change has usually written them back by this time.
const OVERWRITTEN_WITHIN: Duration = Duration::from_millis(500);

/// Sets a choice for all our nodes, or removes it if `value` is `None`.
pub(crate) async fn set(
    ledgers: &Ledgers,
    topic: impl Into<Configured>,
    name: &str,
    value: Option<String>,
) -> Result<(), Refusal> {
    change(ledgers, topic, name, |_| value.clone()).await
}

/// Replaces a choice by what `update` makes of its current value. `update` is called again if another node has changed
/// the choice meanwhile.
pub(crate) async fn change(
    ledgers: &Ledgers,
    topic: impl Into<Configured>,
    name: &str,
    update: impl Fn(Option<&str>) -> Option<String>,
) -> Result<(), Refusal> {
    let topic = &topic.into();
    for _ in 0..ATTEMPTS_MAX {
        let is_made = if ledgers.system().rules().change_single_choices() {
            change_one(ledgers, topic, name, &update).await?
        } else {
            replace_all(ledgers, topic, name, &update).await?
        };
        if is_made {
            return Ok(());
        }
    }
    Err(Refusal::CoordinatorUnavailable)
}

/// Asks the ledger to change the choice unless it differs from our copy. Returns false if it did differ. Our copy is
/// then up to date, since this node has applied the ledger up to the refused command.
async fn change_one(
    ledgers: &Ledgers,
    topic: &Configured,
    name: &str,
    update: &impl Fn(Option<&str>) -> Option<String>,
) -> Result<bool, Refusal> {
    let _turn = ledgers.choosing.lock().await;
    let expected = ledgers.organisation().reading(topic.clone(), name);
    let value = update(expected.as_deref());
    write(ledgers, Command::Choose(Choose { resource: topic.clone(), name: name.to_owned(), expected, value })).await
}

/// Writes all choices of the topic back with one of them changed, as rules before 0.5 require. Returns false if another
/// node has undone the change in the same way.
async fn replace_all(
    ledgers: &Ledgers,
    topic: &Configured,
    name: &str,
    update: &impl Fn(Option<&str>) -> Option<String>,
) -> Result<bool, Refusal> {
    let turn = ledgers.choosing.lock().await;
    ledgers.catch_up_with_organisation().await?;
    let resource = topic.clone();
    let mut settings = ledgers.organisation().settings(&resource);
    let before = settings.extract_if(.., |(other, _)| other == name).last().map(|(_, value)| value);
    let value = update(before.as_deref());
    settings.extend(value.clone().map(|value| (name.to_owned(), value)));
    write(ledgers, Command::Configure(Configure { resource, settings })).await?;
    drop(turn);
    if ledgers.consensus.organisation_size() == 1 {
        return Ok(true);
    }

    sleep(OVERWRITTEN_WITHIN).await;
    ledgers.catch_up_with_organisation().await?;
    // A third value comes from another change of the same choice, which counts as the later one.
    let now = ledgers.organisation().reading(topic.clone(), name);
    Ok(now == value || now != before)
}

/// Returns false if the ledger has refused the command because the choice was not what it expected.
async fn write(ledgers: &Ledgers, command: Command) -> Result<bool, Refusal> {
    match ledgers.write_organisation(command).await? {
        Answer::Refused(organisation::Refusal::ChoiceChanged) => Ok(false),
        Answer::Refused(_) => Err(Refusal::LimitReached),
        _ => Ok(true),
    }
}
