//! Checks that a partner's rewrite removed only records that the partner may remove.
//!
//! Without this check a sender could alter what it has sent. A new payload must be our copy minus some records. For
//! each key it is enough to justify the last removed record, since that also justifies the earlier ones. A removal is
//! justified if:
//! - the sender has erased the record, or it is before the log start; or
//! - its transaction is aborted; or
//! - the log has a later committed record with the same key; or
//! - it is an expired tombstone, and the log has no earlier record with that key; or
//! - a later record may have existed that this node can no longer see, because it was erased after the rewrite, or its
//!   batch was rewritten before this node had a copy.

use super::batches::{KEYS_MAX, KeyId, Opened, offset_of};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::Erasures;
use waybill_protocol::batch::{Canonical, WholeRecords, taken_out};
use waybill_types::{Height, Offset};

/// Batches that are checked with one walk over the log.
const BATCHES_MAX: usize = 65_536;

/// The verdict on a new payload, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Accept,
    /// Undecided for now.
    Postpone,
    Refuse,
}

/// Checks several batches together. The caller first passes each to [`compare`](Self::compare), in the order of
/// offsets, then passes the log to [`read`](Self::read), and finally takes the [`verdicts`](Self::verdicts).
#[derive(Default)]
pub(super) struct Check {
    pub erasures: Erasures,
    /// The log start offset. The state machine has dropped the erasures before it.
    pub log_start: Offset,
    /// The partners' batches that the walk over the log read in a replaced payload, and that were not among those
    /// compared.
    pub read_earlier: Vec<Arc<BatchEntry>>,
    /// Tombstones sequenced by this time have expired. `None` if the topic is not compacted now.
    expired_ms: Option<u64>,
    batches: BTreeMap<Offset, (Arc<BatchEntry>, Verdict)>,
    /// The keys whose last removed record is not justified yet.
    open: HashMap<KeyId, Removed>,
    /// Keys that left `open` at an erased record, with their [`Removed::surviving`]. The count resumes at the key's
    /// next removal.
    closed: HashMap<KeyId, i32>,
    /// A batch of the log could not be read.
    has_gaps: bool,
    /// The last offset of a batch from which records were removed that this node has never seen.
    unseen_until: Offset,
}

/// The last removed record of a key.
struct Removed {
    offset: Offset,
    is_tombstone: bool,
    /// The number of the key's records that were read in the log, minus the number that the rewrites remove.
    surviving: i32,
    /// The sender knew of the erasures up to this block when it removed the record.
    erased_through: Height,
}

impl Check {
    pub fn new(erasures: Erasures, expired_ms: Option<u64>, unseen_until: Offset) -> Self {
        Check { erasures, expired_ms, unseen_until, ..Check::default() }
    }

    pub fn is_full(&self) -> bool {
        self.open.len() + self.closed.len() >= KEYS_MAX || self.batches.len() >= BATCHES_MAX
    }

    /// Compares our copy of a batch, which is at `place` among its replaced payloads, with the new one.
    /// `pair` is `None` if either is not a valid batch.
    pub fn compare(&mut self, entry: Arc<BatchEntry>, place: usize, pair: Option<(Canonical, Canonical)>) {
        let erased_through = entry.former().get(place + 1).copied().unwrap_or(entry.version()).erased_through;
        let noted = pair.and_then(|(former, current)| self.note_removed(&entry, erased_through, &former, &current));
        self.batches.insert(entry.base_offset, (entry, noted.map_or(Verdict::Refuse, |()| Verdict::Accept)));
    }

