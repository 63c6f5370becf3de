//! The organisation's topics: creating, altering and deleting them, and binding them to contracts.

mod alter;
mod awaited;
mod create;
pub mod install;

use crate::settings::Settings;
use std::sync::Arc;
use std::time::Duration;
use waybill_node::ledgers::Ledgers;
use waybill_node::names::Naming;

/// Changes the organisation's topics.
pub struct Topics {
    /// The ledgers that record the topics.
    pub ledgers: Ledgers,
    /// What clients call them.
    pub naming: Naming,
    /// Defaults for topics and groups.
    pub(crate) settings: Arc<Settings>,
    /// Whether `min.insync.replicas` has an effect yet.
    pub copy_rule: waybill_node::siblings::CopyRule,
}

/// Clamps a client's time-out for topic changes to between one second and two minutes.
pub fn clamp_timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(timeout_ms.clamp(1_000, 120_000) as u64)
}
