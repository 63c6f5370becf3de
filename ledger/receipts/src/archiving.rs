//! This module works out which receipts an organisation's receipt archive has yet to write.
//!
//! The receipt of each batch that the organisation has sent or signed for is written once, in offset order. Evidence
//! can arrive at any later time, so the archive also reads new blocks, and writes a receipt again when a block adds to
//! the batch's evidence. The index keeps only the first report of each level, which bounds how often a partner can
//! cause that.
//!
//! A node can store a batch without our signature being on the ledger, since the signature may arrive late or never.
//! Before such batches are deleted or can no longer be pulled, the archive looks for them with [`unsigned`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use waybill_ledger::evidence::{LedgerSource, Level, SourceError};
use waybill_ledger::global::{GlobalLedger, News, SentBatch, StoreError, Walk};
use waybill_ledger::organisation::sinks::Mark;
use waybill_types::{Epoch, Height, LedgerId, Offset, OrgId, codec_enum, codec_struct};

/// A step ends once this many batches are due.
const DUE_MAX: usize = 4096;
/// A step also ends once the payloads of its due batches have this many bytes.
const DUE_BYTES_MAX: u64 = 16 << 20;
/// A step also ends after reading this many batches or blocks, whether or not any are due.
const READ_MAX: usize = 32_768;
/// The cursor stops reading blocks while this many ranges are waiting to be written again.
const AGAIN_MAX: usize = 1024;
/// How many of a ledger's batches can wait for their rewritten payloads. The archive looks for each of them in every
/// round.
const UNREWRITTEN_MAX: usize = 1024;

/// Returns a ledger's current position, as seen by an organisation. Batches that the organisation can no longer pull
/// count as deleted.
pub fn mark(global: &GlobalLedger, ledger: LedgerId, org: &OrgId) -> Mark {
    // Read this before the tip, so that the tip includes everything that was sequenced before the deletion.
    let deleted_before =
        if global.is_closed_to(ledger, org) { Mark::CLOSED } else { global.out_of_reach_before(ledger, org) };
    let tip = global.head(ledger);
    let time_ms = tip.as_ref().map_or(0, |tip| tip.time_ms);
    let end = tip.map(|tip| tip.boundary()).unwrap_or_default();
    Mark { height: end.height, tree_size: end.tree_size, next_offset: end.next_offset, time_ms, deleted_before }
}

/// Returns the offset before which an archive that has passed `mark` no longer needs any deleted payload.
///
/// A mark that was taken during a revocation is valid only while the revocation lasts. After a new grant, the
/// organisation pulls batches that the archive has already passed.
pub fn released_before(global: &GlobalLedger, ledger: LedgerId, org: &OrgId, mark: Mark) -> Offset {
    match mark.deleted_before {
        Mark::CLOSED if global.is_closed_to(ledger, org) => mark.next_offset,
        Mark::CLOSED => 0,
        offset => offset,
    }
}

/// Returns the partners' batches within `offsets` that the organisation had not signed for as of `mark`, up to the
/// limits of one step, and the offset at which to continue. For files, it returns only the manifests of files that the
/// organisation had not checked.
///
/// A signature after the mark does not count, because the archive would read it only in its next round, when the batch
/// may be gone.
pub fn unsigned(
    global: &GlobalLedger,
    ledger: LedgerId,
    org: &OrgId,
    offsets: Range<Offset>,
    mark: Mark,
) -> Result<(Vec<Due>, Offset), StoreError> {
    let mut step = Step { global, ledger, org, due: BTreeMap::new(), bytes: 0, read: 0 };
    let mut walk = global.walk(ledger, offsets.start);
    let mut next = offsets.start;
    while !step.is_full() {
        // The batch in which the log begins stays whole, so it is left to a later call.
        let Some(batch) = walk.next_batch()?.filter(|batch| *batch.offsets().end() < offsets.end) else {
            next = offsets.end;
            break;
        };
        step.read += 1;
        next = batch.offsets().end() + 1;
        let level = match batch.send.piece {
            None => Level::Received,
            Some(_) if batch.send.is_manifest() => Level::Checked,
            Some(_) => continue,
        };
        if batch.sender != *org && walk.covered(&batch, level, org, 1)?.iter().all(|it| it.leaf_index >= mark.tree_size)
        {
            step.add(batch, Cause::Stored);
        }
    }
    Ok((step.due.into_values().collect(), next))
}

