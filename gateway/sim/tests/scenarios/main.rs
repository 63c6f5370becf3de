//! Stories of failures, each on a simulated network of its own.

mod power;
mod seeds;
