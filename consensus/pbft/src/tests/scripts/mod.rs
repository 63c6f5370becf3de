//! Runs the golden scripts, which show the protocol's hard cases in readable form. Each `.txt` file in this directory
//! is a list of commands. Each command is followed by its effects, indented, one line per transition.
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
//! | `cluster 4 [interval 8] [status 4000]` | starts a new cluster of this many replicas, in view 0, with s2 executed and stable. The primary of view v is v mod n. Waiting replicas resend their status every 250 ms, or at the given interval |
//! | `submit 1 2` | the shells of these nodes submit an envelope each |
//! | `deliver` | all messages in flight arrive, and so do all that they cause |
//! | `deliver 1 -> * PREPARE s3` | only the matching messages arrive; the others wait |
//! | `lose`, `hold`, `allow` and a pattern | from now on the matching messages are lost, wait or arrive; the last rule that matches decides |
//! | `cut 1,2` | everything from and to these nodes gets lost |
//! | `release`, `heal` | both drop all rules; `heal` also tells every replica that messages may have been lost |
//! | `pass 500 ms` | time passes; timers fire and messages arrive |
//! | `disk 1 slow`, `write 1`, `persist 1` | the node's disk stops reporting; its pending records become written; they become durable |
//! | `crash 1 [after 3 outputs] [keeping all]` | the node crashes, now or after this many more outputs. Its disk loses the records that it has not reported, unless it is `keeping all` |
//! | `stop 1` | the node's machine stops: every record that is not durable is lost, even if it was written |
//! | `faulty 1` | from now on the node sends only forged messages |
//! | `restart 1` | the node starts from its journal and its ledger, and its links come back |
//! | `body A = 1/0 flag` | names a body: the first envelope of node 1, and the checkpoint flag |
//! | `forge 0 -> 1,2 PREPARE v0 s3 A` | a faulty node sends this message, signed with its own key |
//! | `show only 1`, `hide STATUS,LOST`, `show all`, `show writes` | chooses what is logged; lost messages are hidden by `LOST` |
//! | `state` | logs each replica's state |
//!
//! # Log
//! `1 -> all PREPARE v0 s3 a3f1` means that this message was sent; unless a rule says otherwise it arrives.
//! `{1/0 flag}` is a body's content, and `null` is the null request. `-- 400 ms` gives the time since the start, for
//! the lines that follow it. What a node writes to its journal is logged if its disk is slow, or after `show writes`.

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
