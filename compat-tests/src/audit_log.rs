//! Reads a node's audit log.

use std::path::Path;

use serde_json::Value;

/// The lines in this data directory that have these fields. A null stands for a field that is missing.
pub fn lines(data_dir: &Path, wanted: &Value) -> Vec<Value> {
    let text = std::fs::read_to_string(data_dir.join("audit/audit.log")).expect("an audit log");
    // The node may be writing the last one.
    let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let lines = whole.map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    lines.filter(|line| wanted.as_object().expect("fields").iter().all(|(key, value)| line[key] == *value)).collect()
}

/// The last line with these fields. It is there once its request is answered.
#[track_caller]
pub fn expect(data_dir: &Path, wanted: &Value) -> Value {
    let all = || Value::from(lines(data_dir, &serde_json::json!({})));
    lines(data_dir, wanted).pop().unwrap_or_else(|| panic!("no line of {wanted} in {}", all()))
}
