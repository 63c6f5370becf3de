//! Decides which readings of a key a command acts on. The text `4711`, the integer and an Avro record with that number
//! can be one customer or three, and only the user knows.

use super::{KeyArguments, lines};
use crate::cli::CliError;
use crate::cli::output::remark;
use std::collections::BTreeMap;
use waybill_admin::operations::search::{Criteria, Found, KeyComparison, Matched};
use waybill_protocol::text::plain;
use waybill_types::plural::count;

/// The name of the reading under which a key has exactly the given bytes.
const EXACT: &str = "exact";
const ALL: &str = "all";

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ReadingArguments {
    /// Which matches of the key count: `exact` for its very bytes, a reading that the command has listed, such as
    /// `64-bit-integer`, or `all`. May be repeated.
    #[arg(long, value_name = "NAME", requires = "keyed", value_parser = |name: &str| Ok::<_, String>(as_word(name)))]
    reading: Vec<String>,
}

impl ReadingArguments {
    /// Returns the criteria with which to search for a key.
    pub fn criteria(&self, key: &KeyArguments, for_erasure: bool) -> Criteria {
        let key_comparison = match key.comparison() {
            // Other keys need not be understood then.
            _ if self.reading == [EXACT] => KeyComparison::Exact,
            // An erasure must know of the same key under another schema id, or it would leave those records.
            KeyComparison::Exact if for_erasure => KeyComparison::Alike,
            comparison => comparison,
        };
        Criteria { key: key.key(), key_comparison, ..Criteria::default() }
    }

    /// Keeps the matches under the chosen readings, and makes neighbours of the others. Without a choice, it lists the
    /// readings and fails if `needs_choice` holds for any match.
    pub fn choose(
        &self,
        batches: &mut Vec<Matched>,
        needs_choice: impl Fn(&Found) -> bool,
        undone: &str,
    ) -> Result<(), CliError> {
        let mut by_reading = BTreeMap::<_, Vec<_>>::new();
        for (batch, record) in lines::all_in(batches) {
            by_reading.entry(reading_of(record)).or_default().push((batch, record));
        }
        if self.reading.is_empty() {
            if !by_reading.values().flatten().any(|(_, record)| needs_choice(record)) {
                return Ok(());
            }
            list(&by_reading);
            return Err(CliError::Incomplete(format!(
                "the key matches under other readings than its exact bytes, so {undone}. Add each --reading above that \
                 you mean, or --reading {ALL}"
            )));
        }
        let is_chosen = |name: &str| self.reading.iter().any(|chosen| chosen == name || chosen == ALL);
        // A mistyped reading must not pass for one that has no records left.
        let is_unknown =
            |name: &&String| ![EXACT, ALL].contains(&name.as_str()) && !by_reading.contains_key(name.as_str());
        if let Some(unknown) = self.reading.iter().find(is_unknown).filter(|_| !by_reading.is_empty()) {
            list(&by_reading);
            return Err(CliError::usage(format!("no record matches under the reading {unknown:?}, so {undone}")));
        }
        for (name, records) in by_reading.iter().filter(|(name, _)| !is_chosen(name)) {
            remark(&plain(&format!("Not chosen: {} under --reading {name}.", count(records.len(), "record"))));
        }
        for batch in batches.iter_mut() {
            let unchosen = Vec::from_iter(batch.records.extract_if(.., |record| !is_chosen(&reading_of(record))));
            batch.others += unchosen.len() as u64;
            batch.neighbours.extend(unchosen);
        }
        batches.retain(|batch| !batch.records.is_empty());
        Ok(())
    }
}

fn reading_of(record: &Found) -> String {
    as_word(record.key_matched_as.as_deref().unwrap_or(EXACT))
}

/// Turns `Avro, schema 7` into `avro-schema-7`, which needs no quotes in a shell.
fn as_word(name: &str) -> String {
    Vec::from_iter(name.split(|it: char| !it.is_alphanumeric()).filter(|it| !it.is_empty())).join("-").to_lowercase()
}

fn list(by_reading: &BTreeMap<String, Vec<(&Matched, &Found)>>) {
    for (name, records) in by_reading {
        remark(&plain(&format!("--reading {name} matches {}:", count(records.len(), "record"))));
        lines::list(records);
    }
}
