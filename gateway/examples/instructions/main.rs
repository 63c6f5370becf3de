//! Counts the instructions of the hot paths with Valgrind, and fails if one has grown by more than 10 % over
//! `baseline.json`.
//!
//! `just instructions` makes the comparison. `just instructions --record` writes a new baseline, which should be
//! committed with the change that needs it. The counts come from the test build, which CI has anyway, so they show work
//! that was added, and not what the optimiser makes of it.

mod cluster;
mod paths;

use std::collections::BTreeMap;
use std::error::Error;
use std::process::{Command, ExitCode};
use std::{env, fs};

const BASELINE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/instructions/baseline.json");
const GROWTH_MAX: f64 = 1.1;
const REPEATS: u64 = 20;

/// Instructions by processor architecture and path.
type Baseline = BTreeMap<String, BTreeMap<String, u64>>;

fn main() -> ExitCode {
    let argument = env::args().nth(1);
    if let Some((_, prepare)) = paths::ALL.iter().find(|(name, _)| Some(*name) == argument.as_deref()) {
        let mut path = prepare();
        // The first run sets up what is set up once.
        path();
        counted(&mut *path);
        return ExitCode::SUCCESS;
    }
    let outcome = match argument.as_deref() {
        None => compare(),
        Some("--record") => record(),
        Some(other) => Err(format!("unknown argument {other}: the only option is --record").into()),
    };
    outcome.inspect_err(|reason| eprintln!("{reason}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Valgrind finds this function by its name.
#[inline(never)]
fn counted(path: &mut dyn FnMut()) {
    for _ in 0..REPEATS {
        path();
    }
}

fn compare() -> Result<(), Box<dyn Error>> {
    const ADVICE: &str = "if that is meant, commit what `just instructions --record` writes";
    let before = baseline()?.remove(env::consts::ARCH).unwrap_or_default();
    let mut grown = Vec::new();
    for (name, _) in paths::ALL {
        let before = before.get(name).ok_or(format!("{name} has no baseline for {}: {ADVICE}", env::consts::ARCH))?;
        let now = count(name)?;
        let ratio = now as f64 / *before as f64;
        println!("{name:<12} {now:>10} instructions, {ratio:.3} of the baseline");
        grown.extend((ratio > GROWTH_MAX).then_some(name));
    }
    if grown.is_empty() { Ok(()) } else { Err(format!("{} grew by more than 10 %: {ADVICE}", grown.join(", ")).into()) }
}

fn record() -> Result<(), Box<dyn Error>> {
    let mut baseline = baseline()?;
    let counts = paths::ALL.iter().map(|(name, _)| count(name).map(|count| (name.to_string(), count)));
    baseline.insert(env::consts::ARCH.into(), counts.collect::<Result<_, _>>()?);
    Ok(fs::write(BASELINE, serde_json::to_string_pretty(&baseline)? + "\n")?)
}

fn baseline() -> Result<Baseline, String> {
    let text = fs::read_to_string(BASELINE).map_err(|error| format!("{BASELINE}: {error}"))?;
    serde_json::from_str(&text).map_err(|error| format!("{BASELINE}: {error}"))
}

/// The instructions of one run of a path.
fn count(name: &str) -> Result<u64, Box<dyn Error>> {
    let profile = tempfile::NamedTempFile::new()?;
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=callgrind", "--toggle-collect=instructions::counted"]);
    valgrind.arg(format!("--callgrind-out-file={}", profile.path().display())).arg(env::current_exe()?).arg(name);
    let ran = valgrind.output().map_err(|error| format!("cannot run valgrind ({error}): install it"))?;
    let total =
        fs::read_to_string(&profile)?.lines().find_map(|line| line.strip_prefix("totals: ")?.parse::<u64>().ok());
    let total = total.filter(|total| *total > 0 && ran.status.success());
    Ok(total.ok_or(format!("{name} was not counted:\n{}", String::from_utf8_lossy(&ran.stderr)))? / REPEATS)
}
