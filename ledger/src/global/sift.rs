//! Sifting keeps, from the blocks before a cut, everything that our organisation's receipts need.
//!
//! A batch is *our own* if we sent it, or if evidence about it names us. Its index rows are kept, the envelopes with
//! its leaves become [`Excerpt`]s, and the bottom tiles of the Merkle tree are kept where they contain such leaves. The
//! tree's upper levels are kept whole. The first countersigned checkpoint after each excerpt is also kept, with the
//! tile in which it ends.

use super::deliveries::{Covered, SentBatch, SentRun};
use super::keys::{Key, Track, tracks_prefix, txn_ends_prefix};
use super::rows::Gap;
use super::stage::{Stage, decode, stored};
use super::{GlobalLedger, StoreError};
use crate::evidence::{About, Level, Report};
use crate::partition::{BlockRow, Boundary, Excerpt};
use crate::tiles::TILE_WIDTH;
use crate::versions::Claim;
use crate::witness::Countersigned;
use std::collections::{BTreeMap, BTreeSet};
use strum::VariantArray;
use waybill_types::{Codec, Digest, Leaf, LedgerEntry, LedgerId, Offset, OrgId, Outcome};

/// How many rows of batches are sifted at a time.
const RUNS_AT_ONCE: usize = 1024;

/// The part of a ledger between two cuts.
pub(super) struct Sift<'a> {
    pub global: &'a GlobalLedger,
    pub ledger: LedgerId,
    pub org: &'a OrgId,
    pub from: Boundary,
    pub to: Boundary,
}

