//! The organisation's topics: what they are called, how they come, change and go.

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
    /// What says which there are.
    pub ledgers: Ledgers,
    /// What holds for topics and users that do not say.
    pub(crate) settings: Arc<broker::Settings>,
    /// Where what clients do is counted.
    pub detection: Arc<Detection>,
    /// Until then no names of partners' topics are bound: that has just failed.
    pub(crate) unbound_until: parking_lot::Mutex<Option<Instant>>,
    /// What was said of partners' topics that clients tried to write to, by their names.
    pub(crate) unwritable: LogLimiter<String>,
    /// The names that topic ids had when clients last used them. Finding one anew may take a walk over all topics.
    pub(crate) names_by_id: DashMap<uuid::Uuid, String>,
}

impl Topics {
    /// As the ledgers have them.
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

/// How long a client that changes topics waits, within what makes sense: a second to two minutes.
pub fn clamp_timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(timeout_ms.clamp(1_000, 120_000) as u64)
}

/// What a client asks for.
#[derive(Clone, Debug)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// -1 for the default.
    pub partitions: i32,
    /// -1 for the default; a smaller one than the default gets the default (decision 13).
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

/// What Kafka keeps of its own in topics, which clients cannot create.
pub const INTERNAL: [&str; 2] = ["__consumer_offsets", "__transaction_state"];

/// Whether a topic holds what an application keeps for itself: that is never shared by default.
pub fn is_own_state(name: &str, settings: &[(String, String)]) -> bool {
    let compacted = |(key, value): &(String, String)| key == "cleanup.policy" && value.contains("compact");
    // The ends are those of Kafka Streams' changelogs, repartitioned streams and foreign-key joins.
    let of_streams = ["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
    name.starts_with('_') || settings.iter().any(compacted) || of_streams.iter().any(|end| name.ends_with(end))
}
