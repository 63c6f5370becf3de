//! This module lets a produced batch pass only once every schema that it names is shared, and shares any that are
//! missing.
//!
//! Each topic has at most one lookup open at the registry, and a failed lookup is followed by a pause. That bounds the
//! requests that producers can cause. It also avoids a cache of refusals, which the next registration would make
//! stale.

use super::log::{Log, SCHEMAS_MAX};
use super::schema::{REFERENCES_MAX, Schema};
use super::source::{Source, unavailable};
use super::{Named, Schemas, subjects};
use crate::access::Authorised;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use waybill_ledger::state_machine::registry_in;
use waybill_node::names::NamedTopic;
use waybill_node::payloads::with_records;
use waybill_protocol::batch::{Canonical, RecordPart, SchemaId, schema_ids};
use waybill_protocol::error::{Failure, Refusal};
use waybill_tasks::BoxFuture;
use waybill_types::OrgId;

/// How long a batch waits for its schemas, during which its whole connection waits too. The copying continues after the
/// batch has given up.
const PATIENCE: Duration = Duration::from_secs(5);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(200);
/// How long we rely on the registry's answer that it has no subject for a topic's keys.
const PLAIN_KEYS_FOR: Duration = Duration::from_secs(10);

impl Schemas {
    /// Checks a batch for a topic that the client may write. `None` if the topic does not ask for schemas.
    pub fn admit<'a>(
        &'a self,
        topic: &'a Authorised<NamedTopic>,
        batch: &'a Canonical,
    ) -> Option<BoxFuture<'a, Result<(), Failure>>> {
        let registry = registry_in(&topic.topic.policy.settings)?;
        Some(Box::pin(async move {
            let Err(failure) = self.check(topic, &registry, batch).await else { return Ok(()) };
            // Only a fault of the record itself is final. Any other failure becomes an error that clients retry.
            let refusal = Some(failure.refusal).filter(|it| *it == Refusal::InvalidRecord);
            let refusal = refusal.unwrap_or(Refusal::QuorumUnavailable);
            let reason = failure.into_parts().1;
            let kind = if refusal == Refusal::InvalidRecord { "invalid" } else { "unavailable" };
            metrics::counter!("waybill_schema_refusals_total", "reason" => kind).increment(1);
            // Log the reason, because librdkafka shows its users only the error code.
            if let Some(count) = self.refusals.due((topic.topic.id, refusal), Instant::now()) {
                tracing::warn!(topic = %topic.name, reason, count, "batches are refused for their schemas");
            }
            Err(Failure::new(refusal, reason))
        }))
    }

    async fn check(&self, topic: &NamedTopic, registry: &OrgId, batch: &Canonical) -> Result<(), Failure> {
        let ledgers = &self.exchange.ledgers;
        let settings = &topic.topic.policy.settings;
        let mut parts = vec![RecordPart::Key, RecordPart::Value];
        parts.retain(|part| subjects::are_wanted(settings, *part));
        // Collect one id more than a topic can have. If the batch names that many, at least one of them is sure to be
        // unknown.
        let named = with_records(batch, move |batch| schema_ids(batch, &parts, SCHEMAS_MAX + 1)).await?;
        let mut named = named.map_err(|error| Failure::new(Refusal::InvalidRecord, error))?;
        // A key that is a small number looks like schema id 0, which no registry gives out.
        named.remove(&(RecordPart::Key, SchemaId::Number(0)));
        let Some((part, id)) = named.last().copied() else { return Ok(()) };
        let deadline = Instant::now() + PATIENCE;
        let log = self.begun_log(&topic.topic, deadline).await?;
        if log.registry != ledgers.org || log.registry != *registry {
            let reason = format!(
                "a {part} names schema {id}, but the registry of {0} serves this topic, and only {0} may name schemas in it",
                log.registry
            );
            return Err(Failure::new(Refusal::InvalidRecord, reason));
        }
        if named.iter().all(|named| log.is_named(*named) || has_plain_key(&log, *named, PLAIN_KEYS_FOR)) {
            return Ok(());
        }
        // Another of our nodes may have shared them. What cannot be read is shared again.
        let _ = log.catch_up().await;
        // While the registry is down, keys that were last found to be plain are still treated as plain.
        let mut plain_for = PLAIN_KEYS_FOR;
        for named in named {
            if log.is_named(named) || has_plain_key(&log, named, plain_for) {
                continue;
            }
            match self.await_shared(topic, &log, named, deadline).await {
                Err(failure)
                    if failure.refusal != Refusal::InvalidRecord && has_plain_key(&log, named, Duration::MAX) =>
                {
                    plain_for = Duration::MAX;
                }
                shared => shared?,
            }
        }
        Ok(())
    }

    async fn await_shared(
        &self,
        topic: &NamedTopic,
        log: &Arc<Log>,
        named: Named,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let ledgers = &self.exchange.ledgers;
        let (part, id) = named;
        let Some(source) = self.source.clone() else {
            let reason =
                format!("a {part} names the new schema {id}, but node {} has no schema.registry.url", ledgers.node);
            return Err(Failure::new(Refusal::InvalidRecord, reason));
        };
        let allowed = (topic.topic.owner != ledgers.org).then_some(&*source.partner_subjects);
        let subjects = subjects::of(&topic.name, &topic.topic.policy.settings, part, allowed);
        // Do not wait for a registry that is down, because batches with known schemas may be queued behind this one on
        // its connection.
        let (deadline, why) = match source.is_down() {
            true => (Instant::now(), "it did not answer the last request"),
            false => (deadline, "that takes longer than a batch may wait"),
        };
        let mut turn = timeout_at(deadline, log.turn.clone().lock_owned()).await.map_err(|_| unavailable(why))?;
        let log = log.clone();
        let job = self.exchange.tasks.job("schema", async move {
            if log.is_named(named) || has_plain_key(&log, named, PLAIN_KEYS_FOR) {
                return Ok(());
            }
            sleep_until(*turn).await;
            let shared = share(&source, &log, named, &subjects).await;
            if shared.is_err() {
                *turn = Instant::now() + PAUSE_AFTER_FAILURE;
            }
            shared
        });
        timeout_at(deadline, job).await.map_err(|_| unavailable(why))?.map_err(|_| Refusal::Internal)?
    }
}

