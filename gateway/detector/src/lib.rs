//! Learns what is usual in an organisation's exchange, and finds what is not.
//!
//! ```text
//! requests, pulls, ledgers -> Counters -> (Series, Tally) -> Detector -> Anomaly
//! ```
//!
//! The model is a robust seasonal median: an hour is compared with the same hour of the last five weeks. `docs/concepts/detector.md` says
//! why.
//!
//! # Invariants
//! - **No I/O and no clock.** The caller says what time it is.
//! - **Only amounts come in.** No type here can carry a payload.
//! - **Memory is bounded**: at most [`SERIES_MAX`] series, each of a bounded size.
//! - **Nothing is judged before it has two weeks of history.**
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `signal` | what is measured, and about whom |
//! | `counters` | where the request path adds its amounts |
//! | `history` | five weeks of one series, and their medians |
//! | `outlook` | the model: from these medians to usual ranges |
//! | `shortfall` | the model for too little: a regular feed that stops |
//! | `watch` | one series: its current hour, and what operators have marked as expected |
//! | `detector` | all series of an organisation |
#![forbid(unsafe_code)]
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

mod counters;
mod detector;
mod history;
mod outlook;
mod shortfall;
mod signal;
#[cfg(test)]
mod tests;
mod watch;

pub use counters::Counters;
pub use detector::{Anomaly, Detector, Full, Standing};
pub use outlook::Range;
pub use shortfall::Shortfall;
pub use signal::{Series, Shape, Signal, Subject, Tally};
pub use watch::{Excess, Window};

/// The most series that a detector follows: six for each of a hub's 5,000 topics. At 2 KB each, its state fits one call between nodes.
pub const SERIES_MAX: usize = 30_000;
/// Scales the margins above what is typical. This value gives one false alarm a week on the generator's tuning seeds.
pub const THRESHOLD: f64 = 2.65;
/// The unit in which the detector learns.
pub const HOUR_MS: u64 = 3_600_000;
/// How many hours of history the detector keeps.
pub const HISTORY_HOURS: usize = history::HOURS_MAX;
