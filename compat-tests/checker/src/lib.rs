//! This crate holds what the checker's rounds with real processes share with the simulator: the workload's topics, the
//! history of a run, and the verdict that judges the run. The verdict knows Waybill only as a user does, through
//! commands, HTTP routes and disks.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`finding`] | the ways in which a promise can be broken |
//! | [`topics`] | the topics of the workload |
//! | [`history`], [`groups`], [`files`] | what writers, operators and consumers have done, and what may be read afterwards |
//! | [`lapses`] | the accidents for which the promise of a receipt makes an exception |
//! | [`verdict`] | the checks at the end of a run |
//! | [`folders`] | the rules for sources and sinks, which have rounds of their own |
//! | [`office_hours`] | a history for the detector, which a story and a scenario import |
//! | `random` | random numbers from a seed |

pub mod files;
pub mod finding;
pub mod folders;
pub mod groups;
pub mod history;
pub mod lapses;
pub mod office_hours;
mod random;
pub mod topics;
pub mod verdict;

pub use random::Random;
