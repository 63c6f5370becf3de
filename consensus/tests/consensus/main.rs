//! Tests links and whole nodes over real sockets, in one binary.
//!
//! The tests share a process, so none may install a global log subscriber or metrics recorder, or switch on a misdeed.

// What the tests share.
mod network;
mod raw;
#[path = "../../fuzz/replay.rs"]
mod replay;
mod story;
mod world;

mod corpus;
mod cuts;
mod epochs;
mod equivocation;
mod hostile_links;
mod journal;
mod learners;
mod links;
mod misbehaving;
mod movements;
mod panics;
mod refusals;
mod releases;
