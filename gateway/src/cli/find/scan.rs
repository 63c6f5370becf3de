//! Runs a search at a node, one step at a time, until it ends or reaches the command's limits.

use super::readings::ReadingArguments;
use crate::cli::output::remark;
use crate::cli::remote::Remote;
use crate::cli::{CliError, dates};
use indicatif::{ProgressBar, ProgressStyle};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, Instant};
use waybill_admin::operations::search::{
    Criteria, Data, Found, KeyComparison, Matched, Omission, Progress, Search, Step,
};
use waybill_protocol::text::plain;
use waybill_types::plural::count;

const BYTES_MAX_DEFAULT: u64 = 10_000_000_000;
/// The limit on matches for `--key` in other commands, which keep all matches in memory.
const MATCHES_MAX: u64 = 10_000;
/// How often a line of progress is printed when there is no terminal for a progress bar.
const REPORT_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
#[group(id = "keyed", multiple = false)]
pub(in crate::cli) struct KeyArguments {
    /// The records with this key, in all partitions: as text, a number, a UUID or a field. In a topic of files, a file's
    /// name.
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    key: Option<OsString>,
    /// The same for exactly these bytes, in hexadecimal.
    #[arg(long, value_name = "HEX", value_parser = Data::from_hex)]
    key_hex: Option<Data>,
}

/// How far a search goes.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ScanArguments {
    /// Search only what was sent at this time or later: 2027-01-31, 2027-01-31T12:00Z, or 30d for so long ago.
    #[arg(long, value_name = "TIME", value_parser = |text: &str| Criteria::parse_since(&dates::since(text)?))]
    since: Option<u64>,
    /// Search only what was sent at this time or earlier. A date includes that day, in UTC.
    #[arg(long, value_name = "TIME", value_parser = |text: &str| Criteria::parse_until(&dates::past(text)?))]
    until: Option<u64>,
    /// Also search what a lazy topic has left at its senders. Your organisation then signs for it, and that cannot be
    /// undone.
    #[arg(long)]
    pull: bool,
    /// Stop searching after about this much. The default is 10GB.
    #[arg(long, value_name = "SIZE", value_parser = waybill_protocol::text::parse_size)]
    max_bytes: Option<u64>,
}

/// `--key` in a command that acts on all matches.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ByKeyArguments {
    #[command(flatten)]
    key: KeyArguments,
    #[command(flatten)]
    scan: ScanArguments,
    #[command(flatten)]
    readings: ReadingArguments,
    /// Go on with the matches that were found, even if the search had to leave something out.
    #[arg(long, requires = "keyed")]
    pub allow_incomplete: bool,
}

/// All matches of a key.
pub(in crate::cli) struct Matches {
    /// In the order of partitions and offsets.
    pub batches: Vec<Matched>,
    pub progress: Progress,
    /// The topic's owner.
    pub owner: String,
}

/// A search under way.
pub(super) struct Scan {
    search: Search,
    bytes_max: u64,
    matches_max: u64,
    bar: ProgressBar,
    reported: Instant,
}

impl KeyArguments {
    pub fn key(&self) -> Option<Data> {
        self.key.as_ref().map(|key| Data(key.as_bytes().to_vec().into())).or_else(|| self.key_hex.clone())
    }

    /// How the key is compared: `--key` by what it says, and `--key-hex` byte by byte.
    pub fn comparison(&self) -> KeyComparison {
        if self.key.is_some() { KeyComparison::Typed } else { KeyComparison::Exact }
    }
}

impl ByKeyArguments {
    /// Whether a key is given. Without one, the options of a search would be ignored, so they are an error.
    pub fn is_given(&self) -> Result<bool, CliError> {
        let ScanArguments { since, until, pull, max_bytes } = self.scan;
        let is_given = self.key.key().is_some();
        if !is_given && (pull || since.or(until).or(max_bytes).is_some()) {
            return Err(CliError::usage("--since, --until, --pull and --max-bytes belong to a search: add --key"));
        }
        Ok(is_given)
    }

    /// The key, which must be given.
    pub fn key(&self) -> Data {
        self.key.key().unwrap_or(Data(Default::default()))
    }

    /// The end of the period that is searched, if it has one.
    pub fn until_ms(&self) -> Option<u64> {
        self.scan.until
    }

    /// The start of the period that is searched, if it has one.
    pub fn since_ms(&self) -> Option<u64> {
        self.scan.since
    }

