//! Everything that removes data.
//!
//! | module | removes |
//! |---|---|
//! | [`retention`] | batches that are too old or too many, from the log |
//! | [`erase`], [`erasing`] | records that somebody wants gone: the order, and each organisation's part in it |
//! | [`cleaner`] | compacted and erased records, by rewriting their batches |
//! | [`forgetting`] | the payloads of deleted batches, from the stores |
//! | [`cutting`] | their blocks, from the ledgers |

pub mod cleaner;
pub mod cutting;
pub mod erase;
pub mod erasing;
pub mod forgetting;
pub mod retention;
