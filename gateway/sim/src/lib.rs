//! This crate runs a whole network of the product's own nodes in one thread, under virtual time. A seed gives the same
//! run in every process.
//!
//! A network is made and changed by the real commands, such as `waybill init`, `join` and `restore`. A small Kafka
//! client writes and reads. A [`scenario`] tells one story, and a [`Plan`] is a story that a seed has chosen.
//!
//! # Invariants
//! - **A run has a process of its own**, because the product has statics, and the simulator replaces functions of the C
//!   library.
//! - **Nothing runs on another thread.** A run that has started one fails.
//! - **A panic anywhere ends the run**, also one that the product would contain, unless a scenario has asked for it.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `process` | the process of a run |
//! | `plan` | what a seed decides, and what each fault does |
//! | `sim` | what a scenario can do: [`Sim`] |
//! | `workload` | writers, groups, files and operators that keep working while faults happen |
//! | `kafka`, `http`, `command` | the clients, and the commands of `waybill` |
//! | `system` | the machines: clocks, random numbers, threads, disks and sockets |
//!
//! # Deliberately absent
//! The simulator does not cover races within a piece of code that does not wait, missing syncs of directories, sled,
//! buckets and databases, webhooks, identity providers, watched folders, and the habits of real Kafka clients. The
//! stories in `compat-tests` cover those.

mod command;
mod http;
mod kafka;
mod plan;
mod process;
mod sim;
mod system;
mod workload;

pub use command::Finished;
pub use kafka::{Batch, KafkaError, Producer, Protocol, Reset, Verdict};
pub use plan::Plan;
pub use process::{keep_trace, levels_or_exit, run, scenario};
pub use sim::{DAY_MS, GroupMember, Joining, Sending, SharingMember, Sim, Work};
pub use workload::operators::Act;
