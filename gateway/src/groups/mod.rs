//! Consumer groups: the state machines of both protocols ([`group`], [`consumer`]),
//! the node that runs them ([`coordinator`]), and what they have read
//! ([`commits`]), which partners learn under names that a key hides ([`key`]).

pub mod commits;
pub mod consumer;
pub mod coordinator;
pub mod group;
pub mod key;
pub mod settings;
