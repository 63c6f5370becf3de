//! Tests hostile input, under an allocator that counts the memory used.

mod corpus;
#[path = "../../../../consensus/fuzz/replay.rs"]
mod replay;
mod requests;
