//! This module records what the organisation's sinks and receipt archives may still have to write.
//!
//! All of the organisation's nodes keep that data until it is written, since any of them may be the one that pulled it.
//! A sink reports a list of files, because it writes them in any order. A receipt archive follows the ledgers in order,
//! so it reports a [`Mark`] in each.

use super::Organisation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::{Height, LedgerId, NodeId, Offset, TopicId, codec_struct};

/// The maximum number of files that are listed individually for one sink. All files after those count as unwritten.
const EARLIER_MAX: usize = 1024;

/// Identifies a sink by its node, and by a hash of its topic's name and its path.
pub type SinkId = (NodeId, u64);

/// What each sink has last reported.
pub type Sinks = BTreeMap<SinkId, Unwritten>;

/// A set that contains at least the files that one sink has yet to write. Each file is identified by the offset of its
/// first batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unwritten {
    /// The topic that the files are in.
    pub topic: TopicId,
    from: Offset,
    earlier: BTreeSet<Offset>,
}
codec_struct!(Unwritten { topic, from, earlier });

impl Unwritten {
    /// Creates the set of the files in `earlier`, and of all files that begin at `from` or later.
    pub fn new(topic: TopicId, mut earlier: BTreeSet<Offset>, from: Offset) -> Self {
        let from = earlier.iter().nth(EARLIER_MAX).map_or(from, |unlisted| from.min(*unlisted));
        earlier.split_off(&from);
        Unwritten { topic, from, earlier }
    }

    /// Returns whether the sink may still have to write the file that begins at this offset.
    pub fn contains(&self, file: Offset) -> bool {
        file >= self.from || self.earlier.contains(&file)
    }

    /// Returns the lowest offset at which an unwritten file may begin.
    pub fn first(&self) -> Offset {
        self.earlier.first().copied().unwrap_or(self.from)
    }
}

/// What each receipt archive has last reported, by its node and a hash of its path.
pub type ReceiptArchives = BTreeMap<SinkId, Archived>;

/// How far a receipt archive has got in each ledger. When it is sent as a report, it contains only the marks that have
/// moved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Archived {
    /// Whether the archive stores content too. If so, payloads are not deleted until it has them. Otherwise only the
    /// cutting of ledgers waits for it.
    pub has_content: bool,
    /// The archive's progress in each ledger. It has not begun with a ledger that is missing here.
    pub marks: BTreeMap<LedgerId, Mark>,
}
codec_struct!(Archived { has_content, marks });

/// A state of a ledger. An archive that has passed it needs nothing that the ledger had removed by then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// The height of the last block in this state.
    pub height: Height,
    /// The index of the first leaf after that block.
    pub tree_size: u64,
    /// The first offset after that block.
    pub next_offset: Offset,
    /// The time of that block, in milliseconds since 1970.
    pub time_ms: u64,
    /// The log start offset, or one of the special values [`Self::DELETED`] and [`Self::CLOSED`].
    pub deleted_before: Offset,
}
codec_struct!(Mark { height, tree_size, next_offset, time_ms, deleted_before });

impl Mark {
    /// The value of `deleted_before` once the topic is deleted.
    pub const DELETED: Offset = Offset::MAX;
    /// The value of `deleted_before` while the organisation has no part in the topic, and so can pull nothing.
    pub const CLOSED: Offset = Offset::MAX - 1;

    /// The offset before which the organisation could no longer pull the batches that the ledger had.
    pub fn out_of_reach_before(self) -> Offset {
        self.deleted_before.min(self.next_offset)
    }
}

impl Organisation {
    /// Returns the receipt archives of all nodes, including nodes that have left.
    pub fn receipt_archives(&self) -> Arc<ReceiptArchives> {
        self.state.read().receipt_archives.clone()
    }

    /// Returns the sinks of all nodes, including nodes that have left.
    pub fn sinks(&self) -> Arc<Sinks> {
        self.state.read().sinks.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::organisation::state::State;
    use waybill_types::Codec;

    #[test]
    fn a_long_list_is_shortened_without_losing_a_file_and_survives_a_snapshot() {
        let files = BTreeSet::from_iter((2..10_000).step_by(2));
        let unwritten = Unwritten::new(TopicId([1; 16]), files.clone(), 20_000);
        assert!(files.iter().all(|file| unwritten.contains(*file)) && !unwritten.contains(3));
        assert_eq!((unwritten.first(), unwritten.earlier.len()), (2, EARLIER_MAX));

        let mut state = State::new(1, Default::default());
        state.sinks = Arc::new([((NodeId(1), 7), unwritten)].into());
        assert_eq!(State::from_bytes(&state.to_bytes()).unwrap().sinks, state.sinks);

        let marks = [(LedgerId::new(TopicId([1; 16]), 2), Mark { height: 3, ..Mark::default() })].into();
        state.receipt_archives = Arc::new([((NodeId(1), 8), Archived { has_content: true, marks })].into());
        let restored = State::from_bytes(&state.to_bytes()).unwrap();
        assert_eq!((restored.sinks, restored.receipt_archives), (state.sinks, state.receipt_archives));
    }
}
