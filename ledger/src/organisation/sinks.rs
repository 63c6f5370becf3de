//! Which files the organisation's sinks may still have to write. All its nodes keep those, since any may have pulled them.

use super::Organisation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::{NodeId, Offset, TopicId, codec_struct};

/// How many single files are listed for one sink.
const EARLIER_MAX: usize = 1024;

/// A sink's node, and a hash of its topic's name and its path.
pub type SinkId = (NodeId, u64);

/// What each sink has last reported.
pub type Sinks = BTreeMap<SinkId, Unwritten>;

/// At least the files that one sink has yet to write, each by the offset of its first batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unwritten {
    /// Their topic.
    pub topic: TopicId,
    from: Offset,
    earlier: BTreeSet<Offset>,
}
codec_struct!(Unwritten { topic, from, earlier });

impl Unwritten {
    /// These files, and all that begin at `from` or later.
    pub fn new(topic: TopicId, mut earlier: BTreeSet<Offset>, from: Offset) -> Self {
        let from = earlier.iter().nth(EARLIER_MAX).map_or(from, |unlisted| from.min(*unlisted));
        earlier.split_off(&from);
        Unwritten { topic, from, earlier }
    }

    /// Whether a file is among them.
    pub fn contains(&self, file: Offset) -> bool {
        file >= self.from || self.earlier.contains(&file)
    }

    /// No file before this offset is among them.
    pub fn first(&self) -> Offset {
        self.earlier.first().copied().unwrap_or(self.from)
    }
}

impl Organisation {
    /// The sinks of all nodes, also of those that have left.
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
    }
}
