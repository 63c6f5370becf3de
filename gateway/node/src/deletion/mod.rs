//! These modules decide which data to remove. The stores then follow through [`reconcile`](crate::reconcile).
//!
//! | module | removes |
//! |---|---|
//! | [`retention`] | batches that are too old or too many, from the log |
//! | [`erase`] | records that their topic's owner or their sender wants destroyed |
//! | [`cleaner`] | compacted and erased records, by rewriting their batches |
//! | [`cutting`] | the blocks of deleted batches, from the ledgers |

pub mod cleaner;
pub mod cutting;
pub mod erase;
pub mod erase_own;
mod in_log;
pub mod retention;

pub use in_log::erasures_in_log;
