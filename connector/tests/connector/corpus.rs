//! This module replays the fuzzing corpus as an ordinary test.

#[path = "../../../consensus/fuzz/replay.rs"]
mod replay;

use std::path::Path;
use waybill_connector::fuzzing;

#[test]
fn the_corpora_of_pulls_and_their_answers_hold_every_property() {
    let corpora = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../consensus/fuzz/corpus"));
    fuzzing::TARGETS.iter().for_each(|target| replay::replay(target, corpora));
}
