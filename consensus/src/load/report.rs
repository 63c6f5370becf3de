//! What a node tells the other nodes of its organisation about its load. Partners learn only [`Waits::total_us`].

use std::collections::BTreeMap;
use waybill_types::{LedgerId, NodeId, codec_struct};

/// A node's measurements. Later releases may append fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Differs from that of the node's previous report.
    pub number: u32,
    /// How long work waits there.
    pub waits: Waits,
    /// The round trip to each node that answers.
    pub round_trips_us: BTreeMap<NodeId, u32>,
    /// The partitions that clients have used there in the last seconds.
    pub used: Vec<Usage>,
}
codec_struct!(Report { number, waits, round_trips_us, used });

/// How long work has typically waited in a node during the last seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// A task that is ready, for a processor.
    pub processor_us: u32,
    /// A record, in the journal's queue and for its sync.
    pub disk_us: u32,
}
codec_struct!(Waits { processor_us, disk_us });

impl Waits {
    /// Both together.
    pub fn total_us(self) -> u32 {
        self.processor_us.saturating_add(self.disk_us)
    }
}

/// A partition's use at one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The partition.
    pub ledger: LedgerId,
    /// Its PBFT primary, if the node has a vote and so knows the view.
    pub primary: Option<NodeId>,
    /// Batches that were answered since the previous report.
    pub batches: u32,
    /// The sum of their times from arrival to answer.
    pub latency_sum_us: u64,
}
codec_struct!(Usage { ledger, primary, batches, latency_sum_us });

impl Usage {
    pub(super) fn new(ledger: LedgerId) -> Self {
        Usage { ledger, primary: None, batches: 0, latency_sum_us: 0 }
    }
}
