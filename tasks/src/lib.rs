//! This crate starts, names, watches and stops background tasks.
//!
//! No other crate calls `tokio::spawn`. The way in which a task is started decides what happens when it fails:
//!
//! | started with | may end | if it panics, or ends although it may not | at a stop |
//! |---|---|---|---|
//! | [`Tasks::essential`] | no | the process exits with [`EXIT_CODE`] | cancelled |
//! | [`Tasks::graceful`] | no | the process exits | awaited |
//! | [`Tasks::restarting`] | no | it starts again | cancelled |
//! | [`Tasks::restarting_job`] | yes | it starts again | cancelled |
//! | [`Tasks::job`] | yes | awaiting it returns an error | cancelled |
//! | [`Tasks::graceful_job`] | yes | awaiting it returns an error | awaited |
//! | [`spawn_blocking`] | yes | awaiting it returns an error | keeps running |
//!
//! Every failure is logged with the task's name, counted in `waybill_task_failures_total`, and shown by
//! [`Tasks::failed`].
//!
//! A task whose input comes from other organisations should not be essential. An input that makes it panic here would
//! also end every other organisation's nodes, and would do so again at each start.
//!
//! # Invariants
//! - **A cancelled task is dropped at any `await`.** Work that must not be interrupted there is started as graceful,
//!   and watches [`Tasks::stopping`] itself.
//! - **A task runs in the [`span`] of its set.** If the set has none, it runs in the span of the code that started it,
//!   as a blocking job does. Every log line therefore names its node, whichever task writes it.
//! - **Futures and closures are boxed before they are spawned**, so the runtime's machinery is compiled once and not
//!   per task.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

mod backoff;
mod blocking;
mod failure;
#[cfg(feature = "misbehave")]
#[doc(hidden)]
pub mod misbehave;
mod preemption;
mod runtime;
mod set;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod span;
#[cfg(test)]
mod tests;
mod tick;

pub use backoff::Backoff;
pub use blocking::{block_on, blocking, off_worker, spawn_blocking};
pub use failure::{EXIT_CODE, Failed, contain, contain_now};
pub use futures_util::future::BoxFuture;
pub use preemption::preemption_point;
pub use runtime::Runtime;
pub use set::{Job, Tasks};
pub use tick::{next_tick, tick};
