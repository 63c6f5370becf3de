//! Consumer groups: the state machines of both protocols ([`group`], [`consumer`]), the node that runs them
//! ([`coordinator`]), and the evidence of their commits ([`commits`]), which partners see under pseudonyms ([`key`]).

pub mod commits;
pub mod consumer;
pub mod coordinator;
pub mod group;
pub mod key;
pub mod settings;
