//! Replays the fuzzing corpus as an ordinary test.

#[path = "../../../fuzz/replay.rs"]
mod replay;

use std::path::Path;
use waybill_pbft::fuzzing;

#[test]
fn the_corpora_of_messages_and_of_a_replica_hold_every_property() {
    let corpora = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus"));
    fuzzing::TARGETS.iter().for_each(|target| replay::replay(target, corpora));
}
