//! This module creates, alters and deletes the organisation's topics, and binds them to contracts.

mod alter;
mod awaited;
mod create;
pub mod install;
mod misled;

pub use misled::MisledClients;

use crate::settings::Settings;
use std::sync::Arc;
use std::time::Duration;
use waybill_ledger::state_machine::system::PARTITIONS_PER_ORGANISATION_MAX;
use waybill_node::ledgers::Ledgers;
use waybill_node::names::Naming;
use waybill_node::policy::PARTITIONS_MAX;
use waybill_protocol::error::{Failure, Refusal};

/// Changes the organisation's topics.
pub struct Topics {
    /// The ledgers that record the topics.
    pub ledgers: Ledgers,
    /// What clients call them.
    pub naming: Naming,
    /// Defaults for topics and groups.
    pub settings: Arc<Settings>,
    /// Whether `min.insync.replicas` has an effect yet.
    pub copy_rule: waybill_node::siblings::CopyRule,
    /// The clients that have seen a placeholder, and may choose partitions by it.
    pub misled: MisledClients,
}

/// Clamps a client's time-out for topic changes to between one second and two minutes.
pub fn clamp_timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(timeout_ms.clamp(1_000, 120_000) as u64)
}

/// Returns the error for a topic of files with several partitions. A single ledger must sequence all changes to the
/// files' names, so that conditional writes are atomic.
fn one_partition() -> Failure {
    Failure::new(Refusal::InvalidPartitions, "a topic of files has one partition")
}

/// Refuses a request whose topics together have more partitions than an organisation may have. Without this check,
/// every partition would be planned before the ledger refused it.
pub fn check_total(counts: impl Iterator<Item = i32>) -> Result<(), Failure> {
    // A count that is out of range counts as 1 here, so that only its own topic is refused.
    let total: usize = counts.map(|count| if (1..=PARTITIONS_MAX).contains(&count) { count as usize } else { 1 }).sum();
    if total <= PARTITIONS_PER_ORGANISATION_MAX {
        return Ok(());
    }
    let reason =
        format!("the request has {total} partitions, and an organisation may have {PARTITIONS_PER_ORGANISATION_MAX}");
    Err(Failure::new(Refusal::InvalidPartitions, reason))
}
