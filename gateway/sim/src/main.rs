//! Replays one seed of the simulator, or searches many.

use clap::{Parser, Subcommand};
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};
use waybill_sim::Plan;

/// Runs a whole Waybill network in one thread, under virtual time.
#[derive(Parser)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct Arguments {
    /// The seed whose trace is printed.
    #[arg(required = true)]
    seed: Option<u64>,
    #[command(subcommand)]
    search: Option<Search>,
}

#[derive(Subcommand)]
enum Search {
    /// Run one seed after another, and print a line for each.
    Search {
        /// The first seed.
        #[arg(long, default_value_t = 100)]
        from: u64,
        /// The first seed that is not run.
        #[arg(long, default_value_t = u64::MAX, hide_default_value = true)]
        to: u64,
        /// No seed begins after this time.
        #[arg(long, default_value_t = 60)]
        minutes: u64,
        /// How many seeds run at once. By default, one for each processor.
        #[arg(long)]
        jobs: Option<usize>,
    },
}

fn main() -> ExitCode {
    let Arguments { seed, search } = Arguments::parse();
    let Some(Search::Search { from, to, minutes, jobs }) = search else {
        let seed = seed.expect("clap requires it");
        waybill_sim::run(seed, move |sim| Plan::new(seed).run(sim));
    };
    let (next, failed, deadline) =
        (AtomicU64::new(from), AtomicU64::new(0), Instant::now() + Duration::from_secs(60 * minutes));
    let take_seed =
        || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < to && Instant::now() < deadline);
    thread::scope(|scope| {
        for _ in 0..jobs.unwrap_or_else(|| thread::available_parallelism().map_or(1, usize::from)) {
            scope.spawn(|| {
                failed.fetch_add(
                    std::iter::from_fn(take_seed).filter(|seed| !passes(*seed)).count() as u64,
                    Ordering::Relaxed,
                )
            });
        }
    });
    match failed.into_inner() {
        0 => ExitCode::SUCCESS,
        failed => {
            println!("{failed} seed(s) have failed. `just sim SEED` replays one.");
            ExitCode::FAILURE
        }
    }
}

/// Runs a seed in a process of its own, and prints how it has ended.
fn passes(seed: u64) -> bool {
    let (program, started) = (env::current_exe().expect("the path of this program"), Instant::now());
    let output =
        Command::new(program).arg(seed.to_string()).env_remove("RUST_BACKTRACE").output().expect("this program starts");
    let trace = String::from_utf8_lossy(&output.stdout);
    let last = trace.lines().rev().find_map(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    let (virtual_seconds, real_seconds) = (last.unwrap_or_default(), started.elapsed().as_secs_f64());
    let outcome = match trace.split_once("FAILED: ") {
        _ if output.status.success() => "passed".to_owned(),
        Some((_, reason)) => format!("FAILED: {:.300}", reason.trim().replace('\n', " ")),
        None => format!("FAILED: {}", output.status),
    };
    println!("seed {seed}: {virtual_seconds:.0} s in {real_seconds:.1} s, {outcome}");
    output.status.success()
}