impl Sift<'_> {
    /// Sifts this part of the ledger. The order matters, because each step depends on the rows that the previous steps
    /// kept.
    pub fn run(&self) -> Result<(), StoreError> {
        debug_assert!(self.from.height <= self.to.height, "sifting must move forward");
        self.batches()?;
        self.envelopes()?;
        self.tracks()?;
        self.countersignatures()?;
        self.rewrites()?;
        self.tiles()
    }

    /// Notes the offsets of our own batches, and drops the others from the index.
    fn batches(&self) -> Result<(), StoreError> {
        let archive = &self.global.archive;
        let key = |offset| Key::Sent(self.ledger, offset);
        let first = Stage::new(archive)
            .at_or_before::<SentRun>(&key(self.from.next_offset))?
            .map_or(0, |(first, _)| first as Offset);
        let mut runs = stored::<SentRun>(archive, &key(first), &key(self.to.next_offset)).peekable();
        while runs.peek().is_some() {
            let runs = runs.by_ref().take(RUNS_AT_ONCE).collect::<Result<Vec<_>, _>>()?;
            let is_sifted =
                |batch: &SentBatch| (self.from.next_offset..self.to.next_offset).contains(&batch.base_offset);
            let own =
                self.own_among(runs.iter().flat_map(|(_, run)| &run.0).filter(|batch| is_sifted(batch)).collect())?;
            let mut changes = Vec::new();
            for (first, SentRun(mut batches)) in runs {
                for batch in batches.iter().filter(|batch| own.contains_key(&batch.base_offset)) {
                    let row =
                        |txn| (Key::OwnTxn(self.ledger, &txn).encode(), Some(batch.base_offset.to_bytes().into()));
                    changes.extend(batch.send.txn(&batch.sender).map(row));
                }
                let count = batches.len();
                batches.retain(|batch| !is_sifted(batch) || own.contains_key(&batch.base_offset));
                if batches.len() < count {
                    changes.push((
                        key(first as Offset).encode(),
                        (!batches.is_empty()).then(|| SentRun(batches).to_bytes().into()),
                    ));
                }
            }
            for joined in Vec::from_iter(own).chunk_by(|(_, last), (next, _)| last + 1 == *next) {
                let range = joined.first().zip(joined.last());
                changes.extend(range.map(|((first, _), (_, last))| {
                    (Key::Own(self.ledger, *first).encode(), Some(last.to_bytes().into()))
                }));
            }
            archive.write(changes);
        }
        Ok(())
    }

    /// The first and last offset of each of our own batches among `batches`, which must be in ascending order.
    fn own_among(&self, batches: Vec<&SentBatch>) -> Result<BTreeMap<Offset, Offset>, StoreError> {
        debug_assert!(
            batches.is_sorted_by_key(|batch| batch.base_offset),
            "the batches must ascend, since they are searched by bisection"
        );
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return Ok(BTreeMap::new()) };
        let offsets = first.base_offset..=*last.offsets().end();
        let mut own: Vec<_> = batches.iter().filter(|batch| batch.sender == *self.org).collect();
        let senders: BTreeSet<_> =
            batches.iter().map(|batch| &batch.sender).filter(|sender| *sender != self.org).collect();
        // An entry with roots over records may span batches that we never had.
        let levels = || Level::VARIANTS.iter().filter(|level| !level.is_of_record_roots());
        for (sender, level) in senders.into_iter().flat_map(|sender| levels().map(move |&level| (sender, level))) {
            let track = Track { level, org: self.org, by: level.is_senders_word().then_some(sender) };
            for Covered { first, last, .. } in self.global.ranges(self.ledger, track, offsets.clone(), usize::MAX)? {
                let from_first = &batches[batches.partition_point(|batch| *batch.offsets().end() < first)..];
                own.extend(
                    from_first
                        .iter()
                        .take_while(|batch| batch.base_offset <= last)
                        .filter(|batch| batch.sender == *sender),
                );
            }
        }
        Ok(own.into_iter().map(|batch| batch.offsets().into_inner()).collect())
    }

    /// Whether one of our own batches has one of these offsets.
    fn is_own(&self, first: Offset, last: Offset) -> Result<bool, StoreError> {
        let nearest = Stage::new(&self.global.archive).at_or_before::<Offset>(&Key::Own(self.ledger, last.max(0)))?;
        Ok(nearest.is_some_and(|(_, end)| end >= first))
    }

    /// Keeps the envelopes that have evidence about our own batches, and drops the ends of others' transactions from
    /// the index.
    fn envelopes(&self) -> Result<(), StoreError> {
        if !self.is_own(0, Offset::MAX)? && self.global.archive.scan(&txn_ends_prefix(self.ledger)).next().is_none() {
            return Ok(());
        }
        let archive = &self.global.archive;
        let key = |height| Key::Block(self.ledger, height);
        let system = self.global.system();
        for row in stored::<BlockRow>(archive, &key(self.from.height + 1), &key(self.to.height)) {
            let mut stage = Stage::new(archive);
            for excerpt in row?.1.parts()?.1 {
                let mut is_kept = false;
                for (index, leaf) in excerpt.indices().zip(excerpt.leaves()) {
                    let actor = leaf.origin.and_then(|(header, _)| system.org_of(header.origin));
                    match actor.and_then(|actor| Level::of_txn(&leaf, actor)) {
                        Some((txn, _)) if stage.has(&Key::OwnTxn(self.ledger, &txn))? => is_kept = true,
                        Some((txn, _)) => archive.write([(Key::TxnEnd(self.ledger, &txn, index).encode(), None)]),
                        None => is_kept = is_kept || self.is_evidence(index, &leaf, actor)?,
                    }
                }
                if is_kept {
                    stage.put(&Key::Excerpt(self.ledger, excerpt.indices().start), &excerpt);
                }
            }
            stage.commit();
        }
        Ok(())
    }

    fn is_evidence(&self, index: u64, leaf: &Leaf, actor: Option<&OrgId>) -> Result<bool, StoreError> {
        let Some(org) = actor else { return Ok(true) };
        let (first, last) = match (&leaf.entry, leaf.outcome) {
            (_, Outcome::Appended { base_offset }) => (base_offset, base_offset),
            (LedgerEntry::Rewrite(rewrite), Outcome::Recorded) => {
                let batches = rewrite.batches.first().zip(rewrite.batches.last());
                batches.map_or((0, 0), |(first, last)| (first.first, last.last))
            }
            (LedgerEntry::DropFiles(drop), Outcome::Recorded) => {
                drop.files.first().zip(drop.files.last()).map_or((0, 0), |(first, last)| (*first, *last))
            }
            // Only an organisation's first commit of an offset is in its receipt.
            (LedgerEntry::Commit(commit), Outcome::Recorded) if commit.offset > 0 => {
                let track = Track { level: Level::Committed, org, by: None };
                let passed = commit.offset - 1;
                match self.global.ranges(self.ledger, track, passed..=passed, 1)?.first() {
                    Some(covered) if covered.leaf_index == index => (covered.first, covered.last),
                    _ => return Ok(false),
                }
            }
            _ => match Report::of(leaf, org).map(|report| report.about) {
                Some(About::Offsets(first, last)) if first <= last => (first, last),
                Some(About::Batch(offset)) => (offset, offset),
                _ => return Ok(false),
            },
        };
        self.is_own(first, last)
    }

    /// Drops from every track the ranges that have only others' batches.
    fn tracks(&self) -> Result<(), StoreError> {
        let archive = &self.global.archive;
        let all = tracks_prefix(self.ledger);
        // Scan backwards: previously deleted rows sit at the front of each track, and are slow to skip.
        let mut end = [&all[..], &[u8::MAX]].concat();
        while let Some((last, _)) = archive.range(all.clone()..end).next_back().transpose()? {
            let track = last[..last.len() - size_of::<Offset>()].to_vec();
            for row in archive.range(track.clone()..[&track[..], &self.to.next_offset.to_be_bytes()].concat()).rev() {
                let (key, row) = row?;
                let Covered { first, last, .. } = decode(&key, &row)?;
                if last < self.to.next_offset && !self.is_own(first, last)? {
                    archive.write([(key.to_vec(), None)]);
                }
                if first <= self.from.next_offset {
                    break;
                }
            }
            end = track;
        }
        Ok(())
    }

    /// Drops the countersigned checkpoints that are not the first after any excerpt. The checkpoint at the cut itself
    /// is left for the next cut to decide.
    fn countersignatures(&self) -> Result<(), StoreError> {
        let archive = &self.global.archive;
        let key = |height| Key::Countersigned(self.ledger, height);
        let stage = Stage::new(archive);
        let before = self.from.height.checked_sub(1).map(|height| stage.at_or_before::<Countersigned>(&key(height)));
        let mut covered = before.transpose()?.flatten().map_or(0, |(_, kept)| kept.certificate.checkpoint.tree_size);
        for row in stored::<Countersigned>(archive, &key(self.from.height), &key(self.to.height.saturating_sub(1))) {
            let (height, record) = row?;
            let tree_size = record.certificate.checkpoint.tree_size;
            let newest = stage.at_or_before::<Excerpt>(&Key::Excerpt(self.ledger, tree_size.saturating_sub(1)))?;
            if newest.is_some_and(|(_, excerpt)| excerpt.indices().end > covered)
                && self.global.valid_part(self.ledger, record)?.is_some()
            {
                covered = tree_size;
            } else {
                archive.write([(key(height).encode(), None)]);
            }
        }
        Ok(())
    }

    /// Drops the rewrites of others' batches. Rewrites of our own batches are kept, because they say which commitments
    /// a receiver's root covers.
    fn rewrites(&self) -> Result<(), StoreError> {
        let archive = &self.global.archive;
        let key = |offset| Key::Rewritten(self.ledger, offset, 0).encode();
        for row in archive.range(key(self.from.next_offset)..key(self.to.next_offset)) {
            let (key, row) = row?;
            let Claim { batch, .. } = decode(&key, &row)?;
            if !self.is_own(batch.first, batch.first)? {
                archive.write([(key.to_vec(), None)]);
            }
        }
        Ok(())
    }

    /// Returns the tree sizes of the countersigned checkpoints up to the cut that are larger than `tree_size`.
    fn countersigned_sizes(&self, tree_size: u64) -> Result<BTreeSet<u64>, StoreError> {
        let key = |height| Key::Countersigned(self.ledger, height).encode();
        let mut sizes = BTreeSet::new();
        for row in self.global.archive.range(key(0)..=key(self.to.height)).rev() {
            let (key, row) = row?;
            let checkpoint = decode::<Countersigned>(&key, &row)?.certificate.checkpoint;
            if checkpoint.tree_size <= tree_size {
                break;
            }
            sizes.insert(checkpoint.tree_size);
        }
        Ok(sizes)
    }

    /// Drops the leaf hashes of full tiles that no inclusion path needs any more.
    fn tiles(&self) -> Result<(), StoreError> {
        let archive = &self.global.archive;
        let key = |leaf| Key::Hashes(self.ledger, 0, leaf);
        let stage = Stage::new(archive);
        let mut next = self.from.tree_size / TILE_WIDTH * TILE_WIDTH;
        let countersigned = self.countersigned_sizes(next)?;
        while let Some((leaf, _)) = stage.at_or_after::<Vec<Digest>>(&key(next))? {
            let first = leaf / TILE_WIDTH * TILE_WIDTH;
            next = first + TILE_WIDTH;
            if next > self.to.tree_size {
                break;
            }
            let excerpt = stage.at_or_before::<Excerpt>(&Key::Excerpt(self.ledger, next - 1))?;
            let mut is_needed = excerpt.is_some_and(|(_, excerpt)| excerpt.indices().end > first);
            is_needed |= countersigned.range(first + 1..next).next().is_some();
            // The leaves before a gap are proved by a tree that may end within this tile.
            for gap in stored::<Gap>(archive, &Key::Gap(self.ledger, first), &Key::Gap(self.ledger, u64::MAX)) {
                is_needed |= gap?.1.before.is_some_and(|before| (first..next).contains(&before.checkpoint.tree_size));
            }
            if !is_needed {
                archive.remove(key(first).encode()..key(next).encode())?;
            }
        }
        Ok(())
    }
}
