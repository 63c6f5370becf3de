//! A failing disk: the process aborts at once, logs the reason, and never reports the record as durable.

use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Output};

use super::*;

/// Fails at one step.
#[derive(Debug)]
struct Refusing(Step);

impl Probe for Refusing {
    fn before(&self, step: Step, _: Tail<'_>) -> io::Result<()> {
        if step == self.0 { Err(io::Error::from_raw_os_error(28)) } else { Ok(()) }
    }
}

/// Appends to a disk that refuses this step, and says so if it is told that the record is durable.
fn append_refused_at(step: Step) {
    let dir = std::env::var_os(DIR).unwrap();
    let options = Options { probe: Some(Arc::new(Refusing(step))), ..options() };
    let (journal, _) = open_with(dir.as_ref(), options).unwrap();
    println!("memory {:?}", journal.memory());
    let (send, receive) = mpsc::channel();
    journal.append(STREAM, vec!["a vote".into()], move |_| send.send(()).unwrap()).unwrap();
    // This returns only if the record is wrongly reported as durable. Otherwise the process aborts.
    receive.recv().unwrap();
    println!("told that it is durable");
}

#[test]
#[ignore = "ends its process"]
fn append_where_a_write_fails() {
    append_refused_at(Step::Write);
}

#[test]
#[ignore = "ends its process"]
fn append_where_a_sync_fails() {
    append_refused_at(Step::Sync);
}

#[test]
#[ignore = "ends its process"]
fn append_and_be_killed() {
    let dir = std::env::var_os(DIR).unwrap();
    let (journal, _) = open(dir.as_ref()).unwrap();
    println!("memory {:?}", journal.memory());
    journal.append_lazily(STREAM, vec!["a vote".into()], |_| std::process::abort()).unwrap();
}

/// Tells such a process where its journal is.
const DIR: &str = "WAYBILL_TEST_JOURNAL";

fn in_a_process_of_its_own(test: &str, dir: &TempDir) -> Output {
    let mut command = Command::new(std::env::current_exe().unwrap());
    let test = format!("journal::tests::failing::{test}");
    command.args(["--ignored", "--exact", &test, "--nocapture"]).env(DIR, dir.path()).output().unwrap()
}

#[test]
fn a_write_or_a_sync_that_fails_ends_the_process_before_anybody_is_told() {
    for test in ["append_where_a_write_fails", "append_where_a_sync_fails"] {
        let output = in_a_process_of_its_own(test, &TempDir::new().unwrap());
        assert_eq!(output.status.signal(), Some(6), "{test}: {output:?}");
        assert!(!String::from_utf8_lossy(&output.stdout).contains("told that"), "{test}: {output:?}");
    }
}

#[test]
fn what_was_written_is_remembered_after_the_process_and_not_after_a_failure() {
    let tests =
        [("append_and_be_killed", true), ("append_where_a_write_fails", false), ("append_where_a_sync_fails", false)];
    for (test, is_remembered) in tests {
        let dir = TempDir::new().unwrap();
        let output = in_a_process_of_its_own(test, &dir);
        let (journal, _) = open(dir.path()).unwrap();
        let (told, now) = (String::from_utf8_lossy(&output.stdout), format!("memory {:?}", journal.memory()));
        assert!(told.contains("memory ["), "{test}: {output:?}");
        assert_eq!(told.contains(&now), is_remembered, "{test}: {told} {now}");
        assert_eq!(format!("memory {:?}", journal.memory()), now);
    }
}
