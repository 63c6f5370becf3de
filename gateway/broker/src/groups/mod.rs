//! This module serves consumer groups and share groups.
//!
//! The [`coordinator`] runs the state machines of `waybill-groups` on one of the organisation's nodes. The groups'
//! commits go on the partitions' ledgers as evidence ([`commits`]), where partners see the groups only under pseudonyms
//! ([`key`]).
//!
//! No group skips records because a ledger has gone back. [`restored`] and [`probes`] see to that after our own
//! restore, and [`lowering`] after a partition has gone on with another history.

mod catalog;
pub mod commits;
pub mod coordinator;
pub mod key;
pub mod lowering;
pub mod probes;
pub mod restored;
pub mod topics;
