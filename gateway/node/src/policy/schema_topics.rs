//! Keeps a schema topic beside each of the organisation's topics that asks for one.
//!
//! This module creates the schema topic, gives it the topic's settings about who holds and sequences payloads, and
//! deletes it after the topic. All of that follows from the system ledger's state alone. Who may use a schema topic is
//! decided by the [system ledger's](waybill_ledger::state_machine::SystemState::schema_topic) state machine.

use super::placement::{Placer, orderer_of};
use super::random_id;
use super::settings::{self, MAX_MESSAGE_BYTES};
use crate::ledgers::Ledgers;
use crate::log_limiter::LogLimiter;
use crate::registry;
use futures_util::stream::{self, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_ledger::state_machine::{SCHEMAS, SystemState, Topic, described_by, registry_in, schema_topic_name};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::access::AlterSettings;
use waybill_types::entry::{CreateTopic, SystemChange};
use waybill_types::{LedgerId, OrgId, Outcome, Rejection};

/// The largest batch of a schema topic, which is one schema.
pub const BATCH_BYTES_MAX: u32 = 9 << 20;

const TIMEOUT: Duration = Duration::from_secs(20);
/// How often to try again, and to see whether the node whose turn it is has done it.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const AT_ONCE: usize = 64;

enum Step {
    Create(OrgId),
    Change(SystemChange),
}

/// Runs until the node stops.
pub async fn run(ledgers: Ledgers) {
    let mut changes = ledgers.consensus.system_changed();
    let failures = LogLimiter::default();
    let mut events = ledgers.consensus.topic_events();
    let mut with_schemas = Vec::new();
    loop {
        changes.borrow_and_update();
        let changed = events.take().unwrap_or_default();
        let system = ledgers.system();
        // A topic and its schema topic depend on each other, so both are looked at after every change.
        let mut ours = changed.and(with_schemas).topics(&system);
        ours.retain(|topic| topic.owner == ledgers.org && system.rules().know_schemas());
        ours.retain(|topic| described_by(&topic.name).is_some() || registry_in(&topic.policy.settings).is_some());
        with_schemas = ours.iter().map(|topic| LedgerId::new(topic.id, 0)).collect();
        let due: Vec<_> =
            ours.into_iter().filter_map(|topic| Some((topic.clone(), next_step(&system, topic)?))).collect();
        let is_settled = due.is_empty();
        let ledgers = &ledgers;
        let failures = &failures;
        let settled = stream::iter(due).for_each_concurrent(AT_ONCE, |(topic, step)| async move {
            if ledgers.consensus.looks_after(LedgerId::new(topic.id, 0))
                && let Err(failure) = take(ledgers, &topic, step).await
                && failure.refusal != Refusal::QuorumUnavailable
                && let Some(count) = failures.due((), Instant::now())
            {
                let reason = failure.into_parts().1;
                tracing::warn!(topic = %topic.name, reason, count, "a schema topic cannot be created, changed or deleted");
            }
        });
        settled.await;
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = sleep(LOOK_EVERY), if !is_settled => {}
        }
    }
}

fn next_step(system: &SystemState, topic: &Topic) -> Option<Step> {
    let Some(described) = described_by(&topic.name) else {
        let registry = registry_in(&topic.policy.settings)?;
        return system.schema_topic(topic).is_none().then_some(Step::Create(registry));
    };
    if system.is_deleted(described) {
        return Some(Step::Change(SystemChange::DeleteTopic(topic.id)));
    }
    let wanted = settings::inherited(&system.described_topic(topic)?.policy.settings);
    let now = settings::inherited(&topic.policy.settings);
    let gone = now.iter().filter(|(name, _)| wanted.iter().all(|(other, _)| other != name));
    let set = wanted.iter().filter(|setting| !now.contains(setting));
    let changes: Vec<_> = gone
        .map(|(name, _)| (name.clone(), None))
        .chain(set.map(|(name, value)| (name.clone(), Some(value.clone()))))
        .collect();
    (!changes.is_empty())
        .then_some(Step::Change(SystemChange::AlterSettings(AlterSettings { topic: topic.id, changes })))
}

async fn take(ledgers: &Ledgers, topic: &Arc<Topic>, step: Step) -> Result<(), Failure> {
    let change = match step {
        Step::Create(registry) => plan(ledgers, topic, &registry)?,
        Step::Change(change) => change,
    };
    let (described, done) = match &change {
        SystemChange::CreateTopic(_) => (Some(topic.id), "created"),
        SystemChange::DeleteTopic(_) => (described_by(&topic.name), "deleted"),
        _ => (described_by(&topic.name), "changed"),
    };
    match registry::order(ledgers, change, Instant::now() + TIMEOUT).await? {
        // Another of our nodes was first, or the next look plans it again.
        Outcome::Rejected(Rejection::TopicExists | Rejection::UnknownTopic | Rejection::StaleVersion) => Ok(()),
        Outcome::Rejected(rejection) => {
            Err(Failure::new(Refusal::InvalidRequest, format!("the ledger has refused it: {rejection:?}")))
        }
        _ => {
            tracing::info!(topic = described.map(schema_topic_name), "schema topic {done}");
            Ok(())
        }
    }
}

/// Plans a schema topic. If it can, it begins on the nodes of the topic's first partition, so that it depends on no
/// other nodes than the topic does.
fn plan(ledgers: &Ledgers, topic: &Topic, registry: &OrgId) -> Result<SystemChange, Failure> {
    let system = ledgers.system();
    let id = random_id()?;
    let mut settings = settings::inherited(&topic.policy.settings);
    settings.push((SCHEMAS.into(), registry.to_string()));
    settings.push((MAX_MESSAGE_BYTES.into(), BATCH_BYTES_MAX.to_string()));
    let on = |nodes| {
        let partitions = vec![nodes];
        SystemChange::CreateTopic(CreateTopic {
            name: schema_topic_name(topic.id),
            id,
            readers: Vec::new(),
            writers: Vec::new(),
            settings: settings.clone(),
            beginnings: system.beginnings(&ledgers.org, None, &partitions),
            partitions,
        })
    };
    let beside = on(system.planned(topic, 0).to_vec());
    if system.check_at_home(&ledgers.org, ledgers.now_ms(), &beside).is_ok() {
        return Ok(beside);
    }
    Ok(on(Placer::new(ledgers, topic, orderer_of(&system, topic), -1)?.place(0)))
}
