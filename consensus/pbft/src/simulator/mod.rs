//! Simulates a cluster deterministically around the production core. A single event heap and a seed determine the whole
//! run.
//!
//! A run has two phases. In the first, links drop, duplicate, reorder, delay and partition; disks are slow and lose
//! unsynced data; nodes crash and restart; memberships change; and up to f nodes of each membership are faulty, from
//! silent to colluding. [`oracle`] checks safety after every event. In the second phase everything heals except the
//! faulty nodes. Every correct replica must then converge, and execute all old and new requests.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`plan`] | the parameters that a seed generates: limits, delays, faults, reconfigurations |
//! | [`world`] | the event heap, and a run from its start to its end |
//! | `network` | links: what they do to messages, and how faulty nodes tamper with their own messages |
//! | `shell` | a toy shell: performs a replica's outputs, executes, fetches blocks, submits |
//! | `faults` | crashes, partitions and corrupt journals, and how they heal |
//! | `epochs` | votes on the next membership, and the move from one epoch to the next |
//! | `node`, `disk`, `ledger` | one node: clock, replica, journal, toy ledger |
//! | `contract` | the real sandbox under the toy ledger, in some runs |
//! | [`byzantine`] | what a faulty node does to its replica's messages |
//! | [`oracle`] | safety after every event, liveness at the end |
//! | [`keys`] | cheap signatures for most runs, and Ed25519 for some |
//!
//! # What a run does not show
//! Time only passes between events, so there are no races and no computation takes time. Faults inside the journal
//! (checksums, torn writes, a failing sync) are tested in the ledger crate; here a crash leaves whole records.

pub mod byzantine;
mod contract;
mod describe;
mod disk;
mod epochs;
mod faults;
pub mod keys;
pub(crate) mod ledger;
mod network;
mod node;
pub mod oracle;
pub mod plan;
mod random;
mod shell;
pub mod world;

pub use plan::Plan;
pub use world::{Failure, Report, World};

/// What was exercised, and how often.
pub type Counts = std::collections::BTreeMap<&'static str, u64>;

/// Runs one seed for `n` replicas to its end.
pub fn run(seed: u64, n: usize, trace: bool) -> Result<Report, Failure> {
    World::new(Plan::from_seed(seed, n), trace).run()
}
