//! This crate contains the state machines of Kafka's groups.
//!
//! They have no I/O, clock or randomness. The broker's group coordinator is their *shell*: it feeds them requests and
//! the time, and stores their state.
//!
//! | module | holds |
//! |---|---|
//! | [`group`] | the classic protocol, in which a member assigns the partitions |
//! | [`consumer`] | the consumer protocol (KIP-848), in which the coordinator assigns them |
//! | [`share`] | share groups (KIP-932), whose members read the same partitions and acknowledge single records |
//! | [`subscriptions`] | the subscribed topics in groups whose partitions the coordinator assigns |
//! | [`settings`] | the settings that operators can give a group |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod consumer;
pub mod group;
pub mod settings;
pub mod share;
pub mod subscriptions;
