//! Tests `waybill topic` and `waybill group`, with librdkafka at the other end.

mod breaks;
mod groups;
mod managing;
mod permissions;
mod records;

use std::process::Command;

use serde_json::Value;
use waybill_compat_tests::binary;
use waybill_compat_tests::command::{self, Finished};
use waybill_compat_tests::wait::LIMIT;

/// Somebody who runs commands with these options for their node. Words are split at white space.
struct User(String);

impl User {
    fn at(brokers: &str) -> Self {
        User(format!("--bootstrap-server {brokers}"))
    }

    fn command(&self, words: &str) -> Command {
        binary::command(&Vec::from_iter(words.split_whitespace().chain(self.0.split_whitespace())))
    }

    fn run(&self, words: &str, input: &[u8]) -> Finished {
        command::run(&mut self.command(words), input, LIMIT)
    }

    /// The standard output of a command that must succeed.
    #[track_caller]
    fn says(&self, words: &str) -> String {
        self.run(words, b"").expect_success(words).text()
    }

    #[track_caller]
    fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.says(&format!("{words} --json"))).expect("JSON")
    }

    /// `topic produce`, which must succeed.
    #[track_caller]
    fn sends(&self, words: &str, input: impl AsRef<[u8]>) -> String {
        self.run(&format!("topic produce {words}"), input.as_ref()).expect_success(words).text()
    }

    /// The lines of `topic consume`, joined by spaces.
    #[track_caller]
    fn reads(&self, words: &str) -> String {
        Vec::from_iter(self.says(&format!("topic consume {words}")).lines()).join(" ")
    }

    /// Runs a command that must fail with this reason, and returns its standard output.
    #[track_caller]
    fn fails(&self, words: &str, input: &str, reason: &str) -> String {
        let finished = self.run(words, input.as_bytes());
        assert!(!finished.status.success() && finished.stderr.contains(reason), "{words}: {reason}? {finished:?}");
        finished.text()
    }

    /// Runs a command on a terminal, at which `typed` is typed.
    fn on_terminal(&self, words: &str, typed: &str) -> Finished {
        command::require(&["script", "--version"], "util-linux's script");
        let mut script = Command::new("script");
        script.args(["-qec", &format!(r#""$PROGRAM" {words} {}"#, self.0), "/dev/null"]);
        command::run(script.env("PROGRAM", binary::waybill()).env("SHELL", "/bin/sh"), typed.as_bytes(), LIMIT)
    }
}

/// Whether a line of a table has exactly these cells at its start.
fn has_row(table: &str, cells: &str) -> bool {
    let cells = Vec::from_iter(cells.split(' '));
    table.lines().any(|line| Vec::from_iter(line.split_whitespace()).starts_with(&cells))
}
