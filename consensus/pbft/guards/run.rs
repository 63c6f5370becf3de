//! Builds the copy once, and runs its tests and its simulator with one guard off.

use crate::copy::{self, OFF};
use crate::table::Guard;
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The slow tests, which a search skips.
const SLOW: [&str; 1] = ["model"];
/// The time limit for one run of the tests or of a few seeds. It is many times what a busy machine needs.
const PATIENCE: Duration = Duration::from_secs(300);
/// How much memory a run without a guard may take, in kilobytes.
const MEMORY_KB: u64 = 4_000_000;

/// The failures that occurred while a guard was switched off.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// The unit tests that failed.
    pub tests: Vec<String>,
    /// The first seed that failed, as `n:seed`.
    pub seed: Option<String>,
    /// Whether seeds were run at all.
    pub seeds_run: bool,
    /// Whether the tests were killed at the time limit.
    pub hung: bool,
}

impl Found {
    /// Whether anything failed.
    pub fn is_caught(&self) -> bool {
        !self.tests.is_empty() || self.seed.is_some() || self.hung
    }

    /// Whether this test failed or did not finish.
    pub fn names(&self, test: &str) -> bool {
        self.tests.iter().any(|failed| failed == test)
    }
}

/// The test binary and the simulator, both built from the copy.
pub struct Runner {
    tests: PathBuf,
    simulator: PathBuf,
    seeds: u64,
}

impl Runner {
    /// Makes the copy and builds it.
    pub fn build(guards: &[Guard], seeds: u64) -> Result<Runner, String> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let target = std::env::var_os("CARGO_TARGET_DIR").map_or(root.join("target"), PathBuf::from);
        let copy = target.join("guards");
        copy::make(guards, &copy.join("tree"))?;
        let build = |arguments: &[&str]| {
            let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
            cargo.args(arguments).args(["--package", "waybill-pbft", "--offline", "--message-format", "json"]);
            cargo.current_dir(copy.join("tree")).env("CARGO_TARGET_DIR", copy.join("build"));
            let built = cargo.stderr(Stdio::inherit()).output().map_err(|error| format!("cargo: {error}"))?;
            let messages = String::from_utf8_lossy(&built.stdout).into_owned();
            if !built.status.success() {
                let errors = messages.lines().filter_map(|line| field(line, "rendered")).collect::<Vec<_>>();
                let errors = errors.iter().filter(|text| text.starts_with("error")).cloned().collect::<Vec<_>>();
                return Err(format!("the copy does not build:\n{}", errors.join("\n")));
            }
            let program = messages.lines().rev().find_map(|line| field(line, "executable"));
            program.map(PathBuf::from).ok_or(format!("cargo {arguments:?} has built no program"))
        };
        let tests = build(&["test", "--lib", "--no-run"])?;
        let simulates = seeds > 0 || guards.iter().any(|guard| !guard.seeds.is_empty());
        let simulator = match simulates {
            true => build(&["build", "--bin", "pbft-sim", "--features", "simulator"])?,
            false => PathBuf::new(),
        };
        Ok(Runner { tests, simulator, seeds })
    }

    /// Runs all unit tests, then the seeds, without one of the guards.
    pub fn search(&self, off: Option<usize>) -> Found {
        let skipped = SLOW.iter().flat_map(|word| ["--skip", word]).map(String::from).collect();
        let mut found = self.run_tests(skipped, off);
        found.seeds_run = self.seeds > 0;
        for n in [4, 7] {
            let count = if n == 4 { self.seeds } else { self.seeds / 4 };
            if found.seed.is_none() && count > 0 {
                found.seed = self.first_failing_seed(n, 0..count, off);
            }
        }
        found
    }

    /// Switches a guard off, and runs only the tests and seeds that the table lists for it.
    pub fn confirm(&self, number: usize, guard: &Guard) -> Found {
        let mut found = Found::default();
        if !guard.tests.is_empty() {
            let names = guard.tests.iter().map(|test| format!("tests::{test}"));
            found = self.run_tests(["--exact".into()].into_iter().chain(names).collect(), Some(number));
        }
        let places = guard.seeds.iter().filter_map(|seed| seed.split_once(':'));
        for (n, seed) in places.filter_map(|(n, seed)| Some((n.parse().ok()?, seed.parse().ok()?))) {
            let seed: u64 = seed;
            found.seeds_run = true;
            found.seed = found.seed.or(self.first_failing_seed(n, seed..seed + 1, Some(number)));
        }
        found
    }

    fn run_tests(&self, mut arguments: Vec<String>, off: Option<usize>) -> Found {
        arguments.push("--test-threads=1".into());
        let mut found = Found::default();
        let Ended { output, success, hung } = start(&self.tests, arguments, off);
        let failed = output.lines().filter_map(|line| line.strip_prefix("test tests::")?.strip_suffix(" ... FAILED"));
        found.tests.extend(failed.map(str::to_owned));
        if hung || (found.tests.is_empty() && !success) {
            // Blame the test that was running when the process ended.
            let last = output.lines().rev().find_map(|line| line.strip_prefix("test tests::")?.split(" ...").next());
            found.tests.extend(last.map(str::to_owned));
        }
        found.hung = hung;
        found
    }

    /// Returns the first seed that fails. Seeds run ten at a time, so that the search stops soon after a failure.
    fn first_failing_seed(&self, n: usize, seeds: Range<u64>, off: Option<usize>) -> Option<String> {
        const PORTION: u64 = 10;
        for first in seeds.clone().step_by(PORTION as usize) {
            let range = format!("{first}..{}", (first + PORTION).min(seeds.end));
            let arguments = ["--seeds", &range, "--n", &n.to_string()].map(String::from).to_vec();
            let ended = start(&self.simulator, arguments, off);
            if !ended.success {
                let seed = ended.output.lines().find_map(|line| line.strip_prefix("FAILED seed ")?.split(' ').next());
                return Some(format!("{n}:{}", seed.unwrap_or(&range)));
            }
        }
        None
    }
}

