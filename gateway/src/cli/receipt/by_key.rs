//! `receipt export --key`: which offsets go into the receipt.

use super::ExportArguments;
use crate::cli::CliError;
use crate::cli::find::{Matches, lines};
use crate::cli::output::remark;
use crate::cli::remote::Remote;
use waybill_admin::remote::receipts::Listed;
use waybill_admin::remote::search::Matched;
use waybill_types::Offset;

const UNDONE: &str = "no receipt is written";
const MATCHES_LISTED: usize = 20;

/// The records that one receipt must cover.
pub(super) struct Keyed {
    batches: Vec<Matched>,
    pub with_content: bool,
    is_incomplete_allowed: bool,
}

impl Keyed {
    /// Searches and lists the matches. None without `--key`.
    pub async fn find(arguments: &ExportArguments, remote: &mut Remote) -> Result<Option<Self>, CliError> {
        let ExportArguments { topic, by_key, with_content, whole_batches, .. } = arguments;
        if !by_key.is_given()? {
            return Ok(None);
        }
        let Matches { batches, progress, .. } = by_key.search(remote, topic, false, UNDONE).await?;
        let all = batches.iter().flat_map(|batch| batch.records.iter().map(move |record| lines::line(batch, record)));
        remark(lines::HEADING);
        all.take(MATCHES_LISTED).for_each(|line| remark(&line));
        if progress.matches > MATCHES_LISTED as u64 {
            remark(&format!("and {} more", progress.matches - MATCHES_LISTED as u64));
        }
        let others: u64 = batches.iter().map(|batch| batch.others).sum();
        if *with_content && !whole_batches && others > 0 {
            return Err(CliError::usage(format!(
                "their batches have {others} record(s) with other keys, and can only be proved whole: add --whole-batches to include those"
            )));
        }
        Ok(Some(Keyed { batches, with_content: *with_content, is_incomplete_allowed: by_key.allow_incomplete }))
    }

    /// The partition and offset of each match.
    pub fn offsets(&self) -> impl Iterator<Item = (u32, Offset)> {
        self.batches.iter().flat_map(|batch| batch.records.iter().map(|record| (batch.partition, record.offset)))
    }

    /// Each match or, with content, each batch.
    pub fn listed(&self) -> Listed {
        let ranges = match self.with_content {
            true => self.batches.iter().map(|batch| (batch.partition, batch.first, batch.last)).collect(),
            false => self.offsets().map(|(partition, offset)| (partition, offset, offset)).collect(),
        };
        Listed { ranges, with_content: self.with_content }
    }

    /// Compares how many records a receipt shows with what the search has seen, before it is saved.
    pub fn check(&self, shown: u64) -> Result<(), CliError> {
        let seen: u64 = self.batches.iter().map(|batch| batch.records.len() as u64 + batch.others).sum();
        if !self.with_content || shown == seen || shown < seen && self.is_incomplete_allowed {
            return Ok(());
        }
        Err(CliError::Incomplete(format!(
            "the search saw {seen} record(s) in these batches, and the receipt would show {shown}, so {UNDONE}. An erasure or a \
             compaction may be under way: try again"
        )))
    }
}
