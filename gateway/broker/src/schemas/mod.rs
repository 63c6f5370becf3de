//! This module makes schemas travel with records. The sender's gateway copies them from its company's registry to the
//! topic's [schema topic](waybill_node::policy::schema_topics), and each reader's gateway finds them there.
//!
//! ```text
//! Produce -> ids in the batch -> all shared? -- no --> the registry -> references, then the schema, sequenced -> the
//! batch goes on
//! ```
//!
//! # Invariants
//! - **A schema is sequenced before any batch that names it is stored**, and a schema's references are sequenced before
//!   the schema.
//! - **A schema is fetched only after the registry has listed it under one of the topic's subjects**, or as a reference
//!   of such a schema.
//! - **Only batches from the organisation whose registry serves the topic count**, even if another organisation has got
//!   one onto the ledger.
//! - **Schemas' texts are not kept in memory.** Each is read through the fetch path, so a revocation or a hold takes
//!   effect at once.
//!
//! # Layout
//! A module uses only the modules below it in this table.
//!
//! | module | holds |
//! |---|---|
//! | `for_reading` | loading a topic's schemas, to search and show its records |
//! | `sharing` | checking a produced batch, and copying the schemas that it names |
//! | `subjects` | which subjects a topic may disclose |
//! | `log` | one schema topic at this node: its index, reading and appending |
//! | `catalogue` | parsing a schema topic's records, and choosing the schemas that some records need |
//! | `source` | the client of the company's registry |
//! | `schema` | a schema, as it is stored |

mod catalogue;
mod for_reading;
mod log;
mod schema;
mod sharing;
mod source;
mod subjects;

pub use catalogue::{Catalogue, Named, parse_record};
pub use for_reading::ForReading;
pub use log::{Listed, SCHEMAS_MAX};
pub use schema::{REFERENCES_MAX, Reference, Schema};
pub use source::{Credentials, Source, SourceSettings};

use crate::access::Authorised;
use crate::exchange::Exchange;
use dashmap::DashMap;
use log::Log;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::state_machine::{Topic, registry_in};
use waybill_node::log_limiter::LogLimiter;
use waybill_node::names::NamedTopic;
use waybill_protocol::error::{Failure, Refusal};
use waybill_tasks::BoxFuture;
use waybill_types::{OrgId, TopicId};

/// How long the organisation's ledger may take to say which topics are in use.
const USES_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a lookup waits for a new schema topic, which may reach this node after the first record.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The schemas of all topics at this node.
pub struct Schemas {
    exchange: Arc<Exchange>,
    source: Option<Source>,
    /// The schema topics that have been used since the node started, keyed by their ids.
    logs: DashMap<TopicId, Arc<Log>>,
    refusals: LogLimiter<(TopicId, Refusal)>,
}

/// The schemas of one topic that a client may read.
#[derive(Clone)]
pub struct TopicSchemas {
    /// The topic whose records the schemas describe.
    pub topic: Authorised<NamedTopic>,
    /// The organisation whose registry they are from.
    pub registry: OrgId,
    schemas: Arc<Schemas>,
}

impl Schemas {
    /// Creates the service. Without a `source` the node cannot share new schemas, but still serves those that are
    /// already shared.
    pub fn new(exchange: Arc<Exchange>, source: Option<Source>) -> Arc<Self> {
        Arc::new(Schemas { exchange, source, logs: DashMap::new(), refusals: LogLimiter::default() })
    }

    /// The organisation whose registry serves a topic, or did while the topic asked for it.
    pub fn registry_of(&self, topic: &Topic) -> Option<OrgId> {
        let fixed = self.exchange.ledgers.system().schema_topic(topic).map(|(_, registry)| registry);
        fixed.or_else(|| registry_in(&topic.policy.settings))
    }

