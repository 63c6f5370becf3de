//! Which receipts an organisation's receipt archive has yet to write.
//!
//! Each batch that the organisation has sent or signed for is written once, in the order of offsets. Evidence can come any time
//! later, so the blocks are read too, and a batch is written again when one of them adds to its evidence. The index keeps only
//! the first report of each level, which bounds how often a partner can cause that.
//!
//! A batch can be stored here without our signature on the ledger, which may come late or never. Before such batches go
//! out of reach, the archive looks for them among the [`unsigned`] ones.

use crate::evidence::{LedgerSource, Level, SourceError};
use crate::global::{GlobalLedger, News, SentBatch, StoreError, Walk};
use crate::organisation::sinks::Mark;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use waybill_types::{Epoch, Height, LedgerId, Offset, OrgId, codec_enum, codec_struct};

/// A step ends after this many batches that are due, …
const DUE_MAX: usize = 4096;
/// … or once their payloads have this many bytes, …
const DUE_BYTES_MAX: u64 = 16 << 20;
/// … or after this many batches or blocks of any kind.
const READ_MAX: usize = 32_768;
/// Reading blocks pauses when this many ranges wait.
const AGAIN_MAX: usize = 1024;
/// How many of a ledger's batches can wait for their rewrites. Each is looked for in every round.
const UNREWRITTEN_MAX: usize = 1024;

/// Where a ledger stands now for an organisation. All that it can no longer pull counts as deleted.
pub fn mark(global: &GlobalLedger, ledger: LedgerId, org: &OrgId) -> Mark {
    // Read before the tip, which then has all that came before the deletion.
    let deleted_before =
        if global.is_closed_to(ledger, org) { Mark::CLOSED } else { global.out_of_reach_before(ledger, org) };
    let tip = global.head(ledger);
    let time_ms = tip.as_ref().map_or(0, |tip| tip.time_ms);
    let end = tip.map(|tip| tip.boundary()).unwrap_or_default();
    Mark { height: end.height, tree_size: end.tree_size, next_offset: end.next_offset, time_ms, deleted_before }
}

/// The offset before which an archive that has passed a mark needs no deleted payload any more.
///
/// A mark from the time of a revocation holds only while that lasts. After a new grant, the organisation pulls batches
/// that the archive has passed.
pub fn released_before(global: &GlobalLedger, ledger: LedgerId, org: &OrgId, mark: Mark) -> Offset {
    match mark.deleted_before {
        Mark::CLOSED if global.is_closed_to(ledger, org) => mark.next_offset,
        Mark::CLOSED => 0,
        offset => offset,
    }
}

/// The first of the partners' batches within these offsets that an organisation had not signed for at a mark. Of files,
/// these are the manifests of those that it had not checked. Also returns the offset at which to continue.
///
/// A signature after the mark does not count. The archive would read it in its next round, when the batch may be gone.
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

/// Why a batch is written. Of several causes the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// A witness has signed since.
    Countersigned,
    /// There is further evidence, such as a refusal or an erasure.
    Reported,
    /// Its transaction has ended.
    TxnEnded,
    /// A reader has signed for it.
    Signed,
    /// Our nodes have got it without its erased records.
    Rewritten,
    /// Our organisation has checked the file of which it is the manifest.
    Checked,
    /// The archive has come to its offset.
    Reached,
    /// It is going out of reach, and our nodes have it without our signature.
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
    8 => Stored
});

/// A batch whose receipt is to be written. Of a file that is only the manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Due {
    /// The batch.
    pub batch: SentBatch,
    /// Why.
    pub cause: Cause,
}

impl Due {
    /// Whether the receipt should have the content, so that one file proves both what was sent and who got it.
    pub fn wants_content(&self) -> bool {
        self.cause >= Cause::TxnEnded
    }
}

/// How far the archive has come in one ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The batches before this offset have been reached.
    next_offset: Offset,
    /// What the blocks up to this one add to those is written, or in `again`.
    height: Height,
    /// The ledger's epoch when they were read.
    epoch: Epoch,
    again: Vec<Again>,
    /// Whether one of the batches may be ours. Otherwise only our own signatures can be news.
    has_sent: bool,
    /// The batches from this offset on were reached when the ledger had this many leaves, so those are no news to them.
    reached: (Offset, u64),
    /// The first batch that was written while its transaction was open.
    undecided_from: Option<Offset>,
    /// The batches that were written without a countersignature, and the leaf that one has to cover.
    unwitnessed: Option<Again>,
    /// The batches that were written without content, because an erasure's rewrite had yet to bring back their other records.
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

/// Offsets whose batches are written again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Again {
    first: Offset,
    last: Offset,
    cause: Cause,
    /// The leaf that has caused it.
    leaf_index: u64,
    /// Evidence about another reader belongs only to the receipts of what we have sent.
    is_of_others: bool,
}
codec_struct!(Again { first, last, cause, leaf_index, is_of_others });

impl Cursor {
    /// Continues where another node's archive was complete.
    pub fn after(mark: Mark) -> Self {
        Cursor { next_offset: mark.next_offset, height: mark.height, has_sent: true, ..Cursor::default() }
    }

