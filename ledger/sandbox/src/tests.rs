//! These tests use the sandbox through its public interface, with contracts in WebAssembly's text format.

use crate::*;
use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeMap;
use waybill_types::Codec;

const CALL: Call = Call { topic: "orders", partition: 10, owner: "acme", org: "globex", time_ms: 11 };
const BATCH: Batch = Batch {
    offset: 12,
    sender: "notary",
    principal: Digest([b'p'; 32]),
    record_count: 13,
    size_bytes: 14,
    max_timestamp_ms: 15,
};
const DECISION: Decision =
    Decision { offset: 12, sender: "notary", producer: Digest([b'q'; 32]), principal: BATCH.principal, release: true };
const DELIVERY: Delivery = Delivery { first: 12, last: 17 };

const WRITE: &str = "(call $state_set #0 #1 #1 #2)";
const EMIT: &str = "(call $emit #0 #1 #1 #2)";
/// Uses each kind of instruction that has a price of its own.
const WORKOUT: &str = "
    (drop (memory.grow #1)) (memory.fill #100 #7 #5000) (memory.copy #9000 #100 #5000)
    (loop (call_indirect #0) (br_if 0 (i32.lt_u (local.tee $n (i32.add (local.get $n) #1)) #100)))
    (block (block (br_table 0 1 (local.get $n))) (drop (call $number #0)))
    (if (i32.ne (global.get $calls) (i32.add #100 (i32.load #60000))) (then unreachable))
    (i32.store #60000 #1)
    (call $state_set #0 #1 #100 #1000) (call $deny #0 (call $bytes #0 #0 #64))";

/// A module whose every hook is `body`, in which `#5` is short for `(i32.const 5)`.
fn wasm(body: &str) -> Vec<u8> {
    let expand = |word: &str| word.strip_prefix('#').map_or(word.to_owned(), |n| format!("(i32.const {n})"));
    let body = body.replace(')', " )").split_whitespace().map(expand).collect::<Vec<_>>().join(" ");
    let exports = Hook::ALL.map(|hook| format!(r#"(export "{hook}")"#)).concat();
    let text = format!(
        r#"(import "waybill" "number" (func $number (param i32) (result i64)))
        (import "waybill" "bytes" (func $bytes (param i32 i32 i32) (result i32)))
        (import "waybill" "set" (func $set (param i32 i32 i32)))
        (import "waybill" "deny" (func $deny (param i32 i32)))
        (import "waybill" "hold" (func $hold (param i32 i32 i64)))
        (import "waybill" "state_get" (func $state_get (param i32 i32 i32 i32) (result i32)))
        (import "waybill" "state_set" (func $state_set (param i32 i32 i32 i32)))
        (import "waybill" "emit" (func $emit (param i32 i32 i32 i32)))
        (memory (export "memory") 1) (data (i32.const 0) "abc\n\ff") (table 2 funcref) (elem (i32.const 0) $count)
        (global $calls (mut i32) (i32.const 0))
        (func $count (global.set $calls (i32.add (global.get $calls) (i32.const 1))))
        (func $recurse (call $recurse))
        (func {exports} (local $n i32) {body})"#
    );
    wat::parse_str(text).unwrap()
}

fn contract(body: &str) -> Module {
    Module::load(Runtime::Wasmi2, &wasm(body)).unwrap()
}

fn produce(body: &str) -> Run<Verdict> {
    contract(body).on_produce(&CALL, &BATCH, &mut State::default())
}

fn fault(module: &Module, hook: Hook) -> Option<Fault> {
    let state = &mut State::default();
    let record = &mut Record::default();
    match hook {
        Hook::OnProduce => module.on_produce(&CALL, &BATCH, state).result.err(),
        Hook::OnDecide => module.on_decide(&CALL, &DECISION, state).result.err(),
        Hook::OnFetch => module.on_fetch(&CALL, &BATCH, state).result.err(),
        Hook::OnDeliver => module.on_deliver(&CALL, &DELIVERY, state).result.err(),
        Hook::Transform => module.transform().run(record).result.err(),
        Hook::Check => module.check().run(record).result.err(),
    }
}

/// These figures decide outcomes on ledgers. If they change, add a runtime instead of editing them.
#[test]
fn fuel_and_state_roots_are_pinned_and_independent_of_earlier_calls() {
    let module = contract(WORKOUT);
    for _ in 0..3 {
        let mut state = State::default();
        let run = module.on_produce(&CALL, &BATCH, &mut state);
        assert_eq!(run.result, Ok(Verdict::Deny("orders".into())));
        let others = ["", "(loop (br 0))", "(call $recurse)"].map(|body| produce(body).fuel);
        assert_eq!((run.fuel, others, &state.root().to_string()[..16]), (3269, [2, 200_000, 513], "824e254d4c38ffc9"));
    }
}

#[test]
fn the_lock_file_has_the_release_that_the_runtime_names() {
    let lock: Vec<_> = include_str!("../../../Cargo.lock").lines().collect();
    let version = format!("version = {:?}", Runtime::Wasmi2.name().strip_prefix("wasmi-").unwrap());
    for name in ["wasmi", "wasmi_core", "wasmi_ir", "wasmi_collections"] {
        assert!(lock.windows(2).any(|lines| lines[0] == format!("name = {name:?}") && lines[1] == version), "{name}");
    }
}

#[test]
fn hooks_see_their_arguments() {
    let numbers = (0..6).map(|field| (Hook::OnProduce, field, 10 + field));
    for (hook, field, value) in numbers.chain([(Hook::OnDecide, 6, 1), (Hook::OnDeliver, 7, 17), (Hook::Check, 8, 0)]) {
        let module = contract(&format!("(if (i64.ne (call $number #{field}) (i64.const {value})) (then unreachable))"));
        assert_eq!(fault(&module, hook), None, "{field}");
    }
    for (field, text) in ["orders", "acme", "globex", "notary", &"p".repeat(32), &"q".repeat(32)].iter().enumerate() {
        let module = contract(&format!("(call $deny #0 (call $bytes #{field} #0 #64))"));
        let run = module.on_decide(&CALL, &DECISION, &mut State::default());
        assert_eq!(run.result, Ok(Permission::Deny(text.to_string())));
    }
    assert_eq!(produce("(drop (call $bytes #0 #0 #2)) (call $deny #0 #3)").result, Ok(Verdict::Deny("orc".into())));
}

#[test]
fn each_hook_has_only_its_own_powers() {
    use Hook::*;
    for (body, allowed) in [
        (WRITE, &[OnProduce, OnDecide, OnDeliver][..]),
        (EMIT, &[OnProduce, OnDecide, OnDeliver]),
        ("(drop (call $state_get #0 #1 #0 #0))", &[OnProduce, OnDecide, OnFetch, OnDeliver]),
        ("(drop (call $number #1))", &[OnProduce, OnDecide, OnFetch, OnDeliver]),
        ("(call $deny #0 #1)", &[Transform, Check, OnProduce, OnDecide, OnFetch]),
        ("(call $hold #0 #1 (i64.const 5))", &[OnProduce]),
        ("(drop (call $bytes #7 #0 #0))", &[Transform, Check]),
        ("(call $set #7 #0 #1)", &[Transform]),
    ] {
        let module = contract(body);
        let working: Vec<_> = Hook::ALL.into_iter().filter(|hook| fault(&module, *hook).is_none()).collect();
        assert_eq!(working, allowed, "{body}");
    }
}

#[test]
fn a_fault_undoes_writes_drops_events_and_needs_little_native_stack() {
    let fill =
        |bytes| format!("(loop (i32.store #8 (i32.add (i32.load #8) #1)) (call $state_set #8 #4 #0 #{bytes}) (br 0))");
    let faults = move || {
        for (body, text) in [
            ("(loop (br 0))", "ran out of fuel"),
            ("(loop (drop (call $number #0)) (br 0))", "ran out of fuel"),
            ("(loop (drop (memory.grow #0)) (call_indirect #0) (memory.fill #0 #0 #1) (br 0))", "ran out of fuel"),
            ("(call $deny #0 #-1)", "ran out of fuel"),
            ("(call $recurse)", "exceeded the limit on the stack"),
            ("(drop (memory.grow #16))", "exceeded the limit on memory"),
            ("(drop (table.grow (ref.null func) #1023))", "exceeded the limit on memory"),
            (&fill(1), "exceeded the limit on state"),
            (&fill(1024), "exceeded the limit on state"),
            (&fill(1025), "exceeded the limit on the size of a state entry"),
            (&EMIT.repeat(4), "exceeded the limit on events"),
            ("unreachable", "trapped: a panic or `unreachable`"),
            ("(call $deny #65535 #2)", "trapped: memory access out of bounds"),
            ("(drop (i32.div_u #1 (local.get $n)))", "trapped: division by zero"),
            ("(call_indirect #1)", "trapped: an invalid table access or indirect call"),
        ] {
            let mut state = State::default();
            contract("(call $state_set #0 #1 #0 #3)").on_produce(&CALL, &BATCH, &mut state);
            let before = state.root();
            let run = contract(&format!("{WRITE} {WRITE} {EMIT} {body}")).on_produce(&CALL, &BATCH, &mut state);
            assert_eq!(run.result.expect_err(body).to_string(), format!("the contract {text}"), "{body}");
            assert_eq!((state.root(), run.events), (before, vec![]), "{body}");
        }
    };
    // A quarter of what threads have by default.
    std::thread::Builder::new().stack_size(512 << 10).spawn(faults).unwrap().join().unwrap();
}

#[test]
fn state_is_written_read_encoded_and_deleted() {
    let mut state = State::default();
    let empty = state.root();
    let run = contract(&format!("{WRITE} {EMIT} (call $deny #0 #0)")).on_produce(&CALL, &BATCH, &mut state);
    assert_eq!(run.events, [Event { name: "a".into(), data: "bc".into() }]);
    assert_ne!(state.root(), empty);
    let mut state = State::from_bytes(&state.to_bytes()).unwrap();
    let run = contract("(call $deny #8 (call $state_get #0 #1 #8 #9))").on_fetch(&CALL, &BATCH, &state);
    assert_eq!(run.result, Ok(Permission::Deny("bc".into())));
    contract("(call $state_set #0 #1 #0 #0)").on_deliver(&CALL, &DELIVERY, &mut state);
    assert_eq!(state.root(), empty);
    for length in [0, 1025] {
        assert!(State::from_bytes(&BTreeMap::from([(Bytes::new(), Bytes::from(vec![1; length]))]).to_bytes()).is_err());
    }
}

#[test]
fn a_reason_is_one_short_line() {
    let reason = format!("abc \u{fffd}{}", " ".repeat(REASON_BYTES_MAX - 7));
    assert_eq!(produce("(call $hold #0 #9000 (i64.const 5))").result, Ok(Verdict::Hold { reason, timeout_ms: 5 }));
}

#[test]
fn transform_changes_nulls_drops_and_adds() {
    let headers = vec![("x".into(), Some("1".into())), ("y".into(), None)];
    let mut record = Record { key: Some("k".into()), value: None, headers };
    let module = contract(
        "(call $set #6 #0 #-1) (call $set #7 #0 #0) (call $set #8 #0 #-1) (call $set #12 #0 #1) (call $set #13 #1 #2)",
    );
    assert_eq!(module.transform().run(&mut record).result, Ok(Permission::Allow));
    let headers = vec![("y".into(), None), ("a".into(), Some("bc".into()))];
    assert_eq!(record, Record { key: None, value: Some(Bytes::new()), headers });
    for (body, expected) in [
        ("(loop (call $set #7 #0 #60000) (br 0))", Fault::Limit("output")),
        (
            "(loop (call $set (i32.add #6 (local.tee $n (i32.add (local.get $n) #2))) #0 #1) (br 0))",
            Fault::Limit("headers"),
        ),
        ("(call $set #8 #4 #1)", Fault::Trap("a header's name is not UTF-8")),
        ("(call $set #9 #0 #1)", Fault::UnknownField(9)),
    ] {
        assert_eq!(fault(&contract(body), Hook::Transform), Some(expected));
    }
}

#[test]
fn limits_grow_with_the_record_but_unused_fuel_is_not_saved() {
    let module = contract("(drop (memory.grow #64)) (call $set #6 #0 (call $bytes #7 #0 #-1))");
    assert_eq!(fault(&module, Hook::Transform), Some(Fault::Limit("memory")));
    let mut large = Record { value: Some(vec![7; 4 << 20].into()), ..Record::default() };
    assert_eq!(module.transform().run(&mut large).result, Ok(Permission::Allow));
    assert!(large.key == large.value);

    let mut pass = contract("(loop (br_if 0 (i32.eq (call $bytes #7 #0 #0) #-1)))").check();
    assert_eq!(pass.run(&mut large).result, Ok(Permission::Allow));
    let mut small = Record { headers: vec![("ab".into(), None)], ..Record::default() };
    assert!((230_800..=231_000).contains(&pass.run(&mut small).fuel));
}

#[test]
fn what_is_not_deterministic_or_not_bounded_does_not_load() {
    let refusal = |bytes: &[u8]| Module::load(Runtime::Wasmi2, bytes).unwrap_err();
    for (part, words) in [
        ("(func (drop (f32.const 1)))", "floating-point"),
        ("(func (param f64))", "floating-point"),
        ("(func (local v128))", "SIMD"),
        ("(func (return_call 0))", "tail calls"),
        ("(memory 1 1 shared)", "threads"),
        ("(start 0)", "start function"),
        (r#"(import "wasi" "random_get" (func))"#, "wasi.random_get"),
        (r#"(import "waybill" "deny" (func))"#, "wrong type"),
        (r#"(import "waybill" "deny" (memory 1))"#, "wrong type"),
        (r#"(func (export "on_fetch") (param i32))"#, "without parameters"),
        (r#"(memory 0) (data (i32.const 0) "x")"#, "does not fit"),
        ("(memory 17)", "smaller stack"),
        ("(table 1025 funcref)", "table elements"),
        (&"(func)".repeat(2048), "2048 functions"),
        (&format!("(func (local {}))", "i32 ".repeat(1025)), "locals"),
        (&format!("(func {} unreachable)", "i32.const 0 ".repeat(129)), "operands"),
        (&format!("(func {}{})", "block ".repeat(512), "end ".repeat(512)), "nested"),
    ] {
        let said = refusal(&wat::parse_str(format!(r#"{part} (func (export "check"))"#)).unwrap()).to_string();
        assert!(said.contains(words), "{words}: {said}");
    }
    assert_eq!(refusal(b"\0asm\x01\0\0\0"), LoadError::NoHook);
    assert_eq!(refusal(b"(module)"), LoadError::NotWasm);
    assert_eq!(refusal(&vec![0; MODULE_BYTES_MAX + 1]), LoadError::TooLarge(MODULE_BYTES_MAX + 1));
}

#[test]
fn a_module_is_shared_while_in_use_and_then_freed() {
    let [first, second] = ["nop nop"; 2].map(contract);
    assert!(std::ptr::eq(first.bytes(), second.bytes()));
    let hash = first.hash();
    drop((first, second));
    assert!(Module::in_use(Runtime::Wasmi2, hash).is_none());
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_damaged_module_does_the_same_each_time_it_is_loaded(at: prop::sample::Index, bit in 0..8) {
        let mut bytes = wasm(WORKOUT);
        *at.get_mut(&mut bytes) ^= 1_u8 << bit;
        let run = || Module::load(Runtime::Wasmi2, &bytes).map(|module| module.on_produce(&CALL, &BATCH, &mut State::default()));
        prop_assert_eq!(run(), run());
    }
}
