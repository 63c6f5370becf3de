//! This module loads a topic's schemas for people who search or look at its records.
//!
//! Like a receipt, it takes our own copies first, so records stay legible after a revocation. Nothing is cached, so an
//! erased schema is gone at once.

use super::log::SCHEMAS_MAX;
use crate::exchange::Exchange;
use crate::exchange::deliver::internal;
use crate::exchange::disclose::{openings, own_openings};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::state_machine::{Topic, registry_in, schema_topic_name};
use waybill_node::{holds, own_batches};
use waybill_protocol::batch::Canonical;
use waybill_protocol::error::Refusal;
use waybill_reading::Schemas;
use waybill_tasks::BoxFuture;
use waybill_types::{LedgerId, OrgId};

/// How many bytes of schemas are loaded for one topic. Those that come later are left out.
const BYTES_MAX: u64 = 16 << 20;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The schemas of one topic that this node could get. A record that names any other is shown as not understood.
#[derive(Clone, Default)]
pub struct ForReading {
    /// The schemas, in the order in which they were shared.
    pub schemas: Arc<Schemas>,
    /// Whether the topic has further schemas, which could not be loaded.
    pub are_some_missing: bool,
}

impl ForReading {
    /// Loads the schemas of a topic that the caller may read. Those of a lazy topic are pulled, and so signed for, only
    /// with `may_pull`.
    pub fn load<'a>(exchange: &'a Exchange, topic: &'a Topic, may_pull: bool) -> BoxFuture<'a, Self> {
        Box::pin(async move {
            let Some((ledger, registry)) = schema_ledger(exchange, topic) else { return Self::default() };
            let may_pull = may_pull || !holds::pulls_lazily(&exchange.ledgers.consensus, LedgerId::new(topic.id, 0));
            let mut schemas = Schemas::default();
            let has_all = add_all(&mut schemas, exchange, ledger, &registry, may_pull).await.unwrap_or_else(|refusal| {
                tracing::warn!(topic = %topic.name, ?refusal, "some records cannot be decoded now, for lack of their schemas");
                false
            });
            ForReading { schemas: Arc::new(schemas), are_some_missing: !has_all }
        })
    }
}

/// Returns the ledger of a topic's schemas, and the organisation whose batches count there.
fn schema_ledger(exchange: &Exchange, topic: &Topic) -> Option<(LedgerId, OrgId)> {
    let system = exchange.ledgers.system();
    if !system.is_deleted(topic.id) {
        return system.schema_topic(topic).map(|(schemas, registry)| (LedgerId::new(schemas.id, 0), registry));
    }
    let known = exchange.ledgers.consensus.global().topic_of(&topic.owner, &schema_topic_name(topic.id))?;
    Some((LedgerId::new(known.topic.id, 0), registry_in(&known.topic.created_with.settings)?))
}

/// Returns whether every schema was added.
async fn add_all(
    schemas: &mut Schemas,
    exchange: &Exchange,
    ledger: LedgerId,
    registry: &OrgId,
    may_pull: bool,
) -> Result<bool, Refusal> {
    let mut offsets = Vec::new();
    let mut bytes = 0;
    let mut entries = Vec::new();
    for page in own_batches::pages(&exchange.ledgers.consensus, ledger, 0..) {
        entries.extend(page.map_err(internal)?);
        if entries.len() >= SCHEMAS_MAX {
            break;
        }
    }
    for entry in entries.iter().take(SCHEMAS_MAX) {
        if entry.sender == *registry && entry.send.record_count == 1 && !entry.is_marker() {
            bytes += u64::from(entry.size_bytes_max());
            offsets.extend((bytes <= BYTES_MAX).then_some(entry.base_offset));
        }
    }
    let deadline = Instant::now() + TIMEOUT;
    let mut has_all = bytes <= BYTES_MAX;
    let mut rest = &offsets[..];
    while !rest.is_empty() {
        let read = match may_pull {
            true => openings(exchange, ledger, rest, deadline).await?,
            false => own_openings(exchange, ledger, rest, deadline).await?,
        };
        rest = &rest[read.len()..];
        for opening in read {
            let record = opening.and_then(|opening| Canonical::from_stored(opening.batch).ok()?.as_single());
            has_all &= record.is_some_and(|(_, json)| schemas.add(&json).is_ok());
        }
    }
    Ok(has_all)
}
