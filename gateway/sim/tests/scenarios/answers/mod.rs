//! Tests that no command calls a wrong or partial answer a success.

mod names;
mod options;
mod previews;
mod unknown;

use serde_json::Value;
use waybill_sim::Sim;

/// The JSON of a command that must succeed. Of a list with a line for each row, it is the first row.
#[track_caller]
fn json(sim: &mut Sim, name: &str, line: &str) -> Value {
    let printed = sim.waybill(name, &format!("{line} --json"));
    let first = serde_json::Deserializer::from_str(&printed).into_iter().next();
    first.unwrap_or_else(|| panic!("`{line}` prints nothing")).expect("JSON")
}

/// Both streams of a command that must succeed at once.
#[track_caller]
fn said(sim: &mut Sim, name: &str, line: &str) -> String {
    let finished = sim.try_waybill(name, line);
    assert!(finished.is_success, "{line}: {finished:?}");
    finished.stdout + &finished.stderr
}
