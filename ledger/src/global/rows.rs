//! These types are the values stored under the global ledger's keys.

use crate::partition::{Boundary, ChainEnd, Tip};
use crate::state_machine::Topic;
use waybill_types::merkle::Frontier;
use waybill_types::{Certificate, Height, Offset, codec_struct};

/// This node's progress on one ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LedgerRow {
    /// Where its whole blocks end.
    pub tip: Tip,
    /// How far commands have [shared](super::sharing) the ledger, or `None` if exactly up to the tip. For a
    /// parties-only ledger, commands deliver only headers, so this can also be ahead of the tip.
    pub headers: Option<ChainEnd>,
    /// How many commands about it were rejected.
    pub rejected: u64,
    /// The log start, and the leaf that moved it there.
    pub log_start: Option<(Offset, u64)>,
    /// Where its cut is.
    pub cut: Boundary,
    /// How far the evidence to keep has been extracted. At most `cut`.
    pub sifted: Boundary,
    /// How far the blocks have been removed. At most `sifted`.
    pub removed: Height,
}
codec_struct!(LedgerRow { tip, headers, rejected, log_start, cut, sifted, removed });

impl LedgerRow {
    /// A ledger without blocks.
    pub fn new(tip: Tip) -> Self {
        LedgerRow {
            tip,
            headers: None,
            rejected: 0,
            log_start: None,
            cut: Boundary::default(),
            sifted: Boundary::default(),
            removed: 0,
        }
    }

    /// Returns the end of the part of the chain that all nodes get from commands.
    pub fn shared(&self) -> ChainEnd {
        self.headers.unwrap_or(self.tip.end())
    }

    /// The latest known height.
    pub fn height(&self) -> Height {
        self.tip.height.max(self.shared().height)
    }

    /// Notes that a command has brought whole blocks up to here.
    pub fn share(&mut self, end: ChainEnd) {
        debug_assert!(end.height <= self.tip.height, "whole blocks must be stored before they count as shared");
        self.headers = (end.height < self.tip.height).then_some(end);
    }
}

/// A topic that was created, whether or not it was deleted since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownTopic {
    /// The topic as it was when it was created, published or last given partitions.
    pub topic: Topic,
    /// The system ledger leaf that created it, published it or last added partitions to it. A private topic has none.
    pub leaf_index: u64,
}
codec_struct!(KnownTopic { topic, leaf_index });

impl KnownTopic {
    /// The `leaf_index` of a private topic.
    pub const AT_HOME: u64 = u64::MAX;
}

/// Leaves that a node never had, because it continued from another node's cut. No inclusion path can cross them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    /// The last certificate before them, which proves the earlier leaves.
    pub before: Option<Certificate>,
    /// The tree at their end.
    pub tree: Frontier,
}
codec_struct!(Gap { before, tree });