struct Ended {
    output: String,
    success: bool,
    hung: bool,
}

/// Runs a program without one of the guards, within bounds of time and memory.
fn start(program: &Path, arguments: Vec<String>, off: Option<usize>) -> Ended {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("ulimit -v {MEMORY_KB}; exec \"$0\" \"$@\"")]).arg(program).args(arguments);
    command.stdout(Stdio::piped()).stderr(Stdio::null()).env("RUST_BACKTRACE", "0");
    match off {
        Some(number) => command.env(OFF, number.to_string()),
        None => command.env_remove(OFF),
    };
    let failed = |output: String| Ended { output, success: false, hung: false };
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => return failed(format!("{error}")),
    };
    let Some(mut stdout) = child.stdout.take() else { return failed(String::new()) };
    let reader = std::thread::spawn(move || {
        let mut bytes = Vec::new();
        let read = stdout.read_to_end(&mut bytes);
        read.map(|_| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    });
    let deadline = Instant::now() + PATIENCE;
    let mut hung = false;
    let status = loop {
        match child.try_wait() {
            Ok(Some(status)) => break Some(status),
            Ok(None) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(10)),
            _ => {
                hung = true;
                // The kill may fail if the child has exited in the meantime.
                let _ended = child.kill();
                break child.wait().ok();
            }
        }
    };
    let output = reader.join().unwrap_or_default();
    Ended { output, success: !hung && status.is_some_and(|status| status.success()), hung }
}

/// A string field of one line of cargo's messages.
fn field(line: &str, name: &str) -> Option<String> {
    let (_, rest) = line.split_once(&format!("\"{name}\":\""))?;
    let mut text = String::new();
    let mut letters = rest.chars();
    loop {
        match letters.next()? {
            '"' => return Some(text),
            '\\' => match letters.next()? {
                'n' => text.push('\n'),
                't' => text.push('\t'),
                other => text.push(other),
            },
            letter => text.push(letter),
        }
    }
}
