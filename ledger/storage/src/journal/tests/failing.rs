//! These tests cover a failing disk and a bug in the writer.
//!
//! In either case the process must abort at once, log the reason, and never report the record as durable.

use super::*;
use crate::vital::child;

/// Fails at one step.
#[derive(Debug)]
struct Refusing(Step);

impl Probe for Refusing {
    fn before(&self, step: Step, _: Tail<'_>) -> io::Result<()> {
        if step == self.0 { Err(io::Error::from_raw_os_error(28)) } else { Ok(()) }
    }
}

#[derive(Debug)]
struct Panicking;

impl Probe for Panicking {
    fn before(&self, _: Step, _: Tail<'_>) -> io::Result<()> {
        panic!("a bug")
    }
}

/// What a child does. It says so if it is told that its record is durable.
fn append_and_fail(case: String, dir: PathBuf) {
    let probe: Option<Arc<dyn Probe>> = match case.as_str() {
        "write" => Some(Arc::new(Refusing(Step::Write))),
        "sync" => Some(Arc::new(Refusing(Step::Sync))),
        "panic" | "panic without sync" => Some(Arc::new(Panicking)),
        _ => None,
    };
    let (journal, _) = open_with(&dir, Options { probe, ..options() }).unwrap();
    println!("memory {:?}", journal.memory());
    match case.as_str() {
        "killed" => journal.append_lazily(STREAM, vec!["a vote".into()], |_| std::process::abort()).unwrap(),
        "panic without sync" => journal.append_lazily(STREAM, vec!["a vote".into()], |_| {}).unwrap(),
        _ => {
            append(&journal, "a vote");
            println!("told that it is durable");
        }
    }
}

#[test]
fn a_write_or_a_sync_that_fails_ends_the_process_before_anybody_is_told() {
    if let Some((case, dir)) = child::case() {
        return append_and_fail(case, dir);
    }
    for step in ["write", "sync"] {
        let log = child::aborts(step, TempDir::new().unwrap().path());
        assert!(log.contains(&format!("cannot {step}")) && !log.contains("told that"), "{log}");
    }
}

#[test]
fn a_panic_of_the_writer_ends_the_process_with_its_name_in_the_log() {
    if let Some((case, dir)) = child::case() {
        return append_and_fail(case, dir);
    }
    let log = child::aborts("panic", TempDir::new().unwrap().path());
    assert!(log.contains("aborting thread=\"journal-test\" reason=\"a bug\"") && !log.contains("told that"), "{log}");
    // Such an append is written by its caller, if the writer's thread is idle.
    let log = child::aborts("panic without sync", TempDir::new().unwrap().path());
    assert!(log.contains("aborting thread=") && log.contains("reason=\"a bug\""), "{log}");
}

#[test]
fn a_segment_that_cannot_be_created_ends_the_process() {
    if let Some((_, dir)) = child::case() {
        let (journal, _) = open(&dir).unwrap();
        fs::remove_dir_all(&dir).unwrap();
        append(&journal, vec![1; 100_000]);
        return;
    }
    child::aborts("gone", TempDir::new().unwrap().path());
}

#[test]
fn what_was_written_is_remembered_after_the_process_and_not_after_a_failure() {
    if let Some((case, dir)) = child::case() {
        return append_and_fail(case, dir);
    }
    for (case, is_remembered) in [("killed", true), ("write", false), ("sync", false)] {
        let dir = TempDir::new().unwrap();
        let told = child::aborts(case, dir.path());
        let (journal, _) = open(dir.path()).unwrap();
        let now = format!("memory {:?}", journal.memory());
        assert!(told.contains("memory ["), "{case}: {told}");
        assert_eq!(told.contains(&now), is_remembered, "{case}: {told} {now}");
        assert_eq!(format!("memory {:?}", journal.memory()), now);
    }
}
