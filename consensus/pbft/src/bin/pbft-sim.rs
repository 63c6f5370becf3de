//! Runs the simulator: `pbft-sim --seeds A..B --n 4` runs a range of seeds, `pbft-sim --seed N --n 4` replays one and
//! prints a line per transition. Exits with 1 if a seed fails.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use waybill_pbft::simulator::{Counts, Failure, Plan, Report, World};

const USAGE: &str = "usage: pbft-sim (--seeds A..B | --seed N) [--n 1|3|4|7] [--ed25519] [--jobs N]";

struct Arguments {
    seeds: Range<u64>,
    n: usize,
    trace: bool,
    real_keys: bool,
    jobs: usize,
}

#[derive(Default)]
struct Total {
    failures: u64,
    blocks: u64,
    events: u64,
    healing_ms_max: u64,
    counts: Counts,
}

fn main() -> ExitCode {
    let arguments = match parse(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(problem) => {
            eprintln!("{problem}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let mut total = Total::default();
    run_all(&arguments, |outcome| {
        let lines = match outcome {
            Ok(report) => {
                total.add(&report);
                report.trace
            }
            Err(failure) => {
                total.failures += 1;
                core::iter::once(format!("FAILED {failure}")).chain(failure.trace).collect()
            }
        };
        lines.iter().for_each(|line| say(line));
    });
    let Total { failures, blocks, events, healing_ms_max, counts } = total;
    let seeds = arguments.seeds.end - arguments.seeds.start;
    say(&format!(
        "{seeds} seeds, {failures} failed; {blocks} blocks, {events} events, healed within {healing_ms_max} ms"
    ));
    counts.iter().for_each(|(what, count)| say(&format!("{count:>12} {what}")));
    ExitCode::from(u8::from(failures > 0))
}

/// Prints a line, ignoring a closed pipe.
fn say(line: &str) {
    let _closed = writeln!(std::io::stdout(), "{line}");
}

impl Total {
    fn add(&mut self, report: &Report) {
        self.blocks += report.height;
        self.events += report.events;
        self.healing_ms_max = self.healing_ms_max.max(report.healing_ms);
        for (what, count) in &report.counts {
            *self.counts.entry(what).or_default() += count;
        }
    }
}

/// Runs the seeds on several threads, and reports each result in seed order as soon as it is available.
fn run_all(arguments: &Arguments, mut tell: impl FnMut(Result<Report, Failure>)) {
    let next = AtomicU64::new(arguments.seeds.start);
    let (sender, receiver) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..arguments.jobs {
            let next = &next;
            let sender = sender.clone();
            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= arguments.seeds.end || sender.send((seed, run(seed, arguments))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let mut early = BTreeMap::new();
        let mut due = arguments.seeds.start;
        for (seed, outcome) in receiver {
            early.insert(seed, outcome);
            while let Some(outcome) = early.remove(&due) {
                tell(outcome);
                due += 1;
            }
        }
    });
}

fn run(seed: u64, arguments: &Arguments) -> Result<Report, Failure> {
    let mut plan = Plan::from_seed(seed, arguments.n);
    plan.real_keys = arguments.real_keys;
    World::new(plan, arguments.trace).run()
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let jobs = thread::available_parallelism().map_or(1, |cores| cores.get());
    let mut arguments = Arguments { seeds: 0..0, n: 4, trace: false, real_keys: false, jobs };
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(format!("{word} needs a value"));
        let number = |text: &str| text.parse::<u64>().map_err(|_| format!("{text} is not a number"));
        match word.as_str() {
            "--seeds" => {
                let range = value()?;
                let (first, end) = range.split_once("..").ok_or("a range of seeds is A..B")?;
                arguments.seeds = number(first)?..number(end)?;
            }
            "--seed" => {
                let seed = number(&value()?)?;
                arguments.seeds = seed..seed.saturating_add(1);
                arguments.trace = true;
            }
            "--n" => arguments.n = number(&value()?)? as usize,
            "--jobs" => arguments.jobs = number(&value()?)? as usize,
            "--ed25519" => arguments.real_keys = true,
            _ => return Err(format!("unknown option {word}")),
        }
    }
    if arguments.seeds.is_empty() || !matches!(arguments.n, 1 | 3 | 4 | 7) || arguments.jobs == 0 {
        return Err("there is nothing to run".into());
    }
    Ok(arguments)
}
