//! Runs a command to completion, with a time limit.

use std::env;
use std::ffi::OsStr;
use std::io::{Read, Write};
use std::process::{Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// The pauses before the further attempts of a [`download`].
const DOWNLOAD_PAUSES: [Duration; 3] = [Duration::from_secs(2), Duration::from_secs(15), Duration::from_secs(60)];

/// The result of a command.
#[derive(Debug)]
pub struct Finished {
    /// How it ended.
    pub status: ExitStatus,
    /// Its standard output, byte for byte.
    pub stdout: Vec<u8>,
    /// Its standard error.
    pub stderr: String,
}

impl Finished {
    /// Standard output as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Returns `self` if the command succeeded. Otherwise panics with its output.
    #[track_caller]
    pub fn expect_success(self, what: &str) -> Self {
        // The error comes first, because CI's summary of a failure ends at the first empty line.
        assert!(self.status.success(), "{what}: {}\n{}\n{}", self.status, self.stderr, self.text());
        self
    }
}

/// A command that builds or installs a test tool. It skips optimisation and runs at low priority, so that it does not
/// disturb timing in concurrent tests.
pub fn build(program: impl AsRef<OsStr>) -> Command {
    /// Each reads its options here. Of C there is much: librdkafka, which several clients bring with them.
    const QUICKLY: [(&str, &str); 3] =
        [("CFLAGS", "-O0 -g0"), ("CXXFLAGS", "-O0 -g0"), ("MAVEN_OPTS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC")];
    let mut command = Command::new("nice");
    // Gets about a quarter of a test's CPU share under contention, and is never starved.
    command.args(["-n", "5"]).arg(program);
    for (name, options) in QUICKLY {
        // Append to the machine's own options, which may be needed.
        command.env(name, format!("{} {options}", env::var(name).unwrap_or_default()));
    }
    // Cargo's search path for libraries is for cargo's programs.
    command.env_remove("LD_LIBRARY_PATH");
    command
}

/// Fails the test unless this command, a program with its arguments, succeeds. `need` says what to install.
#[track_caller]
pub fn require(probe: &[&str], need: &str) {
    let asked = Command::new(probe[0]).args(&probe[1..]).env_remove("LD_LIBRARY_PATH").output();
    assert!(asked.is_ok_and(|asked| asked.status.success()), "this test needs {need}: `{}` fails", probe.join(" "));
}

/// Runs a command, feeds it `stdin`, and waits for its end. At the limit it is killed, and the test fails.
pub fn run(command: &mut Command, stdin: &[u8], limit: Duration) -> Finished {
    let words = format!("{command:?}");
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("{words}: {error}"));
    let mut input = child.stdin.take().expect("piped");
    let mut output = child.stdout.take().expect("piped");
    let mut errors = child.stderr.take().expect("piped");
    let (ended, stdout, stderr) = thread::scope(|scope| {
        // A command may exit without reading all its input. Its exit code says whether that is a failure.
        scope.spawn(move || {
            let _ = input.write_all(stdin);
        });
        let stdout = scope.spawn(move || read_all(&mut output));
        let stderr = scope.spawn(move || read_all(&mut errors));
        let started = Instant::now();
        let ended = loop {
            if let Some(status) = child.try_wait().expect("a child of ours") {
                break Ok(status);
            }
            if started.elapsed() > limit {
                child.kill().expect("a child of ours");
                child.wait().expect("a child of ours");
                break Err(());
            }
            thread::sleep(Duration::from_millis(5));
        };
        (ended, stdout.join().expect("a reader"), stderr.join().expect("a reader"))
    });
    let stderr = String::from_utf8_lossy(&stderr).into_owned();
    match ended {
        Ok(status) => Finished { status, stdout, stderr },
        Err(()) => panic!(
            "{words}: not finished after {} s\n{}\n{stderr}",
            limit.as_secs(),
            String::from_utf8_lossy(&stdout[stdout.len().saturating_sub(4_000)..])
        ),
    }
}

/// Runs a command that fetches from a package registry, and again if it fails: registries drop connections, and Maven
/// gives up at once. It must be safe to repeat. `limit` is for each attempt. Returns the result of the last one.
pub fn download(command: &mut Command, limit: Duration) -> Finished {
    run_until_success(command, limit, &DOWNLOAD_PAUSES)
}

fn run_until_success(command: &mut Command, limit: Duration, pauses: &[Duration]) -> Finished {
    for &pause in pauses {
        let attempt = run(command, b"", limit);
        if attempt.status.success() {
            return attempt;
        }
        eprintln!("{command:?}: {}; trying again\n{}\n{}", attempt.status, attempt.text(), attempt.stderr);
        thread::sleep(pause);
    }
    run(command, b"", limit)
}

fn read_all(from: &mut impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes).expect("a pipe of ours");
    bytes
}

/// Runs a command whose reader has gone, as `head` does. Returns its exit code and its standard error.
pub fn into_closed_pipe(command: &mut Command) -> (Option<i32>, String) {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let ended = command.stdout(writer).output().expect("the command starts");
    (ended.status.code(), String::from_utf8_lossy(&ended.stderr).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wait::LIMIT;

    #[test]
    fn a_download_is_repeated_until_it_succeeds_or_its_attempts_are_used_up() {
        let script = r#"printf x >>attempts; cat attempts; [ "$(wc -c <attempts)" -gt "$0" ]"#;
        for (failures, attempts, succeeds) in [(0, 1, true), (1, 2, true), (2, 3, true), (3, 3, false)] {
            let folder = tempfile::tempdir().unwrap();
            let mut command = Command::new("sh");
            command.args(["-c", script, &failures.to_string()]).current_dir(&folder);

            let last = run_until_success(&mut command, LIMIT, &[Duration::ZERO; 2]);

            assert_eq!((last.stdout.len(), last.status.success()), (attempts, succeeds), "{failures} failures");
        }
    }
}