    fn note_removed(
        &mut self,
        entry: &BatchEntry,
        erased_through: Height,
        former: &Canonical,
        current: &Canonical,
    ) -> Option<()> {
        // A sender that has lost a batch cannot even reproduce its header.
        if self.erasures.cover_all(entry, self.log_start) && current.is_empty() {
            return Some(());
        }
        let is_covered = |offset_delta| self.erasures.covers_record(entry, offset_delta);
        let is_erased =
            |delta: i32| is_covered(delta) || entry.base_offset + Offset::from(delta.max(0)) < self.log_start;
        let has_erasures = self.erasures.newest_in(entry) > 0;
        let removed = taken_out(former, current).ok()??;
        // The state machine has allowed a rewrite without erasures only on a compacted topic.
        let is_compacted = self.expired_ms.is_some() || !has_erasures;
        let may_go =
            removed.iter().all(|record| is_erased(record.offset_delta) || is_compacted && record.key().is_some());
        let keeps_erased = has_erasures
            && !self.erasures.await_rewrite(entry)
            && WholeRecords::of(current).ok()?.flatten().any(|record| is_covered(record.offset_delta));
        if !may_go || keeps_erased {
            return None;
        }
        if !entry.is_committed() {
            // While a transaction is open, only erased records may be removed.
            return (entry.is_aborted() || removed.iter().all(|record| is_erased(record.offset_delta))).then_some(());
        }
        for record in removed {
            let Some(key) = KeyId::of(&record) else { continue };
            if is_erased(record.offset_delta) {
                self.closed.extend(self.open.remove(&key).map(|last| (key, last.surviving)));
                continue;
            }
            let before = self.open.get(&key).map(|last| last.surviving).or_else(|| self.closed.remove(&key));
            let offset = offset_of(entry, &record);
            let surviving = before.unwrap_or(0) - 1;
            self.open.insert(key, Removed { offset, is_tombstone: !record.has_value, surviving, erased_through });
        }
        Some(())
    }

    /// The offset from which the log must be read, or `None` if no reading is needed.
    pub fn needs_log_from(&self) -> Option<Offset> {
        self.open.values().map(|last| if last.is_tombstone { 0 } else { last.offset }).min()
    }

    /// Takes the next batch of the log, from our unreplaced copies. Returns false once every removal is justified.
    pub fn read(&mut self, opened: &Opened) -> bool {
        self.has_gaps |= opened.batch.is_none();
        if opened.is_earlier && !self.batches.contains_key(&opened.entry.base_offset) {
            self.read_earlier.push(opened.entry.clone());
        }
        for (key, offset, record) in opened.keyed() {
            match self.open.get_mut(&key) {
                Some(last) if offset > last.offset => _ = self.open.remove(&key),
                Some(last) if !self.erasures.covers_record(&opened.entry, record.offset_delta) => last.surviving += 1,
                _ => {}
            }
        }
        !self.open.is_empty()
    }

    /// Returns the verdict on each compared batch. `others_wait` says that other rewrites have not been checked yet.
    pub fn verdicts(mut self, others_wait: bool) -> impl Iterator<Item = (Arc<BatchEntry>, Verdict)> {
        let mut drop_tombstones = Vec::new();
        // For each block with an erasure, the highest offset that it or a later one has erased.
        let mut erased: Vec<_> = self.erasures.iter().map(|erasure| (erasure.height, erasure.last)).collect();
        erased.sort_unstable();
        (1..erased.len()).rev().for_each(|at| erased[at - 1].1 = erased[at - 1].1.max(erased[at].1));
        for last in self.open.values() {
            let erased_until = erased.get(erased.partition_point(|(height, _)| *height <= last.erased_through));
            let is_hidden = last.offset < self.unseen_until.max(erased_until.map_or(0, |(_, until)| *until));
            let Some((first, (entry, verdict))) = self.batches.range_mut(..=last.offset).next_back() else { continue };
            let is_expired = self.expired_ms.is_none_or(|expired_ms| entry.time_ms <= expired_ms);
            let of_key = match (last.is_tombstone, last.surviving > 0) {
                // The tombstone justifies the removal of an earlier value, which may be among the rewrites that wait.
                (true, has_earlier) if others_wait && (has_earlier || self.has_gaps) => Verdict::Postpone,
                _ if is_hidden => Verdict::Accept,
                _ if self.has_gaps => Verdict::Postpone,
                (true, false) if is_expired => Verdict::Accept,
                (true, false) => Verdict::Postpone,
                _ if others_wait => Verdict::Postpone,
                (true, true) | (false, _) => Verdict::Refuse,
            };
            if of_key == Verdict::Refuse && *verdict != Verdict::Refuse {
                tracing::warn!(ledger = %entry.ledger, offset = last.offset, tombstone = last.is_tombstone,
                    "a rewrite has removed the last record of a key");
            }
            *verdict = (*verdict).max(of_key);
            drop_tombstones.extend(last.is_tombstone.then_some(*first));
        }
        // A copy that we keep may hold a value that a later tombstone deletes, so that tombstone must stay too.
        let stays = self.batches.iter().find(|(_, (_, verdict))| *verdict != Verdict::Accept).map(|(first, _)| *first);
        for first in drop_tombstones.into_iter().filter(|first| stays.is_some_and(|stays| stays < *first)) {
            self.batches.entry(first).and_modify(|(_, verdict)| *verdict = (*verdict).max(Verdict::Postpone));
        }
        self.batches.into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Accept, Postpone, Refuse};
    use super::*;
    use waybill_ledger::state_machine::Erasure;
    use waybill_protocol::batch::build::Builder;
    use waybill_protocol::batch::{produced, without};
    use waybill_types::entry::SendEntry;
    use waybill_types::{Commitment, Digest, LedgerId, NodeId, OrgId};

