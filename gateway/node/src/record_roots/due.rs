//! Works out from the ledger which batches need our root.
//!
//! | a leaf | makes due |
//! |---|---|
//! | our `Send`, while a partner may read | its batch, so that we can prove what we sent to an absent partner |
//! | our `Rewrite` | its batches, which a partner may have received before its grant ended |
//! | our `Receive` or `ReceiveAgain` | its batches |
//! | a partner's `Receive` or `ReceiveAgain` | those of its batches that we have sent, perhaps while the topic was private |

use super::cursor::Cursor;
use super::{RoundError, Signer};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use waybill_ledger::evidence::{Level, signed_batches};
use waybill_ledger::global::Covered;
use waybill_ledger::partition::BatchEntry;
use waybill_types::receive::BatchesRoot;
use waybill_types::{Height, Leaf, LedgerEntry, Offset, Outcome};

/// A round reads no further block once it has read this many, or this many batches are due.
const ROUND_MAX: usize = 1024;
/// A round also ends once its batches have this many bytes, because it submits nothing before it has hashed them all.
const ROUND_BYTES_MAX: u64 = 256 << 20;

/// The work of one round.
pub(super) struct Due {
    /// The batches that lack our root, in the order of their offsets.
    pub batches: Vec<Arc<BatchEntry>>,
    /// The last block that was read.
    pub height: Height,
    /// The first offsets of the missed batches that this round tries again, or finds to need no root any more.
    pub retried: Vec<Offset>,
    /// Whether the round has stopped at its limit.
    pub has_more: bool,
}

/// The batches that the leaves so far have made due.
#[derive(Default)]
struct Batches {
    by_offset: BTreeMap<Offset, Arc<BatchEntry>>,
    /// The size of those batches as they are stored.
    bytes: u64,
}

impl Signer {
    /// Reads the blocks after the cursor, up to `last_height`. It stops before a block with a batch of ours from
    /// `due_before` on. Otherwise each entry of ours would cause the next, and nothing would be deferred.
    pub(super) fn due(&self, cursor: &Cursor, last_height: Height, due_before: Offset) -> Result<Due, RoundError> {
        let reader = &self.replica.reader;
        let mut due = Due { batches: Vec::new(), height: cursor.height(), retried: cursor.retries(), has_more: false };
        let Some(config) = reader.config() else { return Ok(due) };
        let mut batches = Batches::default();
        for offset in &due.retried {
            self.add(*offset..=*offset, true, &mut batches)?;
        }

        let org = self.node.org();
        let is_shared = config.owner != *org || config.readers.iter().any(|reader| reader != org);
        let terms = reader.terms();
        let submitters = reader.submitters();
        let is_ours =
            |leaf: &Leaf| leaf.origin.is_some_and(|(header, _)| submitters.org_of(header.origin) == Some(org));
        let is_deferred = |leaf: &Leaf| {
            matches!(leaf.outcome, Outcome::Appended { base_offset } if base_offset >= due_before) && is_ours(leaf)
        };
        for height in cursor.height() + 1..=last_height {
            let is_full = batches.by_offset.len() >= ROUND_MAX || batches.bytes >= ROUND_BYTES_MAX;
            if is_full || height - cursor.height() > ROUND_MAX as Height {
                due.has_more = true;
                break;
            }
            let is_under_newer_rules = terms.rules_at(height, config.rules).know_record_roots();
            let leaves = if is_under_newer_rules { reader.leaves(height)?.unwrap_or_default() } else { Vec::new() };
            if leaves.iter().any(is_deferred) {
                break;
            }
            for leaf in &leaves {
                for offsets in offsets_due(leaf, is_ours(leaf), is_shared) {
                    self.add(offsets, is_ours(leaf), &mut batches)?;
                }
            }
            due.height = height;
        }
        due.batches = self.unsigned(cursor, batches)?;
        Ok(due)
    }

    /// Adds the batches within these offsets that can have a root, with or without those of partners. A receiver signs
    /// for a limited number of batches at once, so a partner cannot make us walk the whole log with one entry.
    fn add(
        &self,
        offsets: RangeInclusive<Offset>,
        with_partners: bool,
        batches: &mut Batches,
    ) -> Result<(), RoundError> {
        let reader = &self.replica.reader;
        let page = reader.retained_pages(offsets).page_size(BatchesRoot::COUNT_MAX).next_page()?;
        let is_due = |entry: &Arc<BatchEntry>| {
            entry.send.record_count > 1 && reader.is_live(entry) && (with_partners || entry.sender == *self.node.org())
        };
        for entry in page.into_iter().filter(is_due) {
            let size_bytes = entry.send.size_bytes;
            if batches.by_offset.insert(entry.base_offset, entry).is_none() {
                batches.bytes += u64::from(size_bytes);
            }
        }
        Ok(())
    }

    /// Leaves out the batches for whose current payloads any of our nodes has signed a root.
    fn unsigned(&self, cursor: &Cursor, batches: Batches) -> Result<Vec<Arc<BatchEntry>>, RoundError> {
        let mut unsigned = Vec::new();
        // One entry covers many batches, so its range often answers for the next batch too.
        let mut last_found: Option<Covered> = None;
        for entry in batches.by_offset.into_values() {
            let revision = entry.former().len() as u32;
            let covers =
                |signed: &Covered| signed.last >= entry.last_offset() && signed.reason >= Covered::revision(revision);
            if cursor.has_just_signed(&entry, revision) || last_found.as_ref().is_some_and(covers) {
                continue;
            }
            let level = Level::of_record_roots(revision);
            last_found = self.node.global().stated(entry.ledger, level, self.node.org(), entry.base_offset)?;
            if !last_found.as_ref().is_some_and(covers) {
                unsigned.push(entry);
            }
        }
        Ok(unsigned)
    }
}

/// Returns the offsets that a leaf may make due. `is_ours` says that we have signed the leaf, and `is_shared` that a
/// partner may read the topic.
fn offsets_due(leaf: &Leaf, is_ours: bool, is_shared: bool) -> Vec<RangeInclusive<Offset>> {
    match (&leaf.entry, leaf.outcome) {
        (LedgerEntry::Send(send), Outcome::Appended { base_offset })
            if is_ours && is_shared && send.record_count > 1 =>
        {
            vec![base_offset..=base_offset]
        }
        (LedgerEntry::Rewrite(rewrite), Outcome::Recorded) if is_ours => {
            rewrite.batches.iter().map(|batch| batch.first..=batch.first).collect()
        }
        (entry, Outcome::Recorded) => {
            // As many batches as offsets means that each has a single record.
            let has_larger_batch = |(offsets, signed): &(RangeInclusive<Offset>, BatchesRoot)| {
                offsets.end().abs_diff(*offsets.start()) >= u64::from(signed.count)
            };
            signed_batches(entry).filter(has_larger_batch).map(|(offsets, _)| offsets).into_iter().collect()
        }
        _ => Vec::new(),
    }
}
