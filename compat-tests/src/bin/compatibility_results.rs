//! Writes `docs/reference/compatibility-results.md` from the results that the client matrix and the clients' own suites
//! last left in `target/compat/results/`. It is part of `just full`. To run it alone: `cargo run -p
//! waybill-compat-tests --features programs --bin compatibility-results`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Map, Value};
use waybill_compat_tests::client::compat_directory;

/// The prefix that distinguishes a matrix client's results from a suite's.
const MATRIX: &str = "matrix-";

fn main() -> ExitCode {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/compatibility-results.md");
    match results().and_then(|results| fs::write(&file, document(&results)).map_err(|error| error.to_string())) {
        Ok(()) => {
            println!("written: docs/reference/compatibility-results.md");
            ExitCode::SUCCESS
        }
        Err(reason) => {
            eprintln!("docs/reference/compatibility-results.md is not written: {reason}");
            ExitCode::FAILURE
        }
    }
}

/// The stories that clients have in common, and the headings of their columns.
const STORIES: [(&str, &str); 8] = [
    ("every_codec_crosses_byte_for_byte", "five codecs, byte for byte"),
    ("records_of_10_mb_cross", "10 MB records"),
    ("gaps_are_passed", "compacted and erased"),
    ("two_members_share_and_one_takes_over", "group that rebalances"),
    ("a_group_that_starts_before_the_grant_gets_every_record", "starts before a grant"),
    ("keys_that_wait_for_a_grant_stay_in_their_partitions_or_raise_an_alert", "early keys stay, or alert"),
    ("admin_calls_do_what_they_say", "admin calls"),
    ("log_in_and_tls_let_users_in_and_nobody_else", "SASL and TLS"),
];

/// One file of results.
struct Outcome {
    name: String,
    version: String,
    form: String,
    passed: Vec<String>,
    not_passed: Vec<(String, String)>,
}

impl Outcome {
    /// The client's name.
    fn client(&self) -> &str {
        self.name.trim_start_matches(MATRIX)
    }

    /// How this story ended, if it was run.
    fn verdict(&self, story: &str) -> Option<String> {
        let failure = self.not_passed.iter().find(|(failed, _)| failed == story);
        let passes = self.passed.iter().any(|passed| passed == story).then(|| "passes".into());
        passes.or(failure.map(|(_, reason)| format!("**fails**: {reason}")))
    }
}

fn results() -> Result<Vec<Outcome>, String> {
    let folder = compat_directory().join("results");
    let entries =
        fs::read_dir(&folder).map_err(|error| format!("{}: {error}; run the tests first", folder.display()))?;
    let mut files: Vec<PathBuf> = entries.filter_map(Result::ok).map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "json"));
    files.sort();
    files.iter().map(|file| outcome(file).map_err(|reason| format!("{}: {reason}", file.display()))).collect()
}

fn outcome(file: &Path) -> Result<Outcome, String> {
    let text = fs::read_to_string(file).map_err(|error| error.to_string())?;
    let read: Map<String, Value> = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let word = |field: &str| read.get(field).and_then(Value::as_str).map(str::to_owned).ok_or(format!("no {field}"));
    let passed = read.get("passed").and_then(Value::as_array).ok_or("no passed")?;
    let not_passed = read.get("not_passed").and_then(Value::as_object).ok_or("no not_passed")?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    Ok(Outcome {
        name: word("suite")?,
        version: word("version")?,
        form: word("form")?,
        passed: passed.iter().map(text).collect(),
        not_passed: not_passed.iter().map(|(name, reason)| (name.clone(), text(reason))).collect(),
    })
}

