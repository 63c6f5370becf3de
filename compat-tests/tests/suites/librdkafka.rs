//! Runs librdkafka's own test suite, from the sources that the crate `rdkafka-sys` ships.
//!
//! The suite's tests are numbered. 93 numbers have tests that need a broker, do not disrupt the network, and are not
//! known issues of librdkafka. `compat-tests/librdkafka/tests.txt` lists those tests. Each number runs in its own
//! process, as librdkafka's authors run a single one. A number passes when its process exits successfully and its
//! report says PASSED for each of its tests. A skipped test has not passed.
//!
//! The suite's quick mode (`-Q`) is never used, because it makes tests return at once and still print PASSED.

mod build;
mod logins;
mod relay;
mod run;
mod setup;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::thread;

use waybill_compat_tests::network::Data;
use waybill_compat_tests::suite::{Expectation, Expectations, Form, Results};

use build::Suite;
use run::{Mode, Runner, Verdict};

/// How many processes run at a time: most tests wait most of the time.
const AT_A_TIME: usize = 3;

/// These take minutes, and are begun first.
const SLOWEST: [&str; 3] = ["0113", "0150", "0139"];

/// Each of these gets a network to itself: 0001 and 0055 measure latency, 0077 allows 30 s to compact 40,000 records,
/// and 0081 deletes ACLs by wildcard and creates hundreds of partitions.
const ALONE: [&str; 4] = ["0001", "0055", "0077", "0081"];

#[test]
#[ignore = "needs libssl-dev, libcurl4-openssl-dev, zlib1g-dev and rapidjson-dev; slow: builds librdkafka"]
fn its_own_tests_pass_as_listed() {
    story(Mode::Plain, include_str!("../../librdkafka/tests.txt"));
}

#[test]
#[ignore = "needs libssl-dev, libcurl4-openssl-dev, zlib1g-dev and rapidjson-dev; slow: builds librdkafka"]
fn its_own_tests_pass_as_listed_with_idempotent_producers() {
    story(Mode::Idempotent, include_str!("../../librdkafka/tests-idempotent.txt"));
}

pub fn build() {
    Suite::shared();
}

fn story(mode: Mode, list: &str) {
    let by_test = Expectations::parse(list);
    let expected = by_number(&by_test);
    let form = Form::asked_for();
    let numbers = expected.to_run(form);
    let suite = Suite::shared();
    // No test of the short form asks for Kafka's tools.
    let runner = Runner::new(suite, mode, (form != Form::Smoke).then(|| suite.kafka()), &by_test);
    let (alone, together): (Vec<_>, Vec<_>) = numbers.into_iter().partition(|number| ALONE.contains(&number.as_str()));
    let mut verdicts = run_all(&runner, together);
    for number in alone {
        verdicts.extend(run_all(&runner, vec![number]));
    }
    let mut passed = BTreeSet::new();
    let mut not_passed = BTreeMap::new();
    for (number, verdict) in verdicts {
        match verdict {
            Verdict::Passed => _ = passed.insert(number),
            Verdict::NotPassed { why, log } => {
                if expected.passes(&number) {
                    println!("--- {number}: {why}; the end of {}\n{}---", log.display(), run::tail(&log));
                }
                not_passed.insert(number, why);
            }
        }
    }
    Results { suite: mode.suite_name().to_owned(), version: suite.version.clone(), form, passed, not_passed }
        .settle(&expected);
}

/// On a new network.
fn run_all(runner: &Runner<'_>, mut numbers: Vec<String>) -> BTreeMap<String, Verdict> {
    let data = Data::new();
    let network = setup::start(&data);
    numbers.sort_by_key(|number| !SLOWEST.contains(&number.as_str()));
    let waiting = Mutex::new(numbers.into_iter());
    let verdicts = Mutex::new(BTreeMap::new());
    thread::scope(|scope| {
        for _ in 0..AT_A_TIME {
            scope.spawn(|| {
                loop {
                    let next = waiting.lock().expect("no panic under this lock").next();
                    let Some(number) = next else { break };
                    let verdict = runner.run(&number, &network);
                    println!("{number} {verdict}");
                    verdicts.lock().expect("no panic under this lock").insert(number, verdict);
                }
            });
        }
    });
    let verdicts = verdicts.into_inner().expect("no panic under this lock");
    if verdicts.values().any(|verdict| *verdict != Verdict::Passed) {
        data.harness().keep_logs();
    }
    verdicts
}

/// What is expected of a number: to pass, if all of its tests are.
fn by_number(by_test: &Expectations) -> Expectations {
    let mut numbers: BTreeMap<&str, Vec<&Expectation>> = BTreeMap::new();
    for (test, expectation) in by_test.iter() {
        numbers.entry(run::number_of(test)).or_default().push(expectation);
    }
    let merged = numbers.into_iter().map(|(number, expectations)| {
        let reasons: Vec<&str> = expectations
            .iter()
            .filter_map(|expectation| match expectation {
                Expectation::Fail(why) => Some(why.as_str()),
                _ => None,
            })
            .collect();
        let merged = if !reasons.is_empty() {
            Expectation::Fail(reasons.join(" "))
        } else if expectations.iter().all(|expectation| **expectation == Expectation::Smoke) {
            Expectation::Smoke
        } else {
            Expectation::Pass
        };
        (number.to_owned(), merged)
    });
    merged.collect()
}
