//! A *scout* reads the system ledger with a node's key, into a directory of its own, and does nothing else.
//!
//! A node that has run alone sends one ahead before it opens its links. The scout knows none of that node's ledgers, so
//! it cannot show other organisations any blocks that contradict theirs.

use waybill_links::Service;
use waybill_tasks::BoxFuture;

use crate::node::start::Mode;
use crate::node::{Node, NodeError, NodeParts, start};

impl Node {
    /// Like [`start`](Self::start), for a scout: it keeps no partition, answers no call, and signs no statement. Its
    /// organisation must be outside the core, whose nodes are asked to vote.
    pub fn start_scout(parts: NodeParts) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(start::start(parts, Mode::Scout, None))
    }
}

/// Whether a scout may make a call. It only fetches the system ledger, or a hidden member's extract of it.
pub(crate) fn may_call(service: Service) -> bool {
    use Service::{About, Blocks, Complete, Cut, Headers, Height, Leaves, Listing, Snapshot, Standing};
    matches!(service, About | Blocks | Complete | Cut | Headers | Height | Leaves | Listing | Snapshot | Standing)
}
