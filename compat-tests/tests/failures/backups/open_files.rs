//! Tests that `waybill recover` replaces no node because it has run out of file descriptors, wherever that happens.

use std::fs;
use std::process::Command;

use waybill_compat_tests::companies::{Machine, at_home};
use waybill_compat_tests::librdkafka::{produce_texts, read_all, texts};
use waybill_compat_tests::wait::LIMIT;
use waybill_compat_tests::{binary, command};

#[test]
fn a_recovery_without_enough_open_files_refuses_and_the_node_goes_on() {
    let mut acme = Machine::founder("acme");
    produce_texts(&acme.kafka(), "notes", &["private"]);
    acme.says("backup backup");
    acme.terminate();
    let owner = || fs::read_to_string(acme.path("node/keys/node")).expect("a node's keys");
    let before = owner();

    let mut remedies = 0;
    let is_enough = |limit: &u32| {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("ulimit -n {limit}; exec \"$0\" recover --dir node --yes")]).arg(binary::waybill());
        at_home(&mut shell, &acme.path(""));
        let finished = command::run(&mut shell, b"", LIMIT);
        assert!(!finished.text().contains("successor") && owner() == before, "with {limit} files: {finished:?}");
        remedies += u32::from(finished.stderr.contains("`ulimit -n`"));
        finished.status.success()
    };
    (8..200).find(is_enough).expect("a limit that is enough");
    assert!(remedies > 0, "no refusal has said what to do");

    acme.start();
    assert_eq!(texts(&read_all(&acme.kafka(), "notes", &[0], 1)), ["private"]);
}
