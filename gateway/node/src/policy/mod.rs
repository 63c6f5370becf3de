//! Decides what a topic may be: its name, [`settings`], [`ordering`] and the [`placement`] of its replicas.
//!
//! [`configuring`] carries a topic's policy from the system ledger to its partitions. [`reachability`] says which
//! organisations cannot share it, and [`schema_topics`] gives it a place for its schemas. After a restore,
//! [`sparing`] holds its retention and compaction back.

pub mod by_hand;
pub mod configuring;
pub mod ordering;
pub mod placement;
pub mod reachability;
pub mod schema_topics;
pub mod settings;
pub mod sparing;

use ring::rand::{SecureRandom, SystemRandom};
use waybill_ledger::state_machine::{TopicNameError, check_topic_name};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::{NodeId, TopicId};

/// The most partitions that one request may ask for: each is a cluster of its own.
pub const PARTITIONS_MAX: i32 = 10_000;

/// A client's request for a new topic.
#[derive(Clone, Debug)]
pub struct NewTopic {
    /// The name that the client asks for.
    pub name: String,
    /// The number of partitions, or -1 for the default.
    pub partitions: i32,
    /// -1 for the default. A smaller factor is raised to the default, because existing tools ask for 1 or 3.
    pub replication_factor: i16,
    /// The replicas of each partition, if the client has chosen them.
    pub assigned: Option<Vec<Vec<NodeId>>>,
    /// Kafka's topic settings, as [`settings::check`] has returned them.
    pub settings: Vec<(String, String)>,
    /// Whether it is created because a client uses the name, and not because one asks for a new topic.
    pub is_implicit: bool,
}

impl NewTopic {
    /// Returns a request with all defaults, for a topic that is created because a client uses its name.
    pub fn named(name: &str) -> Self {
        NewTopic {
            name: name.to_string(),
            partitions: -1,
            replication_factor: -1,
            assigned: None,
            settings: Vec::new(),
            is_implicit: true,
        }
    }
}

/// Checks a name as Kafka does.
pub fn check_name(name: &str) -> Result<(), Failure> {
    check_topic_name(name).map_err(|error: TopicNameError| Failure::new(Refusal::InvalidTopic, error))
}

/// An id that no other topic has.
pub fn random_id() -> Result<TopicId, Failure> {
    let mut id = [0; 16];
    SystemRandom::new().fill(&mut id).map_err(|_| Failure::new(Refusal::Internal, "no randomness"))?;
    Ok(TopicId(id))
}

/// Kafka's internal topics, which clients cannot create.
pub const INTERNAL: [&str; 2] = ["__consumer_offsets", "__transaction_state"];