/// Whether a key only looks like a schema id because it happens to begin with a zero. That is assumed if the registry
/// has said, within `within`, that it has no subject for the topic's keys.
fn has_plain_key(log: &Log, (part, id): Named, within: Duration) -> bool {
    part == RecordPart::Key
        && matches!(id, SchemaId::Number(_))
        && log.plain_keys_at.lock().is_some_and(|at| at.elapsed() < within)
}

async fn share(source: &Source, log: &Log, (part, id): Named, subjects: &[String]) -> Result<(), Failure> {
    if part == RecordPart::Key && matches!(id, SchemaId::Number(_)) {
        let mut are_plain = true;
        for subject in subjects {
            are_plain = are_plain && source.versions(subject).await?.is_empty();
        }
        *log.plain_keys_at.lock() = are_plain.then(Instant::now);
        if are_plain {
            return Ok(());
        }
    }
    let Some(schema) = source.named(id, subjects).await? else {
        let subjects = subjects.join(", ");
        let setting = subjects::setting(part);
        let reason = format!(
            "a {part} names schema {id}, which the registry does not have under {subjects:.500}: register it there, or see {setting}"
        );
        return Err(Failure::new(Refusal::InvalidRecord, reason));
    };
    share_references(source, log, &schema).await?;
    log.append(Some(part), &schema).await
}

/// Shares the schemas that a schema refers to. Each is appended as it arrives, so that only one is in memory at a time.
async fn share_references(source: &Source, log: &Log, schema: &Schema) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    let mut due = Vec::new();
    let mut note = |schema: &Schema, due: &mut Vec<_>| {
        let references = schema.references().iter().map(|it| (it.subject.clone(), it.version));
        due.extend(references.filter(|reference| seen.insert(reference.clone())));
        let reason = || format!("a schema has more than {REFERENCES_MAX} references");
        if seen.len() <= REFERENCES_MAX { Ok(()) } else { Err(Failure::new(Refusal::InvalidRecord, reason())) }
    };
    note(schema, &mut due)?;
    while let Some((subject, version)) = due.pop() {
        let Some(found) = source.version(&subject, version).await? else {
            let reason = format!("schema {} needs version {version} of {subject}, which the registry lacks", schema.id);
            return Err(Failure::new(Refusal::InvalidRecord, reason));
        };
        note(&found, &mut due)?;
        log.append(None, &found).await?;
    }
    Ok(())
}
