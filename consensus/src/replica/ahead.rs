//! Lets a replica vote ahead of a ledger that is far behind.
//!
//! ```text
//! far behind -> a peer's snapshot becomes the head, which executes what the core decides
//!               the ledger fetches the missing blocks meanwhile, and takes over when it has caught up with the head
//! ```
//!
//! Readers and submitters see only what the ledger has executed, so they wait until it has caught up.

use super::Halt;
use bytes::Bytes;
use waybill_ledger::partition::{Advanced, Head};
use waybill_pbft::Input;
use waybill_storage::journal::Position;
use waybill_types::{Block, Certificate, Digest, Epoch, Header, Height};

/// The state in which the replica votes while the ledger catches up.
pub(super) struct Ahead {
    head: Head,
    /// The ledger is fetching blocks.
    ledger_fetches: bool,
}

impl Ahead {
    /// Continues from a snapshot, which replaces an older head.
    pub(super) fn new(head: Head, before: Option<Ahead>) -> Self {
        Ahead { head, ledger_fetches: before.is_some_and(|before| before.ledger_fetches) }
    }

    pub(super) fn head(&self) -> &Head {
        &self.head
    }

    /// The height of the last executed block.
    pub(super) fn height(&self) -> Height {
        self.head.tip().height
    }

    /// Whether this epoch has ended with an executed block.
    pub(super) fn has_ended(&self, epoch: Epoch) -> bool {
        self.head.membership().epoch > epoch
    }

    /// Whether the ledger is fetching blocks.
    #[cfg(test)]
    pub(super) fn ledger_fetches(&self) -> bool {
        self.ledger_fetches
    }

    /// Marks that the ledger starts fetching blocks. Returns false if it already is.
    pub(super) fn begin_ledger_fetch(&mut self) -> bool {
        !std::mem::replace(&mut self.ledger_fetches, true)
    }

    pub(super) fn end_ledger_fetch(&mut self) {
        self.ledger_fetches = false;
    }

    /// Executes a decided body. Returns `None` if it was executed before.
    pub(super) fn execute(&mut self, height: Height, body: &Bytes) -> Result<Option<Advanced>, Halt> {
        // It was fetched in the meantime, and a queued `Synced` will tell the core.
        if height <= self.height() {
            return Ok(None);
        }
        self.head.apply(height, body).map(Some).map_err(|error| Halt(error.to_string()))
    }

    /// Executes those certified blocks that are new, and returns their bodies.
    pub(super) fn extend(&mut self, blocks: Vec<(Block, Position)>) -> Result<Vec<(Height, Digest, Position)>, Halt> {
        let mut added = Vec::new();
        for (block, position) in blocks {
            let Header { height, body, .. } = block.header;
            if let Some(advanced) = self.execute(height, &block.body)? {
                if advanced.header != block.header {
                    return Err(Halt("executing a certified block gives a different result here".into()));
                }
                added.push((height, body, position));
            }
        }
        Ok(added)
    }

    /// Tells a core of this epoch that certified blocks or a snapshot have brought the head forward.
    pub(super) fn synced(&self, certificate: Certificate, epoch: Epoch) -> [Input; 2] {
        let origins = self.head.tip().origins.clone();
        let executed = self.height();
        let synced = Input::Synced { certificate, origins, executed, ends_epoch: self.has_ended(epoch) };
        [Input::SetOrigins(self.head.origins()), synced]
    }
}
