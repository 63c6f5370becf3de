//! Runs franz-go's own tests of share groups, unmodified.
//!
//! They come from the module version that the client matrix pins, and run against one node. On a busy machine, the four
//! nodes of `waybill dev` answer so slowly that the members in `TestShareGroupETL` keep losing their locks, and then
//! get their records one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use waybill_compat_tests::client::Client;
use waybill_compat_tests::command;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::suite::{Expectations, Form, Results};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::LIMIT;

/// Share tests whose names begin like this use no broker.
const WITHOUT_BROKER: [&str; 2] = ["TestAudit", "TestOptValues"];

/// `TestShareGroupETL` gives up by itself after four minutes.
const TEST_LIMIT: Duration = Duration::from_secs(420);

#[test]
#[ignore = "needs Go"]
fn its_share_tests_pass_as_listed() {
    let expected = Expectations::parse(include_str!("franz_go.txt"));
    let program = built();
    let listed: BTreeSet<String> = expected.iter().map(|(name, _)| name.to_owned()).collect();
    assert_eq!(share_tests(&program), listed, "the list names every share test of this version");

    let form = Form::asked_for();
    let _turn = turn::take();
    let machine = Machine::founder("acme");
    let mut passed = BTreeSet::new();
    let mut not_passed = BTreeMap::new();
    for test in expected.to_run(form) {
        match run(&program, &machine, &test, 20_000) {
            Ok(()) => _ = passed.insert(test),
            Err(why) => _ = not_passed.insert(test, why),
        }
    }
    let version = Client::named("franz-go").version();
    Results { suite: "franz-go-share".to_owned(), version, form, passed, not_passed }.settle(&expected);
    stop(machine);
}

/// `just full` runs this, and `.ci/full` does not.
mod full_run {
    use super::*;

    #[test]
    #[ignore = "needs Go; slow: takes minutes"]
    fn its_chain_of_share_groups_carries_half_a_million_records() {
        let program = built();
        let _turn = turn::take();
        let machine = Machine::founder("acme");
        assert_eq!(run(&program, &machine, "TestShareGroupETL", 500_000), Ok(()));
        stop(machine);
    }
}

/// The test program of the package `kgo`.
pub fn built() -> PathBuf {
    let installed = Client::named("franz-go").installed();
    installed.go(&["test", "-c", "-vet=off", "-o", "kgo.test", "github.com/twmb/franz-go/pkg/kgo"]);
    installed.folder().join("kgo.test")
}

fn share_tests(program: &Path) -> BTreeSet<String> {
    let list = command::run(Command::new(program).args(["-test.list", "Share"]), b"", LIMIT);
    let names = list.expect_success("the list of tests").text();
    let uses_broker = |name: &&str| !WITHOUT_BROKER.iter().any(|start| name.starts_with(start));
    names.lines().filter(uses_broker).map(str::to_owned).collect()
}

/// A test that skips itself has not passed. Only `TestShareGroupETL` heeds the number of records.
fn run(program: &Path, machine: &Machine, test: &str, records: usize) -> Result<(), String> {
    let mut command = Command::new(program);
    command.args(["-test.v", "-test.run", &format!("^{test}$")]);
    // Go's own limit fails one test, and that of `command::run` the whole story.
    command.arg(format!("-test.timeout={}s", TEST_LIMIT.as_secs()));
    command.env("KGO_SEEDS", machine.kafka()).env("KGO_TEST_RF", "1");
    command.env("KGO_TEST_RECORDS", records.to_string());
    let finished = command::run(&mut command, b"", TEST_LIMIT + LIMIT);
    let said = finished.text();
    println!("{said}");
    if finished.status.success() && said.contains(&format!("--- PASS: {test} ")) {
        return Ok(());
    }
    println!("{}", finished.stderr);
    let messages: Vec<&str> = said.lines().map(str::trim).filter(|line| line.contains("_test.go:")).collect();
    Err(format!("{}: {}", finished.status, messages.join("; ")))
}

fn stop(mut machine: Machine) {
    assert!(!machine.node().log().contains("panicked"), "franz-go's tests made the node panic");
    machine.terminate();
}
