//! Stories of failures, each on a simulated network of its own.

mod absences;
mod common;
mod copies;
mod disks;
mod forgetting;
mod former_readers;
mod joining;
mod members;
mod old_copies;
mod ordering;
mod payloads;
mod power;
mod restores;
mod sealing;
mod seeds;
mod siblings;
mod takeovers;
mod transactions;
