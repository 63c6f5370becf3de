//! Records the outcome of each story that ran, for the document of results.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Mutex;

use waybill_compat_tests::suite::{Expectation, Expectations, Form, Results};

/// A client's stories, with what was seen where one failed.
type Stories = BTreeMap<String, Option<String>>;

/// By client and its version.
static TOLD: Mutex<BTreeMap<(String, String), Stories>> = Mutex::new(BTreeMap::new());

/// Runs a story, and writes the client's file of results anew with how it ended. It has passed if it has on every
/// network.
pub fn record(client: &str, version: String, story: &str, run: impl FnOnce()) {
    let panic = catch_unwind(AssertUnwindSafe(run)).err();
    let failure = panic.as_ref().map(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        message.unwrap_or("a panic without words").to_owned()
    });
    let mut told = TOLD.lock().expect("no panic under this lock");
    let stories = told.entry((client.to_owned(), version.clone())).or_default();
    let known = stories.entry(story.to_owned()).or_default();
    *known = known.take().or(failure);
    let expected: Expectations = stories.keys().map(|story| (story.clone(), Expectation::Pass)).collect();
    let passed = stories.iter().filter(|(_, failure)| failure.is_none()).map(|(story, _)| story.clone()).collect();
    let not_passed = stories.iter().filter_map(|(story, failure)| Some((story.clone(), failure.clone()?))).collect();
    Results { suite: format!("matrix-{client}"), version, form: Form::asked_for(), passed, not_passed }
        .write(&expected);
    drop(told);
    if let Some(panic) = panic {
        resume_unwind(panic);
    }
}
