//! What a network survives: processes killed, nodes stopped, files deleted, bytes flipped.

mod backups;
mod corruption;
mod earlier_versions;
mod events;
mod examples;
mod exchange;
mod firewalls;
mod health;
mod independence;
mod killed;
mod leaders;
pub mod load;
mod machines;
mod network;
mod no_quorum;
mod one_stopped;
mod operators;
mod ordering;
mod organisations;
mod panics;
mod reloading;
pub mod separate_connector;
mod several_nodes;
mod steps;
mod story;
mod transactions;
mod upgrades;
