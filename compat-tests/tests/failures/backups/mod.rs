//! Tests backups and restores.
//!
//! A node is killed and its directory is deleted. `waybill restore` and the root then create its successor from what
//! `waybill backup` has written.

mod destination;
mod groups;
mod open_files;
mod schemas;
mod snapshot;
mod two_companies;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use waybill_compat_tests::command::{self, Finished};
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, http, operator, wire};

use crate::failures::steps::Story;

const GAP: i64 = 2_000_000_000;
const BY_OWNER: (&str, &str) = ("waybill.ordering", "owner");

/// Topics are private until they are shared, as after `waybill init`.
fn configure(organisations: &Organisations, name: &str) {
    let text = fs::read_to_string(organisations.config(name)).expect("a configuration");
    fs::write(organisations.config(name), text.replace("default.readers", "# default.readers"))
        .expect("a file of ours");
    organisations.configure(name, "super.users = 'User:ANONYMOUS'\nlog.cleaner.backoff.ms = 200");
}

impl Story<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary::waybill());
        command.args(line.split_whitespace()).current_dir(self.organisations.path());
        command.env("XDG_STATE_HOME", self.organisations.path().join("state"));
        command
    }

    fn run(&self, line: &str) -> Finished {
        self.run_with(line, &[])
    }

    fn run_with(&self, line: &str, variables: &[(&str, String)]) -> Finished {
        let ended = command::run(self.command(line).envs(variables.iter().cloned()), b"", 2 * LIMIT);
        println!("$ waybill {line}\n{}{}", ended.text(), ended.stderr);
        ended
    }

    /// Runs a command against a node.
    fn at(&self, name: &str, line: &str) -> Finished {
        self.run(&format!("{line} --node {}", self.organisations.http(name)))
    }

    #[track_caller]
    fn is_refused(&self, ended: Finished, reason: &str) {
        assert!(ended.status.code() == Some(1) && ended.stderr.contains(reason), "not {reason:?}: {}", ended.stderr);
    }

    /// Into `NAME.backup`.
    fn back_up(&self, name: &str) -> String {
        self.at(name, &format!("backup {name}.backup")).expect_success("the backup").text()
    }

    /// Only the root is left, as `NAME.root`.
    fn lose(&mut self, name: &str) {
        take(&mut self.nodes, name).kill();
        let dir = self.organisations.path().join(name);
        if dir.join("root").exists() {
            fs::rename(dir.join("root"), dir.with_extension("root")).expect("a root");
        }
        fs::remove_dir_all(dir).expect("its disk");
    }

    fn restore(&self, name: &str, options: &str) -> Finished {
        self.run(&format!("restore {name}.backup --root {name}.root --dir {name} {options}"))
    }

    fn resume(&mut self, name: &'static str) {
        self.nodes.push(self.organisations.spawn(name));
        self.nodes[self.nodes.len() - 1].wait_until_ready();
    }

    fn share(&self, owner: &str, topic: &str, settings: &[(&str, &str)], readers: &[&str]) {
        let kafka = self.organisations.kafka(owner);
        create_topic(&kafka, topic, 1, settings).expect("a new topic");
        readers.iter().for_each(|reader| wire::set_read_acl(&kafka, &format!("Org:{reader}"), topic, true));
    }

    fn erase(&self, name: &str, topic: &str, offset: i64) {
        operator::erase(&self.organisations.http(name), topic, 0, &offset.to_string());
    }

    fn is_ready_with(&self, name: &str, wanted: impl Fn(&str) -> bool) {
        eventually("/readyz says so", LIMIT, || {
            http::get(&self.organisations.http(name), "/readyz").filter(|it| wanted(&it.1))
        });
    }

    /// Returns what the verifier says.
    fn verified_receipt(&self, name: &str, topic: &str, offset: i64) -> String {
        let export = format!("receipt export --topic {topic} --partition 0 --offset {offset} -o r.receipt");
        eventually("a receipt", LIMIT, || self.at(name, &export).status.success().then_some(()));
        self.run("receipt verify r.receipt --genesis genesis.json").expect_success("the receipt").text()
    }
}

/// The pieces of a backup, the smallest first.
fn pieces(backup: &Path) -> Vec<(u64, PathBuf)> {
    let files = fs::read_dir(backup.join("pieces")).into_iter().flatten().flatten();
    let mut pieces: Vec<_> = files.filter_map(|file| Some((file.metadata().ok()?.len(), file.path()))).collect();
    pieces.sort();
    pieces
}
