//! This program does mutation testing: it disables each guard in `guards.txt` in turn, and shows which tests and seeds
//! notice.
//!
//! ```text
//! just guards                    all of them; fails if the tests and the seed that the table names miss one
//! just guards quorum             those with `quorum` in their name
//! just guards --search           all tests and forty seeds for each, whatever the table names; takes long
//! just guards --search --record  the same, and writes what catches each guard into the table
//! ```
//!
//! If the table names nothing for a guard, all tests and seeds are searched. Guards marked as redundant are skipped
//! unless `--search` is given.
//!
//! One build covers all guards: in a copy of the crate, `if «condition»` becomes `if (if guard_is_off(17) { false }
//! else { condition })`. An environment variable selects the guard to disable.
//!
//! A test that runs for five minutes without its guard counts as failed, which catches guards against endless message
//! loops. The slow tests (the fixed set of seeds, and the model) are skipped, and seeds are run separately.

mod copy;
mod run;
mod table;

use run::{Found, Runner};
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use table::Guard;

const USAGE: &str = "usage: guards [--search] [--seeds COUNT] [--record] [--jobs COUNT] [NAME-PART...]";

struct Arguments {
    seeds: u64,
    jobs: usize,
    search: bool,
    record: bool,
    words: Vec<String>,
}

fn main() -> ExitCode {
    match parse(std::env::args().skip(1)).and_then(|arguments| prove(&arguments)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(problem) => {
            eprintln!("{problem}");
            ExitCode::from(2)
        }
    }
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments { seeds: 40, jobs: 1, search: false, record: false, words: Vec::new() };
    while let Some(word) = words.next() {
        let mut number = || words.next().and_then(|word| word.parse().ok()).ok_or(USAGE);
        match word.as_str() {
            "--seeds" => arguments.seeds = number()?,
            "--jobs" => arguments.jobs = number()?.clamp(1, 64) as usize,
            "--search" => arguments.search = true,
            "--record" => arguments.record = true,
            _ if word.starts_with('-') => return Err(USAGE.into()),
            _ => arguments.words.push(word),
        }
    }
    Ok(arguments)
}

/// Tests the selected guards and prints a line for each. Returns true if every result matches `guards.txt`.
fn prove(arguments: &Arguments) -> Result<bool, String> {
    let guards = table::read()?;
    let asked = |guard: &Guard| {
        arguments.words.is_empty() || arguments.words.iter().any(|word| guard.name.contains(word.as_str()))
    };
    let asked = |guard: &Guard| asked(guard) && (arguments.search || guard.redundant.is_none());
    let asked: Vec<usize> = (0..guards.len()).filter(|number| asked(&guards[*number])).collect();
    let runner = Runner::build(&guards, arguments.seeds)?;
    let whole = runner.search(None);
    if whole.is_caught() {
        return Err(format!("with every guard in its place it fails already: {}", describe(&whole)));
    }
    let results = Mutex::new(Vec::new());
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs {
            scope.spawn(|| {
                while let Some(number) = asked.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let guard = &guards[*number];
                    let named = !guard.tests.is_empty() || !guard.seeds.is_empty();
                    let found = match named && !arguments.search {
                        true => runner.confirm(*number, guard),
                        false => runner.search(Some(*number)),
                    };
                    println!("{:8} {:44} {}", judge(guard, &found), guard.name, describe(&found));
                    results.lock().unwrap_or_else(PoisonError::into_inner).push((*number, found));
                }
            });
        }
    });
    let results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    let odd = results.iter().filter(|(number, found)| judge(&guards[*number], found) != "caught").count();
    let redundant = guards.iter().filter(|guard| guard.redundant.is_some()).count();
    println!(
        "{} of {} guards taken away, {odd} not as the table says; {redundant} are redundant",
        results.len(),
        guards.len()
    );
    if arguments.record {
        copy::record(&guards, &results)?;
    }
    Ok(odd == 0)
}

/// Compares a guard's result with its entry in the table. The verdict is `caught` if the two agree.
fn judge(guard: &Guard, found: &Found) -> &'static str {
    let as_named = guard.tests.iter().all(|test| found.names(test)) && (guard.tests.is_empty() || found.is_caught());
    match (&guard.redundant, found.is_caught()) {
        (None, false) => "GAP",
        (Some(_), true) => "NEEDED",
        (None, true) if !as_named => "OTHERS",
        _ => "caught",
    }
}

fn describe(found: &Found) -> String {
    let tests = match found.tests.as_slice() {
        [] => "no test".into(),
        [one] => one.clone(),
        [first, rest @ ..] => format!("{first} and {} more", rest.len()),
    };
    let seed = found.seed.as_deref().unwrap_or("no seed");
    let how = if found.hung { " (without end)" } else { "" };
    format!("{tests}; {seed}{how}")
}