fn tree_size(global: &GlobalLedger, ledger: LedgerId) -> u64 {
    global.head(ledger).map_or(0, |tip| tip.boundary().tree_size)
}

/// Why a batch's receipt is written. If several causes apply, the greatest is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// A party has signed for the batch's single records. That changes the batch's file of roots, and not its receipt.
    Itemised,
    /// A witness has countersigned since the receipt was written.
    Countersigned,
    /// There is further evidence, such as a refusal or an erasure.
    Reported,
    /// The batch's Kafka transaction has ended.
    TxnEnded,
    /// A reader has signed for the batch.
    Signed,
    /// Our nodes have received the rewritten payload, without the erased records.
    Rewritten,
    /// The batch is a manifest, and our organisation has checked its file.
    Checked,
    /// The archive has reached the batch's offset for the first time.
    Reached,
    /// Our nodes store the batch without having signed for it, and it is about to be deleted or become impossible to
    /// pull.
    Stored,
}
codec_enum!(Cause {
    1 => Countersigned,
    2 => Reported,
    3 => TxnEnded,
    4 => Signed,
    5 => Rewritten,
    6 => Checked,
    7 => Reached,
    8 => Stored,
    9 => Itemised
});

/// A batch whose receipt is to be written. For a file, only the manifest gets a receipt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Due {
    /// The batch, as the ledger recorded it.
    pub batch: SentBatch,
    /// Why the receipt is due.
    pub cause: Cause,
}

impl Due {
    /// Whether the receipt should have the content, so that one file proves both what was sent and who got it.
    pub fn wants_content(&self) -> bool {
        self.cause >= Cause::TxnEnded
    }
}

/// The receipt archive's progress through one ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The batches before this offset have been reached.
    next_offset: Offset,
    /// The last block that was read. Any evidence that blocks up to here add to the batches already reached is either
    /// written or queued in `again`.
    height: Height,
    /// The ledger's epoch when those blocks were read.
    epoch: Epoch,
    again: Vec<DueAgainRange>,
    /// Whether we may have sent one of the batches reached. If not, and we have signed for none either, new blocks need
    /// not be read.
    has_sent: bool,
    /// The offset at which the latest step began to reach batches, and the ledger's number of leaves at that time.
    /// Those leaves are not new evidence for the batches from that offset on.
    reached: (Offset, u64),
    /// The first batch that was written while its transaction was open.
    undecided_from: Option<Offset>,
    /// The batches that were written without a countersignature, and the leaf that a countersignature has to cover.
    unwitnessed: Option<DueAgainRange>,
    /// The batches that were written without content, because an erasure's rewrite had yet to bring back their other
    /// records.
    unrewritten: BTreeSet<Offset>,
}
codec_struct!(Cursor {
    next_offset,
    height,
    epoch,
    again,
    has_sent,
    reached,
    undecided_from,
    unwitnessed,
    unrewritten
});

/// A range of offsets whose receipts must be written again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DueAgainRange {
    first: Offset,
    last: Offset,
    cause: Cause,
    /// The leaf that made the range due again.
    leaf_index: u64,
    /// Whether the evidence concerns another reader. Such evidence belongs only in the receipts of batches that we
    /// sent.
    is_of_others: bool,
}
codec_struct!(DueAgainRange { first, last, cause, leaf_index, is_of_others });

impl Cursor {
    /// Continues where another node's archive was complete.
    pub fn after(mark: Mark) -> Self {
        Cursor { next_offset: mark.next_offset, height: mark.height, has_sent: true, ..Cursor::default() }
    }