    const ORDERED_MS: u64 = 1000;

    /// A letter is a record with that key, a capital is its tombstone, `_` has no key, and `?` is a batch that cannot
    /// be read.
    fn opened(base_offset: Offset, records: &str) -> Opened {
        let builder = records.bytes().fold(Builder::new(0), |builder, letter| {
            let key = [letter.to_ascii_lowercase()];
            let value = (!letter.is_ascii_uppercase()).then_some(&b"value"[..]);
            builder.record(0, (letter != b'_').then_some(&key[..]), value)
        });
        let send = SendEntry {
            connector: NodeId(1),
            commitment: Commitment(Digest::ZERO),
            size_bytes: 100,
            record_count: records.len() as u32,
            attributes: 0,
            base_timestamp_ms: 0,
            max_timestamp_ms: 0,
            producer: None,
            declaration: None,
            piece: None,
        };
        let entry = BatchEntry {
            ledger: LedgerId::SYSTEM,
            base_offset,
            height: 1,
            leaf_index: 0,
            time_ms: ORDERED_MS,
            log_append_time: false,
            sender: OrgId::new("acme").unwrap(),
            origin: NodeId(1),
            send,
            versions: None,
            withheld: None,
            dropped: None,
            txn: None,
        };
        Opened {
            entry: Arc::new(entry),
            batch: (records != "?").then(|| produced(builder.build()).unwrap()),
            is_lost: false,
            is_earlier: false,
        }
    }

    /// The verdicts on the batches that have a dot, for a removed record, in `after`.
    fn verdicts(before: &str, after: &str, expired_ms: u64, others_wait: bool) -> Vec<Verdict> {
        verdicts_of(Check::new(Erasures::default(), Some(expired_ms), 0), before, after, others_wait)
    }

    fn verdicts_of(mut check: Check, before: &str, after: &str, others_wait: bool) -> Vec<Verdict> {
        let log: Vec<_> = before.split(' ').zip(0..).map(|(records, place)| opened(place * 10, records)).collect();
        for (Opened { entry, batch, .. }, after) in
            log.iter().zip(after.split(' ')).filter(|(_, after)| after.contains('.'))
        {
            let current =
                without(batch.as_ref().unwrap(), |record| after.as_bytes()[record.offset_delta as usize] == b'.');
            check.compare(entry.clone(), 0, batch.clone().zip(current.unwrap()));
        }
        let from = check.needs_log_from().unwrap_or(Offset::MAX);
        log.iter().filter(|opened| opened.entry.last_offset() >= from).all(|opened| check.read(opened));
        check.verdicts(others_wait).map(|(_, verdict)| verdict).collect()
    }

