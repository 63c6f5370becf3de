//! Gives a node's detector a history in which globex pulls only during office hours.
//!
//! The stories and the simulator both use it to make a pull at the present time look unusual.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;

const HOUR_MS: u64 = 3_600_000;

/// Offers the node with this data directory three weeks in which globex has never pulled at this time of day.
///
/// Returns the file that appears once the node has imported the history.
pub fn offer(data: &Path, topics: &[&str]) -> PathBuf {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_millis() as u64;
    let mut history = String::new();
    for hours_ago in (1..=21 * 24).filter(|ago| (8..18).contains(&(ago % 24))) {
        for topic in topics {
            let line = json!({
                "time_ms": now_ms - hours_ago * HOUR_MS,
                "subject": "Org:globex",
                "topic": topic,
                "feature": "pulled_bytes",
                "value": 200_000,
            });
            history += &format!("{line}\n");
        }
    }
    let folder = data.join("detector");
    fs::create_dir_all(&folder).expect("a directory of the node");
    // The node is running, so the file gets its name only when it is complete.
    fs::write(folder.join("new"), history).expect("a file of the node");
    fs::rename(folder.join("new"), folder.join("history.jsonl")).expect("a file of the node");
    folder.join("history.jsonl.imported")
}
