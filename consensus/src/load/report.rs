//! This module defines the report in which a node tells the other nodes of its organisation about its load.
//!
//! Partners learn only [`Waits::total_us`].

use std::collections::BTreeMap;
use waybill_types::{LedgerId, NodeId, codec_struct};

/// A node's measurements. Later releases may append fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// A counter that distinguishes this report from the node's previous one.
    pub number: u32,
    /// How long work waits on the reporting node.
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
    /// How long a task that is ready to run waits for a processor.
    pub processor_us: u32,
    /// How long a record waits in the journal's queue and for its sync.
    pub disk_us: u32,
}
codec_struct!(Waits { processor_us, disk_us });

impl Waits {
    /// The sum of the waits for the processor and the disk.
    pub fn total_us(self) -> u32 {
        self.processor_us.saturating_add(self.disk_us)
    }
}

/// A partition's use at one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The ledger of the partition that clients have used.
    pub ledger: LedgerId,
    /// The partition's PBFT primary, if the reporting node votes on the ledger and therefore knows the view.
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
