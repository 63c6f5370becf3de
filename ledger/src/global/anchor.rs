//! Applies one command: validates it, stages its rows, writes them atomically, then makes them visible.

use super::command::{Anchor, Answer, BLOCKS_PER_ANCHOR_MAX, Command, Reason, Rejected};
use super::deliveries::Indexer;
use super::epochs::{KnownEpoch, stage_epoch};
use super::equivocations::stage_equivocation;
use super::hashes::stage_hashes;
use super::keys::Key;
use super::rows::{KnownTopic, LedgerRow};
use super::stage::Stage;
use super::{GlobalLedger, StoreError, check_rules};
use crate::contract::{SystemEvent, SystemState, Visibility};
use crate::epochs::Terms;
use crate::findings::{Check, Finding, Subject};
use crate::partition::{BlockRow, ChainEnd, Tip, VerifiedBlock, VerifyError, verify_range};
use bytes::Bytes;
use std::slice;
use std::sync::Arc;
use waybill_types::{Block, Header, Height, Leaf, LedgerId, Outcome, Transaction};

/// What a command changes in memory.
#[derive(Default)]
pub(super) struct Change {
    pub ledger: Option<LedgerRow>,
    topics: Vec<Arc<KnownTopic>>,
    pub epochs: Vec<Arc<KnownEpoch>>,
    system: Option<Arc<SystemState>>,
}

/// Whether a command is accepted, or why it is rejected.
pub(super) type Decided = Result<Result<(), (Reason, String)>, StoreError>;

impl GlobalLedger {
    /// Applies a decoded command, or rejects one that did not decode (`None`). The caller holds the writer lock.
    pub(super) fn apply_decoded(&self, index: Option<&[u8]>, command: Option<Command>) -> Result<Answer, StoreError> {
        // Other nodes may accept commands that this build cannot decode, so continuing would make the ledgers diverge.
        check_rules(self.system().rules())?;
        let mut stage = Stage::new(&self.archive);
        let mut change = Change::default();
        let answer = match command {
            Some(command) => self.decide(&command, &mut stage, &mut change)?,
            None => Err(Rejected { height: 0, reason: Reason::Malformed, detail: "not a command".into() }),
        };
        self.damage.lock().take().map_or(Ok(()), Err)?;
        let ledger_known = change.ledger.is_some();
        let mut elsewhere = self.rejected_elsewhere();
        if let (Err(rejected), false) = (&answer, ledger_known) {
            tracing::debug!(%rejected, "the global ledger rejected an entry for an unknown ledger");
            metrics::counter!("waybill_global_rejected_total").increment(1);
            elsewhere += 1;
            stage.put(&Key::RejectedElsewhere, &elsewhere);
        }
        if let Some(row) = &change.ledger {
            stage.put(&Key::Ledger(row.tip.ledger), row);
        }
        let index = index.map(Bytes::copy_from_slice);
        if let Some(index) = &index {
            stage.put(&Key::Applied, index);
        }
        stage.commit();
        self.show(change, index, elsewhere);
        Ok(match answer {
            Ok(height) => Answer::Anchored(height),
            Err(rejected) => Answer::Rejected(rejected),
        })
    }

    /// Writes and publishes a change to one ledger that does not come from a command. The caller holds the writer lock.
    pub(super) fn commit_locally(&self, row: LedgerRow, mut stage: Stage<'_>, mut change: Change) {
        stage.put(&Key::Ledger(row.tip.ledger), &row);
        stage.commit();
        change.ledger = Some(row);
        self.show(change, None, self.rejected_elsewhere());
    }

    /// Makes a written change visible, and notifies the watchers.
    pub(super) fn show(&self, change: Change, index: Option<Bytes>, rejected_elsewhere: u64) {
        let reconfigured = !change.epochs.is_empty();
        let mut changed = change.system.clone();
        {
            let mut memory = self.memory.write();
            if let Some(row) = change.ledger {
                memory.know_ledger(row);
            }
            memory.topics.extend(change.topics.into_iter().map(|known| (known.topic.id, known)));
            change.epochs.into_iter().for_each(|epoch| memory.know_epoch(epoch));
            if let Some(system) = change.system {
                memory.know_system(system);
            }
            if index.is_some() {
                memory.applied = index;
            }
            memory.rejected_elsewhere = rejected_elsewhere;
            changed = changed.or_else(|| reconfigured.then(|| memory.system.clone()));
        }
        if let Some(system) = changed {
            self.watchers.lock().iter().for_each(|watcher| watcher(&system));
        }
    }

