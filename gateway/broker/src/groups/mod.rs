//! Consumer groups: the node that runs the state machines of `waybill-groups` ([`coordinator`]), and the evidence of their
//! commits ([`commits`]), which partners see under pseudonyms ([`key`]).

mod catalog;
pub mod commits;
pub mod coordinator;
pub mod key;
pub mod topics;
