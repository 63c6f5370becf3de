//! What a benchmark may change about a node.

use waybill_ledger::journal::{Options, SyncMode};
use waybill_pbft::Limits;

/// Changes to a node's behaviour, for benchmarks only: see [`Node::start_experiment`](super::Node::start_experiment).
/// The default changes nothing. All nodes of a network must use the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Experiment {
    /// The maximum number of transactions per envelope.
    pub envelope_transactions_max: usize,
    /// The maximum number of envelopes per block.
    pub block_envelopes_max: usize,
    /// Counts votes before they are synced. After a power failure the node can contradict its own signatures, which
    /// makes it Byzantine. Only useful for measuring the cost of syncs.
    pub forgets_votes_at_power_failure: bool,
    /// Does not copy partitions' blocks into the global ledger, to measure the cost of ordering alone.
    pub leaves_topics_out_of_the_global_ledger: bool,
    /// The size of the journal's segments. Full ones are removed once nothing in them is needed.
    pub journal_segment_bytes: u64,
}

impl Default for Experiment {
    fn default() -> Self {
        Experiment {
            envelope_transactions_max: 1024,
            block_envelopes_max: Limits::default().body_envelopes,
            forgets_votes_at_power_failure: false,
            leaves_topics_out_of_the_global_ledger: false,
            journal_segment_bytes: Options::new("").segment_bytes,
        }
    }
}

impl Experiment {
    pub(super) fn sync(&self) -> SyncMode {
        if self.forgets_votes_at_power_failure { SyncMode::Os } else { SyncMode::Always }
    }
}
