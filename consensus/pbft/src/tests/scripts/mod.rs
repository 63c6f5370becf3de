//! Golden scripts: the protocol's hard cases in readable form. Each `.txt` file in this directory is a list of
//! commands. Each is followed by its effects, indented, one line per transition.
//!
//! A script whose run differs from the recording fails and shows the difference. If the difference is intended, run
//! `WAYBILL_PBFT_RECORD=1 cargo test -p waybill-pbft --lib scripts` and review `git diff`.
//!
//! Regardless of the recording, each command is followed by a check that no two correct ledgers differ, and that no
//! correct node has signed conflicting votes.
//!
//! # Commands
//! | command | does |
//! |---|---|
//! | `cluster 4 [interval 8] [status 4000]` | begins anew: so many replicas, s2 executed and stable, in view 0. The primary of view v is v mod n. Replicas that wait repeat themselves every 250 ms, or as said |
//! | `submit 1 2` | the shells of these nodes submit an envelope each |
//! | `deliver` | everything under way arrives, and all that follows from it |
//! | `deliver 1 -> * PREPARE s3` | only what matches arrives; all else waits |
//! | `lose`, `hold`, `allow` and a pattern | from now on such messages get lost, wait, arrive; the last rule that matches decides |
//! | `cut 1,2` | everything from and to these nodes gets lost |
//! | `release`, `heal` | forgets all rules; and all ends learn that something may have been lost |
//! | `pass 500 ms` | time passes; timers fire and messages arrive |
//! | `disk 1 slow`, `write 1`, `persist 1` | its disk reports nothing any more; what it was given is written now; it is durable now |
//! | `crash 1 [after 3 outputs] [keeping all]` | it stops, now or when it has performed so many more outputs. Its disk loses what it has not reported, or happens to keep it |
//! | `stop 1` | its machine stops: what is not durable is gone, written or not |
//! | `faulty 1` | from now on it says what is forged, and nothing else |
//! | `restart 1` | it starts from its journal and its ledger; its links come back |
//! | `body A = 1/0 flag` | names a body: the first envelope of node 1, and the checkpoint flag |
//! | `forge 0 -> 1,2 PREPARE v0 s3 A` | a faulty node says something, signed with its own key |
//! | `show only 1`, `hide STATUS,LOST`, `show all`, `show writes` | what is logged; lost messages are hidden by `LOST` |
//! | `state` | where everyone is |
//!
//! # Log
//! `1 -> all PREPARE v0 s3 a3f1` is sent; unless a rule says otherwise it arrives. `{1/0 flag}` is a body's content, `null`
//! the null request, `-- 400 ms` the time since the beginning, before what happened then. What a node writes to its
//! journal is logged if its disk is slow, or after `show writes`.

mod diff;
mod forge;
mod notation;
mod runner;

pub(in crate::tests) use runner::ledger_led_by_its_views;

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use std::{env, fs, path::PathBuf};

/// Generates a test for each script, and one that checks that none is missing from the list.
macro_rules! scripts {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                check(stringify!($name));
            }
        )*

        #[test]
        fn every_script_is_run() {
            let named: BTreeSet<String> = [$(stringify!($name)),*].map(|name| format!("{name}.txt")).into();
            let entries = fs::read_dir(directory()).unwrap();
            let files = entries.map(|entry| entry.unwrap().file_name().to_string_lossy().to_string());
            assert_eq!(named, files.filter(|name| name.ends_with(".txt")).collect());
        }
    };
}

scripts! {
    a_round
    each_vote_waits_for_its_record
    one_executes_and_all_others_change_view
    a_null_request_between_two_prepared_sequences
    two_faulty_primaries_in_a_row
    equivocation_to_every_split_of_the_backups
    a_machine_stops_behind_an_early_vote
    a_lost_last_commit
    a_lost_last_checkpoint
    a_silent_new_primary
    an_invalid_new_primary
    a_faulty_backup_hides_its_certificate
    a_faulty_backup_signs_twice
    a_backup_crashes_at_every_boundary
    the_primary_crashes_at_every_boundary
    the_primary_omits_one_backup
}

fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/tests/scripts")
}

/// Runs a script and compares, or records.
fn check(name: &str) {
    let path = directory().join(format!("{name}.txt"));
    let recorded = fs::read_to_string(&path).unwrap();
    let run = runner::run(&recorded);
    if run == recorded {
        return;
    }
    if env::var_os("WAYBILL_PBFT_RECORD").is_some() {
        fs::write(&path, run).unwrap();
        return;
    }
    panic!(
        "{name}.txt went differently:\n\n{}\nIf you understand why, and it is meant, record it:\n\
         WAYBILL_PBFT_RECORD=1 cargo test -p waybill-pbft --lib scripts::{name}\n",
        diff::lines(&recorded, &run)
    );
}
