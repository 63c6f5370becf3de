//! Runs a fixed set of the simulator's seeds: 480 runs with four replicas, 120 with seven, 60 with one, 60 with three,
//! and 20 with four and seven replicas whose signatures are real Ed25519. Most of them are in the ignored tests.
//!
//! To run more seeds, use `cargo run --release -p waybill-pbft --bin pbft-sim -- --seeds 0..1000 --n 4`.

use std::ops::Range;
use std::thread;
use waybill_pbft::simulator::{Counts, Plan, World, run};

/// A healed network has a backlog to execute, under primaries that do their worst.
const HEALING_MS_MAX: u64 = 120_000;

/// Two threads share the seeds: the even and the odd ones.
fn run_all(seeds: Range<u64>, n: usize) -> Counts {
    let half = |first: u64| {
        let mut counts = Counts::new();
        for seed in seeds.clone().filter(|seed| seed % 2 == first) {
            let report = run(seed, n, false).unwrap_or_else(|failure| panic!("{failure}"));
            assert!(report.healing_ms < HEALING_MS_MAX, "seed {seed} healed within {} ms", report.healing_ms);
            assert!(report.counts.get("requests").copied().unwrap_or(0) >= 200, "seed {seed} has few requests");
            add(&mut counts, report.counts);
        }
        counts
    };
    thread::scope(|scope| {
        let odd = scope.spawn(|| half(1));
        let mut counts = half(0);
        add(&mut counts, odd.join().unwrap());
        counts
    })
}

fn add(counts: &mut Counts, more: Counts) {
    for (what, count) in more {
        *counts.entry(what).or_default() += count;
    }
}

/// What must happen in the seeds of every test run: each behaviour, each fault, each attack, and each guard that meets
/// an attack.
const EXERCISED: &[&str] = &[
    "node: silent",
    "node: equivocating",
    "node: lying",
    "node: slow",
    "node: censoring",
    "node: leaving-holes",
    "node: overreaching",
    "node: overfeeding",
    "node: spamming",
    "node: withholding",
    "node: stale",
    "node: partial",
    "node: amnesiac",
    "node: twin",
    "node: mutating",
    "attack: amnesia",
    "attack: bad bodies",
    "attack: bad envelopes",
    "attack: bodies that do not fit a certificate",
    "attack: bogus memberships",
    "attack: censored",
    "attack: contradictions",
    "attack: far sequences",
    "attack: floods",
    "attack: holes",
    "attack: late proposals",
    "attack: lies",
    "attack: mutants",
    "attack: partial views",
    "attack: replays",
    "attack: stale or mixed certificates",
    "attack: withheld",
    "fault: corrupt journals refused",
    "fault: crashes that lose everything unsynced",
    "fault: crashes of the process alone",
    "fault: orderly stops",
    "we may have agreed to another before our machine stopped",
    "fault: crashes that tear the tail",
    "fault: messages lost",
    "fault: partitions",
    "core: bodies fetched",
    "core: complaints",
    "core: epochs that grow",
    "core: epochs that shrink",
    "core: epochs with a replica replaced",
    "core: epochs with newer rules alone",
    "core: evidence",
    "core: forgotten",
    "core: newcomers",
    "core: stragglers answered",
    "core: syncs",
    "core: view changes",
    "core: views entered",
    "a body beyond the limit",
    "a body that does not decode",
    "a certificate that does not verify",
    "a checkpoint of another ledger, cluster or epoch",
    "a checkpoint that it has not signed",
    "a message that exceeds the size limit",
    "a message that does not decode",
    "a new view that does not follow from its view changes",
    "a new view that its primary has not signed",
    "a new view without a quorum of view changes",
    "a prepare that it has not signed",
    "a proposal that its primary has not signed",
    "a view change that it has not signed",
    "after a closing body that is not executed",
    "an envelope for another cluster",
    "an envelope that is not the next of its origin",
    "an envelope that its origin has not signed",
    "another replica's view change",
    "empty, and asks for no checkpoint",
    "its time is too far from our clock",
    "more envelopes than the limit",
    "not the first body that we were given",
    "too far ahead of what we have executed",
    "for another cluster",
    "its origin has not signed it",
    "its origin has signed another one of this number",
    "its origin may not submit",
    "its predecessor is not known",
    "larger than a body may be",
    "too far ahead of what is executed",
    "a transaction that the rules in force do not know",
    "requests by newer rules",
];

#[test]
fn seeds_with_four_and_seven_replicas_exercise_every_behaviour_fault_and_guard() {
    let mut counts = run_all(0..160, 4);
    add(&mut counts, run_all(0..24, 7));
    let missing: Vec<_> = EXERCISED.iter().filter(|what| !counts.contains_key(*what)).collect();
    assert!(missing.is_empty(), "the seeds do not exercise {missing:?}: {counts:#?}");
}

#[test]
#[ignore = "slow: a minute of processor time"]
fn further_seeds_with_four_and_seven_replicas() {
    run_all(160..480, 4);
    run_all(24..120, 7);
}

#[test]
fn seeds_with_one_replica() {
    run_all(0..60, 1);
}

#[test]
fn seeds_with_three_replicas_survive_crashes_rollbacks_and_one_way_links() {
    let counts = run_all(0..60, 3);
    let exercised = [
        "node: silent",
        "attack: amnesia",
        "fault: crashes that lose everything unsynced",
        "fault: one-way links",
        "core: forgotten",
        "core: recalls without a peer",
        "core: epochs from one to three",
        "core: epochs from three to one",
        "core: epochs from three to four",
        "core: epochs from four to three",
    ];
    let missing: Vec<_> = exercised.iter().filter(|what| !counts.contains_key(*what)).collect();
    assert!(missing.is_empty(), "the seeds do not exercise {missing:?}: {counts:#?}");
}

#[test]
fn seeds_with_ed25519() {
    run_with_ed25519(0..5);
}

#[test]
#[ignore = "slow: ten seconds of processor time"]
fn further_seeds_with_ed25519() {
    run_with_ed25519(5..20);
}

fn run_with_ed25519(seeds: Range<u64>) {
    for seed in seeds {
        let mut plan = Plan::from_seed(seed, if seed % 5 == 0 { 7 } else { 4 });
        plan.real_keys = true;
        World::new(plan, false).run().unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn another_seed_is_another_run() {
    let trace = |seed| run(seed, 4, true).unwrap_or_else(|failure| panic!("{failure}")).trace;
    let first = trace(11);
    assert!(first.len() > 1000);
    assert_ne!(first, trace(12));
}
