//! This module splits a ledger's batches into spans of offsets that have the same evidence.
//!
//! It iterates over the batches and all tracks in step, and looks a track up again only after its current range ends.

use super::keys::Track;
use super::{Covered, LedgerView, SentBatch, StoreError};
use crate::evidence::{LedgerSource, Level, SourceError};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use strum::VariantArray;
use waybill_types::{Offset, OrgId};

/// Consecutive offsets of one batch that have the same evidence.
#[derive(Clone)]
pub struct Span {
    /// The batch that contains the span.
    pub batch: SentBatch,
    /// The span's first offset.
    pub first: Offset,
    /// The span's last offset, which belongs to it.
    pub last: Offset,
    /// The first leaf for each level and organisation, sorted in that order. No leaf is older than the batch's `Send`.
    pub evidence: Vec<(Level, OrgId, u64)>,
}

impl Span {
    /// Returns the indices of the leaves that hold the span's evidence.
    pub fn leaves(&self) -> impl Iterator<Item = u64> {
        self.evidence.iter().map(|(.., index)| *index)
    }
}

/// A track and its current or next range.
type Position<'a> = (Track<'a>, Option<Covered>);

impl LedgerView<'_> {
    /// The first spans among these offsets: at most `count`, and only as many as one certificate can prove.
    pub fn spans(&self, offsets: RangeInclusive<Offset>, count: usize) -> Result<Vec<Span>, SourceError> {
        let (mut next, last) = offsets.into_inner();
        let batches = self.global.row_sent_from(self.ledger, next, count)?;
        let Some(first) = batches.first() else { return Ok(Vec::new()) };
        let leaves_end = self.leaves_end(first)?;
        let system = self.global.system();
        let mut spans = Vec::new();
        let mut by_sender = BTreeMap::new();
        for batch in batches.iter().take_while(|batch| batch.leaf_index < leaves_end) {
            next = next.max(batch.base_offset);
            while next <= last.min(*batch.offsets().end()) && spans.len() < count {
                let mut positions = match by_sender.remove(&batch.sender) {
                    Some(positions) => positions,
                    None => self.positions(system.roster().organisations_ever(), &batch.sender, next..=last)?,
                };
                let mut span = self.span(batch, &mut positions, next..=last)?;
                by_sender.insert(&batch.sender, positions);
                span.evidence.retain(|(.., index)| (batch.leaf_index..leaves_end).contains(index));
                next = span.last + 1;
                spans.push(span);
            }
        }
        Ok(spans)
    }

    /// Returns the leaf in which an organisation has signed a root over a batch's records, if one certificate can prove
    /// it together with the batch. Spans leave such evidence out, because only receipts of format 4 may have it.
    pub fn record_roots(&self, batch: &SentBatch, level: Level, org: &OrgId) -> Result<Option<u64>, SourceError> {
        debug_assert!(level.is_of_record_roots(), "spans have all other evidence");
        let Some(signed) = self.global.stated(self.ledger, level, org, batch.base_offset)? else { return Ok(None) };
        let is_provable = signed.last >= *batch.offsets().end()
            && (batch.leaf_index..self.leaves_end(batch)?).contains(&signed.leaf_index)
            && self.certificate_covering(signed.leaf_index)?.is_some();
        Ok(is_provable.then_some(signed.leaf_index))
    }

    /// Returns the first leaf that cannot be proved together with a batch, because no inclusion path crosses a gap.
    fn leaves_end(&self, batch: &SentBatch) -> Result<u64, SourceError> {
        Ok(self.gap_after(batch.leaf_index)?.map_or(u64::MAX, |gap| gap.tree.size()))
    }

    /// The tracks that apply to a sender's batches and overlap these offsets.
    fn positions<'a>(
        &self,
        orgs: impl Iterator<Item = &'a OrgId>,
        sender: &'a OrgId,
        offsets: RangeInclusive<Offset>,
    ) -> Result<Vec<Position<'a>>, StoreError> {
        let tracks = orgs
            .flat_map(|org| {
                Level::VARIANTS.iter().map(move |&level| Track {
                    level,
                    org,
                    by: level.is_senders_word().then_some(sender),
                })
            })
            .filter(|track| !matches!(track.level, Level::Sent | Level::Dropped))
            .filter(|track| !track.level.is_of_txn() && !track.level.is_of_record_roots());
        // A sender's erasures of its own records are on a separate track from the owner's erasures of whole batches.
        let own_erasures = Track { level: Level::Erased, org: sender, by: Some(sender) };
        let mut positions = Vec::new();
        for track in tracks.chain([own_erasures]) {
            let range = self.global.ranges(self.ledger, track, offsets.clone(), 1)?.pop();
            positions.extend(range.is_some().then_some((track, range)));
        }
        Ok(positions)
    }

    /// The span of a batch that begins with the first of `offsets`.
    fn span(
        &self,
        batch: &SentBatch,
        positions: &mut [Position<'_>],
        offsets: RangeInclusive<Offset>,
    ) -> Result<Span, StoreError> {
        let first = *offsets.start();
        let mut last = *offsets.end().min(batch.offsets().end());
        let drops = self.global.drops(self.ledger, batch)?;
        let mut evidence = BTreeMap::from([((Level::Sent, &batch.sender), batch.leaf_index)]);
        for (level, index) in self.global.txn_end(self.ledger, batch)? {
            evidence.insert((level, &batch.sender), index);
        }
        for (track, range) in positions {
            if range.as_ref().is_some_and(|range| range.last < first) {
                *range = self.global.ranges(self.ledger, *track, offsets.clone(), 1)?.pop();
            }
            match range {
                Some(range) if range.first <= first => {
                    evidence.entry((track.level, track.org)).or_insert(range.leaf_index);
                    last = last.min(range.last);
                }
                Some(later) => last = last.min(later.first - 1),
                None => {}
            }
        }
        evidence.retain(|(level, _), _| *level != Level::Checked || batch.send.is_manifest());
        evidence.extend(drops.iter().map(|(org, drop)| ((Level::Dropped, org), drop.leaf_index)));
        let evidence = evidence.into_iter().map(|((level, org), index)| (level, org.clone(), index)).collect();
        Ok(Span { batch: batch.clone(), first, last, evidence })
    }
}
