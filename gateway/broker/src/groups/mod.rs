//! This module serves consumer groups and share groups.
//!
//! The [`coordinator`] runs the state machines of `waybill-groups` on one of the organisation's nodes. The groups'
//! commits go on the partitions' ledgers as evidence ([`commits`]), where partners see the groups only under pseudonyms
//! ([`key`]).

mod catalog;
pub mod commits;
pub mod coordinator;
pub mod key;
pub mod topics;
