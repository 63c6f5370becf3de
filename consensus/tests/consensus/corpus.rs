//! Replays the fuzzing corpus as an ordinary test.

use crate::replay;
use std::path::Path;
use waybill_consensus::fuzzing;

#[test]
fn the_corpora_of_links_catch_up_and_raft_hold_every_property() {
    let corpora = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus"));
    fuzzing::TARGETS.iter().for_each(|target| replay::replay(target, corpora));
}