    #[test]
    fn no_rewrite_changes_the_last_value_of_a_key() {
        for (before, after, expected) in [
            ("ab a", ".b a", &[Accept][..]),
            ("aab", ".ab", &[Accept]),
            ("a a a", ". . a", &[Accept, Accept]),
            ("a A", ". .", &[Accept, Accept]),
            ("a A a", "a . a", &[Accept]),
            ("a ? a", ". ? a", &[Accept]),
            ("ab a", "a. a", &[Refuse]),
            ("a a", ". .", &[Accept, Refuse]),
            ("_ _", ". _", &[Refuse]),
            ("a A", "a .", &[Refuse]),
            ("ab A", ".. .", &[Refuse, Postpone]),
            ("a ?", ". ?", &[Postpone]),
            ("? A", "? .", &[Postpone]),
        ] {
            assert_eq!(verdicts(before, after, ORDERED_MS, false), expected, "{before} -> {after}");
        }
    }

    #[test]
    fn records_before_the_log_start_may_go() {
        let verdict = |log_start| verdicts_of(Check { log_start, ..Check::default() }, "abc", "a.c", false);
        assert_eq!([verdict(1), verdict(2)], [[Refuse], [Accept]]);
    }

    #[test]
    fn a_tombstone_waits_for_its_time_and_for_copies_that_are_still_to_be_replaced() {
        assert_eq!(verdicts("a A", ". .", ORDERED_MS - 1, false), [Accept, Postpone]);
        assert_eq!(verdicts("a A", "a .", ORDERED_MS, true), [Postpone]);
    }

    #[test]
    fn an_erased_value_between_a_removed_one_and_their_tombstone_changes_nothing() {
        let erasure = Erasure { sender: OrgId::new("acme").ok(), first: 10, last: 10, height: 0 };
        let verdict = |after| {
            let check = Check::new(Erasures::default().with([erasure.clone()]), Some(ORDERED_MS), 0);
            verdicts_of(check, "a a A", after, false)
        };
        assert_eq!(verdict(". . ."), [Accept, Accept, Accept]);
        assert_eq!(verdict("a . ."), [Accept, Refuse]);
    }

    #[test]
    fn a_removal_is_accepted_if_what_justifies_it_may_be_where_this_node_cannot_look() {
        use waybill_types::Codec;
        let verdict = |erased: Option<(Offset, Height)>, unseen_until| {
            let erasure = erased.map(|(first, height)| Erasure { sender: None, first, last: first, height });
            let erasures = Erasures::from_bytes(&Vec::from_iter(erasure).to_bytes()).unwrap();
            verdicts_of(Check::new(erasures, Some(ORDERED_MS), unseen_until), "x ab c", "x .b c", false)
        };
        assert_eq!(verdict(None, 20), [Accept], "a later batch was rewritten unseen");
        assert_eq!(verdict(None, 9), [Refuse], "an earlier one explains nothing");
        assert_eq!(verdict(Some((20, 1)), 0), [Accept], "a later record was erased after the rewrite");
        assert_eq!(verdict(Some((20, 0)), 0), [Refuse], "before it");
        assert_eq!(verdict(Some((0, 1)), 0), [Refuse], "an earlier record");
        assert_eq!(
            verdicts("ab c", ".b c", ORDERED_MS, true),
            [Postpone],
            "a batch that is not looked at yet may explain it"
        );
    }

    #[test]
    fn a_tombstone_stays_until_the_values_before_it_are_checked_even_if_its_successor_may_be_hidden() {
        let hidden = || Check::new(Erasures::default(), Some(ORDERED_MS), Offset::MAX);
        for (before, after, others_wait, expected) in [
            ("a A", "a .", true, Postpone),
            ("? A", "? .", true, Postpone),
            ("b A", "b .", true, Accept),
            ("a A", "a .", false, Accept),
        ] {
            assert_eq!(verdicts_of(hidden(), before, after, others_wait), [expected], "{before} -> {after}");
        }
    }
}
