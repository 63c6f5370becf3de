//! Hostile input, under an allocator that counts.

mod corpus;
#[path = "../../../../consensus/fuzz/replay.rs"]
mod replay;
mod requests;
