//! Runs a search at a node, one step at a time, until it ends or reaches the command's limits.

use crate::cli::output::remark;
use crate::cli::remote::{Remote, RemoteError};
use crate::cli::{CliError, dates};
use indicatif::{ProgressBar, ProgressStyle};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, Instant};
use waybill_admin::operations::search::{Criteria, Data, KeyComparison, Omission, Progress, Search, Step};
use waybill_protocol::text::plain;
use waybill_types::plural::count;

const BYTES_MAX_DEFAULT: u64 = 10_000_000_000;
/// How often a line of progress is printed when there is no terminal for a progress bar.
const REPORT_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
#[group(id = "keyed", multiple = false)]
pub(in crate::cli) struct KeyArguments {
    /// The records with this key, in all partitions: as text, a number, a UUID or a field. In a topic of files, a
    /// file's name.
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    key: Option<OsString>,
    /// The records whose key has exactly these bytes, in hexadecimal.
    #[arg(long, value_name = "HEX", value_parser = Data::from_hex)]
    key_hex: Option<Data>,
}

/// How far a search goes.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ScanArguments {
    /// Search only what was sent at this time or later: 2027-01-31, 2027-01-31T12:00Z, or 30d for so long ago.
    #[arg(long, value_name = "TIME", value_parser = |text: &str| Criteria::parse_since(&dates::since(text)?))]
    pub since: Option<u64>,
    /// Search only what was sent at this time or earlier. A date includes that day, in UTC.
    #[arg(long, value_name = "TIME", value_parser = |text: &str| Criteria::parse_until(&dates::past(text)?))]
    pub until: Option<u64>,
    /// Also search what a lazy topic has left at its senders. Your organisation then signs for it, and that cannot be
    /// undone.
    #[arg(long)]
    pub pull: bool,
    /// Stop searching after about this much. The default is 10GB.
    #[arg(long, value_name = "SIZE", value_parser = waybill_protocol::text::parse_size)]
    pub max_bytes: Option<u64>,
}

/// A search under way.
pub(super) struct Scan {
    pub search: Search,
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
        let step = self.ask(remote).await.inspect_err(|_| self.report())?;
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

    /// A node of release 0.4 compares only exact bytes, and refuses the field that asks for more.
    async fn ask(&mut self, remote: &mut Remote) -> Result<Step, RemoteError> {
        const ONLY_EXACT: &str = "This node's release finds only keys with exactly these bytes";
        match remote.ask(&self.search).await {
            Err(RemoteError::Refused(reason)) if reason.contains("unknown field `key_comparison`") => {
                if self.search.for_erasure {
                    let remedy = "Upgrade it, or add --reading exact to erase only those";
                    return Err(RemoteError::Refused(format!("{ONLY_EXACT}. {remedy}")));
                }
                self.suspend(|| remark(&format!("WARNING: {ONLY_EXACT}.")));
                self.search.criteria.key_comparison = KeyComparison::Exact;
                remote.ask(&self.search).await
            }
            answer => answer,
        }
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
