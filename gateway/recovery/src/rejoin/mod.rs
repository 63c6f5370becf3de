//! Gets a successor, which no node knows yet, into the network.
//!
//! | module | holds |
//! |---|---|
//! | [`protocol`] | the exchange in which two nodes prove their keys and tell each other of the network's changes |
//! | [`client`] | the successor's side |
//! | [`server`] | a running node's side |
//! | [`removal`] | what a running node learns of its own organisation's removal |
//! | [`unrecorded`] | which of the changes that a node receives are new to it |
//! | [`alone`] | how a node that was restored while the core was off rejoins while it runs |
//! | [`admission`] | the root's part in that |
//! | [`conflicts`] | the private topics of such a node that its predecessor had shared after the backup |

pub(super) mod admission;
pub(super) mod alone;
pub(super) mod client;
pub(super) mod conflicts;
pub(super) mod protocol;
pub(super) mod removal;
pub(super) mod server;
pub(super) mod unrecorded;
