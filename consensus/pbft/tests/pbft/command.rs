//! Tests that a seed determines the whole run, so that the simulator prints the same bytes in every process.

use std::process::{Command, Output};

fn simulate(words: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_pbft-sim")).args(words).output().expect("the simulator starts")
}

#[test]
fn a_seed_prints_the_same_bytes_in_two_processes() {
    for n in ["4", "7"] {
        let first = simulate(&["--seed", "11", "--n", n]);
        assert!(first.status.success());
        assert!(first.stdout.split(|byte| *byte == b'\n').count() > 1000, "a line per transition");
        assert_eq!(first.stdout, simulate(&["--seed", "11", "--n", n]).stdout);
    }
}

#[test]
fn a_range_is_told_in_the_order_of_seeds_however_many_threads_run_it() {
    let one = simulate(&["--seeds", "0..12", "--n", "4", "--jobs", "1"]);
    assert!(one.status.success());
    assert!(String::from_utf8_lossy(&one.stdout).starts_with("12 seeds, 0 failed"));
    assert_eq!(one.stdout, simulate(&["--seeds", "0..12", "--n", "4", "--jobs", "3"]).stdout);
}

#[test]
fn what_cannot_be_run_is_said_and_fails() {
    for words in [&["--seeds", "4..4"][..], &["--seed", "x"], &["--seed", "1", "--n", "5"], &["--jobs"], &["--what"]] {
        let output = simulate(words);
        assert_eq!(output.status.code(), Some(2), "{words:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("usage: pbft-sim"));
    }
}
