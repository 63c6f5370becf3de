//! This crate learns what is usual in an organisation's exchange of data, and reports what is not.
//!
//! ```text
//! requests, pulls, ledgers -> Counters -> (Series, Tally) -> Detector -> Anomaly
//! ```
//!
//! The model is a robust seasonal median: an hour is compared with the same hour of the last five weeks.
//! `docs/concepts/detector.md` explains the choice.
//!
//! # Invariants
//! - **The crate has no I/O and no clock.** The caller says what time it is.
//! - **Only amounts come in.** No type here can carry a payload.
//! - **Memory is bounded.** There are at most [`SERIES_MAX`] series, each of a bounded size.
//! - **A series is not judged before it has two weeks of history.**
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `signal` | what is measured, and about whom |
//! | `counters` | the counters to which the request path adds its amounts |
//! | `history` | five weeks of one series, and their medians |
//! | `outlook` | the model that turns these medians into usual ranges |
//! | `shortfall` | the model for too little traffic: a regular feed that stops |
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
pub use detector::{Anomaly, Detector, Full, SeriesStatus};
pub use outlook::Range;
pub use shortfall::Shortfall;
pub use signal::{Series, Shape, Signal, Subject, Tally};
pub use watch::{Excess, Window};

/// The maximum number of series that a detector follows, which allows six for each of a hub's 5,000 topics. At 2 KB per
/// series, the detector's state fits into one call between nodes.
pub const SERIES_MAX: usize = 30_000;
/// The factor that scales the margins above the typical amount. This value gives one false alarm a week on the traffic
/// generator's tuning seeds.
pub const THRESHOLD: f64 = 2.65;
/// One hour in milliseconds. The detector learns and judges amounts hour by hour.
pub const HOUR_MS: u64 = 3_600_000;
/// How many hours of history the detector keeps.
pub const HISTORY_HOURS: usize = history::HOURS_MAX;
