//! Implements `--key` for receipts: it chooses the offsets that go into a receipt, and the records that a certificate
//! marks.

use super::ExportArguments;
use crate::cli::CliError;
use crate::cli::find::{Matches, lines};
use crate::cli::output::remark;
use crate::cli::remote::Remote;
use std::fs::File;
use std::path::Path;
use waybill_admin::operations::receipts::Listed;
use waybill_admin::operations::search::{Data, Matched};
use waybill_broker::spelling;
use waybill_ledger::genesis::Genesis;
use waybill_protocol::batch::read_for_receipt;
use waybill_receipts::receipt;
use waybill_receipts::receipt::{Arrived, Content, Story, VerifyError};
use waybill_types::Offset;
use waybill_types::plural::{agreeing, count};
use waybill_web::certificate::Mark;

const UNDONE: &str = "no receipt is written";
const MATCHES_LISTED: usize = 20;

/// The records that one receipt must cover.
pub(super) struct Keyed {
    batches: Vec<Matched>,
    pub with_content: bool,
    is_incomplete_allowed: bool,
}

impl Keyed {
    /// Searches for the key, and prints the matches. Returns `None` if `--key` was not given.
    pub async fn find(arguments: &ExportArguments, remote: &mut Remote) -> Result<Option<Self>, CliError> {
        let ExportArguments { topic, by_key, with_content, whole_batches, .. } = arguments;
        if !by_key.is_given()? {
            return Ok(None);
        }
        let Matches { batches, progress, .. } = by_key.search(remote, topic, false, UNDONE).await?;
        let all = batches.iter().flat_map(|batch| batch.records.iter().map(move |record| lines::line(batch, record)));
        remark(&lines::COLUMNS.heading());
        all.take(MATCHES_LISTED).for_each(|line| remark(&line));
        if progress.matches > MATCHES_LISTED as u64 {
            remark(&format!("and {} more", progress.matches - MATCHES_LISTED as u64));
        }
        if *with_content {
            check_neighbours(batches.iter().map(|batch| batch.others).sum(), *whole_batches)?;
        }
        Ok(Some(Keyed { batches, with_content: *with_content, is_incomplete_allowed: by_key.allow_incomplete }))
    }

    /// The partition and offset of each match.
    pub fn offsets(&self) -> impl Iterator<Item = (u32, Offset)> {
        self.batches.iter().flat_map(|batch| batch.records.iter().map(|record| (batch.partition, record.offset)))
    }

    /// Returns the ranges of offsets to export: each matching record or, if the receipt includes content, each whole
    /// batch.
    pub fn listed(&self) -> Listed {
        let ranges = match self.with_content {
            true => self.batches.iter().map(|batch| (batch.partition, batch.first, batch.last)).collect(),
            false => self.offsets().map(|(partition, offset)| (partition, offset, offset)).collect(),
        };
        Listed { ranges, with_content: self.with_content }
    }

    /// Checks, before a receipt is saved, that it shows as many records as the search saw in its batches.
    pub fn check(&self, shown: u64) -> Result<(), CliError> {
        let seen: u64 = self.batches.iter().map(|batch| batch.records.len() as u64 + batch.others).sum();
        if !self.with_content || shown == seen || shown < seen && self.is_incomplete_allowed {
            return Ok(());
        }
        Err(CliError::Incomplete(format!(
            "the search saw {} in these batches, and the receipt would show {shown}, so {UNDONE}. An erasure or a \
             compaction may be under way: try again",
            count(seen, "record")
        )))
    }
}

/// A receipt's bytes, and the positions of the wanted records in it.
type Part = (Vec<u8>, Vec<Mark>);

/// Cuts an existing receipt, such as one from the receipt archive, down to the batches that contain a key.
pub(super) fn part_of(path: &Path, genesis: &Path, Data(key): &Data, whole_batches: bool) -> Result<Part, CliError> {
    let is_same_name = |name: &[u8]| match (str::from_utf8(name), str::from_utf8(key)) {
        (Ok(name), Ok(typed)) => spelling::is_same(name, typed),
        _ => false,
    };
    let mut part = narrowed(path, genesis, whole_batches, |_, found| found == key)?;
    if part.is_none() && !key.is_ascii() {
        part = narrowed(path, genesis, whole_batches, |is_file, found| is_file && is_same_name(found))?;
    }
    part.ok_or_else(|| CliError::usage(format!("{} shows no record with this key", path.display())))
}

/// Cuts a receipt down to the batches with a key that `fits`, which is told whether the key is a file's name.
fn narrowed(
    path: &Path,
    genesis: &Path,
    whole_batches: bool,
    fits: impl Fn(bool, &[u8]) -> bool,
) -> Result<Option<Part>, CliError> {
    let invalid = |error: VerifyError| CliError::CheckFailed(format!("{} proves nothing: {error}", path.display()));
    let (genesis, changes) = Genesis::load_with_changes(genesis)?;
    let file = File::open(path).map_err(|error| CliError::file(path, error))?;
    let whole = Arrived::read(file).map_err(invalid)?.receipt;
    let mut marks = Vec::new();
    let mut has_content = false;
    // The number of records with other keys in the batches that are kept.
    let mut neighbours = 0;
    let has_key = |batch: &[Story]| {
        let is_file = batch.iter().any(|story| matches!(story.content, Some(Content::File(_))));
        let (matching, others): (Vec<_>, Vec<_>) =
            batch.iter().flat_map(keyed_records).partition(|(_, found)| found.is_some_and(|key| fits(is_file, key)));
        has_content |= !matching.is_empty() || !others.is_empty();
        if !matching.is_empty() {
            neighbours += others.len() as u64;
        }
        marks.extend(matching.iter().map(|(mark, _)| *mark));
        !matching.is_empty()
    };
    let part = receipt::narrow(whole, &genesis, &changes, read_for_receipt, has_key).map_err(invalid)?;
    if !has_content {
        return Err(CliError::usage(format!(
            "{} has no content, so it shows no keys: export it --with-content, or leave out the key",
            path.display()
        )));
    }
    if marks.is_empty() {
        return Ok(None);
    }
    check_neighbours(neighbours, whole_batches)?;
    Ok(Some((part, marks)))
}

/// Returns the place and the key of each record that a story shows. A file counts as a record whose key is its name.
fn keyed_records(story: &Story) -> Vec<(Mark, Option<&[u8]>)> {
    let mark = |offset| Mark { partition: Some(story.partition), first: offset, last: offset };
    match &story.content {
        Some(Content::Sent(records) | Content::Rewritten(records)) => {
            records.iter().map(|record| (mark(record.offset), record.key.as_deref())).collect()
        }
        Some(Content::File(file)) => vec![(mark(story.offset), Some(file.name.as_bytes()))],
        None => Vec::new(),
    }
}

fn check_neighbours(others: u64, whole_batches: bool) -> Result<(), CliError> {
    if others > 0 && !whole_batches {
        return Err(CliError::usage(format!(
            "their batches have {} with {}, and can only be proved whole: add --whole-batches to include those",
            count(others, "record"),
            agreeing(others, "another key", "other keys")
        )));
    }
    Ok(())
}
