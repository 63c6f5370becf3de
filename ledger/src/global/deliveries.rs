//! This module indexes who sent and who received each offset, for receipts and audits.
//!
//! A *track* holds one organisation's evidence of one level: disjoint ranges of offsets, each with the first leaf that
//! reported it. A report only adds offsets that no earlier report covered, so an offset's evidence takes one lookup to
//! find. That evidence never changes, except for [`Level::Rechecked`] and [`Level::ReItemised`].

use super::keys::{Key, Track, tracks_prefix};
use super::stage::{Stage, decode, stored};
use super::{GlobalLedger, StoreError};
use crate::epochs::Terms;
use crate::evidence::{About, LedgerSource, Level, Report, SourceError};
use crate::pages::{HasOffsets, Pages};
use crate::state_machine::{Erasure, SystemState};
use crate::tuning::Size;
use crate::versions::{Claims, RecordedRewrite};
use std::collections::BTreeMap;
use std::ops::{Range, RangeBounds, RangeInclusive};
use waybill_types::codec::Reader;
use waybill_types::entry::SendEntry;
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{
    Codec, Commitment, DecodeError, Leaf, LedgerEntry, LedgerId, NodeId, Offset, OrgId, Outcome, codec_struct,
};

/// How many existing ranges one report can span. If an organisation fragments its reports further and then reports
/// across all of them, the rest is not indexed. The reports still stay on the ledger.
pub(super) const RANGES_PER_REPORT_MAX: usize = 4096;

/// The maximum number of batches per row. One row per batch would dominate the cost of maintaining the global ledger.
const BATCHES_PER_ROW: Size<usize> = Size { real: 64, in_tests: 3 };

/// A batch on a ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentBatch {
    /// The leaf that records it.
    pub leaf_index: u64,
    /// The block's executed time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The sending organisation.
    pub sender: OrgId,
    /// The sending node.
    pub node: NodeId,
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The batch's metadata.
    pub send: SendEntry,
}
codec_struct!(SentBatch { leaf_index, time_ms, sender, node, base_offset, send });

impl HasOffsets for SentBatch {
    fn offset_range(&self) -> Range<Offset> {
        self.base_offset..self.offsets().end().saturating_add(1)
    }
}

impl SentBatch {
    /// The offsets of its records.
    pub fn offsets(&self) -> RangeInclusive<Offset> {
        self.base_offset..=self.base_offset.saturating_add(i64::from(self.send.record_count)) - 1
    }
}

/// Batches that arrived in one command, in offset order. The value of [`Key::Sent`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SentRun(pub Vec<SentBatch>);

impl Codec for SentRun {
    /// Concatenated without a count, so that a staged row can be appended to.
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.iter().for_each(|batch| batch.encode(out));
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut batches = Vec::new();
        while input.remaining() > 0 {
            batches.push(SentBatch::decode(input)?);
        }
        Ok(SentRun(batches))
    }
}

/// A range of offsets that one leaf was the first to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Covered {
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
    /// The index of the leaf that reported the range.
    pub leaf_index: u64,
    /// The executed time of the leaf's block, in milliseconds since 1970.
    pub time_ms: u64,
    /// For a refusal or a drop, the reason's number. For evidence about a rewritten batch, its revision.
    /// Otherwise 0.
    pub reason: u16,
}
codec_struct!(Covered { first, last, leaf_index, time_ms, reason });

impl Covered {
    /// Returns what `reason` is for evidence about a batch that has been rewritten this many times.
    pub fn revision(rewrites: u32) -> u16 {
        u16::try_from(rewrites).unwrap_or(u16::MAX)
    }
}

/// Puts the leaves of one ledger into the indices.
pub(super) struct Indexer<'a> {
    ledger: LedgerId,
    system: &'a SystemState,
    terms: &'a Terms,
    /// The row being appended to: its first offset and its number of batches.
    run: Option<(Offset, usize)>,
}

impl<'a> Indexer<'a> {
    pub(super) fn new(ledger: LedgerId, system: &'a SystemState, terms: &'a Terms) -> Self {
        Indexer { ledger, system, terms, run: None }
    }

