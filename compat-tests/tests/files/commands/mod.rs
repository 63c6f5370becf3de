//! Tests `waybill file`, and how commands log in.

mod everyday;
mod kills;
mod logins;
mod order;
mod page;
mod valve;
mod versions;
mod waiting;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;
use waybill_compat_tests::binary;
use waybill_compat_tests::command::{self, Finished};
use waybill_compat_tests::harness::{BackgroundProcess, Harness};
use waybill_compat_tests::wait::LIMIT;

const MIB: usize = 1 << 20;

/// Somebody with a working directory, who types commands. Their words are separated by single spaces.
struct User {
    dir: TempDir,
    server: String,
}

impl User {
    fn at(server: &str) -> Self {
        User { dir: TempDir::new().unwrap(), server: server.into() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), bytes).unwrap();
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    fn entries(&self, folder: &str) -> Vec<String> {
        let names = fs::read_dir(self.path(folder)).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    }

    fn command(&self, line: &str) -> Command {
        let mut command = binary::command(&["file"]);
        if !self.server.is_empty() {
            command.args(["--bootstrap-server", &self.server]);
        }
        if self.path("client.properties").exists() {
            command.args(["--command-config", "client.properties"]);
        }
        command.args(line.split(' ')).current_dir(&self.dir);
        command
    }

    fn run(&self, line: &str, stdin: &[u8]) -> Finished {
        command::run(&mut self.command(line), stdin, LIMIT)
    }

    #[track_caller]
    fn succeeds(&self, line: &str, saying: &str) {
        let done = self.run(line, &[]).expect_success(line);
        assert!((done.text() + &done.stderr).contains(saying), "{line}: {}{}", done.text(), done.stderr);
    }

    #[track_caller]
    fn fails(&self, line: &str, saying: &str) -> String {
        let done = self.run(line, &[]);
        assert!(
            matches!(done.status.code(), Some(1 | 2)) && done.stderr.contains(saying),
            "{line}: {}{}",
            done.text(),
            done.stderr
        );
        done.stderr
    }

    fn list(&self, what: &str) -> Vec<Value> {
        let listed = self.run(&format!("ls {what} --json"), &[]).expect_success("ls").text();
        listed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn start(&self, line: &str) -> BackgroundProcess {
        Harness::new().start_redirected("file.log", &mut self.command(line), |file| _ = file.stdin(Stdio::piped()))
    }
}

/// Bytes of which no two chunks are alike.
fn content(size: usize, seed: u8) -> Vec<u8> {
    let mut bytes = vec![seed; size + 8];
    (0..size).step_by(1000).for_each(|at| bytes[at..at + 8].copy_from_slice(&(at as u64).to_le_bytes()));
    bytes.truncate(size);
    bytes
}
