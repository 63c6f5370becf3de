//! What all other modules talk about. Nothing here stores, sends or decides.
//!
//! | module | holds |
//! |---|---|
//! | `payload` | unverified and verified batch bytes |
//! | `batch_ref` | a batch as its ledger describes it |
//! | `acks` | how a producer's batch is to be kept |
//! | `originals` | where the bytes of a batch in place are |
//! | `label` | what is stored with a payload |
//! | `writes` | waiting for the writes that are under way |
//! | `errors` | why storing, pulling or delivering failed |
//! | `node`, `permissions` | what the connector gets from its own node, and asks it |
//! | `groups` | lists of batches, cut to size |

mod acks;
mod batch_ref;
mod errors;
mod groups;
mod label;
mod node;
mod originals;
mod payload;
mod permissions;
mod writes;

pub use acks::{Acks, Keeping};
pub(crate) use batch_ref::BatchRef;
pub use batch_ref::Removal;
pub use errors::{DeliverError, KeepError, OutboxError, PullError, StoreError};
pub(crate) use groups::{cut, gather, read_groups};
pub use label::{Label, Labelled, Origin};
pub use node::{BatchCopy, Fate, NetworkContext, NodeLedgers};
pub use originals::{Extent, InPlace, Originals};
pub(crate) use payload::{HASH_ELSEWHERE_BYTES, Incoming};
pub use payload::{Mismatch, Payload, Verified};
pub use permissions::{Ordered, Permissions, Refusal, Submitted};
pub(crate) use writes::{Write, Writes};