    pub(super) fn leaf(&mut self, stage: &mut Stage<'_>, leaf_index: u64, leaf: &Leaf) -> Result<(), StoreError> {
        let Some((header, _)) = &leaf.origin else { return Ok(()) };
        // A node that was voted in on this ledger may not be in our copy of the system ledger yet.
        let joined = || self.terms.later_member(header.origin).map(|member| &member.org);
        let Some(actor) = self.system.org_of(header.origin).or_else(joined) else { return Ok(()) };
        let covered = |range: RangeInclusive<Offset>, reason| Covered {
            first: *range.start(),
            last: *range.end(),
            leaf_index,
            time_ms: leaf.time_ms,
            reason,
        };
        if let Some((txn, level)) = Level::of_txn(leaf, actor) {
            stage.put(&Key::TxnEnd(self.ledger, &txn, leaf_index), &(level as u8));
        }
        match (&leaf.entry, leaf.outcome) {
            (LedgerEntry::Send(send), Outcome::Appended { base_offset }) => {
                let sender = actor.clone();
                let node = header.origin;
                let time_ms = leaf.time_ms;
                let batch = SentBatch { leaf_index, time_ms, sender, node, base_offset, send: send.clone() };
                self.add(stage, &batch);
                Ok(())
            }
            (LedgerEntry::Rewrite(rewrite), Outcome::Recorded) => {
                let org = actor.clone();
                let node = header.origin;
                let rewrite = rewrite.clone();
                let track = Track { level: Level::Rewritten, org: actor, by: Some(actor) };
                for claim in (RecordedRewrite { height: leaf.height, leaf_index, org, node, rewrite }).claims() {
                    stage.put(&Key::Rewritten(self.ledger, claim.batch.first, leaf_index), &claim);
                    self.cover(stage, track, covered(claim.batch.first..=claim.batch.last, 0))?;
                }
                Ok(())
            }
            (LedgerEntry::DropFiles(drop), Outcome::Recorded) => {
                let track = Track { level: Level::Dropped, org: actor, by: None };
                drop.files
                    .iter()
                    .try_for_each(|&file| self.cover(stage, track, covered(file..=file, drop.reason as u16)))
            }
            (LedgerEntry::ReceiveAgain(again), Outcome::Recorded) => {
                let track = Track { level: Level::Rechecked, org: actor, by: None };
                self.revise(stage, track, covered(again.first..=again.last, Covered::revision(again.batches.revision)))
            }
            (LedgerEntry::RecordRoots(roots), Outcome::Recorded) if roots.revision > 0 => {
                let track = Track { level: Level::ReItemised, org: actor, by: None };
                self.revise(stage, track, covered(roots.first..=roots.last, Covered::revision(roots.revision)))
            }
            (entry, _) => {
                let Some(Report { level, org, about, is_senders_word }) = Report::of(leaf, actor) else {
                    return Ok(());
                };
                let offsets = match about {
                    About::Offsets(first, last) => first..=last,
                    About::Batch(at) => sent_at(stage, self.ledger, at)?.map_or(at..=at, |batch| batch.offsets()),
                };
                let track = Track { level, org, by: is_senders_word.then_some(actor) };
                match entry {
                    LedgerEntry::Commit(_) => self.commit(stage, track, covered(offsets, 0)),
                    LedgerEntry::Refuse(refuse) => self.cover(stage, track, covered(offsets, refuse.reason)),
                    _ => self.cover(stage, track, covered(offsets, 0)),
                }
            }
        }
    }

    /// Appends a batch to this command's latest row, or starts a new row.
    fn add(&mut self, stage: &mut Stage<'_>, batch: &SentBatch) {
        let (first, count) =
            self.run.filter(|(_, count)| *count < BATCHES_PER_ROW.value()).unwrap_or((batch.base_offset, 0));
        debug_assert!(first <= batch.base_offset, "a row's key must not lie beyond any of its batches");
        self.run = Some((first, count + 1));
        stage.append(&Key::Sent(self.ledger, first), batch);
    }

    /// Adds the parts of a range that the track does not have yet.
    fn cover(&self, stage: &mut Stage<'_>, track: Track<'_>, range: Covered) -> Result<(), StoreError> {
        let key = |offset| Key::Delivered(self.ledger, track, offset);
        let mut at = range.first;
        for _ in 0..RANGES_PER_REPORT_MAX {
            if at < 0 || at > range.last {
                break;
            }
            let before = stage.at_or_before::<Covered>(&key(at))?.filter(|(_, before)| before.last >= at);
            if let Some((_, before)) = before {
                at = before.last.saturating_add(1);
                continue;
            }
            let next = stage.at_or_after::<Covered>(&key(at))?.map(|(_, next)| next.first - 1);
            let last = next.map_or(range.last, |before_next| before_next.min(range.last));
            debug_assert!(at <= last, "a track's ranges must not be empty or overlap");
            stage.put(&key(at), &Covered { first: at, last, ..range.clone() });
            at = last.saturating_add(1);
        }
        Ok(())
    }