    /// Searches for the key, and reports how far the search went. Fails if there is no match, or if a match may be
    /// missing and `--allow-incomplete` was not given. `undone` is the consequence to state in that error, such as
    /// "nothing is erased".
    ///
    /// It also fails until `--reading` says which matches count: for an erasure if any has other bytes than the key, and
    /// otherwise if any has the key only as one of several fields.
    pub async fn search(
        &self,
        remote: &mut Remote,
        topic: &str,
        for_erasure: bool,
        undone: &str,
    ) -> Result<Matches, CliError> {
        let key_comparison = match self.key.comparison() {
            _ if self.readings.is_exact() => KeyComparison::Exact,
            // An erasure must know of the same key under another schema id, or it would leave those records.
            KeyComparison::Exact if for_erasure => KeyComparison::Alike,
            comparison => comparison,
        };
        let criteria = Criteria { key: self.key.key(), key_comparison, ..Criteria::default() };
        let mut scan = Scan::new(topic, criteria, &self.scan, MATCHES_MAX)?;
        scan.search.for_erasure = for_erasure;
        let mut batches = Vec::<Matched>::new();
        let mut exact = BTreeSet::new();
        let mut owner = String::new();
        while let Some(step) = scan.next(remote).await? {
            owner = step.owner;
            for mut batch in step.batches {
                if batch.records.iter().any(|record| record.key == self.key.key()) {
                    exact.insert((batch.partition, batch.first));
                }
                // A thousand values of a megabyte would otherwise stay in memory.
                batch.records.iter_mut().for_each(super::lines::shorten);
                match batches.last_mut().filter(|last| (last.partition, last.first) == (batch.partition, batch.first)) {
                    Some(begun) => begun.records.extend(batch.records),
                    None => batches.push(batch),
                }
            }
        }
        scan.report();
        let mut progress = scan.progress();
        if let Some(remedy) = scan.remedy("act on one period at a time, with --since and --until") {
            if !self.allow_incomplete {
                let is_in_doubt = progress.has_omitted(Omission::NotUnderstood);
                let remedy =
                    if is_in_doubt { format!("{remedy}. --reading exact compares only bytes") } else { remedy };
                return Err(CliError::Incomplete(format!(
                    "the search is incomplete, so {undone}: {remedy}. --allow-incomplete goes on with what was found"
                )));
            }
            remark("WARNING: the search is INCOMPLETE, so other records may have this key.");
        }
        // A file's name matches in any spelling, but only the exact bytes count if some file has them.
        let is_exact = |batch: &Matched| !batch.is_file || exact.contains(&(batch.partition, batch.first));
        if batches.iter().any(is_exact) {
            batches.retain(is_exact);
        }
        let needs_choice = |it: &Found| it.is_key_partial || for_erasure && it.key_matched_as.is_some();
        self.readings.choose(&mut batches, needs_choice, undone)?;
        progress.matches = batches.iter().map(|batch| batch.records.len() as u64).sum();
        if batches.is_empty() {
            return Err(CliError::usage(format!("no record that was searched has this key, so {undone}")));
        }
        Ok(Matches { batches, progress, owner })
    }
}

impl Scan {
    pub fn new(topic: &str, criteria: Criteria, limits: &ScanArguments, matches_max: u64) -> Result<Self, CliError> {
        let criteria = Criteria { since_ms: limits.since, until_ms: limits.until, ..criteria };
        criteria.check().map_err(CliError::usage)?;
        let pull_until_ms = limits.pull.then_some(u64::MAX);
        let search = Search { topic: topic.to_owned(), criteria, pull_until_ms, ..Search::default() };
        let style = ProgressStyle::with_template("{wide_bar} {pos} %, {msg}").expect("a valid template");
        let bytes_max = limits.max_bytes.unwrap_or(BYTES_MAX_DEFAULT);
        Ok(Scan {
            search,
            bytes_max,
            matches_max,
            bar: ProgressBar::new(100).with_style(style),
            reported: Instant::now(),
        })
    }

    /// Runs the next step. Returns `None` once the search has finished or reached a limit.
    pub async fn next(&mut self, remote: &mut Remote) -> Result<Option<Step>, CliError> {
        let before = self.progress();
        let is_at_limit = before.bytes >= self.bytes_max || before.matches >= self.matches_max;
        if self.search.after.is_some() && (before.is_finished() || is_at_limit) {
            return Ok(None);
        }
        self.search.bytes_max = Some(self.bytes_max - before.bytes);
        self.search.matches_max = Some(self.matches_max - before.matches);
        let step = remote.ask(&self.search).await.inspect_err(|_| self.report())?;
        let progress = self.search.after.insert(step.progress.clone());
        self.bar.set_position(progress.percent());
        self.bar.set_message(format!(
            "{} searched, {} found",
            indicatif::DecimalBytes(progress.bytes),
            progress.matches
        ));
        if self.bar.is_hidden() && self.reported.elapsed() >= REPORT_EVERY {
            remark(&format!("{} %, {}", self.bar.position(), self.bar.message()));
            self.reported = Instant::now();
        }
        Ok(Some(step))
    }

    pub fn progress(&self) -> Progress {
        self.search.after.clone().unwrap_or_default()
    }

    /// Hides the progress bar while `print` runs.
    pub fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.bar.suspend(print)
    }

    /// Ends the bar, and says how far the search has looked.
    pub fn report(&self) {
        self.bar.finish_and_clear();
        let lines = self.search.after.iter().flat_map(|progress| progress.describe(self.search.criteria.until_ms));
        lines.for_each(|line| remark(&plain(&line)));
    }

    /// Returns advice on how to complete the search, or `None` if it is complete.
    pub fn remedy(&self, for_more_matches: &str) -> Option<String> {
        let progress = self.progress();
        Some(match progress.is_finished() {
            true if progress.is_complete() => return None,
            false if progress.matches >= self.matches_max => {
                format!("it has stopped after {}; {for_more_matches}", count(self.matches_max, "match"))
            }
            false => "it has stopped at its limit; raise --max-bytes, or narrow it with --since and --until".into(),
            true if progress.has_omitted(Omission::NotPulled) => {
                "--pull fetches the rest, and your organisation then signs for it".into()
            }
            true if progress.has_omitted(Omission::NoLedger) => {
                "ask another node, or search your receipt archive".into()
            }
            true if progress.has_omitted(Omission::ContentsNotRead) => "--contents reads the files too".into(),
            true if progress.has_omitted(Omission::NotUnderstood) => {
                "what was not understood may match too, so look at it yourself".into()
            }
            true => "repeat it once what was left out can be read".into(),
        })
    }
}
