//! What a network survives: processes killed, nodes stopped, files deleted, bytes flipped.

mod amnesia;
mod away;
mod certificates;
mod corruption;
mod damaged;
mod derived_state;
mod earlier_versions;
mod examples;
mod exchange;
mod forgetting;
mod joining;
mod killed;
mod load;
mod machines;
mod misbehaving;
mod network;
mod one_stopped;
mod organisations;
mod policies;
mod restored;
mod sealing;
mod separate_connector;
mod seven;
mod several_nodes;
mod transactions;
mod upgrades;
