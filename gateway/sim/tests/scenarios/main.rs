//! Stories of failures, each on a simulated network of its own.

mod common;
mod former_readers;
mod members;
mod old_copies;
mod power;
mod seeds;