    /// Returns the new height, or the reason for rejection. A known ledger's row is put in `change` either way, since
    /// rejections are counted.
    fn decide(
        &self,
        command: &Command,
        stage: &mut Stage<'_>,
        change: &mut Change,
    ) -> Result<Result<Height, Rejected>, StoreError> {
        let ledger = command.ledger();
        let Some((mut row, terms)) = self.known(ledger) else {
            let detail = format!("no ledger {ledger} is known here");
            return Ok(Err(Rejected { height: 0, reason: Reason::UnknownLedger, detail }));
        };
        let decided = match (self.visibility(ledger), command) {
            (Visibility::Network, Command::Anchor(new)) => self.add_blocks(new, (&mut row, &terms), stage, change)?,
            (Visibility::Parties, Command::Headers(new)) => self.add_headers(new, (&mut row, &terms), stage)?,
            (Visibility::Parties, Command::Succession(new)) => self.succeed(new, (&row, &terms), stage, change)?,
            (Visibility::Network, _) => {
                Err((Reason::Visibility, "this ledger must be anchored with whole blocks, not headers".into()))
            }
            (Visibility::Parties, _) => {
                Err((Reason::Visibility, "this ledger is parties-only, so only its headers may be anchored".into()))
            }
        };
        let decided = decided.map(|()| row.end().height).map_err(|(reason, detail)| {
            if matches!(reason, Reason::Unproved | Reason::Conflict) {
                tracing::warn!(%ledger, %detail, "the global ledger was offered forged blocks, and rejected them");
                self.findings
                    .raise(Finding::failed(Check::ForgedBlocks, Subject::Topic).on(ledger).with("reason", &detail));
            } else {
                tracing::debug!(%ledger, %detail, "the global ledger rejected blocks");
            }
            metrics::counter!("waybill_global_rejected_total").increment(1);
            row.rejected += 1;
            Rejected { height: row.end().height, reason, detail }
        });
        change.ledger = Some(row);
        Ok(decided)
    }

    /// A ledger's row and epochs, according to the genesis and the blocks stored here.
    pub(super) fn known(&self, ledger: LedgerId) -> Option<(LedgerRow, Terms)> {
        let terms = self.terms_of(ledger)?;
        if let Some(row) = self.row(ledger) {
            return Some((row.as_ref().clone(), terms));
        }
        let cluster = if ledger == LedgerId::SYSTEM {
            self.genesis.system_cluster()
        } else {
            let known = self.topic_by_id(ledger.topic)?;
            known.topic.cluster(self.network, ledger.partition, self.system().founders())
        };
        Some((LedgerRow::new(Tip::new(self.network, ledger, cluster)), terms))
    }

    /// Adds the blocks that follow the last stored one.
    fn add_blocks(
        &self,
        new: &Anchor,
        (row, terms): (&mut LedgerRow, &Terms),
        stage: &mut Stage<'_>,
        change: &mut Change,
    ) -> Decided {
        let headers: Vec<&Header> = new.blocks.iter().map(|block| &block.header).collect();
        let known = match self.known_already(new.ledger, row.tip.end(), &headers)? {
            Ok(known) => known,
            Err(reason) => return Ok(Err(reason)),
        };
        let blocks = &new.blocks[known..];
        if blocks.is_empty() {
            return Ok(Ok(()));
        }
        match verify_range(&row.tip, blocks, &new.certificate, &terms.current().membership) {
            Ok(verified) => {
                let (tip, verified) = verified.into_parts();
                // Releases that only know the rules in force reject what they cannot decode, and all nodes must decide
                // alike.
                let in_force = self.system().rules();
                let newer = verified.iter().find(|block| block.rules > in_force);
                if let Some(VerifiedBlock { header, .. }) = newer {
                    return Ok(Err((Reason::Unproved, VerifyError::Undecodable(header.height).to_string())));
                }
                self.stage_range(stage, change, (row, terms), blocks, &verified)?;
                stage.put(&Key::Certificate(new.ledger, tip.height), &new.certificate);
                row.tip = tip;
                Ok(Ok(()))
            }
            Err(error) => Ok(Err((Reason::Unproved, error.to_string()))),
        }
    }

