//! No bytes and no schema may cause a panic, overflow the stack, or take memory out of proportion.

use crate::replay::{replay, run};
use crate::vectors::{FILE, schemas};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use std::path::Path;
use waybill_reading::fuzzing::{TARGETS, check};
use waybill_types::hex;

/// Runs the fuzz target, which also limits memory.
fn is_understood(schema: &str, bytes: &[u8]) -> bool {
    run(&TARGETS[0], &[schema.as_bytes(), b"\n", bytes].concat())
}

fn framed(body: &[u8]) -> Vec<u8> {
    [b"\0\0\0\0\x01", body].concat()
}

#[test]
fn the_corpus_of_the_fuzzer_is_harmless() {
    replay(&TARGETS[0], &Path::new(env!("CARGO_MANIFEST_DIR")).join("../../consensus/fuzz/corpus"));
}

#[test]
fn deep_documents_do_not_overflow_the_stack() {
    const DEPTH: usize = 10_000;
    assert!(is_understood("A", ("[".repeat(DEPTH) + &"]".repeat(DEPTH)).as_bytes()));
    assert!(is_understood("A", ("<a>".repeat(DEPTH) + &"</a>".repeat(DEPTH)).as_bytes()));
    let list = r#"A{"type":"record","name":"R","fields":[{"name":"next","type":["null","R"]}]}"#;
    assert!(is_understood(list, &framed(&[2, 2, 0])) && !is_understood(list, &framed(&[2; DEPTH])));
    // Each message is the only field of the one around it. The lengths are padded to three bytes.
    let headers = (0..DEPTH)
        .rev()
        .map(|level| level * 4)
        .flat_map(|size| [10, size as u8 | 128, (size >> 7) as u8 | 128, (size >> 14) as u8]);
    let nested = framed(&Vec::from_iter([0].into_iter().chain(headers)));
    assert!(!is_understood("Pmessage M { optional M m = 1; }", &nested));
    assert!(is_understood("Pno schema", &nested));
}

#[test]
fn deep_and_long_schemas_do_not_overflow_the_stack() {
    const LENGTH: usize = 50_000;
    assert!(!is_understood(&format!("A{}", "[".repeat(LENGTH)), &framed(&[0])));
    let long = "a".repeat(LENGTH);
    let schemas = [
        "message M {".repeat(LENGTH / 10),
        "message M { oneof o { group G = 1 {".repeat(LENGTH / 30),
        "extend M { optional group G = 1 {".repeat(LENGTH / 30),
        format!("option (a) = {}", "{a:".repeat(LENGTH / 3)),
        format!("/* {long} */ message {long} {{}} option a = \"{long}\"; // {long}"),
        format!("{}package {}a;", " ".repeat(LENGTH), "a.".repeat(LENGTH / 2)),
        format!("option a = {};{}", "1".repeat(LENGTH), "/*".repeat(LENGTH / 2)),
        "$".repeat(LENGTH),
    ];
    for schema in schemas {
        assert!(is_understood(&format!("P{schema}"), &framed(&[0, 8, 1])), "it is shown by its field numbers");
    }
}

#[test]
fn a_schema_cannot_make_much_of_few_bytes() {
    // Each record has two fields of the one before, so the last has 2^40 values and needs no byte.
    let mut schema = r#"{"type":"record","name":"R0","fields":[]}"#.to_owned();
    for level in 1..=40 {
        let fields = format!(r#"[{{"name":"a","type":{schema}}},{{"name":"b","type":"R{}"}}]"#, level - 1);
        schema = format!(r#"{{"type":"record","name":"R{level}","fields":{fields}}}"#);
    }
    assert!(!is_understood(&format!("A{schema}"), &framed(&[])));
    assert!(!is_understood(r#"A"bytes""#, &framed(b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f")));
}

fn damage(mut bytes: Vec<u8>, edits: Vec<(Index, Option<u8>)>) -> Vec<u8> {
    for (at, byte) in edits {
        let at = at.index(bytes.len() + 1);
        bytes.splice(at..bytes.len().min(at + 1), byte);
    }
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(4711), ..ProptestConfig::default() })]

    #[test]
    fn damaged_records_are_harmless(vector: Index, edits in prop::collection::vec(any::<(Index, Option<u8>)>(), 0..4)) {
        thread_local!(static SCHEMAS: waybill_reading::Schemas = schemas());
        let bytes = damage(hex::decode(&vector.get(&FILE.vectors).hex).unwrap(), edits);
        SCHEMAS.with(|schemas| check(&bytes, schemas));
    }

    #[test]
    fn damaged_schemas_are_harmless(seed: Index, edits in prop::collection::vec(any::<(Index, Option<u8>)>(), 1..4)) {
        run(&TARGETS[0], &damage(seed.get(&(TARGETS[0].seeds)()).clone(), edits));
    }
}
