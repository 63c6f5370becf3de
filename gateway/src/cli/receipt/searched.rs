//! Implements `--key` and `--text` for `receipt export`: a search at the node chooses the offsets that go into a
//! receipt, and the records that a certificate marks.

use super::ExportArguments;
use crate::cli::CliError;
use crate::cli::find::{Matches, Purpose, lines};
use crate::cli::remote::Remote;
use waybill_admin::operations::receipts::Listed;
use waybill_admin::operations::search::Matched;
use waybill_types::Offset;
use waybill_types::plural::count;

/// The records that one receipt must cover.
pub(super) struct Searched {
    batches: Vec<Matched>,
    pub with_content: bool,
    whole_batches: bool,
    is_incomplete_allowed: bool,
}

impl Searched {
    /// Searches, and prints the matches. Returns `None` if the arguments ask for no search.
    pub async fn find(arguments: &ExportArguments, remote: &mut Remote) -> Result<Option<Self>, CliError> {
        let ExportArguments { topic, by_key, text, contents, with_content, whole_batches, .. } = arguments;
        if !arguments.asks_for_search()? {
            return Ok(None);
        }
        let purpose = Purpose::Receipt { text, contents: *contents };
        let Matches { batches, .. } = by_key.search(remote, topic, purpose).await?;
        lines::list(&lines::all_in(&batches));
        Ok(Some(Searched {
            batches,
            with_content: *with_content,
            whole_batches: *whole_batches,
            is_incomplete_allowed: by_key.allow_incomplete,
        }))
    }

    /// The partition and offset of each match.
    pub fn offsets(&self) -> impl Iterator<Item = (u32, Offset)> {
        self.batches.iter().flat_map(|batch| batch.records.iter().map(|record| (batch.partition, record.offset)))
    }

    /// Returns the ranges of offsets to export: each matching record, or each whole batch if that was asked for.
    pub fn listed(&self) -> Listed {
        let ranges = match self.whole_batches {
            true => self.batches.iter().map(|batch| (batch.partition, batch.first, batch.last)).collect(),
            false => self.offsets().map(|(partition, offset)| (partition, offset, offset)).collect(),
        };
        Listed { ranges, with_content: self.with_content }
    }

    /// Whether a receipt that shows so many records lacks some that it must have.
    pub fn lacks_some(&self, shown: u64) -> bool {
        self.with_content && shown < self.wanted() && !self.is_incomplete_allowed
    }

    fn wanted(&self) -> u64 {
        let others: u64 = self.batches.iter().map(|batch| batch.others).sum();
        self.offsets().count() as u64 + if self.whole_batches { others } else { 0 }
    }

    /// Checks, before a receipt is saved, that it shows as many records as were asked for.
    pub fn check(&self, shown: u64) -> Result<(), CliError> {
        let wanted = self.wanted();
        if !self.with_content || shown <= wanted && !self.lacks_some(shown) {
            return Ok(());
        }
        // A node of release 0.4 widens the offsets of a search to whole batches without being asked.
        if shown > wanted && !self.whole_batches {
            return Err(CliError::usage(format!(
                "this node can only prove batches whole: add --whole-batches to include the {} that you did not ask for",
                count(shown - wanted, "record")
            )));
        }
        Err(CliError::Incomplete(format!(
            "the search saw {} in these batches, and the receipt would show {shown}, so no receipt is written. An erasure \
             or a compaction may be under way: try again",
            count(wanted, "record")
        )))
    }
}
