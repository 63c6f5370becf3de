//! The organisation's topics: naming, creating, altering and deleting them.

mod alter;
mod create;
pub mod erase;
mod placement;
pub mod policies;
pub mod retention;
pub mod settings;

pub use placement::{Moving, assigned, assigned_to, default_replication_factor, replicas};

use crate::broker::{self, Ledgers};
use crate::detector::Detection;
use crate::error::{Failure, Refusal};
use crate::telemetry::LogLimiter;
use dashmap::DashMap;
use ring::rand::{SecureRandom, SystemRandom};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::contract::{TopicNameError, check_topic_name};
use waybill_types::{NodeId, TopicId};

/// The topics that an organisation's clients see.
pub struct Topics {
    /// The ledgers that record the topics.
    pub ledgers: Ledgers,
    /// Defaults for topics and users.
    pub(crate) settings: Arc<broker::Settings>,
    /// Where what clients do is counted.
    pub detection: Arc<Detection>,
    /// After a failure, binding names of partners' topics is suspended until this time.
    pub(crate) unbound_until: parking_lot::Mutex<Option<Instant>>,
    /// Limits logging of refused writes to partners' topics, by topic name.
    pub(crate) unwritable: LogLimiter<String>,
    /// Caches the name under which clients last used each topic id. A miss may scan all topics.
    pub(crate) names_by_id: DashMap<uuid::Uuid, String>,
}

impl Topics {
    /// The topics on these ledgers.
    pub fn new(ledgers: Ledgers, settings: Arc<broker::Settings>, detection: Arc<Detection>) -> Self {
        Topics {
            ledgers,
            settings,
            detection,
            unbound_until: parking_lot::Mutex::default(),
            unwritable: LogLimiter::default(),
            names_by_id: DashMap::new(),
        }
    }
}

/// The most partitions that one request may ask for: each is a cluster of its own.
pub const PARTITIONS_MAX: i32 = 10_000;

/// Clamps a client's time-out for topic changes to between one second and two minutes.
pub fn clamp_timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(timeout_ms.clamp(1_000, 120_000) as u64)
}

/// A client's request for a new topic.
#[derive(Clone, Debug)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// -1 for the default.
    pub partitions: i32,
    /// -1 for the default. A smaller factor is raised to the default, because existing tools ask for 1 or 3.
    pub replication_factor: i16,
    /// The replicas of each partition, if the client has chosen them.
    pub assigned: Option<Vec<Vec<NodeId>>>,
    /// Kafka's topic settings.
    pub settings: Vec<(String, String)>,
}

impl NewTopic {
    /// With the defaults.
    pub fn named(name: &str) -> Self {
        NewTopic {
            name: name.to_string(),
            partitions: -1,
            replication_factor: -1,
            assigned: None,
            settings: Vec::new(),
        }
    }
}

/// Checks a name as Kafka does.
pub fn check_name(name: &str) -> Result<(), Failure> {
    check_topic_name(name).map_err(|error: TopicNameError| Failure::new(Refusal::InvalidTopic, error))
}

/// An id that no other topic has.
pub(crate) fn random_id() -> Result<TopicId, Failure> {
    let mut id = [0; 16];
    SystemRandom::new().fill(&mut id).map_err(|_| Failure::new(Refusal::Internal, "no randomness"))?;
    Ok(TopicId(id))
}

/// Kafka's internal topics, which clients cannot create.
pub const INTERNAL: [&str; 2] = ["__consumer_offsets", "__transaction_state"];

/// Whether a topic holds an application's internal state, which is never shared by default.
pub fn is_own_state(name: &str, settings: &[(String, String)]) -> bool {
    let compacted = |(key, value): &(String, String)| key == "cleanup.policy" && value.contains("compact");
    // The suffixes of Kafka Streams' changelog, repartition and foreign-key join topics.
    let of_streams = ["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
    name.starts_with('_') || settings.iter().any(compacted) || of_streams.iter().any(|end| name.ends_with(end))
}