fn document(results: &[Outcome]) -> String {
    let (matrix, suites): (Vec<&Outcome>, Vec<&Outcome>) =
        results.iter().partition(|result| result.name.starts_with(MATRIX));
    let (clients, applications): (Vec<&Outcome>, Vec<&Outcome>) =
        matrix.into_iter().partition(|client| client.verdict(STORIES[0].0).is_some());
    format!(
        "# Kafka clients against Waybill\n\n\
         `just full` wrote this page on {date} at commit {commit}. Do not edit it. [Differences from Kafka](clients.md) has what \
         applications may notice.\n\n\
         ## Clients\n\
         Each client produces at one organisation and consumes at another (`compat-tests/tests/matrix/`), on `waybill dev` and between two \
         companies from `init` and `join`. A dash means that the client \
         lacks the feature.\n\n{}\n\
         ## Tools and applications\n{}\n\
         ## The clients' own test suites\n\
         The tests are unchanged, and a skipped test counts as not passed.\n\
         They run against one organisation of `waybill dev`. The rdkafka tests that hard-code an address or broker 0 run against a network\n\
         of one node, and some librdkafka tests have [their own setup](../../compat-tests/librdkafka/README.md#setup-per-test).\n\
         franz-go's share tests run against one node too.\n\n{}\n\
         These do not pass:\n\n{}\n\
         ## Toolchains\n{}",
        client_table(&clients),
        application_table(&applications),
        suite_table(&suites),
        failure_table(&suites),
        toolchain_table(),
        date = today(),
        commit = said(&["git", "rev-parse", "--short=12", "HEAD"]),
    )
}

fn client_table(clients: &[&Outcome]) -> String {
    let headings = ["client", "version"].into_iter().chain(STORIES.map(|(_, heading)| heading));
    let rows = clients.iter().map(|client| {
        let verdicts = STORIES.map(|(story, _)| client.verdict(story).unwrap_or_else(|| "-".into()));
        [client.client().to_owned(), client.version.clone()].into_iter().chain(verdicts).collect()
    });
    table(&headings.collect::<Vec<_>>(), rows)
}

fn application_table(applications: &[&Outcome]) -> String {
    let rows = applications.iter().flat_map(|application| {
        let stories = application.passed.iter().chain(application.not_passed.iter().map(|(story, _)| story));
        stories.map(|story| {
            let with = format!("{} {}", application.client(), application.version);
            vec![story.replace('_', " "), with, application.verdict(story).unwrap_or_default()]
        })
    });
    table(&["test", "with", "result"], rows)
}

fn suite_table(suites: &[&Outcome]) -> String {
    let rows = suites.iter().map(|suite| {
        let passed = format!("{} of {}", suite.passed.len(), suite.passed.len() + suite.not_passed.len());
        vec![suite.name.clone(), suite.version.clone(), suite.form.clone(), passed]
    });
    table(&["suite", "version", "form", "pass"], rows)
}

/// Suites that fail a test for the same reason share a row.
fn failure_table(suites: &[&Outcome]) -> String {
    let mut failures: BTreeMap<&(String, String), Vec<&str>> = BTreeMap::new();
    for suite in suites {
        suite.not_passed.iter().for_each(|failure| failures.entry(failure).or_default().push(&suite.name));
    }
    let rows = failures.into_iter().map(|((test, why), suites)| vec![suites.join(", "), test.clone(), why.clone()]);
    table(&["suite", "test", "why"], rows)
}

fn table(headings: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let cell = |text: &String| text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
    let line = |row: Vec<String>| format!("| {} |\n", row.iter().map(cell).collect::<Vec<_>>().join(" | "));
    let body: String = rows.into_iter().map(line).collect();
    format!("| {} |\n{}|\n{body}", headings.join(" | "), "|---".repeat(headings.len()))
}

fn toolchain_table() -> String {
    let asked = [
        &["rustc", "--version"][..],
        &["python3", "--version"],
        &["node", "--version"],
        &["go", "version"],
        &["javac", "-version"],
    ];
    table(&["program", "version"], asked.map(|words| vec![words[0].to_owned(), said(words)]))
}

/// A command's first line.
fn said(words: &[&str]) -> String {
    let Ok(output) = Command::new(words[0]).args(&words[1..]).output() else { return "not there".into() };
    let text = if output.stdout.is_empty() { output.stderr } else { output.stdout };
    String::from_utf8_lossy(&text).lines().next().unwrap_or_default().to_owned()
}

/// The date in UTC, by Hinnant's algorithm for the proleptic Gregorian calendar.
fn today() -> String {
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
    let days = i64::try_from(seconds / 86_400).unwrap_or_default() + 719_468;
    let era = days.div_euclid(146_097);
    let day_of_era = days.rem_euclid(146_097);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = if shifted_month < 10 { shifted_month + 3 } else { shifted_month - 9 };
    let year = year_of_era + era * 400 + i64::from(month <= 2);
    format!("{year:04}-{month:02}-{day:02}")
}