    /// Indexes evidence about one rewritten batch. Only a batch's newest payload can be shown, so the first report of
    /// the highest revision replaces any other.
    fn revise(&self, stage: &mut Stage<'_>, track: Track<'_>, range: Covered) -> Result<(), StoreError> {
        let is_a_batch =
            sent_at(stage, self.ledger, range.first)?.is_some_and(|it| it.offsets() == (range.first..=range.last));
        let key = Key::Delivered(self.ledger, track, range.first);
        if is_a_batch && stage.get::<Covered>(&key)?.is_none_or(|before| before.reason < range.reason) {
            stage.put(&key, &range);
        }
        Ok(())
    }

    /// A committed offset covers all earlier offsets, so only the end of the track matters.
    fn commit(&self, stage: &mut Stage<'_>, track: Track<'_>, range: Covered) -> Result<(), StoreError> {
        let key = |offset| Key::Delivered(self.ledger, track, offset);
        let reached = stage.at_or_before::<Covered>(&key(Offset::MAX))?;
        let first = reached.map_or(0, |(_, reached)| reached.last.saturating_add(1));
        if first <= range.last {
            stage.put(&key(first), &Covered { first, ..range });
        }
        Ok(())
    }
}

/// The batch that contains an offset.
pub(super) fn sent_at(stage: &Stage<'_>, ledger: LedgerId, offset: Offset) -> Result<Option<SentBatch>, StoreError> {
    if offset < 0 {
        return Ok(None);
    }
    let batch = run_from(stage, ledger, offset)?.next();
    Ok(batch.filter(|batch| batch.offsets().contains(&offset)))
}

/// The batches that end at or after `offset`, in the last row that starts at or before it.
fn run_from(
    stage: &Stage<'_>,
    ledger: LedgerId,
    offset: Offset,
) -> Result<impl Iterator<Item = SentBatch> + use<>, StoreError> {
    let run = stage.at_or_before::<SentRun>(&Key::Sent(ledger, offset))?.map(|(_, run)| run.0);
    Ok(run.into_iter().flatten().skip_while(move |batch| *batch.offsets().end() < offset))
}

fn row_from(
    stage: &Stage<'_>,
    ledger: LedgerId,
    offset: Offset,
    batches_min: usize,
) -> Result<Vec<SentBatch>, StoreError> {
    let mut batches: Vec<_> = run_from(stage, ledger, offset)?.collect();
    while batches.len() < batches_min {
        let next = batches.last().map_or(offset, |last| last.offsets().end() + 1);
        let Some((_, run)) = stage.at_or_after::<SentRun>(&Key::Sent(ledger, next))? else { break };
        batches.extend(run.0);
    }
    Ok(batches)
}