    /// Returns the organisations whose schema ids our clients may have met, which are the organisations whose
    /// registries serve the topics [in use](Self::is_in_use). While no such topic is in use, every topic that is shared
    /// with us counts.
    pub async fn registries(&self) -> BTreeSet<OrgId> {
        let ledgers = &self.exchange.ledgers;
        let all =
            self.registries_of(|topic| self.is_in_use(topic) || topic.parties().any(|party| *party == ledgers.org));
        // A client may just have read a topic through another of our nodes.
        if all.len() < 2 || ledgers.consensus.organisation_barrier(USES_TIMEOUT).await.is_err() {
            return all;
        }
        let used = self.registries_of(|topic| self.is_in_use(topic));
        if used.is_empty() { all } else { used }
    }

    /// Whether a topic is ours, or our clients have used it. It may no longer be shared.
    pub fn is_in_use(&self, topic: &Topic) -> bool {
        let ledgers = &self.exchange.ledgers;
        let named = || topic.full_name();
        let are_uses_recorded = ledgers.system().rules().know_acceptance();
        topic.owner == ledgers.org
            || self.exchange.uses.contains(ledgers, topic.id)
            || !ledgers.organisation().names_of(&named()).is_empty()
            || !are_uses_recorded && topic.parties().any(|party| *party == ledgers.org)
    }

    /// Marks the topic as in use, because a client has got one of its schemas by id and relies on that id keeping its
    /// meaning.
    pub fn note_use(&self, topic: &TopicSchemas) {
        self.exchange.uses.note(&self.exchange.ledgers, &topic.topic.topic);
    }

    /// A topic's schemas, if it has ever asked for them. `topic` must be authorised for reading.
    pub fn of(self: &Arc<Self>, topic: Authorised<NamedTopic>) -> Option<TopicSchemas> {
        Some(TopicSchemas { registry: self.registry_of(&topic.topic)?, schemas: self.clone(), topic })
    }

    fn registries_of(&self, counts: impl Fn(&Topic) -> bool) -> BTreeSet<OrgId> {
        let system = self.exchange.ledgers.system();
        let described = system.topics().filter_map(|topic| system.described_topic(topic));
        described.filter(|topic| counts(topic)).filter_map(|topic| self.registry_of(topic)).collect()
    }

    /// Waits until this node has a replica of a topic's schema topic.
    async fn begun_log(&self, topic: &Topic, deadline: Instant) -> Result<Arc<Log>, Failure> {
        let begun = || self.log(topic).filter(|log| log.partition().is_some());
        match begun() {
            Some(log) => Ok(log),
            None => self.exchange.ledgers.wait_for(deadline, begun).await.map_err(|_| no_schema_topic()),
        }
    }

    fn log(&self, topic: &Topic) -> Option<Arc<Log>> {
        let system = self.exchange.ledgers.system();
        let (schemas, registry) = system.schema_topic(topic)?;
        if let Some(log) = self.logs.get(&schemas.id) {
            return Some(log.clone());
        }
        self.logs.retain(|id, _| system.topic(*id).is_some());
        let new = || Arc::new(Log::new(self.exchange.clone(), schemas.id, registry));
        Some(self.logs.entry(schemas.id).or_insert_with(new).clone())
    }
}

impl TopicSchemas {
    /// Returns the schemas that this node has read so far, oldest first.
    pub fn listed(&self) -> Vec<Arc<Listed>> {
        self.log().map(|log| log.listed()).unwrap_or_default()
    }

    /// Reads every schema that the schema topic's replicas have sequenced. After a failure, [`Self::listed`] still has
    /// the schemas that could be read.
    pub fn catch_up(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async {
            let log = self.schemas.begun_log(&self.topic.topic, Instant::now() + BEGIN_TIMEOUT).await?;
            let awaited = log.await_replicas().await;
            log.catch_up().await.and(awaited)
        })
    }

    /// Reads the whole of a listed schema.
    pub fn read<'a>(&'a self, listed: &'a Listed) -> BoxFuture<'a, Result<Schema, Failure>> {
        Box::pin(async { self.log().ok_or_else(no_schema_topic)?.read(listed).await })
    }

    /// `None` until this node knows the schema topic.
    fn log(&self) -> Option<Arc<Log>> {
        self.schemas.log(&self.topic.topic).filter(|log| log.registry == self.registry)
    }
}

fn no_schema_topic() -> Failure {
    Failure::new(Refusal::QuorumUnavailable, "the topic's owner has not set up its schemas yet")
}
