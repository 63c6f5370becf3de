//! This module defines the types and traits that all other modules share. Nothing here stores, sends or decides.
//!
//! | module | holds |
//! |---|---|
//! | `payload` | unverified and verified batch bytes |
//! | `batch_ref` | a batch as its ledger describes it |
//! | `acks` | how a producer's batch is to be stored |
//! | `originals` | where the bytes of a batch in place are |
//! | `label` | the label that is stored with each payload |
//! | `writes` | waiting for the writes that are under way |
//! | `errors` | why storing, pulling or delivering failed |
//! | `node`, `permissions` | the traits through which the connector asks its own node |
//! | `groups` | splitting lists of batches into groups of limited size |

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
