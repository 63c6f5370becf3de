//! Gives each run a process of its own, and keeps the trace if the run fails.

use crate::Sim;
use crate::system::{self, trace};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};
use tracing_subscriber::filter::Targets;

/// Chooses another seed for scenarios, and has them print their traces.
const SEED: &str = "WAYBILL_SIM_SEED";
/// Keeps the machines' files after a run.
const KEEP: &str = "WAYBILL_SIM_KEEP";
const IS_CHILD: &str = "WAYBILL_SIM_CHILD";
/// How much of its trace a failed scenario prints.
const LAST_LINES: usize = 60;
/// The real time that one step may take before the run counts as deadlocked.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The message of the misdeed `panic`.
const REQUESTED_PANIC: &str = "a test has asked for this panic";
const STACK_BYTES: usize = 64 << 20;

/// Runs the calling test's story in a process of its own. If it fails, its trace stays in `target/logs/sim`.
#[track_caller]
pub fn scenario(story: impl FnOnce(&mut Sim) + Send + 'static) {
    let parse = |seed: String| seed.parse().unwrap_or_else(|_| panic!("{SEED} is {seed:?}: give a whole number"));
    let chosen_seed = env::var(SEED).ok().map(parse);
    if env::var_os(IS_CHILD).is_some() {
        run(chosen_seed.unwrap_or(0), |sim| {
            story(sim);
            // Whatever state the story leaves them in, nodes must stop in time.
            sim.stop_all();
        });
    }
    // The test harness names each thread after its test.
    let name = thread::current().name().expect("a test's thread").to_owned();
    let mut child = Command::new(env::current_exe().expect("the path of this program"));
    child.args(["--exact", &name, "--include-ignored", "--nocapture", "--quiet"]).env(IS_CHILD, "1");
    let output = child.output().expect("this program starts");
    let trace = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    if chosen_seed.is_some() {
        println!("{trace}");
    }
    if output.status.success() && trace.contains(trace::PASSED) {
        return;
    }
    let lines: Vec<_> = trace.lines().collect();
    let last = lines[lines.len().saturating_sub(LAST_LINES)..].join("\n");
    println!("{last}\n{}", keep_trace(&name.replace("::", "-"), &trace));
    let reason = trace.split_once("FAILED: ").map(|(_, reason)| format!("{reason:.1500}"));
    panic!("{}", reason.unwrap_or_else(|| output.status.to_string()));
}

/// Saves the trace of a failed run beside the stories' logs. Returns the line that tells people and CI where it is.
pub fn keep_trace(name: &str, trace: &str) -> String {
    let program = env::current_exe().expect("the path of this program");
    // Cargo keeps its lock in `target/PROFILE`. A program that was copied elsewhere saves its traces beside itself.
    let profile = program.ancestors().find(|dir| dir.join(".cargo-lock").exists());
    let dir = profile.unwrap_or(&program).with_file_name("logs/sim");
    let file = dir.join(format!("{name}.log"));
    fs::create_dir_all(dir).and_then(|()| fs::write(&file, trace)).expect("the trace can be saved");
    format!("--- whole log: {}", file.display())
}

/// Which of the nodes' lines a trace has. If `RUST_LOG` is malformed, this says so and exits with 2.
pub fn levels_or_exit() -> Targets {
    trace::levels().unwrap_or_else(|reason| {
        eprintln!("{reason}");
        system::exit(2)
    })
}

/// Runs a story in this process, prints its trace, and exits: with 0 unless anything has panicked.
pub fn run(seed: u64, story: impl FnOnce(&mut Sim) + Send + 'static) -> ! {
    let levels = levels_or_exit();
    let dir = tempfile::Builder::new().prefix("waybill-sim-").tempdir().expect("a temporary directory").keep();
    // Paths are relative, so that the directory's name is in no trace.
    env::set_current_dir(&dir).expect("the temporary directory");
    forget_environment();
    let files = dir.clone();
    std::panic::set_hook(Box::new(move |panic| {
        if panic.payload_as_str() == Some(REQUESTED_PANIC) {
            // As in a real process, it goes to the node's log, and the product contains it.
            return trace::note(format_args!("{panic}"));
        }
        trace::note(format_args!("FAILED: {panic}"));
        let backtrace = std::backtrace::Backtrace::capture();
        if backtrace.status() == std::backtrace::BacktraceStatus::Captured {
            eprintln!("{backtrace}");
        }
        end(&files, 101);
    }));
    let threads_before = thread_count();
    system::prepare();
    let simulating = thread::Builder::new().name("simulator".into()).stack_size(STACK_BYTES).spawn(move || {
        system::install(seed, levels);
        let mut sim = Sim::new(seed);
        story(&mut sim);
        assert_eq!(thread_count(), threads_before + 1, "a thread runs outside the simulator");
        trace::note(format_args!("{} {:016x}", trace::PASSED, system::network::traffic_digest()));
        end(&dir, 0);
    });
    simulating.expect("a thread starts");
    loop {
        let before = system::elapsed();
        thread::sleep(STEP_TIMEOUT);
        assert_ne!(before, system::elapsed(), "virtual time stands still: a deadlock, or a loop that never waits");
    }
}

/// Nodes and commands read settings, proxies and the user's directories from the environment. Even `RUST_LOG` would
/// change the run.
#[expect(unsafe_code, reason = "the standard library has no safe way to change the environment")]
fn forget_environment() {
    let is_ours = |name: &str| ["RUST_BACKTRACE", KEEP].contains(&name);
    for (name, _) in env::vars_os().filter(|(name, _)| !name.to_str().is_some_and(is_ours)) {
        // SAFETY: the only other thread is the test harness's, which waits for this one.
        unsafe { env::remove_var(name) };
    }
}

fn thread_count() -> usize {
    fs::read_dir("/proc/self/task").expect("the threads of this process").count()
}

fn end(dir: &Path, code: i32) -> ! {
    system::uninstall();
    trace::flush();
    if env::var_os(KEEP).is_some() {
        eprintln!("The machines' files are in {}", dir.display());
    } else if let Err(error) = fs::remove_dir_all(dir) {
        eprintln!("{} cannot be removed: {error}", dir.display());
    }
    system::exit(code)
}
