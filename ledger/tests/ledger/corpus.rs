//! This test replays the fuzzing corpus as an ordinary test.

#[path = "../../../consensus/fuzz/replay.rs"]
mod replay;

use std::path::Path;

#[test]
fn the_corpora_of_ledgers_and_receipts_hold_every_property() {
    let corpora = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../consensus/fuzz/corpus"));
    let targets = waybill_ledger::fuzzing::TARGETS.iter().chain(&waybill_receipts::fuzzing::TARGETS);
    targets.for_each(|target| replay::replay(target, corpora));
}
