//! Stories of failures, each on a simulated network of its own.

mod absences;
mod attacks;
mod common;
mod copies;
mod detector;
mod disks;
mod forgetting;
mod former_readers;
mod joining;
mod late_copies;
mod members;
mod misbehaving;
mod old_copies;
mod ordering;
mod payloads;
mod power;
mod renewals;
mod restores;
mod sealing;
mod seeds;
mod siblings;
mod takeovers;
mod transactions;
