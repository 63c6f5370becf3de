//! Says which of an organisation's nodes is the coordinator.
//!
//! The coordinator does the work that only one node may do: running groups, assigning leaders and collecting events.

use waybill_types::NodeId;

/// Which node is the coordinator, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorState {
    /// No coordinator is known.
    Unknown,
    /// Another node is the coordinator.
    Elsewhere(NodeId),
    /// This node will be the coordinator once it has loaded the stored groups.
    Loading,
    /// This node is the coordinator, in the given epoch.
    Active(u64),
}