    /// Moves towards a mark, and returns the batches that it has passed, in order. They may be none. `None` once it is there.
    pub fn step(
        &mut self,
        global: &GlobalLedger,
        (ledger, org): (LedgerId, &OrgId),
        mark: Mark,
    ) -> Result<Option<Vec<Due>>, SourceError> {
        self.follow_epochs(global, ledger);
        if let Some(waiting) = self.unwitnessed.filter(|waiting| waiting.leaf_index < mark.tree_size)
            && global.view(ledger).best_covering(waiting.leaf_index)?.is_some_and(|it| !it.countersignatures.is_empty())
        {
            self.again.extend(self.unwitnessed.take());
        }
        if self.again.len() < AGAIN_MAX && self.height < mark.height {
            self.read_blocks(global, (ledger, org), mark.height)?;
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
        // A second attempt is the last: a witness never signs a checkpoint of an earlier epoch.
        for Due { batch, .. } in written.iter().filter(|due| due.cause != Cause::Countersigned) {
            let (first, last) = batch.offsets().into_inner();
            let (first, last) = self.unwitnessed.map_or((first, last), |it| (it.first.min(first), it.last.max(last)));
            self.unwitnessed =
                Some(Again { first, last, cause: Cause::Countersigned, leaf_index, is_of_others: false });
        }
    }

    /// Notes that the batch at this offset is written without content until its rewrite arrives. False if too many wait.
    pub fn note_unrewritten(&mut self, offset: Offset) -> bool {
        if self.unrewritten.len() < UNREWRITTEN_MAX {
            self.unrewritten.insert(offset);
        }
        self.unrewritten.contains(&offset)
    }

    /// The first offsets of those batches, in order.
    pub fn unrewritten(&self) -> Vec<Offset> {
        self.unrewritten.iter().copied().collect()
    }

    /// Makes one of them due again, since its rewrite is here.
    pub fn note_rewritten(&mut self, offset: Offset) {
        self.give_up_rewrite(offset);
        let first = offset;
        let last = offset;
        self.again.push(Again { first, last, cause: Cause::Rewritten, leaf_index: 0, is_of_others: false });
    }

    /// Stops waiting for one of them.
    pub fn give_up_rewrite(&mut self, offset: Offset) {
        self.unrewritten.remove(&offset);
    }

    /// Whether a countersignature or a rewritten payload would make batches due, although the ledger stands still.
    pub fn is_waiting(&self) -> bool {
        self.unwitnessed.is_some() || !self.unrewritten.is_empty()
    }

    /// A takeover may have left out blocks that were read, and others then have their heights. Offsets are never used twice.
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
        (ledger, org): (LedgerId, &OrgId),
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

    fn again_for(&mut self, news: News, us: &OrgId) -> Option<Again> {
        let (level, org, covered) = match news {
            News::Report { level, org, covered } => (level, org, covered),
            News::TxnEnd(leaf_index) => {
                let first = self.undecided_from.take()?;
                let last = self.next_offset - 1;
                return Some(Again { first, last, cause: Cause::TxnEnded, leaf_index, is_of_others: false });
            }
        };
        let cause = match level {
            Level::Checked if org == *us => Cause::Checked,
            Level::Checked | Level::Received => Cause::Signed,
            _ => Cause::Reported,
        };
        let (reached_from, reached_leaves) = self.reached;
        let end = if covered.leaf_index < reached_leaves { reached_from } else { self.next_offset };
        Some(Again {
            first: covered.first,
            last: covered.last.min(end - 1),
            cause,
            leaf_index: covered.leaf_index,
            is_of_others: !level.concerns(&org, Some(us)),
        })
    }

    /// Takes the batches that have not been reached yet.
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

    /// Takes the batches that are due again.
    fn repeat(&mut self, step: &mut Step<'_>) -> Result<(), StoreError> {
        self.again.sort_by_key(|again| again.first);
        let mut left = VecDeque::from(std::mem::take(&mut self.again));
        while !step.is_full()
            && let Some(again) = left.pop_front()
        {
            let mut walk = step.global.walk(step.ledger, again.first);
            while let Some(batch) = walk.next_batch()?.filter(|batch| batch.base_offset <= again.last) {
                if step.is_full() {
                    left.push_front(Again { first: batch.base_offset, ..again });
                    break;
                }
                if !step.is_ours(&mut walk, &batch)? || again.is_of_others && batch.sender != *step.org {
                    continue;
                }
                let txn_end = self.txn_end(step, &batch)?;
                match again.cause {
                    Cause::TxnEnded if txn_end < Some(again.leaf_index) => {}
                    // A reader that signs for each offset by itself must not have the content written each time.
                    Cause::Signed if again.last < *batch.offsets().end() => step.add(batch, Cause::Reported),
                    cause => step.add(batch, cause),
                }
            }
        }
        self.again = left.into();
        Ok(())
    }

    /// The leaf that has ended a batch's transaction. One that is still open is noted.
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
    use crate::receipt::fixture::{ORDERS_0, anchored, four, org, story};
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
