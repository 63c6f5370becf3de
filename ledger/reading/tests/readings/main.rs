//! These tests read and search invented documents, and bytes and schemas that are meant to do harm.

mod hostile;
mod keys;
#[path = "../../../../consensus/fuzz/replay.rs"]
mod replay;
mod texts;
mod vectors;
