//! Runs the commands of `waybill`, each as a coroutine on a simulated machine.

use crate::system::coroutine::{self, Coroutine, Kind};
use crate::system::{Machine, trace};
use std::process::ExitCode;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// A command that has ended.
#[derive(Clone, Debug)]
pub struct Finished {
    /// Whether its exit code is 0.
    pub is_success: bool,
    /// Its exit code.
    pub code: ExitCode,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

impl Finished {
    /// Standard output after a success, and otherwise all that it has said.
    pub fn result(self) -> Result<String, String> {
        if self.is_success { Ok(self.stdout) } else { Err(self.stdout + &self.stderr) }
    }

    /// Panics unless it has failed with exit code 1 and this reason.
    #[track_caller]
    pub fn expect_refusal(&self, reason: &str) {
        assert!(
            self.code == ExitCode::FAILURE && self.stderr.contains(reason),
            "not refused with {reason:?}: {self:?}"
        );
    }
}

/// How much of what a command says goes into the trace.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Echo {
    /// All of it.
    Output,
    /// Only its standard error. The verdict's commands print whole topics.
    Errors,
}

/// Starts a command. A crash of its machine cancels it.
pub fn spawn(machine: &Machine, line: &str, echo: Echo) -> JoinHandle<Finished> {
    let line = line.to_owned();
    machine.spawn(async move {
        let words: Vec<_> = ["waybill"].into_iter().chain(line.split_whitespace()).map(str::to_owned).collect();
        trace::note(format_args!("$ {}", words.join(" ")));
        let (done, finished) = oneshot::channel();
        let command = Coroutine::new(Kind::Command, move || {
            let code = waybill_gateway::cli::run(words);
            let [stdout, stderr] = coroutine::take_output();
            stdout
                .lines()
                .filter(|_| echo == Echo::Output)
                .chain(stderr.lines())
                .for_each(|line| trace::note(format_args!("> {line}")));
            drop(done.send(Finished { is_success: code == ExitCode::SUCCESS, code, stdout, stderr }));
        });
        command.run().await;
        finished.await.expect("a command that has ended has reported")
    })
}
