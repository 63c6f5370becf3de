//! Brings up to date what a backup has of the node's global ledger, from which receipts, audits and statements come.
//!
//! A replica's chain covers only a part of that. This module copies the rest, for every ledger alike:
//!
//! | what | for example |
//! |---|---|
//! | the rows before the cut | our receipts under `ledger.retention` |
//! | the blocks that no chain has | a deleted, declined or revoked topic, or one between two members |
//! | the countersignatures after the cut | all ledgers |

use super::format::{BeforeCut, Blocks, Chain, Evidence, Lacking, Piece, Rows, Unchained};
use super::partition::{PIECE_BYTES, SMALL_PIECE_BYTES};
use super::run::{Failure, Output};
use std::collections::{BTreeMap, BTreeSet};
use waybill_consensus::node::{Node, Stretch};
use waybill_ledger::global::{CopiedRow, StoreError};
use waybill_ledger::state_machine::SystemState;
use waybill_tasks::blocking;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Digest, Height, LedgerId};

/// How many countersigned checkpoints go into one piece. Each takes a few hundred bytes.
const COUNTERSIGNED_PER_PIECE: usize = 16_384;
/// The average size of a piece of rows. A cut adds rows in about a dozen places, and each costs one piece.
const ROWS_BYTES_MEAN: usize = 1 << 20;

/// The height up to which the global ledger has whole blocks, for each ledger that has any.
pub(super) type Heights = BTreeMap<LedgerId, Height>;

/// Notes how far the global ledger is. A run does that before it notes the end of the system ledger, so that its copy
/// of the system ledger knows every topic and key that these blocks name.
pub(super) async fn note_heights(node: &Node, lacking: &mut Vec<Lacking>) -> Heights {
    let global = node.global().clone();
    let (heights, unreadable) = blocking(move || {
        let mut ledgers = Vec::from_iter(global.ledgers().into_iter().map(|(ledger, _)| ledger));
        let mut unreadable = Vec::new();
        for id in global.system().deleted_since(None) {
            if let Err(error) = global.check_readable(id) {
                unreadable.push(Lacking { partition: format!("the deleted topic {id}"), what: cannot_be_read(&error) });
            } else if let Some(known) = global.topic_by_id(id).filter(|known| !known.topic.is_at_home()) {
                // A topic that was deleted before it was ever shared has neither receipts nor an audit.
                ledgers.extend(known.topic.ledgers());
            }
        }
        let heights = ledgers.into_iter().map(|ledger| (ledger, global.whole_height(ledger)));
        (heights.filter(|(_, height)| *height > 0).collect::<Heights>(), unreadable)
    })
    .await;
    lacking.extend(unreadable);
    heights
}

fn cannot_be_read(error: &StoreError) -> String {
    format!("its evidence cannot be read, so the backup keeps what it had: {error}")
}

pub(super) struct EvidenceCopier<'a> {
    pub node: &'a Node,
    /// The system ledger's state when the run noted the ends of the replicas.
    pub system: &'a SystemState,
    pub unusable: &'a BTreeSet<Digest>,
    pub out: &'a mut Output,
}

