//! Runs a client's own test suite against Waybill, and compares each test's result with the expected one.
//!
//! A list names every test of the suite, one per line: `<name> smoke`, `<name> pass` or `<name> fail <why>`. The set of
//! passing tests only grows: a listed one that fails is our bug, and one that passes unexpectedly should be marked as
//! passing.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::json;

use crate::client::{compat_directory, full_demanded};

/// Names of tests, separated by commas.
const ONLY: &str = "WAYBILL_COMPAT_ONLY";

/// What is expected of one test.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Expectation {
    /// It passes, also in the short form of a run.
    Smoke,
    /// It passes.
    Pass,
    /// It fails, for this reason.
    Fail(String),
}

/// The list of a suite.
#[derive(Clone, Debug)]
pub struct Expectations(BTreeMap<String, Expectation>);

/// How much of a suite is run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// What takes two or three minutes.
    Smoke,
    /// All of it, those tests too that are not expected to pass.
    Full,
    /// The tests named in `WAYBILL_COMPAT_ONLY`. The others keep their stored results.
    Selected,
}

/// The results of a run.
#[derive(Clone, Debug)]
pub struct Results {
    /// The suite's name, and the name of the file that is written.
    pub suite: String,
    /// The client's version.
    pub version: String,
    /// How much was run.
    pub form: Form,
    /// The tests that passed.
    pub passed: BTreeSet<String>,
    /// Those that were run and did not, with what was seen.
    pub not_passed: BTreeMap<String, String>,
}

impl Form {
    /// Smoke, unless everything or a selection is demanded.
    pub fn asked_for() -> Self {
        if env::var_os(ONLY).is_some() {
            Form::Selected
        } else if full_demanded() {
            Form::Full
        } else {
            Form::Smoke
        }
    }

    fn name(self) -> &'static str {
        match self {
            Form::Smoke => "smoke",
            Form::Full => "full",
            Form::Selected => "partial",
        }
    }
}

impl Expectations {
    /// Parses a list. Panics on a malformed line, so that no test goes without an expectation unnoticed.
    pub fn parse(list: &str) -> Self {
        let mut tests = BTreeMap::new();
        for line in list.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (name, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
            let expectation = match rest.trim().split_once(char::is_whitespace) {
                None if rest.trim() == "smoke" => Expectation::Smoke,
                None if rest.trim() == "pass" => Expectation::Pass,
                Some(("fail", why)) => Expectation::Fail(why.trim().to_owned()),
                _ => panic!("no line of a list: {line:?}"),
            };
            let before = tests.insert(name.to_owned(), expectation);
            assert!(before.is_none(), "{name} is on the list twice");
        }
        Self(tests)
    }

    /// Those to run in this form, in order. Panics if a selected test is not on the list.
    pub fn to_run(&self, form: Form) -> Vec<String> {
        if form == Form::Selected {
            let selected: BTreeSet<String> = env::var(ONLY).unwrap_or_default().split(',').map(Into::into).collect();
            for name in &selected {
                assert!(self.0.contains_key(name), "{ONLY} names {name:?}, which this suite does not have");
            }
            return selected.into_iter().collect();
        }
        let wanted = self.0.iter().filter(|(_, expected)| form == Form::Full || **expected == Expectation::Smoke);
        wanted.map(|(name, _)| name.clone()).collect()
    }

    /// Every test with what is expected of it.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Expectation)> {
        self.0.iter().map(|(name, expectation)| (name.as_str(), expectation))
    }

    /// What is expected of this test. Panics if the list does not know it.
    #[track_caller]
    pub fn of(&self, name: &str) -> &Expectation {
        self.0.get(name).unwrap_or_else(|| panic!("{name} is not on the list"))
    }

    /// Whether this test is to pass.
    #[track_caller]
    pub fn passes(&self, name: &str) -> bool {
        !matches!(self.of(name), Expectation::Fail(_))
    }
}

impl Results {
    /// Writes the results, prints unexpected passes, and panics if a test that should pass failed.
    #[track_caller]
    pub fn settle(&self, expected: &Expectations) {
        let file = self.write(expected);
        println!("{}: {} passed, {} did not; {}", self.suite, self.passed.len(), self.not_passed.len(), file.display());
        for name in self.passed.iter().filter(|name| !expected.passes(name)) {
            println!("{}: {name} passes now: add it to the list", self.suite);
        }
        let missed: Vec<_> = self.not_passed.iter().filter(|(name, _)| expected.passes(name)).collect();
        assert!(missed.is_empty(), "{}: these are to pass and do not: {missed:#?}", self.suite);
    }

    /// Writes them for the document of results. The reasons are those of the list, where it has one.
    pub fn write(&self, expected: &Expectations) -> PathBuf {
        let folder = compat_directory().join("results");
        fs::create_dir_all(&folder).expect("a folder in target/");
        let file = folder.join(format!("{}.json", self.suite));
        let Stored { mut passed, mut not_passed, .. } = self.kept(&file).unwrap_or_default();
        passed.extend(self.passed.iter().cloned());
        for (name, seen) in &self.not_passed {
            not_passed.insert(name.clone(), format!("is to pass, and did not: {seen}"));
        }
        for (name, reason) in &mut not_passed {
            if let Some(Expectation::Fail(why)) = expected.0.get(name) {
                reason.clone_from(why);
            }
        }
        let completed = self.form == Form::Selected && passed.len() + not_passed.len() == expected.0.len();
        let form = if completed { Form::Full } else { self.form };
        let text = serde_json::to_string_pretty(&json!({
            "suite": self.suite,
            "version": self.version,
            "form": form.name(),
            "passed": passed,
            "not_passed": not_passed,
        }))
        .expect("strings are JSON");
        fs::write(&file, text + "\n").unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        file
    }

    /// The stored results of the tests that a selection left out.
    fn kept(&self, file: &Path) -> Option<Stored> {
        let mut stored: Stored = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
        for name in self.passed.iter().chain(self.not_passed.keys()) {
            stored.passed.remove(name);
            stored.not_passed.remove(name);
        }
        (self.form == Form::Selected && stored.version == self.version).then_some(stored)
    }
}

#[derive(Default, Deserialize)]
struct Stored {
    version: String,
    passed: BTreeSet<String>,
    not_passed: BTreeMap<String, String>,
}

impl FromIterator<(String, Expectation)> for Expectations {
    fn from_iter<Tests: IntoIterator<Item = (String, Expectation)>>(tests: Tests) -> Self {
        Self(tests.into_iter().collect())
    }
}