/// Reads the tracks that count for a batch of `sender`, until one has evidence.
pub(super) fn first_evidence(
    level: Level,
    org: &OrgId,
    sender: &OrgId,
    mut read: impl FnMut(Track<'_>) -> Result<Vec<Covered>, StoreError>,
) -> Result<Vec<Covered>, StoreError> {
    let mut said_by = |by| read(Track { level, org, by });
    let found = said_by(level.is_senders_word().then_some(sender))?;
    // Look for an erasure by the sender too. The owner's erasures of whole batches and a sender's erasures of its own
    // records are on different tracks.
    if found.is_empty() && level == Level::Erased && org == sender { said_by(Some(org)) } else { Ok(found) }
}

impl GlobalLedger {
    /// The batch that contains an offset.
    pub fn sent_at(&self, ledger: LedgerId, offset: Offset) -> Result<Option<SentBatch>, StoreError> {
        sent_at(&Stage::new(&self.archive), ledger, offset)
    }

    /// The batch that contains an offset, or else the next batch.
    pub fn sent_from(&self, ledger: LedgerId, offset: Offset) -> Result<Option<SentBatch>, StoreError> {
        let stage = Stage::new(&self.archive);
        let offset = offset.max(0);
        if let Some(batch) = run_from(&stage, ledger, offset)?.next() {
            return Ok(Some(batch));
        }
        let next = stage.at_or_after::<SentRun>(&Key::Sent(ledger, offset))?;
        Ok(next.and_then(|(_, run)| run.0.into_iter().next()))
    }

    /// Walks a ledger's batches within these offsets, as they were sent. The batches are stored in runs, and a page
    /// ends with a whole run, so it may exceed its size.
    pub fn sent_pages(&self, ledger: LedgerId, offsets: impl RangeBounds<Offset>) -> Pages<'_, SentBatch, StoreError> {
        Pages::new(offsets, move |from, count| self.row_sent_from(ledger, from, count))
    }

    /// Consecutive batches starting at [`sent_from`](Self::sent_from): at least the requested number, if that many
    /// exist.
    pub(super) fn row_sent_from(
        &self,
        ledger: LedgerId,
        offset: Offset,
        batches_min: usize,
    ) -> Result<Vec<SentBatch>, StoreError> {
        row_from(&Stage::new(&self.archive), ledger, offset.max(0), batches_min)
    }

    /// Every payload that these consecutive batches have had, with its sender.
    pub fn payloads_of(&self, ledger: LedgerId, batches: &[SentBatch]) -> Result<Vec<(OrgId, Commitment)>, StoreError> {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return Ok(Vec::new()) };
        let claims = Claims::stored(&self.archive, ledger, &(first.base_offset..=last.base_offset), u64::MAX)?;
        let payloads = batches.iter().flat_map(|batch| {
            let payloads = claims.payloads(batch.offsets(), &batch.sender, batch.send.commitment);
            payloads.map(|payload| (batch.sender.clone(), payload))
        });
        Ok(payloads.collect())
    }

    /// The first `count` batches among these offsets, each with the payload that it had after `revision` rewrites.
    pub(super) fn batches_at_revision(
        &self,
        ledger: LedgerId,
        offsets: RangeInclusive<Offset>,
        BatchesRoot { revision, count, .. }: BatchesRoot,
    ) -> Result<Vec<ReceivedBatch>, StoreError> {
        let count = BatchesRoot::COUNT_MAX.min(count as usize);
        let mut batches = self.row_sent_from(ledger, *offsets.start(), count)?;
        batches.truncate(count);
        batches.retain(|batch| offsets.contains(&batch.base_offset));
        let claims = match batches.last() {
            Some(last) if revision > 0 => {
                Claims::stored(&self.archive, ledger, &(*offsets.start()..=last.base_offset), u64::MAX)?
            }
            _ => Claims::default(),
        };
        let received = |batch: &SentBatch| {
            let commitment =
                claims.payloads(batch.offsets(), &batch.sender, batch.send.commitment).nth(revision as usize)?;
            let (first, last) = batch.offsets().into_inner();
            Some(ReceivedBatch { sender: batch.sender.clone(), first, last, commitment })
        };
        // Read the remnants of forgotten batches last. `forget` writes them before it removes the rows that were read
        // above, so no batch is missed.
        let mut all = self.forgotten_batches(ledger, &offsets, revision)?;
        let forgotten_through = all.last().map(|last| last.last);
        all.extend(batches.iter().filter(|batch| Some(batch.base_offset) > forgotten_through).map_while(received));
        all.truncate(count);
        Ok(all)
    }

    /// The leaf of the valid rewrite that gave a batch this payload.
    pub fn rewrite_to(
        &self,
        ledger: LedgerId,
        batch: &SentBatch,
        payload: Commitment,
    ) -> Result<Option<u64>, StoreError> {
        let claims = Claims::stored(&self.archive, ledger, &(batch.base_offset..=batch.base_offset), u64::MAX)?;
        let mut valid = claims.of_batch(batch.offsets(), &batch.sender, batch.send.commitment);
        Ok(valid.find(|claim| claim.batch.after == payload).map(|claim| claim.leaf_index))
    }

    /// Returns the first drop of a batch's file by its sender, and the first by the topic's owner. Drops by anyone else
    /// do not count.
    pub fn drops(&self, ledger: LedgerId, batch: &SentBatch) -> Result<BTreeMap<OrgId, Covered>, StoreError> {
        let mut drops = BTreeMap::new();
        let Some(file) = batch.send.file(batch.base_offset) else { return Ok(drops) };
        let owner = self.topic_by_id(ledger.topic).map(|known| known.topic.owner.clone());
        for org in owner.filter(|owner| *owner != batch.sender).into_iter().chain([batch.sender.clone()]) {
            drops.extend(self.stated(ledger, Level::Dropped, &org, file)?.map(|drop| (org, drop)));
        }
        Ok(drops)
    }

    /// The ranges of a batch that an organisation's evidence of a level covers, in order. At most `ranges_max`.
    pub fn covered(
        &self,
        ledger: LedgerId,
        batch: &SentBatch,
        level: Level,
        org: &OrgId,
        ranges_max: usize,
    ) -> Result<Vec<Covered>, StoreError> {
        first_evidence(level, org, &batch.sender, |track| self.ranges(ledger, track, batch.offsets(), ranges_max))
    }

    /// The leaves that record how a batch's transaction ended. Empty while it is open; two if a commit contradicts the
    /// state machine's abort.
    pub fn txn_end(&self, ledger: LedgerId, batch: &SentBatch) -> Result<Vec<(Level, u64)>, StoreError> {
        let Some(txn) = batch.send.txn(&batch.sender) else { return Ok(Vec::new()) };
        let key = |leaf_index| Key::TxnEnd(ledger, &txn, leaf_index);
        let mut ends = Vec::new();
        for row in stored::<u8>(&self.archive, &key(batch.leaf_index), &key(u64::MAX)).take(2) {
            let (leaf_index, number) = row?;
            let level = Level::from_repr(number);
            let counts = |level: &Level| {
                matches!((&ends[..], level), ([], _) | ([(Level::TxnAborted, _)], Level::TxnContradicted))
            };
            ends.extend(level.filter(counts).map(|level| (level, leaf_index)));
        }
        Ok(ends)
    }

    /// Whether an organisation has confirmed receiving any of these offsets.
    pub fn has_received(
        &self,
        ledger: LedgerId,
        org: &OrgId,
        offsets: RangeInclusive<Offset>,
    ) -> Result<bool, StoreError> {
        Ok(!self.ranges(ledger, Track { level: Level::Received, org, by: None }, offsets, 1)?.is_empty())
    }

    /// The ranges among these offsets that an organisation has signed for, in order.
    pub fn received(
        &self,
        ledger: LedgerId,
        org: &OrgId,
        offsets: RangeInclusive<Offset>,
    ) -> Result<Vec<Covered>, StoreError> {
        // Callers usually ask about a new batch, which needs no read from the archive.
        if self.row(ledger).is_none_or(|row| row.tip.next_offset <= *offsets.start()) {
            return Ok(Vec::new());
        }
        self.all_stated(ledger, Level::Received, org, offsets)
    }

    /// The ranges among these offsets that an organisation's own evidence of one level covers, in order.
    pub fn all_stated(
        &self,
        ledger: LedgerId,
        level: Level,
        org: &OrgId,
        offsets: RangeInclusive<Offset>,
    ) -> Result<Vec<Covered>, StoreError> {
        self.ranges(ledger, Track { level, org, by: None }, offsets, usize::MAX)
    }

    /// An organisation's own evidence of one level about the batch at an offset.
    pub fn stated(
        &self,
        ledger: LedgerId,
        level: Level,
        org: &OrgId,
        offset: Offset,
    ) -> Result<Option<Covered>, StoreError> {
        let before = Stage::new(&self.archive).at_or_before::<Covered>(&Key::Delivered(
            ledger,
            Track { level, org, by: None },
            offset,
        ))?;
        Ok(before.map(|(_, range)| range).filter(|range| range.last >= offset))
    }

    /// Returns the erasures that touch these offsets, each with its leaf. Unlike the state machine's list, this
    /// includes erasures before the log start, as long as this node has their leaves.
    pub fn erasures_with_leaves(
        &self,
        ledger: LedgerId,
        offsets: RangeInclusive<Offset>,
    ) -> Result<Vec<(Erasure, Leaf)>, SourceError> {
        let view = self.view(ledger);
        let mut erasures = Vec::new();
        for (index, sender) in self.erasing_leaves(ledger, offsets)? {
            if let Some(leaf) = view.signed_leaf(index)?.map(|signed| signed.leaf)
                && let LedgerEntry::Erase(erase) = &leaf.entry
            {
                erasures.push((Erasure { sender, first: erase.first, last: erase.last, height: leaf.height }, leaf));
            }
        }
        Ok(erasures)
    }

    /// Returns the indices of the leaves that erase any of these offsets, each with the sender if it erased only its
    /// own records.
    pub(super) fn erasing_leaves(
        &self,
        ledger: LedgerId,
        offsets: RangeInclusive<Offset>,
    ) -> Result<BTreeMap<u64, Option<OrgId>>, StoreError> {
        let system = self.system();
        let mut leaves = BTreeMap::new();
        let owner = self.topic_by_id(ledger.topic).map(|known| known.topic.owner.clone());
        for org in system.roster().organisations_ever() {
            for by in [Some(org)].into_iter().chain((owner.as_ref() == Some(org)).then_some(None)) {
                let ranges =
                    self.ranges(ledger, Track { level: Level::Erased, org, by }, offsets.clone(), usize::MAX)?;
                leaves.extend(ranges.into_iter().map(|range| (range.leaf_index, by.cloned())));
            }
        }
        Ok(leaves)
    }

    /// Returns every erasure known to this node that touches these offsets. An erasure may be on the node's copy of the
    /// ledger, [learnt](Self::hear) from another node since, or [our own](Erasure::is_own).
    pub fn erasures(&self, ledger: LedgerId, offsets: RangeInclusive<Offset>) -> Result<Vec<Erasure>, SourceError> {
        let mut all: Vec<Erasure> = Stage::new(&self.archive).get(&Key::Heard(ledger))?.unwrap_or_default();
        let own = self.own_erasures().ranges(ledger).into_iter();
        all.extend(own.map(|(first, last)| Erasure { sender: None, first, last, height: 0 }));
        all.retain(|erasure| erasure.first <= *offsets.end() && erasure.last >= *offsets.start());
        all.extend(self.erasures_with_leaves(ledger, offsets)?.into_iter().map(|(erasure, _)| erasure));
        Ok(all)
    }

    /// Returns the organisations that have signed for anything on a ledger. Unlike the partition's state, this still
    /// has those that have left the network. It takes one look-up for each.
    pub fn receivers(&self, ledger: LedgerId) -> Result<Vec<OrgId>, StoreError> {
        let all = [&tracks_prefix(ledger)[..], &[Level::Received as u8]].concat();
        let mut receivers = Vec::new();
        let mut end = [&all[..], &[u8::MAX]].concat();
        while let Some((key, _)) = self.archive.range(all.clone()..end).next_back().transpose()? {
            let (org, _): (OrgId, (Option<OrgId>, Offset)) = decode(&key, &key[all.len()..])?;
            end = [&all[..], &org.to_bytes()].concat();
            receivers.push(org);
        }
        Ok(receivers)
    }

    /// The highest offset that an organisation has signed for.
    pub fn last_received(&self, ledger: LedgerId, org: &OrgId) -> Result<Option<Offset>, StoreError> {
        self.last_of(ledger, Track { level: Level::Received, org, by: None })
    }

    /// The highest offset that an organisation has signed for, or that a sender has served at its request. A reader
    /// cannot keep this low by withholding receipts.
    pub fn last_obtained(&self, ledger: LedgerId, org: &OrgId) -> Result<Option<Offset>, StoreError> {
        let system = self.system();
        system.roster().organisations_ever().try_fold(self.last_received(ledger, org)?, |last, sender| {
            Ok(last.max(self.last_of(ledger, Track { level: Level::Retrieved, org, by: Some(sender) })?))
        })
    }

    fn last_of(&self, ledger: LedgerId, track: Track<'_>) -> Result<Option<Offset>, StoreError> {
        let last = Stage::new(&self.archive).at_or_before::<Covered>(&Key::Delivered(ledger, track, Offset::MAX))?;
        Ok(last.map(|(_, range)| range.last))
    }

    /// Up to `ranges_max` ranges of a track that overlap these offsets, in order.
    pub(super) fn ranges(
        &self,
        ledger: LedgerId,
        track: Track<'_>,
        offsets: RangeInclusive<Offset>,
        ranges_max: usize,
    ) -> Result<Vec<Covered>, StoreError> {
        if offsets.is_empty() {
            return Ok(Vec::new());
        }
        let (first, last) = offsets.into_inner();
        let key = |offset| Key::Delivered(ledger, track, offset);
        let before = Stage::new(&self.archive).at_or_before::<Covered>(&key(first))?;
        let start = before.filter(|(_, before)| before.last >= first).map_or(first, |(_, before)| before.first);
        stored(&self.archive, &key(start), &key(last)).take(ranges_max).map(|row| Ok(row?.1)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use waybill_storage::archive::Archive;
    use waybill_types::{Commitment, Digest, TopicId};

    const LEDGER: LedgerId = LedgerId::new(TopicId([1; 16]), 0);

    #[test]
    fn a_batch_is_found_by_each_of_its_offsets_wherever_it_is_in_a_row() {
        let db = Archive::temporary();
        let batch = |number: u64| SentBatch {
            leaf_index: number,
            time_ms: 1,
            sender: OrgId::new("acme").unwrap(),
            node: NodeId(1),
            // Offsets 7, 17, ... belong to no batch.
            base_offset: 10 * number as i64,
            send: SendEntry {
                connector: NodeId(1),
                commitment: Commitment(Digest::ZERO),
                size_bytes: 100,
                record_count: 7,
                attributes: 0,
                base_timestamp_ms: 1,
                max_timestamp_ms: 1,
                producer: None,
                declaration: None,
                piece: None,
            },
        };
        let genesis = crate::fixture::four();
        let system = SystemState::new(std::sync::Arc::new(genesis.system_body().config.unwrap()));
        let terms = Terms::new(std::sync::Arc::new(genesis.system_membership()));
        // Rows of 3, 2, 3, 3 and 2 batches.
        for numbers in [0..5, 5..13] {
            let mut stage = Stage::new(&db);
            let mut indexer = Indexer::new(LEDGER, &system, &terms);
            numbers.for_each(|number| indexer.add(&mut stage, &batch(number)));
            stage.commit();
        }
        assert_eq!(db.scan(&[]).count(), 5);
        let stage = Stage::new(&db);
        for offset in 0..140 {
            let number = offset as u64 / 10;
            let expected = (number < 13 && offset % 10 < 7).then(|| batch(number));
            assert_eq!(sent_at(&stage, LEDGER, offset).unwrap(), expected, "{offset}");
        }
        let after = |offset| run_from(&stage, LEDGER, offset).unwrap().map(|batch| batch.leaf_index).next();
        assert_eq!([after(0), after(8), after(28), after(48), after(127)], [Some(0), Some(1), None, None, None]);
        let row = |offset, min| row_from(&stage, LEDGER, offset, min).unwrap();
        let numbers = |offset, min| row(offset, min).iter().map(|batch| batch.leaf_index).collect::<Vec<_>>();
        assert_eq!(numbers(0, 100), (0..13).collect::<Vec<_>>());
        assert_eq!([numbers(48, 1), numbers(13, 3), numbers(127, 1)], [vec![5, 6, 7], vec![1, 2, 3, 4], vec![]]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn an_offset_keeps_its_first_report(
            reports in prop::collection::vec((0i64..60, 0i64..60), 1..30),
            commits in prop::collection::vec(0i64..60, 1..10),
            written in 0usize..30,
        ) {
            let db = Archive::temporary();
            let mut stage = Stage::new(&db);
            let org = OrgId::new("acme").unwrap();
            let system = SystemState::new(std::sync::Arc::new(crate::fixture::four().system_body().config.unwrap()));
            let terms = Terms::new(std::sync::Arc::new(crate::fixture::four().system_membership()));
            let indexer = Indexer::new(LEDGER, &system, &terms);
            let track = |level| Track { level, org: &org, by: None };
            let range = |first, last, leaf_index| Covered { first, last, leaf_index, time_ms: 0, reason: 0 };
            for (index, (first, last)) in (0..).zip(&reports) {
                if index as usize == written {
                    std::mem::replace(&mut stage, Stage::new(&db)).commit();
                }
                indexer.cover(&mut stage, track(Level::Received), range(*first, *last, index)).unwrap();
            }
            for (index, offset) in (0..).zip(&commits) {
                indexer.commit(&mut stage, track(Level::Committed), range(0, offset - 1, index)).unwrap();
            }
            for offset in 0..60 {
                let found = |level| {
                    let found = stage.at_or_before::<Covered>(&Key::Delivered(LEDGER, track(level), offset)).unwrap();
                    found.filter(|(_, found)| found.last >= offset).map(|(_, found)| found.leaf_index)
                };
                let first = reports.iter().position(|(first, last)| (*first..=*last).contains(&offset));
                prop_assert_eq!(found(Level::Received), first.map(|index| index as u64));
                let first = commits.iter().position(|commit| *commit > offset);
                prop_assert_eq!(found(Level::Committed), first.map(|index| index as u64));
            }
        }
    }
}