    /// Goes back to the last block before a branch that the node has left. `next_offset` is the first offset after it.
    pub fn go_back(&mut self, height: Height, next_offset: Offset) {
        self.height = self.height.min(height);
        self.next_offset = self.next_offset.min(next_offset);
        self.reached = Default::default();
        let cut = |range: DueAgainRange| {
            (range.first < next_offset).then_some(DueAgainRange { last: range.last.min(next_offset - 1), ..range })
        };
        self.again = self.again.iter().copied().filter_map(cut).collect();
        self.unwitnessed = self.unwitnessed.and_then(cut);
        self.undecided_from = self.undecided_from.filter(|first| *first < next_offset);
        self.unrewritten.retain(|first| *first < next_offset);
    }

    /// Advances towards `mark`, and returns the batches that have become due, in offset order. The list may be empty.
    /// Returns `None` once the cursor has reached the mark.
    pub fn step(
        &mut self,
        global: &GlobalLedger,
        ledger: LedgerId,
        org: &OrgId,
        mark: Mark,
    ) -> Result<Option<Vec<Due>>, SourceError> {
        self.follow_epochs(global, ledger);
        if let Some(waiting) = self.unwitnessed.filter(|waiting| waiting.leaf_index < mark.tree_size)
            && global.view(ledger).best_covering(waiting.leaf_index)?.is_some_and(|it| !it.countersignatures.is_empty())
        {
            self.again.extend(self.unwitnessed.take());
        }
        if self.again.len() < AGAIN_MAX && self.height < mark.height {
            self.read_blocks(global, ledger, org, mark.height)?;
        }
        let mut step = Step { global, ledger, org, due: BTreeMap::new(), bytes: 0, read: 0 };
        if !self.again.is_empty() {
            self.repeat(&mut step)?;
        } else if self.height >= mark.height {
            if self.next_offset >= mark.next_offset {
                return Ok(None);
            }
            self.reach(&mut step, mark.next_offset)?;
        }
        Ok(Some(step.due.into_values().collect()))
    }

    /// Notes that the receipt of these batches lacks a countersignature, so that they are due again once there is one.
    pub fn note_unwitnessed(&mut self, global: &GlobalLedger, ledger: LedgerId, written: &[Due]) {
        let leaf_index = tree_size(global, ledger).saturating_sub(1);
        // Batches get only one more attempt, because a witness never signs a checkpoint of an earlier epoch.
        for Due { batch, .. } in written.iter().filter(|due| due.cause != Cause::Countersigned) {
            let (first, last) = batch.offsets().into_inner();
            let (first, last) = self.unwitnessed.map_or((first, last), |it| (it.first.min(first), it.last.max(last)));
            self.unwitnessed =
                Some(DueAgainRange { first, last, cause: Cause::Countersigned, leaf_index, is_of_others: false });
        }
    }

    /// Notes that the receipt of the batch at this offset lacks content until the rewritten payload arrives. Returns
    /// `false` if too many batches are already waiting.
    pub fn note_unrewritten(&mut self, offset: Offset) -> bool {
        if self.unrewritten.len() < UNREWRITTEN_MAX {
            self.unrewritten.insert(offset);
        }
        self.unrewritten.contains(&offset)
    }

    /// Returns the first offsets of the batches that are waiting for a rewritten payload, in order.
    pub fn unrewritten(&self) -> Vec<Offset> {
        self.unrewritten.iter().copied().collect()
    }

    /// Makes the batch at this offset due again, because its rewritten payload has arrived.
    pub fn note_rewritten(&mut self, offset: Offset) {
        self.give_up_rewrite(offset);
        let first = offset;
        let last = offset;
        self.again.push(DueAgainRange { first, last, cause: Cause::Rewritten, leaf_index: 0, is_of_others: false });
    }

