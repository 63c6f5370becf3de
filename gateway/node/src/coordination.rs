//! Which of an organisation's nodes does the work that only one may do: running groups, assigning leaders, collecting events.

use waybill_types::NodeId;

/// Which node is the coordinator, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorState {
    /// No coordinator is known.
    Unknown,
    /// Another node is the coordinator.
    Elsewhere(NodeId),
    /// This node will be, once the stored groups are loaded.
    Loading,
    /// This node is, in this epoch.
    Active(u64),
}
