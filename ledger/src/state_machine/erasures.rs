//! Records which offsets of a partition are erased.
//!
//! The topic's owner erases whole batches, and a sender erases single records of its own. The state machine does not
//! know who sent a batch, so each sender's erasures are kept separately, and affect only that sender's batches.

use crate::batch_entry::BatchEntry;
use std::sync::Arc;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::{Height, Offset, OrgId, Rejection, codec_struct};

/// How many batch erasures a partition can have at a time, and how many record erasures per sender. Erasures before the
/// log start are dropped whenever it moves.
pub const ERASURES_MAX: usize = 10_000;

/// Offsets that were erased together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Erasure {
    /// The sender that erased its own records, or `None` if the owner erased whole batches.
    pub sender: Option<OrgId>,
    /// The first erased offset.
    pub first: Offset,
    /// The last erased offset, inclusive.
    pub last: Offset,
    /// The height of the block that records the erasure and its reason. It is 0 for an erasure that is on no ledger.
    pub height: Height,
}
codec_struct!(Erasure { sender, first, last, height });

impl Erasure {
    /// Whether this erasure is on no ledger, and concerns only [our own copies](crate::organisation::own_erasures).
    pub fn is_own(&self) -> bool {
        self.height == 0
    }
}

/// The erasures of one partition. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Erasures {
    /// All erasures, sorted by sender and then by offset. One sender's erasures never overlap.
    all: Arc<Vec<Erasure>>,
    /// The height of the newest erasure in `all`, cached.
    newest: Height,
}

impl Erasures {
    fn new(all: Vec<Erasure>) -> Self {
        Erasures { newest: all.iter().map(|erasure| erasure.height).max().unwrap_or(0), all: Arc::new(all) }
    }

    /// Whether nothing is erased.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Lists the erasures of whole batches in offset order, followed by each sender's erasures of records.
    pub fn iter(&self) -> impl Iterator<Item = &Erasure> {
        self.all.iter()
    }

    /// Returns the height of the newest erasure, or 0 if there is none.
    pub fn newest(&self) -> Height {
        self.newest
    }

    /// Returns one sender's erasures of records or, if `sender` is `None`, the erasures of whole batches.
    pub fn by(&self, sender: Option<&OrgId>) -> &[Erasure] {
        let start = self.all.partition_point(|erasure| erasure.sender.as_ref() < sender);
        let end = self.all.partition_point(|erasure| erasure.sender.as_ref() <= sender);
        &self.all[start..end]
    }

    /// The erasures from [`Erasures::by`] that overlap `first..=last`.
    pub fn overlapping(&self, sender: Option<&OrgId>, first: Offset, last: Offset) -> &[Erasure] {
        let all = self.by(sender);
        let from_first = &all[all.partition_point(|erasure| erasure.last < first)..];
        &from_first[..from_first.partition_point(|erasure| erasure.first <= last)]
    }

    /// Whether the batch with the offsets `first..=last` is erased as a whole.
    pub fn touch(&self, first: Offset, last: Offset) -> bool {
        !self.overlapping(None, first, last).is_empty()
    }

    /// Returns the height of the newest block that erased records of this batch, or 0 if none has. A payload [written
    /// earlier](crate::versions::Version::erased_through) may still contain those records.
    pub fn newest_in(&self, batch: &BatchEntry) -> Height {
        let erasures = self.overlapping(Some(&batch.sender), batch.base_offset, batch.last_offset());
        erasures.iter().map(|erasure| erasure.height).max().unwrap_or(0)
    }

    /// Whether the sender has erased records of this batch and has not rewritten it yet.
    pub fn await_rewrite(&self, batch: &BatchEntry) -> bool {
        self.newest_in(batch) > batch.version().erased_through
    }

    /// Whether the sender has erased this record of a batch.
    pub fn covers_record(&self, batch: &BatchEntry, offset_delta: i32) -> bool {
        let offset = batch.base_offset.saturating_add(offset_delta.into());
        !self.overlapping(Some(&batch.sender), offset, offset).is_empty()
    }

    /// Whether the sender has erased all of a batch's records from an offset on.
    pub fn cover_all(&self, batch: &BatchEntry, from: Offset) -> bool {
        let first = batch.base_offset.max(from);
        let last = batch.last_offset();
        let erasures = self.overlapping(Some(&batch.sender), first, last).iter();
        erasures.map(|erasure| erasure.last.min(last) - erasure.first.max(first) + 1).sum::<Offset>()
            == last - first + 1
    }

    /// Adds back erasures that the state machine has dropped.
    pub fn with(mut self, dropped: impl IntoIterator<Item = Erasure>) -> Self {
        // An erasure that `add` refuses is already in the list, so the error can be ignored.
        dropped.into_iter().for_each(|erasure| _ = self.add(erasure));
        self
    }

    /// Returns these erasures plus [our own](Erasure::is_own) for the parts of `ranges` that they do not already erase
    /// as whole batches. Unlike the ledger's erasures, our own have no limit, so a partner cannot crowd them out.
    pub fn with_own(&self, mut ranges: Vec<(Offset, Offset)>) -> Self {
        ranges.sort_unstable();
        let mut all = self.all.to_vec();
        let mut add =
            |first, last| all.extend((first <= last).then_some(Erasure { sender: None, first, last, height: 0 }));
        let mut next = 0;
        for (first, last) in ranges {
            next = next.max(first);
            for known in self.overlapping(None, next, last) {
                add(next, known.first - 1);
                next = next.max(known.last.saturating_add(1));
            }
            add(next, last);
            next = next.max(last.saturating_add(1));
        }
        all.sort_by(|left, right| (&left.sender, left.first).cmp(&(&right.sender, right.first)));
        Self::new(all)
    }

