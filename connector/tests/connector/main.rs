//! These tests run connectors over real sockets.
//!
//! The allocator that `corpus` installs counts allocations per thread, so other tests do not disturb its counts.

mod copies;
mod corpus;
mod dial_back;
mod exchange;
mod network;
mod open;
mod port;
mod revocation;
mod sealing;
mod separate;
mod tasks;
