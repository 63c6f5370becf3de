//! Tests Raft groups of several members in one process, on real journals, over links that a test can break.
//!
//! | file | contains |
//! |---|---|
//! | `harness` | a machine that counts, links with faults, members that can be stopped and started |
//! | `suite` | openraft's own suite over our log and state machine |
//! | `storage` | what survives a crash: votes, torn tails, half-applied entries, lost files |
//! | `cluster` | leaders that fail, members that come back, network partitions, message loss, snapshots |
//! | `writes` | a write returns once the member that asked has applied it |
//! | `members` | members that join and leave |
//! | `hostile` | a member that lies |

mod cluster;
mod harness;
mod hostile;
mod members;
mod storage;
mod suite;
mod writes;
