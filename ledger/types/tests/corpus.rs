//! Replays the fuzzing corpus as an ordinary test, so that its inputs are checked without a fuzzer.

#[path = "../../../consensus/fuzz/replay.rs"]
mod replay;

use std::path::Path;
use waybill_types::fuzzing;

#[test]
fn the_corpora_of_the_ledgers_values_hold_every_property() {
    let corpora = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../consensus/fuzz/corpus"));
    fuzzing::TARGETS.iter().for_each(|target| replay::replay(target, corpora));
}
