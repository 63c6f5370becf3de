//! Replays one seed of the simulator, or searches many.

use clap::{Args, Parser, Subcommand};
use std::num::NonZeroUsize;
use std::process::{Command, ExitCode, Output};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};
use waybill_sim::Plan;

/// Runs a whole Waybill network in one thread, under virtual time.
#[derive(Parser)]
#[command(name = "sim", args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct Arguments {
    /// The seed whose trace is printed.
    #[arg(required = true)]
    seed: Option<u64>,
    #[command(subcommand)]
    mode: Option<Mode>,
}

#[derive(Subcommand)]
enum Mode {
    /// Run one seed after another, and print a line for each.
    Search(Search),
}

#[derive(Args)]
struct Search {
    /// The first seed.
    #[arg(long, default_value_t = 100)]
    from: u64,
    /// The first seed that is not run.
    #[arg(long, default_value_t = u64::MAX, hide_default_value = true)]
    to: u64,
    /// No seed begins after this time.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
    /// How many seeds run at once. By default, one for each processor.
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Run each seed twice, and fail if the traces differ.
    #[arg(long)]
    twice: bool,
}

fn main() -> ExitCode {
    match Arguments::parse() {
        Arguments { mode: Some(Mode::Search(search)), .. } => search.run(),
        Arguments { seed, .. } => {
            let seed = seed.expect("clap requires it");
            waybill_sim::run(seed, move |sim| Plan::new(seed).run(sim))
        }
    }
}

impl Search {
    fn run(&self) -> ExitCode {
        if self.from >= self.to {
            eprintln!("There is no seed from {} to {}: give a lower --from, or a higher --to.", self.from, self.to);
            return ExitCode::from(2);
        }
        // A malformed `RUST_LOG` would otherwise fail every seed.
        waybill_sim::levels_or_exit();
        let next = AtomicU64::new(self.from);
        let failures = AtomicU64::new(0);
        let deadline = Instant::now() + self.minutes * Duration::from_secs(60);
        let work = || {
            while let seed = next.fetch_add(1, Ordering::Relaxed)
                && seed < self.to
                && Instant::now() < deadline
            {
                failures.fetch_add(u64::from(!self.passes(seed)), Ordering::Relaxed);
            }
        };
        let jobs = self.jobs.or_else(|| thread::available_parallelism().ok()).map_or(1, usize::from);
        thread::scope(|scope| (0..jobs).for_each(|_| drop(scope.spawn(work))));
        match failures.into_inner() {
            0 => ExitCode::SUCCESS,
            failures => {
                println!("Failed seeds: {failures}. `just sim SEED` replays one.");
                ExitCode::FAILURE
            }
        }
    }

    /// Prints how a seed has ended, and keeps the trace of one that has failed.
    fn passes(&self, seed: u64) -> bool {
        let started = Instant::now();
        let Output { status, stdout, stderr } = run_alone(seed);
        let real_seconds = started.elapsed().as_secs_f64();
        let trace = String::from_utf8_lossy(&stdout);
        let last_time = trace.lines().rev().find_map(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        let failure = match trace.split_once("FAILED: ") {
            Some((_, reason)) => Some(format!("{:.400}", reason.trim().replace('\n', " "))),
            None if !status.success() => Some(format!("{status}: {:.400}", String::from_utf8_lossy(&stderr).trim())),
            None if self.twice && run_alone(seed).stdout != stdout => Some("a second run has another trace".into()),
            None => None,
        };
        let times = format!("seed {seed}: {:.0} s in {real_seconds:.1} s", last_time.unwrap_or_default());
        match &failure {
            None => println!("{times}, passed"),
            Some(reason) => {
                println!("{times}, FAILED: {reason}\n{}", waybill_sim::keep_trace(&format!("seed-{seed}"), &trace))
            }
        }
        failure.is_none()
    }
}

fn run_alone(seed: u64) -> Output {
    let program = env::current_exe().expect("the path of this program");
    Command::new(program).arg(seed.to_string()).output().expect("this program starts")
}
