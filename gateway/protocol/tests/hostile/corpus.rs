//! Replays the fuzzing corpus as a plain test.

use crate::replay;
use std::path::Path;
use waybill_protocol::fuzzing;

#[test]
fn the_corpus_of_record_batches_holds_every_property() {
    let corpora = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../consensus/fuzz/corpus"));
    fuzzing::TARGETS.iter().for_each(|target| replay::replay(target, corpora));
}
