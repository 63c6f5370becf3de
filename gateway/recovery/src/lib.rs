//! This crate implements `waybill backup`, `waybill restore` and `waybill recover`. The backup's format and the running
//! node's side are in [`waybill_node::backup`].
//!
//! # Terms
//! | term | meaning |
//! |---|---|
//! | source | the saved state from which a successor is made: a backup, or what is left on the node's own disk |
//! | examination | starting a copy of a node's ledgers without links, and comparing it with peers and the backup |
//! | mending | the repairs after which a node can keep its key |
//! | succession | putting a successor in a node's directory, where it inherits the archive and the stores |
//! | to rejoin | to get a successor, which no node knows yet, into the network |
//! | to run alone | to serve private topics and receipts as a successor that the network has not admitted yet |
//! | later node | a node that the root admitted after the backup was taken |
//! | gap | the offsets that a takeover skips, so that none is used twice if the lost replicas had gone further |
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `backup_files` | the files of a backup in its folder or bucket |
//! | `backup_place` | whether a destination is still the one that has the node's backup |
//! | `source` | a backup, decrypted and verified with the root; seeding an archive from it |
//! | `request`, `restore` | the options of a restore, and its steps in their order |
//! | `later_nodes` | what changes if another node was admitted after the backup |
//! | `groups` | where groups without offsets start once the organisation's ledger has gone back |
//! | `running`, `report` | getting admitted and taking ledgers over; telling the operator what is lost |
//! | `recover` | finding out what a node needs, and doing it with the other modules |
//! | `directory` | the successor's configuration and keys |
//! | `rejoin` | how a successor, which no node knows yet, gets into the network |
//! | `rivals` | how two successors of one node, and their partners, find out about each other |
//! | `payloads` | importing the successor's payloads, and finding which are lost |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

// The macros that derive an encoding name this crate.
extern crate alloc;

mod backup_files;
mod backup_place;
mod directory;
mod groups;
mod later_nodes;
mod payloads;
mod recover;
mod rejoin;
mod report;
mod request;
mod restore;
mod rivals;
mod running;
mod source;

pub use backup_files::{BackupError, BackupFiles, Checked, Updated};
pub use backup_place::{Changed, Remembered};
pub use recover::{
    Decision, Enquiry, Facts, Options, Plan, PlanText, Problem, Recover, Refusal, Request, Status, Step, Subject,
    decide,
};
pub use rejoin::admission::Rejoin;
pub use rejoin::alone::rejoin_when_possible;
pub use rejoin::removal::Removal;
pub use rejoin::server::serve_successors;
pub use request::{Restore, Say, gap_advice};

/// A message for the operator.
type Failure = Box<dyn std::error::Error + Send + Sync>;
