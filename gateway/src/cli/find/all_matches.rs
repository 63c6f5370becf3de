//! Collects all matches of a search, for the commands that act on them: an erasure, and the export of a receipt.

use super::readings::ReadingArguments;
use super::scan::{KeyArguments, Scan, ScanArguments};
use crate::cli::CliError;
use crate::cli::output::remark;
use crate::cli::remote::Remote;
use std::collections::BTreeSet;
use waybill_admin::operations::search::{Criteria, Data, Found, Matched, Omission, Progress};

/// The limit on matches, all of which are kept in memory.
const MATCHES_MAX: u64 = 10_000;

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

/// `--text` in a command that proves all matches. It takes the place of a key.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct TextArguments {
    /// The records with this text in their key, their value or a header's value, in any encoding.
    #[arg(long, value_name = "TEXT", group = "keyed", allow_hyphen_values = true)]
    text: Option<String>,
    /// Ignore capitals in --key and --text.
    #[arg(short, long, requires = "keyed")]
    ignore_case: bool,
}

/// What is done with the matches.
#[derive(Clone, Copy)]
pub(in crate::cli) enum Purpose<'a> {
    Erasure,
    /// With `contents`, the text is also looked for in files.
    Receipt {
        text: &'a TextArguments,
        contents: bool,
    },
}

/// All matches of a search.
pub(in crate::cli) struct Matches {
    /// In the order of partitions and offsets.
    pub batches: Vec<Matched>,
    pub progress: Progress,
    /// The topic's owner.
    pub owner: String,
}

impl TextArguments {
    pub fn is_given(&self) -> bool {
        self.text.is_some()
    }

    pub fn added_to(&self, criteria: Criteria) -> Criteria {
        Criteria { text: self.text.as_deref().map(Data::from), ignore_case: self.ignore_case, ..criteria }
    }

    /// The word for what is looked for.
    pub fn or_key(&self) -> &'static str {
        if self.is_given() { "text" } else { "key" }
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

    /// Searches, and reports how far the search went. Fails if there is no match, or if a match may be missing and
    /// `--allow-incomplete` was not given.
    ///
    /// It also fails until `--reading` says which matches count: for an erasure if any has other bytes than the key,
    /// and otherwise if any has the key only as one of several fields.
    pub async fn search(&self, remote: &mut Remote, topic: &str, purpose: Purpose<'_>) -> Result<Matches, CliError> {
        let for_erasure = matches!(purpose, Purpose::Erasure);
        let by_key = self.readings.criteria(&self.key, for_erasure);
        let (criteria, sought, undone) = match purpose {
            Purpose::Erasure => (by_key, "key", "nothing is erased"),
            Purpose::Receipt { text, contents } => {
                (Criteria { contents, ..text.added_to(by_key) }, text.or_key(), "no receipt is written")
            }
        };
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
                let is_in_doubt = self.key.key().is_some() && progress.has_omitted(Omission::NotUnderstood);
                let remedy =
                    if is_in_doubt { format!("{remedy}. --reading exact compares only bytes") } else { remedy };
                return Err(CliError::Incomplete(format!(
                    "the search is incomplete, so {undone}: {remedy}. --allow-incomplete goes on with what was found"
                )));
            }
            remark(&format!("WARNING: the search is INCOMPLETE, so other records may have this {sought}."));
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
            return Err(CliError::usage(format!("no record that was searched has this {sought}, so {undone}")));
        }
        Ok(Matches { batches, progress, owner })
    }
}