    /// Whether any of the erasures is [our own](Erasure::is_own).
    pub fn has_own(&self) -> bool {
        self.by(None).iter().any(Erasure::is_own)
    }

    /// Whether one is an unchanged clone of the other.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.all, &other.all)
    }

    /// Whether exactly these offsets were erased together.
    pub(super) fn has(&self, first: Offset, last: Offset) -> bool {
        self.iter().any(|erasure| (erasure.first, erasure.last) == (first, last))
    }

    pub(super) fn add(&mut self, erasure: Erasure) -> Result<(), Rejection> {
        let sender = erasure.sender.as_ref();
        if !self.overlapping(sender, erasure.first, erasure.last).is_empty() {
            return Err(Rejection::AlreadyRecorded);
        }
        if self.by(sender).len() >= ERASURES_MAX {
            return Err(Rejection::Invalid);
        }
        let place = self.all.partition_point(|other| precedes(other, &erasure));
        self.newest = self.newest.max(erasure.height);
        Arc::make_mut(&mut self.all).insert(place, erasure);
        Ok(())
    }

    /// Drops the erasures before the new log start `offset`.
    pub(super) fn cut(&mut self, offset: Offset) {
        if self.iter().any(|erasure| erasure.last < offset) {
            *self = Self::new(self.iter().filter(|erasure| erasure.last >= offset).cloned().collect());
        }
    }
}

fn precedes(before: &Erasure, after: &Erasure) -> bool {
    (&before.sender, before.last) < (&after.sender, after.first)
}

impl Codec for Erasures {
    fn encode(&self, out: &mut Vec<u8>) {
        self.all.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let erasures: Vec<Erasure> = Codec::decode(input)?;
        if !erasures.iter().all(|erasure| erasure.first <= erasure.last) || !erasures.is_sorted_by(precedes) {
            return Err(DecodeError::Invalid("erasures are not in ascending order"));
        }
        Ok(Self::new(erasures))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn erasure(first: Offset, last: Offset) -> Erasure {
        Erasure { sender: None, first, last, height: 1 }
    }

    #[test]
    fn what_is_erased_is_found_by_any_of_its_offsets() {
        let mut erasures = Erasures::default();
        for (first, last) in [(20, 29), (5, 5), (10, 12)] {
            erasures.add(erasure(first, last)).unwrap();
        }
        let erased: Vec<Offset> = (0..40).filter(|offset| erasures.touch(*offset, *offset)).collect();
        assert_eq!(erased, [5].into_iter().chain(10..=12).chain(20..=29).collect::<Vec<_>>());
        assert!(erasures.touch(0, 5) && erasures.touch(12, 19) && erasures.touch(0, 100));
        assert!(!erasures.touch(6, 9) && !erasures.touch(13, 19));
        assert!(erasures.has(10, 12) && !erasures.has(10, 11) && !erasures.has(11, 12));
        assert_eq!(erasures.add(erasure(12, 13)), Err(Rejection::AlreadyRecorded));
        assert_eq!(Erasures::from_bytes(&erasures.to_bytes()), Ok(erasures.clone()));
        erasures.cut(12);
        assert_eq!(erasures.iter().map(|erasure| erasure.first).collect::<Vec<_>>(), [10, 20]);
    }

    #[test]
    fn our_own_erasures_fill_what_the_ledgers_leave() {
        let mut erasures = Erasures::default();
        for (first, last) in [(10, 12), (20, 29)] {
            erasures.add(erasure(first, last)).unwrap();
        }
        let all = erasures.with_own(vec![(11, 21), (0, 3), (2, 5), (22, 23), (29, 31)]);
        let listed: Vec<_> = all.iter().map(|it| (it.first, it.last, it.is_own())).collect();
        assert_eq!(
            listed,
            [(0, 3, true), (4, 5, true), (10, 12, false), (13, 19, true), (20, 29, false), (30, 31, true)]
        );
        assert!(all.has_own() && !erasures.with_own(vec![(10, 12)]).has_own());
    }

    #[test]
    fn a_senders_erasures_hinder_nobody_else() {
        let senders = ["globex", "acme"].map(|name| OrgId::new(name).ok());
        let mut erasures = Erasures::default();
        for (sender, height) in senders.iter().cloned().zip(2..) {
            erasures.add(Erasure { sender, height, ..erasure(4, 6) }).unwrap();
        }
        assert!(!erasures.touch(0, 100));
        assert_eq!(erasures.add(erasure(0, 9)), Ok(()));
        let heights = |sender: &Option<OrgId>| {
            erasures.overlapping(sender.as_ref(), 6, 7).iter().map(|it| it.height).collect::<Vec<_>>()
        };
        assert_eq!([&senders[0], &senders[1], &None].map(heights), [[2], [3], [1]]);
        assert_eq!(Erasures::from_bytes(&erasures.to_bytes()), Ok(erasures.clone()));
        assert_eq!(erasures.newest(), 3);
    }

    #[test]
    fn there_are_not_more_than_a_node_can_bear() {
        let mut erasures = Erasures::default();
        (0..ERASURES_MAX as Offset).for_each(|offset| erasures.add(erasure(offset * 2, offset * 2)).unwrap());
        assert_eq!(erasures.add(erasure(-1, -1)), Err(Rejection::Invalid));
        erasures.cut(2);
        assert_eq!(erasures.add(erasure(1, 1)), Ok(()));
    }
}