impl EvidenceCopier<'_> {
    /// Copies the evidence of all ledgers. The chains must be up to date.
    pub async fn copy_all(mut self, mut heights: Heights, lacking: &mut Vec<Lacking>) -> Result<(), Failure> {
        for ledger in self.out.index.ledgers.keys() {
            heights.entry(*ledger).or_default();
        }
        for (ledger, height) in heights {
            // The run has reported such a ledger already, and the backup may have what the node has lost.
            if self.node.replica(ledger).is_some_and(|replica| replica.lost_blocks().is_some()) {
                continue;
            }
            match self.copy(ledger, height).await.map_err(|error| error.downcast::<StoreError>()) {
                Ok(()) => {}
                Err(Ok(error)) => {
                    let partition = super::describe(self.system, ledger);
                    lacking.push(Lacking { partition, what: cannot_be_read(&error) });
                }
                Err(Err(other)) => return Err(other),
            }
            self.out.note_progress().await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn copy(&mut self, ledger: LedgerId, height: Height) -> Result<(), Failure> {
        let global = self.node.global();
        let is_deleted = self.system.is_deleted(ledger.topic);
        let is_ours = !is_deleted && global.membership_of(ledger).is_some_and(|it| it.is_only_of(self.node.org()));
        let cut = global.cut_at(ledger).height;
        if let Some(kept) = self.out.index.ledgers.get_mut(&ledger) {
            // No replica renews this chain, and its blocks must leave the backup as they have left the node.
            kept.chain.take_if(|chain| !is_ours && chain.height() <= cut && self.node.replica(ledger).is_none());
        }
        if self.out.index.chain(ledger).is_none() {
            self.evidence(ledger).last = None;
        }
        let chain = self.out.index.chain(ledger);
        let chain_height = chain.map_or(0, Chain::height);
        // The replica may have skipped blocks that the global ledger has.
        let continues_cut = chain.is_some_and(|chain| chain.cut.is_none_or(|its| its.last <= cut));
        let covered = if continues_cut { chain_height.max(cut) } else { cut };
        // A successor takes our ledgers over at the end of their chains, and must not know of any later block.
        let limit = if is_ours || ledger == LedgerId::SYSTEM { chain_height } else { Height::MAX };

        if ledger != LedgerId::SYSTEM && cut <= limit {
            self.copy_before_cut(ledger, limit).await?;
            self.copy_unchained(ledger, covered, height.min(limit)).await?;
        }
        let unchained_height = self.evidence(ledger).unchained.as_ref().map_or(0, Unchained::height);
        self.copy_countersignatures(ledger, cut, chain_height.max(unchained_height)).await
    }

    /// Copies the rows before the cut, unless the cut is beyond `limit`. After any change it reads them all, and writes
    /// the pieces that differ.
    async fn copy_before_cut(&mut self, ledger: LedgerId, limit: Height) -> Result<(), Failure> {
        let global = self.node.global().clone();
        let Some(mut walk) = blocking(move || global.rows_before_cut(ledger)).await? else {
            self.evidence(ledger).before_cut = None;
            return Ok(());
        };
        let height = walk.height();
        let version = walk.version()?;
        let earlier = self.evidence(ledger).before_cut.clone();
        let is_current =
            |it: &BeforeCut| it.version == version && it.rows.iter().all(|rows| self.is_usable(rows.piece));
        if height > limit || earlier.as_ref().is_some_and(is_current) {
            return Ok(());
        }
        let usable = earlier.into_iter().flat_map(|it| it.rows).filter(|rows| self.is_usable(rows.piece));
        let written: BTreeMap<Digest, Piece> = usable.map(|rows| (rows.fingerprint, rows.piece)).collect();
        let mut pieces = Vec::new();
        loop {
            let reading = blocking(move || {
                let rows = walk.next_rows(piece_boundaries(ROWS_BYTES_MEAN, PIECE_BYTES))?;
                let fingerprint = Hasher::digest(b"waybill-backup-rows-v1", &rows.to_bytes());
                Ok::<_, StoreError>((walk, rows, fingerprint))
            });
            let (rest, rows, fingerprint) = reading.await?;
            if rows.is_empty() {
                break;
            }
            let piece = match written.get(&fingerprint) {
                Some(piece) => *piece,
                None => self.out.piece(rows).await?,
            };
            pieces.push(Rows { piece, fingerprint });
            walk = rest;
        }
        self.evidence(ledger).before_cut = Some(BeforeCut { height, version, rows: pieces });
        Ok(())
    }

    /// Copies the blocks after `covered` up to `height`.
    async fn copy_unchained(&mut self, ledger: LedgerId, covered: Height, height: Height) -> Result<(), Failure> {
        let global = self.node.global().clone();
        let mut after = covered;
        let mut pieces = Vec::new();
        if let Some(earlier) = self.evidence(ledger).unchained.clone().filter(|it| it.after <= covered)
            // Blocks of a branch that the node has left are copied afresh.
            && global.header(ledger, earlier.height())?.is_some_and(|header| header.hash() == earlier.head)
        {
            pieces = earlier.blocks;
            after = pieces.extract_if(.., |it| it.last <= covered).last().map_or(earlier.after, |it| it.last);
            pieces.truncate(pieces.iter().take_while(|it| self.is_usable(it.piece)).count());
        }
        if pieces.last().is_some_and(|it| it.last < height) {
            pieces.pop_if(|last| last.piece.size_bytes < SMALL_PIECE_BYTES);
        }
        if pieces.is_empty() {
            after = covered;
        }
        loop {
            let first = pieces.last().map_or(after, |it| it.last);
            let reading = global.clone();
            let (last, stretches) = blocking(move || {
                let mut last = first;
                let mut stretches = Vec::new();
                let mut size_bytes = 0;
                while last < height && size_bytes < PIECE_BYTES {
                    let range =
                        reading.blocks_after(ledger, last)?.ok_or_else(|| StoreError::missing(ledger, last + 1))?;
                    last = range.certificate.checkpoint.height;
                    let stretch = Stretch::Blocks(Box::new(range));
                    size_bytes += stretch.size_bytes();
                    stretches.push(stretch);
                }
                Ok::<_, StoreError>((last, stretches))
            })
            .await?;
            if !stretches.is_empty() {
                pieces.push(Blocks { piece: self.out.piece(stretches).await?, last });
            }
            let head = if pieces.is_empty() { None } else { global.header(ledger, last)?.map(|header| header.hash()) };
            self.evidence(ledger).unchained = head.map(|head| Unchained { after, blocks: pieces.clone(), head });
            if last >= height {
                return Ok(());
            }
            self.out.note_progress().await?;
        }
    }

    /// Copies the countersignatures after `cut` up to `height`. They have pieces of their own, because they arrive
    /// after their blocks.
    async fn copy_countersignatures(&mut self, ledger: LedgerId, cut: Height, height: Height) -> Result<(), Failure> {
        let global = self.node.global();
        let Evidence { countersignatures: mut pieces, mut last_countersigned, .. } = self.evidence(ledger).clone();
        pieces.truncate(pieces.iter().take_while(|it| self.is_usable(it.piece)).count());
        pieces.retain(|it| it.last > cut);
        let after = |pieces: &[Blocks], last: Height, limit: usize| {
            global.countersigned_within(ledger, pieces.last().map_or(cut, |it| it.last) + 1..=last, limit)
        };
        if let Some((newest, earlier)) = pieces.split_last() {
            let has_changed = Some(fingerprint(&after(earlier, newest.last, usize::MAX)?)) != last_countersigned;
            let can_grow = newest.piece.size_bytes < SMALL_PIECE_BYTES && !after(&pieces, height, 1)?.is_empty();
            pieces.pop_if(|_| has_changed || can_grow);
        }
        loop {
            let records = after(&pieces, height, COUNTERSIGNED_PER_PIECE)?;
            let Some(last) = records.last().map(|record| record.certificate.checkpoint.height) else { break };
            last_countersigned = Some(fingerprint(&records));
            pieces.push(Blocks { piece: self.out.piece(records).await?, last });
        }
        let evidence = self.evidence(ledger);
        evidence.last_countersigned = last_countersigned.filter(|_| !pieces.is_empty());
        evidence.countersignatures = pieces;
        Ok(())
    }

    fn is_usable(&self, piece: Piece) -> bool {
        !self.unusable.contains(&piece.digest)
    }

    fn evidence(&mut self, ledger: LedgerId) -> &mut Evidence {
        self.out.index.evidence.entry(ledger).or_default()
    }
}

fn fingerprint(countersigned: &impl Codec) -> Digest {
    Hasher::digest(b"waybill-backup-countersigned-v1", &countersigned.to_bytes())
}

/// Returns a test of whether a row ends its piece. That depends on the row alone unless the piece is full, so rows that
/// come or go change only the piece that they are in.
fn piece_boundaries(bytes_mean: usize, bytes_max: usize) -> impl FnMut(&CopiedRow) -> bool {
    let mut piece_bytes = 0;
    move |row| {
        let row_bytes = row.key.len() + row.value.len();
        piece_bytes += row_bytes;
        let Digest([first, second, third, fourth, ..]) = Hasher::digest(b"waybill-backup-boundary-v1", &row.key);
        let draw = u32::from_be_bytes([first, second, third, fourth]) as usize;
        draw % bytes_mean < row_bytes || piece_bytes >= bytes_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pieces(numbers: impl Iterator<Item = u64>) -> BTreeSet<Vec<u64>> {
        let mut numbers = numbers.peekable();
        let mut pieces = BTreeSet::new();
        while numbers.peek().is_some() {
            let mut is_last = piece_boundaries(10_000, 80_000);
            let mut piece = Vec::new();
            for number in numbers.by_ref() {
                piece.push(number);
                if is_last(&CopiedRow { key: number.to_bytes(), value: vec![0; 92].into() }) {
                    break;
                }
            }
            pieces.insert(piece);
        }
        pieces
    }

    #[test]
    fn rows_that_come_or_go_leave_the_other_pieces_as_they_are() {
        let before = pieces((0..5000).chain(10_000..15_000));
        assert!((70..130).contains(&before.len()), "{} pieces", before.len());
        // The oldest rows are forgotten, and a cut adds rows in the middle and at the end.
        let after = pieces((10..5010).chain(10_000..15_010));
        let written = after.difference(&before).count();
        assert!((3..=5).contains(&written), "{written} pieces");
    }
}
