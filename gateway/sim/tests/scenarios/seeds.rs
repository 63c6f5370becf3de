//! Runs the simulator with fixed seeds.
//!
//! Only seed 12, which is cheap, runs by default. `.ci/full` runs the others, and adds the seeds with the largest
//! networks.

use std::process::Command;

macro_rules! seeds {
    ($($name:ident: $seed:literal $($option:literal)?,)*) => {$(
        #[test]
        #[ignore = "slow: takes half a minute unless it is optimised"]
        fn $name() {
            search($seed, &[$($option)?]);
        }
    )*};
}

seeds! {
    a_hub_with_hidden_members_keeps_the_promises: 1,
    a_core_of_four_keeps_the_promises_and_replays: 2 "--twice",
    a_hidden_member_beside_three_nodes_at_acme: 3,
    two_companies_with_three_nodes_at_globex: 6,
    a_hub_in_which_a_clone_boots: 49,
}

/// This seed has a restore, which reads `RUST_LOG` itself.
#[test]
fn two_companies_keep_the_promises_and_replay_with_more_lines() {
    let [plain, detailed] = ["", "waybill=debug"].map(|levels| {
        let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
        let output = sim.arg("12").env("RUST_LOG", levels).output().expect("the simulator starts");
        let trace = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{}", waybill_sim::keep_trace("seed-12", &trace));
        trace
    });
    assert!(plain.contains("FAULT Restore") && detailed.contains(" DEBUG "));
    assert_eq!(plain.lines().last(), detailed.lines().last());
}

#[test]
fn a_search_with_bad_input_blames_no_seed() {
    for (to, levels, reason) in [("1", "", "There is no seed from 1 to 1"), ("2", "waybill=loud", "RUST_LOG is")] {
        let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
        sim.args(["search", "--from", "1", "--to", to]).env("RUST_LOG", levels);
        let output = sim.output().expect("the simulator starts");
        let is_refused = output.status.code() == Some(2) && output.stdout.is_empty();
        assert!(is_refused && output.stderr.starts_with(reason.as_bytes()), "{output:?}");
    }
}

#[track_caller]
fn search(seed: u64, options: &[&str]) {
    let range = ["search", "--from", &seed.to_string(), "--to", &(seed + 1).to_string()];
    let output =
        Command::new(env!("CARGO_BIN_EXE_sim")).args(range).args(options).output().expect("the simulator starts");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && said.contains(", passed"), "{said}{}", String::from_utf8_lossy(&output.stderr));
}