    /// Stops waiting for the rewritten payload of the batch at this offset.
    pub fn give_up_rewrite(&mut self, offset: Offset) {
        self.unrewritten.remove(&offset);
    }

    /// Whether a countersignature or a rewritten payload could make batches due, even if the ledger gets no new blocks.
    pub fn is_waiting(&self) -> bool {
        self.unwitnessed.is_some() || !self.unrewritten.is_empty()
    }

    /// Rewinds the height if a new epoch begins before it. A takeover may have left out blocks that were already read,
    /// and other blocks then have their heights. The offset is left to [`go_back`](Self::go_back).
    fn follow_epochs(&mut self, global: &GlobalLedger, ledger: LedgerId) {
        for known in global.epochs_of(ledger) {
            if known.term.membership.epoch > self.epoch {
                if self.epoch > 0 && known.term.base < self.height {
                    self.height = known.term.base;
                    self.reached = Default::default();
                }
                self.epoch = known.term.membership.epoch;
            }
        }
        self.epoch = self.epoch.max(1);
    }

    fn read_blocks(
        &mut self,
        global: &GlobalLedger,
        ledger: LedgerId,
        org: &OrgId,
        last_height: Height,
    ) -> Result<(), StoreError> {
        if self.next_offset == 0 || !self.has_sent && global.last_received(ledger, org)?.is_none() {
            self.height = last_height;
            return Ok(());
        }
        let last_height = last_height.min(self.height + READ_MAX as Height);
        while self.height < last_height && self.again.len() < AGAIN_MAX {
            self.height += 1;
            for news in global.news(ledger, self.height, self.next_offset)? {
                let again = self.again_for(news, org);
                self.again.extend(again.filter(|again| again.first <= again.last));
            }
        }
        Ok(())
    }

    fn again_for(&mut self, news: News, us: &OrgId) -> Option<DueAgainRange> {
        let (level, org, covered) = match news {
            News::Report { level, org, covered } => (level, org, covered),
            News::TxnEnd(leaf_index) => {
                let first = self.undecided_from.take()?;
                let last = self.next_offset - 1;
                return Some(DueAgainRange { first, last, cause: Cause::TxnEnded, leaf_index, is_of_others: false });
            }
        };
        let cause = match level {
            Level::Checked if org == *us => Cause::Checked,
            Level::Checked | Level::Received => Cause::Signed,
            Level::Itemised | Level::ReItemised => Cause::Itemised,
            _ => Cause::Reported,
        };
        let (reached_from, reached_leaves) = self.reached;
        let end = if covered.leaf_index < reached_leaves { reached_from } else { self.next_offset };
        Some(DueAgainRange {
            first: covered.first,
            last: covered.last.min(end - 1),
            cause,
            leaf_index: covered.leaf_index,
            // The sender's root concerns every receiver, and a range does not say who sent its batches.
            is_of_others: !level.concerns(&org, Some(us)) && !level.is_of_record_roots(),
        })
    }

    /// Adds our batches that have not been reached yet to the step.
    fn reach(&mut self, step: &mut Step<'_>, end: Offset) -> Result<(), StoreError> {
        self.reached = (self.next_offset, tree_size(step.global, step.ledger));
        let mut walk = step.global.walk(step.ledger, self.next_offset);
        while !step.is_full() && self.next_offset < end {
            let Some(batch) = walk.next_batch()?.filter(|batch| batch.base_offset < end) else {
                self.next_offset = end;
                break;
            };
            self.next_offset = batch.offsets().end() + 1;
            self.has_sent |= batch.sender == *step.org;
            if step.is_ours(&mut walk, &batch)? {
                self.txn_end(step, &batch)?;
                step.add(batch, Cause::Reached);
            }
        }
        Ok(())
    }

