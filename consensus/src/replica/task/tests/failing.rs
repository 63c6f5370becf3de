//! Tests a disk failure while a replica runs: the process must abort before sending anything that the disk does not
//! hold.

use super::moments::{BEFORE_SYNC, BEFORE_WRITE, Crash, End};
use super::{Cluster, Moment, Stage, Story, run};
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

/// Runs a backup whose disk refuses to do `step` with its first vote.
fn vote_where_the_disk_refuses(step: &'static str) {
    let stage = Stage::new();
    let backup = usize::from(stage.config(0).primary(1));
    let vote = Moment { what: "an accepted proposal", step };
    let moments = run(&stage, Story::Blocks, backup, None);
    let at = moments.iter().position(|moment| *moment == vote).unwrap();
    println!("the disk fails");
    run(&stage, Story::Blocks, backup, Some(Crash { at, end: End::DiskFails }));
    println!("went on");
}

/// Where a record is refused without a fault of the disk, the replica alone ends: it says so, and nothing more.
#[test]
fn a_replica_whose_journal_takes_no_records_stops_and_says_so() {
    let stage = Stage::new();
    let primary = usize::from(stage.config(0).primary(0));
    let mut cluster = Cluster::start(&stage, primary, None);
    cluster.run_until("the first block", Cluster::agrees);
    cluster.close_journal(primary);
    cluster.submit(primary);
    let said = cluster.last_words(primary);
    assert!(!said.iter().any(|kind| kind.contains("pre-prepare")), "{said:?}");
}

/// A replica that continued after losing a record would be Byzantine, and all partitions of the node share the journal.
#[test]
fn a_write_or_a_sync_that_fails_ends_the_replicas_process() {
    const SIGABRT: i32 = 6;
    // The test runs itself as a child process, which this variable tells what fails.
    const FAILS: &str = "WAYBILL_TEST_DISK_FAILS_AT";
    if let Ok(step) = std::env::var(FAILS) {
        return vote_where_the_disk_refuses(if step == "write" { BEFORE_WRITE } else { BEFORE_SYNC });
    }
    for test in ["write", "sync"] {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["a_write_or_a_sync_that_fails_ends_the_replicas_process", "--nocapture"]);
        let output = child.env(FAILS, test).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.signal(), Some(SIGABRT), "{test}: {output:?}");
        assert!(said.contains("the disk fails") && !said.contains("went on"), "{test}: {said}");
    }
}
