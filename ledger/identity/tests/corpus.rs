//! This test replays the fuzzing corpus as an ordinary test.

#[path = "../../../consensus/fuzz/replay.rs"]
mod replay;

use std::path::Path;
use waybill_identity::fuzzing;

#[test]
fn the_corpus_of_invitations_and_proposals_holds_every_property() {
    let corpora = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../consensus/fuzz/corpus"));
    fuzzing::TARGETS.iter().for_each(|target| replay::replay(target, corpora));
}