    /// Adds the batches that are due again to the step.
    fn repeat(&mut self, step: &mut Step<'_>) -> Result<(), StoreError> {
        self.again.sort_by_key(|again| again.first);
        let mut left = VecDeque::from(std::mem::take(&mut self.again));
        while !step.is_full()
            && let Some(again) = left.pop_front()
        {
            let mut walk = step.global.walk(step.ledger, again.first);
            while let Some(batch) = walk.next_batch()?.filter(|batch| batch.base_offset <= again.last) {
                if step.is_full() {
                    left.push_front(DueAgainRange { first: batch.base_offset, ..again });
                    break;
                }
                if !step.is_ours(&mut walk, &batch)? || again.is_of_others && batch.sender != *step.org {
                    continue;
                }
                let txn_end = self.txn_end(step, &batch)?;
                match again.cause {
                    Cause::TxnEnded if txn_end < Some(again.leaf_index) => {}
                    // Only a signature that covers the batch's last offset includes the content. Otherwise a reader
                    // that signs for each offset separately would make us write the content each time.
                    Cause::Signed if again.last < *batch.offsets().end() => step.add(batch, Cause::Reported),
                    cause => step.add(batch, cause),
                }
            }
        }
        self.again = left.into();
        Ok(())
    }

    /// Returns the leaf that ended a batch's transaction. If the transaction is still open, the batch is noted in
    /// `undecided_from`.
    fn txn_end(&mut self, step: &Step<'_>, batch: &SentBatch) -> Result<Option<u64>, StoreError> {
        let end = step.global.txn_end(step.ledger, batch)?.first().map(|(_, leaf_index)| *leaf_index);
        if end.is_none() && batch.send.txn(&batch.sender).is_some() {
            self.undecided_from = Some(self.undecided_from.unwrap_or(Offset::MAX).min(batch.base_offset));
        }
        Ok(end)
    }
}

/// The batches of one step.
struct Step<'a> {
    global: &'a GlobalLedger,
    ledger: LedgerId,
    org: &'a OrgId,
    due: BTreeMap<Offset, Due>,
    bytes: u64,
    read: usize,
}

impl Step<'_> {
    fn is_full(&self) -> bool {
        self.due.len() >= DUE_MAX || self.bytes >= DUE_BYTES_MAX || self.read >= READ_MAX
    }

    /// Whether it is a batch of records or a manifest that we have sent or signed for.
    fn is_ours(&mut self, walk: &mut Walk<'_>, batch: &SentBatch) -> Result<bool, StoreError> {
        self.read += 1;
        if batch.send.piece.is_some() && !batch.send.is_manifest() {
            return Ok(false);
        }
        Ok(batch.sender == *self.org
            || !walk.covered(batch, Level::Received, self.org, 1)?.is_empty()
            || batch.send.is_manifest() && !walk.covered(batch, Level::Checked, self.org, 1)?.is_empty())
    }

    fn add(&mut self, batch: SentBatch, cause: Cause) {
        let due = self.due.entry(batch.base_offset).or_insert_with(|| {
            self.bytes += u64::from(batch.send.size_bytes);
            Due { batch, cause }
        });
        due.cause = due.cause.max(cause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_ledger::fixture::{ORDERS_0, anchored, four, org, story};
    use waybill_storage::archive::Archive;

    #[test]
    fn a_batch_that_is_signed_for_after_the_mark_counts_as_unsigned() {
        let (system, orders) = story(&four());
        let global = anchored(Archive::temporary(), &[&system, &orders]);
        let globex = org("globex");
        let lists_first_batch = |tree_size| {
            let mark = Mark { tree_size, ..mark(&global, ORDERS_0, &globex) };
            let (due, _) = unsigned(&global, ORDERS_0, &globex, 0..mark.next_offset, mark).unwrap();
            due.iter().any(|due| due.batch.base_offset == 0)
        };
        let signed = global.stated(ORDERS_0, Level::Received, &globex, 0).unwrap().expect("globex has signed");
        assert!(lists_first_batch(signed.leaf_index));
        assert!(!lists_first_batch(signed.leaf_index + 1));
    }
}
