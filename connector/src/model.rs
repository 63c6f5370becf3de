//! What all other modules talk about. Nothing here stores, sends or decides.
//!
//! | module | holds |
//! |---|---|
//! | `payload` | unverified and verified batch bytes |
//! | `consignment` | a batch as its ledger describes it |
//! | `errors` | why storing, pulling or delivering failed |
//! | `node`, `permissions` | what the connector gets from its own node, and asks it |
//! | `groups` | lists of batches, cut to size |

mod consignment;
mod errors;
mod groups;
mod node;
mod payload;
mod permissions;

pub(crate) use consignment::Consignment;
pub use consignment::Removal;
pub use errors::{DeliverError, KeepError, OutboxError, PullError, StoreError};
pub(crate) use groups::{cut, gather, read_groups};
pub use node::{BatchCopy, Fate, NetworkContext, NodeLedgers};
pub(crate) use payload::{HASH_ELSEWHERE_BYTES, Incoming};
pub use payload::{Mismatch, Payload, Verified};
pub use permissions::{Ordered, Permissions, Refusal, Submitted};
