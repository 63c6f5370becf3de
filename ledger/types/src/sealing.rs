//! Defines the ledgers' part of sealing.
//!
//! Ledgers hold only the flags that mark encrypted batches, and the public keys that wrap the batches' data keys.

use crate::conditions::Sealing;
use crate::entry::SendEntry;

pub use crate::keys::SealingKey;

/// How much longer a sealed payload is than its batch: the hash of the data key, and the cipher's tag.
pub const SEAL_BYTES: u32 = 32 + 16;

impl SendEntry {
    /// In `attributes`: the payload is encrypted. Kafka assigns its bits from the low end.
    pub const SEALED: i16 = 1 << 14;
    /// In `attributes`, beside [`SEALED`](Self::SEALED): a reader gets the key only after its `Receive`.
    pub const KEY_ON_RECEIPT: i16 = 1 << 13;

    /// How the batch was sealed. Later changes of the topic's setting do not affect it.
    pub fn sealing(&self) -> Option<Sealing> {
        let is_set = |sealing: &Sealing| self.attributes & sealing.attributes() == sealing.attributes();
        [Sealing::KeyOnReceipt, Sealing::KeyOnPull].into_iter().find(is_set)
    }

    /// The size of the batch that consumers get.
    pub fn plain_bytes(&self) -> u32 {
        self.size_bytes.saturating_sub(self.sealing().map_or(0, |_| SEAL_BYTES))
    }
}

impl Sealing {
    /// The bits that a batch sealed in this way has in [`SendEntry::attributes`].
    pub const fn attributes(self) -> i16 {
        match self {
            Sealing::KeyOnPull => SendEntry::SEALED,
            Sealing::KeyOnReceipt => SendEntry::SEALED | SendEntry::KEY_ON_RECEIPT,
        }
    }
}
