//! Runs the operators' commands that many stories need, however their nodes were set up.

use crate::binary;
use crate::command::{self, Finished};
use crate::wait::LIMIT;

/// Runs `waybill payload erase` at the node with this HTTP port, which must succeed. `offsets` is like `3` or `3-5`.
#[track_caller]
pub fn erase(node: &str, topic: &str, partition: i32, offsets: &str) -> Finished {
    let mut erase = binary::command(&["payload", "erase", "--node", node, "--reason", "asked for"]);
    erase.args(["--topic", topic, "--partition", &partition.to_string(), "--offsets", offsets]);
    command::run(&mut erase, b"", LIMIT).expect_success("payload erase")
}