    /// How many of these blocks are already stored and need no proof. Comparing the last of them is enough, since a
    /// header commits to all earlier ones.
    pub(super) fn known_already(
        &self,
        ledger: LedgerId,
        end: ChainEnd,
        headers: &[&Header],
    ) -> Result<Result<usize, (Reason, String)>, StoreError> {
        let consecutive = headers.windows(2).all(|pair| pair[0].height.checked_add(1) == Some(pair[1].height));
        let Some(first) = headers.first().map(|header| header.height).filter(|first| *first > 0 && consecutive) else {
            return Ok(Err((Reason::NoRange, "no blocks, or not consecutive ones".into())));
        };
        if headers.len() > BLOCKS_PER_ANCHOR_MAX {
            return Ok(Err((Reason::NoRange, format!("more than {BLOCKS_PER_ANCHOR_MAX} blocks"))));
        }
        if first > end.height + 1 {
            return Ok(Err((Reason::Gap, format!("blocks {} to {} are missing", end.height + 1, first - 1))));
        }
        let known = usize::try_from(end.height + 1 - first).unwrap_or(usize::MAX).min(headers.len());
        if let Some(last) = headers[..known].last() {
            let height = last.height;
            let here = if height == end.height {
                Some(end.head)
            } else {
                self.header(ledger, height)?.map(|header| header.hash())
            };
            // A header before our cut cannot be compared. Such a command adds nothing new either way.
            if here.is_some_and(|here| here != last.hash()) {
                return Ok(Err((Reason::Conflict, format!("another block of height {height} is here"))));
            }
        }
        Ok(Ok(known))
    }

    pub(super) fn stage_range(
        &self,
        stage: &mut Stage<'_>,
        change: &mut Change,
        (row, terms): (&mut LedgerRow, &Terms),
        blocks: &[Block],
        verified: &[VerifiedBlock],
    ) -> Result<(), StoreError> {
        let before = &row.tip;
        let ledger = before.ledger;
        let hashes = verified.iter().flat_map(|block| &block.leaves).map(Leaf::hash);
        stage_hashes(stage, ledger, before.tree.clone(), hashes);
        let system = self.system();
        let mut replayed = (before.height > 0).then(|| system.as_ref().clone());
        let mut indexer = Indexer::new(ledger, &system, terms);
        for (block, verified) in blocks.iter().zip(verified) {
            let header = &verified.header;
            let key = Key::Block(ledger, header.height);
            // Usually the partition on this node has already written it.
            if !stage.has(&key)? {
                stage.put(&key, &BlockRow { block: block.clone(), skipped: verified.skipped.clone() });
            }
            let first_leaf = header.tree_size - verified.leaves.len() as u64;
            if !verified.leaves.is_empty() {
                stage.put(&Key::BlockOfLeaf(ledger, first_leaf), &header.height);
            }
            for (leaf_index, leaf) in (first_leaf..).zip(&verified.leaves) {
                stage_equivocation(stage, ledger, leaf_index, leaf, |proof| {
                    terms.of(proof.epoch).map(|term| &*term.membership)
                });
                // For a ledger with `waybill.visibility=parties`, a separate command tells all nodes of the new epoch
                // at once.
                if row.headers.is_none()
                    && let Some(epoch) = stage_epoch(stage, ledger, leaf_index, leaf)
                {
                    change.epochs.push(epoch);
                }
                if let (Transaction::Advance(advance), Outcome::Recorded) = (&leaf.transaction, leaf.outcome) {
                    row.log_start = Some((advance.log_start, leaf_index));
                }
                if ledger != LedgerId::SYSTEM {
                    indexer.leaf(stage, leaf_index, leaf)?;
                    continue;
                }
                for event in SystemState::replay(&mut replayed, slice::from_ref(leaf)) {
                    if let SystemEvent::TopicCreated(topic) | SystemEvent::PartitionsAdded(topic) = event {
                        let known = KnownTopic { topic: topic.as_ref().clone(), leaf_index };
                        stage.put(&Key::Topic(topic.id), &known);
                        change.topics.push(Arc::new(known));
                    }
                }
            }
        }
        if ledger == LedgerId::SYSTEM {
            change.system = replayed.filter(|replayed| *replayed != *system || before.height == 0).map(Arc::new);
        }
        Ok(())
    }
}
